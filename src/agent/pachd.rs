//! The pachd beside which the agent runs: whether it responds, its version, whether auth is active
//! there, and whether it is registered itself.

use std::path::PathBuf;
use std::time::Duration;

use muster_proto::admin_v2::InspectClusterRequest;
use muster_proto::admin_v2::api_client::ApiClient as AdminClient;
use muster_proto::auth_v2::WhoAmIRequest;
use muster_proto::auth_v2::api_client::ApiClient as AuthClient;
use muster_proto::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_proto::enterprise_v2::{GetStateRequest, State};
use muster_proto::versionpb_v2::api_client::ApiClient as VersionClient;
use muster_text::file_name;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tracing::warn;

use super::format_version;
use super::record::PachdStatus;
use crate::net::address::Address;
use crate::net::dial::{self, DialError, TrustedCertificates};
use crate::net::metadata::TOKEN;

/// How long connections are retried, as the pachd may just restart.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for the connection and all requests, so that the heartbeat is not late.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Bytes of a reported version: the size of Pachyderm's column.
const VERSION_BYTES_MAX: usize = 64;

/// Bytes of a reported problem. Enterprise servers accept twice as much.
pub(super) const PROBLEM_BYTES_MAX: usize = 256;

/// The text of every pachd while auth is not active.
const AUTH_NOT_ACTIVATED: &str = "the auth service is not activated";

/// The text for an expired token, whose status code is not specific.
const TOKEN_EXPIRED: &str = "token expiration is in the past";

const HEARTBEAT_REJECTED: &str = "pachd has disabled its enterprise features, because its ID or \
                                  secret was rejected: register it again";

const PAUSED: &str = "pachd is paused";

/// What a registration must not replace.
#[derive(Debug)]
pub(super) struct PachdIdentity {
    pub(super) deployment_id: String,
    /// It may send heartbeats itself, with its own secret.
    pub(super) may_be_registered: bool,
}

#[derive(Clone, Debug)]
pub struct Pachd {
    pub address: Address,
    pub roots: TrustedCertificates,
    /// File with a token, read for each heartbeat. Without one, a pachd with auth logs an error for
    /// each heartbeat.
    pub token_file: Option<PathBuf>,
}

impl Pachd {
    /// Asks the pachd for its version and whether auth is active. If the latter remains unknown, it
    /// is as in `previous`.
    ///
    /// # Errors
    /// Why the pachd cannot be used, for operators; at most [`PROBLEM_BYTES_MAX`].
    pub(super) async fn status(
        &self,
        previous: Option<&PachdStatus>,
    ) -> Result<PachdStatus, String> {
        let requests = async {
            let channel = dial::connect(&self.address, &self.roots, DIAL_TIMEOUT, |_| {})
                .await
                .map_err(|error| dial_problem(&error))?;
            let version = match VersionClient::new(channel.clone()).get_version(()).await {
                Ok(version) => version,
                Err(_) if is_paused(channel.clone()).await => return Err(PAUSED.to_owned()),
                Err(status) => return Err(no_response(reason(&status))),
            };
            let version = limit_text(&format_version(version.get_ref()), VERSION_BYTES_MAX);
            if enterprise_state(channel.clone()).await == Some(State::HeartbeatFailed) {
                return Err(HEARTBEAT_REJECTED.to_owned());
            }
            let auth_enabled = self.is_auth_active(channel).await;
            let previous = previous.is_some_and(|status| status.auth_enabled);
            Ok(PachdStatus { version, auth_enabled: auth_enabled.unwrap_or(previous) })
        };
        tokio::time::timeout(TIMEOUT, requests)
            .await
            .unwrap_or_else(|_| Err(no_response("timeout")))
            .map_err(|problem| limit_text(&problem, PROBLEM_BYTES_MAX))
    }

    /// The deployment ID is empty if the pachd does not respond.
    pub(super) async fn identity(&self) -> PachdIdentity {
        let requests = async {
            let channel =
                dial::connect(&self.address, &self.roots, DIAL_TIMEOUT, |_| {}).await.ok()?;
            let mut admin = AdminClient::new(channel.clone());
            let info = admin.inspect_cluster(InspectClusterRequest::default()).await;
            Some(PachdIdentity {
                deployment_id: info.map(|it| it.into_inner().deployment_id).unwrap_or_default(),
                may_be_registered: enterprise_state(channel).await != Some(State::None),
            })
        };
        let identity = tokio::time::timeout(TIMEOUT, requests).await.ok().flatten();
        identity.unwrap_or(PachdIdentity { deployment_id: String::new(), may_be_registered: true })
    }

    /// `None` if the response does not show it.
    async fn is_auth_active(&self, channel: Channel) -> Option<bool> {
        let mut request = Request::new(WhoAmIRequest {});
        if let Some(token) = self.token() {
            request.metadata_mut().insert(TOKEN, token);
        }
        let response = AuthClient::new(channel).who_am_i(request).await;
        response.map_or_else(|status| shows_active_auth(&status), |_| Some(true))
    }

    fn token(&self) -> Option<MetadataValue<Ascii>> {
        let path = self.token_file.as_ref()?;
        let text = muster_text::read(path).map_err(|error| error.to_string());
        let token = text.and_then(|text| {
            text.trim().parse().map_err(|_| "it has invalid characters".to_owned())
        });
        token
            .inspect_err(|reason| {
                warn!(file = %file_name(path), reason, "cannot read the token for pachd");
            })
            .ok()
    }
}

/// A paused pachd has no version service.
async fn is_paused(channel: Channel) -> bool {
    let info = AdminClient::new(channel).inspect_cluster(InspectClusterRequest::default()).await;
    info.is_ok_and(|info| info.get_ref().paused)
}

/// `State::None` also for a pachd without the service, as from 2.12 on. `None` if it is unknown.
async fn enterprise_state(channel: Channel) -> Option<State> {
    match EnterpriseClient::new(channel).get_state(GetStateRequest {}).await {
        Ok(response) => Some(response.get_ref().state()),
        Err(status) => (status.code() == Code::Unimplemented).then_some(State::None),
    }
}

/// Whether auth is active, according to an error of `WhoAmI`; `None` if it does not show that.
fn shows_active_auth(status: &Status) -> Option<bool> {
    if status.message().contains(AUTH_NOT_ACTIVATED) || status.code() == Code::Unimplemented {
        return Some(false);
    }
    let is_active = [Code::Unauthenticated, Code::PermissionDenied].contains(&status.code())
        || status.message().contains(TOKEN_EXPIRED);
    is_active.then_some(true)
}

fn dial_problem(error: &DialError) -> String {
    match error {
        DialError::Untrusted { reason, .. } => {
            format!("the certificate of pachd is not trusted: {reason}")
        }
        DialError::InvalidOptions { reason, .. } | DialError::TimedOut { reason, .. } => {
            no_response(reason)
        }
    }
}

/// `reason` can be an error of the operating system, such as `Connection refused (os error 111)`.
fn no_response(reason: &str) -> String {
    let reason = match reason.split_once(" (os error") {
        Some((text, _)) => text.to_lowercase(),
        None => reason.to_owned(),
    };
    format!("pachd does not respond: {reason}")
}

fn reason(status: &Status) -> &str {
    if status.message().is_empty() { status.code().description() } else { status.message() }
}

/// Replaces control characters, and cuts the text, so that enterprise servers accept it.
fn limit_text(text: &str, bytes_max: usize) -> String {
    let mut limited = String::new();
    for character in text.chars().map(|it| if it.is_control() { ' ' } else { it }) {
        if limited.len() + character.len_utf8() > bytes_max {
            break;
        }
        limited.push(character);
    }
    limited
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_show_whether_auth_is_active() {
        let table = [
            (Status::unimplemented(AUTH_NOT_ACTIVATED), Some(false)),
            (Status::unknown(format!("WhoAmI: {AUTH_NOT_ACTIVATED}")), Some(false)),
            (Status::unimplemented("unknown service auth_v2.API"), Some(false)),
            (Status::unauthenticated("no authentication token (try logging in)"), Some(true)),
            (Status::internal(TOKEN_EXPIRED), Some(true)),
            (Status::unavailable("connection closed"), None),
            (Status::unknown("context deadline exceeded"), None),
        ];
        for (status, expected) in table {
            assert_eq!(shows_active_auth(&status), expected, "{status}");
        }
    }

    #[test]
    fn problems_are_short_texts() {
        assert_eq!(
            no_response("Connection refused (os error 111)"),
            "pachd does not respond: connection refused"
        );
        assert_eq!(limit_text("a\nb\u{85}c", 9), "a b c");
        assert_eq!(limit_text("ééé", 5), "éé");
    }
}
