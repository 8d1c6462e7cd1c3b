//! The steps that run when the feature level rises.

use super::monitoring::level2::{Disruptions, EventWindows};
use crate::identity::IdentityState;
use crate::identity::keys::SigningKeys;
use crate::level::{AppliedEntry, Feature};
use crate::monitoring::evidence::absence::GRACE_DEFAULT;
use crate::time::LogTime;
use crate::{State, limits};

impl State {
    /// Raises the feature level; it is never lowered.
    pub fn raise_level(&mut self, level: u32) {
        let before = self.entry();
        let after = AppliedEntry { level: self.level.max(level), ..before };
        let gains = |feature| !before.has(feature) && after.has(feature);

        // These steps follow the rules of the previous level.
        if gains(Feature::Incidents) {
            self.monitoring.level2.disruptions = Disruptions::default();
            self.events.level2 = EventWindows::default();
        }
        // A new group passes all levels in its first second, in which its key has signed nothing.
        let is_new = after.has(Feature::ClusterKeys) && self.identity.has_unused_key(self.time);
        if gains(Feature::Accounts) && !is_new {
            self.identity.keys.note_unrecorded_tokens(self.time);
        }
        if gains(Feature::Conditions) {
            self.expect_reports();
        }
        if gains(Feature::People) {
            self.complete_accounts();
            self.people_handler().complete_locks();
        }
        if gains(Feature::IndependentSilences) {
            self.monitor().list_silences_of_level_8(before.time);
        }

        self.level = after.level;

        if gains(Feature::YearOfHistory) {
            self.audit.start_keeping_changes(after);
            self.monitor().start_own_timeline();
        }
        // A group with records may have been given its retention, which only its settings change.
        if gains(Feature::AuditBlocks) && self.audit.is_empty() {
            self.audit.retention.records = limits::AUDIT_RECORDS_MAX;
        }
        if gains(Feature::Timelines) {
            self.monitor().add_alarms_to_open_incidents(after.time);
        }
        if gains(Feature::GraceAfterSilences) {
            self.monitor().continue_grace_of_level_10();
        }
        if gains(Feature::OwnRows) {
            self.management.locks_of_deleted_clusters.clear();
        }
        if gains(Feature::ClusterLogins) {
            self.people_handler().assume_cluster_logins();
        }
        if gains(Feature::Offboardings) {
            self.people_handler().protect_released_addresses();
        }
    }

    /// Starts the first report periods when the group gets `Feature::Conditions`. Agents may still
    /// wait in calls that began without a period, so the first period is at least the default
    /// grace.
    pub(crate) fn expect_reports(&mut self) {
        for row in self.management.clusters.clone().iter() {
            self.management.clusters.modify(&row.id, |row| row.set_pachd_seen(self.time));
            if row.report.is_some() {
                let period = self.agents().report_period().max(GRACE_DEFAULT);
                let protection = self.agents().fresh_protection().with_period(period);
                self.fleet.set_protection(&row.id, protection);
            }
        }
    }
}

impl IdentityState {
    /// Whether the applications' key has certainly signed no ID token. That is so if there are no
    /// records of logins, and the key is too new for any such record to have been deleted.
    pub(super) fn has_unused_key(&self, now: LogTime) -> bool {
        let since = self.keys.only_key_since();
        let is_new = since.is_some_and(|since| now <= since + limits::CODE_LIFETIME);
        is_new && self.codes.is_empty() && self.refresh_tokens.is_empty()
    }
}

impl SigningKeys {
    /// When the first key began to sign, if it has never been replaced.
    pub(super) fn only_key_since(&self) -> Option<LogTime> {
        if self.retired.is_empty() { self.current.as_ref().map(|key| key.since) } else { None }
    }
}
