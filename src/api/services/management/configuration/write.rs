//! Turns the commands of a plan into steps, and writes them.

use std::collections::BTreeMap;

use muster_actors::context::ServerContext;
use muster_actors::management::SingleStep;
use muster_actors::session::ForgetUsersOf;
use muster_cluster::group::MAX_COMMAND_BYTES;
use muster_log::command::Kind;
use muster_log::{ApplyChanges, Command, Context, SetClusterAttributes};
use muster_replica::status::partly_done;
use muster_replica::{Call, CallError, CallOrigin};
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_state::level::Feature;
use muster_state::{State, limits, rpcs};
use prost::Message as _;
use tonic::Status;

use crate::dry_run::DryRun;

/// The rest of a log entry is for the caller and the context.
const STEPS_BYTES_MAX: usize = MAX_COMMAND_BYTES - (8 << 10);

/// The commands that the dry run has executed. Equal changes of clusters share a step.
pub(super) fn steps(run: &DryRun<'_>) -> Vec<Command> {
    let mut clusters = BTreeMap::<Vec<u8>, SetClusterAttributes>::new();
    let mut others = Vec::new();
    for kind in run.executed() {
        if let Kind::SetClusterAttributes(command) = kind {
            let shared = SetClusterAttributes { clusters: Vec::new(), ..command.clone() };
            let shared = clusters.entry(shared.encode_to_vec()).or_insert(shared);
            shared.clusters.extend_from_slice(&command.clusters);
        } else {
            others.push(kind.clone());
        }
    }
    others.sort_by_cached_key(|kind| own_roles_in(run, kind));

    let batches = clusters.values().flat_map(|all| {
        let parts = all.clusters.chunks(limits::CLUSTERS_PER_COMMAND_MAX);
        parts.map(|ids| SetClusterAttributes { clusters: ids.to_vec(), ..all.clone() }.into())
    });
    batches.chain(others).map(step).collect()
}

pub(crate) fn step(kind: Kind) -> Command {
    Command {
        context: Some(Context { rpc: rpc_of(&kind).to_owned(), ..Context::default() }),
        kind: Some(kind),
        ..Command::default()
    }
}

/// The caller needs its roles for the other steps. So a step that takes away the role of an administrator
/// from one of the caller's principals comes last.
fn own_roles_in(run: &DryRun<'_>, kind: &Kind) -> bool {
    let Kind::ModifyRoleBinding(command) = kind else { return false };
    let Some(caller) = run.caller_subject() else { return false };
    let auth = run.before.auth();
    let principal = command.principal.as_str();
    let is_own = principal == caller
        || principal == ALL_CLUSTER_USERS
        || auth.groups().of(caller).any(|group| **group == *principal);
    let old = auth.bindings().get(&Resource::Cluster).and_then(|it| it.get(principal));
    let was_admin = old.is_some_and(|roles| roles.iter().any(|role| role.name == "clusterAdmin"));
    is_own && was_admin && !command.roles.iter().any(|role| role == "clusterAdmin")
}

/// The audit log describes a step as it does the request for that change alone.
fn rpc_of(kind: &Kind) -> &'static str {
    let rpcs = [
        (matches!(kind, Kind::SetClusterAttributes(_)), rpcs::FLEET_SET_ATTRIBUTES),
        (matches!(kind, Kind::SetAccessPolicy(_)), rpcs::MANAGEMENT_SET_POLICY),
        (matches!(kind, Kind::RemoveAccessPolicy(_)), rpcs::MANAGEMENT_REMOVE_POLICY),
        (matches!(kind, Kind::ConfirmPolicies(_)), rpcs::MANAGEMENT_CONFIRM_POLICIES),
        (matches!(kind, Kind::ReleaseFromLock(_)), rpcs::MANAGEMENT_RELEASE_FROM_LOCK),
        (matches!(kind, Kind::WithdrawRoles(_)), rpcs::MANAGEMENT_WITHDRAW_ROLES),
        (matches!(kind, Kind::SetReceiver(_)), rpcs::NOTIFICATION_SET),
        (matches!(kind, Kind::RemoveReceiver(_)), rpcs::NOTIFICATION_REMOVE),
        (matches!(kind, Kind::StartMaintenance(_)), rpcs::FLEET_START_MAINTENANCE),
        (matches!(kind, Kind::EndMaintenance(_)), rpcs::FLEET_END_MAINTENANCE),
        (matches!(kind, Kind::ChangeSilences(_)), rpcs::FLEET_END_SILENCE),
        (matches!(kind, Kind::ModifyRoleBinding(_)), rpcs::AUTH_MODIFY_ROLE_BINDING),
        (matches!(kind, Kind::CreateConnector(_)), rpcs::IDENTITY_CREATE_IDP_CONNECTOR),
        (matches!(kind, Kind::UpdateConnector(_)), rpcs::IDENTITY_UPDATE_IDP_CONNECTOR),
        (matches!(kind, Kind::DeleteConnector(_)), rpcs::IDENTITY_DELETE_IDP_CONNECTOR),
        (matches!(kind, Kind::CreateClient(_)), rpcs::PROVIDER_CREATE_CLIENT),
        (matches!(kind, Kind::UpdateClient(_)), rpcs::IDENTITY_UPDATE_OIDC_CLIENT),
        (matches!(kind, Kind::DeleteClient(_)), rpcs::IDENTITY_DELETE_OIDC_CLIENT),
    ];
    rpcs.into_iter().find(|(is_it, _)| *is_it).map_or("", |(_, rpc)| rpc.path)
}

/// Fails unless the caller may take all steps.
pub(super) fn authorize(run: &DryRun<'_>, steps: &[Command]) -> Result<(), Status> {
    let mut state = run.before.clone();
    for kind in run.search.scan(steps.iter()).filter_map(|step| step.kind.clone()) {
        state.rehearse(run.caller(), kind).map_err(CallError::Rejected)?;
    }
    Ok(())
}

/// Why the steps cannot be written.
pub(super) fn obstacle(run: &DryRun<'_>, command: &ApplyChanges) -> Option<String> {
    if !run.before.has(Feature::AtomicChanges) {
        return halfway_grant(run);
    }
    let bytes = command.encoded_len();
    (bytes > STEPS_BYTES_MAX).then(|| {
        format!(
            "the changes have {} KiB, but at most {} KiB can be made together: first apply the \
             clusters in several parts, and then the rest",
            bytes >> 10,
            STEPS_BYTES_MAX >> 10
        )
    })
}

/// Single steps change the clusters first, so an earlier policy meets new labels. Delete this in 0.14.0.
fn halfway_grant(run: &DryRun<'_>) -> Option<String> {
    let (before, after) = (run.before, &run.after);
    for old in before.management().policies().iter() {
        let name = &old.definition.name;
        let new = after.management().policies().get(name);
        if new.is_some_and(|new| new.definition == old.definition) {
            continue;
        }
        let covering = new.filter(|new| {
            let (old, new) = (&old.definition, &new.definition);
            old.project == new.project
                && old.principals.iter().all(|it| new.principals.contains(it))
                && old.roles.iter().all(|it| new.roles.contains(it))
        });
        for (id, cluster) in run.search.scan(after.fleet().iter()) {
            let is_gained = old.selects(id, cluster)
                && before.fleet().get(id).is_some_and(|earlier| !old.selects(id, earlier));
            if is_gained && covering.is_none_or(|new| !new.selects(id, cluster)) {
                return Some(format!(
                    "until the upgrade is finalized, changes are made one by one, so the previous \
                     policy {name} would briefly apply to {id}: first apply the policies alone, or \
                     run muster upgrade finalize"
                ));
            }
        }
    }
    None
}

/// `state` is the one from which the steps were planned.
pub(crate) async fn write(
    server: &'static ServerContext,
    call: Call,
    state: &State,
    command: ApplyChanges,
) -> Result<(), Status> {
    let deleted_connectors: Vec<String> = command
        .steps
        .iter()
        .filter_map(|step| {
            let Some(Kind::DeleteConnector(command)) = &step.kind else { return None };
            Some(command.id.clone())
        })
        .collect();
    let next = call.without_request_id();

    if state.has(Feature::AtomicChanges) {
        let command = ApplyChanges {
            if_version: state.configuration_version(),
            caller: Some(call.caller.clone()),
            context: call.origin.context().cloned(),
            ..command
        };
        server.management.send(call, command).await?;
    } else {
        write_one_by_one(server, &call, state, command.steps).await?;
    }

    // The connectors are gone, so this is no failure of the request. The leader's sweep finishes the work.
    for id in deleted_connectors.into_iter().filter(|id| server.has_accounts_at(id)) {
        if let Err(error) = server.session.send(next.clone(), ForgetUsersOf(id)).await {
            tracing::warn!(%error, "could not sign out the users of a deleted connector, will retry");
        }
    }
    Ok(())
}

/// Delete this in 0.14.0, when every group has [`Feature::AtomicChanges`].
async fn write_one_by_one(
    server: &'static ServerContext,
    call: &Call,
    state: &State,
    steps: Vec<Command>,
) -> Result<(), Status> {
    // Each step has its record.
    call.origin.set_plain_read();
    let total = steps.len();
    // After a restore, agents must go from their own policies straight to the final ones.
    let keep_newer = state.management().unconfirmed_restore().is_some();
    for (done, step) in steps.into_iter().enumerate() {
        let Some(mut kind) = step.kind else { continue };
        if let Kind::SetAccessPolicy(command) = &mut kind {
            command.keep_newer = keep_newer;
        } else if let Kind::RemoveAccessPolicy(command) = &mut kind {
            command.keep_newer = keep_newer;
        }

        let rpc = step.context.unwrap_or_default().rpc;
        let origin =
            CallOrigin::new(Context { rpc, ..call.origin.context().cloned().unwrap_or_default() });
        let single = Call { origin, ..call.without_request_id() };
        if let Err(error) = server.management.send(single, SingleStep(kind)).await {
            let status = Status::from(error);
            let text = format!(
                "{done} of {total} steps are confirmed, repeat the command for the others: {}",
                status.message()
            );
            return Err(if done == 0 { status } else { partly_done(&status, text) });
        }
    }
    Ok(())
}
