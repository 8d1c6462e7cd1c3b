//! The rotation of the secrets of a cluster and of its OIDC client. An operator requests it, and the
//! agent submits new secrets, gives them to pachd and reports that. Until then both secrets are valid.

use muster_log::{
    Rejection, RejectionKind, RequestRotation, Rotation, SubmitSecrets, UpdateClient,
    UpdateCluster, reply,
};

use super::{ADMINISTRATOR, require_feature, sorted};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand, changed_fields};
use crate::monitoring::attributes::invalid;
use crate::{State, limits, rejection, secret};

/// How long the previous secrets outlast a rotation, for requests that pachd has started.
const FINISHED_SECONDS: u64 = 10;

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
        require_feature(state)?;
        if self.clusters.len() > limits::CLUSTERS_PER_COMMAND_MAX {
            return Err(rejection::too_many("clusters", limits::CLUSTERS_PER_COMMAND_MAX));
        }

        let mut revision = None;
        for id in &self.clusters {
            let management = &mut state.management;
            let now = state.time;
            let cluster = management.clusters.get(id);
            if cluster.is_some_and(|it| it.report.is_some() && it.rotation.is_none()) {
                let revision = *revision.get_or_insert_with(|| management.next_revision(now));
                let rotation = Rotation { revision, requested_us: now.0, clients: Vec::new() };
                state.modify_managed(id, |cluster| cluster.rotation = Some(rotation));
            }
        }
        Ok(DONE)
    }
}

/// The name of an agent in the audit log and in events.
pub(super) fn agent_name(id: &str) -> String {
    format!("agent:{id}")
}

impl ReplicatedCommand for SubmitSecrets {
    /// The command has its own credentials: ID and secret.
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
        let id = self.client_id.as_str();
        before.cluster_changed(after, &self.id)
            || before.identity.clients.get(id) != after.identity.clients.get(id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        let agent = secret::read("agent_secret_digest", &self.agent_secret_digest)?;
        let cluster = state.authenticate_agent(&self.id, &agent)?;

        let row = state.management.clusters.get(&self.id);
        let rotation = row.and_then(|it| it.rotation.as_ref());
        let rotation = rotation.filter(|it| it.revision == self.rotation);
        let mut rotation =
            rotation.ok_or_else(|| rejection::new(RejectionKind::RotationNotRequested))?.clone();
        // An agent with the secret of pachd would lock itself out.
        if secret::is_same(&cluster.secret, &agent) {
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
            rotation.clients.retain(|it| state.management.clusters.of_client(it) == Some(&self.id));
            rotation.clients = sorted(rotation.clients.iter().chain([&self.client_id]));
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

    let known = state.identity.clients.get(&command.client_id);
    let is_new = known.is_some_and(|it| it.secret_sealed != command.client_secret_sealed);
    Ok(UpdateClient {
        id: command.client_id.clone(),
        secret_sealed: command.client_secret_sealed.clone(),
        previous_secret_seconds: is_new.then_some(limits::ROTATION_SECONDS_MAX),
        ..UpdateClient::default()
    })
}

impl State {
    /// Ends the rotation that an agent has reported, so that the previous secrets expire.
    pub(super) fn finish_rotation(&mut self, id: &str, revision: u64) {
        let rotation = self.management.clusters.get(id).and_then(|it| it.rotation.clone());
        let Some(rotation) = rotation.filter(|it| it.revision == revision) else { return };

        for client in rotation.clients {
            if self.management.clusters.of_client(&client) == Some(id) {
                let previous_secret_seconds = Some(FINISHED_SECONDS);
                let end = UpdateClient { id: client, previous_secret_seconds, ..<_>::default() };
                // The result is ignored, because the update changes only a time of an existing client.
                drop(end.execute(self, &Principal::Unauthenticated));
            }
        }

        let now = self.time;
        self.fleet.modify(id, |cluster| cluster.release_previous_secret(now, FINISHED_SECONDS));
        self.modify_managed(id, |cluster| {
            cluster.rotation = None;
            cluster.rotated_us = now.0;
        });
        self.fleet.record_update(id, &agent_name(id), "secrets rotated");
    }
}
