//! Notifies members that they will be removed, so that no more clients are routed to them.
//!
//! The notice is a [`crate::core::message::PeerMessage`] of an unknown kind for older releases,
//! which ignore it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use muster_system::saturating_cast;
use prost::Message as _;

use super::Group;
use crate::members::{
    Conf, GroupRecord, LogPosition, MembershipCommand, MembershipOutcome, MembershipRequest,
};
use crate::net::Lane;
use crate::state_machine::StateMachine;
use crate::types::{ReplicaId, Timestamp};

/// Maximum validity of a notice, in case the removal does not happen.
const LEAVING_MAX: Duration = Duration::from_mins(1);
/// The protobuf key of field 100 with wire type LEN.
const KEY: [u8; 2] = [0xa2, 0x06];

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct LeavingNotice {
    #[prost(message, optional, tag = "100")]
    leaving: Option<LeavingPeriod>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct LeavingPeriod {
    /// Time in which no clients should be routed to the receiver; 0: it is not removed.
    #[prost(uint64, tag = "1")]
    milliseconds: u64,
}

fn encode(span: Duration) -> Bytes {
    let milliseconds = saturating_cast::<u64>(span.as_millis());
    LeavingNotice { leaving: Some(LeavingPeriod { milliseconds }) }.encode_to_vec().into()
}

/// Decodes a notice: the time until which no clients should be routed to this replica.
pub(crate) fn decode(payload: &Bytes, now: Instant) -> Option<Instant> {
    let notice =
        payload.starts_with(&KEY).then(|| LeavingNotice::decode(payload.clone()).ok()).flatten();
    now.checked_add(Duration::from_millis(notice?.leaving?.milliseconds).min(LEAVING_MAX))
}

impl<M: StateMachine> Group<M> {
    /// Notifies members that no clients should be routed to them for `span`; zero cancels the
    /// notice. Returns whether at least one notice was sent.
    pub fn notify_leaving(&self, ids: &[ReplicaId], span: Duration) -> bool {
        let notice = encode(span);
        let notify = |id: &ReplicaId| {
            if *id == self.inner.shared.me {
                self.inner.shared.set_leaving_until(Instant::now().checked_add(span));
                return true;
            }
            self.inner.peers.send(*id, Lane::Control, notice.clone()).is_ok()
        };
        ids.iter().filter(|id| notify(id)).count() > 0
    }

    pub fn is_leaving(&self) -> bool {
        self.inner.shared.is_leaving()
    }

    /// Whether the group would reject a membership request, according to the local group record.
    pub fn would_reject(&self, command: MembershipCommand) -> bool {
        let mut record = GroupRecord::clone(&self.record());
        let voters: BTreeSet<ReplicaId> = record.voters().map(|voter| voter.member.id).collect();
        let is_observer = |id: &ReplicaId| !voters.contains(id);
        let learners = record.members.keys().copied().filter(is_observer).collect();
        let conf = Conf { voters, learners, ..Conf::default() };
        let founders = record.initial_voters.clone();
        let place = LogPosition { index: record.revision + 1, time: Timestamp(0) };
        let outcome = record.apply(
            place,
            None,
            MembershipRequest { initial_voters: founders, command },
            &conf,
        );
        matches!(outcome, MembershipOutcome::Rejected(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::message::PeerMessage;

    #[test]
    fn notices_round_trip_and_older_releases_ignore_them() {
        let now = Instant::now();
        let span = Duration::from_secs(7);
        assert_eq!(decode(&encode(span), now), Some(now + span));
        assert_eq!(decode(&encode(Duration::ZERO), now), Some(now));
        assert_eq!(decode(&Bytes::from_static(b"\x0a\x00"), now), None);
        assert_eq!(PeerMessage::from_payload(encode(span)), Ok(PeerMessage { kind: None }));
    }
}
