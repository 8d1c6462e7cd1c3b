//! `muster license delete-cluster`, which can also delete the cluster's linked OIDC clients.

use clap::Args;
use muster_proto::identity_v2::DeleteOidcClientRequest;
use muster_proto::license_v2::DeleteClusterRequest;
use muster_proto::muster::v1::DescribeRequest;
use tonic::Code;

use crate::arguments::confirm;
use crate::client::connect::Server;
use crate::client::failures::failure_without_code;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct DeleteCluster {
    /// ID of the cluster.
    #[arg(long, default_value = "", hide_default_value = true)]
    id: String,
    /// Also delete the OIDC clients that its enrollment has linked to it, which ends its logins.
    /// Default: ask at a terminal, otherwise keep them.
    #[arg(long)]
    delete_clients: bool,
    /// Keep its OIDC clients without asking.
    #[arg(long, conflicts_with = "delete_clients")]
    keep_clients: bool,
}

impl DeleteCluster {
    pub(super) async fn run(self, server: &Server) -> Result<(), Failure> {
        let clients = self.linked_clients(server).await?;
        let names = clients.join(", ");
        let question = format!("Also delete its OIDC clients ({names}), which ends its logins?");
        let is_kept = !clients.is_empty() && !self.delete_clients && !confirm::ask(&question)?;
        // The clients first: after a failure, the cluster still names the remaining ones.
        for id in clients.iter().filter(|_| !is_kept) {
            let request = DeleteOidcClientRequest { id: id.clone() };
            let deleted = server.call(server.identity().delete_oidc_client(request)).await;
            deleted.map_err(|status| {
                failure_without_code(&status).context(&format!("cannot delete the client {id}"))
            })?;
            output::write_stderr_line(&format!("deleted the OIDC client {id}"));
        }
        let request = DeleteClusterRequest { id: self.id };
        let deleted = server.call(server.license().delete_cluster(request)).await;
        deleted.map_err(|status| failure_without_code(&status))?;
        if is_kept {
            output::write_stderr_line(&format!(
                "warning: users can still log in at the cluster: delete its OIDC clients \
                 ({names}) with muster idp delete-client"
            ));
        }
        Ok(())
    }

    async fn linked_clients(&self, server: &Server) -> Result<Vec<String>, Failure> {
        if self.keep_clients {
            return Ok(Vec::new());
        }
        match server.call(server.fleet().describe(DescribeRequest { id: self.id.clone() })).await {
            Ok(it) => Ok(it.cluster.and_then(|it| it.management).unwrap_or_default().clients),
            Err(status) if self.delete_clients && status.code() != Code::NotFound => {
                Err(failure_without_code(&status).context("cannot find the cluster's clients"))
            }
            // Such as Pachyderm's enterprise server, which links no clients.
            Err(_) => Ok(Vec::new()),
        }
    }
}
