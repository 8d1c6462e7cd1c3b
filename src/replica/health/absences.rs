//! The one rule for a replica that does not respond: it may stay away for a while after it has announced
//! its shutdown, unless it is away again and again.
//!
//! Every replica tracks its peers, so that a change of the leader forgets nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_cluster::types::ReplicaId;
use tokio::time::Instant;

use super::{Delays, Episodes};

/// From this number of absences on, their times are added up. An upgrade and its rollback are two.
const REPEATED_ABSENCES: usize = 3;
/// For this time after a restart, a response may still be one of the previous process.
const OLD_RESPONSE_TIME: Duration = Duration::from_secs(7);

/// How to judge a replica while it does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    Unannounced,
    /// It has shut down cleanly, and is still expected back.
    Planned,
    /// It has shut down cleanly, and should be back by now.
    Overdue,
    /// Its recent absences add up to more than one restart may take.
    Repeated,
}

#[derive(Debug, Default)]
pub(super) struct Absences(BTreeMap<ReplicaId, PeerAbsences>);

#[derive(Debug, Default)]
struct PeerAbsences {
    episodes: Episodes,
    shutdown: Option<Shutdown>,
}

#[derive(Clone, Copy, Debug)]
struct Shutdown {
    announced: Instant,
    /// When the first health update of the next process arrived.
    restarted: Option<Instant>,
}

impl Absences {
    pub(super) fn note_shutdown(&mut self, peer: ReplicaId, now: Instant) {
        self.0.entry(peer).or_default().shutdown =
            Some(Shutdown { announced: now, restarted: None });
    }

    /// A health update does not end a shutdown: the new process can send long before its peers reach
    /// it, for example while the DNS still has its old address.
    pub(super) fn note_running(&mut self, peer: ReplicaId, now: Instant) {
        if let Some(shutdown) = self.0.get_mut(&peer).and_then(|peer| peer.shutdown.as_mut()) {
            shutdown.restarted.get_or_insert(now);
        }
    }

    /// Takes all peers, each with whether it responds.
    pub(super) fn note_responses(
        &mut self,
        peers: &BTreeMap<ReplicaId, bool>,
        delays: Delays,
        now: Instant,
    ) {
        self.0.retain(|id, _| peers.contains_key(id));
        for (id, responds) in peers {
            let peer = self.0.entry(*id).or_default();
            if !responds {
                peer.episodes.note_present(now);
                continue;
            }

            peer.episodes.note_absent(now, delays);
            let restarted = peer.shutdown.and_then(|shutdown| shutdown.restarted);
            if restarted.is_some_and(|at| now - at >= OLD_RESPONSE_TIME) {
                peer.shutdown = None;
            }
        }
    }

    pub(super) fn judge(&self, peer: ReplicaId, delays: Delays, now: Instant) -> Absence {
        let Some(PeerAbsences { episodes, shutdown }) = self.0.get(&peer) else {
            return Absence::Unannounced;
        };

        let is_frequent = episodes.is_present() && episodes.len() >= REPEATED_ABSENCES;
        if is_frequent && episodes.bad_time(now, delays) > delays.restart() {
            return Absence::Repeated;
        }
        match shutdown {
            None => Absence::Unannounced,
            Some(shutdown) if now - shutdown.announced < delays.restart() => Absence::Planned,
            Some(_) => Absence::Overdue,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: ReplicaId = ReplicaId(1);

    /// One peer, observed once a second with the default delays.
    struct Observer {
        absences: Absences,
        now: Instant,
    }

    impl Observer {
        fn new() -> Observer {
            Observer { absences: Absences::default(), now: Instant::now() }
        }

        fn pass(&mut self, seconds: u32, responds: bool) -> Absence {
            let delays = Delays::new(Duration::from_mins(1));
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                self.absences.note_responses(&[(PEER, responds)].into(), delays, self.now);
            }
            self.absences.judge(PEER, delays, self.now)
        }

        /// Returns the judgement at the end of the absence.
        fn restart(&mut self, seconds_away: u32) -> Absence {
            self.absences.note_shutdown(PEER, self.now);
            let absence = self.pass(seconds_away, false);
            self.absences.note_running(PEER, self.now);
            self.pass(10, true);
            absence
        }
    }

    #[test]
    fn a_restart_is_planned_until_the_new_process_responds() {
        let mut observer = Observer::new();
        observer.absences.note_shutdown(PEER, observer.now);
        observer.absences.note_running(PEER, observer.now);

        // The previous process has responded a moment ago, and then the DNS has its address.
        observer.pass(2, true);
        assert_eq!(observer.pass(30, false), Absence::Planned);

        observer.pass(1, true);
        assert_eq!(observer.pass(1, false), Absence::Unannounced);
    }

    #[test]
    fn a_restart_may_take_five_minutes() {
        assert_eq!(Observer::new().restart(299), Absence::Planned);
        assert_eq!(Observer::new().restart(301), Absence::Overdue);
    }

    #[test]
    fn absences_add_up_from_the_third_on() {
        let mut slow = Observer::new();
        assert_eq!(
            [200, 200, 20].map(|it| slow.restart(it)),
            [Absence::Planned, Absence::Planned, Absence::Repeated]
        );

        slow.pass(600, true);
        assert_eq!(slow.restart(200), Absence::Planned);

        let mut quick = Observer::new();
        assert_eq!([35; 6].map(|it| quick.restart(it)), [Absence::Planned; 6]);
    }
}
