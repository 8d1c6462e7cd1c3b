//! What a managing agent keeps on disk: the desired state, and how much of it the cluster has.
//!
//! Each part of the desired state has a *revision*. The record holds the revisions that were
//! *received* from Muster, and the ones that are *applied* to the cluster.
//!
//! *Groups* are the groups of a user. The *server's group* is something else: the replicas of
//! Muster. A restore gives it a new ID, and *discards* the changes since the backup.
//!
//! Before you add a field, read in `crate::record` what a rollback of the agent requires.

use std::collections::BTreeMap;

use muster_base::runtime::clock;
use muster_system::Timestamp;
use muster_types::sync_report::{BOUND_ROLES_BYTES_MAX, LOST_LOCKS_BYTES_MAX, within};
use muster_types::v1::{SyncReport, SyncResponse, SyncRevisions};
use serde::{Deserialize, Serialize};

use super::locks::{Locks, repeat_until_us};
use super::policies::Policies;

/// [`SyncRevisions`] in the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Revisions {
    /// A digest of the policies, which has no order; 0 before the first policies.
    pub(super) policies: u64,
    /// The server's log time at which the agent got these policies.
    pub(super) policies_time: u64,
    pub(super) locks: u64,
    pub(super) groups: u64,
    pub(super) license: u64,
    pub(super) rotation: u64,
}

impl Revisions {
    /// The revisions of everything but the locks, which a separate loop applies.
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

/// The groups that one user should have in the cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Groups {
    pub(super) names: Vec<String>,
    /// Until this time, a login with an earlier ID token can bring back the previous groups. So
    /// every round sets the groups again.
    pub(super) repeat_until_us: u64,
    /// The agent removes other groups, but adds none. That holds for a removal by a directory, and for
    /// any change once a round has run after `repeat_until_us`.
    #[serde(rename = "is_settled", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) only_removes: bool,
}

impl Groups {
    /// Settled groups are only checked now and then.
    pub(super) fn is_settled(&self, now: Timestamp) -> bool {
        self.only_removes && now.0 > self.repeat_until_us
    }
}

/// The secrets of an unfinished rotation. An empty secret means that the current one stays.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NewSecrets {
    /// The revision of the rotation for which the secrets were generated.
    pub(super) rotation: u64,
    /// The secret with which pachd sends heartbeats.
    pub(super) cluster_secret: String,
    /// The OIDC client of pachd's login.
    pub(super) client_id: String,
    pub(super) client_secret: String,
    /// Muster and pachd have received the secrets.
    pub(super) is_delivered: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagementRecord {
    /// A digest of the agent's secret, which identifies the enrollment of these revisions.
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
    /// A restore of the server has discarded some of the policies or locks.
    has_newer_state: bool,
    /// The ID of the server's group, which also changes when its volumes go back in time.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) group: String,
    /// Identifies the installation of Muster, which a restore keeps.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) installation: String,
    /// The server's group is new to the agent, and has not sent all of its locks yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_locks: bool,
    /// The revision of the last withdrawal of roles that is done.
    #[serde(default)]
    pub(super) withdrawn: u64,
}

impl ManagementRecord {
    /// Resets the record if it belongs to another enrollment, because the revisions may come from
    /// another server. Two things are kept, until the server turns out to be another installation:
    ///
    /// - Policies and locks stay in force until the server replaces them.
    /// - The revision of the policies is a digest, so it is valid at any server. Its time tells a
    ///   restored server that the restore has discarded newer policies.
    pub(super) fn for_enrollment(self, enrollment: String) -> ManagementRecord {
        if self.enrollment == enrollment {
            return self;
        }

        let Revisions { policies, policies_time, .. } = self.received;
        let received = Revisions { policies, policies_time, ..Revisions::default() };
        let ManagementRecord { policies, locks, installation, withdrawn, .. } = self;
        let kept = ManagementRecord {
            received,
            policies,
            locks,
            installation,
            withdrawn,
            ..Default::default()
        };
        ManagementRecord { enrollment, ..kept }
    }

    /// Forgets the locks, groups and revisions of another installation. The policies stay, so that their
    /// roles are removed when the new ones replace them.
    fn follow_installation(&mut self, installation: &str) {
        if installation.is_empty() {
            return;
        }
        if !self.installation.is_empty() && self.installation != installation {
            let ManagementRecord { enrollment, policies, .. } = std::mem::take(self);
            *self = ManagementRecord { enrollment, policies, ..ManagementRecord::default() };
        }
        installation.clone_into(&mut self.installation);
    }

    pub(super) fn receive(&mut self, response: SyncResponse, now: Timestamp) {
        self.follow_installation(&response.installation);
        self.receive_revisions(&response, now);

        self.policies.adopt(response.bound_roles, response.left_roles, now);
        if let Some(policies) = response.policies {
            // The clock of the cluster may differ from Muster's.
            let own_seconds = clock::to_message(now).seconds;
            let ahead = response.time.map_or(0, |time| own_seconds.saturating_sub(time.seconds));
            self.policies.replace(policies.policies, ahead, now);
        }

        for change in response.locks {
            self.locks.receive(change, self.received.locks, response.time, now);
        }
        for (user, time) in response.unlocks {
            self.locks.unlock(&user, time);
        }
        self.locks.forget_old(now);

        for change in response.groups {
            // A removal that arrives late must not count as settled before it is applied.
            let mut expiry = change.id_tokens_expire_at;
            if change.only_removes {
                expiry = expiry.into_iter().chain(response.time).max_by_key(|time| time.seconds);
            }
            let repeat_until_us = repeat_until_us(expiry, response.time, now);
            self.groups.insert(
                change.user,
                Groups { names: change.groups, repeat_until_us, only_removes: change.only_removes },
            );
        }

        self.rotating_clients = response.rotation.map(|rotation| rotation.clients);
        self.has_newer_state = response.has_newer_state;
    }

    /// Stores the revisions, and notices a server that was restored or replaced.
    fn receive_revisions(&mut self, response: &SyncResponse, now: Timestamp) {
        let had_locks = self.received.locks != 0;
        self.received = response.revisions.unwrap_or_default().into();
        if response.has_last_lock {
            self.awaits_locks = false;
        }

        if response.group == self.group {
            return;
        }

        self.group.clone_from(&response.group);
        // A restored server may see no change in a user's groups at the next login, and then sends
        // none. The agent would keep enforcing outdated groups, so it drops the settled ones.
        self.groups.retain(|_, groups| !groups.is_settled(now));

        self.locks.mark_all_inherited();
        // `has_last_lock` shows that all locks have arrived only if the request asked for all.
        self.awaits_locks = had_locks || !response.has_last_lock;
        if had_locks {
            // The request had a revision of the previous group, so the next one asks for all locks.
            self.received.locks = 0;
            self.applied.locks = 0;
        }
    }

    pub(super) fn report(&self) -> SyncReport {
        let Revisions { policies, locks, license, rotation, .. } = self.applied;
        // The report names the orphaned locks, which only the agent has. It cannot tell which ones
        // they are before the server's group has sent all of its locks.
        let orphaned_locks = if self.awaits_locks {
            Vec::new()
        } else {
            within(LOST_LOCKS_BYTES_MAX, self.locks.inherited_users())
        };

        SyncReport {
            policies,
            locks,
            license,
            rotation,
            drift: self.policies.drift(),
            locked_users: orphaned_locks,
            bound_roles: within(BOUND_ROLES_BYTES_MAX, self.policies.roles_for_successor()),
            ..SyncReport::default()
        }
    }
}
