//! Creates the group at the first start: empty, or from a backup.
//!
//! With `--restore`, one initial member creates the group alone, and the others join it. Any one that
//! has the setting can do so, because a `StatefulSet` changes only one pod while the others are not
//! ready.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use muster_backup::disaster_recovery;
use muster_base::runtime::backoff::Backoff;
use muster_base::secrets::entropy;
use muster_cluster::bootstrap::{self, BootstrappedReplica};
use muster_cluster::folder::{DataFolder, FolderError};
use muster_cluster::net::PeerTls;
use muster_cluster::offline::{BootstrapBlocker, EmptyReplica};
use muster_config::{Config, RestoreChoice};
use muster_proto::v1::JoinResponse;
use muster_web::ops::Ops;
use tokio::net::TcpListener;
use tokio::task::block_in_place;
use tokio::time::{Instant, timeout};

use super::restore::{self, RestoreError, SelectedBackup};
use super::startup::InitialMembers;
use super::{ServeError, auto_join, join, startup};

/// Between attempts that read the backup location.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// How long the search for backups delays a start that does not depend on the result.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const LOGGED_REASONS_MAX: usize = 64;

/// How the group is created.
pub(super) enum Origin {
    /// Empty, by all initial members together.
    Bootstrap,
    /// Empty, by this replica alone.
    Alone,
    Backup(Box<SelectedBackup>),
}

/// The outcome of one attempt to find the origin. A blocker is what a peer has answered.
enum Attempt {
    Decided(Origin),
    /// A peer is in the way, or the pause after a failure has not ended.
    Postponed(Option<BootstrapBlocker>),
    /// The backups cannot be read, or rule out an empty group.
    Failed(RestoreError, Option<BootstrapBlocker>),
}

/// The first start of a replica, until it belongs to a group.
pub(super) struct FirstStart<'a> {
    pub(super) config: &'a Config,
    pub(super) listener: &'a TcpListener,
    pub(super) ops: &'a Ops,
    pub(super) tls: Option<PeerTls>,
    delays: Backoff,
    /// The last failure to read the backups, and the time of the next attempt.
    failure: Option<(RestoreError, Instant)>,
    logged: BTreeSet<String>,
}

impl<'a> FirstStart<'a> {
    pub(super) fn new(
        config: &'a Config,
        listener: &'a TcpListener,
        tls: Option<PeerTls>,
        ops: &'a Ops,
    ) -> FirstStart<'a> {
        FirstStart {
            config,
            listener,
            ops,
            tls,
            delays: RETRY_DELAYS,
            failure: None,
            logged: BTreeSet::new(),
        }
    }

    pub(super) fn empty_replica(&self) -> Result<EmptyReplica, ServeError> {
        let plan = startup::bootstrap_settings(self.config, InitialMembers::Configured)?;
        Ok(EmptyReplica::new(plan, self.tls.clone()))
    }

    /// For a replica that cannot join by itself.
    pub(super) async fn create_without_auto_join(
        &mut self,
        folder: &mut DataFolder,
    ) -> Result<BootstrappedReplica, ServeError> {
        if folder.bootstrap_record().is_some() {
            return self.complete_bootstrap(folder).await;
        }
        let starts_empty = match &self.config.restore {
            // The installation of `muster init` cannot tell its first start from the loss of its disk.
            None if self.config.has_setup_file => false,
            None => !self.may_have_backups().await,
            Some(choice) => *choice == RestoreChoice::Nothing,
        };
        if starts_empty {
            return self.create(folder, Origin::Bootstrap).await;
        }

        let empty_replica = self.empty_replica()?;
        match empty_replica
            .respond_during(self.listener, Box::pin(self.wait_for_restore(&empty_replica)))
            .await?
        {
            ControlFlow::Break(admission) => join::initialize_folder(folder, &admission),
            ControlFlow::Continue(origin) => self.create(folder, origin).await,
        }
    }

    /// Waits until this replica may create the group, or has joined the one that a peer has restored.
    async fn wait_for_restore(
        &mut self,
        empty_replica: &EmptyReplica,
    ) -> Result<ControlFlow<JoinResponse, Origin>, ServeError> {
        loop {
            match self.decide(empty_replica).await {
                Ok(origin) => return Ok(ControlFlow::Continue(origin)),
                Err(Some(BootstrapBlocker::Running(name))) => {
                    if let Some(admission) =
                        auto_join::join_restored(self.config, empty_replica, &name).await
                    {
                        return Ok(ControlFlow::Break(admission));
                    }
                    // The bootstrap explains that this replica has lost its disk.
                    if self.config.restore.is_none() {
                        return Ok(ControlFlow::Continue(Origin::Bootstrap));
                    }
                    return Err(ServeError::GroupExists(BootstrapBlocker::Running(name)));
                }
                Err(_) => (),
            }

            if let Some((error, _)) = self.failure.take_if(|(error, _)| !error.is_temporary()) {
                return Err(Box::new(error).into());
            }
            pause().await;
        }
    }

    /// A destination that cannot be read does not prevent a first installation by hand.
    async fn may_have_backups(&self) -> bool {
        let reason = match timeout(SEARCH_TIMEOUT, restore::require_no_backups(self.config)).await {
            Ok(Ok(())) => return false,
            Ok(Err(RestoreError::HasBackups(_) | RestoreError::MissingFolder(_))) => return true,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response".to_owned(),
        };
        tracing::warn!(
            reason,
            "creating an empty group, and cannot check for backups: to restore one, start again \
             with an empty data directory and --restore"
        );
        false
    }

    /// One attempt to find out how to create the group. A failure has the blocker among the peers,
    /// if any, and is reported if the replica goes on waiting.
    pub(super) async fn decide(
        &mut self,
        empty_replica: &EmptyReplica,
    ) -> Result<Origin, Option<BootstrapBlocker>> {
        let blocker = match self.attempt(empty_replica).await {
            Attempt::Decided(origin) => return Ok(origin),
            Attempt::Postponed(blocker) => blocker,
            Attempt::Failed(error, blocker) => {
                self.failure = Some((error, Instant::now() + self.delays.next_delay()));
                blocker
            }
        };
        self.report_if_waiting(blocker.as_ref());
        Err(blocker)
    }

    /// Asks the peers, and then reads the backups if nothing speaks against that.
    async fn attempt(&self, empty_replica: &EmptyReplica) -> Attempt {
        let blocker = empty_replica.probe_members().await.err();
        let is_due = self.failure.as_ref().is_none_or(|(_, next)| *next <= Instant::now());
        if !is_due || matches!(blocker, Some(BootstrapBlocker::Running(_))) {
            return Attempt::Postponed(blocker);
        }

        // Without `--restore`, the bootstrap itself waits for the peers that do not answer yet.
        let Some(choice) = &self.config.restore else {
            // The initial members may be only one region of a group that the others keep running.
            if self.config.auto_join.is_some()
                && let Err(blocker) = empty_replica.require_no_contact().await
            {
                return Attempt::Postponed(Some(blocker));
            }
            return match restore::require_no_backups(self.config).await {
                Ok(()) => Attempt::Decided(Origin::Bootstrap),
                Err(error) => Attempt::Failed(error, blocker),
            };
        };
        if blocker.is_some() {
            return Attempt::Postponed(blocker);
        }

        // The claim keeps the peers from creating a second group meanwhile.
        let claim = match empty_replica.claim().await {
            Ok(claim) => claim,
            Err(blocker) => return Attempt::Postponed(Some(blocker)),
        };
        match self.origin_of(choice).await {
            Ok(origin) => {
                claim.keep();
                Attempt::Decided(origin)
            }
            Err(error) => Attempt::Failed(error, None),
        }
    }

    /// Reports why the group is not created yet, unless this replica will give up or join a peer.
    fn report_if_waiting(&mut self, blocker: Option<&BootstrapBlocker>) {
        let will_retry = self.config.auto_join.is_some()
            || self.failure.as_ref().is_none_or(|(error, _)| error.is_temporary());
        if will_retry && !matches!(blocker, Some(BootstrapBlocker::Running(_))) {
            let failure = self.failure.iter().map(|(error, _)| error.to_string());
            let peers = blocker.map(ToString::to_string);
            let reasons: Vec<String> = failure.chain(peers).collect();
            self.report(&reasons);
        }
    }

    async fn origin_of(&self, choice: &RestoreChoice) -> Result<Origin, RestoreError> {
        let wanted = match choice {
            RestoreChoice::Nothing => return Ok(Origin::Alone),
            RestoreChoice::Latest => None,
            RestoreChoice::Named(name) => Some(*name),
            RestoreChoice::File(file) => {
                return Ok(Origin::Backup(Box::new(restore::load_file(self.config, file).await?)));
            }
        };
        let on_selected = |name| {
            if self.failure.is_none() {
                tracing::info!(%name, "restoring a backup");
                self.ops.set_start_status(format!("restoring {name}"));
            }
        };
        Ok(Origin::Backup(Box::new(restore::load(self.config, wanted, on_selected).await?)))
    }

    fn report(&mut self, reasons: &[String]) {
        self.ops.set_start_status(reasons.join("; "));
        if self.logged.len() >= LOGGED_REASONS_MAX {
            self.logged.clear();
        }
        for reason in reasons {
            if self.logged.insert(reason.clone()) {
                tracing::warn!(reason, "cannot create the group yet, retrying");
            }
        }
    }

    /// Continues with a folder that is reserved for the group of its bootstrap record.
    pub(super) async fn complete_bootstrap(
        &self,
        folder: &mut DataFolder,
    ) -> Result<BootstrappedReplica, ServeError> {
        let is_alone = folder.bootstrap_record().is_some_and(|it| it.names().count() == 1);
        if self.config.restores() {
            tracing::warn!(
                "ignoring --restore, an earlier start has begun to create a group: to restore, \
                 empty the data directories of all replicas"
            );
        }
        let is_origin_alone = is_alone && self.config.auto_join.is_some();
        self.create(folder, if is_origin_alone { Origin::Alone } else { Origin::Bootstrap }).await
    }

    pub(super) async fn create(
        &self,
        folder: &mut DataFolder,
        origin: Origin,
    ) -> Result<BootstrappedReplica, ServeError> {
        let config = self.config;
        startup::warn_if_peer_address_is_wildcard(config);

        let Origin::Backup(backup) = origin else {
            if config.restore == Some(RestoreChoice::Nothing) {
                tracing::warn!(
                    "creating an empty group because of --restore none: remove the setting \
                     afterwards, so that a loss of all data does not go unnoticed"
                );
            }
            self.ops.set_start_status(String::new());
            let members = match origin {
                Origin::Alone => InitialMembers::OnlyThisReplica,
                Origin::Bootstrap | Origin::Backup(_) => InitialMembers::Configured,
            };
            let plan = startup::bootstrap_settings(config, members)?;
            return startup::bootstrap(plan, folder, self.listener, self.tls.clone()).await;
        };

        let SelectedBackup { name, snapshot, newer, predecessor } = *backup;
        self.ops.set_start_status(format!("restoring {name}"));
        let clusters = snapshot.state.fleet().len();
        let restore = || {
            disaster_recovery::restore_in(
                snapshot,
                newer,
                predecessor,
                folder,
                &config.name,
                config.restore_changes,
            )
        };
        let group = block_in_place(restore)?.group;
        tracing::info!(%name, %group, clusters, "backup restored: muster restore status lists what is left to do");
        created(folder, config)
    }
}

fn created(folder: &DataFolder, config: &Config) -> Result<BootstrappedReplica, ServeError> {
    let missing = || FolderError::NoIdentity { path: folder.path().to_owned() };
    Ok(startup::with_current_address(bootstrap::joined(folder).ok_or_else(missing)?, config))
}

/// Waits for a random time, so that the claims of replicas do not collide again.
pub(super) async fn pause() {
    tokio::time::sleep(Duration::from_millis(250 + entropy::seed() % 500)).await;
}
