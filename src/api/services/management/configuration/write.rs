//! Turns the commands of a plan into steps, and writes them.

use std::collections::BTreeMap;

use muster_actors::context::ServerContext;
use muster_actors::session::ForgetUsersOf;
use muster_cluster::group::MAX_COMMAND_BYTES;
use muster_log::command::Kind;
use muster_log::{ApplyChanges, Command, Context, SetClusterAttributes};
use muster_replica::{Call, CallError};
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_state::{State, command, limits};
use prost::Message as _;
use tonic::{Code, Status};

use crate::dry_run::DryRun;
use crate::services::management::ManagementService;

const ATTEMPTS_MAX: u32 = 10;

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

/// The audit log describes a step as it does the request for that change alone.
pub(crate) fn step(kind: Kind) -> Command {
    let rpc = command::rpc(&kind).map_or("", |rpc| rpc.path);
    Command {
        context: Some(Context { rpc: rpc.to_owned(), ..Context::default() }),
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

/// Fails unless the caller may take all steps.
pub(super) fn authorize(run: &DryRun<'_>, steps: &[Command]) -> Result<(), Status> {
    let mut state = run.before.clone();
    for kind in run.search.scan(steps.iter()).filter_map(|step| step.kind.clone()) {
        state.rehearse(run.caller(), kind).map_err(CallError::Rejected)?;
    }
    Ok(())
}

/// Why the steps cannot be written.
pub(super) fn obstacle(command: &ApplyChanges) -> Option<String> {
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

/// Any change of the configuration invalidates a plan, also an unrelated one. The plan is then made again.
pub(crate) struct Attempts {
    /// The next plan must be made from it.
    pub(crate) state: State,
    left: u32,
}

impl Attempts {
    pub(crate) fn new(state: State) -> Attempts {
        Attempts { state, left: ATTEMPTS_MAX }
    }

    /// Returns false if the command must be planned again.
    pub(crate) async fn write(
        &mut self,
        service: &ManagementService,
        call: Call,
        command: ApplyChanges,
    ) -> Result<bool, Status> {
        self.left -= 1;
        match Box::pin(write(service.server, call.clone(), &self.state, command)).await {
            Err(status) if status.code() == Code::Aborted && self.left > 0 => {
                self.state = service.admission.current_state(&call).await?.0;
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }
}

/// `state` is the one from which the steps were planned.
async fn write(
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

    let command = ApplyChanges {
        if_version: state.configuration_version(),
        caller: Some(call.caller.clone()),
        context: call.origin.context().cloned(),
        ..command
    };
    server.management.send(call, command).await?;

    // The connectors are gone, so this is no failure of the request. The leader's sweep finishes the work.
    for id in deleted_connectors.into_iter().filter(|id| server.has_accounts_at(id)) {
        if let Err(error) = server.session.send(next.clone(), ForgetUsersOf(id)).await {
            tracing::warn!(%error, "could not sign out the users of a deleted connector, will retry");
        }
    }
    Ok(())
}
