//! Opens the connections of commands, and words their failures.

use std::io::{self, IsTerminal as _};
use std::net::IpAddr;
use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::net::dial::TlsFailure;
use muster_base::net::dial::{self, DialError, TrustedCertificates};
use muster_base::net::failover::{KnownReplicas, ReplicaCache, ServerChannel, Servers};
use muster_base::net::muster_address::MusterAddress;
use muster_state::rpcs::{self, AuditPolicy};
use muster_views::shell::quote;
use tokio::time::Instant;

use super::connect::{Invocation, Server};
use super::remote::CONNECT_TIMEOUT;
use super::target::Target;
use crate::environment::Environment;
use crate::output::{self, Failure};

/// The additional time of a lookup if the first name server does not respond, see resolv.conf(5).
const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const PROXY_HINT: &str =
    "check that the replicas run, and that the proxy forwards gRPC to them";

/// Whether discovered replica addresses are cached for a context or for an address.
#[derive(Debug)]
pub(crate) enum CacheScope {
    ForContext,
    /// With what a context knows about the group at that address.
    ForAddress(KnownReplicas),
}

/// Connects to a replica that serves, without sending a token.
pub(crate) async fn any_replica(
    invocation: &Invocation,
    given: Vec<Address>,
    roots: TrustedCertificates,
    cache_scope: CacheScope,
    limit: Duration,
) -> Result<Server, DialError> {
    let first = given.first().cloned().ok_or(DialError::NoAddress)?;
    let limit = time_limit(invocation, &first, limit);
    let mut cache = cache(&invocation.environment, &given);
    // A local port may be a tunnel, which has led to another group than the user means today.
    if matches!(cache_scope, CacheScope::ForAddress(_)) && first.is_local() {
        let is_remote = |known: KnownReplicas| !known.addresses().iter().all(Address::is_local);
        cache.take_if(|cache| cache.read().is_some_and(is_remote));
    }

    let known = match cache_scope {
        CacheScope::ForContext => KnownReplicas::default(),
        CacheScope::ForAddress(known) => known,
    };
    let servers =
        Servers { given: given.clone(), roots: roots.clone(), known, cache, ..Servers::default() };
    let (channel, found) = ServerChannel::connect(servers, is_read, limit, retry_printer()).await?;

    let address = if given.contains(&found.address) { found.address.clone() } else { first };
    let mut server = Server::new(invocation, Target { address, roots }, channel);
    server.given = given;
    server.found = Some(found);
    Ok(server)
}

/// Connects to this address only, and sends no request.
pub(super) async fn exactly(invocation: &Invocation, target: Target) -> Result<Server, DialError> {
    let limit = time_limit(invocation, &target.address, CONNECT_TIMEOUT);
    let channel = dial::connect(&target.address, &target.roots, limit, retry_printer()).await?;
    Ok(Server::new(invocation, target, ServerChannel::fixed(channel)))
}

/// The address at which the server answers, or has answered an earlier command. During an outage, that
/// keeps the port of a URL, and the replicas that were learnt there.
pub(super) async fn meant_address(
    typed: &MusterAddress,
    environment: &Environment,
) -> Option<Address> {
    if let Some(address) = typed.answering().await {
        return Some(address.clone());
    }
    remembered_address(typed, environment)
}

fn remembered_address(typed: &MusterAddress, environment: &Environment) -> Option<Address> {
    // The last candidate has pachd's port, which wins if both have answered.
    typed.candidates().into_iter().rfind(|address| known_replicas(environment, address).is_some())
}

/// For an address that is stored: gives an `https` URL the port at which its server answers. Other
/// texts stay as they are.
pub(crate) async fn port_of_url(text: String, environment: &Environment) -> String {
    let url = text.parse().ok().filter(MusterAddress::is_ambiguous);
    let Some(url) = url else { return text };
    if let Some(address) = meant_address(&url, environment).await {
        return address.to_string();
    }
    let address = url.resolve_offline();
    output::write_stderr_line(&format!(
        "warning: no server answers at {text}, so it means {address}; if you mean port 443, add it"
    ));
    address.to_string()
}

/// The audit log records every change, so a call whose success it leaves out is none.
fn is_read(path: &str) -> bool {
    rpcs::find(path).is_some_and(|rpc| rpc.audit == AuditPolicy::Denials)
}

fn cache(environment: &Environment, given: &[Address]) -> Option<ReplicaCache> {
    let in_home = environment.home.as_ref().map(|home| home.join(".cache"));
    let folder = environment.cache_home.clone().or(in_home)?;
    Some(ReplicaCache::new(&folder.join("muster/replicas"), given))
}

/// What an earlier command has learnt at this address; `None` if no Muster has answered there.
pub(crate) fn known_replicas(
    environment: &Environment,
    address: &Address,
) -> Option<KnownReplicas> {
    let known = cache(environment, std::slice::from_ref(address))?.read()?;
    if known.server_id.is_empty() { None } else { Some(known) }
}

fn time_limit(invocation: &Invocation, address: &Address, mut limit: Duration) -> Duration {
    if let Address::Tcp { host, .. } = address
        && host != "localhost"
        && host.parse::<IpAddr>().is_err()
    {
        limit += NAME_SERVER_TIMEOUT;
    }
    match invocation.deadline {
        Some(deadline) => limit.min(deadline.saturating_duration_since(Instant::now())),
        None => limit,
    }
}

/// Prints once, and only to a terminal, why the connection takes long.
fn retry_printer() -> impl Fn(&str) {
    let started = Instant::now();
    let is_printed = std::cell::Cell::new(false);
    move |reason| {
        let takes_long = started.elapsed() >= Duration::from_secs(1);
        if takes_long && !is_printed.replace(true) && io::stderr().is_terminal() {
            output::write_stderr_line(&format!("waiting for the server: {reason}"));
        }
    }
}

/// The failure to connect, for Muster's own commands. `context` is the source of the address.
pub(crate) fn failure(error: &DialError, context: Option<&str>) -> Failure {
    let failure = Failure::new("cannot reach the replica").caused_by(error).no_response();
    match error {
        DialError::TimedOut { reason, .. } if reason == dial::CLOSED_PLAINTEXT => failure.hint(
            "use grpcs:// in the address if the server requires TLS; if the address is that \
                 of a load balancer, also check that the replicas run",
        ),
        DialError::TimedOut { .. } => {
            failure.hint("check the address, or name other replicas with --address A,B,C")
        }
        DialError::OnlyProxy { .. } => failure.hint(PROXY_HINT),
        DialError::Untrusted { kind, .. } => failure.hint(tls_hint(*kind, context)),
        DialError::InvalidOptions { .. } | DialError::NoAddress => failure,
    }
}

pub(super) fn pachctl_failure(error: &DialError, context: Option<&str>) -> Failure {
    let failure = |address: &Address, cause: &str| {
        Failure::pachctl(format!("could not connect to pachd at \"{address}\": {cause}"))
            .no_response()
    };
    match error {
        DialError::TimedOut { address, reason } => failure(address, "context deadline exceeded")
            .hint(format!(
                "check the address and that the server is running; last error: {reason}"
            )),
        DialError::Untrusted { address, kind, reason } => {
            failure(address, reason).next_step(tls_hint(*kind, context))
        }
        DialError::OnlyProxy { address, answer } => {
            failure(address, &answer.to_string()).hint(PROXY_HINT)
        }
        DialError::InvalidOptions { address, reason } => failure(address, reason),
        DialError::NoAddress => Failure::pachctl(error.to_string()),
    }
}

fn tls_hint(kind: TlsFailure, context: Option<&str>) -> String {
    match kind {
        TlsFailure::NoTls => {
            "the server does not seem to use TLS: use grpc:// in the address".to_owned()
        }
        TlsFailure::Expired => {
            "renew the server's certificate, or correct this machine's clock".to_owned()
        }
        TlsFailure::WrongName => {
            "use a host name that the server's certificate contains".to_owned()
        }
        TlsFailure::Other => ca_hint(context),
    }
}

fn ca_hint(context: Option<&str>) -> String {
    let once = "set --ca-cert to the server's CA certificate";
    match context {
        Some(name) => format!(
            "{once}, or store it: muster config update context {} --server-cas FILE",
            quote(name)
        ),
        None => once.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    #[test]
    fn a_url_keeps_its_port_during_an_outage() {
        let home = tempfile::tempdir().unwrap();
        let environment =
            Environment { cache_home: Some(home.path().to_owned()), ..Environment::default() };
        let url = "https://muster.invalid".parse().unwrap();
        assert_eq!(remembered_address(&url, &environment), None);

        let folder = home.path().join("muster/replicas");
        let file = folder.join(hex::encode(Sha256::digest("grpcs://muster.invalid:443")));
        std::fs::create_dir_all(folder).unwrap();
        std::fs::write(file, r#"{"server_id": "1", "addresses": {}}"#).unwrap();
        assert_eq!(
            remembered_address(&url, &environment),
            "grpcs://muster.invalid:443".parse().ok()
        );
    }
}
