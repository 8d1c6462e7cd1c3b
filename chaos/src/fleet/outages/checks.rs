//! The guarantees of the manual, in terms of the ground truth. An agent sees its cluster only once in each
//! interval, so each guarantee allows that much for each episode. Nothing can be observed during an
//! outage of Muster, or until the agents have reconnected.

use std::ops::Range;

use muster_log::{FleetEventKind, IncidentKind};
use muster_state::State;
use muster_system::saturating_cast;

use super::pager::{Page, Pager};
use super::run::{INTERVAL, Outcome, RECONNECT, log_time};
use super::world::{Cluster, CommonCause, Episode, Expectation, Fault, MINUTE, Story, World};

/// The three rules: down in a row, down within the window, and down or absent within the window.
const DOWN_IN_A_ROW: u64 = 3 * MINUTE;
const DOWN_IN_WINDOW: u64 = 6 * MINUTE;
const NOT_UP_IN_WINDOW: u64 = 10 * MINUTE;
const WINDOW: u64 = 15 * MINUTE;
/// By how much "about 3 minutes" may differ.
const ABOUT: u64 = 30;
/// An outage is over when the cluster has worked for about this long.
const STABLE_AFTER: u64 = 3 * MINUTE;
/// The leader needs a moment to evaluate a cluster, and pages wait briefly for each other.
const EVALUATION: u64 = 3;
const DELIVERY: u64 = 12;

struct StoryCheck<'a> {
    world: &'a World,
    state: &'a State,
    cluster: &'a Cluster,
    story: &'a Story,
    /// The pages of this chapter that name the cluster.
    pages: Vec<&'a Page>,
}

pub(super) fn violations(world: &World, Outcome { state, pager }: &Outcome) -> Vec<String> {
    let mut found = Vec::new();
    for cluster in &world.clusters {
        for story in &cluster.stories {
            let mut pages = pages_in(pager, &story.chapter);
            pages.retain(|page| page.mentions_of(&cluster.id).next().is_some());
            let check = StoryCheck { world, state, cluster, story, pages };

            let results = [
                check.meets_its_expectation(),
                check.has_an_open_page_when_needed(),
                check.wakes_for_each_new_outage(),
                check.has_no_false_page(),
                check.pages_once_for_each_outage(),
                check.availability(),
                check.announces_true_durations(),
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
    found.extend(check_disruptions(world, pager).err());
    found
}

fn pages_in<'a>(pager: &'a Pager, time: &Range<u64>) -> Vec<&'a Page> {
    pager.pages.iter().filter(|page| time.contains(&page.open.start)).collect()
}

/// A common cause has one page, which quotes it. Nothing else pages for the fleet.
fn check_disruptions(world: &World, pager: &Pager) -> Result<(), String> {
    for page in pager.pages.iter().filter(|page| page.mentions_of("").next().is_some()) {
        if !world.common_causes.iter().any(|it| it.episode.time.contains(&page.open.start)) {
            return Err(format!("false page for the fleet at {}", page.open.start));
        }
    }

    for CommonCause { chapter, episode } in &world.common_causes {
        let pages = pages_in(pager, chapter);
        if pages.len() > 1 {
            return Err(format!("false page: {} pages for {episode:?}", pages.len()));
        }
        let component =
            if let Fault::Broken(component) = episode.fault { Some(component) } else { None };
        let due = episode.time.start + DOWN_IN_A_ROW + INTERVAL + DELIVERY;
        let mut mentions = pages.iter().flat_map(|page| page.mentions_of(""));
        if !mentions.any(|it| it.component == component && it.second <= due) {
            return Err(format!("missed page for the fleet: {episode:?}"));
        }
    }
    Ok(())
}

/// The least time of these episodes that heartbeats have shown within the window.
fn observed_at_least(times: &[Range<u64>], now: u64) -> u64 {
    let window = now.saturating_sub(WINDOW - INTERVAL)..now;
    times.iter().map(|time| overlap(time, &window).saturating_sub(INTERVAL)).sum()
}

/// The most time that heartbeats can have shown.
fn observed_at_most(times: &[Range<u64>], now: u64) -> u64 {
    let window = now.saturating_sub(WINDOW + INTERVAL + DELIVERY)..now + 1;
    let lengths = times.iter().map(|time| overlap(time, &window)).filter(|length| *length > 0);
    lengths.map(|length| length + INTERVAL).sum()
}

fn overlap(a: &Range<u64>, b: &Range<u64>) -> u64 {
    a.end.min(b.end).saturating_sub(a.start.max(b.start))
}

fn is_failure(fault: Fault) -> bool {
    matches!(fault, Fault::Broken(_))
}

fn is_absence(fault: Fault) -> bool {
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

    fn may_page(&self) -> bool {
        self.cluster.is_production && self.story.silences.is_empty()
    }

    fn has_outage_of_muster(&self) -> bool {
        self.world.outages.iter().any(|outage| overlap(outage, &self.story.chapter) > 0)
    }

    /// For how long the outages of Muster in this chapter keep heartbeats from arriving.
    fn blind_time(&self) -> u64 {
        let outages = self.world.outages.iter().filter(|it| overlap(it, &self.story.chapter) > 0);
        outages.map(|outage| outage.end - outage.start + RECONNECT + INTERVAL).sum()
    }

    fn meets_its_expectation(&self) -> Result<(), String> {
        // Nobody can start a maintenance while Muster is down, or see how long a fault lasts.
        if self.has_outage_of_muster() {
            return Ok(());
        }
        let expectation = if self.may_page() { self.story.expectation } else { Expectation::Quiet };
        match (expectation, self.pages.first()) {
            (Expectation::Quiet, Some(page)) => Err(format!("false page at {}", page.open.start)),
            (Expectation::OnePage, None) => Err("missed page".to_owned()),
            _ => Ok(()),
        }
    }

    /// While one of the three rules certainly holds, a page is open, whatever the engineer has done before.
    fn has_an_open_page_when_needed(&self) -> Result<(), String> {
        if !self.may_page() {
            return Ok(());
        }
        let failures = self.observable(self.times_of(is_failure));
        let troubles = self.observable(self.times_of(|_| true));

        for now in troubles.iter().cloned().flatten() {
            let in_a_row = |times: &[Range<u64>]| {
                let current = times.iter().find(|time| time.contains(&now));
                current.map_or(0, |time| (now - time.start).saturating_sub(INTERVAL + DELIVERY))
            };
            let rule_holds = in_a_row(&failures) >= DOWN_IN_A_ROW
                || (in_a_row(&failures) > 0
                    && observed_at_least(&self.current_outage(&failures, now), now - DELIVERY)
                        >= DOWN_IN_WINDOW)
                || (in_a_row(&troubles) > ABOUT
                    && observed_at_least(&self.current_outage(&troubles, now), now - DELIVERY)
                        >= NOT_UP_IN_WINDOW);
            if rule_holds && !self.pages.iter().any(|page| page.open.contains(&now)) {
                return Err(format!("missed page: none is open at {now}"));
            }
        }
        Ok(())
    }

    /// The times since the cluster may last have counted as stable.
    fn current_outage(&self, times: &[Range<u64>], now: u64) -> Vec<Range<u64>> {
        let start = self.possible_outage_starts().into_iter().rfind(|start| *start <= now);
        times.iter().filter(|time| Some(time.start) >= start).cloned().collect()
    }

    fn possible_outage_starts(&self) -> Vec<u64> {
        let mut starts = Vec::new();
        let mut previous_end = None;
        for time in self.observable(self.times_of(|_| true)) {
            // Muster learns of a fault only with the next heartbeat.
            if previous_end.is_none_or(|end| time.start + INTERVAL >= end + STABLE_AFTER) {
                starts.push(time.start);
            }
            previous_end = Some(time.end);
        }
        starts
    }

    /// A lasting failure of another component, or one after a repair, wakes the engineer again.
    fn wakes_for_each_new_outage(&self) -> Result<(), String> {
        if !self.may_page() || self.has_outage_of_muster() {
            return Ok(());
        }

        let mut previous: Option<&Episode> = None;
        for episode in &self.story.episodes {
            let Episode { time, fault } = episode;
            let is_new = previous.replace(episode).is_none_or(|earlier| {
                earlier.fault != *fault
                    || time.start > earlier.time.end + STABLE_AFTER + ABOUT + INTERVAL
            });
            let due = time.start + DOWN_IN_A_ROW + INTERVAL + DELIVERY;
            let Fault::Broken(component) = *fault else { continue };
            if !is_new || time.end < due {
                continue;
            }

            let new_pages = self.pages.iter().filter(|page| page.open.start >= time.start);
            let mut mentions = new_pages.flat_map(|page| page.mentions_of(&self.cluster.id));
            if !mentions.any(|it| it.second <= due && it.component == Some(component)) {
                return Err(format!("missed page: nobody was woken for {component:?} by {due}"));
            }
        }
        Ok(())
    }

    /// Each trigger comes while the cluster has trouble, and each page needs one of the three rules.
    fn has_no_false_page(&self) -> Result<(), String> {
        let failures = self.times_of(is_failure);
        let troubles = self.times_of(|_| true);
        // An agent that runs causes a page with a heartbeat. Only its absence needs a timer, which
        // can expire between the recovery and the next heartbeat.
        let age_of_evidence = if self.times_of(is_absence).is_empty() { 0 } else { INTERVAL };
        let delay = age_of_evidence + DELIVERY + self.blind_time();
        for page in &self.pages {
            for now in page.mentions_of(&self.cluster.id).map(|mention| mention.second) {
                let recent = now.saturating_sub(delay)..now + 1;
                if troubles.iter().all(|time| overlap(time, &recent) == 0) {
                    return Err(format!("false page: a trigger at {now}, after the recovery"));
                }
            }

            let Some(first) = page.mentions_of(&self.cluster.id).next() else { continue };
            let now = first.second;
            let down = observed_at_most(&failures, now);
            let in_a_row = failures.iter().map(|time| overlap(time, &(0..now + 1))).max();
            // An outage of Muster can hide the time between two failures.
            let may_look_unbroken = self.has_outage_of_muster() && failures.len() > 1;
            let is_justified = in_a_row >= Some(DOWN_IN_A_ROW - ABOUT)
                || may_look_unbroken
                || down >= DOWN_IN_WINDOW - ABOUT
                || observed_at_most(&troubles, now) + self.blind_time() >= NOT_UP_IN_WINDOW;
            if !is_justified {
                return Err(format!("false page at {now}"));
            }
            if page.acknowledged == Some(page.open.start) {
                return Err(format!("missed page: that of {now} was acknowledged at once"));
            }
        }
        Ok(())
    }

    /// A crash loop pages once, and Muster resolves each page when the cluster is stable.
    fn pages_once_for_each_outage(&self) -> Result<(), String> {
        let mut faults: Vec<Fault> = self.story.episodes.iter().map(|it| it.fault).collect();
        faults.sort_by_key(|fault| format!("{fault:?}"));
        faults.dedup();
        let outages = if self.story.engineer.resolves || self.has_outage_of_muster() {
            self.story.episodes.len()
        } else if self.story.expectation == Expectation::OnePage {
            1
        } else {
            self.possible_outage_starts().len()
        };
        if self.pages.len() > faults.len() * outages {
            return Err(format!("false page: {} pages for {outages} outages", self.pages.len()));
        }

        let last_fault = self.story.episodes.last().map_or(0, |it| it.time.end);
        let latest_end = last_fault + STABLE_AFTER + ABOUT + 2 * INTERVAL + self.blind_time();
        if self.pages.iter().any(|page| page.open.end > latest_end) {
            return Err(format!("late end: a page is still open at {latest_end}"));
        }
        Ok(())
    }

    /// Each duration in a notification counts from the start of an outage, and that of a recovery
    /// until its end. A heartbeat shows each of the two up to one interval off.
    fn announces_true_durations(&self) -> Result<(), String> {
        let troubles = self.times_of(|_| true);
        let slack = INTERVAL + EVALUATION + self.blind_time();
        let second = |time: muster_state::LogTime| (time - log_time(0)).as_secs();

        let incidents =
            self.state.incidents().of_subject(IncidentKind::ClusterUnheard, &self.cluster.id);
        for incident in incidents.filter(|it| self.story.chapter.contains(&second(it.opened()))) {
            for update in &incident.updates {
                let event = &update.event;
                let end = if update.is_start() {
                    event.time
                } else if event.kind() == FleetEventKind::ClusterRecovered {
                    incident.calm_since.unwrap_or(event.time)
                } else {
                    continue;
                };

                let start = second(end - event.duration);
                // An outage of Muster delays the start, but never makes it earlier.
                let earliest = |time: &Range<u64>| {
                    time.start.saturating_sub(INTERVAL + EVALUATION + RECONNECT)
                };
                let has_true_start =
                    troubles.iter().any(|it| (earliest(it)..=it.start + slack).contains(&start));
                let has_true_end = update.is_start()
                    || troubles.iter().any(|it| it.end.abs_diff(second(end)) <= slack);
                if !has_true_start || !has_true_end {
                    return Err(format!(
                        "wrong duration: {:?} from {start} to {}",
                        event.kind(),
                        second(end)
                    ));
                }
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
            INTERVAL * saturating_cast::<u64>(parts)
        };
        let require = |holds: bool, what: &str| {
            if holds { Ok(()) } else { Err(format!("wrong availability: {what}: {totals:?}")) }
        };

        // No time in which the cluster failed or was silent may count as up. An absence is noticed only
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
        if let Some(first_silence) = self.story.silences.first()
            && !self.story.is_muted
        {
            // An outage of Muster can hide whether the fault or the silence came first.
            if self.has_outage_of_muster() {
                return Ok(());
            }
            if faults.iter().all(|it| it.start >= first_silence.start) {
                let overlaps =
                    |time| self.story.silences.iter().map(|it| overlap(time, it)).sum::<u64>();
                let unplanned = length(&faults).saturating_sub(faults.iter().map(overlaps).sum());
                return require(down + silent <= unplanned, "it was planned");
            }
            require(planned == 0, "it began before the silence")?;
        }

        let outages = self.times_of(|fault| !is_absence(fault));
        let observable = self.observable(outages.clone());
        require(down <= length(&outages) + slack(&outages), "too much is down")?;
        require(down + slack(&observable) >= length(&observable), "too little is down")?;
        let absences = self.times_of(is_absence);
        // An absence continues through an outage of Muster.
        let hidden = if absences.is_empty() { 0 } else { self.blind_time() };
        require(silent <= length(&absences) + slack(&absences) + hidden, "too much is silent")
    }
}
