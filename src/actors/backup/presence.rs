//! Checks on every voter that the backups which the group has recorded exist, and that none is
//! overdue. That finds deleted backups, and a directory that the hosts do not share.

use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_backup::{BackupError, BackupName, BackupStore, StoredBackup};
use muster_base::runtime::supervisor;
use muster_log::{FleetEventKind, IncidentKind};
use muster_replica::health::{Check, Problem, ProblemKind};
use tokio::time::Instant;

use super::{BackupActor, Backups};

pub(super) const INTERVAL: Duration = Duration::from_secs(3);

/// A backup may take this many periods of `--heartbeat-grace` before it is overdue.
const WRITING_PERIODS: u32 = 10;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct CheckPresence;

pub(super) struct Presence {
    started: Instant,
    /// The sequence of the last event that was read.
    last_event: u64,
    /// The backup that the destination must have, or a later one.
    expected: Option<BackupName>,
    /// The newest one, and since when it is known. A client of NFS may not see it for a minute.
    newest: Option<(BackupName, Instant)>,
    next_listing: Instant,
    /// A store can fail for a moment, so only two findings in a row count.
    had_finding: bool,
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
        }
    }

    fn read_events(&mut self, backups: Backups, grace: Duration) {
        let before = self.expected;
        let state = backups.server.reader.local();
        let events = state.fleet().monitoring().events();
        for event in events.after(self.last_event) {
            if event.kind() == FleetEventKind::BackupSucceeded
                && let Some(name) = BackupName::parse(&event.current)
                && name.belongs_to(backups.group())
            {
                self.expected =
                    self.newest.replace((name, Instant::now())).map(|(previous, _)| previous);
            }
        }
        self.last_event = events.last();

        if let Some((name, known_since)) = self.newest
            && known_since.elapsed() > grace
        {
            self.expected = Some(name);
        }
        if self.expected != before {
            self.next_listing = Instant::now();
        }
    }

    fn finding(
        &self,
        backups: Backups,
        listed: Result<Vec<StoredBackup>, BackupError>,
        grace: Duration,
    ) -> Option<String> {
        let stored = match listed {
            Ok(stored) => stored,
            Err(error) if error.is_missing_folder() => Vec::new(),
            Err(_) => {
                self.expected?;
                return Some(
                    "it cannot list the backups: check its access to the destination".to_owned(),
                );
            }
        };
        let own = stored.iter().filter(|backup| backup.name.belongs_to(backups.group()));
        let newest = own.map(|backup| backup.name.seconds).max();
        if self.expected.is_some_and(|expected| newest < Some(expected.seconds)) {
            return Some(
                "the newest backup is missing at its destination, so it was deleted or the replicas do not \
                 share it: give all one --backup-to, or write a new one with muster backup run --to \
                 DESTINATION, and with --backup-key-file if the replicas have one"
                    .to_owned(),
            );
        }

        let patience = grace * WRITING_PERIODS;
        let a_while_ago = backups.now().saturating_sub_unsigned(patience.as_secs());
        let is_overdue = backups.options.schedule.due(newest, a_while_ago).is_some();
        if is_overdue && self.started.elapsed() > patience {
            return Some("a backup is overdue: give all replicas the same --backup-schedule, and read the leader's log".to_owned());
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

        let is_reported_as_failure = server.replica.is_failing(Check::Backups) == Some(true)
            || server.reader.with_local(|state| {
                state.incidents().find_open(IncidentKind::Backup, "").is_some()
            });
        if is_reported_as_failure || server.config.placement.is_observer_only {
            server.replica.report(Check::StoredBackups, None);
            return Box::pin(actix::fut::ready(()));
        }
        if Instant::now() < self.presence.next_listing {
            return Box::pin(actix::fut::ready(()));
        }

        let destination = &backups.options.destination;
        let listing = async move {
            supervisor::blocking(|| BackupStore::open(destination)).await?.list().await
        };
        Box::pin(listing.into_actor(self).map(move |listed, this, _| {
            let presence = &mut this.presence;
            let finding = presence.finding(backups, listed, grace);
            let pause = if finding.is_some() { server.delays().retry() } else { grace };
            presence.next_listing = Instant::now() + pause;

            let is_repeated = std::mem::replace(&mut presence.had_finding, finding.is_some());
            if is_repeated || finding.is_none() {
                let problem = finding.map(|text| Problem::new(ProblemKind::BackupsMissing, text));
                server.replica.report(Check::StoredBackups, problem);
            }
        }))
    }
}
