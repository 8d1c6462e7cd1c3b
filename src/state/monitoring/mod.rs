//! Fleet monitoring. The folders follow the way of a heartbeat:
//!
//! 1. `evidence` decides what a heartbeat or its *absence* proves. The result is the cluster's
//!    *liveness*: it is up, down with a component, or unknown.
//! 2. `availability` stores the liveness in the cluster's *timeline*, and sums that up for reports.
//! 3. `alarms` reads the timeline, and decides when somebody is warned or paged.
//! 4. `cluster_incidents` opens, escalates and resolves the incidents, which notify the receivers.
//!
//! `cluster_health` evaluates these steps for one cluster, and stores the result. That includes the
//! *state*, such as LATE or LOST, which says for how long the cluster has not been up.
//!
//! Two things hold an incident back. An operator can cover the cluster with one of the `silences`, and an
//! outage of Muster, which `muster_health` records, excuses the heartbeats that could not arrive.
//! `earlier_levels` has the frozen rules of earlier releases.
//!
//! A heartbeat is evaluated when it is applied. To notice an absence, the leader sends [`EvaluateFleet`]
//! with the clusters whose deadline has passed, and each replica evaluates them with the same functions.
//!
//! [`EvaluateFleet`]: muster_log::EvaluateFleet

pub(crate) mod alarms;
mod cluster_changes;
pub mod cluster_health;
mod cluster_incidents;
mod commands;
pub mod evidence;
mod heartbeats;
pub mod muster_health;
pub mod sentences;
pub mod silences;

use std::sync::Arc;
use std::time::Duration;

use muster_log::record::Kind;
use muster_log::{self as log, FleetEvent, FleetEventRecords, GroupMemberState, MonitoringRecord};

use self::evidence::absence::GRACE_DEFAULT;
use self::muster_health::own_outages::Outages;
use self::muster_health::own_timeline;
use self::silences::windows::MaintenanceWindows;
use crate::earlier_levels::monitoring::level2::{Disruptions, EventWindows};
use crate::events::EventLog;
use crate::fleet::health::timeline::Timeline;
use crate::incidents::Incidents;
use crate::level::{AppliedEntry, Feature};
use crate::snapshot::{RecordChunks, StateLoadError};
use crate::time::{DurationExt as _, LogTime};

/// What the evaluation of all clusters depends on.
#[derive(Clone, Debug, Default)]

pub struct Monitoring {
    pub(crate) level: u32,
    /// Zero stands for the default.
    grace: Duration,
    pub(crate) outages: Outages,
    /// Shared, because the state is copied often.
    own_timeline: Option<Arc<Timeline>>,
    pub(crate) maintenance: MaintenanceWindows,
    pub(crate) events: EventLog,
    pub(crate) incidents: Incidents,
    pub(crate) members: Vec<GroupMemberState>,
    /// Ordered by region.
    pub(crate) disconnected_regions: Vec<log::Disruption>,
    /// Oldest first.
    absent_majorities: Vec<log::AbsentMajority>,
    /// The index and time of the log entry that is being applied. `MonitoringRecord` has neither.
    entry_index: u64,
    entry_time: LogTime,

    // Only for `level2`.
    pub(crate) disruptions: Disruptions,
    pub(crate) event_windows: EventWindows,
    /// Whether the last event about a restore was its quarantine.
    pub(crate) quarantined: bool,
    /// Number of events about the end of the current license.
    pub(crate) license_notices: u32,
    pub(crate) quota_near: bool,
}

impl Monitoring {
    pub(crate) fn end_level_2(&mut self) {
        self.disruptions = Disruptions::default();
        self.event_windows = EventWindows::default();
    }

    pub(crate) fn entry(&self) -> AppliedEntry {
        AppliedEntry { index: self.entry_index, time: self.entry_time, level: self.level }
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.level >= feature.level()
    }

    /// The time of the current entry.
    pub(crate) fn now(&self) -> LogTime {
        self.entry_time
    }

    pub fn is_enabled(&self) -> bool {
        self.has(Feature::FleetMonitoring)
    }

    pub(crate) fn start_entry(&mut self, index: u64, time: LogTime) {
        self.entry_index = index;
        self.entry_time = time;
    }

    /// The least time without heartbeats before a cluster is LATE.
    pub fn grace(&self) -> Duration {
        if self.grace.is_zero() { GRACE_DEFAULT } else { self.grace }
    }

    pub fn outages(&self) -> &Outages {
        &self.outages
    }

    pub fn maintenance(&self) -> &MaintenanceWindows {
        &self.maintenance
    }

    pub fn events(&self) -> &EventLog {
        &self.events
    }

    /// Records an event of the current entry.
    pub(crate) fn record_event(&mut self, event: FleetEvent) {
        if self.has(Feature::Incidents) {
            self.recorded(event);
        } else if self.has(Feature::FleetMonitoring) {
            let event = FleetEvent { index: self.entry_index, ..event }.with_time(self.entry_time);
            self.event_windows.record(&mut self.events, event);
        }
    }

    /// Records an event of the current entry, and returns it with its number and time.
    pub(crate) fn recorded(&mut self, event: FleetEvent) -> Arc<FleetEvent> {
        let event = FleetEvent { index: self.entry_index, ..event };
        self.events.record(event.with_time(self.entry_time))
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let (disruptions, fleet_disrupted_us) = self.disruptions.records();
        let record = MonitoringRecord {
            grace_ms: self.grace.to_micros() / 1000,
            available_until_us: self.outages.available_until().as_micros(),
            term: self.outages.term(),
            outages: self.outages.records(),
            maintenance: self.maintenance.iter().map(|it| it.window.clone()).collect(),
            disruptions,
            fleet_disrupted_us,
            last_event: self.events.last(),
            event_limits: self.event_windows.records(),
            longest_gap: self.outages.longest_gap_record(),
            own_timeline: self.own_timeline().map(own_timeline::to_record),
            quarantined: self.quarantined,
            members: self.members.clone(),
            disconnected_regions: self.disconnected_regions.clone(),
            absent_majorities: self.absent_majorities.clone(),
            license_notices: self.license_notices,
            quota_near: self.quota_near,
        };
        let record = (record != MonitoringRecord::default()).then_some(record);

        let events = self.events.after(0).map(|event| event.as_ref().clone());
        let events =
            RecordChunks::of(events).map(|events| Kind::FleetEvents(FleetEventRecords { events }));
        record.map(Kind::Monitoring).into_iter().chain(events).chain(self.incidents.records())
    }

    pub(crate) fn load(&mut self, record: MonitoringRecord) -> Result<(), StateLoadError> {
        *self = Monitoring {
            level: self.level,
            incidents: Incidents::default(),
            grace: Duration::from_millis(record.grace_ms),
            outages: Outages::load(&record),
            maintenance: MaintenanceWindows::load(&record.maintenance)?,
            disruptions: Disruptions::load(&record),
            events: EventLog::load(record.last_event),
            event_windows: EventWindows::load(record.event_limits),
            own_timeline: record.own_timeline.map(own_timeline::load),
            quarantined: record.quarantined,
            members: record.members,
            disconnected_regions: record.disconnected_regions,
            absent_majorities: record.absent_majorities,
            license_notices: record.license_notices,
            quota_near: record.quota_near,
            entry_index: self.entry_index,
            entry_time: self.entry_time,
        };
        Ok(())
    }

    pub(crate) fn load_events(&mut self, records: FleetEventRecords) -> Result<(), StateLoadError> {
        self.events.load_events(records.events)
    }
}
