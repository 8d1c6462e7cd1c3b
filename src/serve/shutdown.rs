//! Graceful shutdown: transfers leadership, finishes requests and writes pending audit records.

use std::time::Duration;

use futures::future::OptionFuture;
use muster_actors::audit;
use tokio::time::timeout;

use super::listeners::{Server, Servers};
use super::{Running, Signals};

/// The timeout for stopping the group, including a leadership transfer.
const GROUP_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The least drain delay. In this time, the announcement of the shutdown leaves the queues to the peers.
const ANNOUNCEMENT_TIME: Duration = Duration::from_millis(200);

/// The timeout for writing the last audit records.
const AUDIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for writing the last lines of the audit file.
const AUDIT_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for stopping the server of probes and metrics.
const OPS_STOP_TIMEOUT: Duration = Duration::from_millis(250);

/// Shuts down gracefully; a second signal aborts this.
pub(super) async fn drain(running: &mut Running, signals: &mut Signals) {
    tracing::info!("shutdown requested, draining connections");
    tokio::select! {
        () = drain_in_order(running) => tracing::info!("connections drained"),
        () = signals.next() => tracing::warn!("second signal received, exiting immediately"),
    }
}

async fn drain_in_order(running: &mut Running) {
    let server = running.server;
    let settings = &running.live;
    let delay = *settings.drain_delay.borrow();
    let drain_timeout = *settings.drain_timeout.borrow();

    let wait = server.config.shutdown_wait;
    if !wait.is_zero()
        && timeout(wait, Box::pin(muster_api::wait_for_turn_to_stop(server))).await.is_err()
    {
        tracing::warn!(
            "shutdown-wait is over, stopping out of turn: the group may lose its quorum"
        );
    }

    server.replica.set_draining();
    server.replica.announce_shutdown();
    // The leader steps down before the delay, so that new requests are forwarded to a leader that
    // keeps running.
    server.replica.step_down().await;
    // Gives load balancers time to notice that this replica is not ready. A single replica has no
    // alternative.
    if server.replica.info().members.len() > 1 {
        tokio::time::sleep(delay.max(ANNOUNCEMENT_TIME)).await;
    }

    // The API and the pages stop before the group and the identity provider, which their requests
    // may still need.
    let Servers { api, login, .. } = &mut running.servers;
    let login =
        timeout(muster_web::SHUTDOWN_TIMEOUT, OptionFuture::from(login.as_mut().map(Server::stop)));
    let (api_stopped, _) = tokio::join!(timeout(drain_timeout, api.stop()), login);
    match api_stopped {
        Ok(Ok(())) => (),
        Ok(Err(error)) => tracing::warn!(%error, "the API server failed during shutdown"),
        Err(_) => tracing::warn!("drain timeout exceeded, aborting requests in progress"),
    }

    // The time for its return counts from here.
    server.replica.announce_shutdown();
    if timeout(AUDIT_FLUSH_TIMEOUT, audit::flush(server)).await.is_err() {
        tracing::warn!("cannot write the last audit records before the exit");
    }
    if timeout(GROUP_STOP_TIMEOUT, server.replica.group().shutdown()).await.is_err() {
        tracing::warn!(
            "the group did not stop in time, exiting anyway: no acknowledged write is lost"
        );
    }
}

/// Stops what runs until the exit, also after a failure. Probes are served the longest.
pub(super) async fn stop_servers(running: Running) {
    for mut server in running.servers.login.into_iter().chain([running.servers.provider]) {
        drop(timeout(muster_web::SHUTDOWN_TIMEOUT, server.stop()).await);
    }
    if let Some(audit_sink) = running.audit_sink {
        // The disk of the audit file may hang. Missing records are written at the next start.
        let stopped = tokio::task::spawn_blocking(move || audit_sink.stop());
        drop(timeout(AUDIT_STOP_TIMEOUT, stopped).await);
    }
    let _ = timeout(OPS_STOP_TIMEOUT, running.ops_server.stop(false)).await;
}
