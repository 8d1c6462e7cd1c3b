//! The section `maintenance`.

use muster_base::calendar::{TimeInput, Zone};
use muster_proto::v1::{MaintenanceWindow, StartMaintenanceRequest};
use prost_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Duration, EntryProblem, Kind, check_choice, is_default};

/// A time in which problems of clusters are not notified. It has `selector`, `clusters` or `all`, and either
/// `schedule` with `duration`, or `end`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Maintenance {
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`.
    #[serde(skip_serializing_if = "is_default")]
    pub selector: Option<String>,
    /// IDs of clusters, instead of a selector.
    #[serde(skip_serializing_if = "is_default")]
    pub clusters: Vec<String>,
    /// For all clusters of the fleet, instead of `selector` and `clusters`.
    #[serde(skip_serializing_if = "is_default")]
    pub all: bool,
    /// A cron expression of the starts, such as `0 2 * * SAT`.
    #[serde(skip_serializing_if = "is_default")]
    pub schedule: String,
    /// With `schedule`: of each occurrence.
    #[serde(skip_serializing_if = "is_default")]
    pub duration: Option<Duration>,
    /// In RFC 3339, or like `2030-01-31T02:00` in the time zone. Default: now.
    #[serde(skip_serializing_if = "is_default")]
    pub start: Option<String>,
    /// In the same formats. After this time, the entry has no effect.
    #[serde(skip_serializing_if = "is_default")]
    pub end: Option<String>,
    /// Such as `Europe/Berlin`. Default: UTC.
    #[serde(skip_serializing_if = "is_default")]
    pub time_zone: String,
    /// For other operators.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: String,
    /// Whether downtime counts as maintenance, which does not lower the availability. Default: true.
    #[serde(rename = "maintenance", skip_serializing_if = "is_default")]
    pub excuses_downtime: Option<bool>,
}

impl Kind for Maintenance {
    const SECTION: &'static str = "maintenance";
    const NOUN: &'static str = "maintenance";
}

impl Maintenance {
    pub fn of(stored: &MaintenanceWindow) -> Maintenance {
        let time = |time: Option<Timestamp>| {
            if stored.schedule.is_empty() { time.map(|time| time.to_string()) } else { None }
        };
        Maintenance {
            all: stored.clusters.is_empty() && stored.selector.is_empty(),
            selector: (stored.clusters.is_empty() && !stored.selector.is_empty())
                .then(|| stored.selector.clone()),
            clusters: stored.clusters.clone(),
            schedule: stored.schedule.clone(),
            duration: Duration::from_message(stored.duration),
            start: if stored.waiting { time(stored.start) } else { None },
            end: time(stored.end),
            time_zone: stored.time_zone.clone(),
            reason: stored.reason.clone(),
            excuses_downtime: stored.maintenance.filter(|is_maintenance| !is_maintenance),
        }
    }

    pub fn request(&self, name: &str) -> Result<StartMaintenanceRequest, EntryProblem> {
        check_choice(self.all, self.selector.as_deref(), !self.clusters.is_empty())?;
        if self.selector.is_some() && !self.clusters.is_empty() {
            return Err(EntryProblem::new("", "give either selector or clusters"));
        }
        if self.end.is_some() != self.schedule.is_empty() {
            return Err(EntryProblem::new("", "give either end, or schedule and duration"));
        }

        let zone: Zone =
            self.time_zone.parse().map_err(|text| EntryProblem::new("time_zone", text))?;
        let time = |field: &str, text: Option<&str>| {
            let time = text.map(|text| TimeInput::parse_fixed(text, zone));
            time.transpose().map_err(|text| EntryProblem::new(field, text))
        };

        let silence = MaintenanceWindow {
            name: name.to_owned(),
            selector: self.selector.clone().unwrap_or_default(),
            clusters: self.clusters.clone(),
            end: time("end", self.end.as_deref())?,
            reason: self.reason.clone(),
            maintenance: Some(self.excuses_downtime.unwrap_or(true)),
            schedule: self.schedule.clone(),
            time_zone: self.time_zone.clone(),
            duration: self.duration.and_then(Duration::to_message),
            declared: true,
            ..MaintenanceWindow::default()
        };
        let start_at = time("start", self.start.as_deref())?;
        Ok(StartMaintenanceRequest {
            window: Some(silence),
            dry_run: false,
            start_at,
            if_version: String::new(),
        })
    }
}
