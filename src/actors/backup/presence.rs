//! Checks on every voter that the backups which the group has recorded exist, and that none is
//! overdue. That finds deleted backups, and a directory that the hosts do not share. The listing
//! also shows a restored copy of this group, which the leader answers with a backup. The leader also
//! checks that the newest backup is whole.
//!
//! A *finding* is the problem with one listing of the destination. `grace` is
//! `--heartbeat-grace`, a minute by default, which also sets the pace of these checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_backup::{BackupError, BackupName, BackupStore, StoredBackup, lineage};
use muster_base::runtime::supervisor;
use muster_log::IncidentKind;
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use muster_state::State;
use muster_state::events::Details;
use tokio::time::Instant;

use super::integrity::{NewestBackup, examine_newest};
use super::{BackUpSoon, BackupActor, Backups};

pub(super) const INTERVAL: Duration = Duration::from_secs(3);

/// A backup may take this many periods of `--heartbeat-grace` before it is overdue.
const WRITING_PERIODS: u32 = 10;
/// Only the newest backup is checked, but a wrong clock can date a few ahead.
const KNOWN_SIZES_MAX: usize = 8;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct CheckPresence;

/// A backup that this replica reads anyway, so that the check need not read it again.
#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct KnownSize {
    pub(super) name: BackupName,
    pub(super) bytes: u64,
}

impl Handler<KnownSize> for BackupActor {
    type Result = ();

    fn handle(&mut self, KnownSize { name, bytes }: KnownSize, _: &mut Self::Context) {
        let sizes = &mut self.presence.known_sizes;
        sizes.insert(name, bytes);
        if sizes.len() > KNOWN_SIZES_MAX {
            sizes.pop_first();
        }
    }
}

pub(super) struct Presence {
    /// Since when this replica runs, and the group has something to back up.
    started: Instant,
    /// The sequence of the last event that was read.
    last_event: u64,
    /// The backup that the destination must have, or a later one.
    expected: Option<BackupName>,
    /// The newest recorded backup, and since when this replica knows of it. It is not expected at
    /// once, because a client of NFS may not see it for a minute.
    newest: Option<(BackupName, Instant)>,
    next_listing: Instant,
    /// A store can fail for a moment, so only two findings in a row count.
    had_finding: bool,
    /// The copies that this process has answered with a backup.
    answered_copies: BTreeSet<u64>,
    /// The newest backup of the last listing; `None` on a follower.
    examined: Option<NewestBackup>,
    known_sizes: BTreeMap<BackupName, u64>,
}

impl Presence {
    pub(super) fn new() -> Presence {
        let now = Instant::now();
        Presence {
            started: now,
            last_event: 0,
            expected: None,
            newest: None,
            next_listing: now,
            had_finding: false,
            answered_copies: BTreeSet::new(),
            examined: None,
            known_sizes: BTreeMap::new(),
        }
    }

    /// Learns from the group's events which backup the destination must have.
    fn read_events(&mut self, backups: Backups, grace: Duration) {
        let expected_before = self.expected;
        let state = backups.server.reader.local();
        let events = state.events();
        for event in events.after(self.last_event) {
            if let Details::BackupSucceeded { name } = &event.details
                && let Some(name) = BackupName::parse(name)
                && name.belongs_to(backups.group())
            {
                let previous = self.newest.replace((name, Instant::now()));
                self.expected = previous.map(|(previous_name, _)| previous_name);
            }
        }
        self.last_event = events.last();

        if let Some((name, known_since)) = self.newest
            && known_since.elapsed() > grace
        {
            self.expected = Some(name);
        }
        if self.expected != expected_before {
            self.next_listing = Instant::now();
        }
    }

    /// A restore takes a restored group for the successor of this one, unless this one has written a
    /// backup since. Returns whether such a backup is missing.
    fn has_new_copy(&mut self, backups: Backups, stored: &[StoredBackup]) -> bool {
        let copies = lineage::apparent_successors(backups.group(), stored, backups.now());
        let answered = self.answered_copies.len();
        self.answered_copies.extend(copies);
        self.answered_copies.len() > answered
    }

    /// Describes what is wrong with the listed backups, if anything.
    fn finding(
        &self,
        backups: Backups,
        listed: Result<Vec<StoredBackup>, BackupError>,
        grace: Duration,
    ) -> Option<HealthProblem> {
        let missing = |text: &str| HealthProblem::new(ProblemKind::BackupsMissing, text);
        let stored = match listed {
            Ok(stored) => stored,
            Err(error) if error.is_missing_folder() => Vec::new(),
            // No backup is expected yet, so none can be missing.
            Err(_) if self.expected.is_none() => return None,
            Err(_) => {
                return Some(missing(
                    "it cannot list the backups: check its access to the destination",
                ));
            }
        };

        let own_backups = stored.iter().filter(|backup| backup.name.belongs_to(backups.group()));
        let newest = own_backups.map(|backup| backup.name.seconds).max();
        if let Some(expected) = self.expected
            && newest.is_none_or(|seconds| seconds < expected.seconds)
        {
            return Some(missing(
                "the newest backup is missing at its destination, so it was deleted or the \
                 replicas do not share it: give all replicas the same --backup-to, or write a new \
                 backup with muster backup run --to DESTINATION, and with --backup-key-file if \
                 the replicas have one",
            ));
        }

        if let Some(name) = self.examined.and_then(NewestBackup::name_if_damaged) {
            let text = format!(
                "the newest backup {name} is damaged: check the storage, and write another one \
                 with muster backup create"
            );
            return Some(HealthProblem::new(ProblemKind::BackupsDamaged, text));
        }

        // A backup is overdue if it was already due `writing_time` ago, and still does not exist.
        let writing_time = grace * WRITING_PERIODS;
        let overdue_cutoff = backups.now().saturating_sub_unsigned(writing_time.as_secs());
        let is_overdue = backups.options.schedule.is_due(newest, overdue_cutoff);
        if is_overdue && self.started.elapsed() > writing_time {
            return Some(missing(
                "a backup is overdue: give all replicas the same --backup-schedule, and read the \
                 leader's log",
            ));
        }
        None
    }
}

impl Handler<CheckPresence> for BackupActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: CheckPresence, _: &mut Self::Context) -> Self::Result {
        let backups = self.backups;
        let server = backups.server;
        let grace = *server.heartbeat_grace.borrow();
        self.presence.read_events(backups, grace);
        if server.reader.with_local(State::is_untouched_restore) {
            self.presence.started = Instant::now();
        }

        // If writing backups is known to fail, a missing one needs no second report.
        let is_reported_as_failure = server.replica.is_failing(Check::Backups) == Some(true)
            || server.reader.with_local(|state| {
                state.incidents().find_open_of_group(IncidentKind::Backup).is_some()
            });
        if is_reported_as_failure || server.config.placement.is_observer_only {
            server.replica.report(Check::StoredBackups, None);
            return Box::pin(actix::fut::ready(()));
        }
        if Instant::now() < self.presence.next_listing {
            return Box::pin(actix::fut::ready(()));
        }

        let previous = self.presence.examined;
        let known = self.presence.known_sizes.clone();
        // A new leader is about to read the newest backups.
        let is_examiner = server.replica.is_leader() && self.store_status.verified.is_some();
        let listing = async move {
            let listed = list(backups).await;
            let examined = match &listed {
                Ok(stored) if is_examiner => {
                    examine_newest(backups, stored, previous, &known).await
                }
                Ok(_) | Err(_) => None,
            };
            (listed, examined)
        };
        Box::pin(listing.into_actor(self).map(move |(listed, examined), this, _| {
            let presence = &mut this.presence;
            presence.examined = examined;
            if let Ok(stored) = &listed
                && server.replica.is_leader()
                && presence.has_new_copy(backups, stored)
            {
                tracing::warn!("a restored copy of this group writes backups: see muster doctor");
                server.backup.notify(BackUpSoon);
            }

            let finding = presence.finding(backups, listed, grace);
            let pause = if finding.is_some() { server.delays().retry() } else { grace };
            presence.next_listing = Instant::now() + pause;

            let is_first_finding = finding.is_some() && !presence.had_finding;
            presence.had_finding = finding.is_some();
            if !is_first_finding {
                server.replica.report(Check::StoredBackups, finding);
            }
        }))
    }
}

async fn list(backups: Backups) -> Result<Vec<StoredBackup>, BackupError> {
    let destination = &backups.options.destination;
    supervisor::blocking(|| BackupStore::open(destination)).await?.list().await
}
