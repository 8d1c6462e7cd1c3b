//! Waits for agents to apply a change, also while the leader changes.

use std::time::Duration;

use tokio::time::Instant;
use tonic::{Code, Status};

use super::connect::{Invocation, Server, with_timeout};
use super::remote::request_failure;
use crate::output::Failure;

/// The first pause is short, as most agents respond at once. Each request searches the fleet.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// After this time, another replica is asked.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Poll<'a> {
    pub(crate) invocation: &'a Invocation,
    pub(crate) limit: Duration,
    /// The start of a failure, such as `cannot get the lock from`.
    pub(crate) failure: &'a str,
}

impl Poll<'_> {
    /// Returns the first response that `is_done` accepts, or the last one after the limit.
    pub(crate) async fn until<T>(
        &self,
        server: &Server,
        fetch: impl AsyncFn(&Server) -> Result<T, Status>,
        is_done: impl Fn(&T) -> bool,
    ) -> Result<T, Failure> {
        let started = Instant::now();
        let mut pause = PAUSE_MIN;
        loop {
            let response = with_timeout(REQUEST_TIMEOUT, fetch(server)).await;
            let is_late = self.invocation.deadline.is_some_and(|it| it <= Instant::now() + pause);
            let is_over = is_late || started.elapsed() >= self.limit;
            match response {
                Ok(response) if is_over || is_done(&response) => return Ok(response),
                Err(status) if is_over || !is_temporary(&status) => {
                    return Err(request_failure(server, self.failure, &status));
                }
                Ok(_) | Err(_) => (),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

fn is_temporary(status: &Status) -> bool {
    [Code::Unavailable, Code::DeadlineExceeded, Code::Unknown, Code::Cancelled]
        .contains(&status.code())
}
