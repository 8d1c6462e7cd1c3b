//! Connections to the other replicas of a group. A context has one address, but commands must not
//! report that the group is down only because that replica is. So the addresses of the others are
//! cached whenever a command gets the status of the group.

use std::fs;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_base::net::address::Address;
use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_proto::v1::{GroupStatus, Report};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::connect::{Invocation, Server, with_timeout};
use super::remote::{CONNECT_TIMEOUT, request_failure};
use super::target::{Target, target};
use crate::environment::Environment;
use crate::output::{self, Failure};
use crate::pachctl::config::{ConfigFile, ContextKind};
use crate::pachctl::context::Context;

/// For the ID of a server, which needs no quorum.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct CachedReplicas {
    /// The ID of the enterprise server, the same on all its replicas.
    server_id: String,
    /// API addresses by the ID of the replica.
    addresses: std::collections::BTreeMap<String, String>,
}

/// The probable API address of a replica: the host of its peer address. `known` is the address of
/// another replica.
pub fn api_address(report: &Report, known: &Address) -> Option<Address> {
    let port = u16::try_from(report.status.as_ref()?.api_port).ok().filter(|port| *port > 0)?;
    let host = report.peer_address.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let Address::Tcp { host: known_host, secured, .. } = known else { return None };
    // The loopback address of another machine would be this one.
    (!is_local(host) || is_local(known_host)).then(|| Address::Tcp {
        host: host.to_owned(),
        port,
        secured: *secured,
    })
}

fn is_local(host: &str) -> bool {
    host == "localhost"
        || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback() || it.is_unspecified())
}

pub async fn server_id(server: &Server) -> Result<String, Failure> {
    let mut admin = server.admin();
    let request = admin.inspect_cluster(InspectClusterRequest::default());
    let info = server.call(with_timeout(INSPECT_TIMEOUT, request)).await;
    info.map(|info| info.id).map_err(|status| request_failure(server, "no response from", &status))
}

/// Connects to an address that the user has not given. It may belong to another server by now, so
/// it gets the token only if it has the expected ID.
pub async fn connect(
    invocation: &Invocation,
    target: Target,
    expected_id: &str,
    token: &str,
) -> Result<Server, Failure> {
    let mut server =
        Server::open_address(invocation, target, Context::default(), CONNECT_TIMEOUT).await?;
    if server_id(&server).await? != expected_id {
        return Err(Failure::new(format!("{} belongs to another group", server.address)));
    }
    if !token.is_empty() {
        server.set_token(token)?;
    }
    Ok(server)
}

/// Connects to a cached replica of the enterprise context, if any responds.
pub(crate) async fn connect_to_cached(invocation: &Invocation) -> Option<Server> {
    let environment = &invocation.environment;
    let context = ConfigFile::load(environment).ok()?;
    let context = context.select(ContextKind::Enterprise, environment).ok()?;
    let cached = read(&cache_file(environment, &context.context)?)?;
    let own = target(&context, environment).ok()?;
    let others = cached.addresses.values().filter_map(|address| address.parse::<Address>().ok());
    let attempts: Vec<_> = others
        .filter(|address| *address != own.address)
        .map(|address| {
            let target = Target { address, roots: own.roots.clone() };
            Box::pin(connect(invocation, target, &cached.server_id, &context.context.session_token))
        })
        .collect();
    if attempts.is_empty() {
        return None;
    }
    let (mut server, _) = futures::future::select_ok(attempts).await.ok()?;
    output::write_stderr_line(&format!(
        "warning: {} of the context {} does not respond, using {}",
        own.address, context.name, server.address
    ));
    server.context = context.clone();
    Some(server)
}

/// Caches the addresses of the group if `server` is that of a context. The command does not depend
/// on it, so errors are ignored.
pub async fn remember(invocation: &Invocation, server: &Server, group: &GroupStatus) {
    let Some(path) = cache_file(&invocation.environment, &server.context.context) else { return };
    let Ok(server_id) = server_id(server).await else { return };
    let old = read(&path).unwrap_or_default();
    let addresses = group.replicas.iter().filter_map(|report| {
        let current = api_address(report, &server.address).map(|address| address.to_string());
        // A replica that does not respond now may return.
        Some((report.id.clone(), current.or_else(|| old.addresses.get(&report.id).cloned())?))
    });
    let new = CachedReplicas { server_id, addresses: addresses.collect() };
    if new != old {
        drop(write(&path, &new));
    }
}

/// None if the address is not that of a context.
fn cache_file(environment: &Environment, context: &Context) -> Option<PathBuf> {
    if context.pachd_address.is_empty() || environment.pachd_address.is_some() {
        return None;
    }
    let home = || environment.home.as_ref().map(|home| home.join(".cache"));
    let name = hex::encode(Sha256::digest(&context.pachd_address));
    Some(environment.cache_home.clone().or_else(home)?.join("muster/replicas").join(name))
}

fn read(path: &Path) -> Option<CachedReplicas> {
    serde_json::from_str(&muster_text::read(path).ok()?).ok()
}

fn write(path: &Path, replicas: &CachedReplicas) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::NotFound)?;
    fs::create_dir_all(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(&serde_json::to_vec(replicas)?)?;
    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::ReplicaStatus;

    use super::*;

    #[test]
    fn the_api_is_on_the_host_of_the_peer_address() {
        let address = |peer: &str, api_port, known: &str| {
            let status = Some(ReplicaStatus { api_port, ..ReplicaStatus::default() });
            let report = Report { peer_address: peer.to_owned(), status, ..Report::default() };
            api_address(&report, &known.parse().unwrap()).map(|address| address.to_string())
        };
        assert_eq!(address("b.example:9", 5, "grpcs://a:1").unwrap(), "grpcs://b.example:5");
        assert_eq!(address("[::1]:9", 5, "localhost:1").unwrap(), "grpc://[::1]:5");
        assert_eq!(address("127.0.0.1:9", 5, "a.example:1"), None);
        assert_eq!(address("b.example:9", 0, "a.example:1"), None, "an older release");
    }
}
