//! The connection to the license server, which is this server itself or another one: registration
//! and regular heartbeats.
//!
//! Heartbeats to another license server are sent by the leader, or by any replica on request. The
//! response is stored in the log, so that all replicas have the same enterprise state.
//!
//! The log calls the registration with another license server a *tie*.

use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_base::net::address::Address;
use muster_base::net::dial;
use muster_base::net::dial::{DIAL_TIMEOUT, MESSAGE_BYTES_MAX};
use muster_base::net::error_reason::ErrorReason;
use muster_base::secrets::data_key::{DataKey, EncryptionError};
use muster_log::{
    ActivateEnterprise, Beat, HeartbeatEnterprise, Internal, JoinLicenseServer,
    License as LogLicense, LicenseServerTie, LicenseState, Rejection, RejectionKind,
    TakeLicenseServerAnswer, command,
};
use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_replica::{Call, CallError};
use muster_state::command::access_rule;
use muster_state::enterprise::LicenseRegistration;
use muster_state::time::DurationExt as _;
use muster_state::{State, rejection};
use tokio::time::Instant;
use tonic::Status;

use super::{LicenseActor, digest};
use crate::context::ServerContext;
use crate::context::mailbox::{Reply, Request};

/// The AEAD purpose, part of the stored format.
const PURPOSE: &str = "secret of the own registration with another license server";

/// The text with which a license server rejects an unknown id or a wrong secret.
const INVALID_ID_OR_SECRET: &str = "cluster ID or secret is not valid";

/// The timeout for a regular heartbeat, including the connection.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(1);

/// How often the leader checks whether a heartbeat is due.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a regular heartbeat that has failed.
const RETRY_INTERVAL: Duration = Duration::from_mins(5);

/// Activates the enterprise features of this server with a registration at a license server.
pub struct RegisterServer {
    /// The address as the caller has written it.
    pub license_server: String,
    /// The address of another license server, or `None` if this server is its own license server.
    pub remote: Option<Address>,
    pub id: String,
    pub secret: String,
}

/// Sends a heartbeat to this server itself or to the other license server. The reply is the
/// resulting enterprise state, which stays unchanged if the heartbeat fails.
pub struct SendOwnHeartbeat;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct SendHeartbeatIfDue;

/// A registration with another license server.
struct LicenseServerRegistration {
    address: Address,
    /// The address as the caller has written it.
    license_server: String,
    id: String,
    secret: String,
}

impl Handler<Request<RegisterServer>> for LicenseActor {
    type Result = Reply;

    fn handle(&mut self, request: Request<RegisterServer>, _: &mut Self::Context) -> Self::Result {
        Box::pin(register(self.server, request.call, request.message))
    }
}

impl Handler<Request<SendOwnHeartbeat, LicenseState>> for LicenseActor {
    type Result = Reply<LicenseState>;

    fn handle(
        &mut self,
        request: Request<SendOwnHeartbeat, LicenseState>,
        _: &mut Self::Context,
    ) -> Self::Result {
        Box::pin(send_heartbeat(self.server, request.call))
    }
}

impl Handler<SendHeartbeatIfDue> for LicenseActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: SendHeartbeatIfDue, _: &mut Self::Context) -> Self::Result {
        let pause = RETRY_INTERVAL.min(self.server.config.own_heartbeat_interval);
        let is_paused = self.heartbeat_failed_at.is_some_and(|at| at.elapsed() < pause);
        if is_paused || !is_heartbeat_due(self.server) {
            return Box::pin(actix::fut::ready(()));
        }

        let call = Call::internal(Internal::EnterpriseService, Instant::now() + HEARTBEAT_TIMEOUT);
        Box::pin(send_heartbeat(self.server, call).into_actor(self).map(|result, this, _| {
            // A rejected heartbeat also returns `Ok`. So the sign of any failure is that a
            // heartbeat is still due.
            this.heartbeat_failed_at = is_heartbeat_due(this.server).then(Instant::now);
            match result {
                Ok(LicenseState::HeartbeatFailed) => tracing::error!(
                    "heartbeat rejected by the license server, enterprise features are disabled: \
                     register this server again"
                ),
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, "heartbeat failed, keeping the last known license state");
                }
            }
        }))
    }
}

async fn register(
    server: &ServerContext,
    call: Call,
    message: RegisterServer,
) -> Result<(), CallError> {
    let RegisterServer { license_server, remote, id, secret } = message;
    let Some(address) = remote else {
        let version = server.config.compat_version.to_string();
        let beat =
            Some(Beat { secret_digest: digest(&id, &secret), id, version, ..Beat::default() });
        return server.proposer().execute(call, ActivateEnterprise { license_server, beat }).await;
    };

    let registration = LicenseServerRegistration { address, license_server, id, secret };
    register_remotely(server, call, &registration).await
}

/// Stores the registration with another license server, if that server accepts a heartbeat.
async fn register_remotely(
    server: &ServerContext,
    call: Call,
    registration: &LicenseServerRegistration,
) -> Result<(), CallError> {
    let key = server.data_key().ok_or(CallError::Encryption(
        "the secret for another license server is only stored encrypted: give every replica the \
         same --data-key-file",
    ))?;
    let encrypted = key
        .encrypt(PURPOSE, &registration.secret)
        .map_err(|_| CallError::Encryption("cannot encrypt the secret for the license server"))?;

    let license =
        request_license(server, registration, &server.reader.local(), call.deadline).await?;
    let command = JoinLicenseServer {
        tie: Some(registration.to_message()),
        license: Some(license),
        secret_sealed: encrypted.into(),
    };
    server.proposer().execute(call, command).await
}

async fn send_heartbeat(server: &ServerContext, call: Call) -> Result<LicenseState, CallError> {
    let state = server.reader.read_linearizable(call.deadline).await?;
    let heartbeat = HeartbeatEnterprise { version: server.config.compat_version.to_string() };
    let Some(stored) = state.enterprise().registration().filter(|it| it.is_remote()) else {
        return Ok(server.proposer().execute(call, heartbeat).await?.state());
    };

    // `HeartbeatEnterprise` is not proposed in this case, but the caller needs the same permission
    // before the other server is contacted.
    let rule = access_rule(&command::Kind::HeartbeatEnterprise(heartbeat));
    state.check_access(Some(&call.caller), rule, server.now()).map_err(CallError::Rejected)?;

    let registration = decrypt_registration(server, stored)?;
    let license = match request_license(server, &registration, &state, call.deadline).await {
        Ok(license) => Some(license),
        // An answer without a license records the rejection, which disables enterprise features.
        Err(CallError::Rejected(it)) if it.kind() == RejectionKind::RegistrationEnded => None,
        Err(error) => return Err(error),
    };
    let command = TakeLicenseServerAnswer { tie: Some(registration.to_message()), license };
    Ok(server.proposer().execute(call, command).await?.state())
}

/// Whether the last successful heartbeat is an interval old. If this server's registration in its
/// own fleet was deleted, no heartbeats are sent, so that such a mistake locks no users out.
fn is_heartbeat_due(server: &ServerContext) -> bool {
    let state = server.reader.local();
    let Some(stored) = state.enterprise().registration() else { return false };
    // A drill is a copy for a test, and must have no outside effect.
    if server.config.drill && stored.is_remote() {
        return false;
    }

    let now = server.now();
    let age = Duration::from_micros((now - stored.last_heartbeat).to_micros());
    age >= server.config.own_heartbeat_interval
        && (stored.is_remote() || state.fleet().get(&stored.id).is_some())
}

fn decrypt_registration(
    server: &ServerContext,
    stored: &LicenseRegistration,
) -> Result<LicenseServerRegistration, CallError> {
    let key = server.data_key().ok_or(CallError::Encryption(
        "cannot decrypt the secret for the license server: this replica has no --data-key-file",
    ))?;
    let secret = key.decrypt(PURPOSE, stored.secret_sealed()).map_err(|_| {
        CallError::Encryption(
            "cannot decrypt the secret for the license server: it was encrypted with \
             another data key",
        )
    })?;

    let address = stored
        .license_server
        .parse()
        .map_err(|_| CallError::LicenseServer("its address is invalid".to_owned()))?;
    Ok(LicenseServerRegistration {
        address,
        license_server: stored.license_server.clone(),
        id: stored.id.clone(),
        secret,
    })
}

/// Sends a heartbeat over a connection of its own, and returns the license from the response.
async fn request_license(
    server: &ServerContext,
    registration: &LicenseServerRegistration,
    state: &State,
    deadline: Instant,
) -> Result<LogLicense, CallError> {
    let auth = state.auth();
    let configuration = if auth.is_on() { auth.configuration() } else { None };
    let client_id = configuration.map(|it| it.client_id.clone());
    let request = HeartbeatRequest {
        id: registration.id.clone(),
        secret: registration.secret.clone(),
        version: server.config.compat_version.to_string(),
        auth_enabled: auth.is_on(),
        client_id: client_id.unwrap_or_default(),
    };

    let attempt = async {
        let limit = deadline.saturating_duration_since(Instant::now()).min(DIAL_TIMEOUT);
        let channel = dial::connect_outbound(&registration.address, limit)
            .await
            .map_err(|error| CallError::LicenseServer(error.reason()))?;
        let mut client = ApiClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        client.heartbeat(request).await.map_err(|status| heartbeat_error(&registration.id, &status))
    };
    let response = tokio::time::timeout_at(deadline, attempt)
        .await
        .map_err(|_| CallError::LicenseServer("context deadline exceeded".to_owned()))??;

    let license = response
        .into_inner()
        .license
        .ok_or_else(|| CallError::LicenseServer("the response has no license".to_owned()))?;
    let license = LogLicense {
        activation_code: license.activation_code,
        expires: license.expires,
        ..LogLicense::default()
    };
    server.replica.code_cipher().encrypt(license, &server.reader.local())
}

/// The command that stores the registration with another license server again, with its secret
/// encrypted with the current key.
pub fn reencrypt_registration(
    stored: &LicenseRegistration,
    license: LogLicense,
    key: &DataKey,
) -> Result<JoinLicenseServer, EncryptionError> {
    let secret = key.decrypt(PURPOSE, stored.secret_sealed())?;
    let registration = registration_message(&stored.license_server, &stored.id, &secret);
    let secret_sealed = key.encrypt(PURPOSE, &secret)?.into();
    Ok(JoinLicenseServer { tie: Some(registration), license: Some(license), secret_sealed })
}

/// A registration as the log stores it.
fn registration_message(license_server: &str, id: &str, secret: &str) -> LicenseServerTie {
    let license_server = license_server.to_owned();
    let secret_digest = digest(id, secret);
    LicenseServerTie { license_server, id: id.to_owned(), secret_digest }
}

impl LicenseServerRegistration {
    fn to_message(&self) -> LicenseServerTie {
        registration_message(&self.license_server, &self.id, &self.secret)
    }
}

/// Only [`INVALID_ID_OR_SECRET`] is final; all other errors are temporary. The other server's
/// message is not passed on, as it could contain a text that clients match.
fn heartbeat_error(id: &str, status: &Status) -> CallError {
    if status.message().contains(INVALID_ID_OR_SECRET) {
        let rejection: Rejection = rejection::with_subject(RejectionKind::RegistrationEnded, id);
        return CallError::Rejected(rejection);
    }
    if ErrorReason::of(status) == Some(ErrorReason::SecretUnknown) {
        return CallError::Rejected(rejection::with_subject(RejectionKind::IdOrSecretInvalid, id));
    }
    CallError::LicenseServer(format!("status {:?}", status.code()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_text_means_invalid_id_or_secret() {
        let text = format!("got 0, want 1 for cluster id \"a\": {INVALID_ID_OR_SECRET}");
        let error = heartbeat_error("a", &Status::unimplemented(text));
        assert!(matches!(error, CallError::Rejected(rejection) if rejection.subject == "a"));
        for other in [Status::unavailable("secret"), Status::unimplemented("unknown service")] {
            let error = heartbeat_error("a", &other);
            let CallError::LicenseServer(reason) = &error else { panic!("{error:?}") };
            assert!(!reason.contains(other.message()), "{reason}");
        }
    }
}
