//! The command that changes the attributes of clusters.
//!
//! A cluster's *attributes* are its region, tier, labels, heartbeat interval and silences. The
//! command first plans the change for all clusters, so that a rejection changes none of them.

use std::sync::Arc;

use muster_log::{Rejection, RejectionKind, SetClusterAttributes};
use muster_system::saturating_cast;

use crate::access::{AccessRule, FLEET_CHANGE, INCIDENT_RESPONSE};
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::fleet::attribute_changes::{AttributeChange, describe_change};
use crate::fleet::attributes::Attributes;
use crate::fleet::cluster_unknown;
use crate::names::{NoteRule, check_visible};
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, rejection};

/// Changes attributes of clusters; all of them must exist.
impl ReplicatedCommand for SetClusterAttributes {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = INCIDENT_RESPONSE;
    const RPC: Option<Rpc> = Some(rpcs::FLEET_SET_ATTRIBUTES);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn access(&self) -> AccessRule {
        // Every field is named, so that a new one cannot be left to the on-call role by accident.
        let SetClusterAttributes {
            region,
            tier,
            set_labels,
            remove_labels,
            interval_ms,
            clusters: _,
            filter: _,
            maintenance_until_us: _,
            maintenance_name: _,
            maintenance_reason: _,
            muted: _,
            muted_until_us: _,
            mute_reason: _,
        } = self;
        let only_silences = region.is_none()
            && tier.is_none()
            && interval_ms.is_none()
            && set_labels.is_empty()
            && remove_labels.is_empty();
        if only_silences { INCIDENT_RESPONSE } else { FLEET_CHANGE }
    }

    fn audited_resource(&self, _: &State) -> Option<String> {
        match self.clusters.as_slice() {
            [id] => Some(format!("cluster:{id}")),
            all => Some(format!("{} clusters", all.len())),
        }
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let change = describe_change(self, state.entry());
        Some(match (self.clusters.as_slice(), self.filter.as_str()) {
            ([_], _) => change,
            (ids, "") => format!("{change}; IDs: {}", ids.join(", ")),
            (ids, filter) => format!("{change}; filter: {filter}; IDs: {}", ids.join(", ")),
        })
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        self.clusters.iter().try_for_each(|id| check_visible("id", id))
    }

    fn role_changes(&self, before: &State, after: &State) -> Option<Vec<muster_log::RoleChange>> {
        crate::management::policy_changes::of_clusters(&self.clusters, before, after)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        if self.clusters.len() > limits::CLUSTERS_PER_COMMAND_MAX {
            return Err(rejection::limit_exceeded(
                RejectionKind::CommandTooLarge,
                saturating_cast::<u64>(limits::CLUSTERS_PER_COMMAND_MAX),
            ));
        }
        let AttributePlan { changed, changes_policies } = plan(self, state, caller)?;

        let description = describe_change(self, state.entry());
        if self.maintenance_until().is_some() {
            state.monitor().record_silences(&changed, caller.name());
        }
        for (id, attributes) in changed {
            state.monitor().set_attributes(id, attributes, caller.name(), &description);
        }
        if changes_policies {
            state.management.next_revision(state.time);
        }
        Ok(())
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        self.clusters.iter().any(|id| before.cluster_changed(after, id))
    }
}

/// The checked result of a command, which is not stored yet.
struct AttributePlan<'a> {
    /// The ID and the new attributes of each cluster.
    changed: Vec<(&'a str, Arc<Attributes>)>,
    /// Whether the set of policies that select a cluster changes, which its agent must learn.
    changes_policies: bool,
}

/// Computes the new attributes of each cluster, and checks that the caller may set them.
fn plan<'a>(
    command: &'a SetClusterAttributes,
    state: &State,
    caller: &Principal,
) -> Result<AttributePlan<'a>, Rejection> {
    let change = AttributeChange::new(command, NoteRule::of(state))?;

    let mut changed: Vec<(&str, Arc<Attributes>)> = Vec::new();
    let mut changes_policies = false;
    for id in &command.clusters {
        let cluster = state.fleet.get(id).ok_or_else(|| cluster_unknown(id))?;
        let mut attributes = change.apply_to(cluster, &state.fleet)?;
        state.evaluator().apply_silence_fields(command, caller.name(), cluster, &mut attributes);
        changes_policies |= state.management.check_policy_selection(
            &state.auth,
            caller,
            id,
            cluster,
            &attributes,
        )?;

        // Consecutive clusters with equal attributes share one allocation.
        let attributes = match changed.last() {
            Some((_, previous)) if **previous == attributes => Arc::clone(previous),
            Some(_) | None => Arc::new(attributes),
        };
        changed.push((id, attributes));
    }

    Ok(AttributePlan { changed, changes_policies })
}
