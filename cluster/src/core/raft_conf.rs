//! Conversions between the configuration types of this crate and of raft-rs.

use protobuf::Message as _;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};

use crate::members::{Conf, ConfChange};
use crate::types::ReplicaId;

pub(super) fn to_raft(conf: &Conf) -> ConfState {
    let ids = |part: &std::collections::BTreeSet<ReplicaId>| part.iter().map(|id| id.0).collect();
    ConfState {
        voters: ids(&conf.voters),
        learners: ids(&conf.learners),
        voters_outgoing: ids(&conf.outgoing),
        learners_next: ids(&conf.learners_next),
        ..ConfState::default()
    }
}

pub(super) fn from_raft(state: &ConfState) -> Conf {
    let ids = |part: &[u64]| part.iter().copied().map(ReplicaId).collect();
    Conf {
        voters: ids(&state.voters),
        learners: ids(&state.learners),
        outgoing: ids(&state.voters_outgoing),
        learners_next: ids(&state.learners_next),
    }
}

/// Joint configurations are left explicitly: raft's automatic transition may be lost when the
/// leader changes.
pub(super) fn to_conf_change(step: &ConfChange) -> ConfChangeV2 {
    let single = |kind, id: ReplicaId| {
        let mut single = ConfChangeSingle::default();
        single.set_change_type(kind);
        single.node_id = id.0;
        single
    };
    let mut change = ConfChangeV2::default();
    let changes = match step {
        ConfChange::AddLearner(id) => vec![single(ConfChangeType::AddLearnerNode, *id)],
        ConfChange::Promote(id) => vec![single(ConfChangeType::AddNode, *id)],
        ConfChange::Remove(id) => vec![single(ConfChangeType::RemoveNode, *id)],
        ConfChange::EnterJoint { voters, gone } => {
            change.set_transition(ConfChangeTransition::Explicit);
            let coming = voters.iter().map(|id| single(ConfChangeType::AddNode, *id));
            let going = gone.iter().map(|id| single(ConfChangeType::RemoveNode, *id));
            coming.chain(going).collect()
        }
        ConfChange::LeaveJoint => Vec::new(),
    };
    change.set_changes(changes.into());
    change
}

pub(super) fn is_conf_change(data: &[u8], step: &ConfChange) -> bool {
    ConfChangeV2::parse_from_bytes(data).is_ok_and(|change| change == to_conf_change(step))
}
