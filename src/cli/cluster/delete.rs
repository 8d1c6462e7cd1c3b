//! `muster cluster delete`.

use clap::Args;
use muster_pachyderm::license_v2::DeleteClusterRequest;
use muster_proto::v1::DescribeRequest;
use muster_views::cluster::Cluster;
use serde::Serialize;
use tonic::Code;

use super::fleet_failure;
use crate::arguments::confirm::ConfirmOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Format;
use crate::output::{self, Failure};
use crate::pachctl::delete_cluster::delete_client;

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// ID of the cluster.
    id: String,
    /// Keep the OIDC clients that its enrollment has linked to it, so that users can still log in there.
    #[arg(long)]
    keep_clients: bool,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(PartialEq, Eq)]
struct Plan {
    changes: Vec<String>,
    deleted_clients: Vec<String>,
}

#[derive(Serialize)]
struct DeletionJson<'a> {
    id: &'a str,
    dry_run: bool,
    changes: &'a [String],
    deleted_clients: &'a [String],
}

impl Delete {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let options = &self.options;
        let server = options.remote.connect_for_plan(invocation).await?;
        let plan = self.plan(&server).await?;
        let shown = format!("plan:\n  {}\n", plan.changes.join("\n  "));
        options.show_plan(&shown)?;

        if !options.dry_run {
            let question = format!("This will delete the cluster {}", self.id);
            options
                .confirm(&question, &shown, Box::pin(self.plan(&server)), |current| {
                    *current == plan
                })
                .await?;
            self.apply(&server, &plan).await?;
        }

        match options.remote.output {
            Format::Table if options.dry_run => Ok(()),
            Format::Table => output::data(&format!("cluster {} is deleted\n", self.id)),
            Format::Json => {
                let result = DeletionJson {
                    id: &self.id,
                    dry_run: options.dry_run,
                    changes: &plan.changes,
                    deleted_clients: &plan.deleted_clients,
                };
                output::data(&output::json_text(result))
            }
        }
    }

    async fn plan(&self, server: &Server) -> Result<Plan, Failure> {
        let request = DescribeRequest { id: self.id.clone() };
        let described = server.call(server.fleet().describe(request)).await.map_err(|status| {
            if status.code() == Code::NotFound {
                return Failure::new(format!("there is no cluster {:?}", self.id))
                    .hint("muster cluster list");
            }
            fleet_failure(server, "cannot find the cluster at", &status)
        })?;
        let cluster = Cluster::from(described.cluster.unwrap_or_default());
        if cluster.is_own_registration() {
            return Err(Failure::new(
                "localhost is Muster's own registration, without which Muster rejects most users",
            ));
        }

        let mut changes = vec![
            format!(
                "delete the cluster {} at {}, and stop monitoring it",
                cluster.id, cluster.address
            ),
            "if it still gets its license from Muster, it loses it at its next heartbeat (up to Pachyderm 2.11)".to_owned(),
        ];
        changes.extend(
            described
                .enrollment_tokens
                .iter()
                .map(|id| format!("revoke the enrollment token {id}")),
        );
        let mut deleted_clients = Vec::new();
        if let Some(management) = cluster.management {
            changes.push("changes of policies and locks no longer reach it".to_owned());
            for client in management.clients {
                if self.keep_clients {
                    changes
                        .push(format!("keep the OIDC client {client}, so users can still log in"));
                } else {
                    changes.push(format!(
                        "delete the OIDC client {client}, which disables its logins through Muster"
                    ));
                    deleted_clients.push(client);
                }
            }
        }
        Ok(Plan { changes, deleted_clients })
    }

    async fn apply(&self, server: &Server, plan: &Plan) -> Result<(), Failure> {
        // The cluster comes first: if that is refused, its logins must continue to work.
        let request = DeleteClusterRequest { id: self.id.clone() };
        let deleted = server.call(server.license().delete_cluster(request)).await;
        deleted.map_err(|status| fleet_failure(server, "cannot delete the cluster at", &status))?;

        for client in &plan.deleted_clients {
            delete_client(server, client, &plan.deleted_clients).await?;
        }
        Ok(())
    }
}
