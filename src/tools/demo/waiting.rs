//! The demo has no time limits, because any step can be slow on a busy machine. A slow step says what
//! it is waiting for. Only a real failure, such as a process that exits, ends the demo.

use std::pin::pin;
use std::time::Duration;

use muster_cli::output;
use muster_cli::output::Failure;
use tokio::time::{Instant, sleep, timeout};

/// Longer than any step takes on an idle machine.
const NOTICE_INTERVAL: Duration = Duration::from_secs(20);

/// How often a step is tried if its error does not show whether the cause is only a slow machine.
const ATTEMPTS: u32 = 5;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// Waits for a step, however long it takes. `what` continues the words "waiting for".
pub(super) fn wait_for<T>(what: &str, step: impl Future<Output = T>) -> impl Future<Output = T> {
    // Steps are nested, so their futures would become too large for the stack.
    Box::pin(wait_with_notices(what, step, NOTICE_INTERVAL, output::write_stderr_line))
}

async fn wait_with_notices<T>(
    what: &str,
    step: impl Future<Output = T>,
    interval: Duration,
    mut print: impl FnMut(&str),
) -> T {
    let started = Instant::now();
    let mut step = pin!(step);
    loop {
        if let Ok(result) = timeout(interval, &mut step).await {
            return result;
        }
        let seconds = started.elapsed().as_secs();
        print(&format!("still waiting for {what}, after {seconds} s; Ctrl-C stops the demo"));
    }
}

/// Repeats a step that has failed. Commands and logins have time limits of their own, which a busy
/// machine can exceed.
pub(super) async fn retry<T, F>(what: &str, step: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let attempts = async {
        let mut failures = 0;
        loop {
            let failure = match step().await {
                Ok(result) => return Ok(result),
                Err(failure) => failure,
            };
            if !is_from_slowness(&failure) {
                failures += 1;
            }
            if failures == ATTEMPTS {
                return Err(failure);
            }
            sleep(ATTEMPT_PAUSE).await;
        }
    };
    wait_for(what, attempts).await
}

/// The steps are child processes and HTTP requests, so only the text shows the cause.
fn is_from_slowness(failure: &Failure) -> bool {
    let signs = [
        "unavailable",
        "deadlineexceeded",
        "timed out",
        "timeout",
        "no leader",
        "too many requests",
    ];
    let text = format!("{failure:?}").to_lowercase();
    signs.iter().any(|sign| text.contains(sign))
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_slow_step_is_named_repeatedly_and_still_completes() {
        let finish = Notify::new();
        let mut notices = Vec::new();
        let print = |notice: &str| {
            notices.push(notice.to_owned());
            if notices.len() == 3 {
                finish.notify_one();
            }
        };

        wait_with_notices("a leader", finish.notified(), Duration::from_millis(1), print).await;

        assert_eq!(notices.len(), 3);
        assert!(notices[2].starts_with("still waiting for a leader, after "), "{notices:?}");
    }
}
