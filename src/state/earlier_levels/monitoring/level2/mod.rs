//! The rules of feature level 2, which has no incidents: a group applies them until all its voters
//! are upgraded, and a replica when it replays the log of that time. They must not change.

mod clusters;
mod disruption;
mod event_windows;
mod group;
pub(crate) mod heartbeats;

use muster_log::MonitoringRecord;

pub(crate) use self::disruption::Disruptions;
pub(crate) use self::event_windows::EventWindows;
use crate::events::EventLog;

/// What level 2 stores in place of incidents.
#[derive(Clone, Debug, Default)]
pub(crate) struct Level2Alerts {
    pub(crate) disruptions: Disruptions,
    /// Whether the last event about a restore was its quarantine.
    quarantined: bool,
    /// Number of events about the end of the current license.
    license_notices: u32,
    quota_near: bool,
}

impl Level2Alerts {
    pub(crate) fn load(record: &MonitoringRecord) -> Level2Alerts {
        Level2Alerts {
            disruptions: Disruptions::load(record),
            quarantined: record.quarantined,
            license_notices: record.license_notices,
            quota_near: record.quota_near,
        }
    }

    /// A record with only the fields of this level.
    pub(crate) fn record(&self, events: &EventLog) -> MonitoringRecord {
        let (disruptions, fleet_disrupted_us) = self.disruptions.records();
        MonitoringRecord {
            disruptions,
            fleet_disrupted_us,
            event_limits: events.level2.records(),
            quarantined: self.quarantined,
            license_notices: self.license_notices,
            quota_near: self.quota_near,
            ..MonitoringRecord::default()
        }
    }
}
