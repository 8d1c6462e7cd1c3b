//! Creates the group at the first start: empty, or from a backup.
//!
//! With `--restore`, one initial member creates the group alone, and the others join it. Any one that
//! has the setting can do so, because a `StatefulSet` changes only one pod while the others are not
//! ready.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_backup::disaster_recovery;
use muster_base::runtime::backoff::Backoff;
use muster_base::secrets::entropy;
use muster_cluster::bootstrap::{self, BootstrappedReplica};
use muster_cluster::folder::{DataFolder, FolderError};
use muster_cluster::net::PeerTls;
use muster_cluster::offline::{Obstacle, Vacancy};
use muster_config::{Config, RestoreChoice};
use muster_web::ops::Ops;
use tokio::net::TcpListener;
use tokio::task::block_in_place;
use tokio::time::{Instant, timeout};

use super::restore::{self, RestoreError, SelectedBackup};
use super::{ServeError, startup};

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

/// The first start of a replica, until it belongs to a group.
pub(super) struct FirstStart<'a> {
    pub(super) config: &'a Config,
    pub(super) listener: &'a TcpListener,
    pub(super) ops: &'a Ops,
    tls: Option<PeerTls>,
    delays: Backoff,
    /// The last failure to read the backups, and the time of the next attempt.
    failure: Option<(RestoreError, Instant)>,
    logged: BTreeSet<String>,
    /// Whether an empty group was created although there are backups.
    pub(super) has_ignored_backups: bool,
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
            has_ignored_backups: false,
        }
    }

    pub(super) fn vacancy(&self) -> Result<Vacancy, ServeError> {
        let plan = startup::bootstrap_settings(self.config, false)?;
        Ok(Vacancy::new(plan, self.tls.clone()))
    }

    /// For a replica that cannot join by itself.
    pub(super) async fn create_without_auto_join(
        &mut self,
        folder: &mut DataFolder,
    ) -> Result<BootstrappedReplica, ServeError> {
        match self.config.restore {
            _ if folder.bootstrap_record().is_some() => self.complete_bootstrap(folder).await,
            None => self.create_empty(folder).await,
            Some(RestoreChoice::Nothing) => self.create(folder, Origin::Bootstrap).await,
            Some(RestoreChoice::Latest | RestoreChoice::Named(_)) => {
                let vacancy = self.vacancy()?;
                let origin = vacancy.respond_during(self.listener, self.wait_for_backup(&vacancy));
                let origin = origin.await?;
                self.create(folder, origin).await
            }
        }
    }

    /// Waits for peers and for the store, but not for an operator.
    async fn wait_for_backup(&mut self, vacancy: &Vacancy) -> Result<Origin, ServeError> {
        loop {
            match self.decide(vacancy).await {
                Ok(origin) => return Ok(origin),
                Err(Some(it @ Obstacle::Running(_))) => return Err(ServeError::GroupExists(it)),
                Err(_) => (),
            }
            if let Some((error, _)) = self.failure.take_if(|(error, _)| !error.is_temporary()) {
                return Err(Box::new(error).into());
            }
            pause().await;
        }
    }

    /// Backups do not prevent this start, as they may be those of another group.
    async fn create_empty(
        &mut self,
        folder: &mut DataFolder,
    ) -> Result<BootstrappedReplica, ServeError> {
        let config = self.config;
        match timeout(SEARCH_TIMEOUT, restore::require_no_backups(config)).await {
            Ok(Ok(())) => (),
            Ok(Err(RestoreError::HasBackups(location))) => {
                self.has_ignored_backups = true;
                tracing::warn!(
                    location,
                    "creating an empty group although there are backups: to restore one, start \
                     again with an empty data folder and --restore"
                );
            }
            unknown => {
                let error = unknown.ok().and_then(Result::err);
                tracing::warn!(
                    reason = error.map_or_else(|| "no response".to_owned(), |it| it.to_string()),
                    "creating an empty group, and cannot check for backups: to restore one, start \
                     again with an empty data folder and --restore"
                );
            }
        }
        if self.has_ignored_backups && config.initial_cluster.len() <= 1 {
            block_in_place(|| disaster_recovery::create_in_quarantine(folder, &config.name))?;
            return created(folder, config);
        }
        self.create(folder, Origin::Bootstrap).await
    }

    /// One attempt to find out how to create the group. A failure has the obstacle among the peers,
    /// if any, and is reported if the replica goes on waiting.
    pub(super) async fn decide(&mut self, vacancy: &Vacancy) -> Result<Origin, Option<Obstacle>> {
        let mut obstacle = vacancy.survey().await.err();
        let is_due = self.failure.as_ref().is_none_or(|(_, next)| *next <= Instant::now());
        let outcome = match (self.config.restore, &obstacle) {
            (_, Some(Obstacle::Running(_))) | (Some(_), Some(_)) => None,
            _ if !is_due => None,
            (None, _) => {
                Some(restore::require_no_backups(self.config).await.map(|()| Origin::Bootstrap))
            }
            (Some(choice), None) => match vacancy.claim().await {
                Ok(claim) => Some(self.origin_of(choice).await.inspect(|_| claim.keep())),
                Err(found) => {
                    obstacle = Some(found);
                    None
                }
            },
        };
        match outcome {
            Some(Ok(origin)) => return Ok(origin),
            Some(Err(error)) => {
                self.failure = Some((error, Instant::now() + self.delays.next_delay()));
            }
            None => (),
        }
        let will_retry = self.config.auto_join.is_some()
            || self.failure.as_ref().is_none_or(|(error, _)| error.is_temporary());
        if will_retry && !matches!(obstacle, Some(Obstacle::Running(_))) {
            let failure = self.failure.iter().map(|(error, _)| error.to_string());
            let peers = obstacle.iter().map(ToString::to_string);
            let reasons: Vec<String> = failure.chain(peers).collect();
            self.report(&reasons);
        }
        Err(obstacle)
    }

    async fn origin_of(&self, choice: RestoreChoice) -> Result<Origin, RestoreError> {
        let wanted = match choice {
            RestoreChoice::Nothing => return Ok(Origin::Alone),
            RestoreChoice::Latest => None,
            RestoreChoice::Named(name) => Some(name),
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
        for reason in reasons.iter().filter(|it| self.logged.insert((*it).clone())) {
            tracing::warn!(reason, "cannot create the group yet, retrying");
        }
    }

    /// Continues with a folder that is reserved for the group of its bootstrap record.
    pub(super) async fn complete_bootstrap(
        &self,
        folder: &mut DataFolder,
    ) -> Result<BootstrappedReplica, ServeError> {
        let is_alone = folder.bootstrap_record().is_some_and(|it| it.names().count() == 1);
        if matches!(self.config.restore, Some(RestoreChoice::Latest | RestoreChoice::Named(_))) {
            tracing::warn!(
                "ignoring --restore, an earlier start has begun to create a group: to restore, \
                 empty the data folders of all replicas"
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
            let plan = startup::bootstrap_settings(config, matches!(origin, Origin::Alone))?;
            return startup::bootstrap(plan, folder, self.listener, self.tls.clone()).await;
        };
        let SelectedBackup { name, snapshot, predecessor } = *backup;
        self.ops.set_start_status(format!("restoring {name}"));
        let clusters = snapshot.state.fleet().len();
        let restore = || disaster_recovery::restore_in(snapshot, predecessor, folder, &config.name);
        let group = block_in_place(restore)?.group;
        tracing::info!(%name, %group, clusters, "backup restored");
        created(folder, config)
    }
}

fn created(folder: &DataFolder, config: &Config) -> Result<BootstrappedReplica, ServeError> {
    let missing = || FolderError::NoIdentity { path: folder.path().to_owned() };
    Ok(startup::with_current_address(bootstrap::joined(folder).ok_or_else(missing)?, config))
}

/// Of random length, so that the claims of replicas do not collide again.
pub(super) async fn pause() {
    tokio::time::sleep(Duration::from_millis(250 + entropy::seed() % 500)).await;
}
