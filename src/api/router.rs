//! Passes each gRPC request through the middleware to its service. All steps are one future, because
//! a layer for each would cost a heartbeat more than its rules do.

use std::collections::BTreeMap;
use std::future::ready;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::time::Instant;

use futures::FutureExt as _;
use muster_actors::context::ServerContext;
use muster_actors::context::local_api::ResponseFuture;
use muster_state::rpcs::{RPCS, Rpc};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderName, HeaderValue, Request, Response};
use tonic::server::NamedService;
use tower::Service;

use super::middleware::audit::AuditedRequest;
use super::middleware::body::Bodies;
use super::middleware::metadata_size;
use super::middleware::rate_limit;
use super::middleware::request_metrics::MethodMetrics;
use crate::middleware::{before_auth, drill, expected_auth, release};

/// The metadata key of the log index at which the response was produced.
const LOG_INDEX: HeaderName = HeaderName::from_static("muster-log-index");

type Handler = Box<dyn Fn(Request<Body>) -> ResponseFuture + Send + Sync>;

/// The gRPC services by their full names.
#[derive(Default)]
pub(super) struct Services(BTreeMap<&'static str, Handler>);

impl Services {
    /// Adds a service that tonic has generated, which is always ready.
    pub(super) fn add_service<S>(mut self, service: S) -> Services
    where
        S: Service<Request<Body>, Future = ResponseFuture> + NamedService,
        S: Clone + Send + Sync + 'static,
    {
        self.0.insert(S::NAME, Box::new(move |request| service.clone().call(request)));
        self
    }

    /// Passes the request to its service. Names an unknown one as grpc-go does.
    fn call(&self, request: Request<Body>) -> ResponseFuture {
        let (name, _) = split_path(request.uri().path());
        match self.0.get(name) {
            Some(service) => service(request),
            None => refuse(Status::unimplemented(format!("unknown service {name}"))),
        }
    }

    /// For a path that has no row in the table of RPCs. Names an unknown method as grpc-go does.
    async fn call_unlisted(&self, request: Request<Body>) -> Response<Body> {
        let uri = request.uri().clone();
        let Ok(response) = self.call(request).await;

        let headers = response.headers();
        let is_unknown = headers.get(Status::GRPC_STATUS).is_some_and(|code| code == "12")
            && !headers.contains_key(Status::GRPC_MESSAGE);
        if !is_unknown {
            return response;
        }
        let (name, method) = split_path(uri.path());
        Status::unimplemented(format!("unknown method {method} for service {name}")).into_http()
    }
}

/// The service and the method.
fn split_path(path: &str) -> (&str, &str) {
    let path = path.trim_start_matches('/');
    path.rsplit_once('/').unwrap_or((path, ""))
}

fn refuse(status: Status) -> ResponseFuture {
    Box::pin(ready(Ok(status.into_http())))
}

pub(super) struct Router {
    server: &'static ServerContext,
    services: Services,
    /// By path.
    methods: BTreeMap<&'static str, (&'static Rpc, MethodMetrics)>,
    /// Of all other paths, so that clients cannot create labels.
    other_metrics: MethodMetrics,
    bodies: Bodies,
}

impl Router {
    /// Lives as long as the process, like `server`.
    pub(super) fn new(server: &'static ServerContext, services: Services) -> &'static Router {
        let methods = RPCS.iter().map(|rpc| (rpc.path, (rpc, MethodMetrics::new(rpc.path))));
        Box::leak(Box::new(Router {
            server,
            services,
            methods: methods.collect(),
            other_metrics: MethodMetrics::new("/other/other"),
            bodies: Bodies::new(server),
        }))
    }

    pub(super) fn call(&'static self, mut request: Request<Body>) -> ResponseFuture {
        if let Err(status) = metadata_size::limit(&mut request) {
            return refuse(status);
        }
        // The steps borrow the request, because a future has room for each copy that it passes on.
        Box::pin(async move { Ok(self.respond(&mut request).await) })
    }

    async fn respond(&self, request: &mut Request<Body>) -> Response<Body> {
        let started = Instant::now();
        let rules = self.server.limits.address_rules();
        let client = rules.client_address(request.extensions(), request.headers());
        drop(rules);

        // Reflection, whose requests are streams, has no row in the table of RPCs.
        let Some((rpc, metrics)) = self.methods.get(request.uri().path()) else {
            // Boxed, because it is large and rare.
            let response = without_panic(Box::pin(self.unlisted(client, request))).await;
            self.other_metrics.record(&response, started);
            return response;
        };

        let response = without_panic(self.audited(rpc, client, request)).await;
        metrics.record(&response, started);
        response
    }

    async fn unlisted(
        &self,
        client: Option<IpAddr>,
        request: &mut Request<Body>,
    ) -> Response<Body> {
        // Without an RPC, no token is checked, so nothing is left to charge.
        match rate_limit::check(self.server, None, client, request.headers()) {
            Ok(_) => self.services.call_unlisted(std::mem::take(request)).await,
            Err(status) => status.into_http(),
        }
    }

    async fn audited(
        &self,
        rpc: &'static Rpc,
        client: Option<IpAddr>,
        request: &mut Request<Body>,
    ) -> Response<Body> {
        let mut audit = AuditedRequest::start(self.server, rpc, client, request);
        let mut response = self.limited(rpc, client, request).await;
        if let Some(index) = audit.origin().response_index() {
            let mut index = HeaderValue::from(index);
            // Keeps a value that always changes out of the tables of header compression.
            index.set_sensitive(true);
            response.headers_mut().insert(LOG_INDEX, index);
        }

        if let Some(call) = audit.finish(&response) {
            // Boxed, because it is large and rare.
            Box::pin(audit.record(call)).await;
        }
        response
    }

    async fn limited(
        &self,
        rpc: &'static Rpc,
        client: Option<IpAddr>,
        request: &mut Request<Body>,
    ) -> Response<Body> {
        let charge = match rate_limit::check(self.server, Some(rpc), client, request.headers()) {
            Ok(charge) => charge,
            Err(status) => return status.into_http(),
        };

        let responding = match self.admit(rpc, client, request).await {
            Ok(()) => self.services.call(std::mem::take(request)),
            Err(status) => refuse(status),
        };
        let Ok(response) = responding.await;
        if let Some(charge) = charge {
            charge.charge_failure(self.server, &response);
        }
        response
    }

    /// Receives the body, and checks that this replica serves the RPC at all.
    async fn admit(
        &self,
        rpc: &Rpc,
        client: Option<IpAddr>,
        request: &mut Request<Body>,
    ) -> Result<(), Status> {
        self.bodies.receive(rpc, request).await?;
        release::check(rpc, request.headers())?;
        drill::check(self.server, rpc.path)?;
        expected_auth::check(self.server, rpc.path).await?;
        before_auth::check(self.server, rpc, client, request.headers()).await
    }
}

/// The panic hook logs the cause, which the client must not see.
fn without_panic(
    response: impl Future<Output = Response<Body>>,
) -> impl Future<Output = Response<Body>> {
    let panicked = |_| Status::internal("internal error: the request handler panicked").into_http();
    AssertUnwindSafe(response).catch_unwind().map(move |response| response.unwrap_or_else(panicked))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    use super::*;
    use crate::services::health::Health;

    #[test]
    fn the_table_of_rpcs_has_exactly_the_methods_of_the_descriptors() {
        let mut paths = Vec::new();
        for set in [muster_proto::DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET] {
            for file in FileDescriptorSet::decode(set).unwrap().file {
                for service in &file.service {
                    let name = format!("{}.{}", file.package(), service.name());
                    paths.extend(service.method.iter().map(|it| format!("/{name}/{}", it.name())));
                }
            }
        }
        let mut rows: Vec<&str> = RPCS.iter().map(|rpc| rpc.path).collect();
        paths.sort_unstable();
        rows.sort_unstable();
        assert_eq!(paths, rows);
    }

    #[tokio::test]
    async fn unknown_methods_and_services_are_named() {
        let services = Services::default().add_service(Health::default().service());
        for (path, missing) in [
            ("/grpc.health.v1.Health/No", "unknown method No for service grpc.health.v1.Health"),
            ("/license.API/Activate", "unknown service license.API"),
            ("/x", "unknown service x"),
        ] {
            let response =
                services.call_unlisted(Request::post(path).body(Body::empty()).unwrap()).await;
            let status = Status::from_header_map(response.headers()).unwrap();
            assert_eq!((status.code(), status.message()), (tonic::Code::Unimplemented, missing));
        }
    }

    #[tokio::test]
    async fn d83_a_panic_becomes_an_internal_error() {
        let response = without_panic(async { panic!("on purpose") }).await;
        assert_eq!(response.headers().get("grpc-status").unwrap(), "13");
        let message = response.headers().get("grpc-message").unwrap().to_str().unwrap();
        assert!(!message.contains("purpose") && !message.contains(".rs"), "{message}");
    }
}
