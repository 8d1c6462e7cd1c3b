//! Gauges computed from the state for each scrape. The `muster-cluster` crate sets most Raft gauges.

use metrics::gauge;
use muster_base::runtime::telemetry::to_f64;
use muster_monitoring::gauges::FleetGauges;
use muster_replica::Reader;
use muster_replica::health::{HealthProblem, ProblemKind};
use muster_state::State;
use muster_state::license::effective_expiry;
use muster_state::notifications::{is_paused, queue_len};
use muster_system::saturating_cast;
use prost_types::Timestamp;

/// Sets the gauges whose cost does not depend on the number of clusters.
/// [`muster_monitoring::gauges::scan`] computes the remaining ones.
pub(super) fn update_gauges(reader: &Reader, fleet: &FleetGauges) {
    let is_current = reader.has_caught_up();
    let state = reader.local();
    fleet.update(&state);
    if is_current {
        fleet.count_transitions(state.fleet().transitions());
    }
    update_license_gauges(&state);
    update_object_counts(&state);
    update_notification_queue(&state);
    gauge!("muster_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
}

/// Sets one gauge per kind of problem, including those that do not exist.
pub(super) fn set_problems(problems: &[HealthProblem]) {
    for kind in ProblemKind::ALL {
        let exists = problems.iter().any(|problem| problem.kind == *kind);
        gauge!("muster_replica_problem", "problem" => kind.label())
            .set(f64::from(u8::from(exists)));
    }
}

pub(super) fn set_failure_tolerance(voters: Option<usize>) {
    let voters = voters.and_then(|count| u32::try_from(count).ok());
    gauge!("muster_raft_failure_tolerance").set(voters.map_or(f64::NAN, f64::from));
}

fn update_license_gauges(state: &State) {
    let quarantine = state.quarantine();
    gauge!("muster_restore_quarantined").set(f64::from(u8::from(quarantine.is_active())));
    let unknown = if quarantine.is_active() { state.unknown_clusters().count() } else { 0 };
    let unknown = saturating_cast::<u64>(unknown);
    gauge!("muster_restore_unknown_clusters").set(to_f64(unknown));

    let license = state.licensing().record();
    let seconds = |time: Option<Timestamp>| {
        to_f64(time.map_or(0, |time| u64::try_from(time.seconds).unwrap_or(0)))
    };
    let expires = license.and_then(|license| license.expires);
    gauge!("muster_license_expiry_timestamp_seconds").set(seconds(expires));
    let end = license.and_then(|license| effective_expiry(license));
    gauge!("muster_license_end_timestamp_seconds").set(seconds(end));

    gauge!("muster_audit_records").set(to_f64(u64::try_from(state.audit().len()).unwrap_or(0)));
    gauge!("muster_audit_last_sequence").set(to_f64(state.audit().last().sequence));
}

fn update_object_counts(state: &State) {
    let auth = state.auth();
    let sizes = [
        ("clusters", state.fleet().len()),
        ("tokens", auth.tokens().len()),
        ("memberships", auth.groups().size()),
    ];
    for (kind, size) in sizes {
        let size = saturating_cast::<u64>(size);
        gauge!("muster_state_objects", "kind" => kind).set(to_f64(size));
    }
}

fn update_notification_queue(state: &State) {
    // A queue that does not shrink raises an alert, which must not happen during a pause.
    let active = state.receivers().iter().filter(|receiver| !is_paused(receiver));
    let waiting = active.map(|receiver| {
        let failed = saturating_cast::<u64>(receiver.failed.len());
        queue_len(receiver, state).saturating_add(failed)
    });
    gauge!("muster_notification_queue").set(to_f64(waiting.sum()));
}
