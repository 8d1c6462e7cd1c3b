//! The test: starts a group and clients, injects one fault after the other, and compares the final
//! states.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::capabilities::{Capabilities, Capability};
use super::clients::{self, ClientContext};
use super::environment::{Environment, path_text};
use super::faults::{self, FaultKind, RECOVERY_TIMEOUT};
use super::recorder::Recorder;
use super::replicas::Replicas;
use super::resources::{self, ResourceUse};
use super::restore::{check_recovery, check_restore};
use super::subprocess::run_program;
use super::volumes::check_disks_set_back;
use super::{RealArgs, auth, report};
use crate::history::{self, HistoryReport, TestResult};
use crate::random::SeededRng;

/// Number of concurrent clients. With more, the search of the history is often undecided.
const CLIENT_COUNT: u64 = 8;
/// Maximum number of missing entries of a replica while clients send requests.
const MAX_LAG: u64 = 200;
/// Maximum number of search steps per key and checker.
const CHECKER_BUDGET: usize = 2_000_000;
/// The time without clients and faults before the last measurement of memory and files. A short run waits for
/// only a twentieth of its duration.
const QUIET_TIME_MAX: Duration = Duration::from_mins(1);
/// Exit codes of replicas after a disk error.
const DISK_ERROR_EXIT_CODES: [i32; 2] = [70, 74];

/// One fault and its effect. Times in microseconds.
#[derive(Clone, Debug)]
pub(super) struct FaultResult {
    pub(super) kind: FaultKind,
    /// The longest time without an acknowledged write.
    pub(super) longest_outage: u64,
    /// Time from the end of the fault until all replicas caught up.
    pub(super) recovery: u64,
    /// Failed attempts: UNAVAILABLE, and other errors.
    pub(super) unavailable: u64,
    pub(super) failed: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RunResult {
    pub(super) faults: Vec<FaultResult>,
    /// Requested faults that this machine does not support.
    pub(super) skipped: Vec<FaultKind>,
    pub(super) missing: Vec<(Capability, String)>,
    pub(super) writes: u64,
    pub(super) reads: u64,
    pub(super) checked: Option<HistoryReport>,
    /// Index and digest of the final state of each replica.
    pub(super) digests: Vec<(u64, u32)>,
    /// By replica, before the clients start.
    pub(super) resources_at_start: Vec<Option<ResourceUse>>,
    /// By replica, after the quiet time.
    pub(super) resources_at_end: Vec<Option<ResourceUse>>,
    pub(super) quiet_time: Duration,
    /// All other errors.
    pub(super) errors: Vec<String>,
}

impl RunResult {
    pub(super) fn result(&self) -> TestResult {
        match &self.checked {
            Some(checked) if self.errors.is_empty() => checked.result(),
            _ => TestResult::Failed,
        }
    }
}

/// Runs the test until the time is over or `stop` is set. Fails before any process starts if a
/// requested fault is not supported.
pub(super) async fn run_test(
    stage: Environment,
    binary: &Path,
    args: &RealArgs,
    stop: &AtomicBool,
) -> Result<RunResult, String> {
    let abilities = Capabilities::detect(&stage, binary);
    report::print_missing(&abilities.missing);
    let (kinds, skipped) = abilities.select_faults(&args.only)?;
    let missing = abilities.missing.clone();
    let mut outcome = RunResult { skipped, missing, ..RunResult::default() };
    if let Err(why) = run_group(stage, binary, args, stop, &abilities, kinds, &mut outcome).await {
        outcome.errors.push(why);
    }
    Ok(outcome)
}

async fn run_group(
    stage: Environment,
    binary: &Path,
    args: &RealArgs,
    stop: &AtomicBool,
    abilities: &Capabilities,
    kinds: Vec<FaultKind>,
    outcome: &mut RunResult,
) -> Result<(), String> {
    let mut replicas = Replicas::prepare(stage, binary, abilities)?;
    for at in 0..replicas.len() {
        replicas.start(at)?;
    }
    replicas.await_catch_up(MAX_LAG, RECOVERY_TIMEOUT).await?;

    let crowd = Arc::new(ClientContext {
        recorder: Arc::new(Recorder::new()),
        connections: (0..replicas.capacity()).filter_map(|at| replicas.connection(at)).collect(),
        replica_count: replicas.group_size(),
        activation_code: issue_activation_code(&replicas)?,
        stop: AtomicBool::new(false),
    });
    if !clients::activate_license(&crowd).await {
        return Err("cannot activate the first license".into());
    }
    let members = crowd.connections.get(..replicas.len()).unwrap_or_default();
    auth::activate_auth(members).await?;
    outcome.resources_at_start = resources::measure(&replicas);

    let work = |number| tokio::spawn(clients::run_client(Arc::clone(&crowd), args.seed, number));
    let tasks: Vec<_> = (1..=CLIENT_COUNT).map(work).collect();
    let hurting = inject_faults(&mut replicas, args, stop, kinds, &crowd, outcome).await;
    crowd.stop.store(true, Ordering::Relaxed);
    for task in tasks {
        if task.await.is_err() {
            outcome.errors.push("a client panicked".into());
        }
    }
    (outcome.writes, outcome.reads) = crowd.recorder.response_counts();

    if hurting.is_ok() && !stop.load(Ordering::Relaxed) {
        outcome.quiet_time = QUIET_TIME_MAX.min(Duration::from_secs(args.seconds / 20));
        sleep(outcome.quiet_time).await;
        outcome.resources_at_end = resources::measure(&replicas);
    }

    // The history is also written after a failure, for analysis.
    let reckoned = match &hurting {
        Ok(()) => compare_states(&mut replicas, &crowd, outcome).await,
        Err(_) => Ok(()),
    };
    outcome.errors.extend(replicas.panics());

    let records = crowd.recorder.records();
    let file = replicas.environment.folder.join("history.jsonl");
    history::write(&file, &records).map_err(|error| error.to_string())?;
    if let Some(path) = &args.export {
        history::write(path, &records).map_err(|error| error.to_string())?;
    }
    outcome.checked =
        Some(history::check_history(&records, CHECKER_BUDGET).map_err(|error| error.to_string())?);
    hurting.and(reckoned)
}

async fn inject_faults(
    replicas: &mut Replicas,
    args: &RealArgs,
    stop: &AtomicBool,
    mut kinds: Vec<FaultKind>,
    crowd: &ClientContext,
    outcome: &mut RunResult,
) -> Result<(), String> {
    let mut rng = SeededRng::stream(args.seed, "faults");
    let until = Instant::now() + Duration::from_secs(args.seconds);
    'rounds: loop {
        rng.shuffle(&mut kinds);
        for kind in &kinds {
            if Instant::now() >= until || stop.load(Ordering::Relaxed) {
                break 'rounds;
            }
            let struck = inject_fault(*kind, &mut rng, replicas, &crowd.recorder, outcome).await;
            let struck = struck.map_err(|why| format!("{}: {why}", kind.description()))?;
            report::print_fault(&struck);
            outcome.faults.push(struck);
        }
    }
    Ok(())
}

async fn inject_fault(
    kind: FaultKind,
    rng: &mut SeededRng,
    replicas: &mut Replicas,
    recorder: &Recorder,
    outcome: &mut RunResult,
) -> Result<FaultResult, String> {
    let mut strike = faults::select_target(kind, rng, replicas).await?;
    let began = recorder.now();
    strike.start(rng, replicas).await?;
    let (least, most) = strike.duration_ms();
    sleep(Duration::from_millis(rng.between(least, most))).await;
    strike.end(replicas)?;
    if kind.may_stop_replicas() {
        // A replica whose write has failed at the last moment is still exiting.
        sleep(Duration::from_secs(2)).await;
    }
    let healed = recorder.now();

    for ended in replicas.take_unexpected_exits() {
        let fine = kind.may_stop_replicas()
            && ended.status.code().is_some_and(|code| DISK_ERROR_EXIT_CODES.contains(&code));
        if !fine {
            let at = ended.replica;
            let status = ended.status;
            outcome
                .errors
                .push(format!("{}: r{at} exited unexpectedly with {status}", kind.description()));
        }
    }

    for at in 0..replicas.len() {
        replicas.start(at)?;
    }
    await_acknowledged_write(recorder, healed).await?;
    replicas.await_catch_up(MAX_LAG, RECOVERY_TIMEOUT).await?;
    let well = recorder.now();

    let (unavailable, failed) = recorder.failed_attempts(began, well);
    sleep(Duration::from_millis(300)).await;
    let silence = recorder.longest_outage(began, well);
    Ok(FaultResult { kind, longest_outage: silence, recovery: well - healed, unavailable, failed })
}

/// Waits until a write is acknowledged after `from`.
async fn await_acknowledged_write(recorder: &Recorder, from: u64) -> Result<(), String> {
    let until = Instant::now() + RECOVERY_TIMEOUT;
    while Instant::now() < until {
        if recorder.acknowledged_since(from) {
            return Ok(());
        }
        sleep(Duration::from_millis(5)).await;
    }
    Err(format!("no write was acknowledged within {RECOVERY_TIMEOUT:?} after the end of the fault"))
}

/// Compares the states of all replicas after the last write.
async fn compare_states(
    replicas: &mut Replicas,
    crowd: &Arc<ClientContext>,
    outcome: &mut RunResult,
) -> Result<(), String> {
    replicas.await_catch_up(0, RECOVERY_TIMEOUT).await?;
    if !clients::read_from_all(crowd).await {
        return Err("a replica did not respond after the last write".into());
    }

    // The server writes entries itself, so the first snapshots may have different indexes.
    for _ in 0..20 {
        replicas.await_catch_up(0, RECOVERY_TIMEOUT).await?;
        // All at the same time: each request is audited, which appends a log entry.
        let saved = (0..replicas.len()).map(|at| replicas.save_snapshot(at));
        let saved = futures::future::try_join_all(saved).await?;
        let digests: Vec<_> = saved.into_iter().map(|(_, digest)| digest).collect();

        let level = digests.iter().all(|one| Some(one.0) == digests.first().map(|first| first.0));
        outcome.digests.clone_from(&digests);
        if level {
            if digests.iter().any(|one| Some(one) != digests.first()) {
                outcome.errors.push(format!("the replicas' states differ: {digests:x?}"));
            }
            let can = !outcome.missing.iter().any(|(ability, _)| *ability == Capability::Restore);
            if !can {
                return Ok(());
            }
            check_restore(replicas, 0).await?;
            check_disks_set_back(replicas).await.map_err(|why| format!("disks set back: {why}"))?;
            return check_recovery(replicas, 0).await;
        }
    }
    Err(format!("cannot save snapshots with the same index: {:x?}", outcome.digests))
}

pub(super) fn issue_activation_code(replicas: &Replicas) -> Result<String, String> {
    let key = path_text(&replicas.environment.folder.join("license.key"));
    let muster = path_text(replicas.binary());
    let line = [&muster, "license", "issue", "--key", &key, "--expires", "2200-01-01"];
    run_program(&line).map_err(|error| error.to_string())
}
