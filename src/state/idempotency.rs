//! Lets a client repeat a request whose response was lost, by giving it a request ID.
//!
//! - Usually the command is the same again. It gets the cached reply, and is not executed.
//! - A *planned* request would give another command, because the time or the state has changed. So
//!   the server looks its first response up before it plans anything.
//! - A response with a new token cannot be cached, because only the token's digest is stored. Such
//!   a request is executed again, and ends the token of the earlier one.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, Vector};
use muster_log::{Caller, Command, Rejection, RejectionKind, Reply, command, reply};
use prost::Message;
use sha2::{Digest as _, Sha256};

use crate::level::Feature;
use crate::secret::{self, Digest};
use crate::time::LogTime;
use crate::{State, limits, rejection};

/// The newest responses. Rejections are not cached: they changed nothing, so a retry is executed.
#[derive(Clone, Debug, Default)]
pub struct IdempotencyCache {
    by_key: OrdMap<Digest, Arc<CachedResponse>>,
    /// Oldest first.
    order: Vector<Digest>,
    /// The size of all responses to planned requests.
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct CachedResponse {
    pub(super) request_digest: Digest,
    pub(super) reply: Reply,
    /// The encoded response of the API, if the request was planned.
    pub(super) response: Bytes,
    pub(super) at: LogTime,
    /// Of the token that the request has created.
    pub(super) token_digest: Option<Digest>,
}

/// A request with a request ID. `key` is a digest of caller and request ID.
#[derive(Clone, Debug)]
pub(super) struct IdempotentRequest {
    key: Digest,
    request_digest: Digest,
    response: Bytes,
}

impl IdempotentRequest {
    /// None without a request ID, or when the response contains a new token or key: only its digest
    /// is stored, so a retry must create another one.
    pub(super) fn of(command: &Command) -> Result<Option<IdempotentRequest>, Rejection> {
        if command.request_id.is_empty() || returns_new_token(command) {
            return Ok(None);
        }
        limits::check_text("request_id", &command.request_id, limits::REQUEST_ID_BYTES_MAX)?;
        let key = key_of(&command.caller.clone().unwrap_or_default(), &command.request_id);
        let Some(planned) = &command.planned_request else {
            let request_digest = request_digest(command);
            return Ok(Some(IdempotentRequest { key, request_digest, response: Bytes::new() }));
        };

        limits::check_size("response", planned.response.len(), limits::CACHED_RESPONSE_BYTES_MAX)?;
        let request_digest = secret::read("digest", &planned.digest)?;
        // The decoded bytes would keep the whole buffer of the log in memory.
        let response = Bytes::copy_from_slice(&planned.response);
        Ok(Some(IdempotentRequest { key, request_digest, response }))
    }
}

fn key_of(caller: &Caller, request_id: &str) -> Digest {
    let hash = Sha256::new().chain_update(caller.encode_length_delimited_to_vec());
    hash.chain_update(request_id).finalize().into()
}

impl State {
    /// The encoded response to a planned request with this ID and digest, if it was executed.
    pub fn first_response(
        &self,
        caller: &Caller,
        request_id: &str,
        digest: &[u8],
    ) -> Option<Bytes> {
        let cached = self.idempotency_cache.by_key.get(&key_of(caller, request_id))?;
        (cached.request_digest == digest).then(|| cached.response.clone())
    }

    /// After a request for a token: ends the token of an equal request with the same ID, whose
    /// response was lost.
    pub(super) fn replace_earlier_token(&mut self, command: &Command, done: &reply::Kind) {
        if command.request_id.is_empty() || !self.has(Feature::RepeatedTokenRequests) {
            return;
        }
        let Some(request) = TokenRequest::of(command) else { return };
        let token = request.token;
        let earlier = self.idempotency_cache.swap_token(request, done, self.time);
        if let Some(earlier) = earlier.filter(|earlier| *earlier != token) {
            self.auth.tokens.revoke(&earlier, self.index);
            self.management.replace_enrollment_token(&earlier, &token);
        }
    }
}

/// A request whose response contains a generated token.
#[derive(Clone, Copy)]
struct TokenRequest {
    /// The digest of the caller, the request ID, and the request without its token.
    key: Digest,
    token: Digest,
}

impl TokenRequest {
    fn of(command: &Command) -> Option<TokenRequest> {
        let Command { caller, request_id, mut kind, .. } = command.clone();
        let token = match &mut kind {
            Some(command::Kind::IssueRobotToken(issue)) => &mut issue.token_digest,
            Some(command::Kind::CreateEnrollmentToken(create)) => {
                &mut create.token.as_mut()?.digest
            }
            _ => return None,
        };
        let token = Digest::try_from(std::mem::take(token).as_ref()).ok()?;
        let request = Command { caller, request_id, kind, ..Command::default() };
        Some(TokenRequest { key: Sha256::digest(request.encode_to_vec()).into(), token })
    }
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
        request: &IdempotentRequest,
    ) -> Result<Option<&CachedResponse>, Rejection> {
        match self.by_key.get(&request.key) {
            None => Ok(None),
            Some(response) if response.request_digest == request.request_digest => {
                Ok(Some(response))
            }
            Some(_) => Err(rejection::new(RejectionKind::RequestIdTaken)),
        }
    }

    pub(super) fn insert(&mut self, request: IdempotentRequest, reply: &Reply, now: LogTime) {
        self.push(
            request.key,
            CachedResponse {
                request_digest: request.request_digest,
                reply: reply.clone(),
                response: request.response,
                at: now,
                token_digest: None,
            },
        );
        while self.must_evict_oldest(now) {
            if let Some(key) = self.order.pop_front()
                && let Some(evicted) = self.by_key.remove(&key)
            {
                self.bytes -= evicted.response.len();
            }
        }
    }

    /// Records the token of a request, and returns that of its previous execution.
    fn swap_token(
        &mut self,
        request: TokenRequest,
        done: &reply::Kind,
        now: LogTime,
    ) -> Option<Digest> {
        // The key covers the whole request. A repetition keeps the entry of the first execution.
        let key = request.key;
        let entry = IdempotentRequest { key, request_digest: key, response: Bytes::new() };
        self.insert(entry, &Reply { kind: Some(done.clone()) }, now);
        Arc::make_mut(self.by_key.get_mut(&key)?).token_digest.replace(request.token)
    }

    fn must_evict_oldest(&self, now: LogTime) -> bool {
        let Some(oldest) = self.order.front().and_then(|key| self.by_key.get(key)) else {
            return false;
        };
        self.order.len() > limits::CACHED_RESPONSES_MAX
            || self.bytes > limits::CACHED_RESPONSES_BYTES_MAX
            || oldest.at + limits::CACHED_RESPONSE_AGE_MAX < now
    }

    /// Adds the newest response. An existing key keeps its response.
    pub(super) fn push(&mut self, key: Digest, response: CachedResponse) {
        if self.by_key.contains_key(&key) {
            return;
        }
        self.bytes += response.response.len();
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
