//! A *withdrawal* makes an agent take roles from a principal, once. It waits in the row of each cluster until
//! the agent confirms it, together with an access report from after the change.

use muster_log::{ManagedCluster, Rejection, RoleWithdrawal, SyncReport, WithdrawRoles};
use muster_types::v1;
use prost::Message as _;

use super::sync::role_message;
use super::{ADMINISTRATOR, Management};
use crate::access::AccessRule;
use crate::auth::principal::{self, Principal};
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner};

impl ReplicatedCommand for WithdrawRoles {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_WITHDRAW_ROLES);
    const SETTING_MAY_OWN: bool = false;
    /// Revoking access must also work when a disk is nearly full.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let RoleWithdrawal { principal, successor, roles, .. } = self.withdrawal.as_ref()?;
        let roles: Vec<&str> = roles.iter().map(|it| it.role.as_str()).collect();
        let roles = if roles.is_empty() { "all roles".to_owned() } else { roles.join(", ") };
        let clusters = if self.clusters.is_empty() {
            "all clusters".to_owned()
        } else {
            self.clusters.join(", ")
        };
        let heir =
            if successor.is_empty() { String::new() } else { format!(" in favor of {successor}") };
        Some(format!("{roles} from {principal}{heir} in {clusters}"))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::RoleWithdrawals)?;
        let mut withdrawal = self.withdrawal.clone().unwrap_or_default();
        limits::check_size("withdrawal", withdrawal.encoded_len(), limits::WITHDRAWAL_BYTES_MAX)?;
        if withdrawal.principal != principal::ALL_CLUSTER_USERS {
            principal::check(&withdrawal.principal)?;
        }

        let management = &mut state.management;
        withdrawal.revision = management.next_revision(state.time);
        let mut ids = self.clusters.clone();
        if ids.is_empty() {
            ids.extend(management.clusters.iter().map(|row| row.id.clone()));
        }
        ids.retain(|id| management.clusters.get(id).is_some());
        for id in ids {
            management.clusters.modify(&id, |row| {
                // The agent would give everything to the first successor, who may be a mistake.
                if !withdrawal.successor.is_empty() {
                    row.withdrawals
                        .retain(|it| !UserName::are_same(&it.principal, &withdrawal.principal));
                }
                if row.withdrawals.len() >= limits::WITHDRAWALS_MAX {
                    row.withdrawals.remove(0);
                }
                row.withdrawals.push(withdrawal.clone());
                row.access_request = withdrawal.revision;
            });
        }
        Ok(())
    }
}

pub(super) fn forget_confirmed(row: &mut ManagedCluster, report: &SyncReport) {
    let reading = report.observation.as_ref().and_then(|it| it.access.as_ref());
    let confirmed = reading.map_or(0, |it| it.withdrawn);
    row.withdrawals.retain(|it| it.revision > confirmed);
}

impl Management {
    pub(super) fn withdrawals_to_apply(&self, cluster: &str) -> Vec<v1::RoleWithdrawal> {
        let pending = self.clusters.get(cluster).into_iter().flat_map(|row| &row.withdrawals);
        let message = |it: &RoleWithdrawal| v1::RoleWithdrawal {
            revision: it.revision,
            principal: it.principal.clone(),
            successor: it.successor.clone(),
            roles: it.roles.iter().map(role_message).collect(),
        };
        pending.map(message).collect()
    }

    /// Whether an agent has yet to take the roles from this principal.
    pub(crate) fn is_being_withdrawn(&self, principal: &str) -> bool {
        let mut pending = self.clusters.iter().flat_map(|row| &row.withdrawals);
        pending.any(|it| UserName::are_same(&it.principal, principal))
    }

    pub(crate) fn cancel_withdrawals(&mut self, principal: &str) {
        let is_other = |it: &RoleWithdrawal| !UserName::are_same(&it.principal, principal);
        for row in self.clusters.clone().iter().filter(|row| !row.withdrawals.iter().all(is_other))
        {
            self.clusters.modify(&row.id, |row| row.withdrawals.retain(is_other));
        }
    }
}
