//! `muster license delete-cluster`, which can also delete the cluster's linked OIDC clients.

use clap::Args;
use muster_base::license::SELF_ID;
use muster_pachyderm::identity_v2::DeleteOidcClientRequest;
use muster_pachyderm::license_v2::DeleteClusterRequest;
use muster_proto::v1::{DescribeRequest, DescribeResponse, FleetCluster};
use tonic::{Code, Status};

use crate::arguments::confirm;
use crate::client::connect::Server;
use crate::client::failures::failure_without_code;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct DeleteCluster {
    /// ID of the cluster.
    #[arg(long, default_value = "", hide_default_value = true)]
    id: String,
    /// Also delete the OIDC clients that its enrollment has linked to it, which disables its
    /// logins. Default: ask at a terminal, otherwise keep them.
    #[arg(long)]
    delete_clients: bool,
    /// Keep its OIDC clients without asking.
    #[arg(long, conflicts_with = "delete_clients")]
    keep_clients: bool,
}

impl DeleteCluster {
    pub(super) async fn run(self, server: &Server) -> Result<(), Failure> {
        let described =
            server.call(server.fleet().describe(DescribeRequest { id: self.id.clone() })).await;
        let is_unknown = described.as_ref().is_err_and(|status| status.code() == Code::NotFound);
        let cluster = self.relevant(described)?;
        let is_enrolled = cluster.management.is_some();
        let clients = cluster.management.unwrap_or_default().clients;
        let is_own = self.id == SELF_ID && (cluster.enterprise_server || cluster.id.is_empty());
        let names = clients.join(", ");
        let question =
            format!("Also delete its OIDC clients ({names}), which disables its logins?");
        let is_kept = !clients.is_empty() && !self.delete_clients && !confirm::ask(&question)?;
        // The cluster first: if that is refused, its logins must continue to work.
        let request = DeleteClusterRequest { id: self.id.clone() };
        let deleted = server.call(server.license().delete_cluster(request)).await;
        deleted.map_err(|status| failure_without_code(&status))?;
        if is_unknown {
            server.confirm(&format!("Nothing was deleted: there is no cluster {}", self.id));
        } else {
            server.confirm(&format!("Deleted the cluster {}", self.id));
        }

        if is_own {
            output::write_stderr_line(
                "warning: localhost is the server's own registration, without which it can refuse all \
                 users except administrators: muster license activate restores it",
            );
        }
        if is_enrolled {
            output::write_stderr_line(
                "warning: up to Pachyderm 2.11, the cluster loses its license at its next \
                 heartbeat, and then only its administrators can use it",
            );
        }
        if is_kept {
            output::write_stderr_line(&format!(
                "warning: users can still log in at the cluster: delete its OIDC clients \
                 ({names}) with muster idp delete-client"
            ));
        } else {
            for id in &clients {
                delete_client(server, id, &clients).await?;
                output::write_stderr_line(&format!("deleted the OIDC client {id}"));
            }
        }
        // Only the cluster's heartbeats name it, so it may belong to another one.
        let reported = cluster.client_id;
        if !reported.is_empty() && !cluster.enterprise_server && !clients.contains(&reported) {
            output::write_stderr_line(&format!(
                "warning: the OIDC client {reported} is kept, as it is not linked to the cluster: \
                 if nothing else uses it, delete it with muster idp delete-client"
            ));
        }
        Ok(())
    }

    /// Empty if its clients are of no interest, or cannot be known.
    fn relevant(
        &self,
        described: Result<DescribeResponse, Status>,
    ) -> Result<FleetCluster, Failure> {
        if self.keep_clients {
            return Ok(FleetCluster::default());
        }
        match described {
            Ok(it) => Ok(it.cluster.unwrap_or_default()),
            Err(status) if self.delete_clients => {
                Err(Failure::new("cannot find the cluster's OIDC clients")
                    .cause(status.message())
                    .hint("muster idp list-client, then muster idp delete-client"))
            }
            // Such as Pachyderm's enterprise server, which links no clients.
            Err(_) => Ok(FleetCluster::default()),
        }
    }
}

/// Deletes one of the `linked` clients of a cluster that was just deleted.
pub(crate) async fn delete_client(
    server: &Server,
    id: &str,
    linked: &[String],
) -> Result<(), Failure> {
    let request = DeleteOidcClientRequest { id: id.to_owned() };
    let deleted = server.call(server.identity().delete_oidc_client(request)).await;
    deleted.map(drop).map_err(|status| {
        Failure::new(format!("the cluster is deleted, but not its OIDC client {id}"))
            .cause(status.message())
            .hint(format!("muster idp delete-client, for what remains of {}", linked.join(", ")))
    })
}
