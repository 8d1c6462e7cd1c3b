//! Makes the role bindings of the cluster match the policies.

use std::collections::BTreeMap;

use muster_types::v1::DriftKind;
use tonic::{Code, Status};
use tracing::info;

use super::apply::verify;
use super::policies::{Grant, Origin, Policies, Step, Tracked};
use super::{Binding, Manager};
use crate::pachd::limit_text;

/// Roles that are bound, and as many that are removed, between two writes of the record. Other
/// changes wait no longer than that.
const BATCH: usize = 50;

/// Bytes of the detail of a drift that the server stores.
const DETAIL_BYTES_MAX: usize = 256;

/// Parts of the errors with which pachd refuses a change of roles, all without a status code.
const REFUSALS: [(&str, DriftKind); 5] = [
    ("no role binding exists for", DriftKind::MissingProject),
    // Before 2.5, there are no projects.
    ("unknown resource type", DriftKind::MissingProject),
    ("unknown role", DriftKind::Refused),
    ("subject has", DriftKind::Refused),
    ("cannot modify cluster role bindings", DriftKind::Refused),
];

/// The tracked grants, compared with the role bindings of the cluster.
struct Comparison {
    missing: Vec<(Grant, Tracked)>,
    unwanted: Vec<(Grant, Tracked)>,
    /// These grants need no change in the cluster.
    settled: Vec<(Grant, Tracked)>,
}

/// The drift that an error of pachd stands for, if pachd has refused the change.
fn refusal_kind(status: &Status) -> Option<DriftKind> {
    REFUSALS.iter().find(|(text, _)| status.message().contains(text)).map(|(_, kind)| *kind)
}

impl Manager {
    /// Stops early if something new has arrived, which starts the next round.
    pub(super) async fn bind_roles(&self) -> Result<(), Status> {
        let record = self.record();
        // This call fails with a useless token, so that a server of an earlier release learns of it.
        self.cluster.login_config().await?;

        let Comparison { mut missing, mut unwanted, settled } =
            self.compare_grants(&record.policies).await?;
        self.change(|stored| stored.policies.update(settled)).await?;

        let mut result = Ok(());
        while !missing.is_empty() || !unwanted.is_empty() {
            // Additions first, so that nobody is without a role while one policy replaces another.
            let mut batch: Vec<_> = missing.drain(..BATCH.min(missing.len())).collect();
            self.change(|stored| stored.policies.claim(batch.iter().map(|(grant, _)| grant)))
                .await?;
            batch.extend(unwanted.drain(..BATCH.min(unwanted.len())));

            let mut failure = None;
            for (grant, tracked) in &mut batch {
                match self.reconcile(grant, tracked).await {
                    Ok(()) => (),
                    // An error of pachd that concerns one role must not hold up the others.
                    Err(status) if status.code() == Code::Unknown => result = Err(status),
                    Err(status) => {
                        failure = Some(status);
                        break;
                    }
                }
            }

            // The update also gives up the claims that were not used.
            self.change(|stored| stored.policies.update(batch)).await?;
            if let Some(status) = failure {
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
        let mut settled = Vec::new();

        for (grant, mut tracked) in policies.grants() {
            if !bindings.contains_key(&grant.project) {
                bindings.insert(grant.project.clone(), self.cluster.binding(&grant.project).await?);
            }
            let Some(binding) = bindings.get(&grant.project) else { continue };
            match tracked.step(&grant, binding) {
                Step::Add => missing.push((grant, tracked)),
                Step::Remove => unwanted.push((grant, tracked)),
                Step::Leave => {
                    tracked.leave(self.clock.now());
                    settled.push((grant, tracked));
                }
                Step::Settle(origin) => {
                    tracked.settle(origin, self.clock.now());
                    settled.push((grant, tracked));
                }
            }
        }
        Ok(Comparison { missing, unwanted, settled })
    }

    /// pachd can only replace all roles of a principal, so they are read again just before.
    async fn reconcile(&self, grant: &Grant, tracked: &mut Tracked) -> Result<(), Status> {
        let Grant { project, principal, role } = grant;
        let binding = self.cluster.binding(project).await?;
        let origin = tracked.origin;
        let now = self.clock.now();

        let mut roles = binding.get(principal).cloned().unwrap_or_default();
        let is_added = match tracked.step(grant, &binding) {
            Step::Settle(origin) => {
                tracked.settle(origin, now);
                return Ok(());
            }
            Step::Leave => {
                tracked.leave(now);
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
            tracked.drifted(kind, limit_text(status.message(), DETAIL_BYTES_MAX), now);
            return Ok(());
        }

        let stored = self.cluster.binding(project).await?.remove(principal).unwrap_or_default();
        verify(stored.contains(role) == is_added, &format!("the roles of {principal}"))?;

        let is_repair = is_added && matches!(origin, Some(Origin::Bound | Origin::Found));
        if is_added {
            info!(project, principal, role, is_repair, "role bound");
        } else {
            info!(project, principal, role, "role removed");
        }
        tracked.settle(is_added.then_some(Origin::Bound), now);
        if is_repair {
            tracked.drifted(DriftKind::Repaired, String::new(), now);
        }
        Ok(())
    }
}
