//! `muster doctor`: prints the server's checks.

use std::collections::BTreeMap;

use clap::Args;
use muster_proto::v1::{DoctorCheck, DoctorFinding, DoctorRequest};
use muster_text::escape::escape_line;
use serde::Serialize;

use crate::client::connect::Invocation;
use crate::client::remote::{Format, Remote, request_failure};
use crate::output::{self, Exit, Failure};

/// Check whether Muster is ready for production. Each finding has a remedy.
///
/// With `--verbose`, it also lists the checks that have passed. The exit code is 7 if a finding is a warning or critical, and 8 if no replica responds.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Leave out a check whose findings you accept, such as `tls` in a service mesh. Can be repeated.
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Exit with 7 for every finding, including advice.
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

        let mut findings = checks.iter().flat_map(|check| &check.findings);
        let is_ready = !findings.any(|finding| self.strict || is_problem(finding));
        self.remote.output.print(
            || {
                let shown =
                    checks.iter().filter(|check| invocation.verbose || !check.findings.is_empty());
                output::lines(shown.flat_map(lines))
            },
            || {
                let checks = checks.iter().map(check_json).collect();
                ChecksJson { ready: is_ready, checks }
            },
        )?;
        if !is_ready {
            return Err(Failure::new(summary(&checks)).exit(Exit::Degraded));
        }
        match self.remote.output {
            Format::Table => output::data(&format!("{}\n", summary(&checks))),
            Format::Json => Ok(()),
        }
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
            request_failure(&server, "cannot check", &status).exit_if_unreached(Exit::Down)
        })
    }
}

/// A severity that only a newer release knows counts as a problem.
fn is_problem(finding: &DoctorFinding) -> bool {
    !["advice", "info"].contains(&finding.severity.as_str())
}

/// Such as `there are findings in 2 of 32 checks: 2 advice, 1 warning`.
fn summary(checks: &[DoctorCheck]) -> String {
    let mut by_severity = BTreeMap::<&str, usize>::new();
    for finding in checks.iter().flat_map(|check| &check.findings) {
        *by_severity.entry(finding.severity.as_str()).or_default() += 1;
    }
    let total = checks.len();
    if by_severity.is_empty() {
        return format!("there are no findings in {total} checks");
    }

    let with_findings = checks.iter().filter(|check| !check.findings.is_empty()).count();
    let counts: Vec<String> =
        by_severity.iter().map(|(name, count)| format!("{count} {}", escape_line(name))).collect();
    format!("there are findings in {with_findings} of {total} checks: {}", counts.join(", "))
}

fn lines(check: &DoctorCheck) -> Vec<String> {
    let row = |result: &str, name: &str, text: &str| {
        format!("{result:9} {name:15} {}", escape_line(text))
    };
    if check.findings.is_empty() {
        return vec![row("ok", &check.name, &format!("{}.", check.passed_text))];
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
}

fn check_json(check: &DoctorCheck) -> CheckJson<'_> {
    let findings = check.findings.iter().map(|finding| FindingJson {
        severity: &finding.severity,
        text: &finding.text,
        remedy: &finding.remedy,
        command: &finding.command,
    });
    CheckJson { name: &check.name, goal: &check.goal, findings: findings.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_counts_all_findings_and_only_problems_fail() {
        let check = |severities: &[&str]| {
            let findings = severities.iter().map(|&severity| DoctorFinding {
                severity: severity.to_owned(),
                ..DoctorFinding::default()
            });
            DoctorCheck { findings: findings.collect(), ..DoctorCheck::default() }
        };
        let checks = [check(&[]), check(&["advice"]), check(&["critical", "advice", "warning"])];
        assert_eq!(
            summary(&checks),
            "there are findings in 2 of 3 checks: 2 advice, 1 critical, 1 warning"
        );
        let problems: Vec<bool> = checks[2].findings.iter().map(is_problem).collect();
        assert_eq!(problems, [true, false, true]);
    }
}
