//! `Debug` for messages with secrets. It omits them, so that log messages, panics and failed
//! assertions cannot contain them.

use std::fmt;

use crate::{auth_v2, enterprise_v2, identity_v2, license_v2, muster};

/// Printed instead of a secret.
struct Hidden;

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Implements `Debug` for messages with the fields to print and those to hide. The destructuring
/// ensures that no field is missing. `SECRET` in `build.rs` lists the same messages.
macro_rules! masked {
    ($($message:path { $($shown:ident),* } hides { $($hidden:ident),+ })*) => {$(
        impl fmt::Debug for $message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let Self { $($shown,)* $($hidden: _,)+ } = self;
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($shown), $shown))*
                    $(.field(stringify!($hidden), &Hidden))+
                    .finish()
            }
        }
    )*};
}

masked! {
    muster::v1::CreateConsoleLinkResponse { origin, port, tls } hides { path }
    license_v2::ActivateRequest { expires } hides { activation_code }
    license_v2::GetActivationCodeResponse { state, info } hides { activation_code }
    license_v2::AddClusterRequest { id, address, user_address, cluster_deployment_id, enterprise_server } hides { secret }
    license_v2::AddClusterResponse {  } hides { secret }
    license_v2::UpdateClusterRequest { id, address, user_address, cluster_deployment_id } hides { secret }
    license_v2::HeartbeatRequest { id, version, auth_enabled, client_id } hides { secret }
    enterprise_v2::LicenseRecord { expires } hides { activation_code }
    enterprise_v2::EnterpriseConfig { license_server, id } hides { secret }
    enterprise_v2::ActivateRequest { license_server, id } hides { secret }
    enterprise_v2::GetStateResponse { state, info } hides { activation_code }
    enterprise_v2::GetActivationCodeResponse { state, info } hides { activation_code }
    identity_v2::IdpConnector { id, name, r#type, config_version } hides { json_config, config }
    identity_v2::OidcClient { id, redirect_uris, trusted_peers, name } hides { secret }
    auth_v2::ActivateRequest {  } hides { root_token }
    auth_v2::ActivateResponse {  } hides { pach_token }
    auth_v2::RotateRootTokenRequest {  } hides { root_token }
    auth_v2::RotateRootTokenResponse {  } hides { root_token }
    auth_v2::OidcConfig { issuer, client_id, redirect_uri, scopes, require_email_verified, localhost_issuer, user_accessible_issuer_host } hides { client_secret }
    auth_v2::TokenInfo { subject, expiration } hides { hashed_token }
    auth_v2::AuthenticateRequest {  } hides { oidc_state, id_token }
    auth_v2::AuthenticateResponse {  } hides { pach_token }
    auth_v2::SessionInfo { email, conversion_err } hides { nonce }
    auth_v2::GetOidcLoginResponse {  } hides { login_url, state }
    auth_v2::GetRobotTokenResponse {  } hides { token }
    auth_v2::RevokeAuthTokenRequest {  } hides { token }
    muster::log::v1::License { expires, customer, max_clusters, grace_days } hides { activation_code, activation_code_sealed }
    muster::v1::MintJoinTokenResponse { expires } hides { token }
    muster::v1::JoinRequest { name, peer_address, zone } hides { token, nonce }
    muster::v1::EnrollRequest { id, address, user_address, cluster_deployment_id, region, tier, labels, clients, dry_run } hides { agent_secret, cluster_secret, enrollment_token }
    muster::v1::EnrollClient { id, name, redirect_uris, trusted_peers } hides { secret }
    muster::v1::CreateEnrollmentTokenResponse { token } hides { secret }
    muster::v1::SyncRequest { id, received, report, wait } hides { secret }
    muster::v1::SubmitSecretsRequest { id, rotation, client_id } hides { secret, cluster_secret, client_secret }
    muster::v1::ReceiverCredentials {  } hides { username, password, token, routing_key, headers }
    muster::v1::RotateClientSecretRequest { id, keep_seconds } hides { secret }
    muster::v1::SetReceiverRequest { new_secret, replace, reset_credentials } hides { receiver, secret, credentials }
    muster::v1::SetReceiverResponse { open_incidents } hides { secret }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_is_all_but_the_secret() {
        let request = license_v2::HeartbeatRequest {
            id: "c1".to_owned(),
            secret: "planted".to_owned(),
            ..license_v2::HeartbeatRequest::default()
        };
        let shown = format!("{request:?}");
        assert!(shown.contains("id: \"c1\"") && shown.contains("secret: (secret)"), "{shown}");
        assert!(!shown.contains("planted"), "{shown}");
    }

    #[test]
    fn a_message_around_one_hides_it_too() {
        let configuration =
            auth_v2::OidcConfig { client_secret: "planted".to_owned(), ..Default::default() };
        let shown = format!(
            "{:?}",
            auth_v2::SetConfigurationRequest { configuration: Some(configuration) }
        );
        assert!(!shown.contains("planted"), "{shown}");
    }
}
