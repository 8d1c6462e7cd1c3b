//! Registers a cluster with its attributes, the secret of its agent and its OIDC clients in one
//! entry, for an administrator or for the holder of an enrollment token.

use std::sync::Arc;

use muster_log::{
    AddCluster, CreateClient, EnrollCluster, EnrolledAttributes, EnrollmentToken, OidcClient,
    Rejection, RejectionKind, SetClusterAttributes, Texts, UpdateClient, UpdateCluster, reply,
};
use muster_pachyderm::auth_v2::Permission as P;

use super::enrollment_tokens::{describe, id_of};
use super::{require_feature, sorted};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::fleet::{Cluster, cluster_unknown};
use crate::level::Feature;
use crate::monitoring::attributes::{AttributeChange, describe_change, invalid};
use crate::monitoring::protection;
use crate::names::{NoteRule, check_visible};
use crate::secret::Digest;
use crate::{LogTime, State, limits, rejection, secret};

/// How long the replaced secret of a client stays valid, in which the enrollment configures pachd.
const PREVIOUS_SECRET_SECONDS: u64 = 60 * 60;

/// How long the agent of a cluster may still report after its successor has started.
const HANDOVER_SECONDS: u64 = 5;

/// The command that sets these attributes, without clusters.
pub(super) fn attribute_change(attributes: Option<&EnrolledAttributes>) -> SetClusterAttributes {
    let EnrolledAttributes { region, tier, labels } = attributes.cloned().unwrap_or_default();
    SetClusterAttributes {
        region: if region.is_empty() { None } else { Some(region) },
        tier: if tier.is_empty() { None } else { Some(tier) },
        set_labels: labels,
        ..SetClusterAttributes::default()
    }
}

impl ReplicatedCommand for EnrollCluster {
    /// An enrollment token is part of the command.
    const ACCESS: AccessRule = AccessRule::Open;

    fn access(&self) -> AccessRule {
        if self.enrollment_token_digest.is_empty() { AddCluster::ACCESS } else { Self::ACCESS }
    }

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let attributes = describe_change(&attribute_change(self.attributes.as_ref()), state.time);
        let clients = self.clients.iter().map(|it| format!("client {}", it.id));
        let parts = clients.chain([attributes]).filter(|it| !it.is_empty());
        parts.reduce(|all, next| format!("{all}, {next}"))
    }

    fn audited_user(&self, state: &State) -> Option<String> {
        let token =
            state.management.enrollment_tokens.find(&self.enrollment_token_digest, state.time);
        token.ok().map(|it| describe(&id_of(&it.digest)))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let old = &before.identity.clients;
        let new = &after.identity.clients;
        before.cluster_changed(after, &self.id)
            || before.management.clusters.get(&self.id) != after.management.clusters.get(&self.id)
            || self.clients.iter().any(|it| old.get(&it.id) != new.get(&it.id))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        require_feature(state)?;
        let token = match self.enrollment_token_digest.as_ref() {
            [] => None,
            digest => Some(state.management.enrollment_tokens.find(digest, state.time)?.clone()),
        };
        let holder = token.as_ref().map(|it| Arc::from(describe(&id_of(&it.digest))));
        let enrollment = Enrollment {
            command: self,
            agent_secret: secret::read("agent_secret_digest", &self.agent_secret_digest)?,
            caller: holder.map_or_else(|| caller.clone(), Principal::TokenOwner),
            token,
        };

        // Each step has checks of its own, so they change a copy.
        let mut next = state.clone();
        enrollment.authorize(&mut next)?;
        enrollment.register(&mut next)?;
        if !enrollment.repeats_token(state) {
            enrollment.set_attributes(&mut next)?;
        }
        enrollment.link_clients(state, &mut next)?;

        *state = next;
        Ok(DONE)
    }
}

struct Enrollment<'a> {
    command: &'a EnrollCluster,
    agent_secret: Digest,
    caller: Principal,
    token: Option<EnrollmentToken>,
}

impl Enrollment<'_> {
    fn token_id(&self) -> String {
        self.token.as_ref().map(|it| id_of(&it.digest)).unwrap_or_default()
    }

    /// Whether its token has enrolled this cluster before. Administrators may have changed the
    /// attributes since.
    fn repeats_token(&self, before: &State) -> bool {
        before.has(Feature::Conditions)
            && before.fleet.get(&self.command.id).is_some()
            && self.token.as_ref().is_some_and(|token| token.uses > 0)
    }

    /// The agent answers for the locks of its cluster, so a `licenseAdmin` must own that cluster.
    fn check_first_agent(&self, state: &State, known: &Cluster) -> Result<(), Rejection> {
        let secret = secret::read("secret_digest", &self.command.secret_digest);
        if !state.has(Feature::Conditions)
            || self.token.is_some()
            || state.management.clusters.get(&self.command.id).is_some()
            || secret.is_ok_and(|secret| known.is_established_secret(&secret))
        {
            return Ok(());
        }
        state.require_permissions(&self.caller, &[P::ClusterModifyBindings])
    }

    /// Checks the enrollment token and counts its use. Without a token, checks the caller's permissions.
    fn authorize(&self, state: &mut State) -> Result<(), Rejection> {
        let has_clients = !self.command.clients.is_empty();
        if has_clients && !state.auth.is_on() {
            return Err(rejection::new(RejectionKind::AuthNotActivated));
        }
        if let Some(token) = &self.token {
            return self.use_token(state, token);
        }

        let mut needed = Vec::new();
        if has_clients {
            needed.extend([P::ClusterIdentityCreateOidcClient, P::ClusterIdentityUpdateOidcClient]);
        }
        needed.push(P::ClusterLicenseUpdateCluster);
        state.require_permissions(&self.caller, &needed)
    }

    fn use_token(&self, state: &mut State, token: &EnrollmentToken) -> Result<(), Rejection> {
        let id = &self.command.id;
        let known = state.fleet.get(id);
        let row = state.management.clusters.get(id);
        // An agent that repeats its own enrollment does not use the token again.
        if known.is_some_and(|it| it.is_agent_secret(&self.agent_secret))
            && row.is_some_and(|it| it.enrollment_token_id == self.token_id())
        {
            return Ok(());
        }

        if token.uses >= token.max_uses && !token.is_reusable {
            return Err(rejection::new(RejectionKind::EnrollmentTokenInvalid));
        }
        let is_allowed =
            if token.cluster.is_empty() { known.is_none() } else { token.cluster == *id };
        if !is_allowed {
            return Err(rejection::new(RejectionKind::EnrollmentIdDenied));
        }
        if token.is_reusable {
            self.check_takes_nothing_over(state, token)?;
            state.management.enrollment_tokens.end_reuse(id, Some(&self.token_id()));
        }

        let used = EnrollmentToken { uses: token.uses.saturating_add(1), ..token.clone() };
        state.management.enrollment_tokens.set(used);
        Ok(())
    }

    /// A reusable token is easily copied with the files of its cluster. The agent of the copy keeps
    /// trying to enroll, and its success would take the license and the login from the original.
    fn check_takes_nothing_over(
        &self,
        state: &State,
        token: &EnrollmentToken,
    ) -> Result<(), Rejection> {
        let id = &self.command.id;
        let Some(cluster) = state.fleet.get(id) else { return Ok(()) };
        let Some(row) = state.management.clusters.get(id) else { return Ok(()) };
        // Without a report, the first enrollment has not finished.
        let Some(protection) = cluster.health.protection() else { return Ok(()) };
        let refuse =
            |why| Err(rejection::with_subject(RejectionKind::EnrollmentOfOtherCluster, why));

        let deployment = &self.command.cluster_deployment_id;
        let is_registered = cluster.deployment_id() == deployment;
        // This deployment has begun an enrollment, which its agent has not finished.
        if is_registered && protection.is_superseded {
            return Ok(());
        }
        if token.uses > 0 && !row.clients.is_empty() && !self.command.knows_client_secret {
            return refuse("this pachd lacks the enrolled login");
        }

        // The agent of a reinstalled cluster reports the new deployment.
        let seen = row.report.as_ref().and_then(|report| report.observation.as_ref());
        if is_registered || seen.is_some_and(|seen| seen.deployment_id == *deployment) {
            return Ok(());
        }
        let waited = self.command.waiting_seconds.saturating_sub(HANDOVER_SECONDS);
        if waited > 0 && LogTime(protection.renewed_us).plus_seconds(waited) > state.time {
            return refuse("the agent of another deployment has run at the same time");
        }
        if !protection::is_expired(protection, state.time) {
            return refuse("the agent of another deployment still reports, or has just stopped");
        }
        Ok(())
    }

    fn register(&self, state: &mut State) -> Result<(), Rejection> {
        let id = &self.command.id;
        let own = &self.command.secret_digest;
        let agent = &self.command.agent_secret_digest;
        if own == agent {
            return Err(invalid("agent_secret", "it must differ from the secret of the cluster"));
        }

        if let Some((_, known)) = state.fleet.get_shared(id) {
            self.update_cluster(state, &known)?;
        } else {
            self.add_cluster(state)?;
        }

        let now = state.time;
        state.modify_managed(id, |cluster| {
            cluster.enrollment_token_id = self.token_id();
            if cluster.enrolled_us == 0 {
                cluster.enrolled_us = now.0;
            }
        });
        Ok(())
    }

    fn update_cluster(&self, state: &mut State, known: &Cluster) -> Result<(), Rejection> {
        let EnrollCluster { id, address, user_address, cluster_deployment_id, .. } = self.command;
        let own = &self.command.secret_digest;
        if known.enterprise_server {
            return Err(invalid("id", "it is that of an enterprise server"));
        }
        self.check_first_agent(state, known)?;

        // An empty field of the update leaves the stored value as it is.
        let changed =
            |new: &String, old: &str| if new == old { String::new() } else { new.clone() };
        let unchanged = UpdateCluster { id: id.clone(), ..UpdateCluster::default() };
        let mut update = UpdateCluster {
            address: changed(address, known.address()),
            user_address: changed(user_address, known.user_address()),
            cluster_deployment_id: changed(cluster_deployment_id, known.deployment_id()),
            ..unchanged.clone()
        };
        if **own != known.secret {
            update.secret_digest.clone_from(own);
        }
        if update != unchanged {
            update.check_names(state)?;
            update.execute(state, &self.caller)?;
        }

        if !update.cluster_deployment_id.is_empty() {
            state.supersede_report(id);
        }
        if !known.is_agent_secret(&self.agent_secret) {
            state.supersede_report(id);
            if self.token.is_none() {
                state.check_removal_of_agent(&self.caller, id)?;
            }
            state.fleet.modify(id, |cluster| cluster.set_agent_secret(self.agent_secret));
            state.fleet.record_update(id, self.caller.name(), "sets the secret of its agent");
        }
        Ok(())
    }

    fn add_cluster(&self, state: &mut State) -> Result<(), Rejection> {
        let EnrollCluster { id, address, user_address, cluster_deployment_id, .. } = self.command;
        let own = &self.command.secret_digest;
        let agent = &self.command.agent_secret_digest;

        let own_registration = state.enterprise.registration().filter(|own| !own.is_remote());
        if state.has(Feature::Conditions) && own_registration.is_some_and(|own| own.id == *id) {
            return Err(invalid("id", "it is that of an enterprise server"));
        }
        if self.token.is_some() && state.has(Feature::Conditions) {
            state.fleet.deleted_attributes.remove(id.as_str());
        }

        let registration = AddCluster {
            id: id.clone(),
            address: address.clone(),
            user_address: user_address.clone(),
            cluster_deployment_id: cluster_deployment_id.clone(),
            secret_digest: if own.is_empty() { agent.clone() } else { own.clone() },
            by_agent: own.is_empty(),
            ..AddCluster::default()
        };
        registration.check_names(state)?;
        registration.execute(state, &self.caller)?;
        state.fleet.modify(id, |cluster| cluster.set_agent_secret(self.agent_secret));
        Ok(())
    }

    fn set_attributes(&self, state: &mut State) -> Result<(), Rejection> {
        let id = &self.command.id;
        let fixed = attribute_change(self.token.as_ref().and_then(|it| it.attributes.as_ref()));
        let asked = attribute_change(self.command.attributes.as_ref());
        for (change, is_asked) in [(&fixed, false), (&asked, true)] {
            let cluster = state.fleet.get(id).ok_or_else(|| cluster_unknown(id))?;
            let new = AttributeChange::new(change, NoteRule::of(state))?
                .apply_to(cluster, &state.fleet)?;
            let old = cluster.attributes.as_deref();
            if new == old.cloned().unwrap_or_default() {
                continue;
            }

            let selection_differs = state.management.policies.differ(old, &new);
            if self.token.is_none() {
                state.check_policy_selection(&self.caller, cluster, &new)?;
            } else if is_asked && (selection_differs || contradict(&fixed, &asked)) {
                return Err(rejection::new(RejectionKind::EnrollmentAttributesDenied));
            }

            if selection_differs {
                state.management.next_revision(state.time);
            }
            let description = describe_change(change, state.time);
            state.fleet.set_attributes(id, Arc::new(new), self.caller.name(), &description);
        }
        Ok(())
    }

    fn link_clients(&self, before: &State, state: &mut State) -> Result<(), Rejection> {
        let id = &self.command.id;
        let clients = &self.command.clients;
        let linked = state.management.clusters.get(id).into_iter().flat_map(|it| &it.clients);
        let linked = linked.filter(|client| state.identity.clients.get(client).is_some());
        let linked = sorted(linked.chain(clients.iter().map(|it| &it.id)));
        if linked.len().max(clients.len()) > limits::LINKED_CLIENTS_MAX {
            return Err(rejection::too_many("clients of a cluster", limits::LINKED_CLIENTS_MAX));
        }

        for client in clients {
            limits::check_text("id", &client.id, limits::TEXT_BYTES_MAX)?;
            if !self.may_have(before, client) {
                return Err(rejection::with_subject(RejectionKind::ClientTaken, &client.id));
            }
            self.store_client(state, client)?;
            state.management.clusters.unlink(&client.id);
        }

        state.modify_managed(id, |cluster| cluster.clients = linked);
        if !clients.is_empty() && state.has(Feature::LastingEnrollments) {
            state.note_current_issuer(id);
        }
        Ok(())
    }

    /// Whether the cluster may get this client, which must not take over the login of another party.
    fn may_have(&self, state: &State, client: &OidcClient) -> bool {
        let clusters = &state.management.clusters;
        let id = self.command.id.as_str();
        if state.auth.configuration().is_some_and(|own| own.client_id == client.id) {
            return false;
        }
        if let Some(owner) = clusters.of_client(&client.id) {
            let is_deleted = state.identity.clients.get(&client.id).is_none();
            return owner == id || (is_deleted && self.token.is_none());
        }
        if let Some(known) = state.identity.clients.get(&client.id) {
            return known.secret_sealed == client.secret_sealed
                && self.token.as_ref().is_none_or(|it| it.cluster == id);
        }

        // A client that another one trusts gets tokens for that one.
        let trusts = |other: &OidcClient| {
            other.trusted_peers.contains(&client.id) && clusters.of_client(&other.id) != Some(id)
        };
        self.token.is_none() || !state.identity.clients.iter().any(trusts)
    }

    fn store_client(&self, state: &mut State, client: &OidcClient) -> Result<(), Rejection> {
        let Some(known) = state.identity.clients.get(&client.id) else {
            check_visible("id", &client.id)?;
            check_visible("name", &client.name)?;
            let creation = CreateClient { client: Some(client.clone()), secret_generated: false };
            return creation.execute(state, &self.caller).map(drop);
        };

        let extended = |known: &[String], asked: &[String]| {
            let added = asked.iter().filter(|it| !known.contains(it));
            Some(Texts { texts: known.iter().chain(added).cloned().collect() })
        };
        let update = UpdateClient {
            id: client.id.clone(),
            redirect_uris: extended(&known.redirect_uris, &client.redirect_uris),
            trusted_peers: extended(&known.trusted_peers, &client.trusted_peers),
            secret_sealed: client.secret_sealed.clone(),
            previous_secret_seconds: (known.secret_sealed != client.secret_sealed)
                .then_some(PREVIOUS_SECRET_SECONDS),
            ..UpdateClient::default()
        };
        update.execute(state, &self.caller).map(drop)
    }
}

/// Whether two changes give an attribute different values.
fn contradict(one: &SetClusterAttributes, other: &SetClusterAttributes) -> bool {
    let differ = |one: &Option<String>, other: &Option<String>| {
        one.is_some() && other.is_some() && one != other
    };
    let mut labels = one.set_labels.iter();
    differ(&one.region, &other.region)
        || differ(&one.tier, &other.tier)
        || labels.any(|a| other.set_labels.iter().any(|b| a.key == b.key && a.value != b.value))
}
