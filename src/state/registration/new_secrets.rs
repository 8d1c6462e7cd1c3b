//! The command with which an agent submits the new secrets of a rotation.

use muster_log::{Rejection, RejectionKind, SubmitSecrets, UpdateClient, UpdateCluster};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{ReplicatedCommand, changed_fields};
use crate::management::rotation::agent_name;
use crate::management::{require_management, sorted_distinct};
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, secret};

impl ReplicatedCommand for SubmitSecrets {
    type Owner = owner::Management;
    type Reply = ();

    /// An agent has neither a token nor a role. `execute` checks the cluster's ID and the agent's
    /// secret instead.
    const ACCESS: AccessRule = AccessRule::Open;
    const RPC: Option<Rpc> = Some(rpcs::AGENT_SUBMIT_SECRETS);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;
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
        state.agents().authenticate_agent(&self.id, &secret).ok().map(|_| agent_name(&self.id))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let client_id = self.client_id.as_str();
        before.cluster_changed(after, &self.id)
            || before.identity.clients.get(client_id) != after.identity.clients.get(client_id)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        require_management(state)?;
        let agent_secret = secret::read("agent_secret_digest", &self.agent_secret_digest)?;
        let cluster = state.agents().authenticate_agent(&self.id, &agent_secret)?;

        let Some(mut rotation) =
            state.agents().unfinished_rotation(&self.id, self.rotation).cloned()
        else {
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

        next.agent_handler().modify_managed(&self.id, |cluster| cluster.rotation = Some(rotation));
        *state = next;
        Ok(())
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
