use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::types::{GroupId, GroupMember, ReplicaId, is_valid_replica_name};

/// A random ID of a disk, generated when a new data folder is first used. A wiped disk gets another
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskId(pub u128);

/// The digest of the bootstrap token; the token itself is never sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenDigest(pub [u8; 32]);

impl TokenDigest {
    /// Hashes `token`; empty if none is configured.
    pub fn of(token: &str) -> TokenDigest {
        TokenDigest(digest("token", [token.as_bytes()]))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapSettingsError {
    #[error(
        "the list of initial members does not contain this replica, {0}; correct the name or the list"
    )]
    MissingSelf(String),
    #[error("the list of initial members contains the name {0} twice")]
    DuplicateName(String),
    #[error("the list of initial members contains the address {0} twice")]
    DuplicateAddress(String),
    #[error(
        "the name {0} of an initial member is not valid in a certificate; use letters, digits and hyphens"
    )]
    InvalidName(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapSettings {
    pub(crate) me: String,
    pub(crate) token: TokenDigest,
    /// Name to `host:port`.
    pub(crate) members: BTreeMap<String, String>,
}

impl BootstrapSettings {
    /// Settings of the replica `me` with a `list` of names and addresses (`host:port`).
    pub fn new(
        me: &str,
        list: &[(String, String)],
        token: TokenDigest,
    ) -> Result<BootstrapSettings, BootstrapSettingsError> {
        let mut members = BTreeMap::new();
        let mut addresses = BTreeSet::new();
        for (name, address) in list {
            if !is_valid_replica_name(name) {
                return Err(BootstrapSettingsError::InvalidName(name.clone()));
            }
            if members.insert(name.clone(), address.clone()).is_some() {
                return Err(BootstrapSettingsError::DuplicateName(name.clone()));
            }
            if !addresses.insert(address) {
                return Err(BootstrapSettingsError::DuplicateAddress(address.clone()));
            }
        }
        if !members.contains_key(me) {
            return Err(BootstrapSettingsError::MissingSelf(me.to_owned()));
        }
        Ok(BootstrapSettings { me: me.to_owned(), token, members })
    }

    pub(crate) fn list_digest(&self) -> [u8; 32] {
        let parts = self.members.iter().flat_map(|(name, address)| [name, address]);
        digest("list", parts.map(String::as_bytes))
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.members.iter().map(|(name, address)| (name.as_str(), address.as_str()));
        all.filter(|(name, _)| *name != self.me)
    }

    pub(crate) fn members_of(&self, group: GroupId) -> Vec<GroupMember> {
        let member = |(name, address): (&String, &String)| GroupMember {
            id: replica_id(group, name),
            name: name.clone(),
            address: address.clone(),
        };
        self.members.iter().map(member).collect()
    }
}

/// The bootstrap record: the group that a disk was reserved for, and no other. Kept after the group
/// was bootstrapped, to verify the settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapRecord {
    /// [`TokenDigest`], hexadecimal.
    token: String,
    /// Name to [`DiskId`], hexadecimal.
    disks: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsMismatch {
    #[error(
        "the bootstrap token differs from that of the first start (later starts do not need it)"
    )]
    Token,
    #[error(
        "the group was created with the members {recorded}, but the settings contain {configured}"
    )]
    Names { recorded: String, configured: String },
}

impl BootstrapRecord {
    pub(crate) fn new(token: TokenDigest, disks: &BTreeMap<String, DiskId>) -> BootstrapRecord {
        let [high, low] = halves(token.0);
        let disks = disks.iter().map(|(name, mark)| (name.clone(), format!("{:032x}", mark.0)));
        BootstrapRecord { token: format!("{high:032x}{low:032x}"), disks: disks.collect() }
    }

    /// The group ID: a digest of token, names and disks. The disks make it unique, even with a
    /// wiped disk or copied settings.
    pub fn group(&self) -> GroupId {
        let disks = self.disks.iter().flat_map(|(name, mark)| [name, mark]);
        let parts = std::iter::once(&self.token).chain(disks);
        let [first, ..] = halves(digest("group", parts.map(String::as_bytes)));
        GroupId(first)
    }

    /// The names of the initial members.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.disks.keys()
    }

    /// The initial members of `group` with the addresses in `listed`; empty if there is none.
    pub(crate) fn initial_voters(
        &self,
        group: GroupId,
        listed: &BTreeMap<String, String>,
    ) -> Vec<GroupMember> {
        let founder = |name: &String| GroupMember {
            id: replica_id(group, name),
            name: name.clone(),
            address: listed.get(name).cloned().unwrap_or_default(),
        };
        self.names().map(founder).collect()
    }

    /// Checks that the settings match the record. Addresses may have changed.
    pub fn check(&self, plan: &BootstrapSettings) -> Result<(), SettingsMismatch> {
        self.check_names(&plan.members)?;
        if self.has_token(plan.token) { Ok(()) } else { Err(SettingsMismatch::Token) }
    }

    pub(crate) fn has_token(&self, token: TokenDigest) -> bool {
        self.token == BootstrapRecord::new(token, &BTreeMap::new()).token
    }

    pub(crate) fn check_names(
        &self,
        members: &BTreeMap<String, String>,
    ) -> Result<(), SettingsMismatch> {
        let names = |names: Vec<&String>| {
            names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", ")
        };
        if self.disks.keys().eq(members.keys()) {
            return Ok(());
        }
        Err(SettingsMismatch::Names {
            recorded: names(self.disks.keys().collect()),
            configured: names(members.keys().collect()),
        })
    }
}

pub(crate) fn replica_id(group: GroupId, name: &str) -> ReplicaId {
    let [first, _] = halves(digest("replica", [&group.0.to_be_bytes()[..], name.as_bytes()]));
    // 0 means no replica in Raft.
    ReplicaId(((first >> 64) as u64).max(1))
}

/// SHA-256 of the parts, each with a length prefix; `word` separates different uses.
fn digest<'a>(word: &'a str, parts: impl IntoIterator<Item = &'a [u8]>) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in std::iter::once(word.as_bytes()).chain(parts) {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

fn halves(digest: [u8; 32]) -> [u128; 2] {
    let mut halves = [0; 2];
    for (half, bytes) in halves.iter_mut().zip(digest.as_chunks().0) {
        *half = u128::from_be_bytes(*bytes);
    }
    halves
}
