//! `license_v2.API/Heartbeat`: a cluster reports that it runs, and gets the license.

use std::sync::OnceLock;
use std::time::Instant;

use bytes::Bytes;
use metrics::{Counter, Histogram};
use muster_actors::context::ServerContext;
use muster_actors::heartbeat;
use muster_base::net::rate_limits::{AttemptOutcome, HeartbeatAttempt};
use muster_log::{Beat, RejectionKind};
use muster_pachyderm::enterprise_v2::LicenseRecord;
use muster_pachyderm::license_v2::{HeartbeatRequest, HeartbeatResponse};
use muster_replica::heartbeats::HeartbeatAck;
use muster_replica::{Call, CallError};
use muster_state::fleet::Cluster;
use muster_state::license::effective_expiry;
use muster_state::secret::cluster_secret_digest;
use muster_types::heartbeat_metadata;
use tonic::{Request, Response, Status};

use super::agent_heartbeat::AgentHeartbeat;
use crate::caller::client_release;
use crate::middleware::admission::RequestAdmission;

/// Admits a heartbeat, and returns the future that records it. An `async fn` would keep two copies
/// of the request for as long as the heartbeat waits for its log entry.
pub(super) fn start(
    admission: &RequestAdmission,
    request: Request<HeartbeatRequest>,
) -> Result<impl Future<Output = Result<Response<HeartbeatResponse>, Status>>, Status> {
    let server = admission.server;
    let (permit, call) = admission.admit(&request)?;
    let attempt = start_attempt(server, &call, &request.get_ref().id);
    let attempt = attempt.inspect_err(|_| {
        metrics::counter!("muster_heartbeats_total", "result" => "limited").increment(1);
    })?;

    // Pachyderm clusters send no report.
    let report = heartbeat_metadata::report(request.metadata());
    let release = report.as_ref().and_then(|_| client_release(request.metadata()));
    let mut beat = beat_of(request.into_inner());

    Ok(async move {
        let _permit = permit;
        let mut interval = None;
        if let Some(report) = report {
            let agent = AgentHeartbeat::read(report, &beat.id, &server.reader, call.deadline).await;
            let agent = agent.with_release(release);
            beat.report = agent.report;
            beat.set_agent(agent.kind);
            interval = Some(agent.interval);
        }

        let started = Instant::now();
        let recorded = heartbeat::record(server, beat, &call).await;
        let result = recorded.and_then(|HeartbeatAck { license }| {
            let activation_code = server.replica.code_cipher().decrypt(&license)?;
            // The expiry includes the grace period, because the cluster knows no other time.
            Ok(LicenseRecord { activation_code, expires: effective_expiry(&license) })
        });
        record_metrics(result.as_ref().err(), started);
        attempt.finish(attempt_outcome(result.as_ref().err()));

        let mut response = Response::new(HeartbeatResponse { license: Some(result?) });
        if let Some(interval) = interval {
            heartbeat_metadata::insert_interval(response.metadata_mut(), interval);
        }
        Ok(response)
    })
}

/// Checks the rate limits for wrong secrets of the cluster `id`.
///
/// After a restore, an agent keeps sending a secret that the group has lost, which uses up these limits.
/// That must not block the repair, so each new secret of the cluster starts with unused limits.
pub(super) fn start_attempt(
    server: &ServerContext,
    call: &Call,
    id: &str,
) -> Result<HeartbeatAttempt, Status> {
    let secrets = server.reader.with_local(|state| {
        if !state.quarantine().is_active() {
            return None;
        }
        state.fleet().get(id).map(Cluster::secret_digests)
    });
    let client = call.origin.client();
    match secrets {
        None => server.limits.check_heartbeat(client, id),
        Some(secrets) => server
            .limits
            .check_heartbeat(client, &format!("{id}/{}", hex::encode(secrets.concat()))),
    }
}

/// The heartbeat for the log, without a report.
fn beat_of(request: HeartbeatRequest) -> Beat {
    Beat {
        secret_digest: Bytes::from_owner(cluster_secret_digest(&request.id, &request.secret)),
        id: request.id,
        version: request.version,
        auth_enabled: request.auth_enabled,
        client_id: request.client_id,
        ..Beat::default()
    }
}

/// The outcome of a heartbeat for the rate limit on wrong secrets.
fn attempt_outcome(error: Option<&CallError>) -> AttemptOutcome {
    match error {
        None => AttemptOutcome::Accepted,
        Some(CallError::Rejected(no))
            if is_bad_secret(no.kind()) || no.kind() == RejectionKind::Quarantined =>
        {
            AttemptOutcome::Failed
        }
        Some(_) => AttemptOutcome::NotChecked,
    }
}

fn is_bad_secret(kind: RejectionKind) -> bool {
    matches!(kind, RejectionKind::IdOrSecretInvalid | RejectionKind::RegistrationEnded)
}

fn record_metrics(error: Option<&CallError>, started: Instant) {
    let result = match error {
        None => "ok",
        Some(CallError::Rejected(no)) if is_bad_secret(no.kind()) => "bad_secret",
        Some(CallError::Rejected(no)) if no.kind() == RejectionKind::Quarantined => "quarantined",
        Some(CallError::NotDone(_) | CallError::MayBeDone | CallError::Stale(_)) => "unavailable",
        Some(
            CallError::Rejected(_)
            | CallError::CodeInvalid(_)
            | CallError::LicenseServer(_)
            | CallError::CodeUndecryptable(_)
            | CallError::Encryption(_)
            | CallError::Owned(_)
            | CallError::UnexpectedReply,
        ) => "error",
    };
    if error.is_none() {
        OK_METRICS.get_or_init(|| heartbeat_metrics(result)).record(started);
    } else {
        heartbeat_metrics(result).record(started);
    }
}

/// The metrics of successful heartbeats, cached because nearly all are successful.
static OK_METRICS: OnceLock<HeartbeatMetrics> = OnceLock::new();

struct HeartbeatMetrics {
    count: Counter,
    duration: Histogram,
}

impl HeartbeatMetrics {
    fn record(&self, started: Instant) {
        self.count.increment(1);
        self.duration.record(started.elapsed().as_secs_f64());
    }
}

fn heartbeat_metrics(result: &'static str) -> HeartbeatMetrics {
    HeartbeatMetrics {
        count: metrics::counter!("muster_heartbeats_total", "result" => result),
        duration: metrics::histogram!("muster_heartbeat_duration_seconds", "result" => result),
    }
}
