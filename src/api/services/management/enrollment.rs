//! Enrollments and their tokens.

use crate::services::fleet::cluster::fleet_cluster;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use muster_actors::context::ServerContext;
use muster_base::secrets::entropy;
use muster_identity::secrets;
use muster_log::command::Kind;
use muster_log::{
    self as log, AddCluster, CreateEnrollmentToken, EnrollCluster, EnrolledAttributes, Label,
    OidcClient, RevokeEnrollmentToken,
};
use muster_proto::v1::{
    CreateEnrollmentTokenRequest, CreateEnrollmentTokenResponse, EnrollAction, EnrollClient,
    EnrollRequest, EnrollResponse, EnrollmentToken, ListEnrollmentTokensRequest,
    ListEnrollmentTokensResponse, RevokeEnrollmentTokenRequest, RevokeEnrollmentTokenResponse,
};
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::command::access_rule;
use muster_state::management::enrollment_tokens::id_of;
use muster_state::secret::{self, cluster_secret_digest, token_digest};
use muster_state::{LogTime, State, limits, rpcs};
use tonic::Status;

use super::{ManagementService, View, client_secrets};
use crate::dry_run::DryRun;
use crate::middleware::admission::suspended_token;
use crate::repetition;

const TOKEN_LIFETIME: Duration = Duration::from_hours(1);

pub(super) async fn enroll(
    service: &ManagementService,
    call: Call,
    state: State,
    request: EnrollRequest,
) -> Result<EnrollResponse, Status> {
    let server = service.server;
    let is_dry_run = request.dry_run;
    if is_dry_run {
        call.origin.set_plain_read();
    }
    let command = enroll_command(server, &call, &state, request)?;

    let planned = command.clone();
    let rehearse = move |run: &mut DryRun<'_>| {
        run.execute(planned.clone())?;
        // Effects name principals, which a dry run must not tell the holder of an enrollment token.
        let shows_effects = is_dry_run && run.may_call(rpcs::FLEET_SET_ATTRIBUTES.path);
        let effects = shows_effects.then(|| run.effects_on([planned.id.as_str()].into_iter()));
        Ok(EnrollResponse { effects, ..plan(&planned, run.before, &run.after) })
    };
    let mut response = service.admission.dry_run(&call, &state, rehearse).await?;
    response.signs_out_users = !server.followed_connectors(&state).is_empty();

    if !is_dry_run {
        server.management.send(call.without_request_id(), command).await?;
    }
    Ok(response)
}

/// Authorizes and checks the request. The RPC itself is open, because an enrollment token is part of
/// its request.
fn enroll_command(
    server: &ServerContext,
    call: &Call,
    state: &State,
    request: EnrollRequest,
) -> Result<EnrollCluster, Status> {
    let mut token =
        (!request.enrollment_token.is_empty()).then(|| digest(&request.enrollment_token));
    let find_token =
        |digest: &Bytes| state.management().enrollment_tokens().find(digest, server.now());
    // An agent's token has usually ended by the time that one of its addresses changes.
    let is_usable = |digest: &Bytes| {
        find_token(digest).is_ok_and(|it| !state.is_enrollment_token_suspended(it))
    };
    let by_agent = request.by_agent && !token.as_ref().is_some_and(is_usable);

    let has_reusable_token = if by_agent {
        token = None;
        false
    } else if let Some(digest) = &token {
        let found = find_token(digest).map_err(CallError::Rejected)?;
        if state.is_enrollment_token_suspended(found) {
            return Err(suspended_token());
        }
        found.is_reusable
    } else {
        // The RPC is open, so its admission has not checked this.
        let caller = state.authenticate(Some(&call.caller), server.now());
        if caller.is_ok_and(|token| state.is_token_suspended(token)) {
            return Err(suspended_token());
        }
        let rule = access_rule(&Kind::AddCluster(AddCluster::default()));
        state.check_access(Some(&call.caller), rule, server.now()).map_err(CallError::Rejected)?;
        false
    };
    let knows_client_secret = has_reusable_token
        && client_secrets::is_of_cluster(
            server,
            state,
            &request.id,
            &request.current_client_secret,
        );
    if request.agent_secret.is_empty() {
        return Err(required("EnrollRequest", "agent_secret"));
    }

    let clients = request.clients.into_iter().map(|it| client_record(server, state, it));
    Ok(EnrollCluster {
        agent_secret_digest: secret_digest("agent_secret", &request.id, &request.agent_secret)?,
        secret_digest: secret_digest("cluster_secret", &request.id, &request.cluster_secret)?,
        id: request.id,
        address: request.address,
        user_address: request.user_address,
        // The reports of an agent decide about a new deployment ID.
        cluster_deployment_id: if by_agent { String::new() } else { request.cluster_deployment_id },
        attributes: Some(attributes(request.region, request.tier, request.labels)),
        clients: clients.collect::<Result<_, _>>()?,
        enrollment_token_digest: token.unwrap_or_default(),
        knows_client_secret,
        waiting_seconds: if has_reusable_token { request.waiting_seconds } else { 0 },
        by_agent,
    })
}

/// What an enrollment does to a cluster or client. Its first link to an enrollment counts as an update.
fn action<T: PartialEq>(before: Option<T>, after: Option<T>, is_linked: bool) -> i32 {
    let action = match (before, after) {
        (None, _) => EnrollAction::Create,
        (before, after) if before == after && is_linked => EnrollAction::Unchanged,
        (Some(_), _) => EnrollAction::Update,
    };
    action.into()
}

fn plan(command: &EnrollCluster, before: &State, after: &State) -> EnrollResponse {
    let id = command.id.as_str();
    let managed = before.management().clusters();
    let is_enrolled = managed.get(id).is_some_and(|it| it.enrolled_us > 0);

    let old = before.identity().clients();
    let new = after.identity().clients();
    let clients = command.clients.iter().map(|it| it.id.as_str());
    let clients =
        clients.map(|id| action(old.get(id), new.get(id), managed.of_client(id).is_some()));

    let cluster = after.fleet().get(id);
    let attributes = cluster.and_then(|it| it.attributes.as_deref()).cloned().unwrap_or_default();
    let policies = cluster.into_iter().flat_map(|it| after.management().policies().of(id, it));
    EnrollResponse {
        heartbeat_revision: heartbeat_revision(before, id),
        cluster: action(before.fleet().get(id), cluster, is_enrolled),
        clients: clients.collect(),
        issuer: after.identity().config().map_or_default(|it| it.issuer.clone()),
        region: attributes.region.to_string(),
        tier: attributes.tier.to_string(),
        labels: attributes.labels,
        policies: policies.map(|it| it.definition.name.clone()).collect(),
        effects: None,
        signs_out_users: false,
    }
}

/// When pachd was last seen. Without that record, the last heartbeat of the cluster counts.
fn heartbeat_revision(state: &State, id: &str) -> Option<u64> {
    if let Some(row) = state.management().clusters().get(id) {
        return Some(row.pachd_seen_us);
    }
    let fleet = state.fleet();
    Some(fleet.last_heartbeat(fleet.get(id)?).as_micros())
}

fn attributes(
    region: String,
    tier: String,
    labels: BTreeMap<String, String>,
) -> EnrolledAttributes {
    let labels = labels.into_iter().map(|(key, value)| Label { key, value });
    EnrolledAttributes { region, tier, labels: labels.collect() }
}

fn client_record(
    server: &ServerContext,
    state: &State,
    client: EnrollClient,
) -> Result<OidcClient, Status> {
    for (field, text) in [("id", &client.id), ("secret", &client.secret)] {
        if text.is_empty() {
            return Err(required("EnrollClient", field));
        }
    }
    Ok(OidcClient {
        secret_sealed: client_secret_sealed(server, state, &client.id, &client.secret)?,
        name: if client.name.is_empty() { client.id.clone() } else { client.name },
        id: client.id,
        redirect_uris: client.redirect_uris,
        trusted_peers: client.trusted_peers,
        ..OidcClient::default()
    })
}

/// Encrypts a secret. A client that already has this secret keeps its stored form, which may be from a
/// previous data key.
pub(super) fn client_secret_sealed(
    server: &ServerContext,
    state: &State,
    id: &str,
    given: &str,
) -> Result<Bytes, Status> {
    let has_secret = |client: &&OidcClient| {
        let stored =
            server.data_key().and_then(|key| secrets::decrypt_client_secret(client, key).ok());
        stored.is_some_and(|stored| secret::is_same(&token_digest(stored), &token_digest(given)))
    };
    if let Some(client) = state.identity().clients().get(id).filter(has_secret) {
        return Ok(client.secret_sealed.clone());
    }
    secrets::encrypt_client_secret(id, given, server.data_key())
        .map_err(|error| Status::failed_precondition(error.to_string()))
}

/// The digest of a secret of a cluster; empty for none.
pub(super) fn secret_digest(field: &'static str, id: &str, secret: &str) -> Result<Bytes, Status> {
    limits::check_size(field, secret.len(), limits::SECRET_BYTES_MAX)
        .map_err(CallError::Rejected)?;
    if secret.is_empty() {
        return Ok(Bytes::new());
    }
    Ok(cluster_secret_digest(id, secret).to_vec().into())
}

fn digest(token: &str) -> Bytes {
    token_digest(token).to_vec().into()
}

pub(super) async fn create_token(
    service: &ManagementService,
    call: Call,
    _: State,
    request: CreateEnrollmentTokenRequest,
) -> Result<CreateEnrollmentTokenResponse, Status> {
    let asked = request.token.unwrap_or_default();
    let lifetime = match request.ttl {
        // A negative lifetime becomes 0, which the state rejects.
        Some(ttl) => ttl.try_into().unwrap_or_default(),
        None if asked.reusable => Duration::from_secs(limits::REUSABLE_TOKEN_SECONDS_MAX),
        None => TOKEN_LIFETIME,
    };

    let secret = entropy::enrollment_token();
    let token = log::EnrollmentToken {
        digest: digest(&secret),
        description: asked.description,
        cluster: asked.cluster,
        attributes: Some(attributes(asked.region, asked.tier, asked.labels)),
        max_uses: asked.max_uses.max(1),
        is_reusable: asked.reusable,
        ..log::EnrollmentToken::default()
    };
    let command = CreateEnrollmentToken { token: Some(token.clone()), seconds: lifetime.as_secs() };
    service.server.management.send(call, command).await?;

    let state = service.server.reader.local();
    let stored = state.management().enrollment_tokens().find(&token.digest, LogTime::NEVER);
    let now = service.server.now();
    let id = token.cluster.as_str();
    let earlier = state.management().enrollment_tokens().for_cluster(id, now);
    Ok(CreateEnrollmentTokenResponse {
        existing: state.fleet().get(id).map(|cluster| fleet_cluster(&state, id, cluster, now)),
        earlier_tokens: earlier.filter(|it| it.digest != token.digest).map(token_message).collect(),
        token: Some(token_message(stored.unwrap_or(&token))),
        secret,
        shared_address: shared_address(service.server, &state).unwrap_or_default(),
        issuer: state.identity().config().map_or_default(|config| config.issuer.clone()),
        ca_cert: service.server.public_ca().unwrap_or_default(),
        agent_image: service.server.config.agent_image.clone().unwrap_or_default(),
    })
}

fn shared_address(server: &ServerContext, state: &State) -> Option<String> {
    state.identity().config()?;
    Some(server.public_address()?.to_string())
}

pub(super) async fn revoke_token(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: RevokeEnrollmentTokenRequest,
) -> Result<RevokeEnrollmentTokenResponse, Status> {
    if let Some(response) = repetition::first_response(&mut call, &state, &request) {
        return Ok(response);
    }

    // A text that is no known ID may be the token itself, which must not get into the log.
    let mut ids = state.management().enrollment_tokens().iter().map(|it| id_of(&it.digest));
    let id = ids.find(|id| *id == request.id).unwrap_or_default();
    service.server.management.send(call, RevokeEnrollmentToken { id }).await?;
    Ok(RevokeEnrollmentTokenResponse {})
}

#[expect(
    clippy::unnecessary_wraps,
    clippy::trivially_copy_pass_by_ref,
    reason = "all reads of the service have one signature"
)]
pub(super) fn list_tokens(
    view: &View<'_>,
    &ListEnrollmentTokensRequest {}: &ListEnrollmentTokensRequest,
) -> Result<ListEnrollmentTokensResponse, Status> {
    let tokens = view.state.management().enrollment_tokens().iter();
    let tokens = tokens.filter(|it| view.now <= it.expires()).map(token_message).collect();
    Ok(ListEnrollmentTokensResponse { tokens, time: view.now.to_proto() })
}

pub(super) fn token_message(token: &log::EnrollmentToken) -> EnrollmentToken {
    let EnrolledAttributes { region, tier, labels } = token.attributes.clone().unwrap_or_default();
    EnrollmentToken {
        id: id_of(&token.digest),
        description: token.description.clone(),
        cluster: token.cluster.clone(),
        region,
        tier,
        labels: labels.into_iter().map(|it| (it.key, it.value)).collect(),
        max_uses: token.max_uses,
        reusable: token.is_reusable,
        suspended: token.is_suspended,
        uses: token.uses,
        created_by: token.created_by.clone(),
        created_at: token.created().to_proto(),
        expires_at: token.expires().to_proto(),
    }
}
