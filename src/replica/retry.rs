//! Retries of requests to the group, for example during a leader election.

use std::time::Duration;

use tokio::time::Instant;

use super::Replica;
use super::call::CallError;

/// The timeout of one attempt.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between two attempts.
pub const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Replica {
    /// Repeats a request until it has a result or `deadline` is reached. The parameter of `request`
    /// is the deadline of the attempt.
    pub async fn retry<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        deadline: Instant,
        request: impl Fn(Instant) -> F,
    ) -> Result<T, CallError> {
        loop {
            match request(deadline.min(Instant::now() + ATTEMPT_TIMEOUT)).await {
                Err(error) if self.should_retry(&error, deadline) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    /// Whether the error is temporary and there is time for another attempt.
    pub fn should_retry(&self, error: &CallError, deadline: Instant) -> bool {
        matches!(error, CallError::NotDone(_) | CallError::MayBeDone)
            && !self.is_draining()
            && Instant::now() + RETRY_DELAY < deadline
    }
}
