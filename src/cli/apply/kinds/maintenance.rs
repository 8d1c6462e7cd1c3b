//! The section `maintenance`.

use std::collections::BTreeMap;

use muster_base::calendar::TimeInput;
use muster_base::calendar::Zone;
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_proto::v1::{
    EndMaintenanceRequest, MaintenanceWindow, StartMaintenanceRequest, SummaryRequest,
};
use muster_state::limits;
use prost_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use super::{Context, Kind, Target, is_default};
use crate::apply::duration::Duration;
use crate::apply::plan::{Change, Outcome};
use crate::apply::problem::EntryProblem;
use crate::apply::request::Request;
use crate::client::connect::Server;

/// A time in which problems of clusters are not notified. It has `selector` or `clusters`, and either
/// `schedule` with `duration`, or `end`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::apply) struct Maintenance {
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`; empty: all clusters.
    #[serde(skip_serializing_if = "is_default")]
    selector: Option<String>,
    /// IDs of clusters, instead of a selector.
    #[serde(skip_serializing_if = "is_default")]
    clusters: Vec<String>,
    /// A cron expression of the starts, such as `0 2 * * SAT`.
    #[serde(skip_serializing_if = "is_default")]
    schedule: String,
    /// With `schedule`: of each occurrence.
    #[serde(skip_serializing_if = "is_default")]
    duration: Option<Duration>,
    /// In RFC 3339, or like `2030-01-31T02:00` in the time zone. Default: now.
    #[serde(skip_serializing_if = "is_default")]
    start: Option<String>,
    /// In the same formats. After this time, the entry has no effect.
    #[serde(skip_serializing_if = "is_default")]
    end: Option<String>,
    /// Such as `Europe/Berlin`. Default: UTC.
    #[serde(skip_serializing_if = "is_default")]
    time_zone: String,
    /// For other operators.
    #[serde(skip_serializing_if = "is_default")]
    reason: String,
    /// Whether downtime counts as maintenance, which does not lower the availability. Default: true.
    #[serde(rename = "maintenance", skip_serializing_if = "is_default")]
    excuses_downtime: Option<bool>,
}

impl Kind for Maintenance {
    const SECTION: &'static str = "maintenance";
    const NOUN: &'static str = "maintenance";
    const COUNT_MAX: usize = limits::PLANNED_SILENCES_MAX;

    type Stored = MaintenanceWindow;

    async fn list(server: &Server) -> Result<BTreeMap<String, MaintenanceWindow>, Status> {
        let all = server.call(server.fleet().summary(SummaryRequest {})).await?.maintenance;
        Ok(all.into_iter().map(|silence| (silence.name.clone(), silence)).collect())
    }

    fn exported(stored: &MaintenanceWindow) -> Maintenance {
        let time = |time: Option<Timestamp>| {
            if stored.schedule.is_empty() { time.map(|time| time.to_string()) } else { None }
        };
        Maintenance {
            selector: stored.clusters.is_empty().then(|| stored.selector.clone()),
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

    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, MaintenanceWindow>,
    ) -> Result<Outcome, EntryProblem> {
        let request = self.request(target.name)?;
        let end = request.window.as_ref().and_then(|silence| silence.end);
        let now = clock::to_message(SystemClock.now());
        if self.schedule.is_empty() && end.is_some_and(|end| end.seconds <= now.seconds) {
            return Ok(self.plan_past_silence(&target));
        }

        let check = StartMaintenanceRequest { dry_run: true, ..request.clone() };
        let checked = context.server.call(context.server.fleet().start_maintenance(check)).await;
        let checked = match checked {
            Err(status) if status.code() == Code::NotFound => {
                return Ok(Outcome::Missed(status.message().to_owned()));
            }
            checked => checked?,
        };
        let old = target.stored.map(Maintenance::exported);
        let new = Maintenance::exported(&checked.window.unwrap_or_default());

        let mut change =
            Change::new(Request::StartMaintenance(request)).compare(old.as_ref(), &new);
        if !self.schedule.is_empty() {
            change.notes.push(format!("next starts: {}", checked.next_starts_local.join(", ")));
        }
        Ok(Outcome::Change(change))
    }

    async fn prune(
        _: &Context<'_>,
        name: &str,
        stored: &MaintenanceWindow,
    ) -> Result<Outcome, Status> {
        let ends_by_itself = stored.schedule.is_empty() && stored.end.is_some();
        if ends_by_itself && !stored.declared {
            return Ok(super::spare_temporary_entry());
        }
        Ok(Outcome::Change(deletion(name)))
    }
}

fn deletion(name: &str) -> Change {
    let request = EndMaintenanceRequest { name: name.to_owned(), delete_schedule: true };
    Change::new(Request::EndMaintenance(request))
}

impl Maintenance {
    /// An entry whose end has passed ends the stored silence, unless that silence recurs.
    fn plan_past_silence(&self, target: &Target<'_, MaintenanceWindow>) -> Outcome {
        let Some(stored) = target.stored.filter(|silence| silence.schedule.is_empty()) else {
            return Outcome::Skip("its end is in the past".to_owned());
        };
        let old = Maintenance::exported(stored);
        let new = Maintenance { end: self.end.clone(), ..old.clone() };
        Outcome::Change(deletion(target.name).compare(Some(&old), &new))
    }

    fn request(&self, name: &str) -> Result<StartMaintenanceRequest, EntryProblem> {
        if self.selector.is_some() != self.clusters.is_empty() {
            let text = "give either selector or clusters; the selector \"\" means all clusters";
            return Err(EntryProblem::new("", text));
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
