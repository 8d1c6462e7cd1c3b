//! Automatic joins: of copies with empty disks, and of originals whose disks were reverted.

use std::time::Duration;

use muster_cluster::copies::{Admission, ExistingMember, Phase, Responder};
use muster_cluster::types::ReplicaId;

use super::Invariant;
use super::host::{Address, Disk};
use super::world::World;
use crate::simulation::event_queue::{Micros, SECONDS};
use crate::simulation::replica::{node_of, replica_id};

/// Longer than any restart or partition of an original.
pub(super) const REPLACE_AFTER: Micros = 10 * SECONDS;

/// The ID of a successor is higher by this than the one that it replaces.
const SUCCESSOR_OFFSET: usize = 100;

/// The host of an original, and of its successor.
pub(super) fn home_of(id: ReplicaId) -> Address {
    node_of(id) % SUCCESSOR_OFFSET
}

impl World {
    /// Asks a random original whether a newcomer may replace the member at `home`. Returns that
    /// original if it agrees.
    fn request_admission(&mut self, nonce: &str, home: Address) -> Option<Address> {
        let asked = self.rng.index(self.voters);
        // Without a quorum, the request fails before the rule applies.
        if self.hosts.get(asked)?.is_cut_off {
            return None;
        }

        let responder = match self.process(home).map(|process| process.phase) {
            _ if !self.can_reach(asked, home) => Responder::Nothing,
            Some(Phase::Starting | Phase::Running) => Responder::Member,
            Some(Phase::OldData) => Responder::Newcomer,
            Some(Phase::Copy) | None => Responder::Nothing,
        };
        let id = self.hosts.get(home)?.replica;
        let now = self.clock();
        let judge = self.running(asked)?;
        let heard = judge.known.last_message(id).unwrap_or(Duration::from_micros(judge.started_at));
        let member = ExistingMember { id, responder, silence: now.saturating_sub(heard) };
        let admission =
            judge.newcomers.judge(nonce, member, Duration::from_micros(REPLACE_AFTER), now);
        (admission == Admission::Admitted).then_some(asked)
    }

    /// One request of a copy with an empty disk. Such a copy restarts now and then.
    pub(super) fn ask_as_empty_copy(&mut self) {
        let home = self.rng.index(self.voters);
        let nonce = format!("copy {}", self.now / (2 * SECONDS));
        if self.request_admission(&nonce, home).is_some() {
            self.violate(Invariant::CopyStaysOut, &format!("an empty copy of {home} is admitted"));
        }
    }

    /// Does what an original with an outdated disk does next. Returns whether it has been replaced.
    pub(super) fn advance_replacement(&mut self, at: Address) -> bool {
        let successor = replica_id(at + SUCCESSOR_OFFSET);
        let Some(process) = self.process(at) else { return false };
        if process.phase != Phase::OldData {
            let members = &process.core.record().members;
            return members.contains_key(&successor) && !members.contains_key(&replica_id(at));
        }

        let asked = self.request_admission("reverted", at);
        let Some(asked) = asked.and_then(|asked| self.running(asked)) else { return false };
        if !asked.core.record().members.contains_key(&successor) {
            asked.propose_join(successor);
            return false;
        }

        self.stop(at, Some(self.now));
        if let Some(host) = self.hosts.get_mut(at) {
            host.replica = successor;
            host.disk = Disk::default();
        }
        false
    }
}
