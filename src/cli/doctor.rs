//! `muster doctor`: prints the server's checks.

use clap::Args;
use muster_proto::v1::{DoctorCheck, DoctorRequest};
use muster_text::escape::escape_line;
use serde_json::{Value, json};
use tonic::Code;

use crate::client::connect::Invocation;
use crate::client::remote::{Remote, request_failure};
use crate::output::{self, Exit, Failure};

/// Check whether Muster is ready for production. Each finding has a remedy.
///
/// The exit code is 7 if there are findings, and 8 if no replica responds.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Leave out a check whose findings you accept, such as `tls` in a service mesh. Can be repeated.
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    ignore: Vec<String>,
    #[command(flatten)]
    remote: Remote,
}

impl Doctor {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let mut checks = self.fetch(invocation).await?;
        let names: Vec<&str> = checks.iter().map(|check| check.name.as_str()).collect();
        if let Some(unknown) = self.ignore.iter().find(|name| !names.contains(&name.as_str())) {
            return Err(Failure::new(format!("there is no check {unknown:?}"))
                .hint(names.join(", "))
                .exit(Exit::Usage));
        }
        checks.retain(|check| !self.ignore.contains(&check.name));

        let failed = checks.iter().filter(|check| !check.findings.is_empty()).count();
        self.remote.output.print(
            || output::lines(checks.iter().flat_map(lines)),
            || {
                let checks: Vec<Value> = checks.iter().map(check_json).collect();
                json!({"ready": failed == 0, "checks": checks})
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
        return vec![row("ok", &check.name, &format!("{}.", check.goal))];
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

fn check_json(check: &DoctorCheck) -> Value {
    let findings = check.findings.iter().map(|finding| {
        json!({
            "severity": finding.severity,
            "text": finding.text,
            "remedy": finding.remedy,
            "command": finding.command,
        })
    });
    json!({"name": check.name, "goal": check.goal, "findings": findings.collect::<Vec<_>>()})
}
