//! Replaces a replica whose data directory is outdated, as after its machine was reverted to a snapshot.
//!
//! The data stays in place until the group has admitted the replica under a new ID. If all machines
//! were reverted, no group admits it, and that data is the best there is.

use muster_cluster::folder::DataFolder;
use muster_cluster::net::Exclusion;
use muster_cluster::offline::{EmptyReplica, outdated};
use muster_config::Config;
use muster_proto::v1::JoinResponse;
use tokio::sync::watch;

use super::{ServeError, auto_join, join};

/// Asks to join for as long as the start check rejects the data as outdated. Never returns otherwise,
/// or without `--auto-join`.
pub(super) async fn admission(
    config: &Config,
    empty_replica: Option<EmptyReplica>,
    mut exclusion: watch::Receiver<Option<Exclusion>>,
) -> Result<JoinResponse, ServeError> {
    while let Some(options) = &config.auto_join
        && exclusion.wait_for(|it| *it == Some(Exclusion::OldData)).await.is_ok()
    {
        tokio::select! {
            admitted = auto_join::request_new_id(config, options, empty_replica.as_ref()) => return admitted,
            _ = exclusion.wait_for(|it| *it == Some(Exclusion::Copy)) => {}
        }
    }
    std::future::pending().await
}

/// The process must start again afterwards.
pub(super) fn replace(config: &Config, admission: &JoinResponse) -> Result<(), ServeError> {
    let kept_in = outdated::set_aside(&config.data)?;
    tracing::warn!(kept_in = %kept_in.display(), "outdated data set aside, joining the group with a new ID");
    join::initialize_folder(&mut DataFolder::open(&config.data)?, admission).map(drop)
}
