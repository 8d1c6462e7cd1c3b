//! A real Alertmanager (Debian's `prometheus-alertmanager`) on a free port, without peers and
//! receivers.

use std::process::Command;

use serde_json::Value;

use super::process::Process;
use super::{http, ports, wait};

const PROGRAM: &str = "prometheus-alertmanager";
const CONFIGURATION: &str = "{route: {receiver: none}, receivers: [{name: none}]}";

/// Runs until it is dropped.
pub(crate) struct Alertmanager {
    // Dropped before the folder.
    _process: Process,
    _folder: tempfile::TempDir,
    port: u16,
}

impl Alertmanager {
    /// None if Alertmanager is not installed.
    pub(crate) fn start() -> Option<Alertmanager> {
        if Command::new(PROGRAM).arg("--version").output().is_err() {
            super::skip("install Debian's package prometheus-alertmanager");
            return None;
        }
        let (folder, port) = (tempfile::tempdir().unwrap(), ports::free());
        let configuration = folder.path().join("alertmanager.yml");
        std::fs::write(&configuration, CONFIGURATION).unwrap();
        let mut command = Command::new(PROGRAM);
        command
            .arg(format!("--config.file={}", configuration.display()))
            .arg(format!("--storage.path={}", folder.path().display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .arg("--cluster.listen-address=");
        let process = Process::spawn(PROGRAM, &mut command, &folder.path().join("log"));
        wait::until("Alertmanager to listen", || http::get(port, "/-/ready"));
        Some(Alertmanager { _process: process, _folder: folder, port })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The names of the active alerts, in order.
    pub(crate) fn active_alerts(&self) -> Vec<String> {
        let response = http::get(self.port, "/api/v2/alerts").unwrap();
        // The response has chunks: the text between the first and the last bracket is the list.
        let start = response.body.find('[').unwrap();
        let end = response.body.rfind(']').unwrap();
        let alerts: Value = serde_json::from_str(&response.body[start..=end]).unwrap();
        let alerts = alerts.as_array().unwrap().iter();
        let mut names: Vec<String> =
            alerts.map(|it| it["labels"]["alertname"].as_str().unwrap().to_owned()).collect();
        names.sort();
        names
    }
}
