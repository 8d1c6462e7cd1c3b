//! What the users of a deleted connector keep, and `muster user forget`, which ends it.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use muster_proto::v1::{ForgetUsersRequest, ListUsersRequest};
use muster_views::shell::quote;
use serde::Serialize;
use tonic::{Code, Status};

use super::all_accounts;
use crate::arguments::confirm::ConfirmOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Format;
use crate::cluster::fleet_failure;
use crate::output::{self, Failure};

/// Addresses in one sentence.
const NAMED_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct Forget {
    /// ID of the deleted connector.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    connector: String,
    #[command(flatten)]
    options: ConfirmOptions,
}

async fn addresses_at(server: &Server, connector: &str) -> Result<Vec<String>, Status> {
    let request =
        ListUsersRequest { connector: connector.to_owned(), ..ListUsersRequest::default() };
    Ok(all_accounts(server, request)
        .await?
        .accounts
        .into_iter()
        .map(|account| account.address)
        .collect())
}

fn users_text(addresses: &[String]) -> String {
    let named: Vec<&str> = addresses.iter().take(NAMED_MAX).map(String::as_str).collect();
    let more = if addresses.len() > NAMED_MAX { ", ..." } else { "" };
    format!("{} user(s) ({}{more})", addresses.len(), named.join(", "))
}

/// It only offers a command, because scripts that delete a connector expect no question.
pub(crate) async fn warn_of_remaining_tokens(server: &Server, connector: &str) {
    let users = match addresses_at(server, connector).await {
        Ok(addresses) if addresses.is_empty() => return,
        Ok(addresses) => users_text(&addresses),
        // Auth is off, or the server is Pachyderm's.
        Err(status) if status.code() == Code::Unimplemented => return,
        Err(_) => "its users".to_owned(),
    };
    output::write_stderr_line(&format!(
        "warning: {users} keep their tokens at Muster and at clusters; to revoke them, run: \
         muster user forget --connector {}",
        quote(connector)
    ));
}

#[derive(Serialize)]
struct ForgottenJson<'a> {
    dry_run: bool,
    users: &'a [String],
}

impl Forget {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let options = &self.options;
        let server = options.remote.connect_for_plan(invocation).await?;
        let plan = async || {
            let addresses = addresses_at(&server, &self.connector).await;
            addresses.map_err(|status| fleet_failure(&server, "cannot list the users of", &status))
        };
        let addresses = plan().await?;
        if addresses.is_empty() {
            return Err(Failure::new(format!(
                "no account belongs to the connector {:?}",
                self.connector
            ))
            .hint("muster user list"));
        }

        let shown = format!(
            "plan:\n  revoke all tokens of {} at Muster and at managed clusters\n  users who have \
             another connector can log in again\n",
            users_text(&addresses)
        );
        options.show_plan(&shown)?;
        if !options.dry_run {
            let question = "This will sign these users out";
            options
                .confirm(question, &shown, Box::pin(plan()), |current| *current == addresses)
                .await?;
            self.forget_all(&server).await?;
        }

        match options.remote.output {
            Format::Table if options.dry_run => Ok(()),
            Format::Table => output::data(&format!("{} user(s) are signed out\n", addresses.len())),
            Format::Json => output::data(&output::json_text(ForgottenJson {
                dry_run: options.dry_run,
                users: &addresses,
            })),
        }
    }

    async fn forget_all(&self, server: &Server) -> Result<(), Failure> {
        loop {
            let request = ForgetUsersRequest { connector: self.connector.clone() };
            let done = server.call(server.management().forget_users(request)).await;
            let done = done
                .map_err(|status| fleet_failure(server, "cannot sign all users out at", &status))?;
            if done.remaining == 0 {
                return Ok(());
            }
        }
    }
}
