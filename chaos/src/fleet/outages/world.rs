//! The ground truth: what happens to each cluster, and to Muster. Times are in seconds.

use std::ops::Range;

use muster_types::component::Component;

use super::histories::HISTORIES;
use crate::random::SeededRng;

pub(super) const MINUTE: u64 = 60;
/// Each story has a chapter of this length to itself, and is over well before the chapter ends.
const CHAPTER: u64 = 100 * MINUTE;
const CHAPTERS: u64 = 3;
/// By how much planned work can outlast its silence without a page.
const OVERRUN: u64 = 45;
/// A fleet of this size can be disrupted.
const LARGE_FLEET: usize = 12;
/// In some large fleets, this majority is not in production.
const DEVELOPMENT_CLUSTERS: usize = 8;
const SMALL_FLEET: usize = 3;

const COMPONENTS: [Component; 5] = [
    Component::Pachd,
    Component::Database,
    Component::ObjectStore,
    Component::Etcd,
    Component::Certificate,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Broken(Component),
    Paused,
    /// pachd still works, and sends its hourly heartbeats.
    AgentDead,
    /// Neither pachd nor the agent runs.
    NodeDead,
}

pub(super) const CRASHED: Fault = Fault::Broken(Component::Pachd);

#[derive(Clone, Debug)]
pub(super) struct Episode {
    pub(super) time: Range<u64>,
    pub(super) fault: Fault,
}

/// Related episodes of one cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Story {
    pub(super) name: &'static str,
    pub(super) chapter: Range<u64>,
    /// In order, without overlaps.
    pub(super) episodes: Vec<Episode>,
    pub(super) silences: Vec<Range<u64>>,
    /// The silences are no maintenance.
    pub(super) is_muted: bool,
    pub(super) expectation: Expectation,
    pub(super) engineer: Engineer,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Expectation {
    Quiet,
    /// Unless the engineer resolves it, or Muster has an outage.
    OnePage,
    /// The lengths of the episodes decide.
    #[default]
    ByDuration,
}

/// The habits of the person on call.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Engineer {
    pub(super) acknowledges_in_muster: bool,
    pub(super) acknowledges_in_pager: bool,
    /// Resolves a page at the pager as soon as its clusters work.
    pub(super) resolves: bool,
}

impl Engineer {
    fn generate(rng: &mut SeededRng) -> Engineer {
        Engineer {
            acknowledges_in_muster: rng.coin(),
            acknowledges_in_pager: rng.coin(),
            resolves: rng.coin(),
        }
    }
}

/// A time in which all clusters have one trouble for long enough to page.
#[derive(Clone, Debug)]
pub(super) struct CommonCause {
    pub(super) chapter: Range<u64>,
    pub(super) episode: Episode,
}

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) id: String,
    pub(super) is_production: bool,
    pub(super) stories: Vec<Story>,
    /// An agent of release 0.7.0 runs its probes before it connects to Muster.
    pub(super) probes_first: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct World {
    pub(super) clusters: Vec<Cluster>,
    /// The times in which Muster, which is also the issuer, is down.
    pub(super) outages: Vec<Range<u64>>,
    pub(super) common_causes: Vec<CommonCause>,
    pub(super) end: u64,
}

impl World {
    pub(super) fn generate(seed: u64) -> World {
        let mut rng = SeededRng::stream(seed, "world");
        let is_large = seed.is_multiple_of(5);
        let size = if is_large { LARGE_FLEET } else { SMALL_FLEET };
        let cluster = |number| Cluster {
            id: format!("c{number}"),
            is_production: !seed.is_multiple_of(10) || number >= DEVELOPMENT_CLUSTERS,
            stories: Vec::new(),
            probes_first: rng.coin(),
        };
        let clusters = (0..size).map(cluster).collect();
        let mut world = World { clusters, ..World::default() };

        if is_large {
            world.add_fleet_chapters(&mut rng);
        } else {
            for _ in 0..CHAPTERS {
                world.add_independent_stories(&mut rng);
            }
        }
        world
    }

    fn next_chapter(&mut self, length: u64) -> Range<u64> {
        self.end += length;
        self.end - length..self.end
    }

    fn add_independent_stories(&mut self, rng: &mut SeededRng) {
        let chapter = self.next_chapter(CHAPTER);
        for cluster in &mut self.clusters {
            cluster.stories.push(Story::generate(rng, chapter.clone()));
        }
        if rng.permille(400) {
            self.add_outage(rng, chapter.start + 3 * MINUTE..chapter.start + 40 * MINUTE);
        }
    }

    fn add_outage(&mut self, rng: &mut SeededRng, starts: Range<u64>) {
        let start = rng.between(starts.start, starts.end);
        let longest = if rng.coin() { 90 } else { 10 * MINUTE };
        self.outages.push(start..start + rng.between(5, longest));
    }

    /// An outage of Muster, routine work on all clusters, and failures that all of them have in common.
    fn add_fleet_chapters(&mut self, rng: &mut SeededRng) {
        let chapter = self.next_chapter(20 * MINUTE);
        self.add_outage(rng, 3 * MINUTE..5 * MINUTE);
        self.add_to_all(&Story { name: "quiet", chapter, ..Story::default() });

        for (name, fault) in [("upgrade", CRASHED), ("restart of all agents", Fault::AgentDead)] {
            let mut story = self.next_fleet_story(name, fault, rng.between(30, 2 * MINUTE));
            story.expectation = Expectation::Quiet;
            self.add_to_all(&story);
        }

        let component = if rng.coin() { Component::Issuer } else { Component::ObjectStore };
        for (name, fault) in
            [("common cause", Fault::Broken(component)), ("network", Fault::AgentDead)]
        {
            let mut story =
                self.next_fleet_story(name, fault, rng.between(6 * MINUTE, 14 * MINUTE));
            story.engineer = Engineer::generate(rng);
            self.add_to_all(&story);
            for episode in story.episodes {
                self.common_causes.push(CommonCause { chapter: story.chapter.clone(), episode });
            }
        }

        self.add_second_symptom(rng);
        self.add_night(rng, Fault::Broken(Component::ObjectStore), 8 * MINUTE);
        self.add_night(rng, Fault::AgentDead, 140);
    }

    /// The common database fails, and then every pachd crashes or every node dies.
    fn add_second_symptom(&mut self, rng: &mut SeededRng) {
        let mut story = self.next_fleet_story("second symptom", CRASHED, 14 * MINUTE);
        let start = story.chapter.start + MINUTE;
        let change = start + 7 * MINUTE;
        let second = if rng.coin() { CRASHED } else { Fault::NodeDead };
        story.episodes = vec![
            Episode { time: start..change, fault: Fault::Broken(Component::Database) },
            Episode { time: change..change + 7 * MINUTE, fault: second },
        ];
        self.add_to_all(&story);

        for (episode, chapter) in
            story.episodes.into_iter().zip([start..change, change..story.chapter.end])
        {
            self.common_causes.push(CommonCause { chapter, episode });
        }
    }

    /// The development clusters are switched off, and then the last cluster has a fault.
    fn add_night(&mut self, rng: &mut SeededRng, fault: Fault, length: u64) {
        let night = self.next_fleet_story("night", Fault::NodeDead, 16 * MINUTE);
        let start = night.chapter.start + MINUTE + rng.between(30, 5 * MINUTE);
        let mut failure = Some(Episode { time: start..start + length, fault });
        for cluster in self.clusters.iter_mut().rev() {
            let mut story = night.clone();
            if cluster.is_production {
                story.episodes = Vec::from_iter(failure.take());
            }
            cluster.stories.push(story);
        }
    }

    /// Its chapter is long enough that the trouble does not count in the next one.
    fn next_fleet_story(&mut self, name: &'static str, fault: Fault, length: u64) -> Story {
        let chapter = self.next_chapter(length + 17 * MINUTE);
        let start = chapter.start + MINUTE;
        Story {
            name,
            chapter,
            episodes: vec![Episode { time: start..start + length, fault }],
            ..Story::default()
        }
    }

    fn add_to_all(&mut self, story: &Story) {
        for cluster in &mut self.clusters {
            cluster.stories.push(story.clone());
        }
    }

    pub(super) fn is_muster_down(&self, now: u64) -> bool {
        self.outages.iter().any(|outage| outage.contains(&now))
    }
}

impl Cluster {
    pub(super) fn story_at(&self, now: u64) -> Option<&Story> {
        self.stories.iter().find(|story| story.chapter.contains(&now))
    }

    pub(super) fn fault_at(&self, now: u64) -> Option<Fault> {
        let episodes = &self.story_at(now)?.episodes;
        episodes.iter().find(|episode| episode.time.contains(&now)).map(|episode| episode.fault)
    }
}

/// Appends episodes to a story.
struct Writer<'a> {
    rng: &'a mut SeededRng,
    now: u64,
    episodes: Vec<Episode>,
}

impl Writer<'_> {
    fn fail(&mut self, fault: Fault, shortest: u64, longest: u64) {
        let start = self.now;
        self.work(shortest, longest);
        self.episodes.push(Episode { time: start..self.now, fault });
    }

    fn work(&mut self, shortest: u64, longest: u64) {
        self.now += self.rng.between(shortest, longest);
    }
}

impl Story {
    fn generate(rng: &mut SeededRng, chapter: Range<u64>) -> Story {
        let engineer = Engineer::generate(rng);
        let start = chapter.start + rng.between(5 * MINUTE, 10 * MINUTE);
        if rng.permille(400)
            && let Some(history) = rng.pick(&HISTORIES)
        {
            return Story {
                name: history.name,
                chapter,
                episodes: history.episodes(start),
                expectation: history.expectation,
                engineer,
                ..Story::default()
            };
        }
        Story { chapter, engineer, ..Story::with_random_lengths(rng, start) }
    }

    fn with_random_lengths(rng: &mut SeededRng, start: u64) -> Story {
        let mut components = COMPONENTS;
        rng.shuffle(&mut components);
        let [first, second, ..] = components.map(Fault::Broken);
        let kind = rng.below(20);

        let mut story = Writer { rng, now: start, episodes: Vec::new() };
        let name = match kind {
            0 => "quiet",
            1 | 2 => {
                story.fail(CRASHED, 5, 2 * MINUTE);
                "restart"
            }
            3 => {
                story.fail(first, 2 * MINUTE, 25 * MINUTE);
                "lasting outage"
            }
            4 => {
                for _ in 0..4 {
                    story.fail(CRASHED, 4 * MINUTE, 5 * MINUTE);
                    story.work(30, 2 * MINUTE);
                }
                "crash loop"
            }
            5 => {
                for _ in 0..7 {
                    story.fail(first, 100, 130);
                    story.work(70, 130);
                }
                "intermittent outage"
            }
            6 => {
                story.fail(first, 5 * MINUTE, 12 * MINUTE);
                story.fail(second, 5 * MINUTE, 12 * MINUTE);
                "changing cause"
            }
            7 => {
                for _ in 0..8 {
                    story.fail(first, MINUTE, 2 * MINUTE);
                    story.fail(second, MINUTE, 2 * MINUTE);
                }
                "alternating causes"
            }
            8 => {
                story.fail(CRASHED, 5, MINUTE);
                story.fail(Fault::Paused, 2 * MINUTE, 20 * MINUTE);
                story.fail(CRASHED, 5, MINUTE);
                "pause"
            }
            9 => {
                let fault = if story.rng.coin() { Fault::AgentDead } else { Fault::NodeDead };
                story.fail(fault, 30, 70 * MINUTE);
                "silence"
            }
            10 => {
                story.fail(Fault::AgentDead, 12 * MINUTE, 20 * MINUTE);
                story.fail(first, 5 * MINUTE, 12 * MINUTE);
                "failure after a dead agent"
            }
            11 => {
                story.fail(first, 5 * MINUTE, 14 * MINUTE);
                story.work(MINUTE, 9 * MINUTE);
                story.fail(first, 5 * MINUTE, 12 * MINUTE);
                "repair that does not hold"
            }
            12 => {
                story.fail(first, 5 * MINUTE, 8 * MINUTE);
                story.fail(Fault::NodeDead, 5 * MINUTE, 20 * MINUTE);
                "down, then dead"
            }
            13 => {
                story.fail(Fault::NodeDead, 11 * MINUTE, 14 * MINUTE);
                story.fail(CRASHED, 30, 2 * MINUTE);
                "agent returns before pachd"
            }
            14 => {
                story.fail(first, 5 * MINUTE, 8 * MINUTE);
                story.fail(Fault::NodeDead, 80, 100);
                story.fail(first, MINUTE, 3 * MINUTE);
                "gap in an outage"
            }
            _ => return Story::with_silences(story, first),
        };
        Story { name, episodes: story.episodes, ..Story::default() }
    }

    fn with_silences(mut story: Writer<'_>, broken: Fault) -> Story {
        let start = story.now;
        let mut silences = Vec::new();
        let mut is_muted = false;
        let name = match story.rng.below(5) {
            0 => {
                story.work(10, MINUTE);
                story.fail(broken, 5 * MINUTE, 9 * MINUTE);
                silences.push(start..story.now - OVERRUN);
                "short overrun"
            }
            1 => {
                story.work(10, MINUTE);
                story.fail(CRASHED, 9 * MINUTE, 12 * MINUTE);
                let retry = start + 5 * MINUTE;
                silences.extend([start..retry - story.rng.between(1, OVERRUN), retry..story.now]);
                "retried deployment"
            }
            2 | 3 => {
                let fault = if story.rng.coin() { broken } else { Fault::NodeDead };
                story.fail(fault, 12 * MINUTE, 20 * MINUTE);
                silences.push(start + 2 * MINUTE..story.now - story.rng.between(0, OVERRUN));
                is_muted = story.rng.coin();
                "silenced after the failure, and repaired"
            }
            _ => {
                story.work(10, 2 * MINUTE);
                let fault = if story.rng.coin() { broken } else { Fault::NodeDead };
                story.fail(fault, 3 * MINUTE, 25 * MINUTE);
                story.work(1, 3 * MINUTE);
                silences.push(start..story.now);
                "maintenance"
            }
        };
        Story { name, episodes: story.episodes, silences, is_muted, ..Story::default() }
    }
}
