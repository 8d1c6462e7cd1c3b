//! A replica whose API threads do not run, while the probes and the group's thread do.

use std::fs;

use nix::errno::Errno;
use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use crate::support::replicas::Replicas;
use crate::support::{http, wait};

/// The threads of a process's tokio runtime, stopped as by a debugger until this is dropped.
struct StoppedRuntime(Vec<Pid>);

impl StoppedRuntime {
    /// None if this system does not permit ptrace.
    fn new(process: u32) -> Option<StoppedRuntime> {
        let mut stopped = StoppedRuntime(Vec::new());
        for task in fs::read_dir(format!("/proc/{process}/task")).unwrap().flatten() {
            let name = fs::read_to_string(task.path().join("comm")).unwrap_or_default();
            if !name.starts_with("tokio-") {
                continue;
            }
            let thread = Pid::from_raw(task.file_name().to_str().unwrap().parse().unwrap());
            // Idle threads for blocking work have the same name, and may end at any time.
            match ptrace::seize(thread, ptrace::Options::empty()) {
                Ok(()) => (),
                Err(Errno::ESRCH) => continue,
                Err(error) => {
                    crate::support::skip(&format!("allow ptrace, which fails with {error}"));
                    return None;
                }
            }
            let _has_ended = ptrace::interrupt(thread).is_err();
            waitpid(thread, Some(WaitPidFlag::__WALL)).unwrap();
            stopped.0.push(thread);
        }
        Some(stopped)
    }
}

impl Drop for StoppedRuntime {
    fn drop(&mut self) {
        for thread in &self.0 {
            let _has_ended = ptrace::detach(*thread, None).is_err();
        }
    }
}

#[test]
fn a_blocked_api_is_not_ready_until_it_runs_again() {
    const METRIC: &str = "muster_replica_problem{problem=\"api_blocked\"}";
    let mut replicas = Replicas::start(1);
    let ops = replicas.replica(0).ops;

    // No scrape before this: it would leave an idle thread with the same name as those of the API.
    let Some(stopped) = StoppedRuntime::new(replicas.process(0).id()) else { return };
    let response = wait::until("the replica not to be ready", || {
        http::get(ops, "/readyz").filter(|response| response.status == 503)
    });
    assert!(response.body.contains("the API has been blocked"), "{}", response.body);
    assert_eq!(replicas.metric(0, METRIC), Some(1));

    drop(stopped);
    replicas.wait_ready();
    assert_eq!(replicas.metric(0, METRIC), Some(0));
}
