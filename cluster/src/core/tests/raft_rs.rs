//! Cases in which raft-rs, used as documented, loses data, stalls or panics.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{ReadOnlyOption, StateRole};

use super::test_group::TestGroup;
use super::{NO_SNAPSHOTS, single_core, step};
use crate::core::CommandProperties;
use crate::core::message::{Kind, PeerMessage};
use crate::core::{Core, CoreError, Input, Output, Payload, Proposal, raft_conf, raft_config};
use crate::members::ConfChange;
use crate::types::{ClockReading, ReplicaId};

fn change(core: &mut Core, step: &ConfChange) {
    core.membership.conf = step.apply_to(&core.membership.conf);
    core.node.apply_conf_change(&raft_conf::to_conf_change(step)).unwrap();
}

fn received(message: &Message) -> Input {
    let payload = PeerMessage::payload(Kind::Raft(message.write_to_bytes().unwrap().into()));
    Input::Received { from: ReplicaId(message.from), payload }
}

fn raft_message(input: &Input) -> Option<Message> {
    let Input::Received { payload, .. } = input else { return None };
    let Kind::Raft(bytes) = PeerMessage::from_payload(payload.clone()).unwrap().kind? else {
        return None;
    };
    Some(Message::parse_from_carllerche_bytes(&bytes).unwrap())
}

/// With the defaults of raft-rs, a rejoining replica could depose the leader, and reads would
/// depend on clocks.
#[test]
fn pitfall02_pitfall07_raft_rs_has_the_required_configuration() {
    let core = single_core(&[1]);
    let config = raft_config(&core.config, 0);
    config.validate().unwrap();
    assert!(config.pre_vote && config.check_quorum);
    assert_eq!(config.read_only_option, ReadOnlyOption::Safe);
    assert!(config.max_size_per_msg > 0, "messages must contain more than one entry");
    // Without limits a leader accepts, sends and applies any amount.
    assert_eq!(config.max_uncommitted_size, 64 << 20);
    assert_eq!(config.max_committed_size_per_ready, 4 << 20);
    assert_eq!(config.max_inflight_msgs, 128);
    assert_eq!(config.max_election_tick, 2 * config.min_election_tick);
    assert!(config.heartbeat_tick < config.min_election_tick);
}

/// With raft-rs's documented order, a single voter sends appends of a term that is not persisted.
/// After a crash it would lead the same term again and append other entries at the same indexes.
#[test]
fn pitfall03_a_single_voter_sends_nothing_before_its_term_is_persisted() {
    let mut core = single_core(&[1]);
    change(&mut core, &ConfChange::AddLearner(ReplicaId(2)));
    let mut out = step(&mut core, Input::Tick);
    let payload = Payload::Command(Bytes::new());
    let proposal = Proposal {
        sequence: 1,
        lowest_pending: 1,
        payload,
        properties: CommandProperties::default(),
    };
    out.extend(step(&mut core, Input::Propose(vec![proposal])));
    assert_eq!(core.node.raft.state, StateRole::Leader);
    let mut numbers = out.iter().filter_map(|output| match output {
        Output::Persist { number, .. } => Some(*number),
        _ => None,
    });
    assert!(!out.iter().any(|output| matches!(output, Output::Send { .. })));
    let first = numbers.next().unwrap();
    let out = step(&mut core, Input::Persisted { number: first });
    assert!(out.iter().any(|output| matches!(output, Output::Send { .. })));
}

/// raft-rs asserts that a new leader has persisted its log.
#[test]
fn the_last_voter_campaigns_only_after_its_log_is_persisted() {
    let mut core = single_core(&[1, 2]);
    let mut append = Message::default();
    append.set_msg_type(MessageType::MsgAppend);
    (append.from, append.to, append.term) = (2, 1, 3);
    let mut entry = Entry::default();
    (entry.index, entry.term) = (1, 3);
    append.set_entries(vec![entry].into());
    let out = step(&mut core, received(&append));
    let number = out.iter().find_map(|output| match output {
        Output::Persist { number, .. } => Some(*number),
        _ => None,
    });
    change(&mut core, &ConfChange::Remove(ReplicaId(2)));
    for _ in 0..50 {
        step(&mut core, Input::Tick);
    }
    assert_eq!(core.node.raft.state, StateRole::Follower);
    step(&mut core, Input::Persisted { number: number.unwrap() });
    step(&mut core, Input::Tick);
    assert_eq!(core.node.raft.state, StateRole::Leader);
}

/// raft-rs repeats a probe with all missing entries after every heartbeat response.
#[test]
fn repeated_probes_carry_one_entry_and_the_follower_catches_up() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let (leader, follower) = (group.elect(), group.follower());
    group.until_equal();
    group.crash(follower);
    group.step(leader, vec![Input::PeerDown(follower)]);
    for number in 0..50 {
        group.write(leader, &number.to_string());
    }
    group.start(follower);

    let mut response = Message::default();
    response.set_msg_type(MessageType::MsgHeartbeatResponse);
    (response.from, response.to) = (follower.0, leader.0);
    response.term = group.replicas[&leader].core.node.raft.term;
    for _ in 0..20 {
        group.step(leader, vec![received(&response)]);
    }
    let probes = group.replicas[&follower].inbox.iter().filter_map(raft_message);
    assert_eq!(probes.map(|probe| probe.entries.len()).collect::<Vec<_>>(), [1; 20]);

    group.run();
    assert_eq!(group.commands(follower).len(), 50);
}

#[test]
fn a_replica_that_lost_acknowledged_entries_stops() {
    let mut core = single_core(&[1, 2, 3]);
    let mut heartbeat = Message::default();
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    (heartbeat.from, heartbeat.to, heartbeat.term, heartbeat.commit) = (2, 1, 3, 9);
    let input = received(&heartbeat);
    let error = core.step(ClockReading::default(), [input], &mut Vec::new()).unwrap_err();
    assert!(matches!(error, CoreError::LostLog { acknowledged: 9, last: 0 }));
}

/// From the leader of `term`, with one entry after this index and term, which it has committed.
fn append(term: u64, (index, log_term): (u64, u64)) -> Input {
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgAppend);
    (message.from, message.to, message.term) = (2, 1, term);
    (message.index, message.log_term, message.commit) = (index, log_term, index + 1);
    message.mut_entries().push(Entry { index: index + 1, term, ..Entry::default() });
    received(&message)
}

#[test]
fn a_replica_stops_if_its_leader_lacks_a_committed_entry() {
    let mut core = single_core(&[1, 2, 3]);
    for input in [append(1, (0, 0)), append(1, (1, 1)), append(1, (1, 1))] {
        step(&mut core, input);
    }

    for other_history in [append(2, (1, 1)), append(2, (2, 2))] {
        let error = core.step(ClockReading::default(), [other_history], &mut Vec::new());
        assert!(matches!(error, Err(CoreError::AheadOfGroup { index: 2 })), "{error:?}");
    }
}

#[test]
fn a_replica_lets_a_peer_with_a_longer_log_campaign_first_but_not_for_ever() {
    let mut core = single_core(&[1, 2, 3]);
    let mut ticks = 0;
    while core.node.raft.state == StateRole::Follower {
        step(&mut core, Input::PeerStored { index: 5 });
        step(&mut core, Input::Tick);
        ticks += 1;
        assert!(ticks <= 60, "it never campaigns");
    }
    assert!(ticks >= 40, "it has campaigned after {ticks} ticks");
}
