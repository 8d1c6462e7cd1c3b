//! Finds in the replicated state the recoveries after which a quorum alert may still be open.
//!
//! The group cannot know whether an alert was sent while it was down. After a long outage, all receivers
//! get the resolution. After a restore or the long absence of a replica, only a pager and an Alertmanager
//! get it, which ignore the resolution of an alert that is not open.

use std::time::Duration;

use muster_log::{IncidentKind, ReceiverKind, ReceiverRecord};
use muster_state::incidents::IncidentExt as _;
use muster_state::{LogTime, State};
use tokio::time::Instant;

use crate::context::ServerContext;

/// The time in which a sender of the alert tells its peers that it resolves the alert itself.
const CLAIM_WAIT: Duration = Duration::from_secs(3);

/// An outage that has ended this shortly before the first check was ended by this start.
const START_MARGIN: Duration = Duration::from_secs(5);

pub(super) struct Recovery {
    pub(super) outage_start: LogTime,
    pub(super) receivers: Vec<u64>,
}

#[derive(Default)]
pub(super) struct Recoveries {
    /// Outages that have ended up to this time are dealt with.
    checked_until: Option<LogTime>,
    was_quarantined: bool,
    /// When the open incidents about absent replicas began.
    absences: Vec<LogTime>,
    waiting: Vec<(Recovery, Instant)>,
}

impl Recoveries {
    /// Every replica follows the state, but only the leader of the moment gets a recovery.
    pub(super) fn take_new(&mut self, server: &ServerContext) -> Option<Recovery> {
        if !server.reader.has_caught_up() || server.config.drill {
            return None;
        }
        if let Some(recovery) = self.find(server, &server.reader.local())
            && server.replica.is_leader()
        {
            self.waiting.push((recovery, Instant::now()));
        }

        // A copy has the key of its original, whose quorum may really be lost.
        if self.waiting.is_empty() || server.reader.with_local(State::may_be_copy) {
            return None;
        }
        let due = self.waiting.iter().position(|(_, found)| found.elapsed() >= CLAIM_WAIT)?;
        Some(self.waiting.remove(due).0)
    }

    fn find(&mut self, server: &ServerContext, state: &State) -> Option<Recovery> {
        let now = state.time();
        let alert_delay = server.delays().quorum_alarm(0).as_secs();
        let is_quarantined = state.quarantine().is_active();
        let is_restored =
            !std::mem::replace(&mut self.was_quarantined, is_quarantined) && is_quarantined;

        let kinds = [IncidentKind::RegionDisconnected, IncidentKind::ReplicaUnreachable];
        let open = kinds.into_iter().flat_map(|kind| state.incidents().open_of(kind));
        let earlier = std::mem::replace(&mut self.absences, open.map(|it| it.opened()).collect());
        let ended = earlier.into_iter().filter(|opened| !self.absences.contains(opened));
        let long_absence =
            ended.min().filter(|opened| *opened + Duration::from_secs(alert_delay / 2) <= now);

        let checked = self.checked_until.replace(now).unwrap_or(now - START_MARGIN);
        let outages = state.monitoring().outages().since("", checked).into_iter();
        // The time before the group existed is stored as an outage, too.
        let mut outages = outages.filter(|it| it.start != LogTime::NEVER);
        let outage = outages
            .find(|it| it.end > checked && it.start + Duration::from_secs(alert_delay) <= it.end);

        // Nobody reports the outage of a single replica, unless it is what remains of a larger group.
        let had_peers = is_quarantined || state.monitoring().members().len() > 1;
        let receivers = state.receivers().iter();
        if let Some(outage) = outage.filter(|_| had_peers) {
            return Some(Recovery {
                outage_start: outage.start,
                receivers: receivers.map(|it| it.id).collect(),
            });
        }

        let outage_start = long_absence.or(is_restored.then_some(now))?;
        let receivers = receivers.filter(|it| ignores_needless_resolutions(it));
        Some(Recovery { outage_start, receivers: receivers.map(|it| it.id).collect() })
    }
}

fn ignores_needless_resolutions(receiver: &ReceiverRecord) -> bool {
    let kinds = [ReceiverKind::Pagerduty, ReceiverKind::Alertmanager];
    receiver.settings.as_ref().is_some_and(|settings| kinds.contains(&settings.kind()))
}
