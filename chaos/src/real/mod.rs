//! Fault injection for real processes. An outer process creates and deletes the environment; an
//! inner one, in the clients' network namespace, runs replicas, clients and faults.

mod auth;
mod capabilities;
mod cgroups;
mod clients;
mod environment;
mod faults;
mod membership;
mod packet_delay;
mod recorder;
mod regions;
mod replicas;
mod report;
mod requests;
mod resources;
mod restore;
mod restored_audit_log;
mod restored_history;
mod subprocess;
mod test_run;
mod volumes;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use environment::{Environment, path_text};
use faults::FaultKind;
use tokio::process::Command;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::history::TestResult;
use crate::report::print_line;

/// Folder for logs, data and histories of runs.
const RUNS_FOLDER: &str = "target/chaos-real";
/// Time limit for the inner process to exit after SIGTERM.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// Inject faults into a group of real processes and check the responses to its clients.
#[derive(Args, Clone, Debug)]
pub(crate) struct RealArgs {
    /// Number of replicas.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=7))]
    replicas: u8,
    /// Start no further fault after this many seconds. At least one is injected.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Seed for faults, their targets and durations, and the clients' requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The `muster` binary to test [default: the one next to this program]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Inject only these faults.
    #[arg(long, value_delimiter = ',', value_name = "FAULT,…")]
    only: Vec<FaultKind>,
    /// Write the report to this file as well, as Markdown.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Write the history to this file.
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Keep the folder of the run also after success.
    #[arg(long)]
    keep: bool,
    #[command(flatten)]
    regions: regions::RegionArgs,
    /// Environment created by the outer process.
    #[arg(long, hide = true, num_args = 4)]
    stage: Vec<String>,
}

/// Delay the packets of a kernel queue; used by `real`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DelayArgs {
    #[arg(long, default_value_t = 7)]
    queue: u16,
    #[arg(long)]
    delay_ms: u64,
    #[arg(long)]
    spread_ms: u64,
    #[arg(long)]
    lost_permille: u64,
    #[arg(long)]
    seed: u64,
    /// Folder of the run.
    #[arg(long)]
    of: String,
}

pub(crate) fn run_packet_delay(args: &DelayArgs) -> bool {
    match packet_delay::delay_packets(args) {
        Ok(()) => true,
        Err(error) => {
            print_line(format_args!("cannot delay packets of {}: {error}", args.of));
            false
        }
    }
}

pub(crate) fn run(args: &RealArgs) -> TestResult {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let done = runtime.map_err(|error| error.to_string()).and_then(|runtime| {
        runtime.block_on(async {
            if args.stage.is_empty() { run_outer(args).await } else { run_inner(args).await }
        })
    });
    match done {
        Ok(judgement) => judgement,
        Err(why) => {
            print_line(format_args!("FAILED: {why}"));
            TestResult::Failed
        }
    }
}

struct Signals(Signal, Signal);

impl Signals {
    fn listen() -> Result<Signals, String> {
        let listen = |kind| signal(kind).map_err(|error| error.to_string());
        Ok(Signals(listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?))
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.0.recv() => (),
            _ = self.1.recv() => (),
        }
    }
}

/// Deletes the environment when it is dropped.
struct EnvironmentGuard(Environment);

impl Drop for EnvironmentGuard {
    fn drop(&mut self) {
        self.0.remove();
    }
}

async fn run_outer(args: &RealArgs) -> Result<TestResult, String> {
    let mut signals = Signals::listen()?;
    if args.binary.is_none() {
        build_binary().await?;
    }

    let parent = Path::new(RUNS_FOLDER);
    fs::create_dir_all(parent).map_err(|error| format!("{RUNS_FOLDER}: {error}"))?;
    for name in environment::remove_leftovers(parent) {
        print_line(format_args!("deleted the environment of {name}, which was killed"));
    }

    let stage = Environment::build(parent, usize::from(args.replicas), std::process::id())?;
    if let Some(why) = &stage.without_namespaces {
        print_line(format_args!("no network namespaces, some faults are not available: {why}"));
    }

    let folder = stage.folder.clone();
    let standing = EnvironmentGuard(stage);
    let ran = run_inner_process(&standing.0, &mut signals).await;
    drop(standing);

    let judgement = match ran?.code() {
        Some(0) => TestResult::Passed,
        Some(code) if code == TestResult::Undecided as i32 => TestResult::Undecided,
        _ => TestResult::Failed,
    };
    if judgement == TestResult::Passed && !args.keep {
        let _gone = fs::remove_dir_all(&folder);
    } else {
        print_line(format_args!("logs, data and history: {}", folder.display()));
    }
    Ok(judgement)
}

/// `cargo run` builds only this program, so `muster` is built here with the same profile.
async fn build_binary() -> Result<(), String> {
    let Some(cargo) = std::env::var_os("CARGO") else { return Ok(()) };
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let folder = program.parent().and_then(Path::file_name).unwrap_or_default();
    let profile = if folder == "debug" { "dev".as_ref() } else { folder };
    let built = Command::new(cargo)
        .args(["build", "--package", "muster", "--profile"])
        .arg(profile)
        .status()
        .await;
    match built {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("cargo build --package muster: {status}")),
        Err(error) => Err(format!("cargo: {error}")),
    }
}

/// Runs this program again in the clients' namespace.
async fn run_inner_process(
    stage: &Environment,
    signals: &mut Signals,
) -> Result<ExitStatus, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut line = stage.enter_clients_namespace();
    line.push(path_text(&program));
    line.extend(std::env::args().skip(1));
    line.push("--stage".into());
    let or_dash = |why: &Option<String>| why.clone().unwrap_or_else(|| "-".into());
    line.extend([
        stage.name.clone(),
        format!("{}/", path_text(&stage.folder)),
        or_dash(&stage.without_namespaces),
        or_dash(&stage.without_disks),
    ]);

    let (first, rest) = line.split_first().ok_or("nothing to run")?;
    let mut child = Command::new(first)
        .args(rest)
        // Signals of the terminal only reach the outer process, which forwards them.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("{first}: {error}"))?;

    tokio::select! {
        ended = child.wait() => return ended.map_err(|error| error.to_string()),
        () = signals.next() => print_line("shutdown requested, deleting the environment"),
    }

    if let Some(pid) = child.id() {
        subprocess::run_ignoring_errors(&["kill", "-TERM", &pid.to_string()]);
    }
    let ended = tokio::select! {
        ended = tokio::time::timeout(SHUTDOWN_TIMEOUT, child.wait()) => ended.ok(),
        () = signals.next() => None,
    };
    match ended {
        Some(ended) => ended.map_err(|error| error.to_string()),
        None => Err("the run was interrupted".into()),
    }
}

async fn run_inner(args: &RealArgs) -> Result<TestResult, String> {
    let [name, folder, namespaces, disks] = args.stage.as_slice() else {
        return Err("--stage requires four values".into());
    };
    let lacks = |why: &String| if why == "-" { None } else { Some(why.clone()) };
    let stage = Environment {
        name: name.clone(),
        folder: PathBuf::from(folder),
        initial_replicas: usize::from(args.replicas),
        without_namespaces: lacks(namespaces),
        without_disks: lacks(disks),
    };

    let beside = std::env::current_exe().map_err(|error| error.to_string())?;
    let binary = args.binary.clone().unwrap_or_else(|| beside.with_file_name("muster"));
    let binary = binary.canonicalize().map_err(|error| {
        format!("{}: {error}; build it with: cargo build --package muster", binary.display())
    })?;

    let stop = Arc::new(AtomicBool::new(false));
    let mut signals = Signals::listen()?;
    let stop_on_signal = Arc::clone(&stop);
    let listener = tokio::spawn(async move {
        signals.next().await;
        stop_on_signal.store(true, Ordering::Relaxed);
    });

    let (page, result) = if args.regions.regions {
        regions::run(stage, &binary, args, &stop).await?
    } else {
        let outcome = test_run::run_test(stage, &binary, args, &stop).await?;
        if let Some(checked) = &outcome.checked {
            print_line(checked);
        }
        (report::render(&outcome, args), outcome.result())
    };
    listener.abort();

    print_line(format_args!("\n{page}"));
    if let Some(path) = &args.report {
        fs::write(path, page).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    if stop.load(Ordering::Relaxed) {
        return Err("the run was interrupted".into());
    }
    Ok(result)
}
