//! Middleware for all requests: records metrics, returns the log index of the response, converts
//! panics to statuses, and names unknown methods in the response.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use metrics::{Counter, Histogram};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::{Code, Status};
use tower::{Layer, Service};

use crate::replica::ResponseIndex;

/// The metadata key of the log index at which the response was produced.
const LOG_INDEX: &str = "muster-log-index";

#[derive(Clone)]
pub(crate) struct MetricsLayer {
    methods: Arc<Methods>,
}

/// All methods by path. Other paths are counted as `other`, so that clients cannot create labels.
struct Methods {
    known: BTreeMap<String, Method>,
    other: Method,
}

struct Method {
    service: String,
    name: String,
    /// The metrics of successful requests, cached because nearly all are successful.
    ok_metrics: OnceLock<RequestMetrics>,
}

struct RequestMetrics {
    requests: Counter,
    duration: Histogram,
}

impl Methods {
    fn get(&self, path: &str) -> &Method {
        self.known.get(path).unwrap_or(&self.other)
    }

    /// The message for an unknown path, as in grpc-go.
    fn unimplemented_message(&self, path: &str) -> String {
        let path = path.trim_start_matches('/');
        let (service, method) = path.rsplit_once('/').unwrap_or((path, ""));
        let of_service = format!("/{service}/");
        let mut after = self.known.range(of_service.clone()..);
        if after.next().is_some_and(|(known, _)| known.starts_with(&of_service)) {
            format!("unknown method {method} for service {service}")
        } else {
            format!("unknown service {service}")
        }
    }
}

impl Method {
    fn new(service: &str, name: &str) -> Method {
        Method { service: service.to_owned(), name: name.to_owned(), ok_metrics: OnceLock::new() }
    }

    fn record(&self, code: Code, started: Instant) {
        let seconds = started.elapsed().as_secs_f64();
        if code == Code::Ok {
            self.ok_metrics.get_or_init(|| self.metrics(code)).record(seconds);
        } else {
            self.metrics(code).record(seconds);
        }
    }

    fn metrics(&self, code: Code) -> RequestMetrics {
        let labels = [
            ("service", self.service.clone()),
            ("method", self.name.clone()),
            ("code", format!("{code:?}")),
        ];
        RequestMetrics {
            requests: metrics::counter!("muster_grpc_requests_total", &labels),
            duration: metrics::histogram!("muster_grpc_request_duration_seconds", &labels),
        }
    }
}

impl RequestMetrics {
    fn record(&self, seconds: f64) {
        self.requests.increment(1);
        self.duration.record(seconds);
    }
}

impl MetricsLayer {
    pub(crate) fn new() -> MetricsLayer {
        let mut known = BTreeMap::new();
        for set in [muster_proto::DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET] {
            known.extend(methods(set));
        }
        MetricsLayer { methods: Arc::new(Methods { known, other: Method::new("other", "other") }) }
    }
}

fn methods(descriptors: &[u8]) -> Vec<(String, Method)> {
    let set = FileDescriptorSet::decode(descriptors).unwrap_or_default();
    let mut methods = Vec::new();
    for file in &set.file {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            for method in &service.method {
                let path = format!("/{name}/{}", method.name());
                methods.push((path, Method::new(&name, method.name())));
            }
        }
    }
    methods
}

impl<S> Layer<S> for MetricsLayer {
    type Service = MetricsService<S>;

    fn layer(&self, inner: S) -> MetricsService<S> {
        MetricsService { inner, methods: Arc::clone(&self.methods) }
    }
}

#[derive(Clone)]
pub(crate) struct MetricsService<S> {
    inner: S,
    methods: Arc<Methods>,
}

impl<S> Service<Request<Body>> for MetricsService<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Send,
    S::Future: Send + 'static,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let methods = Arc::clone(&self.methods);
        let path = request.uri().clone();
        let started = Instant::now();
        let place = ResponseIndex::default();
        request.extensions_mut().insert(place.clone());
        let response = AssertUnwindSafe(self.inner.call(request)).catch_unwind();
        Box::pin(async move {
            let mut result = response.await.unwrap_or_else(|_| {
                // The panic hook logs the cause, which the client must not see.
                Ok(Status::internal("internal error: the request handler panicked").into_http())
            });
            if let Ok(response) = &mut result {
                if let Some(index) = place.get() {
                    let mut index = HeaderValue::from(index);
                    // Keeps a value that always changes out of the tables of header compression.
                    index.set_sensitive(true);
                    response.headers_mut().insert(LOG_INDEX, index);
                }
                let code = code(response);
                if code == Code::Unimplemented && !response.headers().contains_key("grpc-message") {
                    *response = Status::unimplemented(methods.unimplemented_message(path.path()))
                        .into_http();
                }
                methods.get(path.path()).record(code, started);
            }
            result
        })
    }
}

/// A failed unary call has its code in the headers, a successful one in the trailers.
fn code(response: &Response<Body>) -> Code {
    let code = response.headers().get("grpc-status").map(HeaderValue::as_bytes);
    code.map_or(Code::Ok, Code::from_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_rpcs_has_exactly_the_methods_of_the_descriptors() {
        let mut rows: Vec<&str> = crate::state::rpcs::RPCS.iter().map(|rpc| rpc.path).collect();
        rows.sort_unstable();
        assert_eq!(MetricsLayer::new().methods.known.keys().collect::<Vec<_>>(), rows);
    }

    #[test]
    fn unknown_methods_and_services_are_named() {
        let methods = MetricsLayer::new().methods;
        for (path, missing) in [
            ("/license_v2.API/Nothing", "unknown method Nothing for service license_v2.API"),
            ("/license.API/Activate", "unknown service license.API"),
            ("/x", "unknown service x"),
        ] {
            assert_eq!(methods.unimplemented_message(path), missing);
        }
    }

    #[tokio::test]
    async fn d83_a_panic_becomes_an_internal_error() {
        let service = tower::service_fn(|_request: Request<Body>| async {
            let broken = true;
            assert!(!broken, "on purpose");
            Ok::<_, std::convert::Infallible>(Response::new(Body::empty()))
        });
        let mut measured = MetricsLayer::new().layer(service);
        let response = measured.call(Request::new(Body::empty())).await.unwrap();
        assert_eq!(response.headers().get("grpc-status").unwrap(), "13");
        let message = response.headers().get("grpc-message").unwrap().to_str().unwrap();
        assert!(!message.contains("purpose") && !message.contains(".rs"), "{message}");
    }
}
