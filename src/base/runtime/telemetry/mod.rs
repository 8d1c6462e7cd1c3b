//! Logging to stderr, and the recorder for `/metrics`.

mod aliases;
mod log_writer;
mod metric_table;
mod recent_lines;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::time::Duration;

pub use log_writer::LogGuard;
use log_writer::LogQueue;
pub use metric_table::{METRICS, Metric, MetricKind};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry, fmt, reload};

use super::clock::{Clock as _, SystemClock};

use super::supervisor::TaskGuard;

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
        for word in level.split(',').map(str::trim).filter(|word| !word.contains('=')) {
            if word.parse::<LevelFilter>().is_err() {
                return Err(format!(
                    "{word:?} is not a level: use error, warn, info, debug, trace or off, or a \
                     level by module: muster=debug"
                ));
            }
        }
        targets(level).map(drop).map_err(|error| error.to_string())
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
    filter: reload::Handle<Targets, Registry>,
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
    if is_stderr_the_journal() {
        lines.add_priorities();
    }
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

/// A child of a service inherits the variable, also if its output goes elsewhere.
#[expect(clippy::disallowed_methods, reason = "systemd sets it, and it is no setting")]
fn is_stderr_the_journal() -> bool {
    use std::os::fd::AsFd as _;
    use std::os::unix::fs::MetadataExt as _;

    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    let stderr = std::io::stderr().as_fd().try_clone_to_owned().map(std::fs::File::from);
    let stderr = stderr.and_then(|file| file.metadata());
    stderr.is_ok_and(|stderr| journal == format!("{}:{}", stderr.dev(), stderr.ino()))
}

fn filter(level: &str) -> Result<Targets, TelemetryError> {
    // The HTTP server logs the start of each of its threads. Without free file descriptors it logs
    // an error twice a second; the API's listener logs the same once a minute.
    let fixed = format!("actix_server=warn,actix_server::accept=off,{RELOAD_TARGET}=info");
    targets(&format!("{fixed},{}", aliases::resolve(level))).map_err(log_error)
}

fn targets(text: &str) -> Result<Targets, ParseError> {
    let directives = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    directives.collect::<Vec<_>>().join(",").parse()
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
    metric_table::describe();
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
    for kind in ["cluster", "client"] {
        counter!("muster_id_conflicts_total", "kind" => kind).increment(0);
    }
    counter!("muster_raft_leader_changes_total").increment(0);
    metrics::gauge!("muster_start_timestamp_seconds")
        .set(Duration::from_micros(SystemClock.now().0));
    counter!("muster_config_reloads_total", "result" => "failed").increment(0);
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
