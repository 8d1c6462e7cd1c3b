//! Idempotency cache: responses to requests with a request ID, so that a retry is not executed
//! again.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use muster_log::{Command, Rejection, RejectionKind, Reply, command, reply};
use prost::Message;
use sha2::{Digest as _, Sha256};

use crate::level::Feature;
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{State, limits, rejection};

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
    /// Of the token that the request has created.
    pub(super) token_digest: Option<Digest>,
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

impl State {
    /// After a request for a token: ends the token of an equal request with the same ID, whose
    /// response was lost.
    pub(super) fn replace_earlier_token(&mut self, command: &Command, done: &reply::Kind) {
        if command.request_id.is_empty() || !self.has(Feature::RepeatedTokenRequests) {
            return;
        }
        let Some((key, token)) = split_token_request(command) else { return };
        let cache = &mut self.idempotency_cache;
        let request = IdempotentRequest { key, request_digest: key };
        cache.insert(request, &Reply { kind: Some(done.clone()) }, self.time);
        let cached = cache.by_key.get_mut(&key).map(Arc::make_mut);
        let earlier = cached.and_then(|cached| cached.token_digest.replace(token));
        if let Some(earlier) = earlier.filter(|earlier| *earlier != token) {
            self.auth.tokens.revoke(&earlier, self.index);
            self.management.replace_enrollment_token(&earlier, &token);
        }
    }
}

/// The digests of the request without its generated token, and of that token.
fn split_token_request(command: &Command) -> Option<(Digest, Digest)> {
    let Command { caller, request_id, mut kind, .. } = command.clone();
    let token = match &mut kind {
        Some(command::Kind::IssueRobotToken(issue)) => &mut issue.token_digest,
        Some(command::Kind::CreateEnrollmentToken(create)) => &mut create.token.as_mut()?.digest,
        _ => return None,
    };
    let token = Digest::try_from(std::mem::take(token).as_ref()).ok()?;
    let request = Command { caller, request_id, kind, ..Command::default() };
    Some((Sha256::digest(request.encode_to_vec()).into(), token))
}

fn returns_new_token(command: &Command) -> bool {
    matches!(
        command.kind,
        Some(
            command::Kind::ActivateAuth(_)
                | command::Kind::IssueRobotToken(_)
                | command::Kind::CreateEnrollmentToken(_)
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
            CachedResponse {
                request_digest: named.request_digest,
                reply: reply.clone(),
                at: now,
                token_digest: None,
            },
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
            || oldest.at + limits::CACHED_RESPONSE_AGE_MAX < now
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
