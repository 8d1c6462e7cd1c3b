//! FUL-1: commands that permanently grow the state are proposed as such, so that a leader with a
//! low disk rejects them.

use bytes::Bytes;
use muster_log::Command;
use muster_log::command::Kind;
use muster_state::command::grows_state;
use prost::Message as _;

use super::{Violation, require};

/// Whether the production code marks the command as growing.
pub(crate) fn is_proposed_as_growing(command: &Bytes) -> Result<bool, Violation> {
    let kind = Command::decode(command.clone()).ok().and_then(|command| command.kind);
    let Some(kind) = kind else { return Ok(false) };
    let grows = grows_state(&kind);
    require(grows || !grows_permanently(&kind), "FUL-1", || {
        format!("{kind:?} is accepted although the disk is low")
    })?;
    Ok(grows)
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
