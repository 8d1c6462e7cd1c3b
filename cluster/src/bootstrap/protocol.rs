//! The bootstrap protocol, without disk, network or time.
//!
//! 1. A replica with a new data folder queries all other initial members. If all respond from new
//!    folders, with the same member list and token, it stores a *bootstrap record* of the group
//!    that consists of exactly these disks. It never stores another one.
//! 2. When all replicas have stored this record, or one belongs to the running group, it starts.
//!
//! So a group starts only if all initial members have its record. If a replica without a record
//! finds a running group, or a record that does not contain its disk, it has lost its disk: it may
//! have voted, and must not return under its old ID. A second group would need a second record on
//! every replica, and so a new disk on every replica.

use std::collections::BTreeMap;

use super::settings::{BootstrapRecord, BootstrapSettings, DiskId, TokenDigest};
use crate::net::hello;
use crate::types::GroupId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerState {
    pub(crate) name: String,
    pub(crate) phase: BootstrapPhase,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BootstrapPhase {
    Waiting { disk: DiskId, token: TokenDigest, list: [u8; 32], reserved_group: Option<GroupId> },
    Running(GroupId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BootstrapAction {
    Wait,
    /// Write this record to the disk, then call [`BootstrapState::record_stored`].
    StoreRecord(BootstrapRecord),
    Start(BootstrapRecord),
}

/// Why a replica must not start. Retrying does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapRejection {
    #[error(
        "{peer} belongs to the running group {group}, but this data directory is empty: the disk \
         of {me} was lost. It may have voted in an election, so it cannot rejoin under its old \
         id: mount its old data directory, or replace it under a new id"
    )]
    DiskLost {
        /// This replica.
        me: String,
        peer: String,
        group: GroupId,
    },
    #[error(
        "{peer} has a bootstrap record that does not match the current disks: a replica lost its \
         disk before the group started. If no replica has logged \"bootstrapped the group\", stop \
         all of them, empty all their data directories and start again"
    )]
    OtherDisks { peer: String },
    #[error(
        "{peer} belongs to group {theirs}, but this data directory is reserved for group {ours}: \
         the data directory or the address of {peer} belongs to another installation"
    )]
    OtherGroup {
        peer: String,
        theirs: GroupId,
        /// The group in the local record.
        ours: GroupId,
    },
}

/// The state of a replica that is not bootstrapped yet.
#[derive(Clone, Debug)]
pub(crate) struct BootstrapState {
    plan: BootstrapSettings,
    disk: DiskId,
    record: Option<BootstrapRecord>,
    responses: BTreeMap<String, PeerState>,
    /// The errors of the last requests, by name.
    failures: BTreeMap<String, String>,
}

impl BootstrapState {
    pub(crate) fn new(
        plan: BootstrapSettings,
        disk: DiskId,
        record: Option<BootstrapRecord>,
    ) -> BootstrapState {
        BootstrapState { plan, disk, record, responses: BTreeMap::new(), failures: BTreeMap::new() }
    }

    pub(crate) fn plan(&self) -> &BootstrapSettings {
        &self.plan
    }

    pub(crate) fn disk(&self) -> DiskId {
        self.disk
    }

    pub(crate) fn peer_state(&self) -> PeerState {
        let phase = BootstrapPhase::Waiting {
            disk: self.disk,
            token: self.plan.token,
            list: self.plan.list_digest(),
            reserved_group: self.record.as_ref().map(BootstrapRecord::group),
        };
        PeerState { name: self.plan.me.clone(), phase }
    }

    pub(crate) fn handle_response(&mut self, name: &str, state: PeerState) {
        self.responses.insert(name.to_owned(), state);
    }

    pub(crate) fn handle_failure(&mut self, name: &str, reason: String) {
        self.failures.insert(name.to_owned(), reason);
    }

    pub(crate) fn record_stored(&mut self, record: BootstrapRecord) {
        self.record = Some(record);
    }

    pub(crate) fn next_action(&self) -> Result<BootstrapAction, BootstrapRejection> {
        for (peer, state) in &self.responses {
            if let BootstrapPhase::Running(group) = state.phase
                && state.name == *peer
            {
                return self.join_running_group(peer, group);
            }
        }
        if self.missing_conditions().next().is_some() {
            return Ok(BootstrapAction::Wait);
        }

        let record = self.record.clone().unwrap_or_else(|| self.new_record());
        let mut all_stored = self.record.is_some();
        for (peer, state) in &self.responses {
            match state.phase {
                BootstrapPhase::Waiting { reserved_group: Some(group), .. }
                    if group != record.group() =>
                {
                    return Err(BootstrapRejection::OtherDisks { peer: peer.clone() });
                }
                BootstrapPhase::Waiting { reserved_group, .. } => {
                    all_stored &= reserved_group.is_some();
                }
                BootstrapPhase::Running(_) => {}
            }
        }

        Ok(match self.record {
            None => BootstrapAction::StoreRecord(record),
            Some(_) if all_stored => BootstrapAction::Start(record),
            Some(_) => BootstrapAction::Wait,
        })
    }

    fn join_running_group(
        &self,
        peer: &str,
        theirs: GroupId,
    ) -> Result<BootstrapAction, BootstrapRejection> {
        let me = self.plan.me.clone();
        let peer = peer.to_owned();
        match &self.record {
            None => Err(BootstrapRejection::DiskLost { me, peer, group: theirs }),
            Some(record) if record.group() == theirs => Ok(BootstrapAction::Start(record.clone())),
            Some(record) => {
                Err(BootstrapRejection::OtherGroup { peer, theirs, ours: record.group() })
            }
        }
    }

    pub(crate) fn missing_conditions(&self) -> impl Iterator<Item = String> {
        self.plan.others().filter_map(|(name, address)| {
            let Some(state) = self.responses.get(name) else {
                let reason = self.failures.get(name).map(|reason| format!(": {reason}"));
                let reason = reason.unwrap_or_default();
                return Some(format!("{name} at {address} has not responded{reason}"));
            };
            if state.name != name {
                let other = &state.name;
                return Some(format!("{other} responds at {address}, the address of {name}"));
            }
            match state.phase {
                BootstrapPhase::Waiting { token, .. } if token != self.plan.token => {
                    Some(format!("{name} has a different bootstrap token"))
                }
                BootstrapPhase::Waiting { list, .. } if list != self.plan.list_digest() => {
                    Some(format!("{name} has a different list of initial members"))
                }
                BootstrapPhase::Waiting { .. } | BootstrapPhase::Running(_) => None,
            }
        })
    }

    fn new_record(&self) -> BootstrapRecord {
        let mut disks = BTreeMap::from([(self.plan.me.clone(), self.disk)]);
        for (name, state) in &self.responses {
            if let BootstrapPhase::Waiting { disk, .. } = state.phase {
                disks.insert(name.clone(), disk);
            }
        }
        BootstrapRecord::new(self.plan.token, &disks)
    }
}

impl From<PeerState> for hello::InfoResponse {
    fn from(state: PeerState) -> hello::InfoResponse {
        let id = |id: u128| id.to_be_bytes().to_vec();
        let mut response =
            hello::InfoResponse { name: state.name, ..hello::InfoResponse::default() };
        match state.phase {
            BootstrapPhase::Running(group) => response.group = id(group.0),
            BootstrapPhase::Waiting { disk, token, list, reserved_group } => {
                response.disk = id(disk.0);
                response.token = token.0.to_vec();
                response.list = list.to_vec();
                response.reserved_group = reserved_group.map_or_default(|group| id(group.0));
            }
        }
        response
    }
}

#[derive(Debug, thiserror::Error)]
#[error("invalid response")]
pub(crate) struct InvalidPeerState;

impl TryFrom<hello::InfoResponse> for PeerState {
    type Error = InvalidPeerState;

    fn try_from(response: hello::InfoResponse) -> Result<PeerState, InvalidPeerState> {
        let id =
            |bytes: &[u8]| bytes.try_into().map(u128::from_be_bytes).map_err(|_| InvalidPeerState);
        let hash = |bytes: Vec<u8>| bytes.try_into().map_err(|_| InvalidPeerState);

        let phase = if response.group.is_empty() {
            let reserved_group = if response.reserved_group.is_empty() {
                None
            } else {
                Some(GroupId(id(&response.reserved_group)?))
            };
            BootstrapPhase::Waiting {
                disk: DiskId(id(&response.disk)?),
                token: TokenDigest(hash(response.token)?),
                list: hash(response.list)?,
                reserved_group,
            }
        } else {
            BootstrapPhase::Running(GroupId(id(&response.group)?))
        };
        Ok(PeerState { name: response.name, phase })
    }
}
