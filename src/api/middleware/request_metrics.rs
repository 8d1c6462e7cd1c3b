//! The number and the duration of the requests of each method.

use std::sync::OnceLock;
use std::time::Instant;

use metrics::{Counter, Histogram};
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Response};
use tonic::{Code, Status};

pub(crate) struct MethodMetrics {
    service: &'static str,
    name: &'static str,
    /// The metrics of successful requests, cached because nearly all are successful.
    ok_metrics: OnceLock<RequestMetrics>,
}

struct RequestMetrics {
    requests: Counter,
    duration: Histogram,
}

impl MethodMetrics {
    /// `path` is `/SERVICE/METHOD`.
    pub(crate) fn new(path: &'static str) -> MethodMetrics {
        let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        MethodMetrics { service, name, ok_metrics: OnceLock::new() }
    }

    pub(crate) fn record(&self, response: &Response<Body>, started: Instant) {
        let code = code(response);
        let seconds = started.elapsed().as_secs_f64();
        if code == Code::Ok {
            self.ok_metrics.get_or_init(|| self.metrics(code)).record(seconds);
        } else {
            self.metrics(code).record(seconds);
        }
    }

    fn metrics(&self, code: Code) -> RequestMetrics {
        let labels = [
            ("service", self.service.to_owned()),
            ("method", self.name.to_owned()),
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

/// A failed unary call has its code in the headers, a successful one in the trailers.
pub(crate) fn code(response: &Response<Body>) -> Code {
    let code = response.headers().get(Status::GRPC_STATUS).map(HeaderValue::as_bytes);
    code.map_or(Code::Ok, Code::from_bytes)
}
