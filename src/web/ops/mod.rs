//! Probes and metrics over plain HTTP. They contain no secrets, and no label with the name of a
//! cluster or user.

mod gauges;

use std::net::TcpListener;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix_web::dev::Server;
use actix_web::web::{self, ServiceConfig};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer};
use muster_base::net::connection_limits::Connections;
use muster_base::runtime::watchdog::RuntimeWatchdog;
use muster_monitoring::gauges::FleetGauges;
use muster_replica::{Reader, Replica};
use parking_lot::Mutex;

use super::server::get_or_head;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const SHUTDOWN_SECONDS: u64 = 1;

/// The data behind probes and metrics. Cheap to clone.
#[derive(Clone)]
pub struct Ops {
    joined_group: Arc<OnceLock<(Replica, Reader)>>,
    /// What the first start is doing or waiting for.
    start_status: Arc<Mutex<String>>,
    metrics: Arc<dyn Fn() -> String + Send + Sync>,
    fleet: Arc<FleetGauges>,
    watchdog: RuntimeWatchdog,
}

impl Ops {
    /// For a replica that has not joined its group yet. `metrics` renders them in Prometheus' text
    /// format. `watchdog` monitors the API's runtime.
    pub fn new(metrics: Arc<dyn Fn() -> String + Send + Sync>, watchdog: RuntimeWatchdog) -> Ops {
        let (joined_group, start_status, fleet) = Default::default();
        Ops { joined_group, start_status, metrics, fleet, watchdog }
    }

    /// Sets why the group has not started yet. The text must not contain secrets.
    pub fn set_start_status(&self, status: String) {
        *self.start_status.lock() = status;
    }

    pub fn start_status(&self) -> String {
        self.start_status.lock().clone()
    }

    fn not_started(&self) -> String {
        let status = self.start_status.lock();
        let separator = if status.is_empty() { "" } else { ": " };
        format!("the group has not started yet{separator}{status}")
    }

    /// Sets the replica when it has joined its group. Only the first call has an effect.
    pub fn joined_group(&self, replica: Replica, reader: Reader) {
        replica.set_api_watchdog(self.watchdog.clone());
        self.joined_group.get_or_init(|| (replica, reader));
    }

    /// All metrics in Prometheus' text format. Takes long with thousands of series.
    pub fn render_metrics(&self) -> String {
        if let Some((replica, reader)) = self.joined_group.get() {
            gauges::update_gauges(reader, &self.fleet);
            gauges::set_problems(&replica.problems());
            gauges::set_failure_tolerance(replica.failure_tolerance());
        }
        (self.metrics)()
    }

    fn replica(&self) -> Option<&Replica> {
        self.joined_group.get().map(|(replica, _)| replica)
    }
}

/// Serves the probes and `/metrics` while the result is polled.
/// Unlike other listeners, it has its own threads, to report a blocked runtime.
pub fn serve(listener: TcpListener, ops: Ops, connections: Connections) -> std::io::Result<Server> {
    let routes = move |app: &mut ServiceConfig| {
        app.app_data(web::Data::new(ops.clone()))
            .route("/livez", get_or_head().to(livez))
            .route("/readyz", get_or_head().to(readyz))
            .route("/startupz", get_or_head().to(startupz))
            .route("/leaderz", get_or_head().to(leaderz))
            .route("/quorumz", get_or_head().to(quorumz))
            .route("/healthz", get_or_head().to(healthz))
            .route("/metrics", get_or_head().to(metrics));
    };
    let server = HttpServer::new(move || App::new().configure(routes.clone()))
        .workers(1)
        .max_connections(connections.max())
        .on_connect(move |io, held| {
            let counted = io.downcast_ref().and_then(|it| connections.accept_or_shut_down(it));
            // Dropped with the connection.
            held.insert(counted);
        })
        .client_request_timeout(REQUEST_TIMEOUT)
        .keep_alive(IDLE_TIMEOUT)
        .shutdown_timeout(SHUTDOWN_SECONDS)
        .disable_signals();
    Ok(server.listen(listener)?.run())
}

/// Fails if a restart would help: the group's thread or the API's runtime is blocked, or peers
/// reject this process. A missing leader is no reason to restart.
async fn livez(ops: web::Data<Ops>) -> HttpResponse {
    if ops.replica().is_some_and(|replica| !replica.is_live()) {
        return probe_response(Some("the Raft thread is blocked: restart the replica"));
    }
    probe_response(
        (!ops.watchdog.is_live()).then_some("the API's runtime is blocked: restart the replica"),
    )
}

/// With the query `strict`, also fails while a rollout must wait for a voter that has just started, and for
/// a single replica with a wrong data key.
async fn readyz(ops: web::Data<Ops>, request: HttpRequest) -> HttpResponse {
    let Some(replica) = ops.replica() else {
        return probe_response(Some(&ops.not_started()));
    };
    let is_strict = request.query_string() == "strict";
    let mut failure = replica.readiness_failure();
    if is_strict && failure.is_none() {
        failure = replica.rollout_obstacle();
    }
    match failure {
        None if is_strict && is_alone_with_wrong_key(replica) => probe_response(Some(
            "stored secrets cannot be decrypted: restart with the data key that encrypted them",
        )),
        None if replica.group().with_local(|state| state.quarantine().is_active()) => {
            HttpResponse::Ok()
                .content_type("text/plain")
                .body("ok, in quarantine: muster restore status\n")
        }
        failure => probe_response(failure.as_deref()),
    }
}

/// Such a replica serves neither heartbeats nor logins, and no peer would make its rollout fail.
fn is_alone_with_wrong_key(replica: &Replica) -> bool {
    replica.peers().is_empty()
        && replica.group().with_local(|state| replica.code_cipher().is_undecryptable(state))
}

/// Succeeds once the data folder is open. The replica has joined its group, or waits for its
/// initial peers.
async fn startupz() -> HttpResponse {
    probe_response(None)
}

async fn leaderz(ops: web::Data<Ops>) -> HttpResponse {
    let leads = ops.replica().is_some_and(Replica::is_leader);
    probe_response((!leads).then_some("not the leader"))
}

/// Fails while the quorum needs this replica.
async fn quorumz(ops: web::Data<Ops>) -> HttpResponse {
    probe_response(ops.replica().and_then(Replica::stop_obstacle).as_deref())
}

async fn healthz(ops: web::Data<Ops>) -> HttpResponse {
    let text = match ops.replica() {
        None => ops.not_started() + "\n",
        Some(replica) if replica.has_unused_data_key() => {
            format!("{}{}\n", status_text(replica), muster_replica::health::UNUSED_KEY_LINE)
        }
        Some(replica) => status_text(replica),
    };
    HttpResponse::Ok().content_type("text/plain; charset=utf-8").body(text)
}

fn status_text(replica: &Replica) -> String {
    let info = replica.info();
    let problems = info.problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    let age = match info.leader_age {
        None => "never".to_owned(),
        Some(age) => format!(
            "{} ago",
            muster_text::format_duration(muster_system::saturating_cast(age.as_millis()))
        ),
    };
    format!(
        "live: {}\nready: {}\nproblems: {}\nquarantined: {}\nrole: {:?}\nleader: {}\n\
         last leader contact: {age}\nterm: {}\ncommit index: {}\napplied index: {}\n\
         last tick: {} ms ago\n",
        replica.is_live(),
        replica.readiness_failure().unwrap_or_else(|| "yes".to_owned()),
        if problems.is_empty() { "none" } else { &problems },
        if info.quarantined { "yes" } else { "no" },
        info.role,
        info.leader.as_deref().unwrap_or("none"),
        info.term,
        info.commit,
        info.applied,
        info.tick_age.as_millis(),
    )
}

async fn metrics(ops: web::Data<Ops>) -> HttpResponse {
    // On a separate thread: thousands of series take time, and probes must not wait.
    let text = web::block(move || ops.render_metrics());
    match text.await {
        Ok(text) => {
            HttpResponse::Ok().content_type("text/plain; version=0.0.4; charset=utf-8").body(text)
        }
        Err(_) => probe_response(Some("cannot collect the metrics")),
    }
}

fn probe_response(error: Option<&str>) -> HttpResponse {
    match error {
        None => HttpResponse::Ok().content_type("text/plain").body("ok\n"),
        Some(error) => {
            HttpResponse::ServiceUnavailable().content_type("text/plain").body(format!("{error}\n"))
        }
    }
}
