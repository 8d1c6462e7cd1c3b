//! Lets tests with real processes make a task panic. Release builds do not contain this module.

use futures::future::{Either, select};
use tokio::signal::unix::{SignalKind, signal};

/// Has the names of the tasks that panic at SIGUSR1, separated by commas.
const VARIABLE: &str = "MUSTER_TEST_PANIC";

#[expect(clippy::panic, reason = "a test has requested it")]
pub(super) fn run<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    let names = std::env::var_os(VARIABLE).unwrap_or_default();
    let is_selected = names.to_string_lossy().split(',').any(|selected| selected == name);
    let request = is_selected.then(|| signal(SignalKind::user_defined1()).ok()).flatten();
    let task = Box::pin(task);
    async move {
        let Some(mut request) = request else { return task.await };
        match select(task, Box::pin(request.recv())).await {
            Either::Left((output, _)) => output,
            Either::Right(_) => panic!("{VARIABLE} selects {name}"),
        }
    }
}
