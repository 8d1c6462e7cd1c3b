//! Takes roles from a principal, or hands them to a successor. The successor gets each role first, so an
//! interrupted withdrawal can be repeated.

use std::collections::BTreeSet;

use muster_text::case;
use muster_types::v1::RoleWithdrawal;
use tonic::Status;
use tracing::info;

use super::reading;
use crate::management::Manager;
use crate::management::apply::require_stored;
use crate::management::policies::Grant;
use crate::management::{ClusterAccess, ResourcePath};

impl Manager {
    /// Returns the revision of the last withdrawal that is done. A restored Muster may send one again, when
    /// the address already has a new owner, so the record keeps that revision.
    pub(super) async fn withdraw_roles(&self, pachd: &dyn ClusterAccess) -> Result<u64, Status> {
        let done = self.record().withdrawn;
        let mut due = self.shared.borrow().withdrawals.clone();
        due.retain(|withdrawal| withdrawal.revision > done);
        let Some(last) = due.last().map(|it| it.revision) else { return Ok(done) };

        for path in reading::resources(pachd, &mut String::new()).await? {
            let mut holders = pachd.binding_at(&path).await?;
            for withdrawal in &due {
                let names = holders.keys().filter(|it| case::is_same(it, &withdrawal.principal));
                for name in names.cloned().collect::<Vec<_>>() {
                    self.withdraw_from(pachd, &path, &name, withdrawal).await?;
                    // The successor may be the next one to lose roles.
                    holders = pachd.binding_at(&path).await?;
                }
            }
        }
        self.change(|stored| stored.withdrawn = last).await?;
        Ok(last)
    }

    async fn withdraw_from(
        &self,
        pachd: &dyn ClusterAccess,
        path: &ResourcePath,
        principal: &str,
        withdrawal: &RoleWithdrawal,
    ) -> Result<(), Status> {
        let _turn = self.binding_lock.lock().await;
        let (project, repo) = path;
        let mut binding = pachd.binding_at(path).await?;
        let record = self.record();

        let mut kept = BTreeSet::new();
        let mut handed_over = BTreeSet::new();
        let held = binding.remove(principal).unwrap_or_default();
        for role in &held {
            let grant = Grant {
                project: project.clone(),
                principal: principal.to_owned(),
                role: role.clone(),
            };
            let is_named = repo.is_empty()
                && withdrawal.roles.iter().any(|it| it.project == *project && it.role == *role);
            let is_due = withdrawal.roles.is_empty() || is_named;
            if !is_due || (repo.is_empty() && record.policies.grants_now(&grant)) {
                kept.insert(role.clone());
            } else if !repo.is_empty() || !record.policies.has_bound(&grant) {
                handed_over.insert(role.clone());
            }
        }
        if kept == held {
            return Ok(());
        }

        let successor = withdrawal.successor.as_str();
        if !successor.is_empty() && !handed_over.is_empty() {
            if repo.is_empty() {
                // Otherwise a role that the successor also has by a policy would end with that policy.
                let grant = |role: &String| Grant {
                    project: project.clone(),
                    principal: successor.to_owned(),
                    role: role.clone(),
                };
                self.change(|stored| stored.policies.disown(handed_over.iter().map(grant))).await?;
            }
            handed_over.extend(binding.remove(successor).unwrap_or_default());
            set_roles(pachd, path, successor, handed_over).await?;
        }
        set_roles(pachd, path, principal, kept).await?;
        info!(project, repo, principal, successor, "roles withdrawn");
        Ok(())
    }
}

async fn set_roles(
    pachd: &dyn ClusterAccess,
    path: &ResourcePath,
    principal: &str,
    roles: BTreeSet<String>,
) -> Result<(), Status> {
    pachd.set_roles_at(path, principal, roles.iter().cloned().collect()).await?;
    let stored = pachd.binding_at(path).await?.remove(principal).unwrap_or_default();
    require_stored(stored == roles, &format!("the roles of {principal}"))
}
