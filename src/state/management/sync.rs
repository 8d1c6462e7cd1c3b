//! What an agent fetches for its cluster.
//!
//! The agent sends the revisions that it has *received*, and gets the changes after them. Policies
//! have a *version* instead, which is a hash of their content. A *new agent* has no record of
//! earlier responses, and sends the version 0. [`super::restores`] explains *discarded* and
//! *newer*.

use muster_log::{KnownUser, PolicyDrift, Rejection, RejectionKind, SyncReport, UserLock};
use muster_types::v1::{
    BoundRole, ClusterPolicies, DriftKind, GroupChange, LockChange, SecretRotation, SyncResponse,
    SyncRevisions,
};
use prost::Message;

use super::locks::was_locked;
use super::{Agents, Management, policies};
use crate::auth::principal::GROUP_PREFIX;
use crate::auth::user_name::UserName;
use crate::fleet::Cluster;
use crate::level::Feature;
use crate::secret::Digest;
use crate::{LogTime, rejection};

/// A page of locks or of groups ends with the change that reaches this size.
const CHANGES_BYTES_TARGET: usize = 64 << 10;

/// Marks a revision of groups that an agent has got before its cluster's first access report. With the
/// report, the revision is [unknown](Management::known_revision), so the agent fetches all groups again.
const WITHOUT_REPORT: u64 = 1 << 63;

/// The part of a response that concerns policies.
struct PolicyUpdate<'a> {
    /// None if the agent keeps the policies that it has.
    policies: Option<ClusterPolicies>,
    version: u64,
    /// The log time at which the agent got this version.
    time: u64,
    /// The report of the previous agent, if a new agent takes over the roles in it.
    inherited: Option<&'a SyncReport>,
}

/// As many changes as fit into one response.
struct Page<'a, T> {
    changes: Vec<&'a T>,
    /// The revision that the agent has after these changes.
    revision: u64,
}

/// Where a cluster gets its ID tokens, and with them the groups of its users.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LoginProvider {
    BuiltIn,
    Other,
}

impl<'a> Agents<'a> {
    /// Returns the cluster if `secret` is the secret of its agent. The secret of pachd does not
    /// count, as a `licenseAdmin` can set it. The rejection is never `IdOrSecretInvalid`, whose
    /// text makes pachd disable its enterprise features.
    pub fn authenticate_agent(self, id: &str, secret: &Digest) -> Result<&'a Cluster, Rejection> {
        if let Some(cluster) = self.fleet.get(id)
            && !cluster.enterprise_server
            && self.is_enrolled(id)
            && cluster.is_agent_secret(secret)
        {
            return Ok(cluster);
        }

        if self.quarantine.is_active() {
            return Err(rejection::new(RejectionKind::Quarantined));
        }
        Err(rejection::new(RejectionKind::AgentUnknown))
    }

    /// An agent that registered itself chose its own secret, so that secret proves no enrollment.
    fn is_enrolled(self, id: &str) -> bool {
        if !self.entry.has(Feature::Conditions) {
            return true;
        }
        self.management.clusters.get(id).is_some()
    }

    /// What is new for the agent of a cluster, or none if the cluster is unknown. Nothing is new if
    /// the response repeats the `received` revisions. The caller fills in `installation` and `group`, see
    /// [`Agents::group_for_agent`].
    pub fn sync_response(
        self,
        id: &str,
        received: &SyncRevisions,
        now: LogTime,
    ) -> Option<SyncResponse> {
        let cluster = self.fleet.get(id)?;
        let management = &self.management;
        let report = management.clusters.report(id);
        let provider = management.login_provider(id);

        let update = self.policies_since(id, cluster, report, received);
        let mut locks = management.locks_since(id, received.locks);
        // The agent would take a sign-out for the end of a lock that only it has.
        let is_kept = |user: &str| {
            report.is_some_and(|it| it.lost_locks.iter().any(|kept| UserName::are_same(kept, user)))
        };
        locks.changes.retain(|lock| !lock.is_sign_out || !is_kept(&lock.user));
        let mut lock_changes = locks_to_apply(&locks.changes, report, provider);
        lock_changes.extend(self.sign_outs_to_apply(id, received.locks));
        let groups = self.groups_since(id, received.groups, provider);
        let (rotation, rotation_revision) = management.pending_rotation(id).unzip();

        let revisions = SyncRevisions {
            policies: update.version,
            policies_time: update.time,
            locks: locks.revision,
            groups: groups.revision,
            license: management.counters.license_revision,
            rotation: rotation_revision.unwrap_or(received.rotation),
        };
        let unlocks = locks
            .changes
            .iter()
            .filter(|lock| lock.is_unlocked)
            .filter_map(|lock| Some((lock.user.clone(), lock.unlocked().to_proto()?)));

        Some(SyncResponse {
            revisions: Some(revisions),
            policies: update.policies,
            unlocks: unlocks.collect(),
            locks: lock_changes,
            groups: groups.changes.into_iter().map(|user| group_change(self, user)).collect(),
            rotation,
            has_newer_state: self.has_newer_state(id, received)
                || self.kept_policies(id, received).is_some(),
            time: now.max(self.entry.time).to_proto(),
            group: String::new(),
            has_last_lock: locks.revision >= management.locks.revision(),
            wants_heartbeat: self.wants_heartbeat(id, now),
            bound_roles: update.inherited.map_or_default(bound_roles),
            left_roles: update.inherited.map_or_default(left_roles),
            issuer_change: self.issuer_change(id),
            installation: String::new(),
            announced_ca: management.ca_to_follow(id),
            access: self.access_request(id),
            withdrawals: management.withdrawals_to_apply(id),
        })
    }

    /// The policies of a cluster, if its agent already has exactly these.
    pub fn unchanged_policies(self, id: &str, received: &SyncRevisions) -> Option<ClusterPolicies> {
        let current = self.management.policies.of(id, self.fleet.get(id)?);
        if policies::version(current.iter().copied()) != received.policies {
            return None;
        }
        Some(ClusterPolicies { policies: current.iter().map(|it| it.for_agents()).collect() })
    }

    /// An agent gets the policies of its cluster if its own differ, unless they would undo newer
    /// policies that a restore has discarded here.
    fn policies_since<'c>(
        self,
        id: &str,
        cluster: &Cluster,
        report: Option<&'c SyncReport>,
        received: &SyncRevisions,
    ) -> PolicyUpdate<'c> {
        let cluster_policies = self.management.policies.of(id, cluster);
        let version = policies::version(cluster_policies.iter().copied());
        let is_current = version == received.policies;
        let is_discarded = self.management.are_policies_discarded(id, received.policies_time)
            || self.are_policies_lost(id, LogTime::from_micros(received.policies_time));

        // A new agent has no record of policies, so only the report of its predecessor shows that
        // the cluster has newer ones.
        let is_new_agent = received.policies == 0;
        let predecessor_had_newer = is_new_agent
            && self.entry.has(Feature::Conditions)
            && report.is_some_and(|report| report.has_newer_state && report.policies != version);

        let mut update = PolicyUpdate {
            policies: None,
            version: received.policies,
            time: received.policies_time,
            inherited: if is_new_agent && !predecessor_had_newer { report } else { None },
        };
        if is_current && is_discarded {
            // The restore has not changed these policies. With a time outside the discarded span,
            // the agent gets later changes again.
            update.time = self.entry.time.as_micros();
        } else if !is_current && !is_discarded && !predecessor_had_newer {
            update.policies = Some(ClusterPolicies {
                policies: cluster_policies.iter().map(|policy| policy.for_agents()).collect(),
            });
            update.version = version;
            update.time = self.entry.time.as_micros();
        }
        update
    }

    /// When the agent got its policies, if they differ from this server's, and are from a gap of the log.
    pub(super) fn kept_policies(self, id: &str, received: &SyncRevisions) -> Option<LogTime> {
        let time = LogTime::from_micros(received.policies_time);
        if !self.are_policies_lost(id, time) {
            return None;
        }
        let current = policies::version(self.management.policies.of(id, self.fleet.get(id)?));
        (current != received.policies).then_some(time)
    }

    /// A cluster gets only the groups of the users whom it knows, or who have signed in there.
    fn groups_since(self, id: &str, received: u64, provider: LoginProvider) -> Page<'a, KnownUser> {
        let management = self.management;
        let report = management.access_reports.get(id);
        let is_filtered = self.entry.has(Feature::ClusterLogins);
        let mark = if is_filtered && report.is_none() { WITHOUT_REPORT } else { 0 };

        let known = management.known_revision(received & !mark);
        let mut changes = match provider {
            LoginProvider::BuiltIn => page(management.users.changed_after(known)),
            LoginProvider::Other => Vec::new(),
        };
        let revision = changes.last().map_or(known, |user| user.revision);
        changes.retain(|user| {
            !is_filtered
                || management.users.has_signed_in(&user.user, id, self.entry.time)
                || report.is_some_and(|report| report.has_member(&user.user))
        });
        Page { changes, revision: if revision == 0 { 0 } else { revision | mark } }
    }

    /// Whether the agent has received changes that a restore has discarded here.
    pub(super) fn has_newer_state(self, id: &str, received: &SyncRevisions) -> bool {
        let management = &self.management;
        let version = |cluster| policies::version(management.policies.of(id, cluster));
        management.clusters.report(id).is_some_and(|report| report.has_newer_state)
            || management.is_discarded(received.locks)
            || (management.are_policies_discarded(id, received.policies_time)
                && self.fleet.get(id).map(version) != Some(received.policies))
    }
}

impl Management {
    /// The revision that an agent has sent. A revision that this server cannot have issued becomes
    /// 0, so that the agent fetches everything again.
    pub(super) fn known_revision(&self, revision: u64) -> u64 {
        if revision <= self.revision() || self.is_discarded(revision) { revision } else { 0 }
    }

    fn login_provider(&self, id: &str) -> LoginProvider {
        let has_clients = self.clusters.get(id).is_some_and(|row| !row.clients.is_empty());
        if has_clients { LoginProvider::BuiltIn } else { LoginProvider::Other }
    }

    fn locks_since(&self, id: &str, received: u64) -> Page<'_, UserLock> {
        let known = self.known_revision(received);
        let changes = page(self.locks.changed_after(known));
        let mut revision = changes.last().map_or(known, |lock| lock.revision);
        // The last page also covers the revision of the sign-outs of this cluster.
        if revision >= self.locks.revision() {
            revision = revision.max(self.lock_revision_for(id));
        }
        Page { changes, revision }
    }

    /// The rotation that the agent has yet to finish, and its revision.
    fn pending_rotation(&self, id: &str) -> Option<(SecretRotation, u64)> {
        let row = self.clusters.get(id)?;
        let revision = row.rotation.as_ref()?.revision;
        Some((SecretRotation { clients: row.clients.clone() }, revision))
    }
}

fn page<'a, T: Message>(changes: impl Iterator<Item = &'a T>) -> Vec<&'a T> {
    let mut included = Vec::new();
    let mut bytes = 0;
    for change in changes {
        if bytes >= CHANGES_BYTES_TARGET {
            break;
        }
        bytes += change.encoded_len();
        included.push(change);
    }
    included
}

/// Leaves out the ended locks that the cluster has confirmed. Otherwise an agent without its record
/// would end the sessions of unlocked users again.
fn locks_to_apply(
    locks: &[&UserLock],
    report: Option<&SyncReport>,
    provider: LoginProvider,
) -> Vec<LockChange> {
    let confirmed = report.map_or(0, |report| report.locks);
    locks
        .iter()
        .filter(|lock| !lock.is_unlocked || lock.revision > confirmed)
        .filter(|lock| was_locked(lock))
        .map(|lock| lock_change(lock, provider))
        .collect()
}

fn lock_change(lock: &UserLock, provider: LoginProvider) -> LockChange {
    // The agent revokes repeatedly for as long as an ID token from before the lock may be accepted.
    // Muster can end only the ID tokens of its built-in provider before they expire.
    let until = match (provider, lock.id_tokens_ended()) {
        (LoginProvider::BuiltIn, Some(ended)) => ended,
        (LoginProvider::BuiltIn, None) | (LoginProvider::Other, _) => lock.id_tokens_until(),
    };
    LockChange {
        user: lock.user.clone(),
        spellings: lock.spellings.clone(),
        locked_at: lock.locked().to_proto(),
        id_tokens_expire_at: until.to_proto(),
        unlocked: lock.is_unlocked,
    }
}

fn group_change(agents: Agents<'_>, user: &KnownUser) -> GroupChange {
    let groups = user.groups.iter().map(|name| format!("{GROUP_PREFIX}{name}"));
    // A revision is the log time of its change. Before a first login, there is no ID token that
    // could bring other groups back.
    let changed = LogTime::from_micros(user.revision);
    let expiry = if user.is_first_login {
        changed
    } else {
        agents.management.id_token_expiry(agents.identity, changed)
    };
    GroupChange {
        user: user.user.clone(),
        groups: groups.collect(),
        id_tokens_expire_at: expiry.to_proto(),
        only_removes: user.only_removes,
    }
}

fn bound_roles(report: &SyncReport) -> Vec<BoundRole> {
    report.bound_roles.iter().map(role_message).collect()
}

/// The roles that no policy gives any more, but that stay because the agent has not bound them
/// itself.
fn left_roles(report: &SyncReport) -> Vec<BoundRole> {
    report
        .drift
        .iter()
        .filter(|drift| drift.kind == i32::from(DriftKind::LeftBehind))
        .cloned()
        .map(|PolicyDrift { project, principal, role, .. }| BoundRole {
            project,
            principal,
            role,
            is_withdrawn: true,
        })
        .collect()
}

pub(super) fn role_message(role: &muster_log::BoundRole) -> BoundRole {
    let muster_log::BoundRole { project, principal, role, is_withdrawn } = role.clone();
    BoundRole { project, principal, role, is_withdrawn }
}
