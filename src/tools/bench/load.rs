//! Closed-loop load: each client sends its next request after the response to the previous one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use hdrhistogram::Histogram;
use muster_base::net::bench_connection::Connection;
use muster_cli::output::Failure;
use muster_system::saturating_cast;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::targets::Targets;

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after an error, to limit the rate of failing requests.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, Args)]
pub(super) struct Load {
    /// Number of concurrent clients, with one request each.
    #[arg(long, value_name = "C", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) clients: u32,
    /// Number of connections that the clients share, distributed over the targets.
    #[arg(long, value_name = "K", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(super) connections: u32,
    /// Number of threads of the clients. They compete with servers on the same machine.
    #[arg(long, value_name = "T", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) threads: u16,
    /// Duration of the measurement in seconds.
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) seconds: u32,
    /// Duration of the load before the measurement, in seconds.
    #[arg(long, value_name = "S", default_value_t = 1)]
    pub(super) warm_up: u32,
    #[command(flatten)]
    pub(super) targets: Targets,
    /// Print one line of JSON.
    #[arg(long)]
    pub(super) json: bool,
}

pub(super) struct Measurement {
    pub(super) window: Duration,
    /// In microseconds.
    pub(super) latencies: Histogram<u64>,
    /// Failed requests by status code; they are not in `latencies`.
    pub(super) errors: BTreeMap<String, u64>,
    /// The longest time without a successful response to any client.
    pub(super) longest_outage: Duration,
}

/// Tracks the longest time without a successful response, in microseconds.
struct GapTracker {
    start: Instant,
    last: AtomicU64,
    longest: AtomicU64,
}

impl GapTracker {
    fn new(start: Instant) -> GapTracker {
        GapTracker { start, last: AtomicU64::new(0), longest: AtomicU64::new(0) }
    }

    fn record_response(&self, at: Instant) {
        let now = at.saturating_duration_since(self.start).as_micros();
        let now = saturating_cast::<u64>(now);
        let last = self.last.fetch_max(now, Ordering::Relaxed);
        self.longest.fetch_max(now.saturating_sub(last), Ordering::Relaxed);
    }

    /// Includes the time from the last response to the end of the measurement.
    fn longest(&self, end: Instant) -> Duration {
        self.record_response(end);
        Duration::from_micros(self.longest.load(Ordering::Relaxed))
    }
}

impl Load {
    /// Opens connections for requests that are not measured.
    pub(super) async fn connect(&self) -> Result<Vec<Channel>, Failure> {
        self.targets.channels(self.connection_count()).await
    }

    /// Opens connections for the measured requests.
    pub(super) async fn connections_to_measure(&self) -> Result<Vec<Connection>, Failure> {
        self.targets.connections(self.connection_count()).await
    }

    /// At least one for each target.
    pub(super) fn connection_count(&self) -> usize {
        let wanted = saturating_cast::<usize>(self.connections.min(self.clients));
        wanted.max(self.targets.addresses.len())
    }

    /// Like [`Load::run`], but ends early when `work` completes.
    pub(super) async fn run_while<C, T>(
        &self,
        client: impl FnMut() -> C,
        work: impl Future<Output = T>,
    ) -> (Measurement, T)
    where
        C: LoadClient + Send + 'static,
    {
        let is_done = Arc::new(AtomicBool::new(false));
        let work = async {
            // Starts after the warm-up.
            tokio::time::sleep(Duration::from_secs(self.warm_up.into())).await;
            let started = Instant::now();
            let output = work.await;
            is_done.store(true, Ordering::Relaxed);
            (started.elapsed(), output)
        };
        let (mut measured, (elapsed, output)) =
            tokio::join!(self.run_until(client, Arc::clone(&is_done)), work);
        measured.window = measured.window.min(elapsed);
        (measured, output)
    }

    /// Runs the load. `client` creates one client.
    pub(super) async fn run<C>(&self, client: impl FnMut() -> C) -> Measurement
    where
        C: LoadClient + Send + 'static,
    {
        self.run_until(client, Arc::default()).await
    }

    async fn run_until<C>(
        &self,
        mut client: impl FnMut() -> C,
        is_done: Arc<AtomicBool>,
    ) -> Measurement
    where
        C: LoadClient + Send + 'static,
    {
        let window = Duration::from_secs(self.seconds.into());
        let window_start = Instant::now() + Duration::from_secs(self.warm_up.into());
        let window_end = window_start + window;
        let gaps = Arc::new(GapTracker::new(window_start));

        let mut running = JoinSet::new();
        for first in 0..self.clients {
            let numbers = (first.into()..).step_by(saturating_cast::<usize>(self.clients));
            let is_done = Arc::clone(&is_done);
            let gaps = Arc::clone(&gaps);
            running.spawn(run_client(client(), numbers, window_start, window_end, is_done, gaps));
        }

        let mut measured = Measurement::empty();
        measured.window = window;
        while let Some(ended) = running.join_next().await {
            let Ok((latencies, errors)) = ended else { continue };
            measured.latencies += latencies;
            for (code, count) in errors {
                *measured.errors.entry(format!("{code:?}")).or_default() += count;
            }
        }
        measured.longest_outage = gaps.longest(Instant::now().min(window_end));
        measured
    }
}

impl Measurement {
    pub(super) fn empty() -> Measurement {
        let window = Duration::ZERO;
        let longest_outage = Duration::ZERO;
        Measurement { window, latencies: histogram(), errors: BTreeMap::new(), longest_outage }
    }

    pub(super) fn add(&mut self, other: Measurement) {
        self.window += other.window;
        self.latencies += other.latencies;
        self.longest_outage = self.longest_outage.max(other.longest_outage);
        for (code, count) in other.errors {
            *self.errors.entry(code).or_default() += count;
        }
    }

    /// The latency that this share of the requests did not exceed.
    pub(super) fn quantile(&self, share: f64) -> Duration {
        Duration::from_micros(self.latencies.value_at_quantile(share))
    }

    /// Successful requests per second.
    #[expect(clippy::as_conversions, clippy::cast_precision_loss, reason = "no rate is near 2^52")]
    pub(super) fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.window.as_secs_f64()
    }
}

/// Sends requests 0 to `count` until one fails, at most `concurrency` at a time, distributed over
/// the channels.
pub(super) async fn in_parallel<F>(
    channels: &[Channel],
    count: u64,
    concurrency: usize,
    request: impl Fn(Channel, u64) -> F,
) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let mut running = JoinSet::new();
    let mut first_error = None;
    for (number, channel) in (0..count).zip(channels.iter().cycle()) {
        if running.len() >= concurrency
            && let Some(ended) = running.join_next().await
        {
            first_error = first_error.or(ended.ok().and_then(Result::err));
        }
        if first_error.is_some() {
            break;
        }
        running.spawn(request(channel.clone(), number));
    }

    while let Some(ended) = running.join_next().await {
        first_error = first_error.or(ended.ok().and_then(Result::err));
    }
    first_error.map_or(Ok(()), Err)
}

/// A client that sends one request at a time.
pub(super) trait LoadClient {
    /// Sends the request with this number. Each number from 0 belongs to one client.
    fn send(&mut self, number: u64) -> impl Future<Output = Result<(), Status>> + Send;
}

/// Latencies in microseconds up to a minute, with an error of at most 1 %.
#[expect(clippy::expect_used, reason = "the arguments are constants")]
fn histogram() -> Histogram<u64> {
    Histogram::new_with_max(60_000_000, 2).expect("valid range and precision")
}

async fn run_client(
    mut client: impl LoadClient,
    numbers: impl Iterator<Item = u64>,
    window_start: Instant,
    window_end: Instant,
    is_done: Arc<AtomicBool>,
    gaps: Arc<GapTracker>,
) -> (Histogram<u64>, Vec<(Code, u64)>) {
    let mut latencies = histogram();
    let mut errors: Vec<(Code, u64)> = Vec::new();
    for number in numbers {
        let start = Instant::now();
        if start >= window_end || is_done.load(Ordering::Relaxed) {
            break;
        }

        let sent = tokio::time::timeout(REQUEST_TIMEOUT, client.send(number)).await;
        let end = Instant::now();
        let is_measured =
            start >= window_start && end <= window_end && !is_done.load(Ordering::Relaxed);

        match sent.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) {
            Ok(()) if is_measured => {
                let latency = saturating_cast::<u64>((end - start).as_micros());
                latencies.saturating_record(latency);
                gaps.record_response(end);
            }
            Ok(()) => {}
            Err(status) => {
                match errors.iter_mut().find(|(code, _)| *code == status.code()) {
                    Some((_, count)) => *count += 1,
                    None => errors.push((status.code(), 1)),
                }
                tokio::time::sleep(ERROR_PAUSE).await;
            }
        }
    }
    (latencies, errors)
}
