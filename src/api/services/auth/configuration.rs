//! The OIDC configuration for logins.

use muster_base::net::error_reason::ErrorReason;
use muster_base::secrets::data_key::SecretEncryptionError;
use muster_identity::oidc_config::{DecryptedOidcConfig, encrypt_oidc_config};
use muster_log::ConfigureAuth;
use muster_login::relying_party::LoginFlow;
use muster_pachyderm::auth_v2::{
    GetConfigurationRequest, GetConfigurationResponse, OidcConfig, SetConfigurationRequest,
    SetConfigurationResponse,
};
use muster_replica::Call;
use muster_replica::status::require_expanded;
use tokio::time::timeout_at;
use tonic::transport::Uri;
use tonic::{Code, Request, Status};

use super::AuthService;

impl AuthService {
    pub(super) async fn configuration(
        &self,
        call: Call,
        _request: Request<GetConfigurationRequest>,
    ) -> Result<GetConfigurationResponse, Status> {
        call.origin.set_secret_read("auth configuration");
        let (state, _) = self.admission.current_state(&call).await?;
        let configuration = match state.auth().configuration() {
            Some(stored) => {
                let opened = DecryptedOidcConfig::decrypt(stored, self.server.data_key());
                opened.map_err(configuration_error)?.0
            }
            None => OidcConfig::default(),
        };
        Ok(GetConfigurationResponse { configuration: Some(configuration) })
    }

    pub(super) async fn configure(
        &self,
        call: Call,
        request: Request<SetConfigurationRequest>,
    ) -> Result<SetConfigurationResponse, Status> {
        let given = request.into_inner().configuration;
        // Checked before the issuer is contacted, so that unauthorized callers cannot probe URLs.
        self.admission.current_state(&call).await?;
        let stored = match given {
            None => None,
            Some(given) => {
                require_expanded("client_secret", &given.client_secret)?;
                check(&given)?;
                self.check_issuer(&call, &given).await?;
                Some(
                    encrypt_oidc_config(given, self.server.data_key())
                        .map_err(configuration_error)?,
                )
            }
        };
        self.server.session.send(call, ConfigureAuth { configuration: stored }).await?;
        Ok(SetConfigurationResponse {})
    }
}

impl AuthService {
    async fn check_issuer(&self, call: &Call, given: &OidcConfig) -> Result<(), Status> {
        const WRONG: &str = "provided OIDC issuer does not implement OIDC protocol";
        let response = timeout_at(call.deadline, LoginFlow(self.server).check_issuer(given)).await;
        let response = response.map_err(|_| {
            ErrorReason::IssuerFailed.attach_to(Status::unavailable(format!(
                "{WRONG}: the issuer did not respond in time"
            )))
        })?;
        response.map_err(|error| {
            let code =
                if error.is_temporary() { Code::Unavailable } else { Code::FailedPrecondition };
            ErrorReason::IssuerFailed.attach_to(Status::new(code, format!("{WRONG}: {error}")))
        })
    }
}

fn configuration_error(error: SecretEncryptionError) -> Status {
    Status::failed_precondition(error.to_string())
}

fn check(given: &OidcConfig) -> Result<(), Status> {
    let refused = |text: String| Err(Status::invalid_argument(text));
    if let Err(reason) = check_url(&given.issuer) {
        return refused(format!("OIDC issuer must be a valid URL: {reason}"));
    }
    if !given.redirect_uri.is_empty()
        && let Err(reason) = check_url(&given.redirect_uri)
    {
        return refused(format!("OIDC redirect_uri must be a valid URL: {reason}"));
    }
    if given.client_id.is_empty() {
        return refused("OIDC configuration must have a non-empty client_id".to_owned());
    }
    let host = &given.user_accessible_issuer_host;
    if !host.is_empty() && host.parse::<Uri>().is_err() {
        return refused("user_accessible_issuer_host must be a valid URL or host".to_owned());
    }
    Ok(())
}

/// The reason never contains the text, which the caller chose.
fn check_url(text: &str) -> Result<(), &'static str> {
    let uri: Uri = text.parse().map_err(|_| "it cannot be parsed")?;
    match uri.scheme_str() {
        Some("http" | "https") if uri.host().is_some_and(|host| !host.is_empty()) => Ok(()),
        Some("http" | "https") => Err("it has no host"),
        _ => Err("it must start with http:// or https://"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid_oidc_config() -> OidcConfig {
        OidcConfig {
            issuer: "http://pachd:1658/".to_owned(),
            client_id: "pachd".to_owned(),
            redirect_uri: "http://localhost:30657/authorization-code/callback".to_owned(),
            ..OidcConfig::default()
        }
    }

    #[test]
    fn each_field_is_validated() {
        assert!(check(&valid_oidc_config()).is_ok());
        let wrong = |change: fn(&mut OidcConfig)| {
            let mut configuration = valid_oidc_config();
            change(&mut configuration);
            check(&configuration).unwrap_err().message().to_owned()
        };
        assert!(wrong(|it| it.issuer.clear()).starts_with("OIDC issuer must be a valid URL: "));
        assert!(wrong(|it| it.issuer = "ftp://x".into()).starts_with("OIDC issuer must be"));
        assert!(
            wrong(|it| it.redirect_uri = "a b".into()).starts_with("OIDC redirect_uri must be")
        );
        assert_eq!(
            wrong(|it| it.client_id.clear()),
            "OIDC configuration must have a non-empty client_id"
        );
    }
}
