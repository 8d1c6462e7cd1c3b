//! The API for the HTTP servers of the same process. Their calls pass the same middleware and
//! services as gRPC calls, so they have the same permissions, limits and audit records.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::transport::server::TcpConnectInfo;
use tonic::{Code, Status};
use tower::Service;

pub type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Responds to requests, which have a [`TcpConnectInfo`] as an extension.
pub type Handler = Arc<dyn Fn(Request<Body>) -> ResponseFuture + Send + Sync>;

#[derive(Clone)]
pub struct LocalApi(pub Handler);

/// The extension of a gRPC request whose address also serves the pages.
#[derive(Clone, Copy)]
pub struct FromSharedPort;

/// A transport for tonic's clients, on behalf of one HTTP client.
#[derive(Clone)]
pub struct LocalChannel {
    api: LocalApi,
    peer: Option<SocketAddr>,
    metadata: HeaderMap,
}

impl LocalApi {
    /// `metadata` is added to each call: the token, and `x-forwarded-for` as `peer` has sent it.
    pub fn channel(&self, peer: Option<SocketAddr>, metadata: HeaderMap) -> LocalChannel {
        LocalChannel { api: self.clone(), peer, metadata }
    }

    /// Responds to a gRPC client of the port that the API shares with the pages.
    pub fn call_from_shared_port(&self, mut request: Request<Body>) -> ResponseFuture {
        request.extensions_mut().insert(FromSharedPort);
        (self.0)(request)
    }
}

impl std::fmt::Debug for LocalApi {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LocalApi")
    }
}

impl std::fmt::Debug for LocalChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LocalChannel")
    }
}

impl Service<Request<Body>> for LocalChannel {
    type Response = Response<Body>;
    /// The status as the service has returned it, so that `status::rejection` finds its cause.
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        request.headers_mut().extend(self.metadata.clone());
        let connection = TcpConnectInfo { local_addr: None, remote_addr: self.peer };
        request.extensions_mut().insert(connection);
        let response = (self.api.0)(request);
        Box::pin(async move {
            let Ok(mut response) = response.await;
            match response.extensions_mut().remove::<Status>() {
                Some(status) if status.code() != Code::Ok => Err(status),
                _ => Ok(response),
            }
        })
    }
}
