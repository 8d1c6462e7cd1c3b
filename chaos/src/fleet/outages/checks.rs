//! The guarantees of the manual, in terms of the ground truth. An agent sees its cluster only once in each
//! interval, so each guarantee allows that much for each episode. Nothing can be observed during an
//! outage of Muster, or until the agents have reconnected.

use std::collections::BTreeSet;
use std::ops::Range;

use muster_log::{Incident, IncidentKind, IncidentUpdate, Severity};
use muster_state::State;
use muster_state::incidents::{IncidentExt as _, UpdateExt as _};
use muster_types::component::Component;

use super::run::{INTERVAL, log_time, second_of};
use super::world::{Cluster, Episode, Fault, MINUTE, Story, World};

/// An outage of this length must be critical, also if it is spread over [`WINDOW`].
const CRITICAL_AFTER: u64 = 3 * MINUTE;
const WINDOW: u64 = 15 * MINUTE;
const LONGEST_RESTART: u64 = 2 * MINUTE;
/// The delays for a pause or a silence.
const WARNING_AFTER: u64 = 3 * MINUTE;
const LOST_AFTER: u64 = 10 * MINUTE;
/// The longest time until an agent tries again to reach Muster.
const RECONNECT: u64 = 45;
/// The leader needs a moment to evaluate a cluster.
const EVALUATION: u64 = 3;

/// An opening or an escalation.
struct Notification<'a> {
    second: u64,
    incident: &'a Incident,
    update: &'a IncidentUpdate,
}

impl Notification<'_> {
    fn is_critical(&self) -> bool {
        self.update.event().severity() == Severity::Critical
    }

    fn component(&self) -> Option<Component> {
        Component::of_problem(&self.update.event().reason)
    }
}

struct StoryCheck<'a> {
    world: &'a World,
    state: &'a State,
    cluster: &'a Cluster,
    story: &'a Story,
    notifications: Vec<Notification<'a>>,
}

pub(super) fn violations(world: &World, state: &State) -> Vec<String> {
    let mut found = Vec::new();
    for cluster in &world.clusters {
        for story in &cluster.stories {
            let mut notifications = notifications_in(state, &story.chapter);
            notifications.retain(|it| it.incident.subject == cluster.id);
            let check = StoryCheck { world, state, cluster, story, notifications };

            let results = [
                check.pages_for_failures(),
                check.pages_for_silence(),
                check.names_each_cause(),
                check.has_no_false_page(),
                check.has_one_incident(),
                check.availability(),
            ];
            for violation in results.into_iter().filter_map(Result::err) {
                let Story { name, episodes, .. } = story;
                let outages = &world.outages;
                found.push(format!(
                    "{violation}: {}, {name}: {episodes:?}, Muster down {outages:?}",
                    cluster.id
                ));
            }
        }
    }
    found.extend(check_disruptions(world, state).err());
    found
}

fn notifications_in<'a>(state: &'a State, time: &Range<u64>) -> Vec<Notification<'a>> {
    let mut found = Vec::new();
    for incident in state.incidents().iter() {
        for update in incident.updates.iter().filter(|update| update.is_start()) {
            let second = second_of(update.event().time_us);
            if time.contains(&second) {
                found.push(Notification { second, incident, update });
            }
        }
    }
    found
}

/// A common cause has one page, which quotes it. Nothing else disrupts the fleet.
fn check_disruptions(world: &World, state: &State) -> Result<(), String> {
    let chapter = world.common_cause.as_ref().map_or(0..0, |(chapter, _)| chapter.clone());
    for notification in notifications_in(state, &(0..world.end)) {
        if !notification.incident.is_about_cluster() && !chapter.contains(&notification.second) {
            let kind = notification.incident.kind();
            return Err(format!("false page: {kind:?} at {}", notification.second));
        }
    }

    let Some((_, component)) = world.common_cause else { return Ok(()) };
    let notifications = notifications_in(state, &chapter);
    let pages: BTreeSet<&str> = notifications.iter().map(|it| it.update.page.as_str()).collect();
    if pages.len() > 1 {
        return Err(format!("false page: one cause has {} pages", pages.len()));
    }
    let mut disruptions = notifications.iter().filter(|it| !it.incident.is_about_cluster());
    if !disruptions.any(|it| it.component() == Some(component)) {
        return Err(format!("missed page: no disruption quotes {component:?}"));
    }
    Ok(())
}

fn overlap(a: &Range<u64>, b: &Range<u64>) -> u64 {
    a.end.min(b.end).saturating_sub(a.start.max(b.start))
}

fn is_failure(fault: Fault) -> bool {
    matches!(fault, Fault::Broken(_))
}

fn is_silence(fault: Fault) -> bool {
    matches!(fault, Fault::AgentDead | Fault::NodeDead)
}

impl StoryCheck<'_> {
    /// The times with such a fault. Adjacent episodes are joined.
    fn times_of(&self, matches: impl Fn(Fault) -> bool) -> Vec<Range<u64>> {
        let mut times: Vec<Range<u64>> = Vec::new();
        for Episode { time, .. } in self.story.episodes.iter().filter(|it| matches(it.fault)) {
            match times.last_mut() {
                Some(last) if last.end == time.start => last.end = time.end,
                Some(_) | None => times.push(time.clone()),
            }
        }
        times
    }

    /// The parts of these times that Muster can observe.
    fn observable(&self, mut times: Vec<Range<u64>>) -> Vec<Range<u64>> {
        for outage in &self.world.outages {
            // The first report after an outage may be older than the outage's end.
            let blind = outage.start..outage.end + RECONNECT + INTERVAL;
            let parts = times.into_iter().flat_map(|time| {
                [time.start..time.end.min(blind.start), time.start.max(blind.end)..time.end]
            });
            times = parts.filter(|part| !part.is_empty()).collect();
        }
        times
    }

    /// When these failures have certainly been observed for long enough.
    fn deadline(&self, failures: Vec<Range<u64>>) -> Option<u64> {
        if self.story.maintenance.is_some() {
            return None;
        }
        let failures = self.observable(failures);
        failures.iter().cloned().flatten().find(|now| {
            let window = now.saturating_sub(WINDOW - INTERVAL)..*now;
            let observed =
                failures.iter().map(|time| overlap(time, &window).saturating_sub(INTERVAL));
            observed.sum::<u64>() >= CRITICAL_AFTER
        })
    }

    fn is_critical_at(&self, second: u64) -> bool {
        self.notifications.iter().any(|it| {
            let end = it.incident.resolution().map_or(u64::MAX, |end| second_of(end.time_us));
            it.is_critical() && (it.second..end).contains(&second)
        })
    }

    fn pages_for_failures(&self) -> Result<(), String> {
        match self.deadline(self.times_of(is_failure)) {
            Some(deadline) if !self.is_critical_at(deadline) => {
                Err(format!("missed page for an outage, due at {deadline}"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The incident must also stay open until the silence or the pause is over.
    fn pages_for_silence(&self) -> Result<(), String> {
        if self.story.maintenance.is_some() {
            return Ok(());
        }
        let times = self.times_of(|fault| is_silence(fault) || fault == Fault::Paused);
        for time in self.observable(times) {
            let mut due = time.start + LOST_AFTER + INTERVAL + EVALUATION..time.end;
            if let Some(second) = due.find(|second| !self.is_critical_at(*second)) {
                return Err(format!("missed page for a silence or a pause, due at {second}"));
            }
        }
        Ok(())
    }

    /// A component that fails by itself for long enough is named in a critical notification, which no
    /// earlier acknowledgement covers.
    fn names_each_cause(&self) -> Result<(), String> {
        let mut pages = BTreeSet::new();
        for Episode { time, fault } in &self.story.episodes {
            let Fault::Broken(component) = *fault else { continue };
            let Some(deadline) = self.deadline(vec![time.clone()]) else { continue };

            let mut earlier = self.notifications.iter().filter(|it| it.second <= deadline);
            let Some(named) =
                earlier.rfind(|it| it.is_critical() && it.component() == Some(component))
            else {
                // An outage of Muster can hide the first cause until both are confirmed together.
                if self.has_outage_of_muster() {
                    continue;
                }
                return Err(format!("missed page for {component:?}, due at {deadline}"));
            };
            pages.insert((named.update.page.as_str(), component));
        }

        let keys: BTreeSet<&str> = pages.iter().map(|(page, _)| *page).collect();
        if keys.len() < pages.len() {
            return Err("missed page: a new cause has the page of an earlier one".to_owned());
        }
        Ok(())
    }

    fn has_outage_of_muster(&self) -> bool {
        self.world.outages.iter().any(|outage| overlap(outage, &self.story.chapter) > 0)
    }

    fn has_no_false_page(&self) -> Result<(), String> {
        // Nobody can start a maintenance while Muster is down.
        let is_planned = self.story.maintenance.is_some() && !self.has_outage_of_muster();
        for notification in &self.notifications {
            if is_planned || !self.justifies(notification) {
                let kind = notification.update.event().kind();
                return Err(format!("false page: {kind:?} at {}", notification.second));
            }
        }
        Ok(())
    }

    fn justifies(&self, notification: &Notification<'_>) -> bool {
        let now = notification.second;
        let recent = now.saturating_sub(WINDOW + INTERVAL)..now + 1;

        let mut failures = self.times_of(is_failure);
        failures.retain(|time| overlap(time, &recent) > 0);
        let is_restart = matches!(&*failures, [only] if overlap(only, &recent) <= LONGEST_RESTART);
        let has_pause = !self.times_of(|fault| fault == Fault::Paused).is_empty();
        if !failures.is_empty() && !is_restart && !has_pause {
            return true;
        }

        // The delays count from the last good heartbeat. A pause includes the restarts around it.
        let delay = if notification.is_critical() { LOST_AFTER } else { WARNING_AFTER };
        let troubles = self.times_of(|fault| has_pause || is_silence(fault));
        troubles.iter().any(|time| {
            let last_good = time.start.saturating_sub(INTERVAL + self.blind_time());
            now >= last_good + delay && now < time.end + INTERVAL + self.blind_time()
        })
    }

    /// For how long the outages of Muster in this chapter keep heartbeats from arriving.
    fn blind_time(&self) -> u64 {
        let outages = self.world.outages.iter().filter(|it| overlap(it, &self.story.chapter) > 0);
        outages.map(|outage| outage.end - outage.start + RECONNECT + INTERVAL).sum()
    }

    /// One story has one incident, which pages once for each cause and ends before the next story.
    fn has_one_incident(&self) -> Result<(), String> {
        let incidents: BTreeSet<u64> = self.notifications.iter().map(|it| it.incident.id).collect();
        // After an outage of Muster, the cluster may look stable although it has failed meanwhile.
        let allowed = if self.has_outage_of_muster() { 2 } else { 1 };
        let is_other = |it: &Notification<'_>| it.incident.kind() != IncidentKind::ClusterUnheard;
        if incidents.len() > allowed || self.notifications.iter().any(is_other) {
            return Err(format!("false page: one story has the incidents {incidents:?}"));
        }

        let mut faults: Vec<Fault> = self.story.episodes.iter().map(|it| it.fault).collect();
        faults.sort_by_key(|fault| format!("{fault:?}"));
        faults.dedup();
        let critical = self.notifications.iter().filter(|it| it.is_critical());
        let pages: BTreeSet<&str> = critical.map(|it| it.update.page.as_str()).collect();
        if pages.len() > faults.len() * allowed {
            return Err(format!("false page: {} pages for {} causes", pages.len(), faults.len()));
        }

        let last_fault = self.story.episodes.last().map_or(0, |it| it.time.end);
        let latest_end = last_fault + WINDOW + 2 * INTERVAL + self.blind_time();
        for notification in &self.notifications {
            let end = notification.incident.resolution().map(|end| second_of(end.time_us));
            if end.is_none_or(|end| end > latest_end) {
                return Err(format!("false page: the incident ends at {end:?}"));
            }
        }
        Ok(())
    }

    fn availability(&self) -> Result<(), String> {
        let Some(stored) = self.state.fleet().get(&self.cluster.id) else { return Ok(()) };
        let chapter = &self.story.chapter;
        let totals =
            stored.health.timeline().totals(&(log_time(chapter.start)..log_time(chapter.end)));
        let [down, silent, excused, planned] =
            [totals.down, totals.absent, totals.excused, totals.planned].map(|time| time.as_secs());

        let length = |times: &[Range<u64>]| times.iter().map(|it| it.end - it.start).sum::<u64>();
        // An outage of Muster divides an episode in two.
        let slack = |times: &[Range<u64>]| {
            let parts = times.len() + usize::from(self.has_outage_of_muster() && !times.is_empty());
            INTERVAL * u64::try_from(parts).unwrap_or(u64::MAX)
        };
        let require = |holds: bool, what: &str| {
            if holds { Ok(()) } else { Err(format!("wrong availability: {what}: {totals:?}")) }
        };

        // No time in which the cluster failed or was silent may count as up. A silence is noticed only
        // once its heartbeat is overdue.
        let faults = self.times_of(|_| true);
        let overdue = INTERVAL / 4 + EVALUATION;
        let not_up = down + silent + excused + planned;
        require(not_up + slack(&faults) + overdue >= length(&faults), "too much time is up")?;
        require(
            not_up <= length(&faults) + slack(&faults) + self.blind_time(),
            "too little is up",
        )?;
        require(excused <= self.blind_time(), "too much is excused")?;
        if self.story.maintenance.is_some() {
            return require(self.has_outage_of_muster() || down + silent == 0, "it was planned");
        }

        let outages = self.times_of(|fault| !is_silence(fault));
        let observable = self.observable(outages.clone());
        require(down <= length(&outages) + slack(&outages), "too much is down")?;
        require(down + slack(&observable) >= length(&observable), "too little is down")?;
        let silences = self.times_of(is_silence);
        // A silence continues through an outage of Muster.
        let hidden = if silences.is_empty() { 0 } else { self.blind_time() };
        require(silent <= length(&silences) + slack(&silences) + hidden, "too much is silent")
    }
}
