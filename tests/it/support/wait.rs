//! Polling with a timeout.

use std::future::Future;
use std::time::{Duration, Instant};

/// Long enough for a busy machine with two cores.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Many probes start a process. A pause in proportion to their cost leaves the processors to the
/// other tests, and a cheap probe still sees a state that lasts only for a moment.
fn pause_after(probe_started: Instant) -> Duration {
    (probe_started.elapsed() * 5).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Waits until `probe` returns a value.
pub(crate) fn until<T>(what: &str, probe: impl FnMut() -> Option<T>) -> T {
    within(TIMEOUT, what, probe)
}

/// The same for what takes long even on an idle machine.
pub(crate) fn within<T>(timeout: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        let started = Instant::now();
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "timeout after {timeout:?}, waiting for {what}");
        #[expect(clippy::disallowed_methods, reason = "polls with a timeout")]
        std::thread::sleep(pause_after(started));
    }
}

/// Waits until `probe` returns `Ok`; the panic after the timeout contains the last error.
pub(crate) async fn until_ok<T, E, F>(what: &str, mut probe: impl FnMut() -> F) -> T
where
    E: std::fmt::Display,
    F: Future<Output = Result<T, E>>,
{
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let started = Instant::now();
        match probe().await {
            Ok(found) => return found,
            Err(error) => assert!(
                Instant::now() < deadline,
                "timeout after {TIMEOUT:?}, waiting for {what}; last error: {error}"
            ),
        }
        tokio::time::sleep(pause_after(started)).await;
    }
}
