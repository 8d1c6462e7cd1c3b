//! Fleet monitoring. The modules follow the way of a heartbeat:
//!
//! 1. `store_heartbeat` stores it in its cluster.
//! 2. `evidence` decides what a heartbeat or its *absence* proves. The result is the cluster's
//!    *liveness*: it is up, down with a component, or unknown. Its *timeline* records that.
//! 3. `alarms` reads the timeline, and decides when somebody is warned or paged.
//! 4. `cluster_incidents` opens, escalates and resolves the incidents, which notify the receivers.
//!
//! `cluster_health` evaluates these steps for one cluster, and [`crate::fleet::health`] stores the
//! result. That includes the *state*, such as LATE or LOST, which says for how long the cluster has
//! not been up.
//!
//! Two things hold an incident back. An operator can cover the cluster with one of the `silences`,
//! and an outage of Muster, which `muster_health` records, excuses the heartbeats that could not
//! arrive.
//!
//! A heartbeat is evaluated when it is applied. To notice an absence, the leader sends
//! [`EvaluateFleet`] with the clusters whose deadline has passed, and each replica evaluates them
//! with the same functions.
//!
//! [`EvaluateFleet`]: muster_log::EvaluateFleet

pub(crate) mod alarms;
mod cluster_changes;
pub mod cluster_health;
mod cluster_incidents;
mod commands;
pub mod evidence;
pub mod muster_health;
pub mod sentences;
pub mod silences;
mod store_heartbeat;

use std::sync::Arc;
use std::time::Duration;

use muster_log::record::Kind;
use muster_log::{self as log, GroupMemberState, MonitoringRecord};

use self::evidence::absence::GRACE_DEFAULT;
use self::muster_health::own_outages::Outages;
use self::muster_health::own_timeline;
use self::silences::planned::PlannedSilences;
use crate::earlier_levels::monitoring::level2::Level2Alerts;
use crate::events::{Event, EventLog};
use crate::fleet::arrivals::ArrivalTable;
use crate::fleet::health::timeline::Timeline;
use crate::fleet::{Cluster, Fleet};
use crate::incidents::{IncidentHandler, Incidents};
use crate::level::AppliedEntry;
use crate::snapshot::StateLoadError;
use crate::time::{DurationExt as _, LogTime};

/// What the evaluation of all clusters depends on.
#[derive(Clone, Debug, Default)]
pub struct Monitoring {
    /// The configured grace period. Zero means the default, see [`Monitoring::grace`].
    grace: Duration,
    /// The recent outages, which excuse the heartbeats that could not arrive.
    pub(crate) outages: Outages,
    /// The availability of Muster itself. It is in an `Arc`, because the state is copied often.
    own_timeline: Option<Arc<Timeline>>,
    /// The silences with a selector or a start. Each cluster stores its immediate silences itself.
    pub(crate) planned_silences: PlannedSilences,
    /// The last recorded state of each replica.
    pub(crate) members: Vec<GroupMemberState>,
    /// The regions whose replicas are all unreachable, ordered by region.
    pub(crate) disconnected_regions: Vec<log::Disruption>,
    /// The regions, or the whole fleet, in which most clusters are absent, oldest first.
    pub(crate) absent_majorities: Vec<log::AbsentMajority>,
    /// The alerts of feature level 2, which has no incidents.
    pub(crate) level2: Level2Alerts,
}

impl Monitoring {
    /// The least time without heartbeats before a cluster is LATE.
    pub fn grace(&self) -> Duration {
        if self.grace.is_zero() { GRACE_DEFAULT } else { self.grace }
    }

    pub fn outages(&self) -> &Outages {
        &self.outages
    }

    pub fn planned_silences(&self) -> &PlannedSilences {
        &self.planned_silences
    }

    /// The snapshot record, which also has the counters of the `events`. Returns `None` if all its
    /// fields have their defaults.
    pub(crate) fn record(&self, events: &EventLog) -> Option<Kind> {
        let record = MonitoringRecord {
            grace_ms: self.grace.to_micros() / 1000,
            available_until_us: self.outages.available_until().as_micros(),
            term: self.outages.term(),
            outages: self.outages.records(),
            maintenance: self.planned_silences.iter().map(|it| it.silence.record()).collect(),
            last_event: events.last(),
            longest_gap: self.outages.longest_gap_record(),
            own_timeline: self.own_timeline().map(own_timeline::to_record),
            members: self.members.clone(),
            disconnected_regions: self.disconnected_regions.clone(),
            absent_majorities: self.absent_majorities.clone(),
            ..self.level2.record(events)
        };
        if record == MonitoringRecord::default() {
            return None;
        }
        Some(Kind::Monitoring(record))
    }

    pub(crate) fn load(record: MonitoringRecord) -> Result<Monitoring, StateLoadError> {
        Ok(Monitoring {
            grace: Duration::from_millis(record.grace_ms),
            outages: Outages::load(&record),
            planned_silences: PlannedSilences::load(&record.maintenance)?,
            level2: Level2Alerts::load(&record),
            own_timeline: record.own_timeline.map(own_timeline::load),
            members: record.members,
            disconnected_regions: record.disconnected_regions,
            absent_majorities: record.absent_majorities,
        })
    }
}

/// Judges the health of a cluster, without changing anything.
#[derive(Clone, Copy)]
pub struct Evaluator<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) arrivals: &'a ArrivalTable,
    pub(crate) incidents: &'a Incidents,
    pub(crate) monitoring: &'a Monitoring,
}

impl Evaluator<'_> {
    pub(crate) fn grace(self) -> Duration {
        self.monitoring.grace()
    }

    /// `NEVER` before the first heartbeat.
    pub fn last_heartbeat(self, cluster: &Cluster) -> LogTime {
        self.arrivals.of(cluster).last
    }

    /// The last heartbeat that shows that the cluster is available.
    pub fn last_seen(self, cluster: &Cluster) -> LogTime {
        self.arrivals.last_seen(cluster)
    }
}

/// Changes clusters and their health, with the events and the incidents that follow from that.
pub(crate) struct Monitor<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) fleet: &'a mut Fleet,
    pub(crate) events: &'a mut EventLog,
    pub(crate) incidents: &'a mut Incidents,
    pub(crate) monitoring: &'a mut Monitoring,
}

impl Monitor<'_> {
    pub(crate) fn evaluator(&self) -> Evaluator<'_> {
        Evaluator {
            entry: self.entry,
            arrivals: &self.fleet.arrivals,
            incidents: self.incidents,
            monitoring: self.monitoring,
        }
    }

    pub(crate) fn incident_handler(&mut self) -> IncidentHandler<'_> {
        IncidentHandler {
            entry: self.entry,
            grace: self.monitoring.grace(),
            arrivals: &self.fleet.arrivals,
            events: self.events,
            incidents: self.incidents,
        }
    }

    pub(crate) fn record_event(&mut self, event: Event) {
        self.events.record(self.entry, event);
    }
}
