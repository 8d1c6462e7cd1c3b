//! Joins without an operator. A new replica derives a one-time join token from the secret that all
//! replicas share; the member that receives it derives the same one and stores it in the group. So
//! the secret is never sent, and a recorded request is useless for another name or address.

use std::net::SocketAddr;
use std::time::Duration;

use aws_lc_rs::hmac;
use muster_actors::context::ServerContext;
use muster_cluster::copies::Admission;
use muster_cluster::group::{Group, MembershipError};
use muster_cluster::members::{JoinDigest, MemberRole};
use muster_cluster::net::Newcomer;
use muster_proto::v1::JoinRequest;
use muster_replica::{Call, Machine};
use tokio::time::Instant;
use tonic::Status;

/// Retries of a request get the same replica ID for this time.
const TOKEN_TTL: Duration = Duration::from_mins(10);

/// The secret of `--auto-join-token-file`.
#[derive(Clone, Debug)]
pub struct AutoJoinKey(hmac::Key);

impl AutoJoinKey {
    pub fn new(secret: &str) -> AutoJoinKey {
        AutoJoinKey(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }

    /// The join token for the name, peer address and nonce of `request`.
    pub fn token(&self, request: &JoinRequest) -> String {
        hex::encode(hmac::sign(&self.0, &signed_part(request)))
    }

    pub(crate) fn authorizes(&self, request: &JoinRequest) -> bool {
        hex::decode(&request.token)
            .is_ok_and(|tag| hmac::verify(&self.0, &signed_part(request), &tag).is_ok())
    }
}

fn signed_part(request: &JoinRequest) -> Vec<u8> {
    let parts = ["muster auto-join", &request.name, &request.peer_address, &request.nonce];
    parts.map(|part| format!("{}:{part}", part.len())).concat().into_bytes()
}

/// Refuses an authorized request while the member of its name responds, or may be restarting.
pub(crate) async fn check_admission(
    server: &ServerContext,
    request: &JoinRequest,
    call: &Call,
) -> Result<(), Status> {
    server.reader.read_linearizable_for(call).await?;
    let group = server.replica.group();
    let is_retry = group
        .record()
        .tokens
        .get(&JoinDigest::new(&request.token))
        .is_some_and(|it| it.used_by.is_some());
    if is_retry {
        return Ok(());
    }

    // A copy announces the peer address of its original, so only its source address locates it.
    let peer = call.origin.context().map_or("", |context| &context.peer);
    let source =
        peer.parse::<SocketAddr>().map_or_else(|_| peer.to_owned(), |it| it.ip().to_string());
    let JoinRequest { name, nonce, .. } = request;
    let newcomer = Newcomer { name, nonce, source: &source };
    match group.judge_newcomer(newcomer, server.config.replace_after).await {
        Admission::Admitted => Ok(()),
        Admission::MemberResponds => Err(Status::unavailable(format!(
            "the member {name} is running: if this process is a copy, stop it; otherwise give it another \
             name, or stop that member and restart this process"
        ))),
        Admission::MemberMayRestart { required_silence } => Err(Status::unavailable(format!(
            "the member {name} may be restarting: it is replaced once it has been unreachable for \
             {} s",
            required_silence.as_secs()
        ))),
    }
}

/// Stores the token of an authorized request, unless this is a retry.
pub(crate) async fn prepare(
    group: &Group<Machine>,
    request: &JoinRequest,
    deadline: Instant,
) -> Result<(), MembershipError> {
    let digest = JoinDigest::new(&request.token);
    group.create_join_token(digest, TOKEN_TTL, deadline).await?;
    // Includes the token now, and so all earlier attempts.
    let record = group.record();
    if record.tokens.get(&digest).is_some_and(|token| token.used_by.is_some()) {
        return Ok(());
    }
    // A name can exist only twice. If the disk is lost again before the replacement is complete, the
    // observer in between has to make room.
    let abandoned = record.members.values().find(|it| {
        it.member.name == request.name && it.role == MemberRole::Observer && it.replaces.is_some()
    });
    match abandoned {
        Some(observer) => group.remove(&[observer.member.id], false, deadline).await,
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_authorizes_only_its_own_request() {
        let key = AutoJoinKey::new("a secret");
        let mut request = JoinRequest {
            name: "a".to_owned(),
            peer_address: "b:1".to_owned(),
            nonce: "n".to_owned(),
            ..JoinRequest::default()
        };
        assert!(!key.authorizes(&request));
        request.token = key.token(&request);
        assert!(key.authorizes(&request));
        assert!(!AutoJoinKey::new("another secret").authorizes(&request));
        for other in [
            JoinRequest { name: "c".to_owned(), ..request.clone() },
            JoinRequest { peer_address: "b:2".to_owned(), ..request.clone() },
            JoinRequest { nonce: "m".to_owned(), ..request.clone() },
            JoinRequest { name: "ab".to_owned(), peer_address: ":1".to_owned(), ..request.clone() },
            JoinRequest { token: "a secret".to_owned(), ..request },
        ] {
            assert!(!key.authorizes(&other), "{other:?}");
        }
    }
}
