//! FUL-1: commands that permanently grow the state are proposed as such, so that a leader with a
//! low disk rejects them.

use bytes::Bytes;
use muster_cluster::core::CommandProperties;
use muster_log::Command;
use muster_log::command::Kind;
use muster_replica::proposer::properties_of;
use prost::Message as _;

use super::{Violation, require};

/// The properties with which the production code proposes the command.
pub(crate) fn checked_properties(command: &Bytes) -> Result<CommandProperties, Violation> {
    let kind = Command::decode(command.clone()).ok().and_then(|command| command.kind);
    let Some(kind) = kind else { return Ok(CommandProperties::default()) };
    let properties = properties_of(&kind);
    require(properties.grows_state || !grows_permanently(&kind), "FUL-1", || {
        format!("{kind:?} is accepted although the disk is low")
    })?;
    Ok(properties)
}

/// An independent list of commands that permanently grow the state.
fn grows_permanently(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::AddCluster(_)
            | Kind::ActivateLicense(_)
            | Kind::IssueRobotToken(_)
            | Kind::RestoreToken(_)
            | Kind::CreateConnector(_)
            | Kind::CreateClient(_)
    )
}
