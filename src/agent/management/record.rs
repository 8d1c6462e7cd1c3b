//! What a managing agent keeps on disk: the desired state, and how much of it the cluster has.

use std::collections::BTreeMap;

use muster_cluster::types::Timestamp;
use muster_proto::muster::v1::{SyncReport, SyncResponse, SyncRevisions};
use serde::{Deserialize, Serialize};

use super::locks::Locks;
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
    /// By user: the groups that pachd does not have yet.
    pub(super) groups: BTreeMap<String, Vec<String>>,
    /// While a rotation is requested: the OIDC clients of the cluster.
    pub(super) rotating_clients: Option<Vec<String>>,
    pub(super) new_secrets: Option<NewSecrets>,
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
        self.locks.forget_old(now);
        self.groups.extend(response.groups.into_iter().map(|it| (it.user, it.groups)));
        self.rotating_clients = response.rotation.map(|rotation| rotation.clients);
    }

    pub(super) fn report(&self, problem: String) -> SyncReport {
        let Revisions { policies, locks, license, rotation, .. } = self.applied;
        SyncReport { policies, locks, license, rotation, problem, drift: self.policies.drift() }
    }
}
