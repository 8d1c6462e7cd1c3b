//! Muster's own API, `muster.v1`.

#[expect(clippy::pedantic, reason = "generated code")]
pub mod v1 {
    pub use muster_types::v1::*;

    include!(concat!(env!("OUT_DIR"), "/muster.v1.rs"));
}

/// The compiled descriptors of this API and of Pachyderm's, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

muster_proto_support::masked! {
    v1::CreateConsoleLinkResponse { origin, port, tls } hides { path }
    v1::MintJoinTokenResponse { expires } hides { token }
    v1::JoinRequest { name, peer_address, zone } hides { token, nonce }
    v1::EnrollRequest { id, address, user_address, cluster_deployment_id, region, tier, labels, clients, dry_run, waiting_seconds, by_agent } hides { agent_secret, cluster_secret, enrollment_token, current_client_secret }
    v1::EnrollClient { id, name, redirect_uris, trusted_peers } hides { secret }
    v1::CreateEnrollmentTokenResponse { token, shared_address, issuer, ca_cert, agent_image, existing, earlier_tokens } hides { secret }
    v1::ReceiverCredentials {  } hides { username, password, token, routing_key, headers }
    v1::RotateClientSecretRequest { id, keep_seconds } hides { secret }
    v1::SetReceiverRequest { new_secret, replace, reset_credentials, if_version } hides { receiver, secret, credentials }
    v1::SetReceiverResponse { open_incidents } hides { secret }
}
