//! The backup actor owns the scheduled backups: it writes and verifies them, and deletes expired
//! ones. It also writes one after each administrative change. It runs only if a destination is set.
//!
//! Messages: [`BackUpSoon`], and the sizes of backups that need no further reading.
//! Timers: the checks whether a backup is due, and whether the newest one exists. A former leader
//! whose backups have failed keeps trying, because nothing else would show that they work again.
//!
//! The *destination*, or *store*, is the folder or bucket with the backups. A backup's name contains
//! its time. Times of the type `i64` are seconds since the Unix epoch, by the group's clock.
//!
//! A new leader writes one backup for all that were missed.
//! A backup that fails its verification is marked as damaged, and another one is written. If the
//! newest backup has neither a license nor clusters, the first of either causes another backup.

mod changes;
mod integrity;
pub mod manual;
mod presence;
mod rollback;
mod share;

use std::collections::BTreeSet;
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Actor, Context, Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_backup::{
    BackupError, BackupKind, BackupName, BackupOptions, BackupStore, ExaminedBackup, StoredBackup,
    whole_seconds,
};
use muster_base::runtime::backoff::Backoff;
use muster_base::runtime::telemetry::to_f64;
use muster_cluster::snapshot::SnapshotMeta;
use muster_cluster::types::{GroupId, Timestamp};
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use muster_state::State;
use tokio::fs::File;
use tokio::time::{Instant, timeout};

use self::changes::Changes;
use self::presence::{CheckPresence, KnownSize, Presence};
use super::ENTRY_TIMEOUT;
use super::monitor::{BackupFailed, BackupWritten};
use crate::context::ServerContext;
use crate::context::mailbox::{On, ReplicaActor};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// For one backup with its verification; a network file system can block forever.
const ATTEMPT_TIMEOUT: Duration = Duration::from_mins(30);
/// A listing that takes longer is reported as a problem, but continues.
const LISTING_TIME_MAX: Duration = Duration::from_secs(20);
/// Limits the warnings, because without the permission to delete, a deletion fails after every
/// backup.
const DELETION_LOG_INTERVAL: Duration = Duration::from_hours(1);
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));
/// Each attempt writes the whole state, so with a full destination the pause is this many times as long.
const FULL_PAUSE_FACTOR: u32 = 100;
const FULL_PAUSE_MAX: Duration = Duration::from_mins(15);
/// How far the time of the previous leader may have been ahead.
const CLOCK_SKEW_SECONDS_MAX: i64 = 60;
/// After each backup, deleting stops at this many refusals. An immutability policy can protect
/// thousands of expired backups. The oldest are tried first, so the remaining ones are protected,
/// too.
const REFUSED_DELETIONS_MAX: usize = 100;
const NO_RESPONSE: &str = "the destination does not respond";
const NO_SPACE: &str = "the destination is full";
const RETENTION_SETTINGS: [&str; 4] =
    ["backup-keep", "backup-max-age", "backup-keep-daily", "backup-keep-weekly"];

pub struct BackupActor {
    backups: Backups,
    store_status: StoreStatus,
    presence: Presence,
    changes: Changes,
    /// A backup from this time or a later one is wanted, whatever the schedule says; 0 = none.
    wanted_since: i64,
    /// `None` unless the last attempt has failed.
    retry: Option<Retry>,
}

#[derive(Clone, Copy)]
struct Retry {
    at: Instant,
    /// The delays after further failures.
    delays: Backoff,
}

/// What this replica has found out about the destination.
#[derive(Clone, Default)]
struct StoreStatus {
    /// The last backup that this replica has verified.
    verified: Option<VerifiedBackup>,
    /// The highest log index of the backups that this replica has verified.
    saved_index: u64,
    /// The backups that this process has written, or has compared with the log.
    compared: BTreeSet<BackupName>,
    /// Whether this replica has logged that expired backups are protected, which is a lasting state.
    has_logged_protection: bool,
    /// When this replica last logged that a deletion failed.
    deletion_failure_logged_at: Option<Instant>,
}

impl StoreStatus {
    fn note_verified(&mut self, backup: VerifiedBackup) {
        self.verified = Some(backup);
        self.saved_index = self.saved_index.max(backup.index);
    }
}

/// A backup that was read back and loaded.
#[derive(Clone, Copy)]
struct VerifiedBackup {
    stored: StoredBackup,
    index: u64,
    /// It has neither a license nor a cluster.
    is_empty: bool,
    /// See [`State::may_be_copy`].
    may_be_copy: bool,
}

impl VerifiedBackup {
    fn of(name: BackupName, written: Timestamp, examined: &ExaminedBackup) -> VerifiedBackup {
        VerifiedBackup {
            stored: StoredBackup { name, bytes: examined.bytes, written, is_damaged: false },
            index: examined.meta.index,
            is_empty: examined.state.is_empty(),
            may_be_copy: examined.state.may_be_copy(),
        }
    }

    /// Whether a restore would get a wrong idea from this backup until the next scheduled one: that
    /// the group is empty, or only a test copy.
    fn is_misleading(self, current: &State) -> bool {
        (self.is_empty && !current.is_empty()) || (self.may_be_copy && !current.may_be_copy())
    }
}

/// The backups of this group.
#[derive(Clone, Copy)]
struct Backups {
    server: &'static ServerContext,
    options: &'static BackupOptions,
}

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct BackUpIfDue;

/// Asks the leader for a backup outside the schedule, because the newest one is of no use.
#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct BackUpSoon;

impl Handler<BackUpSoon> for BackupActor {
    type Result = ();

    fn handle(&mut self, _: BackUpSoon, _: &mut Self::Context) {
        // A backup from the current second may have been written before this request.
        self.wanted_since = self.backups.now() + 1;
    }
}

impl Actor for BackupActor {
    type Context = Context<BackupActor>;
}

impl ReplicaActor for BackupActor {
    const NAME: &'static str = "backup";

    fn start_timers(&self, context: &mut Self::Context) {
        let Backups { server, options } = self.backups;
        for operation in ["backup", "retention"] {
            metrics::counter!("muster_backup_failures_total", "operation" => operation).absolute(0);
        }
        metrics::counter!("muster_backups_total").absolute(0);
        // Until the store was read, the last scheduled backup counts as missing.
        set_due_gauge(options.schedule.up_to(self.backups.now()));
        server.backup.every(CHECK_INTERVAL, On::AllReplicas, BackUpIfDue, server, context);
        server.backup.every(presence::INTERVAL, On::AllReplicas, CheckPresence, server, context);
        server.backup.every(
            presence::INTERVAL,
            On::AllReplicas,
            share::CheckShare,
            server,
            context,
        );
    }
}

impl Handler<BackUpIfDue> for BackupActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: BackUpIfDue, _: &mut Self::Context) -> Self::Result {
        let backups = self.backups;
        let wanted_since = self.wanted_since;

        // The machine's own clock may be wrong, and must neither name nor expire a backup.
        if backups.server.replica.group().time().is_none() {
            return Box::pin(actix::fut::ready(()));
        }

        if backups.server.reader.with_local(State::is_untouched_restore) {
            // The first backup can become due at any moment, but is not overdue.
            set_due_gauge(Some(backups.now()));
            return Box::pin(actix::fut::ready(()));
        }
        backups.server.reader.with_local(|state| self.changes.read(state));
        let due_change = self.changes.due(self.store_status.saved_index, Instant::now());
        if !self.check_due(due_change) {
            self.retry = None;
            return Box::pin(actix::fut::ready(()));
        }
        if self.retry.is_some_and(|retry| Instant::now() < retry.at) {
            return Box::pin(actix::fut::ready(()));
        }

        let started = Instant::now();
        let mut store_status = self.store_status.clone();
        let attempt = async move {
            let attempt = timeout(
                ATTEMPT_TIMEOUT,
                Box::pin(backups.back_up(&mut store_status, wanted_since, due_change)),
            );
            (backups.server.stopping.run_until_cancelled(attempt).await, store_status)
        };
        Box::pin(attempt.into_actor(self).map(move |(result, store_status), this, _| {
            this.store_status = store_status;
            match result {
                // The shutdown has cancelled the attempt.
                None => this.retry = None,
                Some(Ok(Ok(()))) => {
                    this.retry = None;
                    this.backups.server.replica.report(Check::Backups, None);
                }
                Some(Ok(Err(error))) => this.fail(&error, started),
                Some(Err(_timeout)) => {
                    this.fail(&BackupError::Store(NO_RESPONSE.into()), started);
                }
            }
        }))
    }
}

impl BackupActor {
    pub fn new(server: &'static ServerContext, options: &'static BackupOptions) -> BackupActor {
        BackupActor {
            backups: Backups { server, options },
            store_status: StoreStatus::default(),
            presence: Presence::new(),
            changes: Changes::default(),
            wanted_since: 0,
            retry: None,
        }
    }

    /// Whether this replica must attempt a backup. If not, the result of `Check::Backups` is also
    /// reset: a follower without an incident has no result, and any other replica reports success.
    fn check_due(&self, due_change: Option<u64>) -> bool {
        let replica = &self.backups.server.replica;
        // After a restart the check has no result, but an open incident still shows the failure.
        let has_failed = replica
            .is_failing(Check::Backups)
            .unwrap_or_else(|| replica.has_incident(&unwritable("")));
        let verified = self.store_status.verified;
        let is_current = verified.is_some_and(|newest| {
            self.backups.due_after(Some(newest.stored), verified, self.wanted_since).is_none()
        });
        let is_due = has_failed || (replica.is_leader() && (!is_current || due_change.is_some()));

        if !has_failed && !replica.is_leader() && !replica.has_incident(&unwritable("")) {
            // If this replica were elected, its old success would end the previous leader's incident.
            replica.forget(Check::Backups);
        } else if !is_due {
            replica.report(Check::Backups, None);
        }
        is_due
    }

    fn fail(&mut self, error: &BackupError, started: Instant) {
        let Backups { server, options } = self.backups;
        metrics::counter!("muster_backup_failures_total", "operation" => "backup").increment(1);
        tracing::error!(destination = %options.destination, %error, "backup failed, will retry");
        let cause = public_cause(error);
        server.monitor.notify(BackupFailed(cause));
        let is_full = matches!(error, BackupError::Full(_));
        let problem = unwritable(cause);
        server
            .replica
            .report(Check::Backups, [if is_full { problem.of_any_leader() } else { problem }]);

        let mut delays = self.retry.map_or(RETRY_DELAYS, |retry| retry.delays);
        let mut delay = delays.next_delay().min(6 * server.delays().retry());
        if is_full {
            delay = delay.max(started.elapsed() * FULL_PAUSE_FACTOR).min(FULL_PAUSE_MAX);
        }
        self.retry = Some(Retry { at: Instant::now() + delay, delays });
    }
}

impl Backups {
    /// The time in the name of the backup that is due, if any.
    fn due_after(
        &self,
        newest: Option<StoredBackup>,
        verified: Option<VerifiedBackup>,
        wanted_since: i64,
    ) -> Option<i64> {
        let now = self.now();
        let schedule = &self.options.schedule;
        let Some(StoredBackup { name, .. }) = newest else { return Some(now) };

        let is_misleading = verified
            .filter(|it| it.stored.name == name)
            .is_some_and(|it| self.server.reader.with_local(|state| it.is_misleading(state)));
        let is_due = name.seconds < wanted_since
            || schedule.is_due(Some(name.seconds), now)
            || is_misleading;
        is_due.then(|| now.max(name.seconds + 1))
    }

    /// Writes the backup that is due, if any.
    async fn back_up(
        &self,
        store_status: &mut StoreStatus,
        wanted_since: i64,
        due_change: Option<u64>,
    ) -> Result<(), BackupError> {
        let (store, listed) = self.open().await?;
        if Box::pin(self.take_over_after_recovery(&store)).await.is_err() {
            return Ok(());
        }
        // This must come before the retention, which a rollback suspends.
        let Ok(mut read) = self.compare_with_log(&store, &listed, &mut store_status.compared).await
        else {
            // The backup stays due, for this replica or for the next leader.
            return Ok(());
        };

        let (damaged, mut backups): (Vec<_>, Vec<_>) =
            self.scheduled(listed).partition(|it| it.is_damaged);
        let newest = backups.last().copied();
        let mut replacement = None;

        // The previous leader may have stopped between writing and verifying the newest backup.
        if let Some(stored @ StoredBackup { name, written, .. }) = newest
            && store_status.verified.is_none_or(|verified| verified.stored.name != name)
        {
            // A good backup that is newer makes this one's content irrelevant.
            let newer = read.values().rev().find_map(|it| it.as_ref().ok()).copied();
            let verified = match (read.remove(&name), newer) {
                (Some(own), _) => own,
                (None, Some(newer)) => Ok(VerifiedBackup { stored, ..newer }),
                (None, None) => self.verify(&store, name, written).await,
            };
            if let Some(newer) = newer {
                store_status.saved_index = store_status.saved_index.max(newer.index);
            }
            match verified.inspect(|it| self.publish(it.stored)) {
                Ok(verified) => store_status.note_verified(verified),
                Err(error) => {
                    replacement = self.replacement_time(&backups, &error);
                    let due = self.due_after(newest, None, wanted_since);
                    if due.is_none() && replacement.is_none() {
                        return Err(error);
                    }
                    // An unreadable backup must not prevent the next one.
                    tracing::warn!(%name, %error, "cannot verify the previous backup");
                    backups.pop();
                }
            }
        }

        let due = self.due_after(newest, store_status.verified, wanted_since);
        let write = async {
            if let Some(seconds) = due.or(replacement) {
                let name = BackupName::new(self.group(), seconds, BackupKind::Scheduled);
                let verified = self.write(&store, name).await?;
                backups.push(verified.stored);
                store_status.compared.insert(name);
                store_status.note_verified(verified);
            }
            if due_change.is_some_and(|index| index > store_status.saved_index) {
                let stored = self.back_up_changes(&store).await?;
                store_status.compared.insert(stored.name);
                store_status.saved_index = stored.name.kind.index().unwrap_or_default();
            }
            Ok(())
        };
        let written = write.await;

        // A full destination needs the deletion most. The retention keeps the newest backup, which
        // must then be known to be good.
        let is_newest_good =
            store_status.verified.map(|it| it.stored.name) == backups.last().map(|it| it.name);
        if written.is_ok() || is_newest_good {
            self.delete_expired(&store, &backups, &damaged, store_status).await;
        }
        written
    }

    /// Opens and lists the destination. If that hangs, a problem is reported long before the
    /// attempt times out.
    async fn open(&self) -> Result<(BackupStore, Vec<StoredBackup>), BackupError> {
        let destination = &self.options.destination;
        let mut opening = Box::pin(async {
            let store = share::open(self.server, destination).await?;
            let mut backups = store.list().await?;
            backups.retain(|backup| backup.name.belongs_to(self.group()));
            Ok((store, backups))
        });
        if let Ok(opened) = timeout(LISTING_TIME_MAX, &mut opening).await {
            return opened;
        }

        // This attempt keeps waiting, because a new one would only block another thread.
        tracing::error!(%destination, "backup failed to finish in time, still waiting: the destination does not respond");
        self.server.replica.report(Check::Backups, [unwritable(NO_RESPONSE)]);
        opening.await
    }

    /// The time for the name of a backup that replaces the last one of `backups`, if that is unusable and
    /// was not marked. A replacement is not replaced, so that a faulty destination does not fill up.
    fn replacement_time(&self, backups: &[StoredBackup], error: &BackupError) -> Option<i64> {
        // `verify` marks only damaged backups, and a missing key is no damage.
        let is_undecryptable = matches!(error, BackupError::Cipher(_)) && !error.is_damage();
        let stays = is_undecryptable || matches!(error, BackupError::NotMarked { .. });
        let mut times = backups.iter().rev().map(|backup| backup.name.seconds);
        let last = times.next()?;
        let is_original = self.options.schedule.is_due(times.next(), last);
        (stays && is_original).then(|| self.now().max(last + 1))
    }

    /// The scheduled backups of this group, oldest first. Those far in the future were written with a
    /// wrong clock, and must neither suspend the schedule nor displace newer ones.
    fn scheduled(&self, own: Vec<StoredBackup>) -> impl Iterator<Item = StoredBackup> {
        let latest = self.now() + CLOCK_SKEW_SECONDS_MAX;
        own.into_iter()
            .filter(move |it| it.name.kind == BackupKind::Scheduled && it.name.seconds <= latest)
    }

    /// Writes a backup, unless another replica was faster, and verifies it.
    async fn write(
        &self,
        store: &BackupStore,
        name: BackupName,
    ) -> Result<VerifiedBackup, BackupError> {
        let started = Instant::now();
        let is_new = self.upload(store, name, self.snapshot().await?.1).await?;
        let written = self.server.replica.time();
        let verified = self.verify(store, name, written).await?;
        self.publish(verified.stored);

        if is_new {
            metrics::counter!("muster_backups_total").increment(1);
            metrics::gauge!("muster_backup_duration_seconds").set(started.elapsed());
            let destination = &self.options.destination;
            let key = self.server.config.backup_keys.id().map(tracing::field::display);
            let bytes = verified.stored.bytes;
            tracing::info!(%name, %destination, bytes, key, "backup written and verified");
            self.server.monitor.notify(BackupWritten(name.to_string()));
        }
        Ok(verified)
    }

    /// A snapshot with all acknowledged writes, also if this replica is no longer the leader. The open file
    /// stays readable when later snapshots replace it.
    async fn snapshot(&self) -> Result<(SnapshotMeta, File), BackupError> {
        let confirmed = self.server.reader.read_linearizable(Instant::now() + ENTRY_TIMEOUT).await;
        confirmed.map_err(|error| BackupError::Snapshot(error.to_string()))?;
        let saved = self.server.replica.group().save_snapshot().await;
        let (meta, path) = saved.map_err(|error| BackupError::Snapshot(error.to_string()))?;
        Ok((meta, File::open(path).await.map_err(BackupError::io("read the snapshot"))?))
    }

    /// Returns false if the backup exists already.
    async fn upload(
        &self,
        store: &BackupStore,
        name: BackupName,
        snapshot: File,
    ) -> Result<bool, BackupError> {
        let size = snapshot.metadata().await.map_err(BackupError::io("read the snapshot"))?.len();
        let Some(bytes) = store.write(name, snapshot.into_std().await, size).await? else {
            return Ok(false);
        };
        self.server.backup.notify(KnownSize { name, bytes });
        Ok(true)
    }

    /// Reads a backup back. A damaged one is marked, so that the next attempt writes another.
    async fn examine(
        &self,
        store: &BackupStore,
        name: BackupName,
    ) -> Result<ExaminedBackup, BackupError> {
        let examined = store.examine(name).await;
        match &examined {
            Ok(backup) => self.server.backup.notify(KnownSize { name, bytes: backup.bytes }),
            Err(error) if error.is_damage() => {
                store.mark_damaged(name).await.map_err(|refusal| BackupError::NotMarked {
                    damage: error.to_string(),
                    refusal: refusal.to_string(),
                })?;
            }
            Err(_) => (),
        }
        examined
    }

    async fn verify(
        &self,
        store: &BackupStore,
        name: BackupName,
        written: Timestamp,
    ) -> Result<VerifiedBackup, BackupError> {
        Ok(VerifiedBackup::of(name, written, &self.examine(store, name).await?))
    }

    /// Sets the metrics of the newest scheduled backup.
    fn publish(&self, newest: StoredBackup) {
        metrics::gauge!("muster_backup_last_success_timestamp_seconds")
            .set(Duration::from_micros(newest.written.0));
        metrics::gauge!("muster_backup_size_bytes").set(to_f64(newest.bytes));
        set_due_gauge(self.options.schedule.after(newest.name.seconds));
    }

    /// Failures do not delay backups: the deletion is repeated after the next one.
    async fn delete_expired(
        &self,
        store: &BackupStore,
        backups: &[StoredBackup],
        damaged: &[StoredBackup],
        store_status: &mut StoreStatus,
    ) {
        let abandoned = Timestamp((self.server.now() - ATTEMPT_TIMEOUT).as_micros());
        if let Err(error) = store.delete_drafts(abandoned).await {
            tracing::debug!(%error, "cannot delete an unfinished backup yet");
        }
        // Backups of the restored state would displace those with the lost changes.
        if self.server.reader.with_local(|state| state.quarantine().is_active()) {
            tracing::info!("old backups are not deleted until the restore is confirmed");
            return;
        }
        // A mistyped retention on one replica must not delete what the others would keep.
        if self.is_retention_disputed() {
            tracing::warn!(
                "old backups are not deleted while the voters have different retention settings"
            );
            return;
        }

        let names: Vec<BackupName> = backups.iter().map(|backup| backup.name).collect();
        let BackupOptions { retention, schedule, .. } = self.options;
        let mut refused = 0;
        let expired = retention.expired(&names, self.now(), schedule.zone());
        // A damaged backup takes the place of no good one, and goes with the next newer one.
        let damaged =
            damaged.iter().filter(|it| expired.last().is_some_and(|last| it.name < *last));
        for backup in backups.iter().filter(|it| expired.contains(&it.name)).chain(damaged) {
            let name = backup.name;
            let Err(error) = store.delete(*backup).await else {
                tracing::info!(%name, "expired backup deleted");
                continue;
            };
            if !error.is_protection() {
                metrics::counter!("muster_backup_failures_total", "operation" => "retention")
                    .increment(1);
                if store_status
                    .deletion_failure_logged_at
                    .is_none_or(|at| at.elapsed() >= DELETION_LOG_INTERVAL)
                {
                    store_status.deletion_failure_logged_at = Some(Instant::now());
                    tracing::warn!(%name, %error, "cannot delete an expired backup");
                }
                return;
            }

            if !store_status.has_logged_protection {
                store_status.has_logged_protection = true;
                tracing::info!(%name, %error, "expired backups cannot be deleted yet because the storage protects them, will retry later");
            }
            refused += 1;
            if refused == REFUSED_DELETIONS_MAX {
                return;
            }
        }
    }

    fn is_retention_disputed(&self) -> bool {
        let votes = self.server.votes();
        !RETENTION_SETTINGS.iter().all(|name| votes.most_share(name))
    }

    fn group(&self) -> GroupId {
        self.server.replica.group_id()
    }

    fn now(&self) -> i64 {
        whole_seconds(self.server.replica.time())
    }
}

/// The cause of the error if it is a usual one, or else an empty text. Probes show the cause
/// without authentication, and the whole error could name the bucket and its account.
fn public_cause(error: &BackupError) -> &'static str {
    const CAUSES: [&str; 12] = [
        "No such file or directory",
        share::NOT_MOUNTED,
        "Read-only file system",
        "Permission denied",
        "Stale file handle",
        "Not a directory",
        "Connection refused",
        "NoSuchBucket",
        "AccessDenied",
        "InvalidAccessKeyId",
        "AuthenticationFailed",
        NO_RESPONSE,
    ];
    if let BackupError::Full(_) = error {
        return NO_SPACE;
    }
    let text = error.to_string();
    CAUSES.into_iter().find(|cause| text.contains(cause)).unwrap_or_default()
}

fn unwritable(cause: &str) -> HealthProblem {
    let cause = if cause.is_empty() { "see \"backup failed\" in its log" } else { cause };
    let remedy = if cause == NO_SPACE {
        "make room there, or shorten the retention"
    } else {
        "check its access to the destination"
    };
    let text = format!("it cannot write backups: {cause}; {remedy}");
    HealthProblem::new(ProblemKind::BackupsUnwritable, text)
}

fn set_due_gauge(seconds: Option<i64>) {
    if let Some(seconds) = seconds.and_then(|seconds| u64::try_from(seconds).ok()) {
        metrics::gauge!("muster_backup_due_timestamp_seconds").set(Duration::from_secs(seconds));
    }
}
