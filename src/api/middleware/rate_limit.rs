//! Rate limit middleware for all requests.

use std::net::IpAddr;
use std::sync::Arc;

use muster_actors::context::ServerContext;
use muster_base::net::rate_limits::{Limit, display_network};
use muster_state::access::AccessRule;
use muster_state::limits::LOGINS_PER_ADDRESS_MAX;
use muster_state::rpcs::{RateClass, Rpc};
use muster_state::secret::Digest;
use muster_state::{State, secret};
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Response};
use tonic::{Code, Status};

use super::request_metrics;
use crate::caller;

/// A request that may be charged after its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingCharge {
    address: u64,
    /// The digest of a token that this replica does not know.
    unknown_token: Option<Digest>,
    is_login: bool,
}

/// Applies the limits to a request. Returns what may be charged after the response.
pub(crate) fn check(
    server: &ServerContext,
    rpc: Option<&Rpc>,
    client: Option<IpAddr>,
    headers: &HeaderMap,
) -> Result<Option<PendingCharge>, Status> {
    let ServerContext { limits, reader, .. } = server;
    let Some(ip) = client else { return Ok(None) };
    let Some(site) = limits.address_key(ip) else { return Ok(None) };
    let address = limits.key(site);
    let class = rpc.map_or(RateClass::General, |rpc| rpc.rate);

    let is_login = class == RateClass::LoginFinish;
    if is_login {
        limits.check(Limit::FailedLogin, address)?;
    }
    if class == RateClass::LoginStart {
        limits.take(Limit::LoginStart, address)?;
        let network = display_network(ip);
        let unfinished =
            reader.with_local(|state| state.auth().logins().unfinished(&network, state.time()));
        limits.check_unfinished(unfinished, LOGINS_PER_ADDRESS_MAX)?;
    }

    // Open methods do not check tokens: an expired token is harmless there, and a valid one
    // must not make the caller trusted.
    let is_checked = rpc.is_some_and(|rpc| rpc.access != AccessRule::Open)
        && reader.with_local(|state| state.auth().is_on());
    let mut unknown_token = None;
    if is_checked
        && let Some(token) = caller::token(headers)
        && !token.is_empty()
    {
        unknown_token = check_token(server, site, address, secret::token_digest(token))?;
    } else if class == RateClass::Health {
        limits.take(Limit::Health, address)?;
    } else if class != RateClass::Heartbeat {
        limits.take(Limit::Open, address)?;
    }

    let may_be_charged = unknown_token.is_some() || is_login;
    Ok(may_be_charged.then_some(PendingCharge { address, unknown_token, is_login }))
}

/// Applies the limits to a request with a token. Returns the digest if this replica does not know the
/// token. A token that was valid at this `site` before is exempt from the limit on wrong tokens.
fn check_token(
    server: &ServerContext,
    site: u128,
    address: u64,
    digest: Digest,
) -> Result<Option<Digest>, Status> {
    let ServerContext { limits, reader, .. } = server;
    let trust_key = limits.key((Limit::Token.name(), site, digest));
    let was_trusted = limits.trusted().contains(trust_key);
    if !was_trusted {
        limits.check(Limit::Token, address)?;
    }

    let find_subject =
        |state: &State| state.auth().tokens().get(&digest).map(|token| Arc::clone(&token.subject));
    let Some(subject) = reader.with_local(find_subject) else {
        limits.trusted().remove(trust_key);
        limits.take(Limit::Open, address)?;
        return Ok(Some(digest));
    };

    if !was_trusted {
        limits.trusted().insert(trust_key);
    }
    limits.take(Limit::Principal, limits.key(&*subject))?;
    Ok(None)
}

impl PendingCharge {
    /// Charges failed attempts.
    pub(crate) fn charge_failure(self, server: &ServerContext, response: &Response<Body>) {
        // A new token may have been applied after the request arrived.
        let ServerContext { limits, reader, .. } = server;
        let is_unknown =
            |digest| reader.with_local(|state| state.auth().tokens().get(&digest).is_none());
        if self.unknown_token.is_some_and(is_unknown) {
            limits.charge(Limit::Token, self.address);
        }
        if self.is_login && is_failed_login(response) {
            limits.charge(Limit::FailedLogin, self.address);
        }
    }
}

/// Whether a login was checked and rejected.
fn is_failed_login(response: &Response<Body>) -> bool {
    matches!(
        request_metrics::code(response),
        Code::Unknown
            | Code::InvalidArgument
            | Code::NotFound
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::FailedPrecondition
    )
}
