//! Up to feature level 11, a cluster without a tier counts as production only in a disruption,
//! and an outage notifies again when the cluster becomes LOST.

use muster_log::{FleetEventKind as Kind, Severity};

use crate::events::Event;
use crate::fleet::health::alarm::Alarm;
use crate::fleet::tiers::PRODUCTION;
use crate::incidents::Incident;

pub(crate) fn loss_severity_at_level_11(tier: &str) -> Severity {
    if tier == PRODUCTION { Severity::Critical } else { Severity::Warning }
}

/// Whether the problem has reached a stage that the incident has not had.
pub(crate) fn has_new_stage_at_level_11(
    incident: &Incident,
    problem: &Event,
    alarm: Alarm,
) -> bool {
    // Somebody is working on this outage, and knows that it lasts.
    if alarm.is_confirmed() && incident.acknowledgement().is_some() {
        return false;
    }

    let mut starts = incident.updates.iter().filter(|update| update.is_start());
    let is_last_stage = [Kind::ClusterLost, Kind::ClusterUnobserved].contains(&problem.kind());
    is_last_stage && starts.all(|start| start.event.kind() != problem.kind())
}
