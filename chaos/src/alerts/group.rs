//! The replicated state and its leader, driven as the monitor and the notifier of a server do it.

use std::collections::BTreeMap;

use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{
    AcknowledgeIncidents, ActivateLicense, AddCluster, Beat, Caller, Command, EvaluateFleet,
    GroupMemberState, IncidentKind, Internal, Label, License, ReceiverKind, ReceiverSettings,
    RecordHeartbeats, SetClusterAttributes, SetReceiver, StartMaintenance, reply,
};
use muster_monitoring::schedule::EvaluationSchedule;
use muster_notifications::dispatcher::{Dispatcher, Plan};
use muster_notifications::message::{Message, SendError};
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State, level, limits};
use prost_types::Timestamp;

use super::scenario::{Cluster, MINUTE, REGIONS, Receiver, Scenario, Silence};

/// Seconds between two heartbeats of a cluster.
pub(super) const INTERVAL: u64 = MINUTE;

/// Seconds between two reports that the group is available.
const REPORT_INTERVAL: u64 = 5;
/// Seconds after which a leader reports a replica that has stopped, and one that is back.
const MEMBER_DELAYS: (u64, u64) = (10, 3);
/// Plans for a receiver in one step.
const PLANS_MAX: usize = 4;
/// The log time of the start, in seconds.
const EPOCH: u64 = 1_000_000;

pub(super) struct Group<'a> {
    scenario: &'a Scenario,
    state: State,
    leader: Leader,
    /// The last states of the former leaders, which were only suspended.
    suspended: Vec<State>,
    /// The first command that was rejected.
    pub(super) rejection: Option<String>,
}

/// What is lost with a leader.
#[derive(Default)]
struct Leader {
    term: u64,
    since: u64,
    schedule: EvaluationSchedule,
    reported: Option<u64>,
    dispatchers: BTreeMap<&'static str, Dispatcher>,
}

fn log_time(now: u64) -> LogTime {
    LogTime::from_seconds(EPOCH + now)
}

/// The second of the simulation at a log time.
pub(super) fn second_of(time_us: u64) -> u64 {
    (time_us / 1_000_000).saturating_sub(EPOCH)
}

fn secret_digest(id: &str) -> bytes::Bytes {
    cluster_secret_digest(id, "secret").to_vec().into()
}

impl<'a> Group<'a> {
    pub(super) fn new(scenario: &'a Scenario) -> Group<'a> {
        let mut state = State::default();
        state.raise_level(level::NEWEST);
        let mut group = Group {
            scenario,
            state,
            leader: Leader::default(),
            suspended: Vec::new(),
            rejection: None,
        };

        let license = License {
            activation_code: "code".to_owned(),
            expires: Some(Timestamp { seconds: 1 << 40, nanos: 0 }),
            ..License::default()
        };
        group.apply(Kind::ActivateLicense(ActivateLicense { license: Some(license) }), 0);

        for cluster in &scenario.clusters {
            group.add_cluster(cluster);
        }
        for receiver in &scenario.receivers {
            group.add_receiver(receiver);
        }

        group.elect(0);
        group
    }

    fn add_cluster(&mut self, cluster: &Cluster) {
        let add = AddCluster {
            id: cluster.id.clone(),
            address: "grpc://cluster.example:30650".to_owned(),
            secret_digest: secret_digest(&cluster.id),
            ..AddCluster::default()
        };
        self.apply(Kind::AddCluster(add), 0);
        let attributes = SetClusterAttributes {
            clusters: vec![cluster.id.clone()],
            region: Some(cluster.region.to_owned()),
            tier: Some(if cluster.is_production { "production" } else { "test" }.to_owned()),
            set_labels: vec![Label { key: "team".to_owned(), value: cluster.team.to_owned() }],
            interval_ms: Some(INTERVAL * 1000),
            ..SetClusterAttributes::default()
        };
        self.apply(Kind::SetClusterAttributes(attributes), 0);
    }

    fn add_receiver(&mut self, receiver: &Receiver) {
        let settings = ReceiverSettings {
            name: receiver.name.to_owned(),
            kind: receiver.kind.into(),
            urls: vec!["https://receiver.example".to_owned()],
            min_severity: receiver.min_severity.into(),
            regions: Vec::from_iter(receiver.region.map(str::to_owned)),
            selector: receiver.team.map_or_default(|team| format!("team={team}")),
            repeat_ms: if receiver.kind == ReceiverKind::Slack { 10 * MINUTE * 1000 } else { 0 },
            ..ReceiverSettings::default()
        };
        let secret = if receiver.kind == ReceiverKind::Webhook { "secret" } else { "" };
        let set = SetReceiver {
            if_version: String::new(),
            settings: Some(settings),
            secret_sealed: secret.into(),
            ..SetReceiver::default()
        };
        self.apply(Kind::SetReceiver(set), 0);
    }

    fn apply(&mut self, kind: Kind, now: u64) {
        let who = Some(Who::Internal(Internal::LicenseServer.into()));
        let command =
            Command { caller: Some(Caller { who }), kind: Some(kind), ..Command::default() };
        let reply = self.state.apply(&command, self.state.index() + 1, log_time(now));
        if let Some(reply::Kind::Rejected(rejection)) = reply.kind {
            self.rejection.get_or_insert_with(|| format!("{rejection:?} of {:?}", command.kind));
        }
    }

    pub(super) fn elect(&mut self, now: u64) {
        self.suspended.push(self.state.clone());
        self.leader = Leader { term: self.leader.term + 1, since: now, ..Leader::default() };
    }

    pub(super) fn record_heartbeats(&mut self, clusters: &[&Cluster], now: u64) {
        let beats = clusters.iter().map(|cluster| Beat {
            id: cluster.id.clone(),
            secret_digest: secret_digest(&cluster.id),
            version: "2.11.6".to_owned(),
            ..Beat::default()
        });
        if !clusters.is_empty() {
            self.apply(Kind::RecordHeartbeats(RecordHeartbeats { beats: beats.collect() }), now);
        }
    }

    pub(super) fn silence(&mut self, silence: Silence, end: u64, now: u64) {
        let end_us = log_time(end).as_micros();
        let of = |number: usize| SetClusterAttributes {
            clusters: Vec::from_iter(self.scenario.clusters.get(number).map(|it| it.id.clone())),
            ..SetClusterAttributes::default()
        };

        let kind = match silence {
            Silence::Muted(number) => Kind::SetClusterAttributes(SetClusterAttributes {
                muted: Some(true),
                muted_until_us: end_us,
                ..of(number)
            }),
            Silence::Maintenance(number) => Kind::SetClusterAttributes(SetClusterAttributes {
                maintenance_until_us: Some(end_us),
                ..of(number)
            }),
            Silence::RegionMaintenance(region) => Kind::StartMaintenance(StartMaintenance {
                if_version: String::new(),
                window: Some(muster_log::SilenceRecord {
                    name: region.to_owned(),
                    selector: format!("region={region}"),
                    start_us: log_time(now).as_micros(),
                    end_us,
                    reason: "upgrade".to_owned(),
                    ..muster_log::SilenceRecord::default()
                }),
            }),
        };
        self.apply(kind, now);
    }

    pub(super) fn acknowledge_all(&mut self, now: u64) {
        let open =
            self.state.incidents().open().filter(|incident| incident.acknowledgement().is_none());
        let ids: Vec<u64> =
            open.map(|incident| incident.id).take(limits::INCIDENTS_PER_COMMAND_MAX).collect();
        if !ids.is_empty() {
            self.apply(
                Kind::AcknowledgeIncidents(AcknowledgeIncidents { ids, note: String::new() }),
                now,
            );
        }
    }

    /// What the suspended leaders send to a receiver when they resume.
    pub(super) fn resume_leaders(&self, name: &str, now: u64) -> Vec<Message> {
        let mut messages = Vec::new();
        for state in &self.suspended {
            let Some(receiver) = state.receivers().get(name) else { continue };
            let mut dispatcher = Dispatcher::default();
            let mut deliveries = dispatcher.plan(state, receiver, log_time(now)).deliveries;
            deliveries
                .retain(|delivery| dispatcher.may_send(state, receiver, &self.state, delivery));
            messages.extend(deliveries.into_iter().flat_map(|delivery| delivery.messages));
        }
        messages
    }

    pub(super) fn evaluate(&mut self, now: u64) {
        let term = self.leader.term;
        let members = self.changed_members(now);
        let clusters = self.leader.schedule.take_due(&self.state, term, log_time(now));
        let is_reported = self.leader.reported.is_some_and(|at| now < at + REPORT_INTERVAL);
        if !clusters.is_empty() || !members.is_empty() || !is_reported {
            let command = EvaluateFleet { term, clusters, members, ..EvaluateFleet::default() };
            self.apply(Kind::EvaluateFleet(command), now);
            self.leader.reported = Some(now);
        }
    }

    /// The replicas, if the leader has seen for long enough that they differ from the last report.
    fn changed_members(&self, now: u64) -> Vec<GroupMemberState> {
        let reported = self.state.monitoring().members();
        let time = &self.scenario.stopped_replica.0;
        let stopped = self.scenario.stopped_region(now);
        let (since, delay) = match stopped {
            Some(_) => (time.start, MEMBER_DELAYS.0),
            None => (time.end, MEMBER_DELAYS.1),
        };
        let is_known = reported.iter().any(|it| it.unreachable) == stopped.is_some();
        if !reported.is_empty() && (is_known || now < since.max(self.leader.since) + delay) {
            return Vec::new();
        }
        let member = |region: &str| GroupMemberState {
            id: region.to_owned(),
            name: format!("muster-{region}"),
            votes: true,
            unreachable: stopped == Some(region),
            unsteady: false,
            restarting: false,
            region: region.to_owned(),
        };
        REGIONS.map(member).into()
    }

    /// The keys of the pages of all disruptions so far.
    pub(super) fn disruption_pages(&self) -> Vec<String> {
        let kinds = [IncidentKind::FleetDisrupted, IncidentKind::RegionDisrupted];
        let disruptions = self.state.incidents().iter().filter(|it| kinds.contains(&it.kind));
        disruptions.filter_map(|it| Some(it.updates.first()?.page.clone())).collect()
    }

    /// Sends what is due to a receiver. With `loses_record`, the leader fails before it has recorded
    /// the first delivery.
    pub(super) fn deliver(
        &mut self,
        name: &'static str,
        now: u64,
        loses_record: bool,
        mut send: impl FnMut(&Message) -> Result<(), SendError>,
    ) {
        let mut dispatcher = self.leader.dispatchers.remove(name).unwrap_or_default();
        let time = log_time(now);

        for _ in 0..PLANS_MAX {
            let Some(receiver) = self.state.receivers().get(name).cloned() else { return };
            let Plan { deliveries, record } = dispatcher.plan(&self.state, &receiver, time);
            let mut records = Vec::from_iter(record);
            for delivery in &deliveries {
                if !dispatcher.may_send(&self.state, &receiver, &self.state, delivery) {
                    break;
                }
                let result = delivery.messages.iter().try_for_each(&mut send);
                if loses_record {
                    return;
                }
                records.push(dispatcher.finish(&self.state, &receiver, delivery, &result, time));
                if dispatcher.is_delayed(&receiver, time) {
                    break;
                }
            }

            for record in records {
                self.apply(Kind::RecordDeliveries(record), now);
            }
            if deliveries.is_empty() {
                break;
            }
        }

        self.leader.dispatchers.insert(name, dispatcher);
    }
}
