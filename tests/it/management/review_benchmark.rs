//! A benchmark of what the reports on access cost: their upload, the CSV export and the page "Your clusters",
//! each with the latency of heartbeats meanwhile. Three replicas have 300 clusters with 200 or 2,000 bindings each.
//!
//! Run it with `cargo test --release --test it -- --ignored --nocapture cost_of_the_reports_on_access`.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use muster_proto::v1::agent_client::AgentClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{
    AccessFacts, EnrollRequest, PrincipalRoles, ResourceBinding, SubmitAccessRequest,
};
use prost::Message as _;

use super::own_access::user_token;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::replicas::Replicas;

const CLUSTERS: u32 = 300;
const PRINCIPALS_PER_REPO: u32 = 4;
const REPOS_PER_PART: usize = 150;
const OPEN_PAGES: u32 = 200;
/// How often the page "Your clusters" loads itself again.
const PAGE_INTERVAL: Duration = Duration::from_secs(30);

fn parts(bindings: u32) -> Vec<Vec<u8>> {
    let repo = |repo: u32| {
        let entry = |user: u32| PrincipalRoles {
            principal: format!("user:first.last{}@company.example", (repo + user * 97) % 500),
            direct: vec!["repoWriter".to_owned()],
            by_agent: Vec::new(),
        };
        let entries = (0..PRINCIPALS_PER_REPO).map(entry).collect();
        ResourceBinding {
            project: "research".to_owned(),
            repo: format!("data-set-{repo}"),
            entries,
        }
    };
    let repos: Vec<_> = (0..bindings / PRINCIPALS_PER_REPO).map(repo).collect();
    let part = |repos: &[_]| AccessFacts { bindings: repos.to_vec(), ..AccessFacts::default() };
    repos.chunks(REPOS_PER_PART).map(|repos| part(repos).encode_to_vec()).collect()
}

/// How long `work` takes, and the 99th percentile of the heartbeats meanwhile.
async fn beside_heartbeats(client: Client, work: impl Future<Output = ()>) -> String {
    let is_done = Arc::new(AtomicBool::new(false));
    let stop = Arc::clone(&is_done);
    let heartbeats = tokio::spawn(async move {
        let mut latencies = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let started = Instant::now();
            client.heartbeat("c0", "pachd", "2.11.6").await.unwrap();
            latencies.push(started.elapsed());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        latencies.sort();
        latencies[latencies.len() * 99 / 100]
    });

    let started = Instant::now();
    work.await;
    let time = started.elapsed();
    is_done.store(true, Ordering::Relaxed);
    format!("{time:.1?}, p99 of heartbeats {:.1?}", heartbeats.await.unwrap())
}

fn memory_mib(replicas: &mut Replicas) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", replicas.process(0).id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
}

async fn submit(client: &Client, id: String, parts: &[Vec<u8>]) {
    let mut agent = AgentClient::new(client.channel.clone());
    for (index, facts) in (0..).zip(parts) {
        let request = SubmitAccessRequest {
            id: id.clone(),
            secret: "agent".to_owned(),
            digest: 1,
            index,
            is_last: usize::try_from(index + 1) == Ok(parts.len()),
            facts: facts.clone(),
        };
        // As an agent does.
        while agent.submit_access(request.clone()).await.is_err() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn open_pages(client: &Client, tokens: &[String], gap: Duration) {
    let pages = (0..).zip(tokens).map(async |(number, token)| {
        tokio::time::sleep(gap * number).await;
        let mut request = tonic::Request::new(muster_proto::v1::GetOwnAccessRequest {});
        request.metadata_mut().insert("authn-token", token.parse().unwrap());
        ManagementClient::new(client.channel.clone()).get_own_access(request).await.unwrap();
    });
    futures::future::join_all(pages).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark"]
async fn cost_of_the_reports_on_access() {
    for bindings in [200, 2000] {
        let (mut replicas, client) = Replicas::start_licensed(3).await;
        let ids = || (0..CLUSTERS).map(|number| format!("c{number}"));
        for id in ids() {
            let request = EnrollRequest {
                address: format!("grpc://{id}.example:30650"),
                id,
                agent_secret: "agent".to_owned(),
                cluster_secret: "pachd".to_owned(),
                ..EnrollRequest::default()
            };
            ManagementClient::new(client.channel.clone()).enroll(request).await.unwrap();
        }
        let parts = parts(bindings);
        let mut tokens = Vec::new();
        let memory_before = memory_mib(&mut replicas);
        let measure = async |work| beside_heartbeats(replicas.client(0), work).await;

        let idle: futures::future::LocalBoxFuture<'_, ()> =
            Box::pin(tokio::time::sleep(Duration::from_secs(5)));
        let idle = measure(idle).await;
        let uploads = futures::future::join_all(ids().map(|id| submit(&client, id, &parts)));
        let upload = measure(Box::pin(async { drop(uploads.await) })).await;
        let cli = Cli::connected(&replicas.pachd_address(0));
        let print = move || {
            let csv = cli.run(&["access", "list", "--all", "--text=.example", "-o", "csv"]).out;
            assert_eq!(u32::try_from(csv.matches("repoWriter").count()), Ok(CLUSTERS * bindings));
        };
        let report =
            measure(Box::pin(async { tokio::task::spawn_blocking(print).await.unwrap() })).await;

        crate::support::auth::activate_auth(&client).await;

        for user in 0..OPEN_PAGES {
            tokens.push(user_token(&client, &format!("first.last{user}@company.example")).await);
        }
        let first_page = measure(Box::pin(open_pages(&client, &tokens[..1], Duration::ZERO))).await;
        let next_page = measure(Box::pin(open_pages(&client, &tokens[..1], Duration::ZERO))).await;
        let pages =
            measure(Box::pin(open_pages(&client, &tokens, PAGE_INTERVAL / OPEN_PAGES))).await;
        eprintln!(
            "own clusters, first: {first_page}\nnext: {next_page}\n{OPEN_PAGES} open pages: {pages}"
        );

        let log_kib = parts.concat().len() * ids().count() / 1024;
        let memory = memory_mib(&mut replicas).saturating_sub(memory_before);
        eprintln!(
            "{CLUSTERS} clusters with {bindings} bindings: log {log_kib} KiB, memory +{memory} MiB"
        );
        eprintln!("idle: {idle}\nall agents send: {upload}\nCSV: {report}");
    }
}
