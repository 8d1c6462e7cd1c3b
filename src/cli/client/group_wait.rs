//! Polls the status of a group whose replicas may be starting or restarting.

use std::time::Duration;

use muster_proto::v1::{GroupStatus, GroupStatusRequest};
use tokio::time::Instant;
use tonic::Code;

use super::connect::{Invocation, Server, with_timeout};
use super::remote::{Connection, request_failure};
use crate::output::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A replica waits a few seconds for peers that do not respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A load balancer passes some connections to a replica that hangs or has exited, until its probes
/// have failed. These attempts take longer than that.
const ATTEMPTS: u32 = 12;

/// Returns the first status that `accept` accepts, or the last one after `limit`.
///
/// # Errors
/// At once if a retry would not help; otherwise if the last attempt got no status.
pub(crate) async fn wait_for_group(
    connection: &Connection,
    invocation: &Invocation,
    limit: Duration,
    accept: impl FnMut(&GroupStatus) -> bool,
) -> Result<(Server, GroupStatus), Failure> {
    poll(|| observe_group(connection, invocation), limit, 1, invocation.deadline, accept).await
}

/// Like [`wait_for_group`], but also after `limit` it takes many failed attempts in a row to
/// conclude that no replica responds.
pub(crate) async fn wait_for_any_replica(
    connection: &Connection,
    invocation: &Invocation,
    limit: Duration,
    accept: impl FnMut(&GroupStatus) -> bool,
) -> Result<(Server, GroupStatus), Failure> {
    let observe = || observe_group(connection, invocation);
    poll(observe, limit, ATTEMPTS, invocation.deadline, accept).await
}

async fn poll<S, F: Future<Output = Result<(S, GroupStatus), Failure>>>(
    mut observe: impl FnMut() -> F,
    limit: Duration,
    attempts: u32,
    deadline: Option<Instant>,
    mut accept: impl FnMut(&GroupStatus) -> bool,
) -> Result<(S, GroupStatus), Failure> {
    let started = Instant::now();
    let mut failures = 0;
    loop {
        let observed = observe().await;
        let is_over = started.elapsed() >= limit;
        let is_final = match &observed {
            Ok((_, group)) => {
                failures = 0;
                accept(group) || is_over
            }
            Err(failure) => {
                failures += 1;
                !failure.is_no_response() || (is_over && failures >= attempts)
            }
        };

        let is_past_deadline = deadline.is_some_and(|deadline| deadline <= Instant::now());
        if is_final || is_past_deadline {
            return observed;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Requests the status over a new connection, which a load balancer may pass to another replica.
/// Failures for which no replica responded are marked as such.
pub(crate) async fn observe_group(
    connection: &Connection,
    invocation: &Invocation,
) -> Result<(Server, GroupStatus), Failure> {
    let server = connection.connect(invocation).await?;
    let mut client = server.replica();
    match server.call(with_timeout(REQUEST_TIMEOUT, client.group(GroupStatusRequest {}))).await {
        Ok(group) => Ok((server, group)),
        Err(status) => {
            let failure =
                request_failure(&server, "cannot get the status of the group of", &status);
            let is_refused =
                matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied);
            Err(if is_refused { failure } else { failure.no_response() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first `silent` attempts get no response. Returns whether a status arrived.
    async fn gets_status(mut silent: u32, attempts: u32) -> bool {
        let observe = || {
            let is_silent = silent > 0;
            silent = silent.saturating_sub(1);
            std::future::ready(if is_silent {
                Err(Failure::new("timeout").no_response())
            } else {
                Ok(((), GroupStatus::default()))
            })
        };
        poll(observe, Duration::ZERO, attempts, None, |_| false).await.is_ok()
    }

    #[tokio::test]
    async fn one_replica_that_hangs_does_not_hide_the_others() {
        assert!(gets_status(1, 2).await);
        assert!(!gets_status(2, 2).await);
        assert!(!gets_status(1, 1).await, "the time limit is strict");
    }
}
