//! `muster restore …`: status and confirmation of a restored group.

mod checklist;
mod confirmation;
mod format;

use clap::Subcommand;
use muster_proto::v1::{RestoreStatus, RestoreStatusRequest};

use self::format::{format_status, status_json};
use super::output::Failure;
use crate::arguments::confirm::ConfirmOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Remote, request_failure};

/// Check and confirm a restored group.
#[derive(Debug, Subcommand)]
pub(crate) enum Restore {
    /// Print what is left to do after a restore, in order, with the command for each step.
    ///
    /// Also without a restore, it lists the clusters that send heartbeats with an unknown ID or a wrong
    /// secret, and those whose agents keep locks or policies that Muster lacks.
    Status(Remote),
    /// Confirm that the restored group is production.
    ///
    /// Agents then replace any newer policies with the restored ones, and the restored tokens of robots
    /// and for enrollment work again. The command shows both first, and asks if there are any.
    Confirm(ConfirmOptions),
}

pub(crate) async fn run(command: Restore, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Restore::Status(remote) => {
            let server = remote.connect(invocation).await?;
            let status = fetch_status(&server).await?;
            remote.output.print(|| format_status(&status), || status_json(&status))
        }
        Restore::Confirm(options) => confirmation::run(&options, invocation).await,
    }
}

async fn fetch_status(server: &Server) -> Result<RestoreStatus, Failure> {
    let response = server.call(server.restore().status(RestoreStatusRequest {})).await;
    response.map_err(|status| {
        request_failure(server, "cannot get the status of the restore of", &status)
    })
}
