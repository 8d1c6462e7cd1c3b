//! Makes the role bindings of the cluster match the policies.
//!
//! A *grant* is one role of one principal. Before the agent binds a role, it stores a *claim*, by
//! which it later knows that it may remove the role. *Drift* is a reported difference between the
//! policies and the cluster. [`super::policies`] decides what each grant needs.

use std::collections::BTreeMap;

use muster_system::Timestamp;
use muster_types::v1::DriftKind;
use tonic::{Code, Status};
use tracing::info;

use super::apply::require_stored;
use super::policies::{Grant, Origin, Policies, Step, Tracked};
use super::{Binding, Manager};
use crate::pachd::limit_text;

/// Between two writes of the record, the agent binds at most this many roles, and removes at most
/// as many. Other changes wait for one such batch at most.
const BATCH_SIZE: usize = 50;

/// Bytes of the detail of a drift that the server stores.
const DETAIL_BYTES_MAX: usize = 256;

/// Parts of the errors with which pachd refuses a change of roles, all without a status code.
const REFUSALS: [(&str, DriftKind); 5] = [
    ("no role binding exists for", DriftKind::MissingProject),
    // Before version 2.5, pachd has no projects.
    ("unknown resource type", DriftKind::MissingProject),
    ("unknown role", DriftKind::Refused),
    // pachd does not accept the name of the principal.
    ("subject has", DriftKind::Refused),
    ("cannot modify cluster role bindings", DriftKind::Refused),
];

/// The tracked grants, compared with the role bindings of the cluster.
struct Comparison {
    missing: Vec<(Grant, Tracked)>,
    unwanted: Vec<(Grant, Tracked)>,
    /// These grants need no change in the cluster.
    unchanged: Vec<(Grant, Tracked)>,
}

/// The drift that an error of pachd stands for, if pachd has refused the change.
fn refusal_kind(status: &Status) -> Option<DriftKind> {
    REFUSALS.iter().find(|(text, _)| status.message().contains(text)).map(|(_, kind)| *kind)
}

impl Manager {
    /// Reads the clock, and moves the ends of the policies if it has been set.
    pub(super) async fn now_for_policies(&self) -> Result<Timestamp, Status> {
        let Some(steps) = &self.clock_steps else { return Ok(self.clock.now()) };
        let mut steps = steps.lock().await;
        let now = self.clock.now();
        if let Some(step_us) = steps.take_step(now) {
            info!(
                seconds = step_us / 1_000_000,
                "the system clock was changed; temporary roles keep their remaining time"
            );
            self.change(|stored| stored.policies.shift_ends(step_us)).await?;
        }
        Ok(now)
    }

    async fn awaits_ends_from_muster(&self) -> bool {
        let Some(steps) = &self.clock_steps else { return false };
        let has_just_started = steps.lock().await.has_just_started();
        let shared = self.shared.borrow();
        has_just_started && !shared.has_synced && shared.sync_problem.is_none()
    }

    pub(super) async fn withdraw_ended(&self) -> Result<(), Status> {
        if self.awaits_ends_from_muster().await {
            return Ok(());
        }
        let now = self.now_for_policies().await?;
        if self.record().policies.next_end().is_none_or(|end| now.0 < end.0) {
            return Ok(());
        }
        self.change(|stored| stored.policies.withdraw_ended(now)).await
    }

    /// Binds the missing roles and removes the unwanted ones, in batches. Stops early if Muster has
    /// sent new settings, because the next round then starts at once.
    pub(super) async fn bind_roles(&self) -> Result<(), Status> {
        self.withdraw_ended().await?;
        let record = self.record();
        let Comparison { mut missing, mut unwanted, unchanged } =
            self.compare_grants(&record.policies).await?;
        self.change(|stored| stored.policies.update_after_comparison(&record.policies, unchanged))
            .await?;

        let mut result = Ok(());
        while !missing.is_empty() || !unwanted.is_empty() {
            // Additions first, so that nobody is without a role while one policy replaces another.
            let mut batch: Vec<_> = missing.drain(..BATCH_SIZE.min(missing.len())).collect();
            self.change(|stored| stored.policies.claim(batch.iter().map(|(grant, _)| grant)))
                .await?;
            batch.extend(unwanted.drain(..BATCH_SIZE.min(unwanted.len())));

            let mut fatal_error = None;
            for (grant, tracked) in &mut batch {
                match self.reconcile(grant, tracked).await {
                    Ok(()) => (),
                    // An error of pachd that concerns one role must not hold up the others.
                    Err(status) if status.code() == Code::Unknown => result = Err(status),
                    Err(status) => {
                        fatal_error = Some(status);
                        break;
                    }
                }
            }

            // The grants in `batch` were copied before they were claimed, so the update also gives
            // up the claims that were not used.
            self.change(|stored| stored.policies.update(batch)).await?;
            if let Some(status) = fatal_error {
                return Err(status);
            }
            if self.record().received.settings() != record.received.settings() {
                return result;
            }
        }

        result?;
        self.change(|stored| stored.applied.policies = record.received.policies).await
    }

    /// Reads the binding of each project once, and sorts the grants by what they need.
    async fn compare_grants(&self, policies: &Policies) -> Result<Comparison, Status> {
        let mut bindings = BTreeMap::<String, Binding>::new();
        let mut missing = Vec::new();
        let mut unwanted = Vec::new();
        let mut unchanged = Vec::new();

        for (grant, mut tracked) in policies.grants() {
            if !bindings.contains_key(&grant.project) {
                bindings.insert(grant.project.clone(), self.cluster.binding(&grant.project).await?);
            }
            let Some(binding) = bindings.get(&grant.project) else { continue };
            match tracked.step(&grant, binding) {
                Step::Add => missing.push((grant, tracked)),
                Step::Remove => unwanted.push((grant, tracked)),
                Step::LeaveBehind => {
                    tracked.mark_left_behind(self.clock.now());
                    unchanged.push((grant, tracked));
                }
                Step::Keep(origin) => {
                    tracked.mark_present(origin, self.clock.now());
                    unchanged.push((grant, tracked));
                }
                Step::AlreadyGone | Step::KeepForAgent => {
                    tracked.finish_withdrawal();
                    unchanged.push((grant, tracked));
                }
            }
        }
        Ok(Comparison { missing, unwanted, unchanged })
    }

    /// Binds or removes one role. pachd can only replace all roles of a principal, so they are read
    /// again just before. If pachd refuses the change, that is drift and not an error.
    async fn reconcile(&self, grant: &Grant, tracked: &mut Tracked) -> Result<(), Status> {
        let _turn = self.binding_lock.lock().await;
        let Grant { project, principal, role } = grant;
        let binding = self.cluster.binding(project).await?;
        let previous_origin = tracked.origin;
        let now = self.clock.now();

        let mut roles = binding.get(principal).cloned().unwrap_or_default();
        let is_added = match tracked.step(grant, &binding) {
            Step::Keep(origin) => {
                tracked.mark_present(origin, now);
                return Ok(());
            }
            Step::AlreadyGone | Step::KeepForAgent => {
                tracked.finish_withdrawal();
                return Ok(());
            }
            Step::LeaveBehind => {
                tracked.mark_left_behind(now);
                return Ok(());
            }
            Step::Add => {
                tracked.origin = Some(Origin::Claimed);
                roles.insert(role.clone());
                true
            }
            Step::Remove => {
                roles.remove(role);
                false
            }
        };

        if let Err(status) = self.cluster.set_roles(project, principal, Vec::from_iter(roles)).await
        {
            let Some(kind) = refusal_kind(&status) else { return Err(status) };
            if is_added {
                // The claim ends: if the role appears later, someone else has bound it.
                tracked.origin = None;
            }
            tracked.set_drift(kind, limit_text(status.message(), DETAIL_BYTES_MAX), now);
            return Ok(());
        }

        let stored = self.cluster.binding(project).await?.remove(principal).unwrap_or_default();
        require_stored(stored.contains(role) == is_added, &format!("the roles of {principal}"))?;

        // A role that has existed before was removed in the cluster.
        let is_repair = is_added && matches!(previous_origin, Some(Origin::Bound | Origin::Found));
        if is_added {
            info!(project, principal, role, is_repair, "role bound");
            tracked.mark_present(Origin::Bound, now);
        } else {
            info!(project, principal, role, "role removed");
            tracked.finish_withdrawal();
        }
        if is_repair {
            tracked.set_drift(DriftKind::Repaired, String::new(), now);
        }
        Ok(())
    }
}
