//! Runs a scenario, and compares what the receivers know with what the clusters did.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use muster_log::{FleetEventKind, Severity};
use muster_notifications::message::{Message, Notice, PageAction, SendError};

use super::group::{Group, INTERVAL, second_of};
use super::inbox::{Inbox, notices_of};
use super::scenario::{Cluster, FAULTS_END, Failure, MINUTE, Receiver, Scenario, Silence};
use super::{AlertsArgs, Invariant};
use crate::random::SeededRng;
use crate::report;

/// A cluster that has been stopped for this long, not counting outages of the group, must be named.
const DETECTION_TIME: u64 = 15 * MINUTE;
/// For that, the group and the receiver get this much time in which both work, and the cluster is
/// neither muted nor in maintenance. Elections count as work.
const DELIVERY_TIME: u64 = 2 * MINUTE;

/// The incident of a flapping cluster ends up to an hour after its last stop.
const END: u64 = FAULTS_END + 70 * MINUTE;
/// Seconds between two checks of the names, and between two steps after the faults.
const LONG_STEP: u64 = 10;
/// The least and the most seconds after which the agent repeats a heartbeat that has failed.
const RETRY_DELAYS: (u64, u64) = (15, 45);
/// In an election, one of this many heartbeats fails: those sent to the former leader. The other
/// replicas delay theirs.
const FAILED_IN_ELECTION: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The first one of each invariant.
    pub(super) violations: BTreeMap<Invariant, String>,
    leaders: usize,
    messages: usize,
    alerts: usize,
    /// The receivers and clusters for which a name was required.
    required: BTreeSet<(&'static str, usize)>,
}

impl Outcome {
    fn violate(&mut self, invariant: Invariant, now: u64, text: impl fmt::Display) {
        self.violations.entry(invariant).or_insert_with(|| format!("at {now} s: {text}"));
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome { leaders, messages, alerts, .. } = self;
        write!(f, "{leaders} leader changes, {messages} messages, {alerts} alerts, ")?;
        write!(f, "{} required names", self.required.len())
    }
}

/// A cluster, and what it really did.
struct Sender<'a> {
    cluster: &'a Cluster,
    next_heartbeat: u64,
    /// A replica keeps its heartbeat until there is a leader.
    is_delayed: bool,
    /// From each heartbeat that it did not send until the next one that was recorded.
    absences: Vec<Range<u64>>,
    /// Seconds of the current stop, without outages of the group.
    stopped_for: u64,
    /// The last time at which no receiver had to know of it.
    excused_until: u64,
    /// The end of its last maintenance, after which it has time for a heartbeat.
    maintained_until: u64,
    last_recorded: u64,
    /// Its heartbeats are lost until this time; none once it has tried again.
    unplugged_until: Option<u64>,
}

struct Simulation<'a> {
    scenario: &'a Scenario,
    args: &'a AlertsArgs,
    rng: SeededRng,
    group: Group<'a>,
    senders: Vec<Sender<'a>>,
    /// With the last time at which the receiver or the group did not work.
    inboxes: Vec<(&'a Receiver, Inbox, u64)>,
    /// The silences of the scenario that have not started yet.
    silences: &'a [(Range<u64>, Silence)],
    outcome: Outcome,
}

pub(super) fn run(scenario: &Scenario, args: &AlertsArgs, seed: u64) -> Outcome {
    let mut rng = SeededRng::stream(seed, "alerts");
    let senders = scenario.clusters.iter().map(|cluster| Sender {
        cluster,
        next_heartbeat: rng.between(1, INTERVAL),
        is_delayed: false,
        absences: Vec::new(),
        stopped_for: 0,
        excused_until: 0,
        maintained_until: 0,
        last_recorded: 0,
        unplugged_until: None,
    });
    let senders = senders.collect();

    let mut simulation = Simulation {
        scenario,
        args,
        rng,
        group: Group::new(scenario),
        senders,
        inboxes: scenario.receivers.iter().map(|it| (it, Inbox::default(), 0)).collect(),
        silences: &scenario.silences,
        outcome: Outcome::default(),
    };

    let mut now = 1;
    while now < END {
        simulation.step(now);
        now += if now < FAULTS_END { 1 } else { LONG_STEP };
    }
    simulation.finish()
}

impl Simulation<'_> {
    fn step(&mut self, now: u64) {
        let has_leader = self.scenario.has_leader(now);
        if has_leader && !self.scenario.has_leader(now - 1) {
            self.group.elect(now);
            self.outcome.leaders += 1;
        }
        self.send_heartbeats(now, has_leader);
        if has_leader {
            self.start_silences(now);
            self.group.evaluate(now);
            if now.is_multiple_of(LONG_STEP) && self.scenario.acknowledging.contains(&now) {
                self.group.acknowledge_all(now);
            }
            self.deliver(now);
        }
        for (receiver, _, failed) in &mut self.inboxes {
            if self.scenario.is_down(now) || receiver.failure(now).is_some() {
                *failed = now;
            }
        }
        if now.is_multiple_of(LONG_STEP) {
            self.check_names(now);
        }
    }

    fn send_heartbeats(&mut self, now: u64, has_leader: bool) {
        let cut_off = if self.args.no_failover { self.scenario.stopped_region(now) } else { None };
        let is_down = self.scenario.is_down(now);
        let mut recorded = Vec::new();

        for sender in &mut self.senders {
            let is_new = sender.next_heartbeat <= now;
            if !std::mem::take(&mut sender.is_delayed) && !is_new {
                continue;
            }
            sender.next_heartbeat += if is_new { INTERVAL } else { 0 };

            if sender.unplugged_until.is_some_and(|end| now < end)
                && !sender.cluster.is_stopped(now)
            {
                continue;
            }

            // After a maintenance, one failed attempt is a reason for an incident.
            let is_first = sender.unplugged_until.take_if(|end| now >= *end).is_some();
            if is_first
                && (!has_leader || cut_off.is_some())
                && sender.absences.last().is_none_or(|last| last.end != u64::MAX)
            {
                sender.absences.push(now..u64::MAX);
            }

            let absence = sender.absences.last_mut().filter(|it| it.end == u64::MAX);
            let is_lost = is_new && !has_leader && self.rng.below(FAILED_IN_ELECTION) == 0;
            if sender.cluster.is_stopped(now) {
                if absence.is_none() {
                    sender.absences.push(now..u64::MAX);
                }
            } else if is_down || is_lost || cut_off == Some(sender.cluster.region) {
                if !self.args.no_retries {
                    sender.next_heartbeat = now + self.rng.between(RETRY_DELAYS.0, RETRY_DELAYS.1);
                }
            } else if has_leader {
                if let Some(absence) = absence {
                    absence.end = now;
                }
                recorded.push(sender.cluster);
                sender.last_recorded = now;
            } else {
                sender.is_delayed = true;
            }
        }

        self.group.record_heartbeats(&recorded, now);
    }

    fn start_silences(&mut self, now: u64) {
        while let Some(((time, silence), rest)) = self.silences.split_first()
            && time.start <= now
        {
            self.silences = rest;
            if time.end <= now {
                continue;
            }

            self.group.silence(*silence, time.end, now);
            for (number, sender) in self.senders.iter_mut().enumerate() {
                let is_covered = match *silence {
                    Silence::Muted(it) | Silence::Maintenance(it) => it == number,
                    Silence::RegionMaintenance(region) => region == sender.cluster.region,
                };
                if is_covered {
                    sender.excused_until = sender.excused_until.max(time.end);
                    if !matches!(silence, Silence::Muted(_)) && sender.stopped_for <= DETECTION_TIME
                    {
                        sender.maintained_until = sender.maintained_until.max(time.end);
                    }
                    if matches!(silence, Silence::RegionMaintenance(_))
                        && now < sender.last_recorded + INTERVAL
                    {
                        sender.unplugged_until = Some(time.end);
                    }
                }
            }
        }
    }

    fn deliver(&mut self, now: u64) {
        let is_last_step = !self.scenario.has_leader(now + 1);
        let Simulation { args, rng, group, senders, inboxes, outcome, .. } = self;
        let disruption_pages = group.disruption_pages();
        for (receiver, inbox, _) in inboxes {
            let name = receiver.name;
            let failure = receiver.failure(now);
            let loses_record = is_last_step && rng.coin();
            group.deliver(name, now, loses_record, |message: &Message| {
                let notices = notices_of(message);
                let is_filtered = notices
                    .iter()
                    .any(|notice| receiver.filtered.as_ref() == Some(&notice.event().subject));
                let has_content = match message {
                    Message::Page { action, .. } => *action == PageAction::Trigger,
                    _ => true,
                };
                if is_filtered && has_content && now < FAULTS_END {
                    return Err(error_of(Failure::Rejecting));
                }
                if let Some(failure) = failure
                    && failure != Failure::Unanswered
                {
                    return Err(error_of(failure));
                }

                outcome.messages += 1;
                if let Some(id) = inbox.unheard(message)
                    && !is_page_of_disruption(message, &disruption_pages)
                {
                    outcome.violate(Invariant::Paged, now, format_args!("{name}: incident {id}"));
                }
                // The start of a filtered incident may have been skipped.
                if let Err(text) = inbox.accept(message, &notices)
                    && !is_filtered
                {
                    outcome.violate(Invariant::OneEnd, now, format_args!("{name}: {text}"));
                }

                for notice in &notices {
                    if let Some(text) = false_alarm(senders, notice) {
                        let text = format!("{name}: {text}");
                        outcome.violate(Invariant::NoFalseAlarm, now, text);
                    }
                    if args.trace.as_ref() == Some(&notice.event().subject) {
                        let id = notice.event().incident.unwrap_or(0);
                        let kind = notice.event().kind();
                        report::print_line(format_args!("{now} s: {name}: {kind:?} of {id}"));
                    }
                }
                failure.map_or(Ok(()), |it| Err(error_of(it)))
            });
        }
    }

    fn check_names(&mut self, now: u64) {
        let worked = if self.scenario.is_down(now) { 0 } else { LONG_STEP };
        for sender in &mut self.senders {
            let is_stopped = sender.cluster.is_stopped(now)
                && now >= sender.maintained_until
                && sender.absences.last().is_some_and(|it| it.end == u64::MAX);
            sender.stopped_for = if is_stopped { sender.stopped_for + worked } else { 0 };
            if sender.stopped_for <= DETECTION_TIME {
                sender.excused_until = sender.excused_until.max(now);
            }
        }

        for (receiver, inbox, failed) in &self.inboxes {
            let mut named = None;
            for (number, Sender { cluster, excused_until, .. }) in self.senders.iter().enumerate() {
                if now < *failed.max(excused_until) + DELIVERY_TIME || !receiver.matches(cluster) {
                    continue;
                }

                self.outcome.required.insert((receiver.name, number));
                if !named.get_or_insert_with(|| inbox.named()).contains(cluster.id.as_str()) {
                    let text = format_args!("{} does not know of {cluster:?}", receiver.name);
                    self.outcome.violate(Invariant::Named, now, text);
                }
            }
        }
    }

    fn finish(mut self) -> Outcome {
        for (receiver, inbox, _) in &mut self.inboxes {
            for message in self.group.resume_leaders(receiver.name, END) {
                if let Err(text) = inbox.accept(&message, &notices_of(&message)) {
                    self.outcome.violate(Invariant::OneEnd, END, text);
                }
            }
            self.outcome.alerts += inbox.alerts();
            if let Some(text) = inbox.unended() {
                let text = format!("{}: {text}", receiver.name);
                self.outcome.violate(Invariant::OneEnd, END, text);
            }
        }
        self.outcome.violations.extend(self.group.rejection.map(|it| (Invariant::Accepted, it)));
        self.outcome
    }
}

/// Whether the message is for a page that the clusters of a disruption share on purpose. The warnings about
/// an absent majority have such a page before their disruption opens, but no critical incident may join it.
fn is_page_of_disruption(message: &Message, disruption_pages: &[String]) -> bool {
    let Message::Page { key, notices, .. } = message else { return false };
    if key.starts_with("absent-") {
        return notices.iter().all(|notice| notice.event().severity == Severity::Warning);
    }
    disruption_pages.iter().any(|page| key.starts_with(page))
}

/// Describes the notice if it reports a cluster as missing or lost that had sent all heartbeats.
fn false_alarm(senders: &[Sender<'_>], notice: &Notice) -> Option<String> {
    let kind = notice.event().kind();
    let at = second_of(notice.event().time.as_micros());
    if ![FleetEventKind::ClusterMissing, FleetEventKind::ClusterLost].contains(&kind) {
        return None;
    }
    let sender = senders.iter().find(|it| it.cluster.id == notice.event().subject)?;
    let was_absent = sender.absences.iter().any(|it| it.contains(&at));
    (!was_absent).then(|| format!("{kind:?} at {at} s for {:?}", sender.cluster))
}

fn error_of(failure: Failure) -> SendError {
    match failure {
        Failure::Down | Failure::Unanswered => SendError::unavailable("no answer"),
        Failure::Throttled => {
            SendError::Unavailable("HTTP status 429".to_owned(), Some(Duration::from_secs(20)))
        }
        Failure::Rejecting => SendError::Refused("HTTP status 400".to_owned()),
    }
}
