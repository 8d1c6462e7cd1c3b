//! Tests of the core: groups in one thread, assumptions about raft-rs, and invalid messages.

mod append_window;
mod commit_notices;
mod incarnation;
mod invalid_messages;
mod members;
mod raft_rs;
mod regions;
mod scenarios;
mod sick_leader;
mod step_down;
mod test_group;

use super::{Core, CoreConfig, Input, MembershipPolicy, Output, SnapshotPolicy};
use crate::log::LoadedLog;
use crate::types::{ClockReading, GroupId, GroupMember, ReplicaId};

const NO_SNAPSHOTS: SnapshotPolicy = SnapshotPolicy {
    every_entries: u64::MAX,
    every_bytes: u64::MAX,
    keep_entries: 10,
    keep_bytes: 1 << 20,
};

fn member(id: u64) -> GroupMember {
    GroupMember { id: ReplicaId(id), name: format!("r{id}"), address: format!("r{id}:1") }
}

fn single_core(voters: &[u64]) -> Core {
    let config = CoreConfig {
        group: GroupId(5),
        me: ReplicaId(1),
        incarnation: 1,
        initial_voters: voters.iter().copied().map(member).collect(),
        members: voters.iter().copied().map(member).collect(),
        state_format: 1,
        state_floor: 1,
        loaded_state_format: 1,
        defers_upgrade: false,
        seed: 1,
        election_ticks: 10,
        heartbeat_ticks: 2,
        probe_ticks: 0,
        append_window_bytes: super::APPEND_WINDOW_BYTES,
        placement: crate::members::Placement::default(),
        snapshot: NO_SNAPSHOTS,
        membership_policy: MembershipPolicy::default(),
    };
    Core::new(config, LoadedLog::default(), None).unwrap()
}

fn step(core: &mut Core, input: Input) -> Vec<Output> {
    let mut out = Vec::new();
    core.step(ClockReading::default(), [input], &mut out).unwrap();
    out
}
