//! What a managing agent keeps on disk: the desired state, and how much of it the cluster has.

use std::collections::BTreeMap;

use muster_cluster::types::Timestamp;
use muster_types::v1::{SyncReport, SyncResponse, SyncRevisions};
use serde::{Deserialize, Serialize};

use super::locks::{Locks, repeat_until_us};
use super::policies::Policies;

/// [`SyncRevisions`] in the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Revisions {
    pub(super) policies: u64,
    pub(super) policies_time: u64,
    pub(super) locks: u64,
    pub(super) groups: u64,
    pub(super) license: u64,
    pub(super) rotation: u64,
}

impl Revisions {
    /// All but the locks, which have a loop of their own.
    pub(super) fn settings(self) -> Revisions {
        Revisions { locks: 0, ..self }
    }
}

impl From<SyncRevisions> for Revisions {
    fn from(it: SyncRevisions) -> Revisions {
        let SyncRevisions { policies, policies_time, locks, groups, license, rotation } = it;
        Revisions { policies, policies_time, locks, groups, license, rotation }
    }
}

impl From<Revisions> for SyncRevisions {
    fn from(it: Revisions) -> SyncRevisions {
        let Revisions { policies, policies_time, locks, groups, license, rotation } = it;
        SyncRevisions { policies, policies_time, locks, groups, license, rotation }
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Groups {
    pub(super) names: Vec<String>,
    pub(super) repeat_until_us: u64,
}

/// The secrets of an unfinished rotation. Empty ones are not replaced.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NewSecrets {
    pub(super) rotation: u64,
    pub(super) cluster_secret: String,
    pub(super) client_id: String,
    pub(super) client_secret: String,
    /// Muster and pachd have them.
    pub(super) is_delivered: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagementRecord {
    /// A digest of the credentials with which the revisions were received.
    enrollment: String,
    pub(super) received: Revisions,
    pub(super) applied: Revisions,
    pub(super) policies: Policies,
    pub(super) locks: Locks,
    /// By user: the groups that pachd does not have yet, or that an earlier ID token can replace.
    pub(super) groups: BTreeMap<String, Groups>,
    /// While a rotation is requested: the OIDC clients of the cluster.
    pub(super) rotating_clients: Option<Vec<String>>,
    pub(super) new_secrets: Option<NewSecrets>,
    /// A restore of the server has lost some of the policies or locks.
    has_newer_state: bool,
}

impl ManagementRecord {
    /// After a new enrollment, possibly at another server, the revisions mean nothing. Policies and
    /// locks stay in force until the server replaces them.
    pub(super) fn for_enrollment(self, enrollment: String) -> ManagementRecord {
        if self.enrollment == enrollment {
            return self;
        }
        let ManagementRecord { policies, locks, .. } = self;
        ManagementRecord { enrollment, policies, locks, ..ManagementRecord::default() }
    }

    pub(super) fn receive(&mut self, response: SyncResponse, now: Timestamp) {
        self.received = response.revisions.unwrap_or_default().into();
        if let Some(policies) = response.policies {
            self.policies.replace(policies.policies);
        }
        for change in response.locks {
            self.locks.receive(change, self.received.locks, response.time, now);
        }
        for (user, time) in response.unlocks {
            self.locks.lift(&user, time);
        }
        self.locks.forget_old(now);
        for change in response.groups {
            let repeat_until_us = repeat_until_us(change.id_tokens_expire_at, response.time, now);
            self.groups.insert(change.user, Groups { names: change.groups, repeat_until_us });
        }
        self.rotating_clients = response.rotation.map(|rotation| rotation.clients);
        self.has_newer_state = response.has_newer_state;
    }

    pub(super) fn report(&self, problem: String) -> SyncReport {
        let Revisions { policies, locks, license, rotation, .. } = self.applied;
        let drift = self.policies.drift();
        let locked_users = if self.has_newer_state { self.locks.newest() } else { Vec::new() };
        SyncReport { policies, locks, license, rotation, problem, drift, locked_users }
    }
}
