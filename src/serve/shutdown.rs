//! Graceful shutdown: transfers leadership, finishes requests and writes pending audit records.

use std::time::Duration;

use actix_web::dev::ServerHandle;
use muster_cluster::group::Group;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::Signals;
use super::reload::LiveSettings;
use crate::actors::Auditor;
use crate::audit::SinkThread;
use crate::replica::{Machine, Replica};
use crate::secrets::entropy::{self, SystemEntropy};
use crate::web;

/// The timeout for stopping the group, including a leadership transfer.
const GROUP_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for writing the last audit records.
const AUDIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for writing the last lines of the audit file.
const AUDIT_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for stopping the server of probes and metrics.
const OPS_STOP_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) struct DrainParts {
    pub(super) replica: Replica,
    pub(super) group: Group<Machine>,
    pub(super) auditor: Auditor,
    pub(super) api_server: JoinHandle<()>,
    pub(super) stop: CancellationToken,
}

/// Shuts down gracefully; a second signal aborts this.
pub(super) async fn drain(parts: DrainParts, settings: &LiveSettings, signals: &mut Signals) {
    tracing::info!("shutdown requested, draining connections");
    tokio::select! {
        () = drain_in_order(parts, settings) => tracing::info!("connections drained"),
        () = signals.next() => tracing::warn!("second signal received, exiting immediately"),
    }
}

async fn drain_in_order(parts: DrainParts, settings: &LiveSettings) {
    let (delay, drain_timeout) = (*settings.drain_delay.borrow(), *settings.drain_timeout.borrow());
    parts.replica.set_draining();
    // Before the delay, so that new requests are forwarded to a leader that keeps running.
    parts.replica.step_down().await;
    // Gives load balancers time to notice that this replica is not ready. A single replica has no
    // alternative.
    if parts.replica.info().members.len() > 1 {
        tokio::time::sleep(delay).await;
    }
    parts.stop.cancel();
    match timeout(drain_timeout, parts.api_server).await {
        Ok(Ok(())) => (),
        Ok(Err(error)) => tracing::warn!(%error, "the API server failed during shutdown"),
        Err(_) => tracing::warn!("drain timeout exceeded, aborting requests in progress"),
    }
    let written = parts.auditor.flush(entropy::uuid(&SystemEntropy));
    if timeout(AUDIT_FLUSH_TIMEOUT, written).await.is_err() {
        tracing::warn!("cannot write the last audit records before the exit");
    }
    if timeout(GROUP_STOP_TIMEOUT, parts.group.shutdown()).await.is_err() {
        tracing::warn!(
            "the group did not stop in time, exiting anyway: no acknowledged write is lost"
        );
    }
}

/// Stops what runs until the exit, also after a failure. Probes are served the longest.
pub(super) async fn stop_servers(
    web_servers: impl IntoIterator<Item = ServerHandle>,
    audit_sink: Option<SinkThread>,
    ops_server: ServerHandle,
) {
    for server in web_servers {
        let _ = timeout(web::SHUTDOWN_TIMEOUT, server.stop(true)).await;
    }
    if let Some(audit_sink) = audit_sink {
        // Its disk may hang. Missing records are written at the next start.
        let stopped = tokio::task::spawn_blocking(move || audit_sink.stop());
        drop(timeout(AUDIT_STOP_TIMEOUT, stopped).await);
    }
    let _ = timeout(OPS_STOP_TIMEOUT, ops_server.stop(false)).await;
}
