//! The rotation of the secrets of a cluster and of its OIDC client:
//!
//! 1. An operator sends `RequestRotation`. The revision of that request identifies the rotation.
//! 2. The agent sends new secrets with `SubmitSecrets`. The previous secrets stay valid.
//! 3. The agent gives the new secrets to pachd and reports that, which ends the previous secrets.

use std::time::Duration;

use muster_log::{Rejection, RequestRotation, Rotation, UpdateClient};

use super::{ADMINISTRATOR, AgentHandler, Agents, require_management};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, rejection};

/// How long the previous secrets outlast a rotation, for requests that pachd has started.
const OVERLAP: Duration = Duration::from_secs(10);

impl ReplicatedCommand for RequestRotation {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_ROTATE_SECRETS);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(match self.clusters.as_slice() {
            [id] => format!("cluster:{id}"),
            all => format!("{} clusters: {}", all.len(), all.join(", ")),
        })
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.management.revision() != after.management.revision()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        require_management(state)?;
        if self.clusters.len() > limits::CLUSTERS_PER_COMMAND_MAX {
            return Err(rejection::too_many("clusters", limits::CLUSTERS_PER_COMMAND_MAX));
        }

        // All clusters share one revision, which is taken only if a rotation starts.
        let mut shared_revision = None;
        let now = state.time;
        for id in &self.clusters {
            let Some(row) = state.management.clusters.get(id) else { continue };
            let is_managed = row.report.is_some();
            if !is_managed || row.rotation.is_some() {
                continue;
            }

            let revision =
                *shared_revision.get_or_insert_with(|| state.management.next_revision(now));
            let rotation = Rotation { revision, ..Rotation::default() }.with_requested(now);
            state.agent_handler().modify_managed(id, |cluster| cluster.rotation = Some(rotation));
        }
        Ok(())
    }
}

/// The name of an agent in the audit log and in events.
pub(crate) fn agent_name(id: &str) -> String {
    format!("agent:{id}")
}

impl<'a> Agents<'a> {
    /// The rotation that is in progress at a cluster, if it has this revision.
    pub(crate) fn unfinished_rotation(self, id: &str, revision: u64) -> Option<&'a Rotation> {
        let rotation = self.management.clusters.get(id)?.rotation.as_ref()?;
        if rotation.revision == revision { Some(rotation) } else { None }
    }
}

impl AgentHandler<'_> {
    /// Ends the rotation that an agent has reported, so that the previous secrets expire.
    pub(super) fn finish_rotation(&mut self, id: &str, revision: u64) {
        let Some(rotation) = self.agents().unfinished_rotation(id, revision).cloned() else {
            return;
        };

        for client in rotation.clients {
            if self.management.clusters.of_client(&client) == Some(id) {
                let previous_secret_seconds = Some(OVERLAP.as_secs());
                let update =
                    UpdateClient { id: client, previous_secret_seconds, ..UpdateClient::default() };
                // The result is ignored, because the update changes only a time of an existing client.
                drop(self.identity.clients.update(&update, self.entry.time));
            }
        }

        let now = self.entry.time;
        self.fleet.modify(id, |cluster| cluster.release_previous_secret(now, OVERLAP));
        self.modify_managed(id, |cluster| {
            cluster.rotation = None;
            cluster.set_rotated(now);
        });
        self.events.record_update(self.entry, self.fleet, id, &agent_name(id), "secrets rotated");
    }
}
