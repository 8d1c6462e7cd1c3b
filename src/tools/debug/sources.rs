//! Requests the content of `muster debug collect`. It is needed most when the group has problems, so
//! only the status of the group is required, and nothing needs a quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use muster_cli::client::connect::{Invocation, Server, with_timeout};
use muster_cli::client::other_replicas;
use muster_cli::client::remote::{Connection, request_failure};
use muster_cli::client::target::Target;
use muster_cli::cluster::event::event_json;
use muster_cli::output::Failure;
use muster_cli::replica::fetch_group;
use muster_cli::replica::health::health_of;
use muster_cli::{output, status};
use muster_cluster::types::is_valid_replica_name;
use muster_proto::v1::{
    DiagnosticsRequest, DiagnosticsResponse, EventsRequest, GroupStatus, HealthLevel, Report,
    StatusRequest,
};
use tonic::Status;

use super::bundle::Bundle;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The newest events of the fleet.
const EVENTS: u32 = 1000;

pub(super) async fn collect(
    connection: &Connection,
    invocation: &Invocation,
    interval: Duration,
) -> Result<Bundle, Failure> {
    let mut bundle = Bundle::default();
    let mut server = connection.connect(invocation).await?;
    let group = fetch_group(&server).await?;
    server.stay_at_replica();
    add_group(&mut bundle, &mut server, &group).await;

    // A given address may be the only one at which this machine reaches a replica.
    let given = connection.connect_to_each(invocation).await?;
    let mut by_id = BTreeMap::new();
    for server in given.iter().chain([&server]) {
        let mut client = server.replica();
        let status = with_timeout(REQUEST_TIMEOUT, client.status(StatusRequest {}));
        if let Ok(status) = server.call(status).await {
            by_id.insert(status.id, server);
        }
    }
    let replicas = group.replicas.iter().map(async |report| match by_id.get(&report.id) {
        Some(server) => sample(server, interval).await,
        None => sample(&connect(invocation, &server, report).await?, interval).await,
    });
    for (report, samples) in group.replicas.iter().zip(join_all(replicas).await) {
        add_replica(&mut bundle, &folder_of(&group, report), samples);
    }
    Ok(bundle)
}

async fn add_group(bundle: &mut Bundle, server: &mut Server, group: &GroupStatus) {
    let health = health_of(group);
    if health.level() == HealthLevel::Down {
        server.allow_staleness(status::STALENESS_MAX);
    }
    let failed = |status: &Status| request_failure(server, "cannot get it from", status);
    let fleet = status::fetch_fleet(server, status::FLEET_TIMEOUT).await;
    let incidents = status::fetch_incidents(server, status::FLEET_TIMEOUT).await.ok();
    let license = health.license_seconds_left;
    let summary = fleet.as_ref().ok();
    let text = status::format_status(group, &health, license, summary, incidents.as_ref());
    bundle.add("status.txt", "the output of muster status", &text);
    let json =
        output::to_json(status::status_json(group, &health, license, summary, incidents.as_ref()));
    bundle.add("status.json", "the same as JSON", &format!("{json:#}\n"));
    bundle.add("members.txt", "each replica's view of the group", &format!("{group:#?}\n"));
    if let Err(status) = &fleet {
        bundle.add_missing("the summary of the fleet", &failed(status));
    }
    match with_timeout(REQUEST_TIMEOUT, events(server)).await {
        Ok(events) => bundle.add("events.jsonl", "the last events of the fleet", &events),
        Err(status) => bundle.add_missing("events.jsonl", &failed(&status)),
    }
}

async fn events(server: &Server) -> Result<String, Status> {
    let request = EventsRequest { last: EVENTS, ..EventsRequest::default() };
    let mut stream = server.call(server.fleet().events(request)).await?;
    let mut text = String::new();
    while let Some(response) = stream.message().await? {
        text.push_str(&output::lines(response.events.iter().map(event_json).map(output::to_json)));
    }
    Ok(text)
}

/// Connects to another replica of the group of `known`, with the same credentials.
async fn connect(
    invocation: &Invocation,
    known: &Server,
    report: &Report,
) -> Result<Server, Failure> {
    if report.status.is_none() {
        return Err(Failure::new("it does not respond").cause(&report.silence));
    }
    let unknown = || Failure::new("its API address is unknown: add it to --address");
    let address = other_replicas::api_address(report, &known.address).ok_or_else(unknown)?;
    let target = Target { address, roots: known.roots.clone() };
    let id = other_replicas::server_id(known).await?;
    let token = known.token();
    let server = other_replicas::connect(invocation, target, &id, token).await;
    server.map_err(|failure| failure.context("add its address to --address"))
}

struct Samples {
    first: DiagnosticsResponse,
    later_metrics: Result<String, Failure>,
}

async fn sample(server: &Server, interval: Duration) -> Result<Samples, Failure> {
    let send = async |request: DiagnosticsRequest| {
        let mut client = server.replica();
        let request = client.diagnostics(request);
        let response = server.call(with_timeout(REQUEST_TIMEOUT, request)).await;
        response.map_err(|status| request_failure(server, "cannot get the diagnostics of", &status))
    };

    let first = send(DiagnosticsRequest { only_metrics: false }).await?;
    tokio::time::sleep(interval).await;
    let later = send(DiagnosticsRequest { only_metrics: true }).await;
    Ok(Samples { first, later_metrics: later.map(|it| it.metrics) })
}

fn add_replica(bundle: &mut Bundle, folder: &str, samples: Result<Samples, Failure>) {
    let Samples { first, later_metrics } = match samples {
        Ok(samples) => samples,
        Err(failure) => return bundle.add_missing(folder, &failure),
    };
    let path = |name: &str| format!("{folder}/{name}");
    bundle.add(path("settings.toml"), "settings in use, with masked secrets", &first.settings);
    bundle.add(path("log.txt"), "the last lines of the log", &first.log);
    bundle.add(path("process.txt"), "tasks, threads, memory and limits", &first.process);
    bundle.add(path("metrics-1.txt"), "metrics", &first.metrics);
    match later_metrics {
        Ok(metrics) => bundle.add(path("metrics-2.txt"), "metrics after the interval", &metrics),
        Err(failure) => bundle.add_missing(&path("metrics-2.txt"), &failure),
    }
}

/// Named after the replica. A name exists twice while a replica that lost its data replaces itself.
fn folder_of(group: &GroupStatus, report: &Report) -> String {
    let is_unique = group.replicas.iter().filter(|it| it.name == report.name).count() == 1;
    if is_unique && is_valid_replica_name(&report.name) {
        return format!("replicas/{}", report.name);
    }
    let name = format!("{}-{}", report.name, report.id);
    format!("replicas/{}", name.replace(|it: char| !it.is_ascii_alphanumeric(), "-"))
}
