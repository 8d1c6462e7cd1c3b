//! Lets the code that enrolls a cluster tell the agent's reports what it could not bring about.

use std::sync::Arc;

use parking_lot::Mutex;

/// Why the cluster lacks the addresses that the agent was given. Clones share the text.
#[derive(Clone, Debug, Default)]
pub struct SettingsProblem(Arc<Mutex<Option<String>>>);

impl SettingsProblem {
    pub fn set(&self, problem: Option<String>) {
        *self.0.lock() = problem;
    }

    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}
