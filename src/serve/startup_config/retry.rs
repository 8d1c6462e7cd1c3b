//! Repeats a request to the group until it has an answer.

use std::time::Duration;

use muster_replica::CallError;
use tokio::time::Instant;

pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Between two warnings about the same command.
pub(super) const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// Retries until the group has accepted or rejected the command.
pub(super) async fn retry_until_decided<T, F: Future<Output = Result<T, CallError>>>(
    what: &str,
    attempt: impl Fn() -> F,
) -> Result<T, CallError> {
    let mut warned: Option<Instant> = None;
    loop {
        match attempt().await {
            Err(error @ (CallError::NotDone(_) | CallError::MayBeDone)) => {
                if warned.is_none_or(|at| at.elapsed() > REMINDER_INTERVAL) {
                    tracing::warn!(%error, "waiting for the group to apply {what}");
                    warned = Some(Instant::now());
                }
            }
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The text that a client would get.
pub(super) fn error_text(error: CallError) -> String {
    tonic::Status::from(error).message().to_owned()
}
