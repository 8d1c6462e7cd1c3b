//! Logging to stderr, and the recorder for `/metrics`.

mod log_writer;
mod recent_lines;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::time::Duration;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use super::supervisor::TaskGuard;
pub use log_writer::LogGuard;
use log_writer::LogQueue;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

#[derive(Clone, Debug)]
pub struct LogOptions {
    pub format: LogFormat,
    /// A level, or levels by module.
    pub level: String,
}

impl LogOptions {
    /// Validates a value for `level`.
    pub fn validate_level(level: &str) -> Result<(), String> {
        // A single word that is not a level would be taken as a module name, and disable all other
        // logs.
        for word in level.split(',').map(str::trim).filter(|word| !word.contains(['=', '['])) {
            if word.parse::<LevelFilter>().is_err() {
                return Err(format!(
                    "{word:?} is not a level: use error, warn, info, debug, trace or off, or a \
                     level by module: muster=debug"
                ));
            }
        }
        EnvFilter::try_new(level).map(drop).map_err(|error| error.to_string())
    }
}

/// The target of log messages about a reload of the configuration, which appear at every level.
pub const RELOAD_TARGET: &str = "reload";

/// Histogram buckets for durations, in seconds.
const DURATION_BUCKETS: [f64; 14] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// Histogram buckets for sizes, in bytes.
const SIZE_BUCKETS: [f64; 8] =
    [256.0, 1024.0, 4096.0, 16384.0, 65536.0, 262_144.0, 1_048_576.0, 16_777_216.0];
/// Histogram buckets for batch sizes.
const COUNT_BUCKETS: [f64; 10] = [1.0, 2.0, 4.0, 8.0, 16.0, 64.0, 256.0, 1024.0, 4096.0, 16384.0];

#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The process already has a logger.
    #[error("cannot set up logging: {0}")]
    Log(String),
    /// The process already has a metrics recorder.
    #[error("cannot set up metrics: {0}")]
    Metrics(String),
}

/// Changes the level of the log, and reads its last lines. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogControl {
    filter: reload::Handle<EnvFilter, Registry>,
    lines: LogQueue,
}

impl LogControl {
    /// `level` as in [`LogOptions`].
    pub fn set_level(&self, level: &str) -> Result<(), TelemetryError> {
        self.filter.reload(filter(level)?).map_err(log_error)
    }

    /// The last lines, the oldest first.
    pub fn recent_lines(&self) -> String {
        self.lines.recent()
    }
}

/// Sends log events and panics to stderr until the guard is dropped. Once per process.
pub fn start_log(
    options: &LogOptions,
    guard: TaskGuard,
) -> Result<(LogGuard, LogControl), TelemetryError> {
    let (filter, handle) = reload::Layer::new(filter(&options.level)?);
    let lines = LogQueue::start(std::io::stderr(), guard).map_err(log_error)?;
    let log = tracing_subscriber::registry().with(filter);
    let layer = fmt::layer().with_writer(lines.clone());
    let started = match options.format {
        LogFormat::Text => log.with(layer.with_ansi(false)).try_init(),
        LogFormat::Json => log.with(layer.json().flatten_event(true)).try_init(),
    };
    started.map_err(log_error)?;
    std::panic::set_hook(Box::new(log_panic));
    Ok((LogGuard(lines.clone()), LogControl { filter: handle, lines }))
}

fn filter(level: &str) -> Result<EnvFilter, TelemetryError> {
    // The HTTP server logs the start of each of its threads. Without free file descriptors it logs
    // an error twice a second; the API's listener logs the same once a minute.
    let fixed = format!("actix_server=warn,actix_server::accept=off,{RELOAD_TARGET}=info");
    EnvFilter::try_new(format!("{fixed},{level}")).map_err(log_error)
}

fn log_error(error: impl std::fmt::Display) -> TelemetryError {
    TelemetryError::Log(error.to_string())
}

/// The default hook writes to stderr directly, which blocks while it is not read.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let trace = Backtrace::capture();
    let trace = (trace.status() == BacktraceStatus::Captured).then(|| trace.to_string());
    let thread = std::thread::current();
    tracing::error!(thread = thread.name(), trace, "{panic}");
}

/// Installs the metrics recorder. Once per process.
pub fn start_metrics() -> Result<PrometheusHandle, TelemetryError> {
    let recorder = builder()?.install_recorder().map_err(metrics_error)?;
    describe();
    start_counters();
    Ok(recorder)
}

/// Runs the recorder's upkeep, which limits its memory, and reports dropped log lines; never
/// returns.
pub fn maintain_metrics(
    recorder: PrometheusHandle,
    log: &LogGuard,
) -> impl Future<Output = ()> + use<> {
    let lines = log.0.clone();
    async move {
        let mut every = tokio::time::interval(Duration::from_secs(5));
        let mut reported = 0;
        loop {
            every.tick().await;
            recorder.run_upkeep();
            let dropped = lines.dropped();
            metrics::counter!("muster_log_lines_dropped_total").absolute(dropped);
            if dropped > reported {
                // If this line is dropped too, the next interval counts it.
                tracing::warn!(
                    lines = dropped - reported,
                    "log lines dropped: stderr is not being read"
                );
                reported = dropped;
            }
        }
    }
}

fn builder() -> Result<PrometheusBuilder, TelemetryError> {
    PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &DURATION_BUCKETS)
        .and_then(|it| it.set_buckets_for_metric(Matcher::Suffix("_bytes".into()), &SIZE_BUCKETS))
        .and_then(|it| it.set_buckets_for_metric(Matcher::Suffix("_size".into()), &COUNT_BUCKETS))
        .map_err(metrics_error)
}

#[expect(clippy::needless_pass_by_value, reason = "used with map_err")]
fn metrics_error(error: metrics_exporter_prometheus::BuildError) -> TelemetryError {
    TelemetryError::Metrics(error.to_string())
}

/// Starts counters of rare events at zero. Prometheus sees no increase in the first value of a
/// series, so alerts would miss the first event.
fn start_counters() {
    use metrics::counter;
    for result in ["ok", "bad_secret", "unavailable", "error"] {
        counter!("muster_heartbeats_total", "result" => result).increment(0);
    }
    for listener in ["api", "peer"] {
        let labels = [("listener", listener), ("result", "failed")];
        counter!("muster_tls_reloads_total", &labels).increment(0);
    }
    for listener in ["api", "login", "identity", "ops", "peer"] {
        for limit in ["listener", "address"] {
            let labels = [("listener", listener), ("limit", limit)];
            counter!("muster_connections_refused_total", &labels).increment(0);
        }
    }
    for sink in ["log", "file"] {
        counter!("muster_audit_dropped_total", "sink" => sink).increment(0);
    }
    counter!("muster_raft_leader_changes_total").increment(0);
    counter!("muster_config_reloads_total", "result" => "failed").increment(0);
}

/// Sets the descriptions of this crate's metrics.
fn describe() {
    describe_group();
    describe_fleet();
    describe_id_conflicts();
    describe_api();
    describe_audit();
    describe_notifications();
    describe_backups();
}

fn describe_backups() {
    use metrics::{describe_counter, describe_gauge};
    describe_counter!("muster_backups_total", "Scheduled backups written by this replica");
    describe_counter!("muster_backup_failures_total", "Failed attempts, by operation");
    describe_gauge!(
        "muster_backup_due_timestamp_seconds",
        "Scheduled time of the first backup that this replica has not verified"
    );
    describe_gauge!(
        "muster_backup_last_success_timestamp_seconds",
        "When the newest backup that this replica has verified was written"
    );
    describe_gauge!("muster_backup_size_bytes", "Size of the newest verified backup");
    describe_gauge!("muster_backup_duration_seconds", "Time to write and verify the last backup");
}

fn describe_group() {
    use metrics::{describe_counter, describe_gauge};
    describe_gauge!("muster_build_info", "Always 1; the label has the version");
    describe_counter!("muster_config_reloads_total", "Reloads of the configuration, by result");
    describe_counter!("muster_task_restarts_total", "Restarts after a panic, by task");
    describe_gauge!("muster_config_restart_needed", "Changed settings that need a restart");
    describe_gauge!("muster_replica_problem", "1 for each problem that this replica has");
    describe_gauge!("muster_state_objects", "Objects in the replicated state, by kind");
    describe_gauge!("muster_raft_is_leader", "Whether this replica is the leader (1 or 0)");
    describe_gauge!("muster_raft_has_leader", "Whether this replica knows a leader (1 or 0)");
    describe_gauge!("muster_raft_term", "The current Raft term");
    describe_gauge!("muster_raft_commit_index", "The index of the last committed log entry");
    describe_gauge!("muster_raft_applied_index", "The index of the last applied log entry");
    describe_gauge!("muster_raft_last_log_index", "The index of the last log entry");
    describe_gauge!("muster_raft_log_size_bytes", "The size of the log on disk");
    describe_gauge!("muster_disk_free_bytes", "Free disk space of the data folder");
    describe_gauge!("muster_disk_total_bytes", "Size of the data folder's disk");
    describe_gauge!(
        "muster_clock_skew_seconds",
        "Seconds by which this machine's clock is behind the group's time"
    );
    describe_gauge!(
        "muster_raft_failure_tolerance",
        "Voters that can fail without losing the quorum; leader only"
    );
    describe_gauge!("muster_raft_members", "Members of the group, by role and state");
    describe_gauge!(
        "muster_raft_peer_lag_entries",
        "Log entries that a peer is behind; leader only"
    );
    describe_gauge!(
        "muster_raft_peer_last_contact_seconds",
        "Time since the last message from a peer; leader only"
    );
    describe_counter!("muster_raft_leader_changes_total", "Leader changes seen by this replica");
    describe_counter!("muster_leaderless_seconds_total", "Time without a known leader");
    describe_gauge!(
        "muster_bootstrap_missing_peers",
        "Initial replicas that the first start still waits for"
    );
    describe_peers();
    describe_log();
}

fn describe_peers() {
    use metrics::describe_counter;
    describe_counter!(
        "muster_peer_refusals_total",
        "Rejected connections between replicas, by side and reason"
    );
    describe_counter!(
        "muster_peer_bad_frames_total",
        "Connections to the peer port that were closed after invalid data"
    );
    describe_counter!("muster_peer_sent_bytes_total", "Bytes sent to peers, by lane");
    describe_counter!("muster_peer_traffic_bytes_total", "Bytes of messages sent to each peer");
    describe_counter!(
        "muster_peer_uncompressed_bytes_total",
        "Bytes of messages to each peer before compression"
    );
    metrics::describe_gauge!("muster_peer_round_trip_seconds", "Round-trip time to each peer");
    metrics::describe_gauge!("muster_raft_election_timeout_seconds", "The election timeout in use");
    describe_counter!(
        "muster_peer_queue_full_total",
        "Messages not sent because the peer is too slow, by lane"
    );
    describe_counter!(
        "muster_raft_messages_dropped_total",
        "Received messages dropped because this replica is too slow"
    );
}

fn describe_log() {
    use metrics::{describe_counter, describe_gauge, describe_histogram};
    describe_counter!(
        "muster_raft_proposals_total",
        "Proposals of this replica, by kind and result"
    );
    describe_histogram!("muster_raft_propose_duration_seconds", "Time from proposal to reply");
    describe_histogram!(
        "muster_raft_read_index_duration_seconds",
        "Time to confirm a linearizable read"
    );
    describe_histogram!("muster_raft_fsync_duration_seconds", "Write-ahead log fsync duration");
    describe_histogram!("muster_raft_apply_duration_seconds", "Time to apply a batch of entries");
    describe_counter!("muster_raft_snapshots_total", "Snapshots, by direction and result");
    describe_histogram!("muster_raft_snapshot_duration_seconds", "Time to write a snapshot");
    describe_gauge!("muster_raft_snapshot_size_bytes", "Size of the last snapshot written");
}

fn describe_id_conflicts() {
    metrics::describe_counter!(
        "muster_id_conflicts_total",
        "Attempts to register a cluster or OIDC client with the ID of another one, by kind"
    );
    // Alerts detect an increase only if the series existed before.
    for kind in ["cluster", "client"] {
        metrics::counter!("muster_id_conflicts_total", "kind" => kind).absolute(0);
    }
}

fn describe_fleet() {
    use metrics::{describe_counter, describe_gauge, describe_histogram};
    describe_gauge!("muster_clusters", "Registered clusters, by state, region and tier");
    describe_gauge!(
        "muster_clusters_alerted",
        "Clusters with a problem that is notified, by state, region and tier"
    );
    describe_gauge!(
        "muster_clusters_overlay",
        "Clusters in maintenance, muted, flapping, with a suppressed problem or a rejected secret"
    );
    describe_counter!(
        "muster_cluster_transitions_total",
        "Changes of the state of clusters, by previous and new state"
    );
    describe_gauge!("muster_region_disrupted", "1 while most clusters of the region have problems");
    describe_gauge!("muster_fleet_disrupted", "1 while all regions are disrupted");
    describe_gauge!("muster_fleet_events", "Sequence number of the newest event of the fleet");
    describe_gauge!(
        "muster_cluster_heartbeat_age_clusters",
        "Clusters by age of their last heartbeat and region; bracket: the maximum age in seconds"
    );
    describe_gauge!(
        "muster_cluster_versions",
        "Registered clusters by version: the 20 most frequent, all others as `other`"
    );
    describe_gauge!("muster_restore_quarantined", "1 until a restore is confirmed");
    describe_gauge!(
        "muster_restore_unknown_clusters",
        "Unknown clusters that have sent heartbeats since the restore"
    );
    describe_gauge!("muster_license_state", "1 for the current license state, 0 for the others");
    describe_gauge!(
        "muster_license_code_closed",
        "1 while this replica has no key that decrypts the activation code of the license"
    );
    describe_gauge!(
        "muster_license_expiry_timestamp_seconds",
        "Expiry time of the license; 0 without a license"
    );
    describe_gauge!(
        "muster_license_end_timestamp_seconds",
        "End of the license's grace period; 0 without a license"
    );
    describe_counter!("muster_heartbeats_total", "Heartbeats from clusters, by result");
    describe_histogram!("muster_heartbeat_duration_seconds", "Time to process a heartbeat");
    describe_histogram!("muster_heartbeat_batch_size", "Heartbeats per log entry");
    describe_histogram!(
        "muster_heartbeat_batch_wait_seconds",
        "Time that the first heartbeat of a batch waited before it was proposed"
    );
    describe_counter!("muster_expired_tokens_forgotten_total", "Expired tokens deleted");
    describe_counter!("muster_revoked_tokens_forgotten_total", "Revoked tokens deleted");
}

fn describe_api() {
    use metrics::{describe_counter, describe_gauge, describe_histogram};
    describe_gauge!("muster_connections", "Open connections, by listener");
    describe_counter!(
        "muster_connections_refused_total",
        "Connections rejected at a connection limit, by listener and limit"
    );
    describe_counter!(
        "muster_log_lines_dropped_total",
        "Log lines dropped because stderr was not read"
    );
    describe_counter!("muster_tls_handshakes_total", "TLS handshakes, by listener and result");
    describe_counter!("muster_tls_reloads_total", "Certificate reloads, by listener and result");
    describe_gauge!(
        "muster_tls_certificate_expiry_timestamp_seconds",
        "Expiry time of the certificate in use, by listener"
    );
    describe_counter!("muster_grpc_requests_total", "gRPC requests, by service, method and code");
    describe_histogram!("muster_grpc_request_duration_seconds", "gRPC request duration");
    describe_counter!(
        "muster_rate_limited_total",
        "Requests rejected by concurrency or rate limits, by lane"
    );
    describe_counter!(
        "muster_login_callbacks_total",
        "Returns from an external identity provider, by outcome"
    );
    describe_counter!(
        "muster_provider_logins_total",
        "Logins at the built-in identity provider, by outcome"
    );
}

fn describe_audit() {
    use metrics::{describe_counter, describe_gauge};
    describe_counter!("muster_audit_records_total", "Audit records written, by sink");
    describe_counter!(
        "muster_audit_dropped_total",
        "Calls missing from the audit log or its file, by sink"
    );
    describe_counter!("muster_audit_failures_total", "Failed writes to the audit file");
    describe_gauge!("muster_audit_lag_records", "Audit records not yet written to the file");
    describe_gauge!(
        "muster_audit_lag_seconds",
        "Age of the oldest record not yet written to the file"
    );
    describe_gauge!("muster_audit_records", "Audit records stored in the group");
    describe_gauge!("muster_audit_last_sequence", "Sequence number of the newest audit record");
}

fn describe_notifications() {
    use metrics::{describe_counter, describe_gauge};
    describe_counter!(
        "muster_notifications_total",
        "Requests to receivers of notifications, by kind of receiver and result; leader only"
    );
    describe_gauge!(
        "muster_notification_queue",
        "Events that are not delivered to webhooks yet, including failed deliveries"
    );
}

/// A count as the value of a gauge.
#[expect(
    clippy::as_conversions,
    clippy::cast_precision_loss,
    reason = "gauges do not need full precision"
)]
pub fn to_f64(value: u64) -> f64 {
    value as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_log_levels_are_rejected() {
        for good in ["info", "WARN", "off", "info,muster=debug", "muster::api=trace"] {
            LogOptions::validate_level(good).unwrap();
        }
        for bad in ["verbose", "info,muster", "muster=loud"] {
            LogOptions::validate_level(bad).unwrap_err();
        }
    }

    #[test]
    fn durations_are_recorded_as_histograms() {
        let recorder = builder().unwrap().build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            metrics::histogram!("muster_heartbeat_duration_seconds").record(0.003);
            metrics::histogram!("muster_heartbeat_batch_size").record(3.0);
        });
        let text = handle.render();
        assert!(
            text.contains("muster_heartbeat_duration_seconds_bucket{le=\"0.005\"} 1"),
            "{text}"
        );
        assert!(!text.contains("summary"), "{text}");
    }
}
