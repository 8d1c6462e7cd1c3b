//! Random commands of the clients. They concern few clusters and tokens, so that commands conflict.

use std::sync::LazyLock;

use bytes::Bytes;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{
    ActivateAuth, ActivateEnterprise, ActivateLicense, AddCluster, Anonymous, Beat, Caller,
    Command, DeactivateAuth, DeleteCluster, DeleteExpiredTokens, ForgetRevokedTokens,
    HeartbeatEnterprise, Internal, IssueRobotToken, License, ModifyRoleBinding, RecordHeartbeats,
    RemoveLicenseAndClusters, Resource, RestoreToken, RevokeToken, RevokeTokensOf, RotateRootToken,
    UpdateCluster,
};
use muster_pachyderm::auth_v2::ResourceType;
use muster_state::secret::{cluster_secret_digest, token_digest};
use prost::Message as _;
use prost_types::Timestamp;

use crate::load::identity_commands;
use crate::random::SeededRng;
use crate::simulation::plan::ClientPlan;

/// Unix time at the start of a simulation, seconds. Clocks differ from it by hours.
pub(crate) const START_SECONDS: i64 = 1_700_000_000;

/// A random command. `request` is the number for its request id, which most commands have.
pub(crate) fn random_command(rng: &mut SeededRng, plan: &ClientPlan, request: u64) -> Bytes {
    let clusters = plan.clusters;
    let id = format!("cluster-{}", rng.below(clusters));
    let kind = match rng.below(100) {
        // Disabled kinds draw nothing, so that older seeds keep their commands.
        _ if plan.identity_permille > 0 && rng.permille(plan.identity_permille) => {
            identity_commands::random_identity_command(rng)
        }
        _ if rng.permille(plan.auth_permille) => match random_auth_command(rng, id) {
            // This command does not contain the cluster id, so the history could not attribute it.
            Kind::HeartbeatEnterprise(_) if plan.record_history => {
                Kind::DeleteExpiredTokens(DeleteExpiredTokens::default())
            }
            kind => kind,
        },
        0..45 => Kind::RecordHeartbeats(random_heartbeats(rng, clusters, id)),
        45..65 => Kind::AddCluster(random_add(rng, id)),
        65..78 => Kind::UpdateCluster(random_update(rng, id)),
        78..90 => Kind::DeleteCluster(DeleteCluster { id }),
        90..99 => Kind::ActivateLicense(random_activation(rng)),
        _ => Kind::RemoveLicenseAndClusters(RemoveLicenseAndClusters {}),
    };

    let named = !matches!(kind, Kind::RecordHeartbeats(_)) && rng.permille(800);
    let request_id = if named { format!("request-{request}") } else { String::new() };
    let caller = (plan.auth_permille > 0).then(|| random_caller(rng, &kind));
    let command = Command { caller, request_id, kind: Some(kind), ..Command::default() };
    command.encode_to_vec().into()
}

/// One of three secrets, so that wrong ones are sent as well.
fn random_secret(rng: &mut SeededRng, id: &str) -> Bytes {
    digest_of_secret(id, rng.below(3))
}

pub(super) fn digest_of_secret(id: &str, number: u64) -> Bytes {
    Bytes::copy_from_slice(&cluster_secret_digest(id, &format!("secret-{number}")))
}

fn random_heartbeats(rng: &mut SeededRng, clusters: u64, id: String) -> RecordHeartbeats {
    let mut ids = vec![id];
    while rng.permille(300) {
        ids.push(format!("cluster-{}", rng.below(clusters)));
    }
    let heartbeat = |id: String| Beat {
        secret_digest: random_secret(rng, &id),
        id,
        version: "2.6.4".into(),
        ..Beat::default()
    };
    RecordHeartbeats { beats: ids.into_iter().map(heartbeat).collect() }
}

fn random_add(rng: &mut SeededRng, id: String) -> AddCluster {
    AddCluster {
        secret_digest: random_secret(rng, &id),
        id,
        address: format!("grpc://10.0.0.{}:30650", rng.below(250)),
        ..AddCluster::default()
    }
}

fn random_update(rng: &mut SeededRng, id: String) -> UpdateCluster {
    let secret_digest = if rng.coin() { random_secret(rng, &id) } else { Bytes::new() };
    UpdateCluster {
        secret_digest,
        id,
        user_address: format!("grpc://pach-{}.example:30650", rng.below(250)),
        ..UpdateCluster::default()
    }
}

fn random_activation(rng: &mut SeededRng) -> ActivateLicense {
    // Some licenses have expired, or expire during the simulation.
    let seconds = if rng.permille(800) { 1 << 20 } else { i64::from(rng.coin()) * 20 };
    let number = rng.below(1000);
    let code = format!("code-{number}");
    // Both encodings exist: groups with a data key encrypt the activation code.
    let sealed = number.is_multiple_of(2);
    let license = License {
        activation_code: if sealed { String::new() } else { code.clone() },
        activation_code_sealed: if sealed { code.into() } else { Bytes::new() },
        expires: Some(Timestamp { seconds: START_SECONDS + seconds, nanos: 0 }),
        max_clusters: rng.permille(200).then_some(3),
        ..License::default()
    };
    ActivateLicense { license: Some(license) }
}

pub(crate) const TOKEN_COUNT: u64 = 6;

/// The digest of token `number`. Token 0 belongs to root, which has no other.
pub(crate) fn digest_of_token(number: u64) -> Bytes {
    /// Cached, because every read needs them.
    static DIGESTS: LazyLock<Vec<Bytes>> = LazyLock::new(|| {
        let digest = |number| Bytes::copy_from_slice(&token_digest(format!("token-{number}")));
        (0..TOKEN_COUNT).map(digest).collect()
    });
    usize::try_from(number).ok().and_then(|number| DIGESTS.get(number)).cloned().unwrap_or_default()
}

fn random_token(rng: &mut SeededRng) -> Bytes {
    digest_of_token(rng.below(TOKEN_COUNT))
}

fn random_caller(rng: &mut SeededRng, kind: &Kind) -> Caller {
    let who = match rng.below(10) {
        // Only the server itself is authorized; some other callers try.
        0..9 if matches!(kind, Kind::ForgetRevokedTokens(_)) => {
            Who::Internal(Internal::AuthServer.into())
        }
        0..6 => Who::TokenDigest(digest_of_token(0)),
        6..9 => Who::TokenDigest(random_token(rng)),
        _ => Who::Anonymous(Anonymous {}),
    };
    Caller { who: Some(who) }
}

/// Commands for license, registration, auth, tokens and roles.
fn random_auth_command(rng: &mut SeededRng, id: String) -> Kind {
    let robot = format!("robot:{}", rng.below(3));
    match rng.below(100) {
        0..12 => {
            let heartbeat = Beat {
                secret_digest: random_secret(rng, &id),
                id,
                version: "2.6.4".into(),
                ..Beat::default()
            };
            let license_server = "grpc://localhost:1650".into();
            Kind::ActivateEnterprise(ActivateEnterprise { license_server, beat: Some(heartbeat) })
        }
        12..15 => Kind::HeartbeatEnterprise(HeartbeatEnterprise::default()),
        15..30 => Kind::ActivateAuth(ActivateAuth {
            root_token_digest: digest_of_token(0),
            ..ActivateAuth::default()
        }),
        30..50 => Kind::IssueRobotToken(IssueRobotToken {
            robot,
            token_digest: random_token(rng),
            ttl_seconds: rng.pick(&[0, 0, 1, 5, 20]).unwrap_or(0),
        }),
        50..62 => {
            // Root's token is revoked rarely, because few commands succeed without it.
            let first = u64::from(!rng.permille(50));
            let token_digest = digest_of_token(rng.between(first, TOKEN_COUNT - 1));
            Kind::RevokeToken(RevokeToken { token_digest })
        }
        62..67 => Kind::RevokeTokensOf(RevokeTokensOf {
            subject: robot,
            at_once: rng.pick(&[0, 1, 1]).unwrap_or(0),
        }),
        67..70 => {
            Kind::DeleteExpiredTokens(DeleteExpiredTokens { max: rng.pick(&[0, 1]).unwrap_or(0) })
        }
        70..73 => {
            Kind::ForgetRevokedTokens(ForgetRevokedTokens { max: rng.pick(&[0, 1]).unwrap_or(0) })
        }
        73..80 => {
            let soon = (u64::try_from(START_SECONDS).unwrap_or(0) + rng.below(40)) * 1_000_000;
            let expires_us = if rng.coin() { 0 } else { soon };
            let token_digest = random_token(rng);
            Kind::RestoreToken(RestoreToken { subject: robot, token_digest, expires_us })
        }
        80..83 => Kind::RotateRootToken(RotateRootToken {
            token_digest: digest_of_token(0),
            at_once: 1,
            ..RotateRootToken::default()
        }),
        83..97 => Kind::ModifyRoleBinding(ModifyRoleBinding {
            resource: Some(Resource { r#type: ResourceType::Cluster.into(), name: String::new() }),
            principal: if rng.permille(200) { "pach:root".into() } else { robot },
            roles: random_roles(rng),
        }),
        _ => Kind::DeactivateAuth(DeactivateAuth {}),
    }
}

fn random_roles(rng: &mut SeededRng) -> Vec<String> {
    let name = rng.pick(&["clusterAdmin", "licenseAdmin", "licenseAdmin", ""]).unwrap_or("");
    if name.is_empty() { Vec::new() } else { vec![name.to_owned()] }
}
