//! Serves heartbeats with Muster's transport, and answers each at once: it has no middleware, no
//! actor and no log. `tests/bench/limit.sh` compares Muster with it.
//!
//! Usage: `muster-instant-server ADDRESS ACTIVATION-CODE`

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use muster_api::{Listener, Versions};
use muster_base::net::connection_limits::Connections;
use muster_pachyderm::enterprise_v2::LicenseRecord;
use muster_pachyderm::license_v2::{HeartbeatRequest, HeartbeatResponse};
use muster_proto_support::server::unary;
use muster_state::rpcs;
use prost_types::Timestamp;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Request, Response};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// More than the benchmark opens.
const CONNECTIONS_MAX: usize = 1000;

#[tokio::main]
async fn main() -> io::Result<()> {
    let mut arguments = env::args().skip(1);
    let (Some(address), Some(activation_code)) = (arguments.next(), arguments.next()) else {
        return Err(io::Error::other("usage: muster-instant-server ADDRESS ACTIVATION-CODE"));
    };
    let expires = Some(Timestamp { seconds: 4_000_000_000, nanos: 0 });
    let license: &'static LicenseRecord =
        Box::leak(Box::new(LicenseRecord { activation_code, expires }));

    let listener = Listener {
        name: "api",
        tcp: TcpListener::bind(address).await?,
        connections: Connections::new("api", CONNECTIONS_MAX, Arc::new(|_| None)),
        tls: None,
        without_tls: None,
        versions: Versions::Http2,
        connection_age: Duration::from_hours(1),
    };
    let never = CancellationToken::new();
    listener.serve(Arc::new(move |request| Box::pin(respond(request, license))), never).await;
    Ok(())
}

async fn respond(
    request: http::Request<Body>,
    license: &LicenseRecord,
) -> Result<http::Response<Body>, Infallible> {
    // The benchmark first registers its clusters.
    if request.uri().path() != rpcs::LICENSE_HEARTBEAT.path {
        let accept = |_: Request<()>| ready(Ok(Response::new(())));
        return Ok(unary(request, accept).await);
    }

    let answer = |_: Request<HeartbeatRequest>| {
        ready(Ok(Response::new(HeartbeatResponse { license: Some(license.clone()) })))
    };
    Ok(unary(request, answer).await)
}
