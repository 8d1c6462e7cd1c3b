//! `muster bench`: a load generator.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Subcommand;
use muster_base::net::connection_limits;
use muster_cli::output;
use muster_cli::output::{Exit, Failure};
use muster_system::saturating_cast;
use serde::Serialize;
use tracing::subscriber::NoSubscriber;

mod agents;
mod etcd;
mod heartbeat;
mod load;
mod lock;
mod login;
mod noop;
mod organization;
mod reconnect;
mod session;
mod simulated_agent;
mod targets;

use load::{Load, Measurement};

/// Measure throughput and latency.
#[derive(Debug, Subcommand)]
pub(crate) enum Bench {
    Heartbeat(heartbeat::Heartbeat),
    Etcd(etcd::Etcd),
    Noop(noop::Noop),
    Session(session::Session),
    Login(login::Login),
    Lock(lock::Lock),
    Agents(agents::Agents),
    Reconnect(reconnect::Reconnect),
}

impl Bench {
    fn threads(&self) -> u16 {
        match self {
            Bench::Heartbeat(bench) => bench.load.threads,
            Bench::Etcd(bench) => bench.load.threads,
            Bench::Noop(bench) => bench.load.threads,
            Bench::Session(bench) => bench.load.threads,
            Bench::Login(bench) => bench.load.threads,
            Bench::Lock(bench) => bench.load.threads,
            Bench::Agents(bench) => bench.load.threads,
            Bench::Reconnect(bench) => bench.threads,
        }
    }
}

pub(crate) fn run(command: &Bench) -> Result<(), Failure> {
    // Disables tracing: without a subscriber, libraries would convert events to log records.
    let _is_first = tracing::subscriber::set_global_default(NoSubscriber::new());
    // Each client may have a connection.
    let files = connection_limits::raise_file_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(usize::from(command.threads()))
        .enable_all()
        .build()
        .map_err(|error| Failure::new("cannot start").caused_by(&error).exit(Exit::Internal))?;

    match command {
        Bench::Heartbeat(bench) => {
            let measured = runtime.block_on(bench.measure())?;
            report("heartbeat", &bench.load, "clusters", bench.clusters, &measured)
        }
        Bench::Etcd(bench) => {
            let measured = runtime.block_on(bench.measure())?;
            report("etcd put", &bench.load, "keys", bench.keys, &measured)
        }
        Bench::Noop(bench) => {
            let measured = runtime.block_on(bench.measure())?;
            let replicas = bench.load.targets.addresses.len();
            report("no-op", &bench.load, "replicas", saturating_cast(replicas), &measured)
        }
        Bench::Lock(bench) => {
            let measured = runtime.block_on(bench.measure())?;
            report("lock", &bench.load, "clusters", bench.load.clients.into(), &measured)
        }
        Bench::Agents(bench) => {
            let measured = runtime.block_on(bench.measure())?;
            report("agents", &bench.load, "clusters", bench.load.clients.into(), &measured)
        }
        Bench::Session(bench) => {
            let parts = runtime.block_on(bench.measure())?;
            let title =
                format!("sessions: {} clients, {} tokens", bench.load.clients, bench.tokens);
            report_ratios(&bench.load, &title, Some(bench.tokens), "heartbeats", &parts)
        }
        Bench::Login(bench) => {
            let parts = runtime.block_on(bench.measure())?;
            let title = format!("logins: {} clients", bench.load.clients);
            report_ratios(&bench.load, &title, None, "signatures", &parts)
        }
        Bench::Reconnect(bench) => runtime.block_on(bench.run(files)),
    }
}

#[derive(Serialize)]
struct RatiosJson<'a> {
    what: &'static str,
    clients: u32,
    tokens: Option<u64>,
    done: u64,
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    errors: u64,
    errors_by_code: &'a BTreeMap<String, u64>,
    #[serde(flatten)]
    ratios: BTreeMap<String, f64>,
}

/// Prints each part of a run, with its ratio to the first part, which JSON calls `base`.
fn report_ratios(
    load: &Load,
    title: &str,
    tokens: Option<u64>,
    base: &str,
    parts: &[session::Part],
) -> Result<(), Failure> {
    let Some((_, first)) = parts.first() else { return Ok(()) };

    let mut lines = Vec::new();
    if !load.json {
        lines.push(title.to_owned());
        lines.push(format!(
            "{:<16}{:<10}{:<10}{:<10}{:<10}{:<8}{:<8}ERRORS",
            "WHAT", "RATE/S", "P50", "P99", "P99.9", "RATE", "P99"
        ));
    }
    for (name, part) in parts {
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| part.quantile(share));
        let rate = part.rate() / first.rate();
        let tail = p99.as_secs_f64() / first.quantile(0.99).as_secs_f64();
        let errors: u64 = part.errors.values().sum();
        lines.push(if load.json {
            let line = RatiosJson {
                what: name,
                clients: load.clients,
                tokens,
                done: part.latencies.len(),
                rate: part.rate(),
                p50_ms: millis(p50),
                p99_ms: millis(p99),
                p999_ms: millis(p999),
                errors,
                errors_by_code: &part.errors,
                ratios: [(format!("rate_to_{base}"), rate), (format!("p99_to_{base}"), tail)]
                    .into(),
            };
            output::to_json(line).to_string()
        } else {
            format!(
                "{name:<16}{:<10.0}{:<10}{:<10}{:<10}{rate:<8.2}{tail:<8.2}{errors}",
                part.rate(),
                format_latency(p50),
                format_latency(p99),
                format_latency(p999)
            )
        });
    }
    lines.push(String::new());

    output::data(&lines.join("\n"))?;
    parts.iter().try_for_each(|(_, part)| require_responses(part))
}

fn require_responses(measured: &Measurement) -> Result<(), Failure> {
    if !measured.latencies.is_empty() {
        return Ok(());
    }
    if measured.errors.is_empty() {
        let failure = Failure::new("no request both started and ended during the measurement");
        return Err(failure.hint("measure for longer with --seconds"));
    }
    Err(Failure::new("no request succeeded"))
}

#[derive(Serialize)]
struct ReportJson<'a> {
    what: &'a str,
    clients: u32,
    connections: u32,
    seconds: u32,
    done: u64,
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    max_ms: f64,
    silence_ms: f64,
    errors: u64,
    errors_by_code: &'a BTreeMap<String, u64>,
    #[serde(flatten)]
    objects: BTreeMap<&'a str, u64>,
}

/// Prints a measurement. The load has used `count` of the `objects`, such as clusters or keys.
fn report(
    what: &str,
    load: &Load,
    objects: &str,
    count: u64,
    measured: &Measurement,
) -> Result<(), Failure> {
    let latencies = &measured.latencies;
    let errors: u64 = measured.errors.values().sum();
    let rate = measured.rate();
    let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| measured.quantile(share));
    let longest = Duration::from_micros(latencies.max());

    let text = if load.json {
        let report = ReportJson {
            what,
            clients: load.clients,
            connections: load.connections,
            seconds: load.seconds,
            done: latencies.len(),
            rate,
            p50_ms: millis(p50),
            p99_ms: millis(p99),
            p999_ms: millis(p999),
            max_ms: millis(longest),
            silence_ms: millis(measured.longest_outage),
            errors,
            errors_by_code: &measured.errors,
            objects: [(objects, count)].into(),
        };
        format!("{}\n", output::to_json(report))
    } else {
        let by_code = measured.errors.iter().map(|(code, count)| format!("  {code} {count}"));
        format!(
            "{what}: {clients} clients, {count} {objects}, {seconds} s\n\
             RATE/S   P50      P99      P99.9    MAX      ERRORS\n\
             {rate:<9.0}{:<9}{:<9}{:<9}{:<9}{errors}{}\n",
            format_latency(p50),
            format_latency(p99),
            format_latency(p999),
            format_latency(longest),
            by_code.collect::<String>(),
            clients = load.clients,
            seconds = load.seconds,
        )
    };

    output::data(&text)?;
    require_responses(measured)
}

fn millis(latency: Duration) -> f64 {
    latency.as_secs_f64() * 1000.0
}

fn format_latency(latency: Duration) -> String {
    // Four digits of milliseconds would not fit into a column.
    if latency.as_secs() > 0 {
        return format!("{:.2}s", latency.as_secs_f64());
    }
    format!("{:.2}ms", millis(latency))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        bench: Bench,
    }

    #[test]
    fn targets_are_separated_by_spaces_or_commas() {
        let line = "bench heartbeat --clients 64 --target 127.0.0.1:1 127.0.0.1:2 --json";
        Line::try_parse_from(line.split(' ')).unwrap();
        let line = "bench etcd --target 127.0.0.1:1,127.0.0.1:2 --seconds 3";
        Line::try_parse_from(line.split(' ')).unwrap();
        let line = "bench heartbeat --target";
        assert!(Line::try_parse_from(line.split(' ')).is_err());
        let line = "bench heartbeat --target 127.0.0.1:1 --clients 0";
        assert!(Line::try_parse_from(line.split(' ')).is_err());
    }
}
