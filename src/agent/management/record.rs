//! What a managing agent keeps on disk: the desired state, and how much of it the cluster has.
//!
//! The checksum is that of the serialized record, so a new field must be left out while it is empty.

use std::collections::BTreeMap;

use muster_system::Timestamp;
use muster_types::sync_report::{BOUND_ROLES_BYTES_MAX, LOST_LOCKS_BYTES_MAX, within};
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
    fn from(revisions: SyncRevisions) -> Revisions {
        let SyncRevisions { policies, policies_time, locks, groups, license, rotation } = revisions;
        Revisions { policies, policies_time, locks, groups, license, rotation }
    }
}

impl From<Revisions> for SyncRevisions {
    fn from(revisions: Revisions) -> SyncRevisions {
        let Revisions { policies, policies_time, locks, groups, license, rotation } = revisions;
        SyncRevisions { policies, policies_time, locks, groups, license, rotation }
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Groups {
    pub(super) names: Vec<String>,
    pub(super) repeat_until_us: u64,
    /// The groups were set after `repeat_until_us`, and are only checked in turn.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_settled: bool,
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
    /// By user: the groups after a recent change.
    pub(super) groups: BTreeMap<String, Groups>,
    /// While a rotation is requested: the OIDC clients of the cluster.
    pub(super) rotating_clients: Option<Vec<String>>,
    pub(super) new_secrets: Option<NewSecrets>,
    /// A restore of the server has lost some of the policies or locks.
    has_newer_state: bool,
    /// The ID of the server's group.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    group: String,
    /// That group has further locks to send.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_locks: bool,
}

impl ManagementRecord {
    /// After a new enrollment, possibly at another server, most revisions mean nothing. Policies and
    /// locks stay in force until the server replaces them. The version of the policies is a digest, and
    /// its time shows a restored server that it has lost them.
    pub(super) fn for_enrollment(self, enrollment: String) -> ManagementRecord {
        if self.enrollment == enrollment {
            return self;
        }
        let Revisions { policies, policies_time, .. } = self.received;
        let received = Revisions { policies, policies_time, ..Revisions::default() };
        let ManagementRecord { policies, locks, .. } = self;
        ManagementRecord { enrollment, received, policies, locks, ..ManagementRecord::default() }
    }

    pub(super) fn receive(&mut self, response: SyncResponse, now: Timestamp) {
        self.receive_revisions(&response);

        self.policies.adopt(response.bound_roles, response.left_roles, now);
        if let Some(policies) = response.policies {
            self.policies.replace(policies.policies, now);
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
            self.groups.insert(
                change.user,
                Groups { names: change.groups, repeat_until_us, is_settled: false },
            );
        }

        self.rotating_clients = response.rotation.map(|rotation| rotation.clients);
        self.has_newer_state = response.has_newer_state;
    }

    /// Takes over the revisions, and notices a server that was restored or replaced.
    fn receive_revisions(&mut self, response: &SyncResponse) {
        let had_locks = self.received.locks != 0;
        self.received = response.revisions.unwrap_or_default().into();
        if response.has_last_lock {
            self.awaits_locks = false;
        }

        // Earlier releases name no group, and tell only by `has_newer_state` that they were restored.
        if response.group.is_empty() {
            if response.has_newer_state {
                self.locks.inherit();
            }
            return;
        }
        if response.group == self.group {
            return;
        }

        self.group.clone_from(&response.group);
        // A restored server may see no change in the groups of the next login.
        self.groups.retain(|_, groups| !groups.is_settled);

        self.locks.inherit();
        self.awaits_locks = had_locks || !response.has_last_lock;
        if had_locks {
            // The request had a revision of the previous group, so the next one asks for all locks.
            self.received.locks = 0;
            self.applied.locks = 0;
        }
    }

    pub(super) fn report(&self) -> SyncReport {
        let Revisions { policies, locks, license, rotation, .. } = self.applied;
        // An inherited lock is missing on the server only after the group has sent all its locks.
        let locked_users = if self.awaits_locks {
            Vec::new()
        } else {
            within(LOST_LOCKS_BYTES_MAX, self.locks.inherited())
        };

        SyncReport {
            policies,
            locks,
            license,
            rotation,
            drift: self.policies.drift(),
            locked_users,
            bound_roles: within(BOUND_ROLES_BYTES_MAX, self.policies.bound()),
            ..SyncReport::default()
        }
    }
}
