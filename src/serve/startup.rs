//! The startup steps from the configuration to a running group.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use muster_actors::audit_sink::{Sink, SinkOptions};
use muster_api::ApiTls;
use muster_base::license::{TrustRoot, TrustRoots};
use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::{Clock, SystemClock};
use muster_base::secrets::entropy;
use muster_cluster::bootstrap::{
    self, BootstrapOptions, BootstrapSettings, BootstrappedReplica, TokenDigest,
};
use muster_cluster::core::SnapshotPolicy;
use muster_cluster::folder::{self, DataFolder};
use muster_cluster::group::{
    ExclusionHandler, Group, GroupExit, GroupOptions, MembershipTimers, Timers,
};
use muster_cluster::net::PeerTls;
use muster_cluster::offline;
use muster_config::{ApiTlsFiles, Config, ListenAddress};
use muster_identity::connectors::ConnectorOptions;
use muster_identity::oidc_client::RelyingParty;
use muster_replica::Machine;
use muster_text::pem;
use tokio::net::{TcpListener, TcpSocket};

use super::new_group::FirstStart;
use super::{ServeError, auto_join, join};

/// The listen backlog: large enough for a fleet that connects at once. Further clients retry after
/// a second.
const LISTEN_BACKLOG: u32 = 4096;

/// Checks the files that the configuration names and returns all errors. The file of `join-ca` is
/// not checked, as it is only read at the first start.
pub(crate) fn check_files(config: &Config) -> Vec<ServeError> {
    let keys = config.license_keys.iter().filter_map(|path| read_trust_root(path).err());
    let others = [
        load_api_tls(config).err(),
        load_shared_tls(config).err(),
        load_peer_tls(config).err(),
        issuer_roots(config)
            .and_then(|roots| {
                relying_party(config, &roots, config.identity_listen.address, Arc::new(SystemClock))
            })
            .err(),
        check_audit_folder(config).err(),
    ];
    keys.chain(others.into_iter().flatten()).collect()
}

fn check_audit_folder(config: &Config) -> Result<(), ServeError> {
    let Some(path) = &config.audit.file else { return Ok(()) };
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let metadata = fs::metadata(folder.unwrap_or_else(|| Path::new("."))).and_then(|metadata| {
        if metadata.is_dir() { Ok(()) } else { Err(io::ErrorKind::NotADirectory.into()) }
    });
    metadata.map_err(|source| ServeError::Audit { path: path.clone(), source: source.into() })
}

/// Why other replicas would reject this one's certificate. Does not prevent a start, as the
/// certificate can be renewed while the replica runs.
pub(crate) fn check_peer_certificate(config: &Config) -> Option<ServeError> {
    let tls = load_peer_tls(config).ok()??;
    peer_certificate_problem(config, &tls).map(ServeError::PeerCertificate)
}

/// The keys that may sign activation codes.
pub(super) fn trust_roots(config: &Config) -> Result<TrustRoots, ServeError> {
    let roots = config.license_keys.iter().map(|path| read_trust_root(path));
    let mut roots: Vec<TrustRoot> = roots.collect::<Result<_, _>>()?;
    if config.default_license_key {
        roots.push(TrustRoot::pachyderm().map_err(ServeError::BuiltInKey)?);
    }
    if roots.is_empty() {
        tracing::warn!(
            "no license key configured, all activation codes will be rejected: set \
             --license-public-key"
        );
    }
    Ok(TrustRoots::new(roots))
}

fn read_trust_root(path: &Path) -> Result<TrustRoot, ServeError> {
    let text = read_file("license-public-key", path)?;
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    TrustRoot::from_pem(&name, &text)
        .map_err(|source| ServeError::Key { path: path.to_owned(), source })
}

pub(super) fn load_api_tls(config: &Config) -> Result<Option<ApiTls>, ServeError> {
    load_tls(config.api_tls.as_ref(), "tls-cert", "tls-key")
}

pub(super) fn load_shared_tls(config: &Config) -> Result<Option<ApiTls>, ServeError> {
    load_tls(config.shared_tls.as_ref(), "shared-tls-cert", "shared-tls-key")
}

fn load_tls(
    files: Option<&ApiTlsFiles>,
    cert_setting: &'static str,
    key_setting: &'static str,
) -> Result<Option<ApiTls>, ServeError> {
    let Some(files) = files else { return Ok(None) };
    let cert = read_file(cert_setting, &files.cert)?;
    let key = read_file(key_setting, &files.key)?;
    let tls = ApiTls::new(cert.as_bytes(), key.as_bytes()).map_err(|source| {
        ServeError::ApiTls { cert: files.cert.clone(), key: files.key.clone(), source }
    })?;
    Ok(Some(tls))
}

pub(super) fn load_peer_tls(config: &Config) -> Result<Option<PeerTls>, ServeError> {
    let Some(files) = &config.peer_tls else { return Ok(None) };
    Ok(Some(PeerTls::from_pem_files(&files.ca, &files.cert, &files.key)?))
}

fn read_file(setting: &'static str, path: &Path) -> Result<String, ServeError> {
    pem::read(path).map_err(|source| ServeError::File {
        setting,
        path: path.to_owned(),
        source: source.into(),
    })
}

pub(super) fn peer_certificate_problem(config: &Config, tls: &PeerTls) -> Option<String> {
    tls.check(&config.name, Duration::from_micros(SystemClock.now().0)).err()
}

pub(super) fn listen(
    setting: &'static str,
    address: SocketAddr,
) -> Result<TcpListener, ServeError> {
    bind(address).map_err(|source| ServeError::Listen { setting, address, source })
}

pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

/// Opens the audit file, if one is configured.
pub(super) fn audit_sink(config: &Config) -> Result<Option<Sink>, ServeError> {
    let Some(path) = config.audit.file.clone() else { return Ok(None) };
    let options = SinkOptions {
        path: path.clone(),
        bytes_max: config.audit.file_bytes,
        files_max: config.audit.files,
    };
    Sink::open(options).map(Some).map_err(|source| ServeError::Audit { path, source })
}

/// Binds a listener for login pages. If the default port is in use, the replica starts without it:
/// another replica on this machine serves the pages, and heartbeats are more important.
pub(super) fn listen_for_logins(
    setting: &'static str,
    listen_address: ListenAddress,
) -> Result<Option<TcpListener>, ServeError> {
    match listen(setting, listen_address.address) {
        Ok(listener) => Ok(Some(listener)),
        Err(ServeError::Listen { address, source, .. }) if listen_address.is_default => {
            tracing::warn!(
                %address,
                error = %source,
                "cannot listen on this address, so this replica serves no login pages: choose another address with \
                 --{setting}"
            );
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// The OIDC relying party. `own` is the loopback address of this replica's own identity provider.
pub(super) fn relying_party(
    config: &Config,
    roots: &TrustedRoots,
    own: SocketAddr,
    clock: Arc<dyn Clock>,
) -> Result<RelyingParty, ServeError> {
    let own = config.localhost_issuer.clone().unwrap_or_else(|| format!("http://{own}"));
    RelyingParty::new(roots, &own, clock).map_err(ServeError::RelyingParty)
}

/// The options that all connectors share.
pub(super) fn connector_options(
    config: &Config,
    roots: TrustedRoots,
    clock: Arc<dyn Clock>,
) -> ConnectorOptions {
    if config.allow_mock_connectors {
        tracing::warn!(
            "--allow-mock-connectors is set: any user can log in through a mock connector"
        );
    }
    let allow_mocks = config.allow_mock_connectors;
    ConnectorOptions { allow_mocks, roots, clock }
}

/// The certificate authorities for identity providers and LDAP servers.
pub(super) fn issuer_roots(config: &Config) -> Result<TrustedRoots, ServeError> {
    let pem = config
        .issuer_ca
        .as_deref()
        .map(|path| read_ca_certificates("issuer-ca", path))
        .transpose()?;
    TrustedRoots::load(pem.unwrap_or_default().as_bytes()).map_err(ServeError::RelyingParty)
}

/// Reads the certificates of a CA file. A file without certificates is an error, as no server would
/// be trusted.
pub(super) fn read_ca_certificates(
    setting: &'static str,
    path: &Path,
) -> Result<String, ServeError> {
    pem::certificates_as_pem(&read_file(setting, path)?).map_err(|source| ServeError::File {
        setting,
        path: path.to_owned(),
        source,
    })
}

/// Creates and locks the data folder.
pub(super) fn open_folder(config: &Config) -> Result<DataFolder, ServeError> {
    folder::create(&config.data)
        .map_err(|source| ServeError::Data { path: config.data.clone(), source })?;
    offline::discard_unfinished(&config.data)?;
    offline::outdated::resume(&config.data)?;
    Ok(DataFolder::open(&config.data)?)
}

/// Starts or joins the group. Returns immediately if the folder belongs to a group already, or for
/// a group with one replica.
pub(super) async fn start_or_join_group(
    start: &mut FirstStart<'_>,
    folder: &mut DataFolder,
) -> Result<BootstrappedReplica, ServeError> {
    let config = start.config;
    if folder.identity().is_some() && config.restores() {
        tracing::info!("ignoring --restore, the data directory already belongs to a group");
    }
    if let Some(started) = bootstrap::joined(folder) {
        let identity = &started.identity;
        folder.check_identity(identity.group, identity.replica, &config.name)?;
        return Ok(with_current_address(started, config));
    }

    let token = config.bootstrap_token.as_ref().map(|token| TokenDigest::of(token.expose()));
    let mut seeds = configured_peer_addresses(config);
    seeds.entry(config.name.clone()).or_insert_with(|| peer_address(config));
    if let Some(record) = folder.bootstrap_record()
        && config.auto_join.is_some()
    {
        // The list grows with the group, which is no reason for a warning.
        seeds.retain(|name, _| record.names().any(|initial| initial == name));
    }
    if let Some(started) = bootstrap::resume(folder, &config.name, &seeds, token)? {
        return Ok(started);
    }

    if let Some(join_settings) = &config.join {
        return join::join(config, join_settings, folder).await;
    }
    if let Some(options) = &config.auto_join {
        return Box::pin(auto_join::create_or_join(start, options, folder)).await;
    }
    start.create_without_auto_join(folder).await
}

/// The replicas that create a group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InitialMembers {
    /// The members in `--initial-cluster`, or only this replica if that list is empty.
    Configured,
    OnlyThisReplica,
}

pub(super) fn bootstrap_settings(
    config: &Config,
    members: InitialMembers,
) -> Result<BootstrapSettings, ServeError> {
    let token = config.bootstrap_token.as_ref().map_or("", |token| token.expose());
    let is_alone = members == InitialMembers::OnlyThisReplica || config.initial_cluster.is_empty();
    let list: Vec<(String, String)> = if is_alone {
        let address = peer_address_from_settings(config).unwrap_or_else(|| peer_address(config));
        vec![(config.name.clone(), address)]
    } else {
        let pair = |seed: &muster_config::InitialMember| (seed.name.clone(), seed.address.clone());
        config.initial_cluster.iter().map(pair).collect()
    };
    Ok(BootstrapSettings::new(&config.name, &list, TokenDigest::of(token))?)
}

/// Creates an empty group together with the other members of `plan`.
pub(super) async fn bootstrap(
    plan: BootstrapSettings,
    folder: &mut DataFolder,
    listener: &TcpListener,
    tls: Option<PeerTls>,
) -> Result<BootstrappedReplica, ServeError> {
    let options = BootstrapOptions { folder, plan, listener, tls, now: SystemClock.now() };
    Ok(bootstrap::run(options).await?)
}

/// Only needed when replicas are added.
pub(super) fn warn_if_peer_address_is_wildcard(config: &Config) {
    let listens_anywhere = config.peer_listen.ip().is_unspecified();
    if config.initial_cluster.is_empty() && config.peer_address.is_none() && listens_anywhere {
        tracing::warn!(
            peer_listen = %config.peer_listen,
            "peer address is not reachable from other hosts: set --peer-address before \
             adding replicas"
        );
    }
}

/// The peer address of this replica.
pub(super) fn peer_address(config: &Config) -> String {
    config.peer_address.clone().unwrap_or_else(|| config.peer_listen.to_string())
}

/// The peer address from the settings, if any.
fn peer_address_from_settings(config: &Config) -> Option<String> {
    let seed = config.initial_cluster.iter().find(|seed| seed.name == config.name);
    config.peer_address.clone().or_else(|| seed.map(|seed| seed.address.clone()))
}

/// The peer listener's address, unless it is a wildcard address.
fn peer_listener_address(config: &Config) -> Option<String> {
    let is_one = !config.peer_listen.ip().is_unspecified();
    is_one.then(|| config.peer_listen.to_string())
}

/// The current peer address, to update the `recorded` one. A recorded host name is only replaced by
/// an address from the settings.
pub(super) fn current_peer_address(config: &Config, recorded: &str) -> Option<String> {
    let recorded_at = recorded.parse::<SocketAddr>().ok();
    let is_name = !recorded.is_empty() && recorded_at.is_none();
    let is_reachable = !config.peer_listen.ip().is_loopback()
        || recorded_at.is_none_or(|address| address.ip().is_loopback());
    let listening = if is_reachable && !is_name { peer_listener_address(config) } else { None };
    peer_address_from_settings(config).or(listening)
}

fn configured_peer_address(config: &Config) -> Option<String> {
    peer_address_from_settings(config).or_else(|| peer_listener_address(config))
}

/// The configured peer addresses by replica name, including this replica.
fn configured_peer_addresses(config: &Config) -> BTreeMap<String, String> {
    let seeds = config.initial_cluster.iter();
    let mut addresses: BTreeMap<_, _> =
        seeds.map(|seed| (seed.name.clone(), seed.address.clone())).collect();
    addresses.extend(configured_peer_address(config).map(|address| (config.name.clone(), address)));
    addresses
}

/// A replica that was started alone may have a new address, which no peer can report. The folder of
/// a restored one has none, and no replica could join it.
pub(super) fn with_current_address(
    mut started: BootstrappedReplica,
    config: &Config,
) -> BootstrappedReplica {
    let configured = configured_peer_address(config);
    let me = started.identity.replica;
    let own = started.initial_voters.iter_mut().chain(&mut started.members);
    for member in own.filter(|member| member.id == me) {
        match &configured {
            Some(address) => member.address.clone_from(address),
            None if member.address.is_empty() => member.address = peer_address(config),
            None => (),
        }
    }
    started
}

/// Starts the Raft group on this replica.
pub(super) async fn start_group(
    config: &Config,
    folder: DataFolder,
    started: &BootstrappedReplica,
    listener: TcpListener,
    tls: Option<PeerTls>,
    on_excluded: ExclusionHandler,
) -> Result<(Group<Machine>, GroupExit), ServeError> {
    let options = GroupOptions {
        data: folder,
        initial_voters: started.initial_voters.clone(),
        members: started.members.clone(),
        addresses: configured_peer_addresses(config),
        listener,
        tls,
        timers: Timers {
            tick: config.timers.tick,
            election_ticks: config.timers.election_ticks,
            heartbeat_ticks: config.timers.heartbeat_ticks,
        },
        placement: config.placement.clone(),
        snapshot: snapshot_policy(config),
        membership_timers: membership_timers(config),
        defers_upgrade: config.defer_finalization || !config.finalize_after.is_zero(),
        seed: entropy::seed(),
        clock: Arc::new(|| SystemClock.now()),
        on_excluded,
    };
    Ok(Group::start(options).await?)
}

/// The configured timers. The delays after a leader change or a member's return are at most as long
/// as that for an unreachable member.
fn membership_timers(config: &Config) -> MembershipTimers {
    let defaults = MembershipTimers::default();
    MembershipTimers {
        stabilization: config.promote_after,
        replace_after: config.replace_after,
        new_leader_grace: defaults.new_leader_grace.min(config.replace_after),
        reconnect_grace: defaults.reconnect_grace.min(config.replace_after),
        ..defaults
    }
}

/// The configured policy. Never keeps more entries behind a snapshot than trigger the next one.
fn snapshot_policy(config: &Config) -> SnapshotPolicy {
    let defaults = SnapshotPolicy::default();
    SnapshotPolicy {
        every_entries: config.snapshots.entries,
        every_bytes: config.snapshots.bytes,
        keep_entries: defaults.keep_entries.min(config.snapshots.entries),
        keep_bytes: defaults.keep_bytes.min(config.snapshots.bytes),
    }
}
