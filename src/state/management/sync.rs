//! What an agent fetches for its cluster, and what it reports.

use muster_log::{
    KnownUser, PolicyDrift, RecordSyncs, Rejection, RejectionKind, SyncRecord, SyncReport,
    UserLock, reply,
};
use muster_types::v1;
use muster_types::v1::{
    ClusterPolicies, GroupChange, LockChange, SecretRotation, SyncRequest, SyncResponse,
    SyncRevisions,
};
use prost::Message;

use super::locks::{check_user, was_locked};
use super::rotation::agent_name;
use super::{Management, policies, require_feature};
use crate::access::AccessRule;
use crate::audit::command_records::sanitized;
use crate::auth::principal::{GROUP_PREFIX, Principal};
use crate::command::{DONE, ReplicatedCommand};
use crate::fleet::Cluster;
use crate::secret::{Digest, cluster_secret_digest};
use crate::{LogTime, State, limits, rejection, secret};

/// The locks of a response end with the one that exceeds this size, and so do its groups.
const CHANGES_BYTES_TARGET: usize = 64 << 10;

impl State {
    /// The cluster of an agent. The secret of pachd does not count, as a `licenseAdmin` can set it.
    /// The rejection never has the text that disables a cluster.
    pub fn authenticate_agent(&self, id: &str, secret: &Digest) -> Result<&Cluster, Rejection> {
        let cluster = self.fleet.get(id).filter(|it| !it.enterprise_server);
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
    /// it has received. None if the cluster is unknown.
    pub fn sync_response(
        &self,
        id: &str,
        received: &SyncRevisions,
        now: LogTime,
    ) -> Option<SyncResponse> {
        let (management, cluster) = (&self.management, self.fleet.get(id)?);
        let (row, stored) = (management.clusters.get(id), management.clusters.report(id));
        let mut revisions = SyncRevisions {
            locks: management.known_revision(received.locks),
            groups: management.known_revision(received.groups),
            license: management.counters.license_revision,
            ..*received
        };

        let selecting = management.policies.of(cluster);
        let version = policies::version(selecting.iter().copied());
        let is_lost = management.is_lost(received.policies_time);
        let sends_policies = version != received.policies && !is_lost;
        if sends_policies || (is_lost && version == received.policies) {
            (revisions.policies, revisions.policies_time) = (version, self.time.0);
        }
        let policies = sends_policies.then(|| ClusterPolicies {
            policies: selecting.iter().map(|it| it.for_agents()).collect(),
        });

        let locks = page(management.locks.after(revisions.locks));
        revisions.locks = locks.last().map_or(revisions.locks, |it| it.revision);
        // An agent that has lost its record must not end the sessions of unlocked users again.
        let confirmed = stored.map_or(0, |it| it.locks);
        let locks = locks.into_iter().filter(|it| !it.is_unlocked || it.revision > confirmed);
        let unlocks = locks.clone().filter(|lock| lock.is_unlocked);
        let unlocks = unlocks
            .filter_map(|lock| Some((lock.user.clone(), LogTime(lock.unlocked_us).to_proto()?)));
        // Other clusters get the groups of their users from another provider.
        let has_login = row.is_some_and(|it| !it.clients.is_empty());
        let users = page(management.users.after(revisions.groups).take_while(|_| has_login));
        revisions.groups = users.last().map_or(revisions.groups, |it| it.revision);

        let rotation = row.and_then(|row| Some((row.rotation.as_ref()?.revision, &row.clients)));
        revisions.rotation = rotation.map_or(received.rotation, |(revision, _)| revision);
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
        })
    }

    fn has_newer_state(&self, id: &str, received: &SyncRevisions) -> bool {
        let management = &self.management;
        let version = |cluster| policies::version(management.policies.of(cluster));
        management.clusters.report(id).is_some_and(|it| it.has_newer_state)
            || management.is_lost(received.locks)
            || (management.is_lost(received.policies_time)
                && self.fleet.get(id).map(version) != Some(received.policies))
    }

    /// What must be stored of the request of an agent; none if the state has all of it.
    pub fn sync_record(&self, request: &SyncRequest) -> Option<SyncRecord> {
        let (management, id) = (&self.management, request.id.as_str());
        let (given, stored) =
            (request.report.clone().unwrap_or_default(), management.clusters.report(id));
        // An agent cannot confirm a lock in advance, and a confirmation is never taken back.
        let locks = management.known_revision(given.locks).min(management.locks.revision());
        let has_newer_state = self.has_newer_state(id, &request.received.unwrap_or_default());
        let is_lost = |user: &&String| {
            has_newer_state && check_user(user).is_ok() && !management.locks.is_locked(user)
        };
        let lost_locks = given.locked_users.iter().filter(is_lost).take(limits::LOST_LOCKS_MAX);
        let report = SyncReport {
            policies: given.policies,
            locks: locks.max(stored.map_or(0, |it| it.locks)),
            license: given.license,
            problem: sanitized(&given.problem, limits::AGENT_PROBLEM_BYTES_MAX),
            drift: given.drift.iter().take(limits::DRIFT_MAX).map(drift_record).collect(),
            has_newer_state,
            lost_locks: lost_locks.cloned().collect(),
        };
        let rotation = management.clusters.get(id).and_then(|it| it.rotation.as_ref());
        let finishes = rotation.is_some_and(|it| it.revision == given.rotation);
        (finishes || stored != Some(&report)).then(|| SyncRecord {
            id: id.to_owned(),
            secret_digest: cluster_secret_digest(id, &request.secret).to_vec().into(),
            report: Some(report),
            rotation: given.rotation,
        })
    }
}

impl Management {
    /// The revision that an agent has sent, or 0 if it cannot be from this server.
    fn known_revision(&self, revision: u64) -> u64 {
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
    let expiry = state.id_token_expiry(LogTime(user.revision));
    GroupChange {
        user: user.user.clone(),
        groups: groups.collect(),
        id_tokens_expire_at: expiry.to_proto(),
    }
}

fn drift_record(drift: &v1::PolicyDrift) -> PolicyDrift {
    let text = |text: &str| sanitized(text, limits::DRIFT_TEXT_BYTES_MAX);
    PolicyDrift {
        kind: drift.kind().into(),
        policy: text(&drift.policy),
        project: text(&drift.project),
        principal: text(&drift.principal),
        role: text(&drift.role),
        detail: text(&drift.detail),
        since_seconds: drift.since.and_then(|it| u32::try_from(it.seconds).ok()).unwrap_or(0),
    }
}

impl ReplicatedCommand for RecordSyncs {
    const ACCESS: AccessRule = AccessRule::Internal;
    /// Locks must be confirmed when a disk is nearly full, and each cluster has one report.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        for report in self.records.iter().filter_map(|it| it.report.as_ref()) {
            limits::check_size("report", report.encoded_len(), limits::SYNC_REPORT_BYTES_MAX)?;
        }

        let now = state.time;
        for SyncRecord { id, secret_digest, report, rotation } in &self.records {
            let secret = secret::read("secret_digest", secret_digest);
            if secret.and_then(|it| state.authenticate_agent(id, &it)).is_err() {
                continue;
            }
            let (management, mut report) = (&state.management, report.clone().unwrap_or_default());
            let confirmed = management.clusters.report(id).map(|it| it.locks);
            // The report may have been computed from an earlier state, or be a late one.
            report.locks = report.locks.max(confirmed.unwrap_or(0));
            report.has_newer_state &= !management.lost.is_empty();
            if confirmed.is_none() {
                state.fleet.record_update(id, &agent_name(id), "managed by its agent");
            }
            state.modify_managed(id, |it| (it.report, it.reported_us) = (Some(report), now.0));
            state.finish_rotation(id, *rotation);
        }
        Ok(DONE)
    }
}
