//! Registers a cluster with its attributes, the secret of its agent and its OIDC clients in one
//! entry, for an administrator or for the holder of an enrollment token.
//!
//! An enrolled cluster has two secrets: pachd sends heartbeats with one, and the agent synchronizes
//! with the other. An enrollment can be repeated, and then changes only what differs.
//!
//! An OIDC client is *linked* to the cluster whose users log in with it. A *deployment* is one
//! installation of Pachyderm, identified by its deployment ID. A cluster's `protection` holds the
//! time of its agent's last report, which is *superseded* if it is from before the last enrollment.

use std::sync::Arc;
use std::time::Duration;

use muster_log::{
    AddCluster, CreateClient, EnrollCluster, EnrollmentToken, OidcClient, Rejection, RejectionKind,
    SetClusterAttributes, Texts, UpdateClient, UpdateCluster,
};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::fleet::attribute_changes::{AttributeChange, describe_change};
use crate::fleet::health::protection;
use crate::fleet::{Cluster, cluster_unknown};
use crate::level::Feature;
use crate::management::enrollment_tokens::{attribute_change, id_of, token_name};
use crate::management::rotation::agent_name;
use crate::management::{require_management, sorted_distinct};
use crate::names::{NoteRule, check_visible};
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::secret::{self, Digest};
use crate::{State, limits, owner};

/// How long the replaced secret of a client stays valid, so that logins work until pachd has the
/// new secret.
const PREVIOUS_SECRET_SECONDS: u64 = 60 * 60;

/// How long the agent of a cluster may still report after its successor has started.
const HANDOVER_SECONDS: u64 = 5;

impl ReplicatedCommand for EnrollCluster {
    type Owner = owner::Management;
    type Reply = ();

    /// The holder of an enrollment token needs no role, nor does an agent. `execute` checks their
    /// secrets.
    const ACCESS: AccessRule = AccessRule::Open;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_ENROLL);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn access(&self) -> AccessRule {
        let has_secret = self.by_agent || !self.enrollment_token_digest.is_empty();
        if has_secret { Self::ACCESS } else { AddCluster::ACCESS }
    }

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let attributes =
            describe_change(&attribute_change(self.attributes.as_ref()), state.entry());
        let clients = self.clients.iter().map(|client| format!("client {}", client.id));
        let parts = clients.chain([attributes]).filter(|part| !part.is_empty());
        parts.reduce(|all, next| format!("{all}, {next}"))
    }

    fn audited_user(&self, state: &State) -> Option<String> {
        if self.by_agent {
            return Some(agent_name(&self.id));
        }
        let token =
            state.management.enrollment_tokens.find(&self.enrollment_token_digest, state.time);
        token.ok().map(|token| token_name(&id_of(&token.digest)))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let old_clients = &before.identity.clients;
        let new_clients = &after.identity.clients;
        before.cluster_changed(after, &self.id)
            || before.management.clusters.get(&self.id) != after.management.clusters.get(&self.id)
            || self
                .clients
                .iter()
                .any(|client| old_clients.get(&client.id) != new_clients.get(&client.id))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        require_management(state)?;
        let enrollment = new_enrollment(self, state, caller)?;

        // Any step can be rejected, and a rejected command must change nothing. So the steps change
        // a copy of the state.
        let mut next = state.clone();
        enrollment.authorize(&mut next)?;
        enrollment.check_is_only_agent(state)?;
        enrollment.register(&mut next)?;
        // A repetition must not undo what administrators have changed since the first enrollment.
        if !enrollment.repeats_token(state) && !self.by_agent {
            enrollment.set_attributes(&mut next)?;
        }
        enrollment.link_clients(state, &mut next)?;

        *state = next;
        Ok(())
    }
}

/// Who asks for a change of attributes.
#[derive(Clone, Copy)]
enum AttributeSource<'a> {
    Token,
    Caller { token_change: &'a SetClusterAttributes },
}

struct Enrollment<'a> {
    command: &'a EnrollCluster,
    agent_secret: Digest,
    /// The author of the events: the enrollment token if there is one, or else the command's
    /// caller.
    caller: Principal,
    token: Option<EnrollmentToken>,
}

/// Finds the command's enrollment token, if it has one, and the author of its events.
fn new_enrollment<'a>(
    command: &'a EnrollCluster,
    state: &State,
    caller: &Principal,
) -> Result<Enrollment<'a>, Rejection> {
    let token = match command.enrollment_token_digest.as_ref() {
        [] => None,
        digest => Some(state.management.enrollment_tokens.find(digest, state.time)?.clone()),
    };
    let author = match &token {
        Some(token) => Principal::TokenOwner(Arc::from(token_name(&id_of(&token.digest)))),
        None if command.by_agent => Principal::TokenOwner(Arc::from(agent_name(&command.id))),
        None => caller.clone(),
    };
    Ok(Enrollment {
        command,
        agent_secret: secret::read("agent_secret_digest", &command.agent_secret_digest)?,
        caller: author,
        token,
    })
}

impl Enrollment<'_> {
    /// The ID of the enrollment token, which is empty without a token.
    fn token_id(&self) -> String {
        self.token.as_ref().map_or_default(|token| id_of(&token.digest))
    }

    /// Whether a token that was used before enrolls a registered cluster again.
    fn repeats_token(&self, before: &State) -> bool {
        if !before.has(Feature::Conditions) {
            return false;
        }

        before.fleet.get(&self.command.id).is_some()
            && self.token.as_ref().is_some_and(|token| token.uses > 0)
    }

    /// Checks who gives a registered cluster its first agent. That agent confirms the cluster's
    /// locks, so the role `licenseAdmin` is not enough. The caller needs an enrollment token, the
    /// secret of the cluster's pachd, or the permission of a `clusterAdmin`.
    fn check_first_agent(&self, state: &State, cluster: &Cluster) -> Result<(), Rejection> {
        let has_agent = state.management.clusters.get(&self.command.id).is_some();
        if !state.has(Feature::Conditions) || has_agent {
            return Ok(());
        }

        let secret = secret::read("secret_digest", &self.command.secret_digest);
        let knows_pachd_secret = secret.is_ok_and(|secret| cluster.is_established_secret(&secret));
        if self.token.is_some() || knows_pachd_secret {
            return Ok(());
        }
        state.auth.require_if_on(&self.caller, &[Permission::ClusterModifyBindings])
    }

    /// Checks the enrollment token and counts its use. Without a token, checks the caller's
    /// permissions.
    fn authorize(&self, state: &mut State) -> Result<(), Rejection> {
        let has_clients = !self.command.clients.is_empty();
        if has_clients && !state.auth.is_on() {
            return Err(rejection::new(RejectionKind::AuthNotActivated));
        }
        if let Some(token) = &self.token {
            return self.use_token(state, token);
        }
        if self.command.by_agent {
            return self.authorize_agent(state);
        }

        let mut permissions = Vec::new();
        if has_clients {
            permissions.extend([
                Permission::ClusterIdentityCreateOidcClient,
                Permission::ClusterIdentityUpdateOidcClient,
            ]);
        }
        permissions.push(Permission::ClusterLicenseUpdateCluster);
        state.auth.require_if_on(&self.caller, &permissions)
    }

    fn has_agent_secret(&self, state: &State) -> bool {
        let cluster = state.fleet.get(&self.command.id);
        cluster.is_some_and(|cluster| cluster.is_agent_secret(&self.agent_secret))
    }

    /// An agent may change what its cluster has, but gets nothing further without a token.
    fn authorize_agent(&self, state: &State) -> Result<(), Rejection> {
        state.require(Feature::AgentSettings)?;
        let id = self.command.id.as_str();
        let is_linked = |client: &OidcClient| {
            state.identity.clients.get(&client.id).is_some()
                && state.management.clusters.of_client(&client.id) == Some(id)
        };
        if !self.has_agent_secret(state) || !self.command.clients.iter().all(is_linked) {
            return Err(rejection::new(RejectionKind::EnrollmentTokenInvalid));
        }
        Ok(())
    }

    /// A copy of a cluster has the secret of the original's agent, and would give the original its
    /// own addresses. An administrator can tell the two apart, but this server cannot.
    fn check_is_only_agent(&self, state: &State) -> Result<(), Rejection> {
        if !state.has(Feature::AgentSettings) {
            return Ok(());
        }

        let is_unattended = self.command.by_agent || self.token.is_some();
        if is_unattended
            && self.has_agent_secret(state)
            && state.agents().second_agent(&self.command.id, state.time).is_some()
        {
            let reason = "two agents report with the same credentials";
            return Err(rejection::with_subject(RejectionKind::EnrollmentOfOtherCluster, reason));
        }
        Ok(())
    }

    fn use_token(&self, state: &mut State, token: &EnrollmentToken) -> Result<(), Rejection> {
        let id = &self.command.id;
        let cluster = state.fleet.get(id);
        let row = state.management.clusters.get(id);
        // An agent that repeats its own enrollment does not use the token again.
        if cluster.is_some_and(|cluster| cluster.is_agent_secret(&self.agent_secret))
            && row.is_some_and(|row| row.enrollment_token_id == self.token_id())
        {
            return Ok(());
        }

        if token.uses >= token.max_uses && !token.is_reusable {
            return Err(rejection::new(RejectionKind::EnrollmentTokenInvalid));
        }
        // A token that names no cluster enrolls only IDs that are not registered.
        let is_allowed =
            if token.cluster.is_empty() { cluster.is_none() } else { token.cluster == *id };
        if !is_allowed {
            return Err(rejection::new(RejectionKind::EnrollmentIdDenied));
        }
        if token.is_reusable {
            self.check_takes_nothing_over(state, token)?;
            state.management.enrollment_tokens.delete_used_reusable(id, Some(&self.token_id()));
        }

        let used_token = EnrollmentToken { uses: token.uses.saturating_add(1), ..token.clone() };
        state.management.enrollment_tokens.set(used_token);
        Ok(())
    }

    /// Keeps a copy of a cluster from taking over the registration. A reusable token is easily
    /// copied with the files of its cluster, and the copy would take the license and the login from
    /// the original. So once an agent has reported:
    ///
    /// 1. A caller who uses the token again must know the secret of a linked client, if there is
    ///    one. A caller who continues its own unfinished enrollment is exempt.
    /// 2. Another deployment gets the ID only after the last report has expired, and only if the
    ///    previous agent has not reported while the caller was trying to enroll.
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
            |reason| Err(rejection::with_subject(RejectionKind::EnrollmentOfOtherCluster, reason));

        let deployment = &self.command.cluster_deployment_id;
        let is_same_deployment = cluster.deployment_id() == deployment;
        // This deployment has begun an enrollment, which its agent has not finished.
        if is_same_deployment && protection.is_superseded {
            return Ok(());
        }
        if token.uses > 0 && !row.clients.is_empty() && !self.command.knows_client_secret {
            return refuse("this pachd lacks the enrolled login");
        }

        // The agent of a reinstalled cluster reports the new deployment.
        let observation = row.report.as_ref().and_then(|report| report.observation.as_ref());
        if is_same_deployment
            || observation.is_some_and(|observation| observation.deployment_id == *deployment)
        {
            return Ok(());
        }

        // The caller has tried to enroll for `waiting_seconds`. A report in that time, apart from
        // the handover at its start, shows that both agents have run together.
        let waited_seconds = self.command.waiting_seconds.saturating_sub(HANDOVER_SECONDS);
        let last_report = protection.renewed();
        let has_reported_meanwhile =
            waited_seconds > 0 && last_report + Duration::from_secs(waited_seconds) > state.time;
        if has_reported_meanwhile {
            return refuse("the agent of another deployment has run at the same time");
        }
        if !protection::is_expired(protection, state.time) {
            return refuse("the agent of another deployment still reports, or has just stopped");
        }
        Ok(())
    }

    fn register(&self, state: &mut State) -> Result<(), Rejection> {
        let id = &self.command.id;
        let pachd_secret = &self.command.secret_digest;
        let agent_secret = &self.command.agent_secret_digest;
        if pachd_secret == agent_secret {
            return Err(invalid("agent_secret", "it must differ from the secret of the cluster"));
        }

        if let Some((_, cluster)) = state.fleet.get_shared(id) {
            self.update_cluster(state, &cluster)?;
        } else {
            self.add_cluster(state)?;
        }

        let now = state.time;
        state.agent_handler().modify_managed(id, |cluster| {
            if !self.command.by_agent {
                cluster.enrollment_token_id = self.token_id();
            }
            // The cluster's database may have been restored, together with the revoked tokens.
            if let Some(sign_outs) = &mut cluster.sign_outs {
                sign_outs.done.clear();
            }
            if cluster.enrolled().is_none() {
                cluster.set_enrolled(now);
            }
        });
        Ok(())
    }

    fn update_cluster(&self, state: &mut State, cluster: &Cluster) -> Result<(), Rejection> {
        let EnrollCluster { id, address, user_address, cluster_deployment_id, .. } = self.command;
        let pachd_secret = &self.command.secret_digest;
        if cluster.enterprise_server {
            return Err(invalid("id", "it is that of an enterprise server"));
        }
        self.check_first_agent(state, cluster)?;

        // An empty field of the update leaves the stored value as it is.
        let if_changed =
            |new: &String, old: &str| if new == old { String::new() } else { new.clone() };
        let empty_update = UpdateCluster { id: id.clone(), ..UpdateCluster::default() };
        let mut update = UpdateCluster {
            address: if_changed(address, cluster.address()),
            user_address: if_changed(user_address, cluster.user_address()),
            cluster_deployment_id: if_changed(cluster_deployment_id, cluster.deployment_id()),
            ..empty_update.clone()
        };
        if **pachd_secret != cluster.secret {
            update.secret_digest.clone_from(pachd_secret);
        }
        if update != empty_update {
            update.check_names(state)?;
            update.execute(state, &self.caller)?;
        }

        if !update.cluster_deployment_id.is_empty() {
            state.agent_handler().supersede_report(id);
        }
        if !cluster.is_agent_secret(&self.agent_secret) {
            self.replace_agent_secret(state)?;
        }
        Ok(())
    }

    fn replace_agent_secret(&self, state: &mut State) -> Result<(), Rejection> {
        let id = &self.command.id;
        state.agent_handler().supersede_report(id);
        if self.token.is_none() {
            state.management.check_removal_of_agent(&state.auth, &self.caller, id)?;
        }

        state.fleet.modify(id, |cluster| cluster.set_agent_secret(self.agent_secret));
        state.events.record_update(
            state.entry(),
            &state.fleet,
            id,
            self.caller.name(),
            "sets the secret of its agent",
        );
        Ok(())
    }

    fn add_cluster(&self, state: &mut State) -> Result<(), Rejection> {
        let EnrollCluster { id, address, user_address, cluster_deployment_id, .. } = self.command;
        let pachd_secret = &self.command.secret_digest;
        let agent_secret = &self.command.agent_secret_digest;

        self.claim_id(state)?;

        let registration = AddCluster {
            id: id.clone(),
            address: address.clone(),
            user_address: user_address.clone(),
            cluster_deployment_id: cluster_deployment_id.clone(),
            // Without a secret of pachd, the cluster is registered with the agent's secret.
            secret_digest: if pachd_secret.is_empty() {
                agent_secret.clone()
            } else {
                pachd_secret.clone()
            },
            by_agent: pachd_secret.is_empty(),
            ..AddCluster::default()
        };
        registration.check_names(state)?;
        registration.execute(state, &self.caller)?;
        state.fleet.modify(id, |cluster| cluster.set_agent_secret(self.agent_secret));
        Ok(())
    }

    /// Makes sure that a new cluster inherits nothing by the choice of its ID.
    fn claim_id(&self, state: &mut State) -> Result<(), Rejection> {
        if !state.has(Feature::Conditions) {
            return Ok(());
        }
        let id = &self.command.id;
        let own_registration =
            state.enterprise.registration().filter(|registration| !registration.is_remote());
        let is_id_of_this_server =
            own_registration.is_some_and(|registration| registration.id == *id);
        if is_id_of_this_server {
            return Err(invalid("id", "it is that of an enterprise server"));
        }
        // The holder of a token must not get the attributes, and so the policies, of a deleted
        // cluster by choosing its ID.
        if self.token.is_some() {
            state.fleet.deleted_attributes.remove(id.as_str());
        }
        Ok(())
    }

    /// Sets the attributes of the token, and then the attributes that the caller has requested.
    /// Attributes decide which policies apply. So the holder of a token may add only attributes
    /// that neither contradict the token nor select other policies.
    fn set_attributes(&self, state: &mut State) -> Result<(), Rejection> {
        let token_change =
            attribute_change(self.token.as_ref().and_then(|token| token.attributes.as_ref()));
        let caller_change = attribute_change(self.command.attributes.as_ref());

        self.change_attributes(state, &token_change, AttributeSource::Token)?;
        let source = AttributeSource::Caller { token_change: &token_change };
        self.change_attributes(state, &caller_change, source)
    }

    fn change_attributes(
        &self,
        state: &mut State,
        change: &SetClusterAttributes,
        source: AttributeSource<'_>,
    ) -> Result<(), Rejection> {
        let id = &self.command.id;
        let cluster = state.fleet.get(id).ok_or_else(|| cluster_unknown(id))?;
        let new =
            AttributeChange::new(change, NoteRule::of(state))?.apply_to(cluster, &state.fleet)?;
        let old = cluster.attributes.as_deref();
        if new == old.cloned().unwrap_or_default() {
            return Ok(());
        }

        let selection_differs = state.management.policies.selection_differs(id, old, &new);
        if self.token.is_none() {
            state.management.check_policy_selection(
                &state.auth,
                &self.caller,
                id,
                cluster,
                &new,
            )?;
        } else if let AttributeSource::Caller { token_change } = source
            && (selection_differs || contradict(token_change, change))
        {
            return Err(rejection::new(RejectionKind::EnrollmentAttributesDenied));
        }

        if selection_differs {
            // The new revision tells the agent that there are other policies to fetch.
            state.management.next_revision(state.time);
        }
        let description = describe_change(change, state.entry());
        state.monitor().set_attributes(id, Arc::new(new), self.caller.name(), &description);
        Ok(())
    }

    /// Stores the OIDC clients of the command, and links them to the cluster in addition to the
    /// clients that it has. `before` is the state before the enrollment.
    fn link_clients(&self, before: &State, state: &mut State) -> Result<(), Rejection> {
        let id = &self.command.id;
        let clients = &self.command.clients;
        let earlier_ids =
            state.management.clusters.get(id).into_iter().flat_map(|row| &row.clients);
        let kept_ids = earlier_ids.filter(|client| state.identity.clients.get(client).is_some());
        let linked_ids = sorted_distinct(kept_ids.chain(clients.iter().map(|client| &client.id)));
        // The list of the command is limited too, because it may name one client many times.
        if linked_ids.len().max(clients.len()) > limits::LINKED_CLIENTS_MAX {
            return Err(rejection::too_many("clients of a cluster", limits::LINKED_CLIENTS_MAX));
        }

        for client in clients {
            limits::check_text("id", &client.id, limits::TEXT_BYTES_MAX)?;
            if !self.may_link(before, client) {
                return Err(rejection::with_subject(RejectionKind::ClientTaken, &client.id));
            }
            self.store_client(state, client)?;
            // The ID of a deleted client may still be linked to another cluster.
            state.management.clusters.unlink(&client.id);
        }

        state.agent_handler().modify_managed(id, |cluster| cluster.clients = linked_ids);
        if !clients.is_empty() {
            state.agent_handler().note_current_issuer(id);
        }
        Ok(())
    }

    /// Whether the cluster may get this client. An enrollment must never take over the login of
    /// another party:
    ///
    /// 1. The client of Muster's own login is refused.
    /// 2. Another cluster's client is refused, unless it was deleted and an administrator enrolls.
    /// 3. An existing client without a cluster needs its secret. A token must also name this
    ///    cluster.
    /// 4. With a token, a new client is refused if a client outside this cluster trusts its ID,
    ///    because a trusted peer gets ID tokens for the client that trusts it.
    fn may_link(&self, state: &State, client: &OidcClient) -> bool {
        let clusters = &state.management.clusters;
        let id = self.command.id.as_str();
        if state.auth.configuration().is_some_and(|config| config.client_id == client.id) {
            return false;
        }
        if let Some(owner) = clusters.of_client(&client.id) {
            let is_deleted = state.identity.clients.get(&client.id).is_none();
            return owner == id || (is_deleted && self.token.is_none());
        }
        if let Some(stored_client) = state.identity.clients.get(&client.id) {
            return stored_client.secret_sealed == client.secret_sealed
                && self.token.as_ref().is_none_or(|token| token.cluster == id);
        }

        let is_trusting_outsider = |other: &OidcClient| {
            other.trusted_peers.contains(&client.id) && clusters.of_client(&other.id) != Some(id)
        };
        self.token.is_none() || !state.identity.clients.iter().any(is_trusting_outsider)
    }

    /// Creates a client, or updates it without removing any redirect URI or trusted peer.
    fn store_client(&self, state: &mut State, client: &OidcClient) -> Result<(), Rejection> {
        let Some(stored_client) = state.identity.clients.get(&client.id) else {
            check_visible("id", &client.id)?;
            check_visible("name", &client.name)?;
            let creation = CreateClient { client: Some(client.clone()), secret_generated: false };
            return creation.execute(state, &self.caller).map(drop);
        };

        let has_new_secret = stored_client.secret_sealed != client.secret_sealed;
        let update = UpdateClient {
            id: client.id.clone(),
            redirect_uris: Some(extended(&stored_client.redirect_uris, &client.redirect_uris)),
            trusted_peers: Some(extended(&stored_client.trusted_peers, &client.trusted_peers)),
            secret_sealed: client.secret_sealed.clone(),
            previous_secret_seconds: has_new_secret.then_some(PREVIOUS_SECRET_SECONDS),
            ..UpdateClient::default()
        };
        update.execute(state, &self.caller).map(drop)
    }
}

/// The stored texts, followed by the requested texts that are not among them.
fn extended(stored: &[String], requested: &[String]) -> Texts {
    let additions = requested.iter().filter(|text| !stored.contains(text));
    Texts { texts: stored.iter().chain(additions).cloned().collect() }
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
