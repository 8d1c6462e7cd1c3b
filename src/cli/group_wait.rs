//! Polls the status of a group whose replicas may be starting or restarting.

use std::time::Duration;

use muster_proto::muster::v1::{GroupStatus, GroupStatusRequest};
use tokio::time::Instant;
use tonic::Code;

use super::output::Failure;
use super::pachctl::connect::{Invocation, Server, with_timeout};
use super::remote::{Connection, request_failure};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A replica waits a few seconds for peers that do not respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the first status that `accept` accepts, or the last one after `limit`.
///
/// # Errors
/// At once if a retry would not help; otherwise if the last attempt got no status.
pub(super) async fn wait_for_group(
    connection: &Connection,
    invocation: &Invocation,
    limit: Duration,
    mut accept: impl FnMut(&GroupStatus) -> bool,
) -> Result<(Server, GroupStatus), Failure> {
    let started = Instant::now();
    loop {
        let observed = observe_group(connection, invocation).await;
        let is_final = match &observed {
            Ok((_, group)) => accept(group),
            Err(failure) => !failure.is_no_response(),
        };
        let is_cancelled = invocation.deadline.is_some_and(|deadline| deadline <= Instant::now());
        if is_final || is_cancelled || started.elapsed() >= limit {
            return observed;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Requests the status over a new connection, which a load balancer may pass to another replica.
/// Failures for which no replica responded are marked as such.
pub(super) async fn observe_group(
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
