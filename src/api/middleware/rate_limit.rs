//! Rate limit middleware for all requests.

use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt as _};
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

use crate::api::caller;
use crate::context::ServerContext;
use crate::net::rate_limits::{Limit, display_network};
use crate::state::State;
use crate::state::access::AccessRule;
use crate::state::rpcs::{RateClass, Rpc};
use crate::state::secret::{self, Digest};

/// The client address, as a request extension. `None` if the request did not come over a network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAddress(pub(crate) Option<IpAddr>);

#[derive(Clone, Debug)]
pub(crate) struct RateLimitLayer(pub(crate) &'static ServerContext);

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimitService<S>;

    fn layer(&self, inner: S) -> RateLimitService<S> {
        RateLimitService { inner, layer: self.clone() }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct RateLimitService<S> {
    inner: S,
    layer: RateLimitLayer,
}

/// A request that may be charged after its response.
#[derive(Clone, Copy, Debug)]
struct PendingCharge {
    address: u64,
    /// The digest of a token that this replica does not know.
    unknown_token: Option<Digest>,
    is_login: bool,
}

impl RateLimitLayer {
    /// Applies the limits to a request. Returns what may be charged after the response.
    fn check(
        &self,
        request: &Request<Body>,
        from: IpAddr,
    ) -> Result<Option<PendingCharge>, tonic::Status> {
        let ServerContext { limits, reader, .. } = self.0;
        let Some(site) = limits.address_key(from) else { return Ok(None) };
        let address = limits.key(site);
        // Set by the audit middleware, except for reflection and for methods that do not exist.
        let rpc = request.extensions().get::<&Rpc>();
        let class = rpc.map_or(RateClass::General, |rpc| rpc.rate);
        let signs_in = class == RateClass::LoginFinish;
        if signs_in {
            limits.check(Limit::FailedLogin, address)?;
        }
        if class == RateClass::LoginStart {
            limits.take(Limit::LoginStart, address)?;
            let network = display_network(from);
            let unfinished = reader.with_local(|state| state.auth().logins().unfinished(&network));
            limits.check_unfinished(unfinished)?;
        }
        // Open methods do not check tokens: an expired token is harmless there, and a valid one
        // must not make the caller trusted.
        let is_checked = rpc.is_some_and(|rpc| rpc.access != AccessRule::Open)
            && reader.with_local(|state| state.auth().is_on());
        let token =
            caller::token(request.headers()).filter(|token| is_checked && !token.is_empty());
        let Some(token) = token else {
            if class == RateClass::Health {
                limits.take(Limit::Health, address)?;
            } else if class != RateClass::Heartbeat {
                limits.take(Limit::Open, address)?;
            }
            return Ok(signs_in.then_some(PendingCharge {
                address,
                unknown_token: None,
                is_login: signs_in,
            }));
        };
        let digest = secret::token_digest(token);
        let known = limits.key((Limit::Token.name(), site, digest));
        let was_known = limits.trusted().contains(known);
        if !was_known {
            limits.check(Limit::Token, address)?;
        }
        let subject = |state: &State| {
            state.auth().tokens().get(&digest).map(|token| Arc::clone(&token.subject))
        };
        let unknown_token = if let Some(subject) = reader.with_local(subject) {
            if !was_known {
                limits.trusted().insert(known);
            }
            limits.take(Limit::Principal, limits.key(&*subject))?;
            None
        } else {
            limits.trusted().remove(known);
            limits.take(Limit::Open, address)?;
            Some(digest)
        };
        let matters = unknown_token.is_some() || signs_in;
        Ok(matters.then_some(PendingCharge { address, unknown_token, is_login: signs_in }))
    }

    /// Charges failed attempts.
    fn charge_failure(&self, pending: PendingCharge, response: &Response<Body>) {
        // A new token may have been applied after the request arrived.
        let ServerContext { limits, reader, .. } = self.0;
        let is_stranger =
            |digest| reader.with_local(|state| state.auth().tokens().get(&digest).is_none());
        if pending.unknown_token.is_some_and(is_stranger) {
            limits.charge(Limit::Token, pending.address);
        }
        if pending.is_login && is_failed_login(response) {
            limits.charge(Limit::FailedLogin, pending.address);
        }
    }
}

/// Whether a login was checked and rejected. A failed call has its code in the headers.
fn is_failed_login(response: &Response<Body>) -> bool {
    let code = response
        .headers()
        .get("grpc-status")
        .map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()));
    matches!(
        code,
        Code::Unknown
            | Code::InvalidArgument
            | Code::NotFound
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::FailedPrecondition
    )
}

impl<S> Service<Request<Body>> for RateLimitService<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Send,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let origin = self
            .layer
            .0
            .limits
            .address_rules()
            .client_address(request.extensions(), request.headers());
        request.extensions_mut().insert(ClientAddress(origin));
        let admitted = match origin {
            Some(from) => self.layer.check(&request, from),
            None => Ok(None),
        };
        let pending = match admitted {
            Ok(Some(pending)) => pending,
            Ok(None) => return self.inner.call(request).boxed(),
            Err(refused) => return ready(Ok(refused.into_http())).boxed(),
        };
        let guard = self.layer.clone();
        let response = self.inner.call(request);
        async move {
            let response = response.await;
            if let Ok(response) = &response {
                guard.charge_failure(pending, response);
            }
            response
        }
        .boxed()
    }
}
