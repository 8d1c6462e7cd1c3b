//! Central management of clusters: enrollment, access policies, locks of users, changes of their
//! groups, the delivery of the license, and the rotation of secrets. Agents fetch what concerns
//! their cluster, see [`sync`].
//!
//! Each change that agents must learn gets a *revision*: its log time, increased if necessary so
//! that it is unique. Log time never decreases, not even by a restore.

pub mod access_gaps;
mod access_index;
pub mod access_reports;
pub mod access_views;
mod announced_ca;
mod checks;
pub mod clusters;
pub mod conditions;
mod continuity;
pub mod enrollment_tokens;
pub(crate) mod failures;
pub mod history;
mod license_delivery;
pub mod locks;
pub mod offboardings;
pub mod policies;
pub(crate) mod policy_changes;
mod policy_index;
mod records;
pub mod reports;
pub mod restores;
pub(crate) mod rollbacks;
pub(crate) mod rotation;
pub mod sign_outs;
mod stored_report;
pub mod sync;
pub mod users;
mod withdrawals;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_log::{AnnouncedCa, License, LostTime, ManagementCounters, Rejection};
use muster_pachyderm::auth_v2::Permission;

use self::access_reports::AccessReports;
use self::clusters::ManagedClusters;
use self::enrollment_tokens::EnrollmentTokens;
use self::locks::Locks;
use self::policies::Policies;
use self::users::KnownUsers;
use crate::access::AccessRule;
use crate::events::EventLog;
use crate::fleet::Fleet;
use crate::identity::{Accounts, IdentityState};
use crate::level::{AppliedEntry, Feature};
use crate::license::StoredLicense;
use crate::monitoring::Monitoring;
use crate::quarantine::Quarantine;
use crate::{LogTime, State, limits};

/// The access rule of the commands that decide about roles in managed clusters. The caller of such
/// a command can become an administrator of these clusters.
pub(crate) const ADMINISTRATOR: AccessRule =
    AccessRule::PermissionIfAuthOn(Permission::ClusterModifyBindings);

#[derive(Clone, Debug, Default)]
pub struct Management {
    counters: ManagementCounters,
    /// The spans of log time whose changes a restore has discarded, oldest first. Empty once an
    /// operator has confirmed or changed the policies.
    discarded: imbl::Vector<LostTime>,
    /// The spans of log time without a command before the last elections, see [`rollbacks`].
    gaps: imbl::Vector<LostTime>,
    /// Up to feature level 12: the users of orphaned locks, by their case-folded names.
    pub(crate) locks_of_deleted_clusters: imbl::OrdMap<String, String>,
    pub(super) clusters: ManagedClusters,
    pub(crate) policies: Policies,
    pub(super) enrollment_tokens: EnrollmentTokens,
    pub(super) locks: Locks,
    pub(crate) offboardings: offboardings::Offboardings,
    pub(crate) users: KnownUsers,
    announced_ca: Option<AnnouncedCa>,
    access_reports: AccessReports,
    declared: imbl::OrdSet<String>,
    history: history::AccessHistory,
}

impl Management {
    /// The newest revision, which changes whenever an agent may have something to fetch.
    pub fn revision(&self) -> u64 {
        self.counters.revision
    }

    /// The newest revision as a time, which can be slightly ahead of the log time.
    fn revision_time(&self) -> LogTime {
        LogTime::from_micros(self.counters.revision)
    }

    pub fn clusters(&self) -> &ManagedClusters {
        &self.clusters
    }

    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    pub fn enrollment_tokens(&self) -> &EnrollmentTokens {
        &self.enrollment_tokens
    }

    pub fn access_reports(&self) -> &AccessReports {
        &self.access_reports
    }

    pub fn history(&self) -> &history::AccessHistory {
        &self.history
    }

    pub fn locks(&self) -> &Locks {
        &self.locks
    }

    pub fn offboardings(&self) -> &offboardings::Offboardings {
        &self.offboardings
    }

    pub fn users(&self) -> &KnownUsers {
        &self.users
    }

    /// The entries that files declare, such as `receiver:ops`. Policies and silences store that themselves.
    pub fn declared(&self) -> &imbl::OrdSet<String> {
        &self.declared
    }

    /// Beyond the limit, a change of an entry merely gets no warning.
    pub(crate) fn declare(&mut self, added: &[String], removed: &[String]) {
        for key in removed {
            self.declared.remove(key);
        }
        let room = limits::DECLARED_ENTRIES_MAX.saturating_sub(self.declared.len());
        self.declared.extend(added.iter().take(room).cloned());
    }

    pub(super) fn next_revision(&mut self, now: LogTime) -> u64 {
        self.counters.revision = now.as_micros().max(self.counters.revision.saturating_add(1));
        self.counters.revision
    }
}

/// Settings that several commands change, and whose previous values matter.
pub(super) struct WatchedSettings {
    license: Option<Arc<License>>,
    /// The lifetime of ID tokens. None while the identity provider is not configured.
    id_token_seconds: Option<u64>,
}

impl State {
    pub(super) fn watched_settings(&self) -> WatchedSettings {
        WatchedSettings {
            license: self.licensing.record().cloned(),
            id_token_seconds: self.identity.config().map(|_| self.identity.id_token_seconds()),
        }
    }
}

impl AgentHandler<'_> {
    /// Runs after each command, and records a replaced license or a shortened lifetime of ID
    /// tokens.
    pub(super) fn note_changed_settings(&mut self, before: &WatchedSettings) {
        if !self.entry.has(Feature::CentralManagement) {
            return;
        }
        self.note_license(before.license.as_deref());

        // The ID tokens that were already issued keep their longer lifetime.
        let new_seconds = self.identity.config().map_or(0, |_| self.identity.id_token_seconds());
        if let Some(old_seconds) = before.id_token_seconds
            && old_seconds > new_seconds
        {
            let last_expiry = self.entry.time + Duration::from_secs(old_seconds);
            let counters = &mut self.management.counters;
            counters.set_id_tokens_until(counters.id_tokens_until().max(last_expiry));
        }
    }
}

/// Rejects a command of this module while older replicas may be in the group.
pub(crate) fn require_management(state: &State) -> Result<(), Rejection> {
    state.require(Feature::CentralManagement)
}

pub(crate) fn sorted_distinct<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let distinct_texts: BTreeSet<&String> = texts.into_iter().collect();
    distinct_texts.into_iter().cloned().collect()
}

/// Compares what agents report with the state, and computes what they must fetch.
#[derive(Clone, Copy)]
pub struct Agents<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) licensing: &'a StoredLicense,
    pub(crate) quarantine: &'a Quarantine,
    pub(crate) fleet: &'a Fleet,
    pub(crate) monitoring: &'a Monitoring,
    pub(crate) identity: &'a IdentityState,
    pub(crate) management: &'a Management,
}

impl<'a> Agents<'a> {
    pub(crate) fn accounts(self) -> Accounts<'a> {
        Accounts { entry: self.entry, identity: self.identity }
    }
}

/// Stores the reports of agents, and publishes changes to them.
pub(crate) struct AgentHandler<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) licensing: &'a StoredLicense,
    pub(crate) quarantine: &'a Quarantine,
    pub(crate) fleet: &'a mut Fleet,
    pub(crate) events: &'a mut EventLog,
    pub(crate) monitoring: &'a Monitoring,
    pub(crate) identity: &'a mut IdentityState,
    pub(crate) management: &'a mut Management,
}

impl AgentHandler<'_> {
    pub(crate) fn agents(&self) -> Agents<'_> {
        Agents {
            entry: self.entry,
            licensing: self.licensing,
            quarantine: self.quarantine,
            fleet: self.fleet,
            monitoring: self.monitoring,
            identity: self.identity,
            management: self.management,
        }
    }
}
