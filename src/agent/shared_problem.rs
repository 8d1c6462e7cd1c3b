//! Passes a problem from the task that finds it to the task that reports it.

use std::sync::Arc;

use parking_lot::Mutex;

/// The text of a current problem. Clones share the text.
#[derive(Clone, Debug, Default)]
pub struct SharedProblem(Arc<Mutex<Option<String>>>);

impl SharedProblem {
    pub fn set(&self, problem: Option<String>) {
        *self.0.lock() = problem;
    }

    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}
