//! Simulations with a plan for a specific scenario, and a test of shrinking.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_hooks::Mutant;

use crate::checks::enterprise_activation::ACTIVATION_STATES;
use crate::load::enterprise_cycle::CYCLE_STEPS;
use crate::runner::seeds::run_plan;
use crate::runner::shrink::shrink;
use crate::simulation::event_queue::{MILLIS, SECONDS};
use crate::simulation::plan::{FaultPlan, Plan};
use crate::simulation::simulator::Simulation;

/// Administrators revoke tokens during partitions and leader changes.
fn plan_with_partitions(seed: u64) -> Plan {
    let mut plan = Plan::from_seed(seed, Some(6));
    plan.replicas = 3;
    plan.membership.interval = None;
    plan.clients.auth_permille = 500;
    plan.clients.count = 8;
    plan.clients.pause_max = 20 * MILLIS;
    plan.clients.timeout = SECONDS;
    plan.clients.read_permille = 400;
    plan.faults.partition = Some(700 * MILLIS);
    plan.faults.isolate = Some(900 * MILLIS);
    plan.faults.transfer = Some(500 * MILLIS);
    plan.faults.duration_max = 600 * MILLIS;
    plan
}

/// Checks LIN-1, LIN-2 and AUT-1 to AUT-8 (`checks/oracle.rs`, `checks/authorization.rs`).
#[test]
fn revoked_tokens_stay_invalid_during_partitions_and_leader_changes() {
    let (mut revoked, mut refused, mut elections, mut reads) = (0, 0, 0, 0);
    for seed in 1..=3 {
        let mut simulation = Simulation::new(plan_with_partitions(seed), false);
        simulation.run().unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        revoked += simulation.oracle.auth_model.revoked_count;
        refused += simulation.oracle.auth_model.rejected_count;
        elections += simulation.statistics().elections;
        reads += simulation.oracle.reads;
    }
    assert!(revoked > 10 && refused > 100, "{revoked} {refused}");
    assert!(elections > 6 && reads > 100, "{elections} {reads}");
}

/// Checks REF-1 for concurrent changes of the same connectors (`checks/identity_model.rs`).
#[test]
fn only_one_of_several_concurrent_connector_updates_succeeds() {
    let (mut changed, mut late) = (0, 0);
    // The seeds 4 to 7 update no connector.
    for seed in [1, 2, 3, 8] {
        let mut plan = plan_with_partitions(seed);
        plan.clients.identity_permille = 600;
        let mut simulation = Simulation::new(plan, false);
        simulation.run().unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        changed += simulation.oracle.reference_model.identity_model.updates;
        late += simulation.oracle.reference_model.identity_model.conflicts;
    }
    assert!(changed > 10 && late > 30, "{changed} {late}");
}

/// One administrator activates and deactivates an enterprise server while all replicas crash
/// repeatedly.
fn plan_with_enterprise_cycle(seed: u64) -> Plan {
    let mut plan = Plan::from_seed(seed, Some(20));
    plan.replicas = 3;
    plan.membership.interval = None;
    plan.clients.enterprise_cycle = true;
    plan.clients.count = 1;
    plan.clients.pause_max = 5 * MILLIS;
    plan.clients.timeout = 60 * SECONDS;
    plan.clients.read_permille = 100;
    plan.clients.retry_permille = 1_000;
    plan.faults = FaultPlan {
        crash_all: Some(700 * MILLIS),
        duration_max: 50 * MILLIS,
        ..FaultPlan::default()
    };
    plan
}

/// Checks ACT-1 (`checks/enterprise_activation.rs`) for crashes before each step, and while the
/// client does not know whether the step was applied.
#[test]
fn activation_is_consistent_after_a_crash_at_any_step() {
    let mut rungs = [0; ACTIVATION_STATES];
    let mut unsure = BTreeSet::new();
    for seed in 1..=12 {
        let mut simulation = Simulation::new(plan_with_enterprise_cycle(seed), false);
        simulation.oracle.activation_counts = Some(rungs);
        simulation.run().unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        rungs = simulation.oracle.activation_counts.unwrap();
        let after = &simulation.clients.first().unwrap().unknown_after;
        unsure.extend(after.iter().map(|done| done % CYCLE_STEPS));
    }
    assert!(rungs.iter().all(|times| *times > 20), "{rungs:?}");
    assert_eq!(unsure.len() as u64, CYCLE_STEPS, "{unsure:?}");
}

#[test]
fn a_partial_activation_is_detected() {
    muster_hooks::activate_mutant(Some(Mutant::ActivateHalf));
    let mut simulation = Simulation::new(plan_with_enterprise_cycle(1), false);
    simulation.oracle.activation_counts = Some([0; ACTIVATION_STATES]);
    let violation = simulation.run().err();
    muster_hooks::activate_mutant(None);
    assert_eq!(violation.map(|it| it.id), Some("ACT-1"));
}

#[test]
fn shrinking_keeps_the_violated_invariant() {
    muster_hooks::activate_mutant(Some(Mutant::ApplyUncommitted));
    let churning = (1..100)
        .map(|seed| Plan::from_seed(seed, None))
        .find(|it| it.membership.interval.is_some());
    let plan = churning.unwrap();
    let before = run_plan(plan.clone(), false).violation;
    let in_no_time = shrink(plan.clone(), Duration::ZERO).unwrap();
    let small = shrink(plan.clone(), Duration::MAX).unwrap();
    let after = run_plan(small.clone(), false).violation;
    muster_hooks::activate_mutant(None);
    assert_eq!(before.map(|it| it.id), Some("DUR-1"));
    assert_eq!(after.map(|it| it.id), Some("DUR-1"));
    assert_eq!(in_no_time.to_string(), plan.to_string());
    assert!(small.fault_duration < plan.fault_duration && small.clients.count == 1, "{small}");
    let faults = &small.faults;
    assert!(
        faults.crash.is_none() && faults.partition.is_none() && small.membership.interval.is_none()
    );
}
