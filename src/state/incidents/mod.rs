//! Incidents: one for each lasting problem. An incident is opened, escalated, acknowledged and
//! resolved. Each of these *updates* notes which receivers have not got it yet, so the incidents are
//! also the queue of notifications: nothing is dropped while a receiver or the leader fails.
//!
//! A *start* is an opening or an escalation. An update has two sets of receivers: those to which it is
//! `addressed`, and those for which it is still `pending`.
//!
//! The *subject* of an incident is what has the problem, such as a cluster or a region. Its *end* is
//! the update that resolves it. To *route* an incident is to address it to the matching receivers.
//!
//! `monitoring` decides what is a problem, and `notifications` decides which receivers get it.

pub(crate) mod changes;
mod incident;
mod limit;
pub(crate) mod pages;
mod progress;
mod receiver_set;
mod records;

use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet, Vector};
use muster_log::record::Kind;
use muster_log::{
    FleetEventKind, IncidentBurst, IncidentChange, IncidentCounters, IncidentKind, IncidentRecords,
    Severity,
};
use muster_system::saturating_cast;

pub use self::changes::describe_cluster;
pub(crate) use self::changes::{closure, new_incident, resolution};
pub use self::incident::{Incident, IncidentUpdate, UpdateProgress};
pub use self::progress::{Recipient, addresses_of};
pub use self::receiver_set::ReceiverSet;
use crate::events::{Event, EventLog};
use crate::fleet::arrivals::ArrivalTable;
use crate::fleet::health::alarm::Trouble;
use crate::level::AppliedEntry;
use crate::limits;
use crate::snapshot::{RecordChunks, StateLoadError};
use crate::time::LogTime;

/// The kinds whose subject is a cluster.
pub const CLUSTER_KINDS: [IncidentKind; 6] = [
    IncidentKind::ClusterUnheard,
    IncidentKind::ClusterFlapping,
    IncidentKind::ClusterRestarting,
    IncidentKind::ClusterRejected,
    IncidentKind::ClusterUnprotected,
    IncidentKind::ClusterProbeWarning,
];

#[derive(Clone, Debug, Default)]
pub struct Incidents {
    all: OrdMap<u64, Arc<Incident>>,
    /// IDs by kind and subject, oldest first. Only the last one can be open.
    by_subject: OrdMap<IncidentKind, OrdMap<Arc<str>, Arc<[u64]>>>,
    open: OrdSet<u64>,
    /// The incidents that a receiver waits for.
    undelivered: OrdSet<u64>,
    /// The incidents that are resolved and delivered, by the time of their end.
    finished: OrdSet<(LogTime, u64)>,
    /// The number of updates that wait, by their receiver.
    waiting: OrdMap<ReceiverSet, u64>,
    last_id: u64,
    /// For each severity, the recent incidents of clusters that may share a page.
    bursts: Vec<IncidentBurst>,
    /// The open incidents that must be routed before the current log entry is finished.
    unrouted: Vector<u64>,
    /// The open incidents whose problem has returned in the current log entry.
    relapsed: Vector<u64>,
}

impl Incidents {
    pub fn get(&self, id: u64) -> Option<&Arc<Incident>> {
        self.all.get(&id)
    }

    /// Open and resolved incidents, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<Incident>> {
        self.all.values()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The open incidents, oldest first.
    pub fn open(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.open.iter().filter_map(|id| self.get(*id))
    }

    /// The open incidents of a kind, ordered by subject.
    pub fn open_of(&self, kind: IncidentKind) -> impl Iterator<Item = &Arc<Incident>> {
        let subjects = self.by_subject.get(&kind).into_iter().flat_map(OrdMap::values);
        subjects.filter_map(|ids| self.get(*ids.last()?)).filter(|it| it.is_open())
    }

    /// The open and resolved incidents of a subject, oldest first.
    pub fn of_subject(
        &self,
        kind: IncidentKind,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &Arc<Incident>> {
        let ids = self.by_subject.get(&kind).and_then(|subjects| subjects.get(subject));
        ids.into_iter().flat_map(|ids| ids.iter()).filter_map(|id| self.get(*id))
    }

    pub fn find_open(&self, kind: IncidentKind, subject: &str) -> Option<&Arc<Incident>> {
        self.of_subject(kind, subject).next_back().filter(|it| it.is_open())
    }

    /// The incidents with updates that a receiver has not got yet, oldest first.
    pub fn undelivered(&self, receiver: ReceiverSet) -> impl Iterator<Item = &Arc<Incident>> {
        // A receiver that waits for nothing need not search the backlog of other receivers.
        let candidates = if self.waiting(receiver) > 0 { Some(&self.undelivered) } else { None };
        let ids = candidates.into_iter().flatten();
        ids.filter_map(|id| self.get(*id)).filter(move |it| it.pending().overlaps(receiver))
    }

    /// The number of updates that a receiver has not got yet.
    pub fn waiting(&self, receiver: ReceiverSet) -> u64 {
        self.waiting.get(&receiver).copied().unwrap_or(0)
    }

    /// The number of incidents whose start a receiver has got, but not their end.
    pub fn unfinished(&self, receiver: ReceiverSet) -> u64 {
        let ended = self.undelivered(receiver).filter(|it| !it.is_open());
        let started = self.open().chain(ended).filter(|it| it.notified().overlaps(receiver));
        saturating_cast::<u64>(started.count())
    }

    /// Whether a problem opens or changes an incident.
    pub(crate) fn is_news(
        &self,
        kind: IncidentKind,
        subject: &str,
        event: FleetEventKind,
        severity: Severity,
    ) -> bool {
        let known = self.find_open(kind, subject).map(|it| it.problem());
        known.is_none_or(|known| (known.kind(), known.severity) != (event, severity))
    }

    /// The open incident of a kind that has no subject, such as that about the license.
    pub fn find_open_of_group(&self, kind: IncidentKind) -> Option<&Arc<Incident>> {
        self.open_of(kind).next()
    }

    /// Notes that an incident is *calm*: its problem is absent, but the incident is still open.
    /// Returns for how long the incident has been calm, or 0 if none is open.
    pub(crate) fn mark_calm(
        &mut self,
        kind: IncidentKind,
        subject: &str,
        now: LogTime,
    ) -> Duration {
        let Some(incident) = self.find_open(kind, subject) else { return Duration::ZERO };
        if let Some(since) = incident.calm_since {
            return now - since;
        }

        let id = incident.id;
        self.change(id, |incident| incident.calm_since = now.known());
        Duration::ZERO
    }

    /// Notes that the problem of an open incident is present.
    pub(crate) fn end_calm(&mut self, kind: IncidentKind, subject: &str) {
        let Some(incident) = self.find_open(kind, subject) else { return };
        if incident.calm_since.is_some() {
            let id = incident.id;
            self.change(id, |incident| incident.calm_since = None);
        }
    }

    /// Notes the current problem of an open incident, without notifying anybody.
    pub(crate) fn note_problem(&mut self, id: u64, problem: Event) {
        let Some(known) = self.get(id).map(|it| it.current_problem()) else { return };
        let is_known = known.kind() == problem.kind()
            && known.details.reported_problem() == problem.details.reported_problem()
            && known.details.expiry_date() == problem.details.expiry_date();
        if !is_known || problem.silent_since() > known.silent_since() {
            self.change(id, |incident| incident.latest_problem = Some(problem));
        }
    }

    /// Notes when the outage of a cluster's open incident began. A relapse belongs to the same outage.
    pub(crate) fn note_outage_start(&mut self, cluster: &str, start: LogTime) {
        let Some(incident) = self.find_open(IncidentKind::ClusterUnheard, cluster) else { return };
        if incident.outage_start.is_none() && start <= incident.opened() {
            self.change(incident.id, |incident| incident.outage_start = start.known());
        }
    }

    /// Notes that receivers know about these troubles of an incident's cluster.
    pub(crate) fn add_troubles(&mut self, id: u64, troubles: impl IntoIterator<Item = Trouble>) {
        self.change(id, |incident| {
            incident.troubles.extend(troubles);
            incident.troubles.sort_by_key(|trouble| trouble.name());
            incident.troubles.dedup();
        });
    }

    /// Routes a cluster's open incidents again, because new labels may match further receivers.
    pub(crate) fn route_cluster_again(&mut self, cluster: &str) {
        let open = CLUSTER_KINDS.map(|kind| self.find_open(kind, cluster).map(|it| it.id));
        self.unrouted.extend(open.into_iter().flatten());
    }

    /// Routes all open incidents again, because a changed receiver may match more of them.
    pub(crate) fn route_all_again(&mut self) {
        self.unrouted = self.open.iter().copied().collect();
    }

    pub(crate) fn take_unrouted(&mut self) -> Option<u64> {
        self.unrouted.pop_front()
    }

    /// Addresses the current problem of an open incident, and all later updates, to more receivers.
    /// Returns the receivers that are new.
    pub(crate) fn address(&mut self, id: u64, receivers: ReceiverSet) -> ReceiverSet {
        let new = self.get(id).map_or_default(|it| receivers.without(it.audience()));
        if !new.is_empty() {
            self.queue_from_last_start(id, new);
        }
        new
    }

    /// Queues the open and undelivered incidents of a receiver again, after its destination has
    /// changed. Otherwise the new destination would get ends without their starts.
    pub(crate) fn send_again(&mut self, receiver: ReceiverSet) {
        let open = self.open().filter(|it| it.audience().overlaps(receiver));
        let ids = open.chain(self.undelivered(receiver)).map(|it| it.id);
        for id in ids.collect::<Vec<_>>() {
            self.queue_from_last_start(id, receiver);
        }
    }

    /// Makes the last start of an incident, and all later updates, pending for these receivers.
    fn queue_from_last_start(&mut self, id: u64, receivers: ReceiverSet) {
        self.change(id, |incident| {
            let last_start =
                incident.updates.iter().rposition(IncidentUpdate::is_start).unwrap_or(0);
            for update in incident.updates.iter_mut().skip(last_start) {
                progress::queue_update(update, receivers);
            }
        });
    }

    /// Frees the slot of a removed receiver.
    pub(crate) fn forget_receiver(&mut self, receiver: ReceiverSet) {
        let addressed = self.iter().filter(|it| it.audience().overlaps(receiver)).map(|it| it.id);
        for id in addressed.collect::<Vec<_>>() {
            self.change(id, |incident| {
                for update in &mut incident.updates {
                    update.addressed = update.addressed.without(receiver);
                    update.pending = update.pending.without(receiver);
                    update.progress.retain(|progress| progress.receiver != receiver);
                }
            });
        }
    }

    /// Removes some of the finished incidents that are too old or too many.
    pub(crate) fn remove_expired(&mut self, now: LogTime) {
        for _ in 0..limits::INCIDENTS_PER_COMMAND_MAX {
            let Some((end, id)) = self.finished.get_min().copied() else { return };
            let is_full = self.finished.len() > limits::RESOLVED_INCIDENTS_MAX;
            if !is_full && end + limits::EVENT_AGE_MAX >= now {
                return;
            }
            self.remove(id);
        }
    }

    fn insert(&mut self, incident: Incident) {
        let subjects = self.by_subject.entry(incident.kind).or_default();
        let ids = subjects.entry(Arc::from(incident.subject.as_str())).or_default();
        *ids = ids.iter().copied().chain([incident.id]).collect();
        self.index(&incident, Indexing::Add);
        self.all.insert(incident.id, Arc::new(incident));
    }

    fn remove(&mut self, id: u64) {
        let Some(incident) = self.all.remove(&id) else { return };
        self.index(&incident, Indexing::Remove);
        let subjects = self.by_subject.entry(incident.kind).or_default();
        let Some((subject, ids)) = subjects.remove_with_key(incident.subject.as_str()) else {
            return;
        };
        let has_other_incidents = ids.len() > 1;
        if has_other_incidents {
            subjects.insert(subject, ids.iter().copied().filter(|it| *it != id).collect());
        }
    }

    /// Changes an incident, and keeps the indexes correct.
    fn change(&mut self, id: u64, change: impl FnOnce(&mut Incident)) {
        let Some(mut incident) = self.all.remove(&id) else { return };
        self.index(&incident, Indexing::Remove);
        change(Arc::make_mut(&mut incident));
        self.index(&incident, Indexing::Add);
        self.all.insert(id, incident);
    }

    /// Adds an incident to the sets and counts that depend on its updates, or removes it.
    fn index(&mut self, incident: &Incident, indexing: Indexing) {
        if incident.is_open() {
            indexing.apply(&mut self.open, incident.id);
        }
        if !incident.pending().is_empty() {
            indexing.apply(&mut self.undelivered, incident.id);
        } else if let Some(end) = incident.resolution() {
            indexing.apply(&mut self.finished, (end.time, incident.id));
        }

        for update in &incident.updates {
            for receiver in update.pending.each() {
                let count = self.waiting.entry(receiver).or_default();
                *count = match indexing {
                    Indexing::Add => *count + 1,
                    Indexing::Remove => count.saturating_sub(1),
                };
            }
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let counters = IncidentCounters { last_id: self.last_id, bursts: self.bursts.clone() };
        let counters = (self.last_id > 0).then_some(Kind::IncidentCounters(counters));
        let incidents = RecordChunks::of(self.iter().map(|it| it.as_ref().clone().into_record()));
        counters
            .into_iter()
            .chain(incidents.map(|incidents| Kind::Incidents(IncidentRecords { incidents })))
    }

    pub(crate) fn load_counters(&mut self, counters: IncidentCounters) {
        self.last_id = counters.last_id;
        self.bursts = counters.bursts;
    }

    pub(crate) fn load(&mut self, records: IncidentRecords) -> Result<(), StateLoadError> {
        for incident in records.incidents {
            let previous = self.all.get_max().map_or(0, |(id, _)| *id);
            if incident.id <= previous || incident.id > self.last_id {
                return Err(StateLoadError::OrderWrong("incidents"));
            }
            self.insert(Incident::load(incident));
        }
        Ok(())
    }

    /// Whether the updates are in a possible order, and only for the `receivers` that exist.
    pub(crate) fn is_consistent(&self, receivers: ReceiverSet) -> bool {
        self.iter().all(|incident| {
            let mut changes = incident.updates.iter().map(|update| update.change);
            let begins_with_opening = changes.next() == Some(IncidentChange::Opened);
            let has_update_after_end =
                changes.rev().skip(1).any(|it| it == IncidentChange::Resolved);
            let is_found_as_open =
                self.find_open(incident.kind, &incident.subject) == Some(incident);
            let unknown_receivers = incident.audience().without(receivers);
            let pending_but_unaddressed = incident.pending().without(incident.audience());

            begins_with_opening
                && !has_update_after_end
                && incident.is_open() == is_found_as_open
                && unknown_receivers.is_empty()
                && pending_but_unaddressed.is_empty()
        })
    }
}

/// Whether an incident enters the indexes or leaves them.
#[derive(Clone, Copy, Debug)]
enum Indexing {
    Add,
    Remove,
}

impl Indexing {
    fn apply<T: Ord + Clone>(self, set: &mut OrdSet<T>, item: T) {
        match self {
            Indexing::Add => set.insert(item),
            Indexing::Remove => set.remove(&item),
        };
    }
}

/// Opens, escalates, acknowledges and resolves incidents.
pub(crate) struct IncidentHandler<'a> {
    pub(crate) entry: AppliedEntry,
    /// The grace period of the monitoring.
    pub(crate) grace: Duration,
    pub(crate) arrivals: &'a ArrivalTable,
    pub(crate) events: &'a mut EventLog,
    pub(crate) incidents: &'a mut Incidents,
}
