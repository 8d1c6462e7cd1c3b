//! `muster connector delete`, which first says whose access ends.

use clap::Args;
use muster_pachyderm::identity_v2::DeleteIdpConnectorRequest;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{CountConnectorUsersResponse, Effects};
use muster_text::escape::escape_line;
use muster_views::effects::first_failure;
use serde::Serialize;
use tonic::Status;

use crate::arguments::confirm::ConfirmOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, request_failure};
use crate::cluster::effects;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Deletion {
    /// ID of the connector.
    id: String,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Serialize)]
struct DeletionJson<'a> {
    connector: &'a str,
    dry_run: bool,
    users_losing_access: u64,
    users_with_another_account: u64,
}

impl Deletion {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let options = &self.options;
        let server = options.remote.connect_for_plan(invocation).await?;
        let (users, planned) = plan(&server, &self.id).await?;
        let shown = plan_text(&self.id, users) + &effects::text(&planned);
        options.show_plan(&shown)?;

        if !options.dry_run {
            if planned.effects.iter().any(|effect| effect.needs_consent) {
                let current = Box::pin(plan(&server, &self.id));
                options
                    .confirm("This will delete the connector", &shown, current, |it| it.0 == users)
                    .await?;
            }
            let request = DeleteIdpConnectorRequest { id: self.id.clone() };
            let response = server.call(server.identity().delete_idp_connector(request)).await;
            response.map_err(|status| {
                request_failure(&server, "cannot delete the connector at", &status)
            })?;
            server.confirm(&format!("Deleted the connector {}", self.id));
        }

        if options.remote.output == Format::Table {
            return Ok(());
        }
        output::data(&output::json_text(DeletionJson {
            connector: &self.id,
            dry_run: options.dry_run,
            users_losing_access: users.leaving,
            users_with_another_account: users.remaining,
        }))
    }
}

async fn plan(
    server: &Server,
    id: &str,
) -> Result<(CountConnectorUsersResponse, Effects), Failure> {
    let failure = |status: Status| {
        request_failure(server, "cannot delete the connector at", &status)
            .next_step("muster connector list")
    };
    let planned = effects::plan(server, Step::DeleteConnector(id.to_owned())).await;
    let mut planned = planned.and_then(first_failure).map_err(failure)?;
    Ok((planned.connector_users.pop().unwrap_or_default(), planned.effects.unwrap_or_default()))
}

fn plan_text(id: &str, users: CountConnectorUsersResponse) -> String {
    let CountConnectorUsersResponse { leaving, remaining, caller_leaves } = users;
    let mut lines = vec![
        "plan:".to_owned(),
        format!("  delete the connector {}", escape_line(id)),
        format!(
            "  revoke the tokens of {leaving} user(s) without another account, at Muster and in managed clusters"
        ),
    ];
    if remaining > 0 {
        lines.push(format!(
            "  {remaining} user(s) with another account stay signed in, and lose the groups from this one"
        ));
    }
    if caller_leaves {
        lines.push("  you lose your own access, and then need the root token".to_owned());
    }
    output::lines(lines)
}
