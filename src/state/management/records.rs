//! The snapshot records of the management, and its invariants.
//!
//! Two lists come from restores, see [`super::restores`]: the spans of log time that a restore has
//! *discarded*, whose protobuf field is `lost`, and the *orphaned* locks, which only agents still
//! had afterwards.

use muster_log::record::Kind;
use muster_log::{ManagementCounters, ManagementRecords};

use super::Management;
use super::policies::Policy;
use crate::names::NoteRule;
use crate::snapshot::{RecordChunks, StateLoadError};
use crate::{State, limits};

impl Management {
    pub(crate) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        /// Splits a list into records of limited size, in which only `$field` is set.
        macro_rules! chunks {
            ($field:ident: $rows:expr) => {
                RecordChunks::of($rows)
                    .map(|$field| ManagementRecords { $field, ..ManagementRecords::default() })
            };
        }

        let has_counters = self.counters != ManagementCounters::default();
        let counters = has_counters.then(|| ManagementRecords {
            counters: Some(self.counters),
            ..ManagementRecords::default()
        });
        let announced_ca = self.announced_ca.clone().map(|announced| ManagementRecords {
            announced_ca: Some(announced),
            ..ManagementRecords::default()
        });
        counters
            .into_iter()
            .chain(announced_ca)
            .chain(chunks!(lost: self.discarded.iter().copied()))
            .chain(chunks!(clusters: self.clusters.iter().cloned()))
            .chain(chunks!(policies: self.policies.iter().map(Policy::record)))
            .chain(chunks!(enrollment_tokens: self.enrollment_tokens.iter().cloned()))
            .chain(chunks!(locks: self.locks.iter().cloned()))
            .chain(chunks!(users: self.users.iter().cloned()))
            .chain(chunks!(orphaned_locks: self.locks_of_deleted_clusters.values().cloned()))
            .chain(chunks!(gaps: self.gaps.iter().copied()))
            .chain(chunks!(access_parts: self.access_reports.parts().cloned()))
            .chain(chunks!(declared: self.declared.iter().cloned()))
            .chain(
                self.history.record().map(|it| ManagementRecords {
                    history: Some(it),
                    ..ManagementRecords::default()
                }),
            )
            .chain(chunks!(history_parts: self.history.parts()))
            .chain(chunks!(offboardings: self.offboardings.iter().cloned()))
            .map(Kind::Management)
    }

    /// The number of items in all records.
    pub(crate) fn items(&self) -> usize {
        usize::from(self.counters != ManagementCounters::default())
            + self.discarded.len()
            + self.gaps.len()
            + self.declared.len()
            + self.history.items()
            + self.access_reports.parts().count()
            + usize::from(self.announced_ca.is_some())
            + self.locks_of_deleted_clusters.len()
            + self.clusters.iter().count()
            + self.policies.iter().count()
            + self.enrollment_tokens.iter().count()
            + self.locks.iter().count()
            + self.offboardings.iter().count()
            + self.users.iter().count()
    }

    /// Adds the content of one snapshot record.
    pub(crate) fn load(&mut self, records: ManagementRecords) -> Result<(), StateLoadError> {
        let ManagementRecords {
            counters,
            lost: discarded,
            clusters,
            policies,
            enrollment_tokens,
            locks,
            users,
            orphaned_locks,
            gaps,
            announced_ca,
            access_parts,
            declared,
            history,
            history_parts,
            offboardings,
        } = records;

        if let Some(counters) = counters {
            self.counters = counters;
        }
        if announced_ca.is_some() {
            self.announced_ca = announced_ca;
        }
        self.discarded.extend(discarded);
        self.gaps.extend(gaps);
        self.declared.extend(declared);
        self.history.load(history, history_parts);
        self.keep_orphaned_locks(orphaned_locks);

        for cluster in clusters {
            self.clusters.set(cluster);
        }
        for record in policies {
            // A stored description may come from any feature level, so the most lenient rule
            // applies, which allows invisible characters within emoji.
            let policy = Policy::new(record, NoteRule::WithinEmoji)
                .map_err(|_| StateLoadError::FieldDamaged("policy"))?;
            self.policies.set(policy);
        }
        for token in enrollment_tokens {
            self.enrollment_tokens.set(token);
        }
        for lock in locks {
            self.locks.set(lock);
        }
        for offboarding in offboardings {
            self.offboardings.set(offboarding);
        }
        for part in access_parts {
            self.access_reports.add(part);
        }
        for user in users {
            self.users.set(user);
        }
        Ok(())
    }

    /// The name of the first invariant that does not hold, see [`crate::invariants`].
    pub(crate) fn first_broken(&self, state: &State) -> Option<&'static str> {
        // Each managed cluster is registered, its number of linked clients is within the limit, and
        // no client is linked to two clusters. A linked client need not exist.
        if !self.clusters.is_consistent(state) {
            return Some("MANAGEMENT-1");
        }

        // Revisions of locks and of groups are unique, and none is in the future; the numbers of
        // locks, policies and enrollment tokens are within their limits.
        let is_sound = self.locks.is_consistent(self.revision())
            && self.users.is_consistent(self.revision())
            && self.discarded.len() <= limits::DISCARDED_SPANS_MAX
            && self.gaps.len() <= limits::LOG_GAPS_MAX
            && self.policies.iter().count() <= limits::POLICIES_MAX
            && self.enrollment_tokens.iter().count()
                <= limits::ENROLLMENT_TOKENS_MAX + limits::REUSABLE_TOKENS_MAX;
        if !is_sound {
            return Some("MANAGEMENT-2");
        }

        // No locked user has a valid token.
        let has_ever_locked = self.locks.revision() > 0;
        if has_ever_locked
            && state.auth.tokens.subjects().any(|subject| self.locks.is_locked(subject))
        {
            return Some("MANAGEMENT-3");
        }
        None
    }
}
