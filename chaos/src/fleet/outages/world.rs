//! The ground truth: what happens to each cluster, and to Muster. Times are in seconds.

use std::ops::Range;

use muster_types::component::Component;

use crate::random::SeededRng;

pub(super) const MINUTE: u64 = 60;
/// Each story has a chapter of this length to itself, and is over well before the chapter ends.
const CHAPTER: u64 = 100 * MINUTE;
const CHAPTERS: u64 = 3;
/// A fleet of this size can be disrupted.
const LARGE_FLEET: usize = 12;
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
    pub(super) maintenance: Option<Range<u64>>,
    /// An operator acknowledges each critical incident at once.
    pub(super) is_acknowledged: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) id: String,
    pub(super) stories: Vec<Story>,
    /// An agent of release 0.7.0 runs its probes before it connects to Muster.
    pub(super) probes_first: bool,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) clusters: Vec<Cluster>,
    /// The times in which Muster, which is also the issuer, is down.
    pub(super) outages: Vec<Range<u64>>,
    /// The chapter in which one component fails for all clusters.
    pub(super) common_cause: Option<(Range<u64>, Component)>,
    pub(super) end: u64,
}

impl World {
    pub(super) fn generate(seed: u64) -> World {
        let mut rng = SeededRng::stream(seed, "world");
        let is_large = seed.is_multiple_of(5);
        let size = if is_large { LARGE_FLEET } else { SMALL_FLEET };
        let cluster = |number| Cluster {
            id: format!("c{number}"),
            stories: Vec::new(),
            probes_first: rng.coin(),
        };
        let clusters = (0..size).map(cluster).collect();
        let mut world = World { clusters, outages: Vec::new(), common_cause: None, end: 0 };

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

    /// An outage of Muster, an upgrade of all clusters, and a failure that all of them have in common.
    fn add_fleet_chapters(&mut self, rng: &mut SeededRng) {
        let chapter = self.next_chapter(20 * MINUTE);
        self.add_outage(rng, 3 * MINUTE..5 * MINUTE);
        self.add_to_all("quiet", &chapter, &[]);

        let chapter = self.next_chapter(20 * MINUTE);
        let restart = chapter.start + MINUTE..chapter.start + MINUTE + rng.between(30, 2 * MINUTE);
        let episode = Episode { time: restart, fault: Fault::Broken(Component::Pachd) };
        self.add_to_all("upgrade", &chapter, &[episode]);

        let chapter = self.next_chapter(30 * MINUTE);
        let component =
            rng.pick(&[Component::Issuer, Component::ObjectStore]).unwrap_or(Component::Issuer);
        let time = chapter.start + MINUTE..chapter.start + rng.between(7 * MINUTE, 15 * MINUTE);
        self.add_to_all(
            "common cause",
            &chapter,
            &[Episode { time, fault: Fault::Broken(component) }],
        );
        self.common_cause = Some((chapter, component));
    }

    fn add_to_all(&mut self, name: &'static str, chapter: &Range<u64>, episodes: &[Episode]) {
        for cluster in &mut self.clusters {
            let episodes = episodes.to_vec();
            cluster.stories.push(Story {
                name,
                chapter: chapter.clone(),
                episodes,
                ..Story::default()
            });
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
        let mut components = COMPONENTS;
        rng.shuffle(&mut components);
        let [first, second, ..] = components.map(Fault::Broken);
        let is_acknowledged = rng.coin();
        let kind = rng.below(12);
        let start = chapter.start + rng.between(5 * MINUTE, 10 * MINUTE);

        let mut story = Writer { rng, now: start, episodes: Vec::new() };
        let mut maintenance = None;
        let name = match kind {
            0 => "quiet",
            1 | 2 => {
                story.fail(Fault::Broken(Component::Pachd), 5, 2 * MINUTE);
                "restart"
            }
            3 => {
                story.fail(first, 2 * MINUTE, 25 * MINUTE);
                "lasting outage"
            }
            4 => {
                for _ in 0..4 {
                    story.fail(Fault::Broken(Component::Pachd), 4 * MINUTE, 5 * MINUTE);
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
                story.fail(Fault::Broken(Component::Pachd), 5, MINUTE);
                story.fail(Fault::Paused, 2 * MINUTE, 20 * MINUTE);
                story.fail(Fault::Broken(Component::Pachd), 5, MINUTE);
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
            _ => {
                story.work(10, 2 * MINUTE);
                let fault = if story.rng.coin() { first } else { Fault::NodeDead };
                story.fail(fault, 3 * MINUTE, 25 * MINUTE);
                story.work(1, 3 * MINUTE);
                maintenance = Some(start..story.now);
                "maintenance"
            }
        };
        Story { name, chapter, episodes: story.episodes, maintenance, is_acknowledged }
    }
}
