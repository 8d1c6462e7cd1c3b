//! Composes a replica from all modules, runs it and shuts it down.

mod auto_join;
mod certificates;
mod clock_skew;
mod diagnostics;
mod error;
mod expiry;
mod identity_config;
mod identity_provider;
mod join;
mod membership_log;
mod reload;
mod shutdown;
mod startup;
mod startup_config;
mod systemd;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use muster_cluster::group::{Group, GroupExit};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::activation::TrustRoots;
use crate::actors::{
    ActivationCodeCipher, ActorThread, Auditor, AuditorOptions, AuthCommands, AuthOptions,
    FleetCommands, FleetMonitor, FleetOptions, GrantCommands, GroupClock, Heartbeats,
    LicenseServerLink, LicenseServerLinkOptions, Machine, NotificationSender, Notifier, Proposer,
    Reader, Replica, ServerEvents,
};
use crate::api::{
    self, ApiHandles, ApiOptions, ConcurrencyLimits, IdentityFromEnvironment, OwnAddresses,
};
use crate::audit::{Sink, SinkThread};
use crate::backup::BackupScheduler;
use crate::client_tls::TrustedRoots;
use crate::clock::{Clock, SystemClock};
use crate::config::{Config, Settings};
use crate::connection_limits::{self, AddressGroup, Connections, Listeners};
use crate::entropy::{Entropy, SystemEntropy};
use crate::oidc_client::RelyingParty;
use crate::ops::{self, Ops};
use crate::provider::connectors::ConnectorOptions;
use crate::rate_limits::RateLimits;
use crate::sign_in::{SignIn, SignInOptions, SignInParts};
use crate::{telemetry, web};

use certificates::CertificateReloader;
pub use error::ServeError;
use expiry::ExpiryMonitor;
pub use expiry::check_api_certificate;
use reload::LiveSettings;
pub use reload::SettingsReader;
pub use startup::{check_files, check_peer_certificate};
use systemd::{Phase, SystemdNotifier};

/// The loopback listener of this replica's own identity provider, on any free port.
const LOOPBACK_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// The timeout for writing the last lines of the audit file.
const AUDIT_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs one replica until a shutdown is requested. Once per process, on a multi-threaded runtime.
/// `config` is the validated form of `settings`.
pub async fn run(
    config: Config,
    settings: Settings,
    reread: SettingsReader,
) -> Result<(), ServeError> {
    let (log, log_control) = telemetry::start_log(&config.log)?;
    let recorder = telemetry::start_metrics()?;
    tokio::spawn(telemetry::maintain_metrics(recorder.clone(), &log));
    tracing::info!(version = env!("CARGO_PKG_VERSION"), name = config.name, "starting");
    for notice in &config.warnings {
        tracing::warn!("{notice}");
    }
    let mut signals = Signals::listen()?;
    let live = Arc::new(LiveSettings::new(&config, settings, log_control));
    let systemd = SystemdNotifier::start();
    // From the start on, as SIGHUP would otherwise terminate the process.
    let hangup = signal(SignalKind::hangup())?;
    tokio::spawn(reload::reload_on_signal(hangup, Arc::clone(&live), reread, systemd.clone()));
    let limits = live.limits.clone();
    let group: AddressGroup =
        Arc::new(move |address| limits.address_rules().connection_group(address));
    let listeners = Listeners::new(connection_limits::raise_file_limit(), &group);
    let ops = Ops::new(Arc::new(move || recorder.render()), Arc::new(SystemClock));
    tokio::select! {
        () = signals.next() => {
            tracing::info!("shutdown requested before the group started");
            systemd.enter(Phase::Stopping);
            Ok(())
        }
        started = start_replica(&config, ops, listeners, live, systemd.clone()) => serve(config, started?, signals).await,
    }
}

/// A replica whose group has started.
struct StartedReplica {
    listeners: Listeners,
    group: Group<Machine>,
    group_end: GroupExit,
    replica: Replica,
    reader: Reader,
    ops_server: ops::OpsServer,
    api_listener: TcpListener,
    login_listener: Option<TcpListener>,
    provider_listeners: identity_provider::ProviderListeners,
    web_tls: Option<web::WebTls>,
    issuer_roots: TrustedRoots,
    relying_party: Arc<RelyingParty>,
    trust_roots: Arc<TrustRoots>,
    code_cipher: ActivationCodeCipher,
    api_tls: Option<api::ApiTls>,
    certificates: CertificateReloader,
    expiry: ExpiryMonitor,
    audit_sink: Option<Sink>,
    diagnostics: api::DiagnosticsSource,
    live: Arc<LiveSettings>,
    systemd: SystemdNotifier,
}

/// Checks the configuration, opens the data folder and starts or joins the group.
async fn start_replica(
    config: &Config,
    ops: Ops,
    listeners: Listeners,
    live: Arc<LiveSettings>,
    systemd: SystemdNotifier,
) -> Result<StartedReplica, ServeError> {
    let trust_roots = Arc::new(startup::trust_roots(config)?);
    let api_tls = startup::load_api_tls(config)?;
    let web_tls = api_tls.as_ref().filter(|_| !config.plaintext_login);
    let web_tls = web_tls.map(|tls| web::WebTls::new(tls.certificate())).transpose();
    let web_tls = web_tls.map_err(ServeError::WebTls)?;
    let loopback = startup::listen("identity-listen", LOOPBACK_ADDRESS)?;
    let issuer_roots = startup::issuer_roots(config)?;
    let relying_party = startup::relying_party(config, &issuer_roots, loopback.local_addr()?)?;
    let peer_tls = startup::load_peer_tls(config)?;
    let mut expiry = ExpiryMonitor::new(config);
    expiry.check_certificates(&SystemClock);
    if let Some(problem) =
        peer_tls.as_ref().and_then(|tls| startup::peer_certificate_problem(config, tls))
    {
        tracing::error!("{}", ServeError::PeerCertificate(problem));
    }
    let api_listener = startup::listen("grpc-listen", config.grpc_listen)?;
    let peer_listener = startup::listen("peer-listen", config.peer_listen)?;
    let ops_listener = startup::listen("ops-listen", config.ops_listen)?;
    let certificates = CertificateReloader::new(config, api_tls.as_ref(), peer_tls.as_ref());
    let login_listener = startup::listen_for_logins("login-listen", config.login_listen)?;
    let listener = startup::listen_for_logins("identity-listen", config.identity_listen)?;
    let provider_listeners =
        identity_provider::ProviderListeners { listener, loopback, tls: web_tls.clone() };
    let mut folder = startup::open_folder(config)?;
    let audit_sink = startup::audit_sink(config)?;
    let ops_server = ops::serve(ops_listener.into_std()?, ops.clone(), listeners.ops.clone())?;

    systemd.enter(Phase::WaitingForPeers);
    let bootstrapped =
        startup::start_or_join_group(config, &mut folder, &peer_listener, peer_tls.clone()).await?;
    systemd.enter(Phase::Loading);
    let (group, group_end) =
        startup::start_group(config, folder, &bootstrapped, peer_listener, peer_tls).await?;
    let reader = Reader::new(group.clone(), Arc::new(SystemClock), config.max_staleness);
    let code_cipher = ActivationCodeCipher::new(config.data_key.clone());
    let replica = Replica::new(
        group.clone(),
        bootstrapped.identity,
        code_cipher.clone(),
        live.drain_delay.subscribe(),
        api_listener.local_addr()?.port(),
    );
    replica.set_status_response(api::report);
    ops.joined_group(replica.clone(), reader.clone());
    Ok(StartedReplica {
        listeners,
        group,
        group_end,
        replica,
        reader,
        ops_server,
        api_listener,
        login_listener,
        provider_listeners,
        web_tls,
        issuer_roots,
        relying_party: Arc::new(relying_party),
        trust_roots,
        code_cipher,
        api_tls,
        certificates,
        expiry,
        audit_sink,
        diagnostics: diagnostics::source(Arc::clone(&live), ops),
        live,
        systemd,
    })
}

/// Serves requests until a signal arrives or a part of the process fails.
#[expect(clippy::too_many_lines, reason = "connects all parts of the process")]
async fn serve(
    config: Config,
    started: StartedReplica,
    mut signals: Signals,
) -> Result<(), ServeError> {
    let clock: Arc<dyn Clock> = Arc::new(GroupClock::new(started.group.clone()));
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
    let (mut actors, handles) = start_actors(&config, &started, &clock, &entropy).await?;
    let ActorHandles { fleet, auth, auditor, heartbeats, grants } = handles;

    let (events, event_proposer) = ServerEvents::new(started.replica.info().name);
    let audit_sink = started
        .audit_sink
        .map(|sink| sink.start(started.reader.clone(), Arc::clone(&clock), events.clone()))
        .transpose()?;
    let sign_in_parts = SignInParts {
        auth: auth.clone(),
        auditor: auditor.clone(),
        reader: started.reader.clone(),
        replica: started.replica.clone(),
        relying_party: started.relying_party,
        clock: Arc::clone(&clock),
        entropy: Arc::clone(&entropy),
    };
    let sign_in = sign_in(&config, sign_in_parts);
    let proposer = Proposer::new(started.group.clone());
    let notifications = NotificationSender::new(
        &started.issuer_roots,
        config.data_key.clone(),
        Arc::new(SystemClock),
    );
    let notifications = notifications.map_err(ServeError::RelyingParty)?;
    let connectors = startup::connector_options(&config, started.issuer_roots);
    let Listeners { api: connections, login, identity: identity_connections, .. } =
        started.listeners;
    let limits = started.live.limits.clone();
    let options =
        api_options(&config, started.api_tls, connectors.clone(), connections, limits.clone());
    let login_page = |listener: TcpListener| {
        web::serve(listener.into_std()?, started.web_tls, sign_in.clone(), limits.clone(), login)
    };
    let pages = started.login_listener.map(login_page).transpose()?;

    let stop = CancellationToken::new();
    let link_options = license_server_link_options(&config, &clock);
    let license_server_link = LicenseServerLink::new(
        fleet.clone(),
        started.reader.clone(),
        started.replica.clone(),
        link_options,
    );
    // These tasks never return.
    let mut watches = JoinSet::new();
    watches.spawn(license_server_link.clone().send_heartbeats());
    let api = ApiHandles {
        fleet: fleet.clone(),
        license_server_link,
        auth: auth.clone(),
        proposer: proposer.clone(),
        sign_in,
        heartbeats,
        grants,
        auditor: auditor.clone(),
        notifications: notifications.clone(),
        reader: started.reader.clone(),
        replica: started.replica.clone(),
        diagnostics: started.diagnostics,
        clock,
        entropy,
    };
    let provider_parts = identity_provider::ProviderOptions {
        connectors: connectors.clone(),
        limits,
        connections: identity_connections,
    };
    let provider_server = identity_provider::serve_provider(
        &config,
        started.provider_listeners,
        provider_parts,
        &api,
    )?;
    let monitor = FleetMonitor {
        proposer: proposer.clone(),
        reader: started.reader.clone(),
        replica: started.replica.clone(),
        clock: Arc::clone(&api.clock),
        grace: started.live.heartbeat_grace.subscribe(),
    };
    watches.spawn(monitor.run());
    watches.spawn(event_proposer.run(proposer.clone(), started.reader.clone()));
    let notifier = Notifier {
        proposer: proposer.clone(),
        reader: started.reader.clone(),
        replica: started.replica.clone(),
        clock: Arc::clone(&api.clock),
        sender: notifications,
    };
    watches.spawn(notifier.run());
    if let Some(options) = config.backups.clone() {
        let backups = BackupScheduler {
            options,
            data_folder: config.data.clone(),
            reader: started.reader.clone(),
            replica: started.replica.clone(),
            clock: Arc::clone(&api.clock),
            events: events.clone(),
        };
        watches.spawn(backups.run());
    }
    watches.spawn(clock_skew::watch(started.replica.clone()));
    watches.spawn(membership_log::watch(started.replica.clone()));
    watches.spawn(started.expiry.run(
        started.reader.clone(),
        started.replica.clone(),
        Arc::clone(&api.clock),
        events,
    ));
    tracing::info!(grpc = %config.grpc_listen, ops = %config.ops_listen, "serving");
    let serving = api::serve(started.api_listener, api, options, stop.clone());
    let mut api_server = tokio::spawn(serving);
    let mut certificate_task = tokio::spawn(started.certificates.run());
    watches.spawn(started.reader.clone().confirm_regularly());
    let parts = startup_config::ConfigTargets {
        fleet,
        auth,
        proposer,
        connectors,
        auditor: auditor.clone(),
        reader: started.reader,
        replica: started.replica.clone(),
    };
    let config_task = tokio::spawn(startup_config::apply_startup_config(config.clone(), parts));

    started.systemd.enter(Phase::Serving(started.replica.clone()));
    let mut group_end = started.group_end;
    let exit = tokio::select! {
        () = signals.next() => Ok(()),
        end = &mut group_end => Err(ServeError::GroupStopped { exit_code: end.exit_code, reason: end.reason }),
        _ = &mut certificate_task => Err(ServeError::TaskStopped("the certificate watcher")),
        name = actors.exited() => Err(ServeError::TaskStopped(name)),
        _ = &mut api_server => Err(ServeError::TaskStopped("the API server")),
    };
    started.systemd.enter(Phase::Stopping);
    config_task.abort();
    watches.abort_all();
    certificate_task.abort();
    if exit.is_ok() {
        let parts = shutdown::DrainParts {
            replica: started.replica,
            group: started.group,
            auditor,
            api_server,
            stop,
        };
        shutdown::drain(parts, &started.live, &mut signals).await;
    }
    provider_server.stop().await;
    if let Some(pages) = pages {
        pages.stop().await;
    }
    if let Some(audit_sink) = audit_sink {
        stop_audit_sink(audit_sink).await;
    }
    started.ops_server.stop().await;
    drop(actors);
    exit
}

/// Its disk may hang. Missing records are written at the next start.
async fn stop_audit_sink(audit_sink: SinkThread) {
    let stopped = tokio::task::spawn_blocking(move || audit_sink.stop());
    drop(tokio::time::timeout(AUDIT_STOP_TIMEOUT, stopped).await);
}

fn license_server_link_options(
    config: &Config,
    clock: &Arc<dyn Clock>,
) -> LicenseServerLinkOptions {
    LicenseServerLinkOptions {
        version: config.compat_version.to_string(),
        interval: config.own_heartbeat_interval,
        data_key: config.data_key.clone(),
        clock: Arc::clone(clock),
    }
}

fn sign_in(config: &Config, parts: SignInParts) -> SignIn {
    let options = SignInOptions {
        data_key: config.data_key.clone(),
        login_lifetime: config.login_lifetime,
        session_lifetime: config.session_lifetime,
    };
    SignIn::new(parts, options)
}

struct ActorHandles {
    fleet: FleetCommands,
    auth: AuthCommands,
    auditor: Auditor,
    heartbeats: Heartbeats,
    grants: GrantCommands,
}

async fn start_actors(
    config: &Config,
    started: &StartedReplica,
    clock: &Arc<dyn Clock>,
    entropy: &Arc<dyn Entropy>,
) -> Result<(ActorThread, ActorHandles), ServeError> {
    let proposer = Proposer::new(started.group.clone());
    let (reader, replica) = (started.reader.clone(), started.replica.clone());
    let grant_options = identity_provider::grant_options(config, clock, entropy);
    let (clock, entropy) = (Arc::clone(clock), Arc::clone(entropy));
    let auth_options = AuthOptions {
        entropy: Arc::clone(&entropy),
        clock: Arc::clone(&clock),
        sweep_interval: config.token_sweep,
    };
    let auditor_options =
        AuditorOptions { entropy: Arc::clone(&entropy), clock: Arc::clone(&clock) };
    let fleet_options = FleetOptions {
        trust_roots: Arc::clone(&started.trust_roots),
        code_cipher: started.code_cipher.clone(),
        clock,
        entropy,
    };
    let started_actors = ActorThread::start(move |alarms| {
        let fleet = FleetCommands::start(fleet_options, proposer.clone(), reader.clone(), alarms);
        let auditor = Auditor::start(
            auditor_options,
            proposer.clone(),
            reader.clone(),
            replica.clone(),
            alarms,
        );
        let grants = GrantCommands::start(
            grant_options,
            proposer.clone(),
            reader.clone(),
            replica.clone(),
            alarms,
        );
        let auth = AuthCommands::start(auth_options, proposer.clone(), reader, &replica, alarms);
        let heartbeats = Heartbeats::start(proposer, alarms);
        ActorHandles { fleet, auth, auditor, heartbeats, grants }
    });
    Ok(started_actors.await?)
}

fn api_options(
    config: &Config,
    tls: Option<api::ApiTls>,
    connectors: ConnectorOptions,
    connections: Connections,
    limits: RateLimits,
) -> ApiOptions {
    ApiOptions {
        concurrency: ConcurrencyLimits::default(),
        limits,
        request_timeout: config.request_timeout,
        connections,
        connection_age: config.connection_age,
        entropy: Arc::new(SystemEntropy),
        login_lifetime: config.login_lifetime,
        tls,
        version: config.compat_version.clone(),
        own_addresses: OwnAddresses::new(config.grpc_listen.port(), &config.own_addresses),
        auto_join_key: config.auto_join_token.as_ref().map(|it| api::AutoJoinKey::new(it.expose())),
        key_from_environment: config.environment.license_key.is_some(),
        root_token_from_environment: config.environment.root_token.is_some(),
        data_key: config.data_key.clone(),
        connectors,
        identity_from_environment: IdentityFromEnvironment {
            settings: config.environment.identity.settings.is_some(),
            connectors: config.environment.identity.connectors.is_some(),
            uses_tls: config.api_tls.is_some() && !config.plaintext_login,
        },
    }
}

struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl Signals {
    fn listen() -> std::io::Result<Signals> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => (),
            _ = self.interrupt.recv() => (),
        }
    }
}
