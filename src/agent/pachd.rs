//! Checks *pachd*, the server of the Pachyderm cluster beside which the agent runs.
//!
//! Before each heartbeat, [`Pachd::status`] finds out whether pachd and its database respond, which
//! version it has, and whether auth is active. Before a registration, [`Pachd::identity`] finds out
//! whether pachd is registered itself.
//!
//! Many errors of pachd have no specific status code, so they are recognized by their text.

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::net::dial;
use muster_base::net::dial::{DialError, TrustedCertificates};
use muster_base::net::metadata::TOKEN;
use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_pachyderm::admin_v2::api_client::ApiClient as AdminClient;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{AuthorizeRequest, Resource, ResourceType};
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::enterprise_v2::{GetStateRequest, State};
use muster_pachyderm::versionpb_v2::api_client::ApiClient as VersionClient;
use muster_text::file_name;
use muster_text::shorten;
use muster_types::component::{Component, DATABASE_PREFIX, PAUSED, REJECTED_PREFIX};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tracing::warn;

use super::format_version;
use super::record::PachdStatus;

/// How long connections are retried, because pachd may be restarting.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Limits each of the two steps of a check, so that the heartbeat is not late: first the connection
/// with the simple requests, and then the request that needs the database.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// A reported version is cut to this length, the size of its column in Pachyderm's database.
const VERSION_BYTES_MAX: usize = 64;

/// A reported problem is cut to this length. Enterprise servers accept twice as much.
pub(super) const PROBLEM_BYTES_MAX: usize = 256;

/// The error text of every version of pachd while auth is not active.
pub(super) const AUTH_NOT_ACTIVATED: &str = "the auth service is not activated";

/// Parts of the errors that pachd returns only while auth is active: for a missing or unknown
/// token, for an expired token, and for a license that is not active.
pub(super) const AUTH_ERRORS: [&str; 3] =
    ["(try logging in", "token expiration is in the past", "Pachyderm Enterprise"];

/// Part of tonic's text for an error page of a proxy.
const NO_GRPC_RESPONSE: &str = "HTTP status code";

const LICENSE_EXPIRED: &str = "its license has expired, so pachd accepts only administrators";

/// What the agent must know about pachd, so that registering does not break pachd's own
/// registration.
#[derive(Debug)]
pub(super) struct PachdIdentity {
    pub(super) deployment_id: String,
    /// pachd may send heartbeats itself, with its own secret.
    pub(super) may_be_registered: bool,
}

#[derive(Clone, Debug)]
pub struct Pachd {
    pub address: Address,
    pub roots: TrustedCertificates,
    /// File with a token, read for each heartbeat. Without one, a pachd with auth logs an error for
    /// each heartbeat.
    pub token_file: Option<PathBuf>,
    /// The token of a managing agent, which has no `token_file`. The value is marked as sensitive,
    /// so `Debug` does not print it.
    pub token: Option<MetadataValue<Ascii>>,
}

impl Pachd {
    /// Asks pachd for its version and whether auth is active. If the response does not show the
    /// state of auth, the `previous` one is kept. Also returns the connection.
    ///
    /// # Errors
    /// Why the pachd cannot be used, for operators; at most [`PROBLEM_BYTES_MAX`].
    pub(super) async fn status(
        &self,
        previous: Option<&PachdStatus>,
    ) -> Result<(Channel, PachdStatus), String> {
        self.read_status(previous).await.map_err(|problem| limit_text(&problem, PROBLEM_BYTES_MAX))
    }

    async fn read_status(
        &self,
        previous: Option<&PachdStatus>,
    ) -> Result<(Channel, PachdStatus), String> {
        let connected = tokio::time::timeout(STEP_TIMEOUT, self.connect_and_read_version()).await;
        let (channel, version, license) =
            connected.map_err(|_| no_response_problem("timeout"))??;

        let auth_enabled = self.check_database_and_auth(channel.clone()).await?;
        let was_auth_enabled = previous.is_some_and(|status| status.auth_enabled);
        let auth_enabled = auth_enabled.unwrap_or(was_auth_enabled);
        // Without auth, pachd serves everybody even without a license.
        if auth_enabled && license == Some(State::Expired) {
            return Err(Component::License.problem("work", LICENSE_EXPIRED));
        }
        Ok((channel, PachdStatus { version, auth_enabled }))
    }

    /// Also returns the state of the license. Fails if pachd is paused, or if its license server has
    /// rejected it.
    async fn connect_and_read_version(&self) -> Result<(Channel, String, Option<State>), String> {
        let channel = self.connect().await.map_err(|error| dial_problem(&error))?;

        let version = match VersionClient::new(channel.clone()).get_version(()).await {
            Ok(version) => version,
            Err(status) if is_paused(channel.clone(), &status).await => {
                return Err(PAUSED.to_owned());
            }
            Err(status) => return Err(no_response_problem(reason(&status))),
        };
        let version = limit_text(&format_version(version.get_ref()), VERSION_BYTES_MAX);

        let license = enterprise_state(channel.clone()).await;
        if license == Some(State::HeartbeatFailed) {
            return Err(format!(
                "{REJECTED_PREFIX}, because its ID or secret was rejected: register it again"
            ));
        }
        Ok((channel, version, license))
    }

    async fn connect(&self) -> Result<Channel, DialError> {
        dial::connect_nearby(&self.address, &self.roots, DIAL_TIMEOUT).await
    }

    /// If pachd does not respond, the deployment ID is empty. pachd then counts as possibly
    /// registered, so that the agent does not replace its secret.
    pub(super) async fn identity(&self) -> PachdIdentity {
        match tokio::time::timeout(STEP_TIMEOUT, self.read_identity()).await {
            Ok(Ok(identity)) => identity,
            Ok(Err(_)) | Err(_) => {
                PachdIdentity { deployment_id: String::new(), may_be_registered: true }
            }
        }
    }

    async fn read_identity(&self) -> Result<PachdIdentity, DialError> {
        let channel = self.connect().await?;
        let mut admin = AdminClient::new(channel.clone());
        let info = admin.inspect_cluster(InspectClusterRequest::default()).await;
        Ok(PachdIdentity {
            deployment_id: info.map_or_default(|info| info.into_inner().deployment_id),
            may_be_registered: enterprise_state(channel).await != Some(State::None),
        })
    }

    /// Returns whether auth is active; `None` if the response does not show it.
    ///
    /// Every pachd from 2.0 to 2.12 accepts `Authorize` from any caller, and starts a transaction in
    /// its database before it checks anything else; it then rolls it back. `WhoAmI` and `GetState`
    /// answer from caches, and `WhoAmI` reports an error of the database as a bad token.
    async fn check_database_and_auth(&self, channel: Channel) -> Result<Option<bool>, String> {
        // Newer versions reject a request without a resource before the transaction.
        let resource = Some(Resource { r#type: ResourceType::Cluster.into(), name: String::new() });
        let mut request = Request::new(AuthorizeRequest { resource, permissions: Vec::new() });
        if let Some(token) = self.token() {
            request.metadata_mut().insert(TOKEN, token);
        }

        let mut client = AuthClient::new(channel);
        match tokio::time::timeout(STEP_TIMEOUT, client.authorize(request)).await {
            Ok(Ok(_)) => Ok(Some(true)),
            Ok(Err(status)) if is_database_error(&status) => Err(database_problem(reason(&status))),
            Ok(Err(status)) => Ok(shows_active_auth(&status)),
            Err(_) => {
                Err(database_problem(&format!("no response within {} s", STEP_TIMEOUT.as_secs())))
            }
        }
    }

    pub(super) fn token(&self) -> Option<MetadataValue<Ascii>> {
        let Some(path) = &self.token_file else { return self.token.clone() };
        match read_token(path) {
            Ok(token) => Some(token),
            Err(reason) => {
                warn!(file = %file_name(path), reason, "cannot read the token for pachd");
                None
            }
        }
    }
}

fn read_token(path: &Path) -> Result<MetadataValue<Ascii>, String> {
    let text = muster_text::read(path).map_err(|error| error.to_string())?;
    text.trim().parse().map_err(|_| "it has invalid characters".to_owned())
}

/// A paused pachd has no version service, but its admin service still responds. That service
/// reports the pause only from version 2.8 on.
async fn is_paused(channel: Channel, version_error: &Status) -> bool {
    let info = AdminClient::new(channel).inspect_cluster(InspectClusterRequest::default()).await;
    info.is_ok_and(|info| info.get_ref().paused || is_unsupported(version_error))
}

/// Returns `None` if the state is unknown. From 2.12 on, pachd has no enterprise service, which
/// counts as `State::None`.
async fn enterprise_state(channel: Channel) -> Option<State> {
    match EnterpriseClient::new(channel).get_state(GetStateRequest {}).await {
        Ok(response) => Some(response.get_ref().state()),
        Err(status) if status.code() == Code::Unimplemented => Some(State::None),
        Err(_) => None,
    }
}

/// Whether auth is active, according to an error of `Authorize`; `None` if it does not show that.
pub(super) fn shows_active_auth(status: &Status) -> Option<bool> {
    // A server without an auth service responds with `Unimplemented`.
    if status.message().contains(AUTH_NOT_ACTIVATED) || status.code() == Code::Unimplemented {
        return Some(false);
    }

    let is_active = [Code::Unauthenticated, Code::PermissionDenied].contains(&status.code())
        || AUTH_ERRORS.iter().any(|text| status.message().contains(text));
    if is_active { Some(true) } else { None }
}

/// Whether an error of `Authorize` comes from the database driver. pachd passes those errors on
/// with the code `Unknown`. An error with a source or with another code comes from the connection
/// or a proxy.
pub(super) fn is_database_error(status: &Status) -> bool {
    status.code() == Code::Unknown
        && status.source().is_none()
        && !status.message().contains(NO_GRPC_RESPONSE)
        && shows_active_auth(status).is_none()
}

/// Whether pachd lacks the RPC. At its main port, pachd 2.0 to 2.3 reports that with the code `Unknown`.
pub(super) fn is_unsupported(status: &Status) -> bool {
    let texts = ["no auth function for", "unknown service", "unknown method"];
    status.code() == Code::Unimplemented || texts.iter().any(|text| status.message().contains(text))
}

pub(super) fn database_problem(reason: &str) -> String {
    format!("{DATABASE_PREFIX}: {reason}")
}

fn dial_problem(error: &DialError) -> String {
    match error {
        DialError::Untrusted { reason, .. } => {
            format!("the certificate of pachd is not trusted: {reason}")
        }
        DialError::NoAddress | DialError::OnlyProxy { .. } => error.reason(),
        DialError::InvalidOptions { reason, .. } | DialError::TimedOut { reason, .. } => {
            no_response_problem(reason)
        }
    }
}

/// Shortens a `reason` such as `Connection refused (os error 111)` to `connection refused`.
fn no_response_problem(reason: &str) -> String {
    let reason = match reason.rsplit_once(" (os error") {
        Some((text, rest)) if !rest.contains(';') => text.to_lowercase(),
        // With a proxy, the error of the direct connection follows.
        Some(_) | None => reason.to_owned(),
    };
    format!("pachd does not respond: {reason}")
}

pub(super) fn reason(status: &Status) -> &str {
    if status.message().is_empty() { status.code().description() } else { status.message() }
}

/// Replaces control characters, and cuts the text, so that enterprise servers accept it.
pub(super) fn limit_text(text: &str, bytes_max: usize) -> String {
    shorten::first_bytes(&text.replace(char::is_control, " "), bytes_max).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_after_the_start_of_the_transaction_show_whether_auth_is_active() {
        let no_token = "no authentication token (try logging in)";
        let table = [
            (Status::unimplemented(AUTH_NOT_ACTIVATED), false),
            (Status::unknown(format!("rpc error: {AUTH_NOT_ACTIVATED}")), false),
            (Status::unimplemented("unknown service auth_v2.API"), false),
            (Status::unauthenticated(no_token), true),
            (Status::unknown(format!("rpc error: {no_token}")), true),
            (Status::internal("no authentication metadata (try logging in)"), true),
            (Status::internal("token expiration is in the past"), true),
            (Status::unknown("Pachyderm Enterprise is not active in this cluster"), true),
            (Status::permission_denied("not authorized"), true),
        ];
        for (status, expected) in table {
            assert_eq!(shows_active_auth(&status), Some(expected), "{status}");
            assert!(!is_database_error(&status), "{status}");
        }
    }

    #[test]
    fn only_errors_of_the_driver_are_blamed_on_the_database() {
        let table = [
            (Status::unknown("dial tcp 10.0.0.7:5432: connect: connection refused"), true),
            (Status::unknown("ERROR: pgbouncer cannot connect to server (SQLSTATE 08P01)"), true),
            (Status::unknown("driver: bad connection"), true),
            (Status::unavailable("connection closed"), false),
            (Status::from_error("transport error".into()), false),
            (
                Status::unknown("grpc-status header missing, mapped from HTTP status code 500"),
                false,
            ),
            (Status::resource_exhausted("too many requests"), false),
        ];
        for (status, expected) in table {
            assert_eq!(is_database_error(&status), expected, "{status}");
            assert_eq!(shows_active_auth(&status), None, "{status}");
        }
    }

    #[test]
    fn problems_are_short_texts() {
        assert_eq!(
            no_response_problem("Connection refused (os error 111)"),
            "pachd does not respond: connection refused"
        );
        assert_eq!(limit_text("a\nb\u{85}c", 9), "a b c");
        assert_eq!(limit_text("ééé", 5), "éé");
    }
}
