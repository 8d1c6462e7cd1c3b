//! `muster agent`: runs the agent, and starts it again whenever its credentials or certificates
//! change. An enrollment runs beside it, and only writes these credentials.

mod args;
mod enrollment;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use muster_agent::{Agent, AgentError, AgentOptions, RecordError};
use muster_base::runtime::clock::SystemClock;
use muster_base::runtime::supervisor::{Supervisor, catch_panic};
use muster_base::runtime::telemetry::{self, LogFormat, LogOptions};
use muster_cli::client::connect::Invocation;
use muster_cli::environment::Environment;
use muster_cli::output::{Exit, Failure};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

pub(crate) use self::args::AgentArgs;

const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(args: AgentArgs, invocation: &Invocation) -> Result<(), Failure> {
    let log = LogOptions { format: LogFormat::Text, level: args.log_level.clone() };
    let supervisor = Supervisor::default();
    let (_log, _) = telemetry::start_log(&log, supervisor.guard("log-writer"))
        .map_err(|error| Failure::new("cannot start").caused_by(&error).exit(Exit::Usage))?;

    // The API, the enrollment and the heartbeats are one task.
    let working = async {
        let serving = Box::pin(serve_until_shutdown(&args, &invocation.environment));
        let Some(enrollment) = args.enrollment() else { return serving.await };
        tokio::select! {
            biased;
            served = serving => served,
            never = enrollment::keep_enrolled(&enrollment, &args, invocation) => never,
        }
    };
    let served = tokio::select! {
        served = catch_panic("agent", Box::pin(working)) => served,
        failure = supervisor.failure() => Err(failure),
    };
    served
        .map_err(|error| Failure::new("the agent failed").caused_by(&error).exit(Exit::Internal))?
}

async fn serve_until_shutdown(args: &AgentArgs, environment: &Environment) -> Result<(), Failure> {
    let shutdown = shutdown_signal()?.shared();
    let mut files = WatchedFiles::new(args);
    let mut next_options = Some(args.options(environment)?);

    while let Some(options) = next_options.take() {
        let stop = async {
            tokio::select! {
                () = shutdown.clone() => {}
                changed = files.changed_options(environment) => next_options = Some(changed),
            }
        };
        serve(args, options, stop).await.map_err(|error| agent_failure(&error))?;
    }
    Ok(())
}

async fn serve(
    args: &AgentArgs,
    options: AgentOptions,
    stop: impl Future<Output = ()>,
) -> Result<(), AgentError> {
    if args.enrollment().is_some() && options.credentials.is_none() {
        return muster_agent::serve_unready(&options, stop).await;
    }
    let agent = Agent::bind(options, Arc::new(SystemClock)).await?;
    Box::pin(agent.serve(stop)).await
}

struct WatchedFiles<'a> {
    args: &'a AgentArgs,
    contents: Vec<Vec<u8>>,
}

impl WatchedFiles<'_> {
    fn new(args: &AgentArgs) -> WatchedFiles<'_> {
        // A pipe can be read only once, and the options need its content.
        let files = args.files().into_iter().filter(|path| path.is_file());
        WatchedFiles { args, contents: files.filter_map(|path| std::fs::read(path).ok()).collect() }
    }

    /// Waits for a change that leaves all files valid.
    async fn changed_options(&mut self, environment: &Environment) -> AgentOptions {
        loop {
            tokio::time::sleep(FILE_CHECK_INTERVAL).await;
            let current = WatchedFiles::new(self.args);
            if current.contents == self.contents {
                continue;
            }
            *self = current;

            let options = self.args.options(environment).and_then(|options| {
                options.check_certificate().map_err(|error| agent_failure(&error))?;
                Ok(options)
            });
            match options {
                Ok(options) => {
                    info!("loading new credentials or certificates");
                    return options;
                }
                Err(failure) => warn!(
                    error = failure.summary(),
                    "a changed file is invalid, keeping the previous one"
                ),
            }
        }
    }
}

fn agent_failure(error: &AgentError) -> Failure {
    let failure = Failure::new("the agent cannot run").caused_by(error);
    match error {
        AgentError::Listen { .. } => failure.exit(Exit::Start).hint("use another --listen address"),
        AgentError::Record(RecordError::Damaged { .. }) => {
            failure.exit(Exit::Damaged).hint("move the file away and register the cluster again")
        }
        AgentError::Record(RecordError::LaterFormat { .. }) => failure.hint("upgrade the agent"),
        AgentError::Record(RecordError::Io { .. }) => {
            failure.exit(Exit::Internal).hint("set --record to a file in a writable directory")
        }
        AgentError::Record(RecordError::InUse { .. }) => {
            failure.exit(Exit::Start).hint("stop the other agent: a cluster has only one")
        }
        AgentError::Serve(_) | AgentError::Reflection(_) => failure.exit(Exit::Internal),
    }
}

/// Resolves at SIGTERM or SIGINT.
fn shutdown_signal() -> Result<impl Future<Output = ()>, Failure> {
    let listen = |kind| {
        signal(kind).map_err(|error| {
            Failure::new("cannot install signal handlers").caused_by(&error).exit(Exit::Internal)
        })
    };
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
