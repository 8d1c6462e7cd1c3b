//! The condition `if_version` of a request that replaces a silence, a receiver or a policy.

use muster_replica::CallError;
use muster_state::level::Feature;
use muster_state::{State, versions};
use tonic::Status;

/// Checks the version, and returns the condition for the command, which checks it again when it is
/// applied. During an upgrade, older replicas would ignore the condition, so only this check is made.
pub(crate) fn for_command(
    state: &State,
    kind: &'static str,
    stored: Option<&impl prost::Message>,
    if_version: String,
) -> Result<String, Status> {
    versions::check(kind, stored, &if_version).map_err(CallError::Rejected)?;
    Ok(if state.has(Feature::ConditionalChanges) { if_version } else { String::new() })
}
