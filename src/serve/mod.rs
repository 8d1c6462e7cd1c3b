//! Composes a replica from all modules, runs it and shuts it down. Its actors, threads and tasks are
//! started here, each with a name and a policy of the [`Supervisor`].

mod abandoned_learners;
mod auto_join;
mod certificates;
mod check_values;
mod clock_skew;
pub(crate) mod command;
mod diagnostics;
mod drill;
mod error;
mod expiry;
mod floor;
mod join;
mod listeners;
mod login_clock;
mod membership_log;
mod new_group;
mod outdated_data;
mod own_name;
mod reload;
mod resources;
mod restore;
mod reused_volume;
mod revision;
mod shared_port;
mod shutdown;
mod startup;
mod startup_config;
mod systemd;
mod validity;

use std::sync::Arc;

use actix_web::dev::{Server, ServerHandle};
use futures::future::LocalBoxFuture;
use muster_actors::audit::{AuditActor, Auditor};
use muster_actors::audit_sink::{Sink, SinkThread};
use muster_actors::backup::BackupActor;
use muster_actors::context::ServerContext;
use muster_actors::context::connector_states::ConnectorStates;
use muster_actors::context::console_sessions::LocalSessions;
use muster_actors::context::mailbox::Mailbox;
use muster_actors::directory::DirectoryActor;
use muster_actors::directory::reported::ReportedCache;
use muster_actors::heartbeat::HeartbeatActor;
use muster_actors::identity::IdentityActor;
use muster_actors::license::LicenseActor;
use muster_actors::management::ManagementActor;
use muster_actors::monitor::MonitorActor;
use muster_actors::notifier::NotifierActor;
use muster_actors::session::SessionActor;
use muster_base::license::TrustRoots;
use muster_base::net::connection_limits;
use muster_base::net::connection_limits::{AddressGroup, Listeners};
use muster_base::runtime::supervisor::Policy::{Essential, Restartable};
use muster_base::runtime::supervisor::{Supervisor, TaskFailure};
use muster_base::runtime::telemetry;
use muster_base::runtime::watchdog::RuntimeWatchdog;
use muster_cluster::group::{ExclusionHandler, Group, GroupExit};
use muster_cluster::net::Exclusion;
use muster_config::{Config, Settings};
use muster_monitoring::gauges;
use muster_monitoring::gauges::FleetScanner;
use muster_replica::health::Check;
use muster_replica::{ActivationCodeCipher, Machine, Node, Reader, Replica};
use muster_web::ops;
use muster_web::ops::Ops;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub(crate) use self::error::ServeError;
pub(crate) use self::expiry::check_api_certificate;
use self::new_group::FirstStart;
use self::reload::LiveSettings;
pub(crate) use self::reload::SettingsReader;
use self::resources::{Endpoints, Resources};
use self::reused_volume::PodVolume;
pub(crate) use self::startup::{check_files, check_peer_certificate};
use self::startup_config::StartupConfig;
use self::systemd::{Phase, SystemdNotifier};

/// Runs one replica until a shutdown is requested. Once per process, on a multi-threaded runtime.
/// `config` is the validated form of `settings`.
///
/// The future is boxed, so that the server is compiled and optimized with this crate, not the
/// caller's.
pub(crate) fn run(
    config: Config,
    settings: Settings,
    reread: SettingsReader,
) -> LocalBoxFuture<'static, Result<(), ServeError>> {
    Box::pin(run_until_shutdown(config, settings, reread))
}

async fn run_until_shutdown(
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
    // The handler is installed this early, because SIGHUP would otherwise terminate the process.
    let hangup = signal(SignalKind::hangup())?;
    let reloading = reload::reload_on_signal(hangup, Arc::clone(&live), reread, systemd.clone());
    supervisor.essential("config-reload", reloading);

    let limits = live.limits.clone();
    let group: AddressGroup =
        Arc::new(move |address| limits.address_rules().connection_group(address));
    let listeners = Listeners::new(connection_limits::raise_file_limit(), &group);
    let watchdog = RuntimeWatchdog::default();
    supervisor.essential("watchdog", watchdog.clone().run());
    let ops = Ops::new(Arc::new(move || recorder.render() + &gauges::render()), watchdog);

    let mut running = tokio::select! {
        () = signals.next() => {
            tracing::info!("shutdown requested before the group started");
            systemd.enter(Phase::Stopping);
            return Ok(());
        }
        failure = supervisor.failure() => return Err(task_failed(failure)),
        running = start(&supervisor, config, ops, listeners, live, &systemd) => running?,
    };

    systemd.enter(Phase::Serving(running.server.replica.clone()));
    let exit = tokio::select! {
        () = signals.next() => Ok(()),
        end = &mut running.group_end => {
            Err(ServeError::GroupStopped { exit_code: end.exit_code, reason: end.reason })
        }
        failure = supervisor.failure() => Err(task_failed(failure)),
    };

    systemd.enter(Phase::Stopping);
    running.server.stopping.cancel();
    running.tasks.iter().for_each(JoinHandle::abort);
    if exit.is_ok() {
        shutdown::drain(&mut running, &mut signals).await;
    } else {
        // Not ready while the servers stop, which may take seconds.
        running.server.replica.set_draining();
    }
    shutdown::stop_servers(running).await;
    exit
}

fn task_failed(failure: TaskFailure) -> ServeError {
    tracing::error!(task = failure.0, "task stopped unexpectedly, exiting: report this bug");
    failure.into()
}

/// What the shutdown has to stop.
struct Running {
    server: &'static ServerContext,
    live: Arc<LiveSettings>,
    group_end: GroupExit,
    tasks: Vec<JoinHandle<()>>,
    servers: listeners::Servers,
    audit_sink: Option<SinkThread>,
    ops_server: ServerHandle,
}

/// Starts or joins the group, and then starts the actors, servers and tasks.
async fn start(
    supervisor: &Supervisor,
    config: Config,
    ops: Ops,
    listeners: Listeners,
    live: Arc<LiveSettings>,
    systemd: &SystemdNotifier,
) -> Result<Running, ServeError> {
    let (resources, endpoints) = Resources::open(&config)?;
    let Endpoints { clients, peer, peer_tls, .. } = endpoints;
    let mut folder = startup::open_folder(&config)?;
    drill::check_and_mark(&config, &folder)?;
    let audit_sink = startup::audit_sink(&config)?;
    let ops_server = ops::serve(endpoints.ops.into_std()?, ops.clone(), listeners.ops.clone())?;
    let ops_server = start_server(supervisor, "ops", ops_server);

    systemd.enter(Phase::WaitingForPeers(ops.clone()));
    let mut first = FirstStart::new(&config, &peer, peer_tls.clone(), &ops);
    let joined = Box::pin(startup::start_or_join_group(&mut first, &mut folder)).await?;
    systemd.enter(Phase::Loading);
    let (on_excluded, exclusion) = report_exclusion(ops.clone(), systemd.clone());
    let readmission =
        Box::pin(outdated_data::admission(&config, first.empty_replica().ok(), exclusion));
    let starting =
        Box::pin(startup::start_group(&config, folder, &joined, peer, peer_tls, on_excluded));
    let (group, mut group_end) = tokio::select! {
        started = starting => started?,
        admission = readmission => {
            outdated_data::replace(&config, &admission?)?;
            return Err(ServeError::NewIdentity);
        }
    };

    wait_for_floor(&group, &mut group_end, &ops, systemd).await?;

    let clients = clients.open(&config)?;
    let reader = Reader::new(group.clone(), config.max_staleness);
    let cipher = ActivationCodeCipher::new(config.data_key.clone());
    let port = clients.api.local_addr()?.port();
    let drain_delay = live.drain_delay.subscribe();
    let replica =
        Replica::new(group, joined.identity, cipher, drain_delay, port, supervisor.clone());
    replica.report(Check::Drill, config.drill.then(drill::notice));
    let settings = live.active().settings().clone();
    if let Some(expected) = startup_config::expected_auth(&config, &settings) {
        replica.expect_auth(expected);
    }
    resources.expiry.report(&replica);
    resources.login_clock.follow(replica.clone());
    replica.set_node(Node {
        name: config.node.clone().unwrap_or_default(),
        is_pod: config.pod_uid.is_some(),
        pod_revision: config.pod_revision.clone().unwrap_or_default(),
    });
    if !config.defer_finalization {
        replica.set_finalization_delay(config.finalize_after);
    }
    replica.set_status_response(muster_api::report);
    ops.joined_group(replica.clone(), reader.clone());

    let login_address = clients.login.as_ref().map(TcpListener::local_addr).transpose()?;
    let server: &'static ServerContext = Box::leak(Box::new(ServerContext {
        license: Mailbox::default(),
        session: Mailbox::default(),
        heartbeat: Mailbox::default(),
        identity: Mailbox::default(),
        auditor: Auditor::new(reader.clone()),
        monitor: Mailbox::default(),
        directory: Mailbox::default(),
        management: Mailbox::default(),
        notifier: Mailbox::default(),
        backup: Mailbox::default(),
        config,
        heartbeat_grace: live.heartbeat_grace.subscribe(),
        shared_settings: live.shared.subscribe(),
        replica,
        reader,
        limits: live.limits.clone(),
        connector_states: ConnectorStates::new(resources.connectors.clone()),
        reported: ReportedCache::default(),
        connectors: resources.connectors,
        local_sessions: LocalSessions::default(),
        login_port: login_address.map(|address| address.port()),
        relying_party: resources.relying_party,
        notifications: resources.notifications,
        supervisor: supervisor.clone(),
        management_revision: watch::Sender::default(),
        stopping: CancellationToken::new(),
    }));
    start_actors(server, resources.trust_roots.clone()).await?;

    let audit_sink = start_audit_sink(server, audit_sink)?;

    let Config { grpc_listen, ops_listen, shared_listen, .. } = server.config;
    let shared = shared_listen.map(tracing::field::display);
    tracing::info!(grpc = %grpc_listen, ops = %ops_listen, shared, "serving");
    let diagnostics = diagnostics::source(Arc::clone(&live), ops);
    let servers = listeners::serve(server, clients, &listeners, diagnostics)?;

    let certificates = resources.certificates.run(signal(SignalKind::hangup())?);
    let startup_config =
        StartupConfig::new(server, resources.trust_roots, settings, live.shared.clone());
    let mut tasks = start_tasks(server, resources.expiry);
    tasks.push(supervisor.once("startup-config", startup_config.run()));
    tasks.push(supervisor.essential("certificate-reload", certificates));
    Ok(Running { server, live, group_end, tasks, servers, audit_sink, ops_server })
}

async fn wait_for_floor(
    group: &Group<Machine>,
    group_end: &mut GroupExit,
    ops: &Ops,
    systemd: &SystemdNotifier,
) -> Result<(), ServeError> {
    let report = |reason: &str| {
        if ops.start_status() != reason {
            tracing::info!("{reason}");
            ops.set_start_status(reason.to_owned());
            systemd.enter(Phase::OutOfService(reason.to_owned()));
        }
    };
    tokio::select! {
        reached = floor::wait(group, report) => reached,
        end = group_end => {
            Err(ServeError::GroupStopped { exit_code: end.exit_code, reason: end.reason })
        }
    }
}

/// Shows in the probes and in systemd's status why a process stays out of its group.
fn report_exclusion(
    ops: Ops,
    systemd: SystemdNotifier,
) -> (ExclusionHandler, watch::Receiver<Option<Exclusion>>) {
    let (sender, receiver) = watch::channel(None);
    let handler = move |exclusion, reason: &str| {
        ops.set_start_status(reason.to_owned());
        systemd.enter(Phase::OutOfService(reason.to_owned()));
        sender.send_replace(Some(exclusion));
    };
    (Box::new(handler), receiver)
}

fn start_audit_sink(
    server: &'static ServerContext,
    sink: Option<Sink>,
) -> std::io::Result<Option<SinkThread>> {
    let Some(sink) = sink else {
        server.replica.report(Check::AuditFile, None);
        return Ok(None);
    };
    sink.start(server, server.supervisor.guard("audit-file")).map(Some)
}

fn start_tasks(
    server: &'static ServerContext,
    expiry: expiry::ExpiryMonitor,
) -> Vec<JoinHandle<()>> {
    let supervisor = &server.supervisor;
    let scanner = FleetScanner::new(server.reader.clone());
    let mut tasks = vec![
        supervisor.restartable("fleet-metrics", scanner, FleetScanner::run),
        supervisor.restartable("state-freshness", server.reader.clone(), Reader::confirm_regularly),
        supervisor.restartable("clock-skew", server.replica.clone(), clock_skew::watch),
        supervisor.restartable("own-name", server, own_name::watch),
        supervisor.restartable("membership-log", server, membership_log::watch),
        supervisor.restartable("revision", server, revision::follow),
        supervisor.restartable("finalization", server, muster_api::finalize_when_due),
        supervisor.restartable("expiry", expiry, move |expiry| expiry.run(server)),
    ];
    if server.config.auto_join.is_some() {
        tasks.push(supervisor.restartable(
            "learner-cleanup",
            server,
            abandoned_learners::remove_regularly,
        ));
    }
    if let Some(volume) = PodVolume::of(&server.config) {
        tasks.push(supervisor.once("pod-uid", volume.note_membership(server.reader.clone())));
    }
    tasks
}

/// The audit actor shares a queue with its callers, which a panic could leave inconsistent.
/// The other actors can rebuild their state.
async fn start_actors(
    server: &'static ServerContext,
    trust_roots: TrustRoots,
) -> std::io::Result<()> {
    let supervisor = &server.supervisor;
    let roots = Arc::new(trust_roots);
    let runtime = tokio::runtime::Handle::current();

    server
        .license
        .start(supervisor, Restartable, move || LicenseActor::new(server, Arc::clone(&roots)))
        .await?;
    server.session.start(supervisor, Restartable, || SessionActor::new(server)).await?;
    server
        .heartbeat
        .start(supervisor, Restartable, move || HeartbeatActor::new(server, runtime.clone()))
        .await?;
    server.identity.start(supervisor, Restartable, || IdentityActor::new(server)).await?;
    server.directory.start(supervisor, Restartable, || DirectoryActor::new(server)).await?;
    server.auditor.mailbox.start(supervisor, Essential, || AuditActor::new(server)).await?;
    server.monitor.start(supervisor, Restartable, || MonitorActor::new(server)).await?;
    server.management.start(supervisor, Restartable, || ManagementActor::new(server)).await?;
    server.notifier.start(supervisor, Restartable, || NotifierActor::new(server)).await?;

    if let Some(options) = &server.config.backups {
        server.backup.start(supervisor, Restartable, || BackupActor::new(server, options)).await?;
    } else {
        server.replica.report(Check::Backups, None);
        server.replica.report(Check::StoredBackups, None);
    }
    Ok(())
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
