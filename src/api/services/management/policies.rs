//! Access policies, and the plans of their changes.

use std::collections::BTreeMap;

use muster_log::{self as log, ConfirmPolicies, RemoveAccessPolicy, SetAccessPolicy};
use muster_proto::v1::{
    AccessPolicy, ClusterSample, ConfirmPoliciesRequest, ConfirmPoliciesResponse,
    ListPoliciesRequest, ListPoliciesResponse, PolicyPlan, PolicyStatus, RemovePolicyRequest,
    SetPolicyRequest,
};
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::command::ReplicatedCommand;
use muster_state::management::policies::{Policy, policy_unknown};
use muster_state::{LogTime, State, versions};
use prost_types::Timestamp;
use tonic::Status;

use super::{ManagementService, View};
use crate::coverage::{gaps_of_selector, principal_gaps};
use crate::dry_run::DryRun;
use crate::plan_warnings::added_principals;
use crate::principals::Judge;
use crate::repetition;

pub(super) async fn set(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: SetPolicyRequest,
) -> Result<PolicyPlan, Status> {
    if let Some(plan) = repetition::first_response(&mut call, &state, &request) {
        return Ok(plan);
    }
    if request.dry_run {
        call.origin.set_plain_read();
    }
    let name = request.policy.as_ref().map_or_default(|policy| policy.name.clone());
    let command = command(&state, request.clone())?;
    let plan = plan(service, &call, state, name, command.clone()).await?;
    if !request.dry_run {
        service.server.management.send(repetition::with_response(call, &plan), command).await?;
    }
    Ok(plan)
}

pub(super) fn command(state: &State, request: SetPolicyRequest) -> Result<SetAccessPolicy, Status> {
    let AccessPolicy {
        name,
        selector,
        principals,
        roles,
        project,
        description,
        take_over,
        end,
        declared,
    } = request.policy.ok_or_else(|| required("SetPolicyRequest", "policy"))?;

    let stored = state.management().policies().get(&name);
    if !request.force {
        let judge = Judge::new(state);
        added_principals(stored, &principals).try_for_each(|principal| judge.check(principal))?;
    }

    let stored = stored.map(|policy| &policy.definition);
    let if_version = request.if_version;
    versions::check("policy", stored, &if_version).map_err(CallError::Rejected)?;

    let end_us = end.map_or(Ok(0), end_time)?;
    let is_declared = declared || stored.is_some_and(|stored| stored.is_declared);
    let policy = log::AccessPolicy {
        name,
        selector,
        principals,
        roles,
        project,
        description,
        take_over,
        end_us,
        is_declared,
    };
    Ok(SetAccessPolicy { policy: Some(policy), if_version, keep_newer: request.keep_newer })
}

fn end_time(end: Timestamp) -> Result<u64, Status> {
    // The time 0 would stand for a policy without an end.
    match u64::try_from(end.seconds) {
        Ok(seconds) if seconds > 0 && muster_text::format_time(end.seconds, 0).is_some() => {
            Ok(LogTime::from_seconds(seconds).as_micros())
        }
        Ok(_) | Err(_) => {
            Err(Status::invalid_argument("the policy's end time must be between 1970 and 9999"))
        }
    }
}

pub(super) fn removal(request: RemovePolicyRequest) -> RemoveAccessPolicy {
    RemoveAccessPolicy { name: request.name, keep_newer: request.keep_newer }
}

pub(super) async fn remove(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: RemovePolicyRequest,
) -> Result<PolicyPlan, Status> {
    if let Some(plan) = repetition::first_response(&mut call, &state, &request) {
        return Ok(plan);
    }
    if request.dry_run {
        call.origin.set_plain_read();
    }
    let command = removal(request.clone());
    let is_known = state.management().policies().get(&request.name).is_some();
    if !is_known && !request.dry_run {
        // Before feature level 10, only the state recognizes a repetition. It rejects anything else.
        service.server.management.send(call, command).await?;
        return Ok(PolicyPlan { changed: true, ..PolicyPlan::default() });
    }
    let plan = plan(service, &call, state, request.name, command.clone()).await?;
    if !request.dry_run {
        service.server.management.send(repetition::with_response(call, &plan), command).await?;
    }
    Ok(plan)
}

pub(super) async fn confirm(
    service: &ManagementService,
    call: Call,
    _: State,
    _: ConfirmPoliciesRequest,
) -> Result<ConfirmPoliciesResponse, Status> {
    service.server.management.send(call, ConfirmPolicies {}).await?;
    Ok(ConfirmPoliciesResponse {})
}

/// What a command does to the policy with this name.
async fn plan(
    service: &ManagementService,
    call: &Call,
    state: State,
    name: String,
    command: impl ReplicatedCommand,
) -> Result<PolicyPlan, Status> {
    let server = service.server;
    let compare = move |run: &mut DryRun<'_>| {
        run.execute(command)?;
        let open_connector = &|it: &_| server.open_connector(it);
        let view = View { open_connector, search: run.search, state: run.before, now: run.now };
        let old = view.state.management().policies().get(&name);
        let new = run.after.management().policies().get(&name);
        let grants_differ = old.map(Policy::for_agents) != new.map(Policy::for_agents);

        let mut added = ClusterSample::default();
        let mut removed = ClusterSample::default();
        let mut updated = ClusterSample::default();
        for (id, cluster) in view.members() {
            match [old, new].map(|policy| policy.is_some_and(|it| it.selects(id, cluster))) {
                [false, true] => view.add_to(&mut added, id),
                [true, false] => view.add_to(&mut removed, id),
                [true, true] if grants_differ => view.add_to(&mut updated, id),
                _ => (),
            }
        }

        let previous = old.map(Policy::message);
        let current = new.map(Policy::message);
        Ok(PolicyPlan {
            changed: previous != current,
            previous,
            current,
            added: Some(added),
            removed: Some(removed),
            updated: Some(updated),
            effects: Some(run.effects()),
        })
    };
    service.admission.dry_run(call, &state, compare).await
}

pub(super) fn list(
    view: &View<'_>,
    request: &ListPoliciesRequest,
) -> Result<ListPoliciesResponse, Status> {
    let all = view.state.management().policies();
    if !request.name.is_empty() && all.get(&request.name).is_none() {
        return Err(CallError::Rejected(policy_unknown(&request.name)).into());
    }

    let sample = || (!request.definitions_only).then(ClusterSample::default);
    let status = |policy: &Policy| PolicyStatus {
        policy: Some(policy.message()),
        version: versions::of(&policy.definition),
        updated_by: policy.updated_by.clone(),
        updated_at: policy.updated.to_proto(),
        warnings: Vec::new(),
        clusters: sample(),
        pending: sample(),
        drifted: sample(),
    };
    let wanted =
        all.iter().filter(|it| request.name.is_empty() || it.definition.name == request.name);
    let mut statuses: BTreeMap<&str, PolicyStatus> =
        wanted.map(|it| (it.definition.name.as_str(), status(it))).collect();
    let mut newer_state = None;
    if !request.definitions_only {
        newer_state = Some(add_clusters(view, &mut statuses));
        add_warnings(view.state, &mut statuses);
    }

    let policies = statuses.into_values().collect();
    let restore = view.state.management().unconfirmed_restore();
    Ok(ListPoliciesResponse {
        policies,
        newer_state,
        time: view.now.to_proto(),
        unconfirmed: restore.is_some(),
        has_deferred_changes: restore.is_some_and(|restore| restore.has_deferred_changes),
    })
}

/// Adds each cluster to the statuses of the policies that select it. Returns the clusters whose agents
/// report a newer state than the server has.
fn add_clusters(view: &View<'_>, statuses: &mut BTreeMap<&str, PolicyStatus>) -> ClusterSample {
    let mut newer_state = ClusterSample::default();
    for (id, cluster) in view.members() {
        let report = view.report(id);
        if report.is_some_and(|it| it.has_newer_state) {
            view.add_to(&mut newer_state, id);
        }

        let mut selecting = view.state.management().policies().of(id, cluster);
        selecting.retain(|policy| statuses.contains_key(policy.definition.name.as_str()));
        if selecting.is_empty() {
            continue;
        }

        let conditions = view.state.agents().conditions(id, view.now);
        let is_pending = conditions.is_some_and(|conditions| !conditions.are_policies_applied());
        for policy in selecting {
            let name = policy.definition.name.as_str();
            let Some(status) = statuses.get_mut(name) else { continue };
            view.add_to(status.clusters.get_or_insert_default(), id);
            if is_pending {
                view.add_to(status.pending.get_or_insert_default(), id);
            }
            if report.is_some_and(|it| it.drift.iter().any(|drift| drift.policy == name)) {
                view.add_to(status.drifted.get_or_insert_default(), id);
            }
        }
    }
    newer_state
}

/// The statuses must have their clusters.
fn add_warnings(state: &State, statuses: &mut BTreeMap<&str, PolicyStatus>) {
    let judge = Judge::new(state);
    for (name, status) in statuses {
        let Some(policy) = state.management().policies().get(name) else { continue };
        let has_clusters = status.clusters.as_ref().is_some_and(|it| it.total > 0);
        status.warnings = gaps_of_selector(state, policy, has_clusters);
        status.warnings.extend(principal_gaps(&judge, policy));
    }
}
