//! Polling with a timeout.

use std::future::Future;
use std::time::{Duration, Instant};

/// Long enough for a busy machine with two cores.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until `probe` returns a value.
pub(crate) fn until<T>(what: &str, probe: impl FnMut() -> Option<T>) -> T {
    within(TIMEOUT, what, probe)
}

/// The same for what takes long even on an idle machine.
pub(crate) fn within<T>(timeout: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "timeout after {timeout:?}, waiting for {what}");
        #[expect(clippy::disallowed_methods, reason = "polls with a timeout")]
        std::thread::sleep(POLL_INTERVAL);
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
        match probe().await {
            Ok(found) => return found,
            Err(error) => assert!(
                Instant::now() < deadline,
                "timeout after {TIMEOUT:?}, waiting for {what}; last error: {error}"
            ),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
