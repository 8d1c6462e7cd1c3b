//! Benchmark of a fleet that reconnects at once. The load is open-loop: each cluster starts at its
//! planned time, however slow the servers are, and its latency counts from that time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use muster_base::net::address::Address;
use muster_base::net::bench_connection::{Connection, Dialer};
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_cli::license_authority::parse_time;
use muster_cli::output;
use muster_cli::output::Failure;
use muster_system::saturating_cast;
use serde::Serialize;
use time::OffsetDateTime;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::heartbeat::BenchClusters;
use super::load::Measurement;
use super::session::read_token;
use super::targets::Targets;
use super::{format_latency, millis};

/// pachd waits this long for the connection, and [`HEARTBEAT_TIMEOUT`] in total.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(1);

/// For the standard streams, the runtime and name lookups.
const OTHER_FILES: u32 = 64;

/// The first and the last local port of outgoing connections, on Linux.
const PORT_RANGE_FILE: &str = "/proc/sys/net/ipv4/ip_local_port_range";

/// Measure how a fleet reconnects after a network outage: register clusters, which are not deleted.
/// Then each opens its own connection, with a full TLS handshake, sends a heartbeat and keeps the
/// connection. Fails if a heartbeat fails. The servers need a license.
#[derive(Debug, Args)]
pub(crate) struct Reconnect {
    /// Number of clusters, distributed over the targets.
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    clusters: u32,
    /// Time in which the clusters connect at even intervals, in seconds; 0 for all at once.
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=86_400))]
    seconds: u32,
    /// Time for which the connections stay open after the last heartbeat, in seconds.
    #[arg(long, value_name = "S", default_value_t = 5)]
    hold: u32,
    /// Time of the first connection, such as 2030-12-31T23:59:59Z, so that several processes or
    /// machines start together. Default: after the registration.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    start_at: Option<OffsetDateTime>,
    /// Number of threads of the clients. They compete with servers on the same machine.
    #[arg(long, value_name = "T", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) threads: u16,
    #[command(flatten)]
    targets: Targets,
    /// File with a token that has clusterAdmin, if the servers have auth.
    #[arg(long, env = "MUSTER_BENCH_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Print one line of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct ReportJson<'a> {
    what: &'static str,
    clusters: u32,
    seconds: u32,
    done: u64,
    rate: f64,
    open: u64,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    max_ms: f64,
    errors: u64,
    errors_by_cause: &'a BTreeMap<String, u64>,
}

impl Reconnect {
    /// `files` is this process's limit of open files.
    pub(super) async fn run(&self, files: usize) -> Result<(), Failure> {
        check_files(self.clusters, files)?;
        if let Ok(range) = muster_text::read(Path::new(PORT_RANGE_FILE)) {
            check_ports(self.clusters, &self.targets.resolve().await, &range)?;
        }

        let count = self.targets.addresses.len();
        let fleet = BenchClusters::new(self.token_file.as_deref().map(read_token).transpose()?);
        fleet.register(&self.targets.channels(count).await?, self.clusters.into()).await?;
        let dialers = self.targets.dialers().await?;
        sleep(self.time_until_start()?).await;

        let (measured, connections) = self.connect_all(&fleet, &dialers).await?;
        output::write_stderr_line(&format!("holding {} connections", connections.len()));
        sleep(Duration::from_secs(self.hold.into())).await;
        let mut open = 0;
        for connection in &connections {
            open += u64::from(connection.is_open().await);
        }
        self.report(&measured, open)
    }

    fn time_until_start(&self) -> Result<Duration, Failure> {
        let Some(start) = self.start_at else { return Ok(Duration::ZERO) };
        let micros = start.unix_timestamp_nanos() / 1000 - i128::from(SystemClock.now().0);
        u64::try_from(micros).map(Duration::from_micros).map_err(|_| {
            Failure::new(
                "the time of --start-at has passed before all clusters were registered: set a \
                 later time",
            )
            .hint("choose a later time")
        })
    }

    /// Also returns the connections of the successful heartbeats.
    async fn connect_all(
        &self,
        fleet: &BenchClusters,
        dialers: &[Dialer],
    ) -> Result<(Measurement, Vec<Connection>), Failure> {
        let started = Instant::now();
        let window = Duration::from_secs(self.seconds.into());
        let mut running = JoinSet::new();
        for (number, dialer) in (0..self.clusters).zip(dialers.iter().cycle()) {
            let planned = started + window * number / self.clusters;
            sleep_until(planned).await;
            running.spawn(reconnect(dialer.clone(), fleet.clone(), number, planned));
        }

        let mut measured = Measurement::empty();
        let mut connections = Vec::new();
        while let Some(ended) = running.join_next().await {
            match ended.map_err(|error| Failure::new("a client failed").caused_by(&error))? {
                Ok((latency, connection)) => {
                    let micros = saturating_cast(latency.as_micros());
                    measured.latencies.saturating_record(micros);
                    connections.push(connection);
                }
                Err(cause) => *measured.errors.entry(cause).or_default() += 1,
            }
        }
        measured.window = started.elapsed();
        Ok((measured, connections))
    }

    /// `open` connections were left at the end.
    fn report(&self, measured: &Measurement, open: u64) -> Result<(), Failure> {
        let Reconnect { clusters, seconds, .. } = self;
        let done = measured.latencies.len();
        let errors = measured.errors.values().sum::<u64>();
        let latencies = [0.5, 0.99, 0.999, 1.0].map(|share| measured.quantile(share));

        let text = if self.json {
            let [p50, p99, p999, max] = latencies.map(millis);
            let report = ReportJson {
                what: "reconnect",
                clusters: *clusters,
                seconds: *seconds,
                done,
                rate: measured.rate(),
                open,
                p50_ms: p50,
                p99_ms: p99,
                p999_ms: p999,
                max_ms: max,
                errors,
                errors_by_cause: &measured.errors,
            };
            format!("{}\n", output::to_json(report))
        } else {
            let [p50, p99, p999, max] = latencies.map(format_latency);
            let causes = measured.errors.iter().map(|(cause, count)| format!("{count:<9}{cause}"));
            format!(
                "reconnect: {clusters} clusters in {seconds} s\n\
                 DONE     OPEN     P50      P99      P99.9    MAX      ERRORS\n\
                 {done:<9}{open:<9}{p50:<9}{p99:<9}{p999:<9}{max:<9}{errors}\n{}",
                output::lines(causes)
            )
        };

        output::data(&text)?;
        if errors > 0 {
            return Err(Failure::new(format!("{errors} of {clusters} heartbeats failed")));
        }
        Ok(())
    }
}

/// Returns the latency of the connection and the heartbeat together. The cause of a failure has no
/// text of the server, which may differ for each cluster.
async fn reconnect(
    dialer: Dialer,
    fleet: BenchClusters,
    number: u32,
    planned: Instant,
) -> Result<(Duration, Connection), String> {
    let connection = timeout_at(planned + CONNECTION_TIMEOUT, dialer.open())
        .await
        .map_err(|_| "connection timed out".to_owned())?
        .map_err(|error| format!("connection failed: {error}"))?;
    timeout_at(planned + HEARTBEAT_TIMEOUT, fleet.heartbeat(&connection, number.into()))
        .await
        .map_err(|_| "heartbeat timed out".to_owned())?
        .map_err(|status| format!("heartbeat failed: {:?}", status.code()))?;
    Ok((planned.elapsed(), connection))
}

fn check_files(clusters: u32, limit: usize) -> Result<(), Failure> {
    let needed = clusters + OTHER_FILES;
    if u32::try_from(limit).is_ok_and(|limit| limit < needed) {
        let what =
            format!("{clusters} clusters need {needed} open files, but the limit is {limit}");
        return Err(Failure::new(what).hint(
            "raise the hard limit (ulimit -Hn), or divide the clusters among several processes \
             with the same --start-at",
        ));
    }
    Ok(())
}

/// Each connection to one address needs another local port. `range` is from [`PORT_RANGE_FILE`].
fn check_ports(clusters: u32, targets: &[Address], range: &str) -> Result<(), Failure> {
    let bounds: Vec<u32> = range.split_whitespace().filter_map(|it| it.parse().ok()).collect();
    let &[first, last] = bounds.as_slice() else { return Ok(()) };
    if !targets.iter().any(|target| matches!(target, Address::Tcp { .. })) {
        return Ok(());
    }

    let distinct = targets.iter().collect::<BTreeSet<_>>().len();
    let needed = clusters.div_ceil(saturating_cast(distinct));
    let ports = (last + 1).saturating_sub(first);
    if needed > ports {
        let what = format!("each target needs {needed} local ports, but there are only {ports}");
        return Err(Failure::new(what).hint(
            "widen net.ipv4.ip_local_port_range, add targets, or divide the clusters among \
             several machines with the same --start-at",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_needs_a_file() {
        assert!(check_files(20_000, 20_064).is_ok());
        assert!(check_files(20_000, usize::MAX).is_ok());
        let failure = check_files(20_000, 20_063).unwrap_err();
        assert_eq!(failure.text(), "20000 clusters need 20064 open files, but the limit is 20063");
    }

    #[test]
    fn each_connection_to_a_target_needs_a_port() {
        let check = |clusters, targets: &[&str]| {
            let targets: Vec<Address> = targets.iter().map(|it| it.parse().unwrap()).collect();
            check_ports(clusters, &targets, "1000\t1099\n").map_err(|it| it.text().to_owned())
        };
        let too_few = Err("each target needs 101 local ports, but there are only 100".to_owned());
        assert_eq!(check(100, &["a:1"]), Ok(()));
        assert_eq!(check(101, &["a:1"]), too_few);
        assert_eq!(check(101, &["a:1", "a:1"]), too_few);
        assert_eq!(check(200, &["a:1", "a:2"]), Ok(()));
        assert_eq!(check(201, &["a:1", "a:2"]), too_few);
        assert_eq!(check(101, &["unix:///run/muster"]), Ok(()));
    }
}
