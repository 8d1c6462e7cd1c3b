//! Raft's configuration, and its stored form together with the group record.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;

use super::{GroupRecord, wire};
use crate::types::ReplicaId;

/// A Raft configuration (`ConfState`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conf {
    /// The voters. In a joint configuration, these are the new voters.
    pub voters: BTreeSet<ReplicaId>,
    /// Members without a vote.
    pub learners: BTreeSet<ReplicaId>,
    /// In a joint configuration, the voters of the old one. Both majorities are required.
    pub outgoing: BTreeSet<ReplicaId>,
    /// Voters of the old configuration that become learners.
    pub learners_next: BTreeSet<ReplicaId>,
}

impl Conf {
    pub fn from_voters(voters: impl IntoIterator<Item = ReplicaId>) -> Self {
        Self { voters: voters.into_iter().collect(), ..Self::default() }
    }

    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    pub fn contains(&self, id: ReplicaId) -> bool {
        [&self.voters, &self.learners, &self.outgoing, &self.learners_next]
            .into_iter()
            .any(|part| part.contains(&id))
    }

    /// Whether the replica votes in either configuration.
    pub fn votes(&self, id: ReplicaId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    pub fn members(&self) -> BTreeSet<ReplicaId> {
        let parts = [&self.voters, &self.learners, &self.outgoing, &self.learners_next];
        parts.into_iter().flatten().copied().collect()
    }

    /// Whether `fit` is true for a majority of each configuration.
    pub fn is_quorum(&self, fit: impl Fn(ReplicaId) -> bool) -> bool {
        [&self.voters, &self.outgoing].into_iter().all(|voters| {
            voters.is_empty() || voters.iter().filter(|id| fit(**id)).count() > voters.len() / 2
        })
    }
}

/// Configuration and group record at one log entry. The encoding is compatible with raft-rs's
/// `ConfState`, which is all that older logs and snapshots contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredConf {
    pub conf: Conf,
    /// The record; `None` if no entry has changed it yet.
    pub record: Option<GroupRecord>,
}

impl StoredConf {
    pub fn encode(&self) -> Bytes {
        let ids = |part: &BTreeSet<ReplicaId>| part.iter().map(|id| id.0).collect();
        wire::StoredConf {
            voters: ids(&self.conf.voters),
            learners: ids(&self.conf.learners),
            outgoing: ids(&self.conf.outgoing),
            learners_next: ids(&self.conf.learners_next),
            auto_leave: false,
            record: self.record.as_ref().map(wire::GroupRecordMessage::from),
        }
        .encode_to_vec()
        .into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, prost::DecodeError> {
        let stored = wire::StoredConf::decode(bytes)?;
        let ids = |part: Vec<u64>| part.into_iter().map(ReplicaId).collect();
        Ok(Self {
            conf: Conf {
                voters: ids(stored.voters),
                learners: ids(stored.learners),
                outgoing: ids(stored.outgoing),
                learners_next: ids(stored.learners_next),
            },
            record: stored.record.map(GroupRecord::from),
        })
    }
}
