//! Keeps the shared port open, except while its clients are better served elsewhere.
//!
//! nginx and DNS have no health check, but both move on from a port that refuses connections. Closing
//! also ends the open connections, once their requests have been answered.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_actors::context::local_api::Handler;
use muster_api::Listener;
use muster_base::net::connection_limits::LogThrottle;
use muster_replica::Replica;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::startup;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Serves until `stop` is cancelled and the requests in progress have finished.
pub(super) async fn serve(
    replica: &Replica,
    mut tcp: TcpListener,
    address: SocketAddr,
    listener: impl Fn(TcpListener) -> Listener,
    handler: Handler,
    stop: CancellationToken,
) {
    let servers = TaskTracker::new();
    let alternate = async {
        loop {
            let close = stop.child_token();
            servers.spawn(listener(tcp).serve(Arc::clone(&handler), close.clone()));
            let reason = reason_to_close(replica).await;
            close.cancel();
            tracing::warn!(reason, "closing the shared port, so that clients use other replicas");

            tcp = reopen(replica, address).await;
            tracing::info!(
                "reopened the shared port, which was closed so that clients would use other replicas"
            );
        }
    };
    stop.run_until_cancelled(alternate).await.unwrap_or(());

    servers.close();
    servers.wait().await;
}

async fn reason_to_close(replica: &Replica) -> String {
    loop {
        if let Some(problem) = replica.reason_to_step_aside() {
            return problem.to_string();
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn reopen(replica: &Replica, address: SocketAddr) -> TcpListener {
    let mut warnings = LogThrottle::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if replica.is_draining() || replica.reason_to_step_aside().is_some() {
            continue;
        }
        match startup::bind(address) {
            Ok(tcp) => return tcp,
            Err(error) if warnings.is_due(Instant::now()) => {
                tracing::error!(%address, %error, "cannot open the shared port again, retrying");
            }
            Err(_) => (),
        }
    }
}
