//! Composes a replica from all modules, runs it and shuts it down. Its actors, threads and tasks are
//! started here, each with a name and a policy of the [`Supervisor`].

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

use actix_web::dev::{Server, ServerHandle};
use muster_cluster::group::{Group, GroupExit};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::actors::{
    Auditor, AuditorOptions, AuthCommands, AuthOptions, BackupScheduler, FleetCommands,
    FleetMonitor, FleetOptions, GrantCommands, Heartbeats, LicenseServerLink,
    LicenseServerLinkOptions, Notifier, ServerEvents,
};
use crate::api::{
    self, ApiHandles, ApiOptions, ConcurrencyLimits, IdentityFromEnvironment, OwnAddresses,
};
use crate::audit::Sink;
use crate::config::{Config, Settings};
use crate::fleet::gauges::FleetScanner;
use crate::fleet::notifications::NotificationSender;
use crate::identity::connectors::ConnectorOptions;
use crate::identity::login::{SignIn, SignInOptions, SignInParts};
use crate::identity::oidc_client::RelyingParty;
use crate::license::{ActivationCodeCipher, TrustRoots};
use crate::net::client_tls::TrustedRoots;
use crate::net::connection_limits::{self, AddressGroup, Connections, Listeners};
use crate::net::rate_limits::RateLimits;
use crate::replica::{GroupClock, Machine, Proposer, Reader, Replica};
use crate::runtime::actor_thread::ActorThread;
use crate::runtime::clock::{Clock, SystemClock};
use crate::runtime::supervisor::{Supervisor, TaskFailure};
use crate::runtime::telemetry;
use crate::runtime::watchdog::RuntimeWatchdog;
use crate::secrets::entropy::{Entropy, SystemEntropy};
use crate::web::ops::{self, Ops};
use crate::web::{self};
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

/// Runs one replica until a shutdown is requested. Once per process, on a multi-threaded runtime.
/// `config` is the validated form of `settings`.
pub async fn run(
    config: Config,
    settings: Settings,
    reread: SettingsReader,
) -> Result<(), ServeError> {
    let supervisor = Supervisor::default();
    let (log, log_control) = telemetry::start_log(&config.log, supervisor.guard("log-writer"))?;
    let recorder = telemetry::start_metrics()?;
    supervisor.essential("metrics-upkeep", telemetry::maintain_metrics(recorder.clone(), &log));
    tracing::info!(version = env!("CARGO_PKG_VERSION"), name = config.name, "starting");
    for notice in &config.warnings {
        tracing::warn!("{notice}");
    }
    let mut signals = Signals::listen()?;
    let live = Arc::new(LiveSettings::new(&config, settings, log_control));
    let systemd = SystemdNotifier::new();
    if SystemdNotifier::is_expected() {
        supervisor.essential("systemd", systemd.clone().report_regularly());
    }
    // From the start on, as SIGHUP would otherwise terminate the process.
    let hangup = signal(SignalKind::hangup())?;
    let reloading = reload::reload_on_signal(hangup, Arc::clone(&live), reread, systemd.clone());
    supervisor.essential("config-reload", reloading);
    let limits = live.limits.clone();
    let group: AddressGroup =
        Arc::new(move |address| limits.address_rules().connection_group(address));
    let listeners = Listeners::new(connection_limits::raise_file_limit(), &group);
    let watchdog = RuntimeWatchdog::default();
    supervisor.essential("watchdog", watchdog.clone().run());
    let ops = Ops::new(Arc::new(move || recorder.render()), watchdog);
    tokio::select! {
        () = signals.next() => {
            tracing::info!("shutdown requested before the group started");
            systemd.enter(Phase::Stopping);
            Ok(())
        }
        failure = supervisor.failure() => Err(task_failed(failure)),
        started = start_replica(&supervisor, &config, ops, listeners, live, systemd.clone()) => {
            serve(&supervisor, config, started?, signals).await
        }
    }
}

fn task_failed(failure: TaskFailure) -> ServeError {
    tracing::error!(task = failure.0, "task stopped unexpectedly, exiting: report this bug");
    failure.into()
}

/// A replica whose group has started.
struct StartedReplica {
    listeners: Listeners,
    group: Group<Machine>,
    group_end: GroupExit,
    replica: Replica,
    reader: Reader,
    ops_server: ServerHandle,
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
    supervisor: &Supervisor,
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
    let ops_server = start_server(supervisor, "ops", ops_server);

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
        supervisor.clone(),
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
    supervisor: &Supervisor,
    config: Config,
    started: StartedReplica,
    mut signals: Signals,
) -> Result<(), ServeError> {
    let clock: Arc<dyn Clock> = Arc::new(GroupClock::new(started.group.clone()));
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
    let (actors, handles) = start_actors(supervisor, &config, &started, &clock, &entropy).await?;
    let ActorHandles { fleet, auth, auditor, heartbeats, grants } = handles;

    let (events, event_proposer) = ServerEvents::new(started.replica.info().name);
    let audit_sink = started
        .audit_sink
        .map(|sink| {
            let guard = supervisor.guard("audit-file");
            sink.start(started.reader.clone(), Arc::clone(&clock), events.clone(), guard)
        })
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
    let pages = pages.map(|server| start_server(supervisor, "login-pages", server));

    let stop = CancellationToken::new();
    let link_options = license_server_link_options(&config, &clock);
    let license_server_link = LicenseServerLink::new(
        fleet.clone(),
        started.reader.clone(),
        started.replica.clone(),
        link_options,
    );
    let api = ApiHandles {
        fleet: fleet.clone(),
        license_server_link,
        auth: auth.clone(),
        proposer: proposer.clone(),
        sign_in,
        heartbeats: heartbeats.clone(),
        grants,
        auditor: auditor.clone(),
        notifications,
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
    let provider_server = start_server(supervisor, "identity-provider", provider_server);
    let mut jobs = start_jobs(supervisor, &config, &api, &started.live, started.expiry, events);
    let proposing = event_proposer.run(proposer.clone(), started.reader.clone());
    jobs.push(supervisor.essential("server-events", proposing));
    let reloading = started.certificates.run(signal(SignalKind::hangup())?);
    jobs.push(supervisor.essential("certificate-reload", reloading));
    tracing::info!(grpc = %config.grpc_listen, ops = %config.ops_listen, "serving");
    let serving = api::serve(started.api_listener, api, options, stop.clone());
    let api_server = supervisor.essential("api", serving);
    let parts = startup_config::ConfigTargets {
        fleet,
        auth,
        proposer,
        connectors,
        auditor: auditor.clone(),
        reader: started.reader,
        replica: started.replica.clone(),
    };
    let configuring = startup_config::apply_startup_config(config.clone(), parts);
    jobs.push(supervisor.once("startup-config", configuring));

    started.systemd.enter(Phase::Serving(started.replica.clone()));
    let mut group_end = started.group_end;
    let exit = tokio::select! {
        () = signals.next() => Ok(()),
        end = &mut group_end => Err(ServeError::GroupStopped { exit_code: end.exit_code, reason: end.reason }),
        failure = supervisor.failure() => Err(task_failed(failure)),
    };
    started.systemd.enter(Phase::Stopping);
    jobs.iter().for_each(JoinHandle::abort);
    if exit.is_ok() {
        let parts = shutdown::DrainParts {
            replica: started.replica,
            group: started.group,
            auditor,
            api_server,
            stop,
        };
        shutdown::drain(parts, &started.live, &mut signals).await;
    } else {
        // Not ready while the servers stop, which may take seconds.
        started.replica.set_draining();
    }
    let web_servers = [provider_server].into_iter().chain(pages);
    shutdown::stop_servers(web_servers, audit_sink, started.ops_server).await;
    // Not earlier: an actor stops with its last handle, and would be reported instead of a failed API.
    drop((actors, heartbeats));
    exit
}

/// Starts the periodic jobs, and returns their handles for the shutdown.
fn start_jobs(
    supervisor: &Supervisor,
    config: &Config,
    api: &ApiHandles,
    live: &LiveSettings,
    expiry: ExpiryMonitor,
    events: ServerEvents,
) -> Vec<JoinHandle<()>> {
    let ApiHandles { proposer, reader, replica, clock, .. } = api;
    let monitor = FleetMonitor {
        proposer: proposer.clone(),
        reader: reader.clone(),
        replica: replica.clone(),
        clock: Arc::clone(clock),
        grace: live.heartbeat_grace.subscribe(),
    };
    let notifier = Notifier {
        proposer: proposer.clone(),
        reader: reader.clone(),
        replica: replica.clone(),
        clock: Arc::clone(clock),
        sender: api.notifications.clone(),
        supervisor: supervisor.clone(),
    };
    let backups = config.backups.clone().map(|options| BackupScheduler {
        options,
        data_folder: config.data.clone(),
        reader: reader.clone(),
        replica: replica.clone(),
        clock: Arc::clone(clock),
        events: events.clone(),
    });
    let scanner = FleetScanner::new(reader.clone(), Arc::new(SystemClock));
    let expiry = (expiry, reader.clone(), replica.clone(), Arc::clone(clock), events);
    let link = api.license_server_link.clone();
    let mut jobs = vec![
        supervisor.restartable("monitor", monitor, FleetMonitor::run),
        supervisor.restartable("notifier", notifier, Notifier::run),
        supervisor.restartable("fleet-metrics", scanner, FleetScanner::run),
        supervisor.restartable("own-heartbeat", link, LicenseServerLink::send_heartbeats),
        supervisor.restartable("state-freshness", reader.clone(), Reader::confirm_regularly),
        supervisor.restartable("clock-skew", replica.clone(), clock_skew::watch),
        supervisor.restartable("membership-log", replica.clone(), membership_log::watch),
        supervisor.restartable("expiry", expiry, |(expiry, reader, replica, clock, events)| {
            expiry.run(reader, replica, clock, events)
        }),
    ];
    jobs.extend(backups.map(|it| supervisor.restartable("backup", it, BackupScheduler::run)));
    jobs
}

/// Starts an HTTP server as an essential task.
fn start_server(supervisor: &Supervisor, name: &'static str, server: Server) -> ServerHandle {
    let handle = server.handle();
    supervisor.essential(name, async move {
        if let Err(error) = server.await {
            tracing::error!(task = name, %error, "HTTP server failed");
        }
    });
    handle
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
    supervisor: &Supervisor,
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
    let supervisor = supervisor.clone();
    let started_actors = ActorThread::start(supervisor.guard("actor-thread"), move || {
        let guard = supervisor.guard("license");
        let fleet = FleetCommands::start(fleet_options, proposer.clone(), reader.clone(), guard);
        let auditor = Auditor::start(
            auditor_options,
            proposer.clone(),
            reader.clone(),
            replica.clone(),
            supervisor.guard("auditor"),
        );
        let grants = GrantCommands::start(
            grant_options,
            proposer.clone(),
            reader.clone(),
            replica.clone(),
            supervisor.guard("grants"),
        );
        let guard = supervisor.guard("session");
        let auth = AuthCommands::start(auth_options, proposer.clone(), reader, &replica, guard);
        let heartbeats = Heartbeats::start(proposer, supervisor.guard("heartbeat"));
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
