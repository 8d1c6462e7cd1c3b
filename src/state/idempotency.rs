//! Idempotency cache: responses to requests with a request ID, so that a retry is not executed
//! again.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use muster_log::{Command, Rejection, RejectionKind, Reply, command};
use prost::Message;
use sha2::{Digest as _, Sha256};

use crate::secret::Digest;
use crate::time::LogTime;
use crate::{limits, rejection};

/// The newest responses. Rejections are not cached: they changed nothing, so a retry is executed.
#[derive(Clone, Debug, Default)]
pub struct IdempotencyCache {
    by_key: OrdMap<Digest, Arc<CachedResponse>>,
    /// Oldest first.
    order: Vector<Digest>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CachedResponse {
    pub(super) request_digest: Digest,
    pub(super) reply: Reply,
    pub(super) at: LogTime,
}

/// A request with a request ID. `key` is a digest of caller and request ID.
#[derive(Clone, Copy, Debug)]
pub(super) struct IdempotentRequest {
    key: Digest,
    request_digest: Digest,
}

impl IdempotentRequest {
    /// None without a request ID, or when the response contains a new token or key: only its digest
    /// is stored, so a retry must create another one.
    pub(super) fn of(command: &Command) -> Result<Option<IdempotentRequest>, Rejection> {
        if command.request_id.is_empty() || returns_new_token(command) {
            return Ok(None);
        }
        limits::check_text("request_id", &command.request_id, limits::REQUEST_ID_BYTES_MAX)?;
        let caller = command.caller.clone().unwrap_or_default();
        let key = Sha256::new()
            .chain_update(caller.encode_length_delimited_to_vec())
            .chain_update(&command.request_id)
            .finalize();
        Ok(Some(IdempotentRequest { key: key.into(), request_digest: request_digest(command) }))
    }
}

fn returns_new_token(command: &Command) -> bool {
    matches!(
        command.kind,
        Some(
            command::Kind::ActivateAuth(_)
                | command::Kind::IssueRobotToken(_)
                | command::Kind::IssueUserToken(_)
                | command::Kind::RotateRootToken(_)
                | command::Kind::PublishSigningKey(_)
        )
    )
}

/// Digest of the request without generated secrets, which differ in each retry.
fn request_digest(command: &Command) -> Digest {
    let mut request = Command { kind: command.kind.clone(), ..Command::default() };
    if let Some(command::Kind::AddCluster(add)) = &mut request.kind
        && add.secret_generated
    {
        add.secret_digest.clear();
    }
    if let Some(command::Kind::CreateClient(create)) = &mut request.kind
        && create.secret_generated
        && let Some(client) = &mut create.client
    {
        client.secret_sealed.clear();
    }
    Sha256::digest(request.encode_to_vec()).into()
}

impl IdempotencyCache {
    /// The cached response. Rejected when the request ID was used for another request.
    pub(super) fn find(
        &self,
        named: IdempotentRequest,
    ) -> Result<Option<&CachedResponse>, Rejection> {
        match self.by_key.get(&named.key) {
            None => Ok(None),
            Some(response) if response.request_digest == named.request_digest => Ok(Some(response)),
            Some(_) => Err(rejection::new(RejectionKind::RequestIdTaken)),
        }
    }

    pub(super) fn insert(&mut self, named: IdempotentRequest, reply: &Reply, now: LogTime) {
        self.push(
            named.key,
            CachedResponse { request_digest: named.request_digest, reply: reply.clone(), at: now },
        );
        while self.must_evict_oldest(now) {
            if let Some(key) = self.order.pop_front() {
                self.by_key.remove(&key);
            }
        }
    }

    fn must_evict_oldest(&self, now: LogTime) -> bool {
        let Some(oldest) = self.order.front().and_then(|key| self.by_key.get(key)) else {
            return false;
        };
        self.order.len() > limits::CACHED_RESPONSES_MAX
            || oldest.at.plus_seconds(limits::CACHED_RESPONSE_SECONDS_MAX) < now
    }

    /// Adds the newest response. An existing key keeps its response.
    pub(super) fn push(&mut self, key: Digest, response: CachedResponse) {
        if self.by_key.contains_key(&key) {
            return;
        }
        self.by_key.insert(key, Arc::new(response));
        self.order.push_back(key);
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    /// Oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Digest, &CachedResponse)> {
        self.order.iter().filter_map(|key| Some((key, self.by_key.get(key)?.as_ref())))
    }

    pub(super) fn is_consistent(&self) -> bool {
        self.order.len() == self.by_key.len() && self.iter().count() == self.order.len()
    }
}
