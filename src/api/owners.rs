//! The requests that Pachyderm, too, refuses while a variable is set, whatever they would change.

use muster_actors::context::ServerContext;
use muster_replica::health::Declared;
use tonic::Status;

/// The message begins with `pachyderm_text`, which clients may match.
pub(crate) fn refuse_if_owned(
    server: &ServerContext,
    thing: &Declared,
    pachyderm_text: &str,
) -> Result<(), Status> {
    if server.votes().is_owned(thing) {
        let separator = if pachyderm_text.ends_with('.') { " Cause:" } else { ":" };
        let text = format!("{pachyderm_text}{separator} {}", thing.refusal());
        return Err(Status::failed_precondition(text));
    }
    Ok(())
}
