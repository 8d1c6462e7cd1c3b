//! What a message says about the group that sends it.

use muster_state::State;

use super::links::{ConsoleSettings, Links};

/// A restored group has the name and the receivers of its original, which may still be running.
const UNCONFIRMED_RESTORE: &str = "[unconfirmed restore]";

#[derive(Debug, Default)]
pub struct Origin {
    /// The ID of the installation, which a restore keeps.
    pub(crate) id: String,
    pub(crate) links: Links,
    pub(crate) is_unconfirmed_restore: bool,
    /// See [`State::may_be_copy`].
    pub(crate) may_be_copy: bool,
}

impl Origin {
    pub(crate) fn new(console: &ConsoleSettings, state: &State) -> Origin {
        Origin {
            id: state.server().cluster_id.clone(),
            links: Links::new(console, state),
            is_unconfirmed_restore: state.quarantine().is_active(),
            may_be_copy: state.may_be_copy(),
        }
    }

    /// The first text that a person reads, with a warning if it comes from an unconfirmed restore.
    pub(crate) fn headline(&self, text: &str) -> String {
        if self.is_unconfirmed_restore {
            format!("{UNCONFIRMED_RESTORE} {text}")
        } else {
            text.to_owned()
        }
    }
}
