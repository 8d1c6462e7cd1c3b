//! The invariants, and the models that they compare the tested code with. README.md lists all ids.

pub(crate) mod agreement;
mod authorization;
pub(crate) mod bounds;
pub(crate) mod durability;
pub(crate) mod election;
pub(crate) mod enterprise_activation;
pub(crate) mod growth;
pub(crate) mod heartbeats;
mod identity_model;
mod liveness;
pub(crate) mod log_model;
pub(crate) mod membership;
pub(crate) mod monotonicity;
pub(crate) mod oracle;
pub(crate) mod peer_messages;
pub(crate) mod placement;
mod reference_model;
pub(crate) mod sick_replicas;
pub(crate) mod state_equality;
pub(crate) mod visible_state;
pub(crate) mod votes;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{id}: {message}")]
pub(crate) struct Violation {
    /// The id of the invariant in chaos/README.md.
    pub(crate) id: &'static str,
    pub(crate) message: String,
}

/// Returns a violation of invariant `id` unless `holds`.
pub(crate) fn require(
    holds: bool,
    id: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { id, message: what() }) }
}
