//! `muster restore …`: status and confirmation of a restored group.

mod checklist;
mod format;

use clap::{Args, Subcommand};
use muster_proto::v1::{ConfirmRestoreRequest, RestoreStatus, RestoreStatusRequest, StrayCluster};
use serde::Serialize;

use self::format::{format_status, status_json};
use super::output::{self, Failure};
use crate::arguments::confirm;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote, request_failure};

/// Check and confirm a restored group.
#[derive(Debug, Subcommand)]
pub(crate) enum Restore {
    /// Print what is left to do after a restore, in order, with the command for each step.
    ///
    /// A cluster is unknown if it sends heartbeats with an ID or secret that the restored state lacks.
    Status(Remote),
    /// Confirm that the restored state is complete. From then on heartbeats of unknown clusters are
    /// rejected, which deactivates their enterprise features.
    ///
    /// Run it last, when `muster restore status` says so. Within an hour of the restore, it asks at a
    /// terminal, and otherwise prints a warning.
    Confirm(Confirm),
}

#[derive(Debug, Args)]
pub(crate) struct Confirm {
    /// Confirm without asking, even if unknown clusters send heartbeats.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: Restore, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Restore::Status(remote) => {
            let server = remote.connect(invocation).await?;
            let status = fetch_status(&server).await?;
            remote.output.print(|| format_status(&status), || status_json(&status))
        }
        Restore::Confirm(command) => command.run(invocation).await,
    }
}

async fn fetch_status(server: &Server) -> Result<RestoreStatus, Failure> {
    let response = server.call(server.restore().status(RestoreStatusRequest {})).await;
    response.map_err(|status| {
        request_failure(server, "cannot get the status of the restore of", &status)
    })
}

#[derive(Serialize)]
struct ConfirmationJson {
    quarantined: bool,
    was: bool,
}

impl Confirm {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect_for_plan(invocation).await?;
        let mut before = fetch_status(&server).await?;
        if !before.strays.is_empty() && !self.yes {
            before = confirm_unknown_clusters(&server, &before).await?;
        } else if let Some(risk) = checklist::early_confirmation(&before) {
            let risk = format!("It is too early to confirm the restore. {risk}");
            confirm::ask_or_warn_unless(self.yes, &risk)?;
            if !self.yes && confirm::is_interactive() {
                before = require_no_further_clusters(&server, &before).await?;
            }
        }

        let response = server.call(server.restore().confirm(ConfirmRestoreRequest {})).await;
        response
            .map_err(|status| request_failure(&server, "cannot confirm the restore of", &status))?;

        let was_quarantined = before.quarantined;
        output::data(&match self.remote.output {
            Format::Table if was_quarantined => {
                "confirmed: unknown clusters are rejected\n".to_owned()
            }
            Format::Table => "nothing to confirm\n".to_owned(),
            Format::Json => {
                output::json_text(ConfirmationJson { quarantined: false, was: was_quarantined })
            }
        })
    }
}

/// Asks the user, and returns the status after the answer.
async fn confirm_unknown_clusters(
    server: &Server,
    shown: &RestoreStatus,
) -> Result<RestoreStatus, Failure> {
    output::write_stderr(&format_status(shown));
    let count = shown.strays.len();
    let question = format!(
        "{count} unknown clusters send heartbeats. Confirming deactivates their \
         enterprise features."
    );
    confirm::require_typed(
        &question,
        "confirm",
        "repair them as muster restore status says; to reject them instead, add --yes",
    )?;
    require_no_further_clusters(server, shown).await
}

/// An answer may take minutes, in which further unknown clusters can appear.
async fn require_no_further_clusters(
    server: &Server,
    shown: &RestoreStatus,
) -> Result<RestoreStatus, Failure> {
    let was_shown = |stray: &StrayCluster| shown.strays.iter().any(|it| it.id == stray.id);
    let is_same = |current: &RestoreStatus| current.strays.iter().all(was_shown);
    confirm::require_same(fetch_status(server), is_same).await
}
