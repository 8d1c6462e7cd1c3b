//! Clients that repeatedly activate and deactivate an enterprise server: license, registration,
//! enterprise, auth, and back.

use bytes::Bytes;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{
    ActivateAuth, ActivateEnterprise, ActivateLicense, AddCluster, Beat, Caller, Command,
    DeactivateAuth, DeactivateEnterprise, License, RemoveLicenseAndClusters,
};
use prost::Message as _;
use prost_types::Timestamp;

use crate::load::commands::{START_SECONDS, digest_of_secret, digest_of_token};

pub(crate) const SERVER_ID: &str = "server";
pub(crate) const CYCLE_STEPS: u64 = 7;
/// The next command of a client that has executed `behind` steps.
pub(crate) fn cycle_command(behind: u64) -> Bytes {
    let kind = match behind % CYCLE_STEPS {
        0 => Kind::ActivateLicense(ActivateLicense {
            license: Some(License {
                activation_code: "code".into(),
                expires: Some(Timestamp { seconds: START_SECONDS + (1 << 20), nanos: 0 }),
                ..License::default()
            }),
        }),
        1 => Kind::AddCluster(AddCluster {
            id: SERVER_ID.into(),
            secret_digest: digest_of_secret(SERVER_ID, 0),
            address: "grpc://localhost:1650".into(),
            ..AddCluster::default()
        }),
        2 => Kind::ActivateEnterprise(ActivateEnterprise {
            license_server: "grpc://localhost:1650".into(),
            beat: Some(Beat {
                id: SERVER_ID.into(),
                secret_digest: digest_of_secret(SERVER_ID, 0),
                version: "2.6.4".into(),
                ..Beat::default()
            }),
        }),
        3 => Kind::ActivateAuth(ActivateAuth {
            root_token_digest: digest_of_token(0),
            ..ActivateAuth::default()
        }),
        4 => Kind::DeactivateAuth(DeactivateAuth {}),
        5 => Kind::DeactivateEnterprise(DeactivateEnterprise {}),
        _ => Kind::RemoveLicenseAndClusters(RemoveLicenseAndClusters {}),
    };
    let caller = Some(Caller { who: Some(Who::TokenDigest(digest_of_token(0))) });
    Command { caller, kind: Some(kind), ..Command::default() }.encode_to_vec().into()
}
