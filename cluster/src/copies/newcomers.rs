//! Whether a process with an empty or outdated data directory may replace the member of its name.
//!
//! An admitted newcomer receives the whole state, and applies its configuration to the group. So a
//! copy of an installation must not be admitted while the member is running or merely restarting.
//!
//! For an automatic join, the replica that receives the request first confirms that the group has a
//! quorum. It then waits until the member with the newcomer's name has been silent for
//! `--replace-after`.
//!
//! A replica keeps its outdated data until it is admitted, because if the group has lost its
//! quorum, that data may be the newest remaining copy.
//!
//! The leader removes a learner that has not finished joining, and has been silent for five times
//! `--replace-after`.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_hooks::mutant;

use super::SILENCE_MAX;
use crate::types::ReplicaId;

/// A newcomer that has run beside the member is probably a copy. It waits this many times longer, so
/// that it does not take over during a reboot.
const COPY_DELAY_FACTOR: u32 = 5;
/// A short `replace_after` suits pods, which never return, but does not shorten a reboot.
const COPY_DELAY_MIN: Duration = Duration::from_mins(5);
/// A newcomer asks every few seconds, but possibly at another replica each time.
const MEMORY: Duration = Duration::from_mins(10);
/// Several copies of every member.
const COPIES_MAX: usize = 256;

/// What answers at the peer address of the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Responder {
    /// The member itself, which may still be starting.
    Member,
    /// A process with the member's name, and an empty or outdated data directory.
    Newcomer,
    Nothing,
}

/// What the deciding replica knows about the member that has the newcomer's name.
#[derive(Clone, Copy, Debug)]
pub struct ExistingMember {
    pub id: ReplicaId,
    pub responder: Responder,
    /// Since its last message, or since the start of the deciding replica.
    pub silence: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Admitted,
    MemberResponds,
    MemberMayRestart { required_silence: Duration },
}

/// The newcomers that were refused because the member responded, each with the time of its last request.
#[derive(Debug, Default)]
pub struct Newcomers(BTreeMap<(ReplicaId, String), Duration>);

impl Newcomers {
    /// `nonce` identifies the process of the newcomer.
    pub fn judge(
        &mut self,
        nonce: &str,
        member: ExistingMember,
        replace_after: Duration,
        now: Duration,
    ) -> Admission {
        if mutant!(NewcomerAlwaysAdmitted) {
            return Admission::Admitted;
        }

        self.0.retain(|_, last_request| now < *last_request + MEMORY);
        let key = (member.id, nonce.to_owned());
        let is_known_copy = self.0.contains_key(&key);
        let responds = member.responder == Responder::Member;
        if is_known_copy || (responds && self.0.len() < COPIES_MAX) {
            self.0.insert(key, now);
        }
        if responds {
            return Admission::MemberResponds;
        }

        let required_silence = if is_known_copy {
            replace_after.saturating_mul(COPY_DELAY_FACTOR).max(COPY_DELAY_MIN)
        } else if member.responder == Responder::Newcomer {
            // The member cannot be restarting at an address that the newcomer occupies.
            SILENCE_MAX
        } else {
            replace_after
        };
        if member.silence < required_silence {
            return Admission::MemberMayRestart { required_silence };
        }
        Admission::Admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newcomer_waits_until_the_member_cannot_be_restarting() {
        let mut newcomers = Newcomers::default();
        for (nonce, responder, silent_seconds, is_admitted) in [
            ("copy", Responder::Member, 999, false),
            ("copy", Responder::Nothing, 299, false),
            ("copy", Responder::Newcomer, 299, false),
            ("copy", Responder::Nothing, 300, true),
            ("another host", Responder::Nothing, 59, false),
            ("another host", Responder::Nothing, 60, true),
            ("the same host", Responder::Newcomer, 1, false),
            ("the same host", Responder::Newcomer, 3, true),
        ] {
            let member = ExistingMember {
                id: ReplicaId(1),
                responder,
                silence: Duration::from_secs(silent_seconds),
            };
            let admission = newcomers.judge(nonce, member, Duration::from_mins(1), Duration::ZERO);
            assert_eq!(admission == Admission::Admitted, is_admitted, "{nonce}: {member:?}");
        }
    }

    #[test]
    fn a_short_replace_after_does_not_let_a_copy_in_during_a_reboot() {
        let mut newcomers = Newcomers::default();
        let mut judge = |responder| {
            let member =
                ExistingMember { id: ReplicaId(1), responder, silence: Duration::from_mins(4) };
            newcomers.judge("copy", member, Duration::from_secs(10), Duration::ZERO)
        };
        assert_eq!(judge(Responder::Member), Admission::MemberResponds);
        let required_silence = COPY_DELAY_MIN;
        assert_eq!(judge(Responder::Nothing), Admission::MemberMayRestart { required_silence });
    }
}
