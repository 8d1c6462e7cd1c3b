//! Which followers learn of a commit without a tick.

use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::core::message::{Kind, PeerMessage};
use crate::core::{CommandProperties, Input};
use crate::types::ReplicaId;

const ROUTINE: CommandProperties = CommandProperties { grows_state: false, is_routine: true };

/// A group without pending work, with its leader first.
fn settled_group() -> (TestGroup, [ReplicaId; 3]) {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    let mut replicas: [ReplicaId; 3] = group.running().try_into().unwrap();
    replicas.sort_by_key(|id| *id != leader);
    for id in replicas {
        group.write(id, "first");
    }
    group.until_equal();
    (group, replicas)
}

fn have_applied(group: &TestGroup, replicas: [ReplicaId; 3], command: &str) -> [bool; 3] {
    replicas.map(|id| group.commands(id).iter().any(|applied| applied == command))
}

#[test]
fn a_routine_commit_is_announced_only_to_its_proposer_and_reaches_the_others_with_a_heartbeat() {
    for (proposer, expected) in [(0, [true, false, false]), (1, [true, true, false])] {
        let (mut group, replicas) = settled_group();
        group.propose_as(replicas[proposer], "routine", ROUTINE);
        group.run();
        assert_eq!(have_applied(&group, replicas, "routine"), expected);

        group.tick();
        group.tick();
        group.run();
        assert_eq!(have_applied(&group, replicas, "routine"), [true; 3]);
    }
}

#[test]
fn any_other_commit_is_announced_to_all_also_between_routine_ones() {
    for proposer in 0..2 {
        let (mut group, replicas) = settled_group();
        group.propose_as(replicas[proposer], "routine", ROUTINE);
        group.propose(replicas[proposer], "lock");
        group.propose_as(replicas[proposer], "routine", ROUTINE);
        group.run();
        assert_eq!(have_applied(&group, replicas, "lock"), [true; 3]);
    }
}

#[test]
fn a_read_at_a_follower_does_not_wait_for_a_heartbeat() {
    let (mut group, replicas @ [leader, reader, _]) = settled_group();
    group.propose_as(leader, "routine", ROUTINE);
    group.run();

    group.step(reader, vec![Input::Read { ticket: 1 }]);
    group.run();
    assert!(have_applied(&group, replicas, "routine")[1]);
}

#[test]
fn a_read_whose_response_overtakes_the_entry_does_not_wait_for_a_heartbeat() {
    let (mut group, replicas @ [leader, reader, _]) = settled_group();
    let sequence = group.propose_as(leader, "routine", ROUTINE);
    group.flush(leader);
    let mut delayed = std::mem::take(&mut group.replicas.get_mut(&reader).unwrap().inbox);
    group.run();
    assert!(group.has_response(leader, sequence));

    group.step(reader, vec![Input::Read { ticket: 1 }]);
    while !group.replicas[&reader].reads.contains_key(&1) {
        for id in replicas {
            // The reader's appends stay in their order, behind the delayed one.
            let inbox = std::mem::take(&mut group.replicas.get_mut(&id).unwrap().inbox);
            let (appends, others): (Vec<_>, Vec<_>) =
                inbox.into_iter().partition(|input| id == reader && is_append(input));
            delayed.extend(appends);
            group.step(id, others);
        }
    }
    group.step(reader, delayed.into());
    group.run();
    assert!(have_applied(&group, replicas, "routine")[1]);
}

fn is_append(input: &Input) -> bool {
    let Input::Received { payload, .. } = input else { return false };
    let Some(Kind::Raft(bytes)) = PeerMessage::from_payload(payload.clone()).unwrap().kind else {
        return false;
    };
    Message::parse_from_bytes(&bytes).unwrap().get_msg_type() == MessageType::MsgAppend
}
