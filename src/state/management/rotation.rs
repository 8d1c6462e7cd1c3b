//! The rotation of the secrets of a cluster and of its OIDC client:
//!
//! 1. An operator sends `RequestRotation`. The revision of that request identifies the rotation.
//! 2. The agent sends new secrets with `SubmitSecrets`. The previous secrets stay valid.
//! 3. The agent gives the new secrets to pachd and reports that, which ends the previous secrets.

use std::time::Duration;

use muster_log::{
    Rejection, RejectionKind, RequestRotation, Rotation, SubmitSecrets, UpdateClient,
    UpdateCluster, reply,
};

use super::{ADMINISTRATOR, require_management, sorted_distinct};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand, changed_fields};
use crate::monitoring::attributes::invalid;
use crate::{State, limits, rejection, secret};

/// How long the previous secrets outlast a rotation, for requests that pachd has started.
const OVERLAP: Duration = Duration::from_secs(10);

impl ReplicatedCommand for RequestRotation {
    const ACCESS: AccessRule = ADMINISTRATOR;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(match self.clusters.as_slice() {
            [id] => format!("cluster:{id}"),
            all => format!("{} clusters: {}", all.len(), all.join(", ")),
        })
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.management.revision() != after.management.revision()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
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
            state.modify_managed(id, |cluster| cluster.rotation = Some(rotation));
        }
        Ok(DONE)
    }
}

/// The name of an agent in the audit log and in events.
pub(super) fn agent_name(id: &str) -> String {
    format!("agent:{id}")
}

impl ReplicatedCommand for SubmitSecrets {
    /// An agent has neither a token nor a role. `execute` checks the cluster's ID and the agent's
    /// secret instead.
    const ACCESS: AccessRule = AccessRule::Open;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        let client = format!("secret of client {}", self.client_id);
        let has_client = !self.client_id.is_empty();
        changed_fields(&[("secret", !self.secret_digest.is_empty()), (&client, has_client)])
    }

    fn audited_user(&self, state: &State) -> Option<String> {
        let secret = secret::read("agent_secret_digest", &self.agent_secret_digest).ok()?;
        state.authenticate_agent(&self.id, &secret).ok().map(|_| agent_name(&self.id))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let client_id = self.client_id.as_str();
        before.cluster_changed(after, &self.id)
            || before.identity.clients.get(client_id) != after.identity.clients.get(client_id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_management(state)?;
        let agent_secret = secret::read("agent_secret_digest", &self.agent_secret_digest)?;
        let cluster = state.authenticate_agent(&self.id, &agent_secret)?;

        let Some(mut rotation) = state.unfinished_rotation(&self.id, self.rotation).cloned() else {
            return Err(rejection::new(RejectionKind::RotationNotRequested));
        };
        // An agent that shares the secret of pachd would lock itself out by replacing that secret.
        if secret::is_same(&cluster.secret, &agent_secret) {
            return Err(invalid("secret", "the agent needs one of its own: enroll the cluster"));
        }

        // Either update can be rejected, so both change a copy.
        let caller = Principal::TokenOwner(agent_name(&self.id).into());
        let mut next = state.clone();
        if !self.secret_digest.is_empty() && *self.secret_digest != cluster.secret {
            let id = self.id.clone();
            let secret_digest = self.secret_digest.clone();
            UpdateCluster { id, secret_digest, ..UpdateCluster::default() }
                .execute(&mut next, &caller)?;
            next.fleet.modify(&self.id, |cluster| cluster.hold_previous_secret(state.time));
        }
        if !self.client_id.is_empty() {
            let update = client_update(self, state)?;
            update.execute(&mut next, &caller)?;

            // The rotation lists the linked clients whose previous secrets must end with it.
            rotation
                .clients
                .retain(|client| state.management.clusters.of_client(client) == Some(&self.id));
            rotation.clients = sorted_distinct(rotation.clients.iter().chain([&self.client_id]));
        }

        next.modify_managed(&self.id, |cluster| cluster.rotation = Some(rotation));
        *state = next;
        Ok(DONE)
    }
}

/// The command that gives a linked client the submitted secret.
fn client_update(command: &SubmitSecrets, state: &State) -> Result<UpdateClient, Rejection> {
    if state.management.clusters.of_client(&command.client_id) != Some(command.id.as_str()) {
        return Err(invalid("client_id", "the client is not linked to this cluster"));
    }

    let client = state.identity.clients.get(&command.client_id);
    let has_new_secret =
        client.is_some_and(|client| client.secret_sealed != command.client_secret_sealed);
    Ok(UpdateClient {
        id: command.client_id.clone(),
        secret_sealed: command.client_secret_sealed.clone(),
        previous_secret_seconds: has_new_secret.then_some(limits::ROTATION_TIME_MAX.as_secs()),
        ..UpdateClient::default()
    })
}

impl State {
    /// The rotation that is in progress at a cluster, if it has this revision.
    fn unfinished_rotation(&self, id: &str, revision: u64) -> Option<&Rotation> {
        let rotation = self.management.clusters.get(id)?.rotation.as_ref()?;
        if rotation.revision == revision { Some(rotation) } else { None }
    }

    /// Ends the rotation that an agent has reported, so that the previous secrets expire.
    pub(super) fn finish_rotation(&mut self, id: &str, revision: u64) {
        let Some(rotation) = self.unfinished_rotation(id, revision).cloned() else { return };

        for client in rotation.clients {
            if self.management.clusters.of_client(&client) == Some(id) {
                let previous_secret_seconds = Some(OVERLAP.as_secs());
                let update =
                    UpdateClient { id: client, previous_secret_seconds, ..UpdateClient::default() };
                // The result is ignored, because the update changes only a time of an existing client.
                drop(update.execute(self, &Principal::Unauthenticated));
            }
        }

        let now = self.time;
        self.fleet.modify(id, |cluster| cluster.release_previous_secret(now, OVERLAP));
        self.modify_managed(id, |cluster| {
            cluster.rotation = None;
            cluster.set_rotated(now);
        });
        self.fleet.record_update(id, &agent_name(id), "secrets rotated");
    }
}
