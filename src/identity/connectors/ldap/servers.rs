//! The servers of a directory, and failover between them and between the addresses of each one. A
//! server works if the search account can bind: a server that hangs may still accept connections.

use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use muster_base::net::outbound::DnsCache;
use parking_lot::Mutex;
use url::Url;

use super::super::config_object::check_required;
use super::super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::connection::LdapConnection;
use super::settings::LdapSettings;
use super::transport;

/// After this time the next attempt starts, while the earlier ones continue.
const NEXT_ATTEMPT_AFTER: Duration = Duration::from_secs(1);
/// If all others hang, the last server must still be tried within the time of a refresh.
const SERVERS_MAX: usize = 6;

pub(super) struct Servers {
    /// Not empty.
    pub(super) list: Vec<Server>,
    /// Index of the server that is tried first.
    working: AtomicUsize,
}

pub(super) struct Server {
    /// Host name or IP address; IPv6 addresses without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    addresses: DnsCache,
    /// The address that is tried first.
    working: Mutex<Option<IpAddr>>,
}

/// The step at which a server failed.
pub(super) enum Failure {
    Connect(ConnectorError),
    Bind(ConnectorError),
}

impl Failure {
    pub(super) fn error(&self) -> &ConnectorError {
        let (Failure::Connect(error) | Failure::Bind(error)) = self;
        error
    }

    /// Whether the server responded. Its error then says more than a failure to connect.
    pub(super) fn has_response(&self) -> bool {
        !matches!(self.error(), ConnectorError::Unavailable(_))
    }
}

impl Servers {
    pub(super) fn new(
        hosts: &[String],
        default_port: u16,
    ) -> Result<Servers, ConnectorConfigError> {
        check_required("host", &hosts.concat())?;
        if hosts.len() > SERVERS_MAX {
            return Err(invalid_setting(format!("host must have at most {SERVERS_MAX} servers")));
        }
        let list = hosts.iter().map(|host| Server::parse(host, default_port));
        Ok(Servers { list: list.collect::<Result<_, _>>()?, working: AtomicUsize::new(0) })
    }

    fn remember(&self, index: usize) {
        let previous = self.working.swap(index, Ordering::Relaxed);
        if previous != index
            && let (Some(previous), Some(server)) = (self.list.get(previous), self.list.get(index))
        {
            tracing::warn!(
                %previous,
                %server,
                "changed to another LDAP server: run muster idp check-connector for the cause"
            );
        }
    }
}

/// A connection to the first server that works, bound for searches.
pub(super) async fn connect(settings: &LdapSettings) -> Result<LdapConnection, ConnectorError> {
    let servers = &settings.servers;
    let mut attempts = Vec::new();
    for (index, server) in servers.list.iter().enumerate() {
        attempts.push(async move { Ok((index, server.connect(settings).await?)) }.boxed());
    }
    attempts.rotate_left(servers.working.load(Ordering::Relaxed));
    let (index, connection) = first_success(attempts).await.map_err(|it| it.error().clone())?;
    servers.remember(index);
    Ok(connection)
}

impl Server {
    /// Parses `host` or `host:port`.
    fn parse(address: &str, default_port: u16) -> Result<Server, ConnectorConfigError> {
        let url = Url::parse(&format!("ldap://{address}")).ok().filter(|url| {
            let rest = (url.path(), url.query(), url.fragment(), url.username());
            matches!(rest, ("" | "/", None, None, ""))
        });
        let host = url.as_ref().and_then(Url::host_str).filter(|host| !host.is_empty());
        let host = host
            .ok_or_else(|| invalid_setting("host must be HOST or HOST:PORT, or a list of them"))?;
        Ok(Server {
            host: host.trim_start_matches('[').trim_end_matches(']').to_owned(),
            port: url.as_ref().and_then(Url::port).unwrap_or(default_port),
            addresses: DnsCache::default(),
            working: Mutex::default(),
        })
    }

    /// A connection to the first address that works, bound for searches.
    pub(super) async fn connect(&self, settings: &LdapSettings) -> Result<LdapConnection, Failure> {
        // Without a timeout: if a name server does not respond, trying the next one takes seconds.
        let found = self.addresses.resolve(&self.host).await;
        let mut found = found.map_err(|error| Failure::Connect(transport::lookup_error(&error)))?;
        let working = *self.working.lock();
        found.sort_by_key(|address| Some(*address) != working);
        let mut attempts = Vec::new();
        for address in found {
            let attempt = async move {
                let opened = LdapConnection::open(settings, self, address).await;
                let mut connection = opened.map_err(Failure::Connect)?;
                connection.bind_for_search(settings).await.map_err(Failure::Bind)?;
                Ok((address, connection))
            };
            attempts.push(attempt.boxed());
        }
        let (address, connection) = first_success(attempts).await?;
        *self.working.lock() = Some(address);
        Ok(connection)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Server { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Starts the attempts in order, each one when another has failed or is slow.
async fn first_success<T>(attempts: Vec<BoxFuture<'_, Result<T, Failure>>>) -> Result<T, Failure> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failure = Failure::Connect(ConnectorError::Unavailable("the host has no address"));
    loop {
        running.extend(waiting.next());
        match tokio::time::timeout(NEXT_ATTEMPT_AFTER, running.next()).await {
            Ok(Some(Ok(value))) => return Ok(value),
            Ok(Some(Err(next))) if !failure.has_response() => failure = next,
            Ok(Some(Err(_))) | Err(_) => (),
            Ok(None) => return Err(failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the lookup of a numeric address, which sends nothing even if the check fails.
    #[tokio::test]
    async fn link_local_ldap_servers_are_blocked() {
        let server = Server::parse("[fe80::1]:389", 636).unwrap();
        let error = server.addresses.resolve(&server.host).await.unwrap_err();
        let error = transport::lookup_error(&error).to_string();
        assert!(error.contains("blocked"), "{error}");
    }
}
