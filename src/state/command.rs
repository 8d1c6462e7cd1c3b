//! The interface of commands. Everything about a command is in its implementation of
//! `ReplicatedCommand`, in the file of its noun.

use muster_hooks::mutant;
use muster_log::command::Kind;
use muster_log::{CommandReply, Rejection, RoleChange, reply};

use crate::access::AccessRule;
use crate::audit::command_records::RecordPolicy;
use crate::auth::principal::Principal;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::texts::sanitized;
use crate::{State, limits};

/// A command of the log. Its rules must give the same result on every replica: see `level` before
/// changing them.
pub trait ReplicatedCommand: Into<Kind> + Send + 'static {
    /// The actor that proposes it: one of the types in [`crate::owner`].
    type Owner;
    type Reply: CommandReply;

    /// Who may send it. RPCs that send it have the same rule.
    const ACCESS: AccessRule;
    /// The RPC that sends it alone; none if only the server sends it. A step of a batch is audited as
    /// this RPC, whose row also says whether a backup follows.
    const RPC: Option<Rpc>;
    /// Whether it can change something that a setting may own, such as the license or a connector.
    /// Such a command is rehearsed first, and refused if the next start would undo it.
    const SETTING_MAY_OWN: bool;
    /// Whether it can permanently grow the state. When the disk fills up, these commands are
    /// rejected first, so that heartbeats, deletions and revocations are accepted longer.
    const GROWS_STATE: bool;
    /// Whether callers need a role. Without one, they could displace the audit records of others by
    /// repetition, so further executions in a short time are aggregated.
    const NEEDS_ROLE: bool = true;
    /// Whether the server also sends it periodically. These executions are not audited.
    const IS_PERIODIC: bool = false;
    /// Whether nobody but its sender waits for it. Other replicas then learn of its commit with the
    /// leader's next message, which saves a round of messages.
    const IS_ROUTINE: bool = false;

    /// As [`ReplicatedCommand::ACCESS`], for rules that depend on the content.
    fn access(&self) -> AccessRule {
        Self::ACCESS
    }

    /// As [`ReplicatedCommand::SETTING_MAY_OWN`], for this content.
    fn setting_may_own(&self) -> bool {
        Self::SETTING_MAY_OWN
    }

    /// As [`ReplicatedCommand::GROWS_STATE`], for this content.
    fn grows_state(&self) -> bool {
        Self::GROWS_STATE
    }

    /// The resource in the audit record; none if the command is not audited. `state` is the state
    /// before the execution.
    fn audited_resource(&self, state: &State) -> Option<String>;

    /// Whether the command logs a job in. The audit log records more of these before it aggregates
    /// them.
    fn is_login_of_job(&self) -> bool {
        false
    }

    /// What the command changes, if the resource alone does not say it; no secrets. `state` is the
    /// state before the execution.
    fn audited_change(&self, _state: &State) -> Option<String> {
        None
    }

    /// The user for whom the server sends the command; none for the caller.
    fn audited_user(&self, _state: &State) -> Option<String> {
        None
    }

    /// Rejects new names with invisible characters.
    fn check_names(&self, _state: &State) -> Result<(), Rejection> {
        Ok(())
    }

    /// Executes the command: first the checks, a blank line, then the changes, which cannot fail.
    fn execute(&self, state: &mut State, caller: &Principal) -> Result<Self::Reply, Rejection>;

    /// Who has gained and lost roles by an execution; none if the command is not about roles.
    fn role_changes(&self, _before: &State, _after: &State) -> Option<Vec<RoleChange>> {
        None
    }

    /// Whether an execution changed anything except heartbeat times.
    fn has_effect(&self, _before: &State, _after: &State) -> bool {
        true
    }
}

/// For [`ReplicatedCommand::audited_change`]: the names of the fields that a command sets, without
/// values, which may be secrets or contain passwords.
pub(super) fn changed_fields(fields: &[(&str, bool)]) -> Option<String> {
    let names: Vec<&str> = fields.iter().filter(|(_, is_set)| *is_set).map(|it| it.0).collect();
    (!names.is_empty()).then(|| format!("sets {}", names.join(", ")))
}

/// For [`ReplicatedCommand::audited_change`]: a URL without its user name and password.
pub(super) fn without_credentials(url: &str) -> String {
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, rest))) => format!("{scheme}://{rest}"),
        _ => url.to_owned(),
    }
}

pub(super) struct AuditedCommand {
    pub(super) name: &'static str,
    pub(super) resource: String,
    pub(super) user: Option<String>,
}

fn audited<C: ReplicatedCommand>(
    command: &C,
    name: &'static str,
    is_internal: bool,
    state: &State,
) -> Option<AuditedCommand> {
    if C::IS_PERIODIC && is_internal {
        return None;
    }
    let resource = with_change(command.audited_resource(state)?, command, state);
    Some(AuditedCommand { name, resource, user: command.audited_user(state) })
}

/// Appends what the command changes to its audited resource.
fn with_change(resource: String, command: &impl ReplicatedCommand, state: &State) -> String {
    if !state.has(Feature::AttributedAudit) {
        return resource;
    }
    let Some(change) = command.audited_change(state) else { return resource };

    // A long resource must not cut off the change.
    let room = limits::AUDIT_RESOURCE_BYTES_MAX - ": ".len();
    let resource_max = room.saturating_sub(change.len()).max(room / 2);
    format!("{}: {change}", sanitized(&resource, resource_max))
}

/// Decides whether an executed command gets its own audit record, or may only be counted.
fn policy<C: ReplicatedCommand>(
    command: &C,
    before: &State,
    after: &State,
    done: &reply::Kind,
) -> RecordPolicy {
    let has_effect = if let reply::Kind::TokensRemoved(removed) = done {
        removed.number > 0 || removed.refresh_tokens > 0
    } else {
        command.has_effect(before, after)
    };
    match (has_effect, C::NEEDS_ROLE) {
        (false, _) => RecordPolicy::WithoutEffect,
        (true, false) if command.is_login_of_job() => RecordPolicy::LimitedForJobs,
        (true, false) => RecordPolicy::Limited,
        (true, true) => RecordPolicy::Always,
    }
}

/// Defines the functions that take any command. A command in `command.proto` does not compile until
/// it implements [`ReplicatedCommand`].
macro_rules! commands {
    ($($name:ident),*) => {
        pub fn access_rule(kind: &Kind) -> AccessRule {
            match kind { $(Kind::$name(it) => it.access(),)* }
        }

        pub fn grows_state(kind: &Kind) -> bool {
            !mutant!(GrowWhenLow) && match kind { $(Kind::$name(it) => it.grows_state(),)* }
        }

        pub fn is_routine(kind: &Kind) -> bool {
            match kind { $(Kind::$name(_) => muster_log::$name::IS_ROUTINE,)* }
        }

        pub fn setting_may_own(kind: &Kind) -> bool {
            match kind { $(Kind::$name(it) => it.setting_may_own(),)* }
        }

        pub fn rpc(kind: &Kind) -> Option<Rpc> {
            match kind { $(Kind::$name(_) => muster_log::$name::RPC,)* }
        }

        pub(super) fn check_names(kind: &Kind, state: &State) -> Result<(), Rejection> {
            if !state.has(Feature::VisibleNames) {
                return Ok(());
            }
            match kind { $(Kind::$name(it) => it.check_names(state),)* }
        }

        pub(super) fn execute(
            kind: &Kind,
            state: &mut State,
            caller: &Principal,
        ) -> Result<reply::Kind, Rejection> {
            match kind { $(Kind::$name(it) => it.execute(state, caller).map(CommandReply::into_kind),)* }
        }

        pub(super) fn audited_command(
            kind: &Kind,
            is_internal: bool,
            state: &State,
        ) -> Option<AuditedCommand> {
            match kind { $(Kind::$name(it) => audited(it, stringify!($name), is_internal, state),)* }
        }

        pub(super) fn role_changes(kind: &Kind, before: &State, after: &State) -> Option<Vec<RoleChange>> {
            match kind { $(Kind::$name(it) => it.role_changes(before, after),)* }
        }

        pub(super) fn record_policy(
            kind: &Kind,
            before: &State,
            after: &State,
            done: &reply::Kind,
        ) -> RecordPolicy {
            match kind { $(Kind::$name(it) => policy(it, before, after, done),)* }
        }
    };
}

muster_log::with_command_names!(commands);

impl State {
    /// Roles at Muster and policies share this rule. The server itself may grant such a role, because a setting must not keep it from starting.
    pub(crate) fn require_grantable(
        &self,
        principal: &str,
        caller: &Principal,
    ) -> Result<(), Rejection> {
        if self.management.offboardings.active(principal).is_none()
            || matches!(caller, Principal::Internal(_))
        {
            return Ok(());
        }
        Err(crate::rejection::invalid(
            "principal",
            "the address was released, so its new owner must sign in before it can get a role; if its earlier \
             owner has returned, run muster user unlock",
        ))
    }
}
