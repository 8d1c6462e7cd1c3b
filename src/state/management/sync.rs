//! What an agent fetches for its cluster.

use muster_log::{KnownUser, PolicyDrift, Rejection, RejectionKind, UserLock};
use muster_types::v1::{
    BoundRole, ClusterPolicies, DriftKind, GroupChange, LockChange, SecretRotation, SyncResponse,
    SyncRevisions,
};
use prost::Message;

use super::locks::was_locked;
use super::{Management, policies};
use crate::auth::principal::GROUP_PREFIX;
use crate::fleet::Cluster;
use crate::level::Feature;
use crate::secret::Digest;
use crate::{LogTime, State, rejection};

/// The locks of a response end with the one that exceeds this size, and so do its groups.
const CHANGES_BYTES_TARGET: usize = 64 << 10;

impl State {
    /// The cluster of an agent. The secret of pachd does not count, as a `licenseAdmin` can set it.
    /// The rejection never has the text that disables a cluster.
    pub fn authenticate_agent(&self, id: &str, secret: &Digest) -> Result<&Cluster, Rejection> {
        // Nor does that of an agent which has registered itself, without an enrollment.
        let is_enrolled =
            !self.has(Feature::Conditions) || self.management.clusters.get(id).is_some();
        let cluster = self.fleet.get(id).filter(|it| !it.enterprise_server && is_enrolled);
        cluster.filter(|it| it.is_agent_secret(secret)).ok_or_else(|| {
            let is_restored = self.quarantine.is_active();
            rejection::new(if is_restored {
                RejectionKind::Quarantined
            } else {
                RejectionKind::AgentUnknown
            })
        })
    }

    /// What is new for the agent of a cluster: nothing if the revisions of the response are those that
    /// it has received. None if the cluster is unknown. The caller adds the ID of the group.
    pub fn sync_response(
        &self,
        id: &str,
        received: &SyncRevisions,
        now: LogTime,
    ) -> Option<SyncResponse> {
        let management = &self.management;
        let cluster = self.fleet.get(id)?;
        let row = management.clusters.get(id);
        let stored = management.clusters.report(id);
        let mut revisions = SyncRevisions {
            locks: management.known_revision(received.locks),
            groups: management.known_revision(received.groups),
            license: management.counters.license_revision,
            ..*received
        };

        let selecting = management.policies.of(cluster);
        let version = policies::version(selecting.iter().copied());
        let is_lost = management.is_lost(received.policies_time);
        // An agent without a record must not undo the newer policies of its predecessor either.
        let is_held = received.policies == 0
            && self.has(Feature::Conditions)
            && stored.is_some_and(|report| report.has_newer_state && report.policies != version);
        let sends_policies = version != received.policies && !is_lost && !is_held;
        if sends_policies || (is_lost && version == received.policies) {
            revisions.policies = version;
            revisions.policies_time = self.time.0;
        }
        let policies = sends_policies.then(|| ClusterPolicies {
            policies: selecting.iter().map(|it| it.for_agents()).collect(),
        });

        let locks = page(management.locks.after(revisions.locks));
        revisions.locks = locks.last().map_or(revisions.locks, |it| it.revision);
        let unlocks = locks.iter().filter(|lock| lock.is_unlocked);
        // An agent that has lost its record must not end the sessions of unlocked users again.
        let confirmed = stored.map_or(0, |it| it.locks);
        let locks = locks.iter().filter(|it| !it.is_unlocked || it.revision > confirmed);
        let unlocks = unlocks
            .filter_map(|lock| Some((lock.user.clone(), LogTime(lock.unlocked_us).to_proto()?)));
        // Other clusters get the groups of their users from another provider.
        let has_login = row.is_some_and(|it| !it.clients.is_empty());
        let users = page(management.users.after(revisions.groups).take_while(|_| has_login));
        revisions.groups = users.last().map_or(revisions.groups, |it| it.revision);

        let rotation = row.and_then(|row| Some((row.rotation.as_ref()?.revision, &row.clients)));
        revisions.rotation = rotation.map_or(received.rotation, |(revision, _)| revision);
        let inherited = stored.filter(|_| received.policies == 0 && !is_held).into_iter();
        let left = inherited
            .clone()
            .flat_map(|report| &report.drift)
            .filter(|drift| drift.kind == i32::from(DriftKind::LeftBehind));
        let left = left.cloned().map(|PolicyDrift { project, principal, role, .. }| BoundRole {
            project,
            principal,
            role,
            is_withdrawn: true,
        });
        Some(SyncResponse {
            revisions: Some(revisions),
            policies,
            unlocks: unlocks.collect(),
            locks: locks
                .filter(|lock| was_locked(lock))
                .map(|lock| lock_change(lock, has_login))
                .collect(),
            groups: users.into_iter().map(|it| group_change(self, it)).collect(),
            rotation: rotation.map(|(_, clients)| SecretRotation { clients: clients.clone() }),
            has_newer_state: self.has_newer_state(id, received),
            time: now.max(self.time).to_proto(),
            group: String::new(),
            has_last_lock: revisions.locks >= management.locks.revision(),
            wants_heartbeat: self.wants_heartbeat(id, now),
            bound_roles: inherited
                .flat_map(|report| &report.bound_roles)
                .map(role_message)
                .collect(),
            left_roles: left.collect(),
            issuer_change: self.issuer_change(id),
        })
    }

    pub(super) fn has_newer_state(&self, id: &str, received: &SyncRevisions) -> bool {
        let management = &self.management;
        let version = |cluster| policies::version(management.policies.of(cluster));
        management.clusters.report(id).is_some_and(|it| it.has_newer_state)
            || management.is_lost(received.locks)
            || (management.is_lost(received.policies_time)
                && self.fleet.get(id).map(version) != Some(received.policies))
    }
}

impl Management {
    /// The revision that an agent has sent, or 0 if it cannot be from this server.
    pub(super) fn known_revision(&self, revision: u64) -> u64 {
        if revision <= self.revision() || self.is_lost(revision) { revision } else { 0 }
    }
}

fn page<'a, T: Message>(changes: impl Iterator<Item = &'a T>) -> Vec<&'a T> {
    let mut bytes = 0;
    let has_room = |change: &&T| {
        let fits = bytes < CHANGES_BYTES_TARGET;
        bytes += change.encoded_len();
        fits
    };
    changes.take_while(has_room).collect()
}

/// `has_login`: the cluster gets its ID tokens from the built-in provider.
fn lock_change(lock: &UserLock, has_login: bool) -> LockChange {
    let has_ended = has_login && lock.id_tokens_ended_us > 0;
    let until = if has_ended { lock.id_tokens_ended_us } else { lock.id_tokens_until_us };
    LockChange {
        user: lock.user.clone(),
        spellings: lock.spellings.clone(),
        locked_at: LogTime(lock.locked_us).to_proto(),
        id_tokens_expire_at: LogTime(until).to_proto(),
        unlocked: lock.is_unlocked,
    }
}

fn group_change(state: &State, user: &KnownUser) -> GroupChange {
    let groups = user.groups.iter().map(|name| format!("{GROUP_PREFIX}{name}"));
    // Before a first login, there is no ID token that could bring other groups back.
    let changed = LogTime(user.revision);
    let expiry = if user.is_first_login { changed } else { state.id_token_expiry(changed) };
    GroupChange {
        user: user.user.clone(),
        groups: groups.collect(),
        id_tokens_expire_at: expiry.to_proto(),
    }
}

fn role_message(role: &muster_log::BoundRole) -> BoundRole {
    let muster_log::BoundRole { project, principal, role, is_withdrawn } = role.clone();
    BoundRole { project, principal, role, is_withdrawn }
}
