use muster_log::caller::Who;
use muster_log::{AuditRecord, Command, reply};
use muster_text::escape::escape;

use crate::level::Feature;
use crate::texts::sanitized;
use crate::{State, command, limits};

/// Which successful executions of a command have their own record. Commands that need no role or
/// have no effect can be repeated at will, and must not displace the records of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordPolicy {
    Always,
    /// Up to a number per principal and method in a window; further ones are aggregated.
    Limited,
    /// As `Limited`, but per resource, so that only repetitions of the same call are aggregated.
    LimitedPerResource,
    /// As `Limited`, with the higher limit for the logins of a job.
    LimitedForJobs,
    /// None: they have changed nothing, and are aggregated as rejections are.
    WithoutEffect,
}

/// The record of a command before its execution, without the result; none if the command is not
/// audited.
pub(crate) fn record_of(state: &State, command: &Command) -> Option<AuditRecord> {
    let caller = command.caller.as_ref();
    let is_internal = caller.is_some_and(|caller| matches!(caller.who, Some(Who::Internal(_))));
    let audited = command::audited_command(command.kind.as_ref()?, is_internal, state)?;

    let mut resource = audited.resource;
    if state.has(Feature::VisibleNames) {
        resource = escape(&resource).into_owned();
    }
    let principal = match audited.user {
        Some(user) => sanitized(&user, limits::PRINCIPAL_BYTES_MAX),
        None => super::principal_name(state.auth(), caller),
    };

    let context = command.context.clone().unwrap_or_default();
    let rpc = if context.rpc.is_empty() { audited.name } else { context.rpc.as_str() };
    let request_id =
        if context.request_id.is_empty() { &command.request_id } else { &context.request_id };
    Some(AuditRecord {
        principal,
        peer: sanitized(&context.peer, limits::AUDIT_PEER_BYTES_MAX),
        rpc: sanitized(rpc, limits::AUDIT_RPC_BYTES_MAX),
        resource: sanitized(&resource, limits::AUDIT_RESOURCE_BYTES_MAX),
        request_id: sanitized(request_id, limits::REQUEST_ID_BYTES_MAX),
        count: 1,
        ..AuditRecord::default()
    })
}

/// Whether the command has no record of its own: either further commands complete it, and the last
/// one is recorded; or it continues a recorded login by issuing tokens.
pub(crate) fn has_no_record(done: &reply::Kind) -> bool {
    matches!(done, reply::Kind::TokensRemoved(removed) if removed.more)
        || matches!(done, reply::Kind::Granted(_))
}
