//! The connection to the license server, which is this server itself or another one: registration
//! and regular heartbeats.
//!
//! Heartbeats to another license server are sent by the leader, or by any replica on request. The
//! response is stored in the log, so that all replicas have the same enterprise state.

use std::sync::Arc;
use std::time::Duration;

use muster_proto::license_v2::HeartbeatRequest;
use muster_proto::license_v2::api_client::ApiClient;
use muster_proto::muster::log::v1::{
    HeartbeatEnterprise, Internal, JoinLicenseServer, License as LogLicense, LicenseServerTie,
    LicenseState, Rejection, RejectionKind, TakeLicenseServerAnswer, command,
};
use tokio::time::Instant;
use tonic::Status;

use super::FleetCommands;
use crate::net::address::Address;
use crate::net::dial::{self, DIAL_TIMEOUT, MESSAGE_BYTES_MAX};
use crate::replica::Replica;
use crate::replica::call::{Call, CallError};
use crate::replica::leader_timer::LeaderTimer;
use crate::replica::reader::Reader;
use crate::runtime::clock::Clock;
use crate::secrets::data_key::{DataKey, EncryptionError};
use crate::state::command::access_rule;
use crate::state::enterprise::LicenseRegistration;
use crate::state::secret::cluster_secret_digest;
use crate::state::{LogTime, State, rejection};

/// The AEAD purpose, part of the stored format.
const PURPOSE: &str = "secret of the own registration with another license server";

/// [M] The text with which a license server rejects an unknown id or a wrong secret.
const INVALID_ID_OR_SECRET: &str = "cluster ID or secret is not valid";

/// The timeout for a regular heartbeat, including the connection.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(1);

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// After a regular heartbeat that failed.
const RETRY_INTERVAL: Duration = Duration::from_mins(5);

#[derive(Clone)]
pub struct LicenseServerLinkOptions {
    /// The version that heartbeats report.
    pub version: String,
    /// Between two regular heartbeats.
    pub interval: Duration,
    /// Encrypts the secret for another license server.
    pub data_key: Option<DataKey>,
    pub clock: Arc<dyn Clock>,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct LicenseServerLink {
    fleet: FleetCommands,
    reader: Reader,
    replica: Replica,
    options: LicenseServerLinkOptions,
}

/// A registration with another license server.
struct LicenseServerRegistration {
    address: Address,
    license_server: String,
    id: String,
    secret: String,
}

impl LicenseServerLink {
    pub fn new(
        fleet: FleetCommands,
        reader: Reader,
        replica: Replica,
        options: LicenseServerLinkOptions,
    ) -> LicenseServerLink {
        LicenseServerLink { fleet, reader, replica, options }
    }

    /// Registers this server with another license server, after a successful heartbeat to it.
    pub async fn register(
        &self,
        call: Call,
        address: Address,
        license_server: String,
        (id, secret): (String, String),
    ) -> Result<(), CallError> {
        let key = self.options.data_key.as_ref().ok_or(CallError::Encryption(
            "the secret for another license server is only stored encrypted: give every replica \
             the same --data-key-file",
        ))?;
        let sealed = key.encrypt(PURPOSE, &secret).map_err(|_| {
            CallError::Encryption("cannot encrypt the secret for the license server")
        })?;
        let registration = LicenseServerRegistration { address, license_server, id, secret };
        let view = self.reader.local();
        let license = self.request_license(&registration, &view, call.deadline).await?;
        let command = JoinLicenseServer {
            tie: Some(registration.to_message()),
            license: Some(license),
            secret_sealed: sealed.into(),
        };
        self.fleet.commands.execute(call, command::Kind::JoinLicenseServer(command)).await
    }

    /// Sends a heartbeat to this server itself or to the other license server. Returns the
    /// resulting enterprise state, which stays unchanged if the heartbeat fails.
    pub async fn send_heartbeat(&self, call: Call) -> Result<LicenseState, CallError> {
        let view = self.reader.read_linearizable(call.deadline).await?;
        let elsewhere = view.enterprise().registration().filter(|tie| tie.is_remote());
        let Some(membership) = elsewhere else {
            return self.fleet.send_own_heartbeat(call, self.options.version.clone()).await;
        };
        let command = command::Kind::HeartbeatEnterprise(HeartbeatEnterprise::default());
        let need = access_rule(&command);
        let now = LogTime(self.options.clock.now().0);
        view.check_access(Some(&call.caller), need, now).map_err(CallError::Rejected)?;
        let registration = self.registration(membership)?;
        let license = match self.request_license(&registration, &view, call.deadline).await {
            Ok(license) => Some(license),
            Err(CallError::Rejected(rejection))
                if rejection.kind() == RejectionKind::IdOrSecretInvalid =>
            {
                None
            }
            Err(error) => return Err(error),
        };
        let command = TakeLicenseServerAnswer { tie: Some(registration.to_message()), license };
        let kind = command::Kind::TakeLicenseServerAnswer(command);
        self.fleet.execute_enterprise(call, kind).await
    }

    /// Sends regular heartbeats while this replica is the leader; never returns.
    pub async fn send_heartbeats(self) -> ! {
        let interval = CHECK_INTERVAL.min(self.options.interval);
        let mut timer = LeaderTimer::new(self.replica.clone(), interval);
        let mut failed: Option<Instant> = None;
        loop {
            timer.tick().await;
            let rests =
                failed.is_some_and(|at| at.elapsed() < RETRY_INTERVAL.min(self.options.interval));
            if rests || !self.is_heartbeat_due() {
                continue;
            }
            let call =
                Call::internal(Internal::EnterpriseService, Instant::now() + HEARTBEAT_TIMEOUT);
            let beaten = self.send_heartbeat(call).await;
            // After a rejected heartbeat, the next one is still due.
            failed = self.is_heartbeat_due().then(Instant::now);
            match beaten {
                Ok(LicenseState::HeartbeatFailed) => {
                    tracing::error!(
                        "heartbeat rejected by the license server, enterprise features are \
                         disabled: register this server again"
                    );
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "heartbeat failed, keeping the last known license state"
                    );
                }
            }
        }
    }

    /// Whether the last successful heartbeat is an interval old. If this server's registration in its
    /// own fleet was deleted, no heartbeats are sent (D-15).
    fn is_heartbeat_due(&self) -> bool {
        let view = self.reader.local();
        let Some(membership) = view.enterprise().registration() else { return false };
        let now = LogTime(self.options.clock.now().0);
        let age = Duration::from_micros(now.0.saturating_sub(membership.last_heartbeat.0));
        age >= self.options.interval
            && (membership.is_remote() || view.fleet().get(&membership.id).is_some())
    }

    fn registration(
        &self,
        membership: &LicenseRegistration,
    ) -> Result<LicenseServerRegistration, CallError> {
        let key = self.options.data_key.as_ref().ok_or(CallError::Encryption(
            "cannot decrypt the secret for the license server: this replica has no --data-key-file",
        ))?;
        let secret = key.decrypt(PURPOSE, membership.secret_sealed()).map_err(|_| {
            CallError::Encryption(
                "cannot decrypt the secret for the license server: it was encrypted with \
                 another data key",
            )
        })?;
        let address = membership
            .license_server
            .parse()
            .map_err(|_| CallError::LicenseServer("its address is invalid".to_owned()))?;
        Ok(LicenseServerRegistration {
            address,
            license_server: membership.license_server.clone(),
            id: membership.id.clone(),
            secret,
        })
    }

    /// Sends a heartbeat over a new connection (D-23).
    async fn request_license(
        &self,
        to: &LicenseServerRegistration,
        view: &State,
        deadline: Instant,
    ) -> Result<LogLicense, CallError> {
        let auth = view.auth();
        let client_id =
            auth.configuration().filter(|_| auth.is_on()).map(|it| it.client_id.clone());
        let request = HeartbeatRequest {
            id: to.id.clone(),
            secret: to.secret.clone(),
            version: self.options.version.clone(),
            auth_enabled: auth.is_on(),
            client_id: client_id.unwrap_or_default(),
        };
        let attempt = async {
            let limit = deadline.saturating_duration_since(Instant::now()).min(DIAL_TIMEOUT);
            let channel = dial::connect_outbound(&to.address, limit)
                .await
                .map_err(|error| CallError::LicenseServer(error.reason().to_owned()))?;
            let mut client = ApiClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
            client.heartbeat(request).await.map_err(|status| heartbeat_error(&to.id, &status))
        };
        let response = tokio::time::timeout_at(deadline, attempt)
            .await
            .map_err(|_| CallError::LicenseServer("context deadline exceeded".to_owned()))??;
        let license = response
            .into_inner()
            .license
            .ok_or_else(|| CallError::LicenseServer("the response has no license".to_owned()))?;
        self.fleet.encrypt_code(LogLicense {
            activation_code: license.activation_code,
            expires: license.expires,
            ..LogLicense::default()
        })
    }
}

/// The command that stores the registration with another license server again, with its secret
/// encrypted with the current key.
pub fn reencrypt_registration(
    membership: &LicenseRegistration,
    license: LogLicense,
    key: &DataKey,
) -> Result<JoinLicenseServer, EncryptionError> {
    let secret = key.decrypt(PURPOSE, membership.secret_sealed())?;
    let registration = LicenseServerTie {
        license_server: membership.license_server.clone(),
        id: membership.id.clone(),
        secret_digest: cluster_secret_digest(&membership.id, &secret).to_vec().into(),
    };
    let secret_sealed = key.encrypt(PURPOSE, &secret)?.into();
    Ok(JoinLicenseServer { tie: Some(registration), license: Some(license), secret_sealed })
}

impl LicenseServerRegistration {
    fn to_message(&self) -> LicenseServerTie {
        LicenseServerTie {
            license_server: self.license_server.clone(),
            id: self.id.clone(),
            secret_digest: cluster_secret_digest(&self.id, &self.secret).to_vec().into(),
        }
    }
}

/// Only this text means that the id or secret is invalid; all other errors are temporary. The other
/// server's message is not passed on, as it could contain a text that clients match.
fn heartbeat_error(id: &str, status: &Status) -> CallError {
    if status.message().contains(INVALID_ID_OR_SECRET) {
        let rejection: Rejection = rejection::with_subject(RejectionKind::IdOrSecretInvalid, id);
        return CallError::Rejected(rejection);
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
