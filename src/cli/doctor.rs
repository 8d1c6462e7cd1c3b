//! `muster doctor`: prints the server's checks.

use clap::Args;
use muster_base::release::Release;
use muster_proto::v1::{DoctorCheck, DoctorFinding, DoctorRequest};
use muster_text::escape::escape_line;
use serde::Serialize;
use tonic::Code;

use crate::client::connect::Invocation;
use crate::client::remote::{Remote, request_failure};
use crate::output::{self, Exit, Failure};

/// Check whether Muster is ready for production. Each finding has a remedy.
///
/// The exit code is 7 if there are findings, and 8 if no replica responds. Advice that was added after
/// release 0.5.0 changes the exit code only with --strict, so that an upgrade does not fail your scripts.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Leave out a check whose findings you accept, such as `tls` in a service mesh. Can be repeated.
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Exit with 7 for every finding, including advice that a later release has added.
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Serialize)]
struct ChecksJson<'a> {
    ready: bool,
    checks: Vec<CheckJson<'a>>,
}

impl Doctor {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let mut checks = self.fetch(invocation).await?;
        let names: Vec<&str> = checks.iter().map(|check| check.name.as_str()).collect();
        // A script may name a check of another release.
        for unknown in self.ignore.iter().filter(|name| !names.contains(&name.as_str())) {
            output::write_stderr_line(&format!(
                "warning: this server has no check {unknown:?}; it has {}",
                names.join(", ")
            ));
        }
        checks.retain(|check| !self.ignore.contains(&check.name));

        let failed = self.count_failed(&checks, Release::V0_6);
        // This field has always included the advice of 0.6.0.
        let is_ready = self.count_failed(&checks, Release::V0_7) == 0;
        self.remote.output.print(
            || output::lines(checks.iter().flat_map(lines)),
            || {
                let checks = checks.iter().map(check_json).collect();
                ChecksJson { ready: is_ready, checks }
            },
        )?;
        if failed > 0 {
            return Err(Failure::new(format!(
                "there are findings in {failed} of {} checks",
                checks.len()
            ))
            .exit(Exit::Degraded));
        }
        Ok(())
    }

    /// The checks with findings. Advice from `optional_since` or a later release counts only with `--strict`.
    fn count_failed(&self, checks: &[DoctorCheck], optional_since: Release) -> usize {
        let counts = |finding: &DoctorFinding| {
            self.strict
                || Release::parse(&finding.added_in).is_none_or(|added| added < optional_since)
        };
        checks.iter().filter(|check| check.findings.iter().any(counts)).count()
    }

    async fn fetch(&self, invocation: &Invocation) -> Result<Vec<DoctorCheck>, Failure> {
        let server = self
            .remote
            .connect(invocation)
            .await
            .map_err(|failure| failure.exit_if_unreached(Exit::Down))?;
        server.warn_of_slow_address();
        let response = server.call(server.replica().doctor(DoctorRequest {})).await;
        response.map(|response| response.checks).map_err(|status| {
            let failure = request_failure(&server, "cannot check", &status);
            if status.code() == Code::Unimplemented {
                failure.hint("upgrade the replicas")
            } else {
                failure.exit_if_unreached(Exit::Down)
            }
        })
    }
}

fn lines(check: &DoctorCheck) -> Vec<String> {
    let row = |result: &str, name: &str, text: &str| {
        format!("{result:9} {name:15} {}", escape_line(text))
    };
    if check.findings.is_empty() {
        // Servers before 0.7.0 send only the goal.
        let text = if check.passed_text.is_empty() { &check.goal } else { &check.passed_text };
        return vec![row("ok", &check.name, &format!("{text}."))];
    }

    let mut lines = Vec::new();
    for finding in &check.findings {
        lines.push(row(&finding.severity.to_uppercase(), &check.name, &finding.text));
        lines.push(row("", "", &finding.remedy));
        if !finding.command.is_empty() {
            lines.push(row("", "", &format!("try: {}", finding.command)));
        }
    }
    lines
}

#[derive(Serialize)]
struct CheckJson<'a> {
    name: &'a str,
    goal: &'a str,
    findings: Vec<FindingJson<'a>>,
}

#[derive(Serialize)]
struct FindingJson<'a> {
    severity: &'a str,
    text: &'a str,
    remedy: &'a str,
    command: &'a str,
    added_in: &'a str,
}

fn check_json(check: &DoctorCheck) -> CheckJson<'_> {
    let findings = check.findings.iter().map(|finding| FindingJson {
        severity: &finding.severity,
        text: &finding.text,
        remedy: &finding.remedy,
        command: &finding.command,
        added_in: &finding.added_in,
    });
    CheckJson { name: &check.name, goal: &check.goal, findings: findings.collect() }
}
