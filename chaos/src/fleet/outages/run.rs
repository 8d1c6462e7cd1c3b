//! Lets agents, pachd and an operator act on the ground truth, and applies their commands to the state.
//! The real dispatcher sends the pages.

use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{
    AcknowledgeIncidents, ActivateLicense, AddCluster, AgentReport, Beat, Caller, Command,
    EvaluateFleet, IncidentKind, Internal, License, ProbeResult, ReceiverKind, ReceiverSettings,
    RecordHeartbeats, SetClusterAttributes, SetReceiver, Severity,
};
use muster_monitoring::schedule::EvaluationSchedule;
use muster_notifications::dispatcher::Dispatcher;
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State};
use muster_types::component::{Component, PAUSED};
use muster_types::v1::ProbeOutcome;
use prost_types::Timestamp;

use super::pager::Pager;
use super::world::{Cluster, Fault, MINUTE, World};
use crate::random::SeededRng;

/// The longest time between two heartbeats of an agent.
pub(super) const INTERVAL: u64 = MINUTE;
/// For how long an agent tries to connect to Muster.
const DIAL_SECONDS: u64 = 30;
/// The longest time until an agent tries again to reach Muster.
pub(super) const RECONNECT: u64 = 45;
const PACHD_INTERVAL: u64 = 60 * MINUTE;
/// The leader reports at this interval, also if no cluster is due.
const REPORT_SECONDS: u64 = 5;

/// The engineer needs this long to react to a page.
const REACTION: u64 = 20;
const RECEIVER: &str = "on-call";

const EPOCH_SECONDS: u64 = 1_000_000;

pub(super) fn log_time(second: u64) -> LogTime {
    LogTime::from_seconds(EPOCH_SECONDS + second)
}

struct Agent {
    next_attempt: u64,
    /// While it tries to connect: until when, and the report if the probes have run already.
    dialing: Option<(u64, Option<AgentReport>)>,
    /// The second of each hour at which its pachd sends a heartbeat.
    pachd_offset: u64,
}

struct Group {
    state: State,
    schedule: EvaluationSchedule,
    dispatcher: Dispatcher,
    term: u64,
    index: u64,
}

pub(super) struct Outcome {
    pub(super) state: State,
    pub(super) pager: Pager,
}

/// `observe` gets each second with its state.
pub(super) fn run(
    world: &World,
    seed: u64,
    level: u32,
    mut observe: impl FnMut(u64, &State),
) -> Outcome {
    let mut pager = Pager::default();
    let mut rng = SeededRng::stream(seed, "agents");
    let mut group = Group::new(world, level);
    let agent = |_| Agent {
        next_attempt: rng.below(INTERVAL),
        dialing: None,
        pachd_offset: rng.between(INTERVAL, PACHD_INTERVAL - 1),
    };
    let mut agents: Vec<Agent> = world.clusters.iter().map(agent).collect();

    for now in 0..world.end {
        observe(now, &group.state);
        let is_muster_down = world.is_muster_down(now);
        for (cluster, agent) in world.clusters.iter().zip(&mut agents) {
            if let Some(report) = agent.act(cluster, is_muster_down, now, &mut rng) {
                group.send_heartbeat(cluster, Some(report), now);
            }
            let is_pachd_due = now % PACHD_INTERVAL == agent.pachd_offset;
            if is_pachd_due && !is_muster_down && is_pachd_working(cluster.fault_at(now)) {
                group.send_heartbeat(cluster, None, now);
            }
        }

        if is_muster_down {
            group.term += 1;
            group.dispatcher = Dispatcher::default();
            continue;
        }
        group.evaluate(now);
        group.deliver(&mut pager, now);
        handle_pages(world, &mut pager, now);
        for cluster in &world.clusters {
            group.operate(cluster, now);
        }
    }
    Outcome { state: group.state, pager }
}

/// What the engineer does at the pager, which Muster never learns.
fn handle_pages(world: &World, pager: &mut Pager, now: u64) {
    for page in pager.open_pages(now).filter(|page| now >= page.open.start + REACTION) {
        let is_about_fleet = page.mentions_of("").next().is_some();
        let mut clusters = world
            .clusters
            .iter()
            .filter(|it| is_about_fleet || page.mentions_of(&it.id).next().is_some());
        let Some(story) = clusters.clone().find_map(|it| it.story_at(now)) else { continue };

        // The engineer waits until a heartbeat can have shown the recovery.
        let works = |cluster: &Cluster| {
            (now - INTERVAL..=now)
                .rev()
                .all(|second| cluster.fault_at(second).is_none() && !world.is_muster_down(second))
        };
        if story.engineer.resolves && clusters.all(works) {
            page.open.end = now;
        } else if story.engineer.acknowledges_in_pager {
            page.acknowledged = page.acknowledged.or(Some(now));
        }
    }
}

fn is_pachd_working(fault: Option<Fault>) -> bool {
    use Component::{Certificate, Etcd, Issuer, ObjectStore};
    matches!(
        fault,
        None | Some(Fault::AgentDead | Fault::Broken(ObjectStore | Etcd | Issuer | Certificate))
    )
}

impl Agent {
    /// The report that arrives at Muster in this second.
    fn act(
        &mut self,
        cluster: &Cluster,
        is_muster_down: bool,
        now: u64,
        rng: &mut SeededRng,
    ) -> Option<AgentReport> {
        let fault = cluster.fault_at(now);
        if matches!(fault, Some(Fault::AgentDead | Fault::NodeDead)) {
            // An agent sends a heartbeat when it starts.
            self.next_attempt = now;
            self.dialing = None;
            return None;
        }

        if self.dialing.is_none() && now >= self.next_attempt {
            let early_report = cluster.probes_first.then(|| probe(fault, is_muster_down, now));
            self.dialing = Some((now + DIAL_SECONDS, early_report));
        }
        let (deadline, early_report) = self.dialing.take()?;
        if !is_muster_down {
            self.next_attempt = now + rng.between(INTERVAL - INTERVAL / 7, INTERVAL);
            return Some(early_report.unwrap_or_else(|| probe(fault, false, now)));
        }

        if now < deadline {
            self.dialing = Some((deadline, early_report));
        } else {
            self.next_attempt = now + rng.between(15, RECONNECT);
        }
        None
    }
}

/// The text of each error is new, as it is with request IDs in it.
fn probe(fault: Option<Fault>, is_muster_down: bool, now: u64) -> AgentReport {
    let error = format!("error {now}");
    let mut failures = Vec::new();
    let mut problem = String::new();
    if is_muster_down && is_pachd_working(fault) {
        failures.push(Component::Issuer.problem("sign in", &error));
    }
    match fault {
        Some(Fault::Paused) => PAUSED.clone_into(&mut problem),
        Some(Fault::Broken(component)) if is_pachd_working(fault) => {
            failures.push(component.problem("work", &error));
        }
        Some(Fault::Broken(component)) => problem = component.problem("work", &error),
        Some(Fault::AgentDead | Fault::NodeDead) | None => {}
    }

    let probes = failures.iter().zip(["login", "storage"]).map(|(detail, name)| ProbeResult {
        name: name.to_owned(),
        outcome: ProbeOutcome::Failed.into(),
        detail: detail.clone(),
    });
    AgentReport {
        interval_ms: INTERVAL * 1000,
        problem: failures.first().cloned().unwrap_or(problem),
        probes: probes.collect(),
        ..AgentReport::default()
    }
}

impl Group {
    fn new(world: &World, level: u32) -> Group {
        let mut state = State::default();
        state.raise_level(level);
        let mut group = Group {
            state,
            schedule: EvaluationSchedule::default(),
            dispatcher: Dispatcher::default(),
            term: 1,
            index: 0,
        };

        let license = License {
            activation_code: "code".to_owned(),
            expires: Some(Timestamp { seconds: 1 << 40, nanos: 0 }),
            ..License::default()
        };
        group.apply(Kind::ActivateLicense(ActivateLicense { license: Some(license) }), 0);
        for Cluster { id, is_production, .. } in &world.clusters {
            let add = AddCluster {
                id: id.clone(),
                address: "grpc://cluster.example:30650".to_owned(),
                secret_digest: cluster_secret_digest(id, "secret").to_vec().into(),
                ..AddCluster::default()
            };
            group.apply(Kind::AddCluster(add), 0);
            let tier = Some(if *is_production { "production" } else { "development" }.to_owned());
            let set = SetClusterAttributes { clusters: vec![id.clone()], tier, ..<_>::default() };
            group.apply(Kind::SetClusterAttributes(set), 0);
        }

        let settings = ReceiverSettings {
            name: RECEIVER.to_owned(),
            kind: ReceiverKind::Pagerduty.into(),
            urls: vec!["https://pager.example".to_owned()],
            min_severity: Severity::Critical.into(),
            ..ReceiverSettings::default()
        };
        group.apply(
            Kind::SetReceiver(SetReceiver { settings: Some(settings), ..SetReceiver::default() }),
            0,
        );
        group
    }

    fn deliver(&mut self, pager: &mut Pager, now: u64) {
        let Some(receiver) = self.state.receivers().get(RECEIVER) else { return };
        let time = log_time(now);
        let plan = self.dispatcher.plan(&self.state, receiver, time);

        let mut records = Vec::from_iter(plan.record);
        for delivery in &plan.deliveries {
            for message in &delivery.messages {
                pager.receive(message, now);
            }
            records.push(self.dispatcher.finish(&self.state, receiver, delivery, &Ok(()), time));
        }
        for record in records {
            self.apply(Kind::RecordDeliveries(record), now);
        }
    }

    fn apply(&mut self, kind: Kind, now: u64) {
        self.index += 1;
        let who = Some(Who::Internal(Internal::LicenseServer.into()));
        let command =
            Command { caller: Some(Caller { who }), kind: Some(kind), ..Command::default() };
        self.state.apply(&command, self.index, log_time(now));
    }

    fn send_heartbeat(&mut self, cluster: &Cluster, report: Option<AgentReport>, now: u64) {
        let beat = Beat {
            id: cluster.id.clone(),
            secret_digest: cluster_secret_digest(&cluster.id, "secret").to_vec().into(),
            version: "2.11.6".to_owned(),
            report: report.map(Box::new),
            ..Beat::default()
        };
        self.apply(Kind::RecordHeartbeats(RecordHeartbeats { beats: vec![beat] }), now);
    }

    fn evaluate(&mut self, now: u64) {
        let is_new_leader = self.state.monitoring().outages().term() != self.term;
        let clusters = self.schedule.take_due(&self.state, self.term, log_time(now));
        if is_new_leader || !clusters.is_empty() || now.is_multiple_of(REPORT_SECONDS) {
            let command = EvaluateFleet { term: self.term, clusters, ..EvaluateFleet::default() };
            self.apply(Kind::EvaluateFleet(command), now);
        }
    }

    /// Starts the silence of a cluster, and acknowledges its incident.
    fn operate(&mut self, cluster: &Cluster, now: u64) {
        let Some(story) = cluster.story_at(now) else { return };
        let Some(stored) = self.state.fleet().get(&cluster.id) else { return };

        let silenced_until =
            stored.attributes.as_ref().map(|it| it.maintenance_until.max(it.muted_until));
        if let Some(silence) = story.silences.iter().find(|it| it.contains(&now))
            && silenced_until != Some(log_time(silence.end))
        {
            let end = log_time(silence.end).as_micros();
            let mut set =
                SetClusterAttributes { clusters: vec![cluster.id.clone()], ..<_>::default() };
            if story.is_muted {
                set.muted = Some(true);
                set.muted_until_us = end;
            } else {
                set.maintenance_until_us = Some(end);
            }
            self.apply(Kind::SetClusterAttributes(set), now);
        }

        if story.engineer.acknowledges_in_muster
            && let Some(open) =
                self.state.incidents().find_open(IncidentKind::ClusterUnheard, &cluster.id)
            && open.severity() == Severity::Critical
            && open.acknowledgement().is_none()
            && (log_time(now) - open.problem().time).as_secs() >= REACTION
        {
            let command = AcknowledgeIncidents { ids: vec![open.id], note: String::new() };
            self.apply(Kind::AcknowledgeIncidents(command), now);
        }
    }
}
