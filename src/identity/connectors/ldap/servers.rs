//! The servers of a directory, and failover between them and between the addresses of each one. A
//! server works if the search account can bind: a server that hangs may still accept connections.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use muster_base::net::outbound::OutboundResolver;
use muster_log::DirectoryServer;
use parking_lot::Mutex;
use tokio::time::Instant;
use url::Url;

use super::super::config_object::check_required;
use super::super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::connection::LdapConnection;
use super::settings::LdapSettings;
use super::transport;

/// After this time the next attempt starts, while the earlier ones continue.
const NEXT_ATTEMPT_AFTER: Duration = Duration::from_secs(1);
/// Logins avoid a first server that has failed for this time. Then one of them tries it again.
const FIRST_SERVER_PAUSE: Duration = Duration::from_secs(30);
/// If all others hang, the last server must still be tried within the time of a refresh.
const SERVERS_MAX: usize = 6;

pub(super) struct Servers {
    /// Not empty.
    pub(super) list: Vec<Server>,
    working: Mutex<Working>,
}

/// The server that has answered last.
#[derive(Clone, Copy)]
struct Working {
    index: usize,
    /// When the first server was last tried.
    first_tried: Instant,
}

pub(super) struct Server {
    /// Host name or IP address; IPv6 addresses without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    addresses: OutboundResolver,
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
        let working = Mutex::new(Working { index: 0, first_tried: Instant::now() });
        Ok(Servers { list: list.collect::<Result<_, _>>()?, working })
    }

    /// The index of the server with which a login starts. The others may lag behind the first one, so
    /// logins return to it.
    fn start_of_login(&self) -> usize {
        let mut working = self.working.lock();
        if working.index != 0 && working.first_tried.elapsed() < FIRST_SERVER_PAUSE {
            return working.index;
        }
        working.first_tried = Instant::now();
        0
    }

    fn remember(&self, index: usize) {
        let previous = std::mem::replace(&mut self.working.lock().index, index);
        if previous != index
            && let (Some(previous), Some(server)) = (self.list.get(previous), self.list.get(index))
        {
            tracing::warn!(
                %previous,
                %server,
                "failed over to another LDAP server: run muster connector check for the cause"
            );
        }
    }
}

/// A connection to a server that works, bound for searches. A person waits for it.
pub(super) async fn connect(
    settings: &LdapSettings,
) -> Result<(DirectoryServer, LdapConnection), ConnectorError> {
    let start = settings.servers.start_of_login();
    connect_from(settings, start).await
}

/// A connection to the earliest server that works, even if finding it takes a few seconds.
pub(super) async fn connect_in_order(
    settings: &LdapSettings,
) -> Result<(DirectoryServer, LdapConnection), ConnectorError> {
    connect_from(settings, 0).await
}

async fn connect_from(
    settings: &LdapSettings,
    start: usize,
) -> Result<(DirectoryServer, LdapConnection), ConnectorError> {
    let servers = &settings.servers;
    let mut attempts = Vec::new();
    for (index, server) in servers.list.iter().enumerate() {
        attempts.push(
            async move { Ok((index, server, server.connect_to_any(settings).await?)) }.boxed(),
        );
    }
    attempts.rotate_left(start);
    let (index, server, reached) =
        first_success(attempts).await.map_err(|it| it.error().clone())?;
    servers.remember(index);

    // A name with several addresses, such as that of a domain, stands for several servers.
    let name = if reached.has_alternatives {
        format!("{server} at {}", reached.address)
    } else {
        server.to_string()
    };
    let is_first = index == 0 && !reached.has_alternatives;
    Ok((DirectoryServer { name, is_first }, reached.connection))
}

struct Reached {
    connection: LdapConnection,
    address: IpAddr,
    /// The host has further addresses of the same IP version.
    has_alternatives: bool,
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
            addresses: OutboundResolver::default(),
            working: Mutex::default(),
        })
    }

    /// A connection to the first address that works, bound for searches.
    pub(super) async fn connect(&self, settings: &LdapSettings) -> Result<LdapConnection, Failure> {
        self.connect_to_any(settings).await.map(|reached| reached.connection)
    }

    async fn connect_to_any(&self, settings: &LdapSettings) -> Result<Reached, Failure> {
        // Without a timeout: if a name server does not respond, trying the next one takes seconds.
        let found = self.addresses.resolve(&self.host).await;
        let mut found = found.map_err(|error| Failure::Connect(transport::lookup_error(&error)))?;
        let working = *self.working.lock();
        found.sort_by_key(|address| Some(*address) != working);
        let mut attempts = Vec::new();
        for address in found.iter().copied() {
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

        let is_alternative =
            |other: &IpAddr| *other != address && other.is_ipv4() == address.is_ipv4();
        Ok(Reached { connection, address, has_alternatives: found.iter().any(is_alternative) })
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
