//! `muster health`: an HTTP probe for images without a shell or an HTTP client.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use clap::{Args, ValueEnum};
use muster_text::escape::escape;
use muster_text::go_duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::output::{self, Failure};

/// The response of a probe is one line, or a few for `/healthz`.
const RESPONSE_BYTES_MAX: u64 = 4096;

/// Check one replica, as a health check of a container. It needs no token. The exit code is 0 if
/// the check succeeds, otherwise 1.
#[derive(Debug, Args)]
pub(crate) struct CheckHealth {
    /// What to check.
    #[arg(value_enum, default_value_t = Probe::Ready)]
    probe: Probe,
    /// The address on which the replica serves its probes. A wildcard address means this host.
    #[arg(
        long,
        env = "MUSTER_OPS_LISTEN",
        value_name = "ADDRESS",
        default_value = "0.0.0.0:31656"
    )]
    ops_listen: SocketAddr,
    /// Time limit for the response.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = go_duration::parse)]
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Probe {
    /// Clients should use the replica.
    Ready,
    /// A restart would not help.
    Live,
    /// The data directory is open.
    Started,
    /// The replica is the leader.
    Leader,
}

impl Probe {
    fn path(self) -> &'static str {
        match self {
            Probe::Ready => "/readyz",
            Probe::Live => "/livez",
            Probe::Started => "/startupz",
            Probe::Leader => "/leaderz",
        }
    }
}

impl CheckHealth {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let address = reachable(self.ops_listen);
        let path = self.probe.path();
        let failed = || Failure::new(format!("the probe {path} of {address} failed"));
        match probe(address, path, self.timeout)
            .await
            .map_err(|error| failed().caused_by(&error))?
        {
            ProbeResult::Passed(body) => output::data(&escape(&body)),
            ProbeResult::Failed(body) => Err(failed().cause(body)),
            ProbeResult::NoReplica => Err(failed()
                .cause("the response is not from a Muster replica")
                .hint("set --ops-listen to the value that muster serve has")),
        }
    }
}

/// With the body of the response.
pub(crate) enum ProbeResult {
    Passed(String),
    Failed(String),
    NoReplica,
}

pub(crate) async fn probe(
    address: SocketAddr,
    path: &str,
    limit: Duration,
) -> io::Result<ProbeResult> {
    let response =
        tokio::time::timeout(limit, get(&address.to_string(), path, RESPONSE_BYTES_MAX)).await??;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    Ok(match head.strip_prefix("HTTP/1.").and_then(|rest| rest.split(' ').nth(1)) {
        Some("200") => ProbeResult::Passed(body.to_owned()),
        Some("503") => ProbeResult::Failed(body.to_owned()),
        _ => ProbeResult::NoReplica,
    })
}

pub(crate) fn reachable(mut address: SocketAddr) -> SocketAddr {
    match address {
        _ if !address.ip().is_unspecified() => (),
        SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    address
}

/// HTTP/1.0, so that the response is not chunked and ends with the connection.
pub(crate) async fn get(address: &str, path: &str, bytes_max: u64) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(bytes_max).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}
