//! Replaces a replica whose data directory is outdated, as after its machine was reverted to a snapshot.
//!
//! The data stays in place until the group has admitted the replica under a new ID. If all machines
//! were reverted, no group admits it, and that data is the best there is.

use muster_cluster::folder::DataFolder;
use muster_cluster::members::GroupRecord;
use muster_cluster::net::Exclusion;
use muster_cluster::offline::{EmptyReplica, outdated};
use muster_cluster::types::ReplicaId;
use muster_config::Config;
use muster_proto::v1::JoinResponse;
use muster_replica::Replica;
use muster_web::ops::Ops;
use tokio::sync::watch;

use super::systemd::{Phase, SystemdNotifier};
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

/// Keeps the replica unready until its former ID is removed. Operators revert the next machine when
/// this one looks ready, which would cost the quorum before that.
pub(super) async fn wait_until_replaced(
    config: &Config,
    replica: &Replica,
    ops: &Ops,
    systemd: &SystemdNotifier,
) {
    let me = replica.group().status().me;
    if !outdated::was_set_aside(&config.data) || !is_replacing(&replica.group().record(), me) {
        return;
    }

    let status = "replacing the outdated replica: do not stop or revert another replica yet";
    tracing::info!("{status}");
    ops.set_start_status(status.to_owned());
    systemd.enter(Phase::WaitingForPeers(ops.clone()));
    drop(replica.group().watch_record().wait_for(|record| !is_replacing(record, me)).await);
}

fn is_replacing(record: &GroupRecord, me: ReplicaId) -> bool {
    let Some(own) = record.members.get(&me) else { return true };
    record
        .members
        .values()
        .any(|other| other.member.name == own.member.name && other.member.id != me)
}
