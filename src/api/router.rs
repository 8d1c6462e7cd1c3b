//! Passes each gRPC request through the middleware to its service. All steps are one future, because
//! a layer for each would cost a heartbeat more than its rules do.

use std::collections::BTreeMap;
use std::future::ready;
use std::panic::AssertUnwindSafe;
use std::time::Instant;

use futures::FutureExt as _;
use muster_actors::context::ServerContext;
use muster_actors::context::local_api::ResponseFuture;
use muster_replica::ResponseIndex;
use muster_state::rpcs::{RPCS, Rpc};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::server::NamedService;
use tower::Service;

use super::middleware::audit::AuditedRequest;
use super::middleware::body::Bodies;
use super::middleware::metadata_size;
use super::middleware::rate_limit::{self, ClientAddress};
use super::middleware::request_metrics::MethodMetrics;
use crate::middleware::{drill, expected_auth};

/// The metadata key of the log index at which the response was produced.
const LOG_INDEX: &str = "muster-log-index";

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

    /// Names what is unknown as grpc-go does.
    async fn call(&self, request: Request<Body>) -> Response<Body> {
        let uri = request.uri().clone();
        let path = uri.path().trim_start_matches('/');
        let (name, method) = path.rsplit_once('/').unwrap_or((path, ""));
        let Some(service) = self.0.get(name) else {
            return Status::unimplemented(format!("unknown service {name}")).into_http();
        };
        let Ok(response) = service(request).await;
        let headers = response.headers();
        if headers.get(Status::GRPC_STATUS).is_some_and(|code| code == "12")
            && !headers.contains_key(Status::GRPC_MESSAGE)
        {
            return Status::unimplemented(format!("unknown method {method} for service {name}"))
                .into_http();
        }
        response
    }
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
        match metadata_size::limit(&mut request) {
            Ok(()) => Box::pin(self.respond(request).map(Ok)),
            Err(status) => Box::pin(ready(Ok(status.into_http()))),
        }
    }

    async fn respond(&self, mut request: Request<Body>) -> Response<Body> {
        let started = Instant::now();
        // Reflection, whose requests are streams, has no row in the table of RPCs.
        let (rpc, metrics) = match self.methods.get(request.uri().path()) {
            Some((rpc, metrics)) => (Some(*rpc), metrics),
            None => (None, &self.other_metrics),
        };
        let index = ResponseIndex::default();
        request.extensions_mut().insert(index.clone());
        let mut response = without_panic(self.audited(rpc, request)).await;
        if let Some(index) = index.get() {
            let mut index = HeaderValue::from(index);
            // Keeps a value that always changes out of the tables of header compression.
            index.set_sensitive(true);
            response.headers_mut().insert(LOG_INDEX, index);
        }
        metrics.record(&response, started);
        response
    }

    async fn audited(
        &self,
        rpc: Option<&'static Rpc>,
        mut request: Request<Body>,
    ) -> Response<Body> {
        let rules = self.server.limits.address_rules();
        let client = ClientAddress(rules.client_address(request.extensions(), request.headers()));
        request.extensions_mut().insert(client);
        let audit = rpc.map(|rpc| AuditedRequest::start(self.server, rpc, client, &mut request));
        let response = self.limited(rpc, client, request).await.unwrap_or_else(Status::into_http);
        if let Some(mut audit) = audit
            && let Some(call) = audit.finish(&response)
        {
            // Boxed, because it is large and rare.
            Box::pin(audit.record(call)).await;
        }
        response
    }

    async fn limited(
        &self,
        rpc: Option<&'static Rpc>,
        client: ClientAddress,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let charge = rate_limit::check(self.server, rpc, client, request.headers())?;
        let received = match rpc {
            Some(rpc) => self.bodies.receive(rpc, &mut request).await,
            None => Ok(()),
        };
        let mut admitted = received.and_then(|()| drill::check(self.server, request.uri().path()));
        if let (Ok(()), Some(rpc)) = (&admitted, rpc) {
            admitted = expected_auth::check(self.server, rpc.path).await;
        }

        let response = match admitted {
            Ok(()) => self.services.call(request).await,
            Err(status) => status.into_http(),
        };
        if let Some(charge) = charge {
            charge.charge_failure(self.server, &response);
        }
        Ok(response)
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
            let response = services.call(Request::post(path).body(Body::empty()).unwrap()).await;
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
