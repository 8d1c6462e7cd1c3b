//! Central management of clusters: enrollment, policies, locks and rotation.

pub(crate) mod administrator;
mod agent;
mod apply;
mod closed_clusters;
mod conditions;
mod confirmation;
mod convergence;
mod doctor;
mod enroll;
mod expiring;
mod history;
mod locks;
mod new_ca;
mod one_guard;
mod one_plan;
mod own_access;
mod people;
mod plans;
mod plans_after_restore;
mod policies;
mod probes;
mod review;
mod review_benchmark;
mod rollback;
mod rotation;
mod routine;
mod self_enrollment;
mod server;

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::support::process::{Process, tail};
use crate::support::replicas::muster;
use crate::support::test_pachd::TestPachd;

/// `muster agent --credentials`, with a record that survives its restarts.
pub(crate) struct RunningAgent {
    // Dropped before the folder: stops the process, and prints its log after a failure.
    process: Option<Process>,
    folder: TempDir,
    credentials: PathBuf,
    cluster: String,
    interval: &'static str,
}

impl RunningAgent {
    pub(crate) fn start(credentials: &Path, pachd: &TestPachd) -> RunningAgent {
        RunningAgent::with_interval(credentials, pachd, "500ms")
    }

    fn with_interval(
        credentials: &Path,
        pachd: &TestPachd,
        interval: &'static str,
    ) -> RunningAgent {
        let mut agent = RunningAgent {
            process: None,
            folder: tempfile::tempdir().unwrap(),
            credentials: credentials.to_owned(),
            cluster: pachd.address.clone(),
            interval,
        };
        agent.launch();
        agent
    }

    fn launch(&mut self) {
        let mut command = muster();
        command
            .args(["agent", "--listen", "127.0.0.1:0", "--interval", self.interval])
            .args(["--cluster", &self.cluster])
            .arg("--credentials")
            .arg(&self.credentials)
            .arg("--record")
            .arg(self.folder.path().join("record.json"));
        self.process = Some(Process::spawn("agent", &mut command, &self.folder.path().join("log")));
    }

    fn kill(&mut self) {
        self.process.take().unwrap().kill();
    }

    fn log(&self) -> String {
        tail(&self.folder.path().join("log"), usize::MAX)
    }
}
