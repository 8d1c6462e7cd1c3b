//! The incidents about the group as a whole: its license, its registration and a restore.
//!
//! The *quota* is the number of clusters that may be registered. Each of these incidents exists
//! once, so its subject is empty.

use std::time::Duration;

use crate::incidents::Incident;
use muster_log::{FleetEventKind, IncidentKind, Severity};
use muster_system::saturating_cast;

use crate::events::{Details, Event, non_empty};
use crate::fleet::count_licensed_clusters;
use crate::incidents::{IncidentHandler, resolution};
use crate::level::Feature;
use crate::license::effective_expiry;
use crate::{State, limits};

/// Days before the end of the license at which there is an event, and how urgent it is.
const LICENSE_NOTICES: [(u64, Severity); 4] = [
    (30, Severity::Info),
    (14, Severity::Warning),
    (3, Severity::Critical),
    (0, Severity::Critical),
];

impl State {
    /// Opens, updates and resolves the incidents that are not about one cluster.
    pub(crate) fn evaluate_group(&mut self) {
        if !self.has(Feature::Incidents) {
            return self.evaluate_group_at_level_2();
        }

        let was_quota_near = self.incidents().find_open_of_group(IncidentKind::Quota).is_some();
        let license = license_problem(self);
        let quota = quota_event(self, was_quota_near);
        let quarantine = quarantine_problem(self);
        let unregistered = registration_problem(self);

        let mut monitor = self.monitor();
        monitor.close_removed_regions();
        monitor.update_disruptions();
        monitor.record_address_outage();
        monitor.update_member_incidents();

        let mut incidents = self.incident_handler();
        incidents.update_all(IncidentKind::Quarantine, Vec::from_iter(quarantine), |_| {
            Event::new(FleetEventKind::RestoreConfirmed)
        });
        incidents.update_all(
            IncidentKind::Registration,
            Vec::from_iter(unregistered),
            |incident| resolution(incident, "Muster is registered again"),
        );
        incidents.update_license_incident(license);
        incidents.update_all(IncidentKind::Quota, Vec::from_iter(quota), |incident| {
            resolution(incident, "less than 70 % are registered now")
        });

        self.delivery_handler().evaluate_receivers();
        self.incidents.remove_expired(self.time);
    }
}

impl IncidentHandler<'_> {
    /// Another end means another license, which gets a new incident.
    fn update_license_incident(&mut self, problem: Option<Event>) {
        let replaced = |incident: &Incident| resolution(incident, "the license was replaced");
        if let Some(incident) = self.incidents.find_open_of_group(IncidentKind::License)
            && let Some(problem) = &problem
            && incident.problem().details.expiry_date() != problem.details.expiry_date()
        {
            self.update_all(IncidentKind::License, Vec::new(), replaced);
        }

        self.update_all(IncidentKind::License, Vec::from_iter(problem), replaced);
    }
}

impl State {
    /// The number of clusters that both the license and Muster allow.
    pub fn cluster_limit(&self) -> u64 {
        let supported = saturating_cast::<u64>(limits::CLUSTERS_MAX);
        let licensed = self.licensing.record().and_then(|it| it.max_clusters);
        licensed.map_or(supported, |max| max.min(supported))
    }
}

/// The event if 80 % of the allowed clusters are registered. Once the limit `was_near`, the problem
/// lasts until less than 70 % are registered.
pub(crate) fn quota_event(state: &State, was_near: bool) -> Option<Event> {
    let clusters = count_licensed_clusters(&state.fleet, &state.enterprise);
    let limit = state.cluster_limit();

    let percent = if was_near { 70 } else { 80 };
    let is_near = clusters > 0 && clusters * 100 >= limit * percent;
    if !is_near {
        return None;
    }
    let clusters = state.has(Feature::CountedQuota).then_some(clusters);
    Some(Event::new(Details::QuotaNear { clusters, limit }).with_severity(Severity::Warning))
}

fn quarantine_problem(state: &State) -> Option<Event> {
    if !state.quarantine.is_active() {
        return None;
    }
    let witness = non_empty(state.quarantine.witness());
    Some(Event::new(Details::Quarantined { witness }).with_severity(Severity::Critical))
}

fn registration_problem(state: &State) -> Option<Event> {
    if !state.has(Feature::Conditions) || !state.is_unregistered() {
        return None;
    }
    Some(Event::new(FleetEventKind::ServerUnregistered).with_severity(Severity::Critical))
}

/// The event for the most urgent one of the [`due_license_notices`].
fn license_problem(state: &State) -> Option<Event> {
    let (days_left, severity) = due_license_notices(state).pop()?;
    let end = effective_expiry(state.licensing.record()?)?;
    let end = Some(prost_types::Timestamp { nanos: 0, ..end }.to_string());
    Some(Event::new(Details::LicenseEnding { days_left, end }).with_severity(severity))
}

/// Those of the [`LICENSE_NOTICES`] whose time has come, the most urgent one last.
pub(crate) fn due_license_notices(state: &State) -> Vec<(u64, Severity)> {
    let end = state.licensing.record().and_then(|it| effective_expiry(it));
    let is_due = |days: u64| {
        end.as_ref().is_some_and(|end| (state.time + Duration::from_hours(days * 24)).is_after(end))
    };
    LICENSE_NOTICES.into_iter().filter(|(days, _)| is_due(*days)).collect()
}
