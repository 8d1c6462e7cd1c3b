//! Sends heartbeats to the license server.

use std::time::Duration;

use muster_base::net::dial::{DIAL_TIMEOUT, MESSAGE_BYTES_MAX};
use muster_base::net::error_reason::ErrorReason;
use muster_base::secrets::entropy;
use muster_pachyderm::enterprise_v2::LicenseRecord;
use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_system::saturating_cast;
use muster_types::heartbeat_metadata;
use tokio::time::Instant;
use tonic::{Request, Status};

use super::enterprise_state::{EnterpriseState, HeartbeatOutcome};
use super::record::LicenseServerCredentials;
use super::report::HeartbeatContent;
use super::server_dialer::ServerDialer;

/// The timeout for a heartbeat, including the connection and the probes.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(80);

/// The average delay after a failed heartbeat.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The interval if neither the operator nor the license server sets one. Pachyderm uses the same.
const INTERVAL_DEFAULT: Duration = Duration::from_hours(1);

/// The shortest time between heartbeats.
pub const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The longest interval that a license server can expect: 30 days.
pub(super) const INTERVAL_MAX: Duration = Duration::from_hours(30 * 24);

/// The response to an accepted heartbeat.
#[derive(Debug)]
pub(super) struct AcceptedHeartbeat {
    pub(super) license: Option<LicenseRecord>,
    /// The interval that the license server recommends; `None` if that server is not Muster.
    pub(super) interval: Option<Duration>,
}

/// Sends a heartbeat over a new connection. The content is awaited only once that is open: Muster is
/// the issuer of most clusters, so a probe during its outage would blame the cluster.
pub(super) async fn send(
    credentials: &LicenseServerCredentials,
    content: impl Future<Output = HeartbeatContent>,
    dialer: &ServerDialer,
    dial_timeout: Duration,
) -> Result<AcceptedHeartbeat, Status> {
    let attempt = async {
        let channel = dialer.connect(&credentials.license_server, dial_timeout).await?;
        let request = heartbeat_request(credentials, content.await);
        let mut client = ApiClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let response = client.heartbeat(request).await?;

        let interval = heartbeat_metadata::interval(response.metadata())
            .map(|interval| interval.clamp(INTERVAL_MIN, INTERVAL_MAX));
        Ok(AcceptedHeartbeat { license: response.into_inner().license, interval })
    };

    tokio::time::timeout(HEARTBEAT_TIMEOUT, attempt).await.unwrap_or_else(|_| {
        Err(Status::deadline_exceeded("the license server did not respond in time"))
    })
}

/// Pachyderm's message has no field for the agent's report, so the report is sent as metadata.
fn heartbeat_request(
    credentials: &LicenseServerCredentials,
    content: HeartbeatContent,
) -> Request<HeartbeatRequest> {
    let HeartbeatContent { version, auth_enabled, report } = content;
    let mut request = Request::new(HeartbeatRequest {
        id: credentials.id.clone(),
        secret: credentials.secret.clone(),
        version,
        auth_enabled,
        client_id: String::new(),
    });
    heartbeat_metadata::insert_report(request.metadata_mut(), &report);
    request
}

/// Sends a heartbeat at the start, after each activation, and then regularly. A failed heartbeat is
/// repeated sooner. A `configured` interval overrides the license server's recommendation.
pub(super) async fn send_heartbeats(
    enterprise_state: &EnterpriseState,
    configured: Option<Duration>,
) {
    let mut interval = configured.unwrap_or(INTERVAL_DEFAULT);
    loop {
        let started = Instant::now();
        let pause = match enterprise_state.send_heartbeat(DIAL_TIMEOUT).await {
            Ok(HeartbeatOutcome::NotActivated) => None,
            Ok(HeartbeatOutcome::Accepted(recommended)) => {
                interval = configured.or(recommended).unwrap_or(INTERVAL_DEFAULT);
                // Slow probes must not make the next heartbeat late.
                let pause =
                    with_jitter(interval, random_fraction()).saturating_sub(started.elapsed());
                Some(pause.max(interval / 2))
            }
            Ok(HeartbeatOutcome::Rejected) => Some(with_jitter(interval, random_fraction())),
            // Retries would use up the rate limits that the repair needs.
            Ok(HeartbeatOutcome::Failed(status))
                if ErrorReason::of(&status) == Some(ErrorReason::SecretUnknown) =>
            {
                Some(with_jitter(interval, random_fraction()))
            }
            // `Err` means that the response could not be saved.
            Ok(HeartbeatOutcome::Failed(_)) | Err(_) => {
                Some(retry_delay(interval, random_fraction()))
            }
        };

        tokio::select! {
            () = wait(pause) => {}
            () = enterprise_state.license_server_changed.notified() => {}
        }
    }
}

/// Waits forever if there is no `pause`.
async fn wait(pause: Option<Duration>) {
    match pause {
        None => std::future::pending().await,
        Some(pause) => tokio::time::sleep(pause).await,
    }
}

/// A random number from 0 to 1.
fn random_fraction() -> f64 {
    // An `f64` cannot hold all 64 bits exactly.
    let upper_bits = saturating_cast::<u32>(entropy::seed() >> 32);
    f64::from(upper_bits) / f64::from(u32::MAX)
}

/// Shortens a delay at random, to spread the retries of agents that have failed together.
pub(super) fn shorten_by_up_to_half(delay: Duration) -> Duration {
    delay.mul_f64(0.5 + random_fraction() / 2.0)
}

/// Shortens the interval by up to a seventh, to spread the heartbeats of clusters that started
/// together. `fraction` is a random number from 0 to 1.
fn with_jitter(interval: Duration, fraction: f64) -> Duration {
    interval.mul_f64(1.0 - fraction / 7.0)
}

/// Half to one and a half times [`RETRY_DELAY`], but at most `interval`.
fn retry_delay(interval: Duration, fraction: f64) -> Duration {
    RETRY_DELAY.mul_f64(0.5 + fraction).min(interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_only_shortens_the_interval() {
        let hour = Duration::from_hours(1);
        assert_eq!(with_jitter(hour, 0.0), hour);
        assert!(with_jitter(hour, 1.0) > hour.mul_f64(0.857));
    }

    #[test]
    fn failed_heartbeats_are_retried_within_the_interval() {
        let hour = Duration::from_hours(1);
        assert_eq!(retry_delay(hour, 0.0), Duration::from_secs(15));
        assert_eq!(retry_delay(hour, 1.0), Duration::from_secs(45));
        assert_eq!(retry_delay(Duration::from_secs(1), 1.0), Duration::from_secs(1));
        assert!((0.0..=1.0).contains(&random_fraction()));
    }
}
