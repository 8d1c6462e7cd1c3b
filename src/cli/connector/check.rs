//! `muster connector check`.

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use muster_pachyderm::identity_v2::IdpConnector;
use muster_proto::v1::{CheckConnectorRequest, CheckConnectorResponse, Removals};
use muster_text::escape::escape;
use serde::Serialize;

use super::stored;
use crate::arguments::shown::Shown;
use crate::client::connect::Server;
use crate::client::remote::request_failure;
use crate::directory::format::{RemovalsJson, planned_removals_table, removals_json};
use crate::output::{self, Failure};
use crate::pachctl::idp::{DocumentArgs, parse_failure};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("connector").args(["id", "config"]).required(true)))]
pub(crate) struct Check {
    /// ID of a stored connector.
    id: Option<String>,
    /// Check the connector in this YAML or JSON file without storing it; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
    /// Search this login name with an ldap or atlassian-crowd connector, and print the user's address and groups.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    #[command(flatten)]
    shown: Shown,
}

impl Check {
    pub(crate) async fn run(self, server: &Server) -> Result<(), Failure> {
        let connector = match self.config {
            Some(config) => read_with_config(&DocumentArgs { config })?,
            None => IdpConnector { id: self.id.unwrap_or_default(), ..IdpConnector::default() },
        };
        let request = CheckConnectorRequest {
            connector: Some(connector),
            find_removals: self.user.is_none(),
            user: self.user.unwrap_or_default(),
        };
        let response = server.call(server.provider().check_connector(request)).await;
        let report = response
            .map_err(|status| request_failure(server, "cannot check the connector at", &status))?;

        if !report.totp_change.is_empty() {
            output::write_stderr_line(&format!("note: {}", report.totp_change));
        }
        let mut text = output::lines(report_lines(&report));
        text.extend(report.removals.as_ref().map(removals_text));
        text.extend(report.sign_outs.as_ref().map(sign_outs_text));
        self.shown.print(&text, &report_json(&report))?;

        let Some(failed) = report.steps.iter().find(|step| !step.error.is_empty()) else {
            return Ok(());
        };
        let hint = format!("the log of the replica {} may have details", server.replica_address());
        Err(Failure::new(format!("cannot {}", failed.action)).cause(&failed.error).hint(hint))
    }
}

/// Requires `config`: without it, the server would check the stored configuration.
fn read_with_config(document: &DocumentArgs) -> Result<IdpConnector, Failure> {
    let connector = stored::read(document.read()?).map_err(parse_failure)?;
    if connector.config.as_ref().is_none_or(|config| config.fields.is_empty()) {
        return Err(parse_failure("config is missing or empty"));
    }
    Ok(connector)
}

#[derive(Serialize)]
struct ReportJson<'a> {
    steps: Vec<StepJson<'a>>,
    user: Option<UserJson<'a>>,
    removals: Option<RemovalsJson<'a>>,
    sign_outs: Option<RemovalsJson<'a>>,
}

#[derive(Serialize)]
struct UserJson<'a> {
    email: &'a str,
    groups: &'a [String],
}

#[derive(Serialize)]
struct StepJson<'a> {
    action: &'a str,
    error: &'a str,
}

fn report_json(report: &CheckConnectorResponse) -> ReportJson<'_> {
    let steps =
        report.steps.iter().map(|step| StepJson { action: &step.action, error: &step.error });
    let user =
        report.user.as_ref().map(|user| UserJson { email: &user.email, groups: &user.groups });
    let removals = report.removals.as_ref().map(|removals| removals_json(Some(removals)));
    let sign_outs = report.sign_outs.as_ref().map(|users| removals_json(Some(users)));
    ReportJson { steps: steps.collect(), user, removals, sign_outs }
}

fn removals_text(removals: &Removals) -> String {
    if removals.total == 0 {
        return "\nfollowDirectory would remove nobody.\n".to_owned();
    }
    format!("\nfollowDirectory would remove this access:\n{}", planned_removals_table(removals))
}

fn sign_outs_text(users: &Removals) -> String {
    if users.total == 0 {
        return String::new();
    }
    let title = "When directory synchronization is enabled, these users without an account are signed out \
         once";
    format!("\n{title}:\n{}", planned_removals_table(users))
}

fn report_lines(report: &CheckConnectorResponse) -> Vec<String> {
    let steps = report.steps.iter().map(|step| {
        let result = if step.error.is_empty() { "ok" } else { "failed" };
        (result, step.action.as_str())
    });
    let user = report.user.iter().flat_map(|user| {
        let groups = user.groups.iter().map(|group| ("group", group.as_str()));
        let none = user.groups.is_empty().then_some(("groups", "none"));
        [("email", user.email.as_str())].into_iter().chain(groups).chain(none)
    });
    // A line break in a value of the directory must not look like another line of the report.
    steps
        .chain(user)
        .map(|(label, text)| format!("{label:<7} {}", escape(text).replace('\n', "\\n")))
        .collect()
}
