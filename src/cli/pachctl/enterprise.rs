//! `muster enterprise …`: the registration of a cluster with the enterprise server.

use clap::{Args, Subcommand};
use muster_pachyderm::enterprise_v2::pause_status_response::PauseStatus;
use muster_pachyderm::enterprise_v2::{
    ActivateRequest, DeactivateRequest, GetStateRequest, GetStateResponse, HeartbeatRequest,
    PauseRequest, PauseStatusRequest, State, UnpauseRequest,
};
use muster_pachyderm::license_v2::{
    AddClusterRequest, DeleteClusterRequest, ListUserClustersRequest, UserClusterInfo,
};
use muster_proto::v1::DescribeRequest;
use serde::Serialize;
use tonic::Status;

use super::contexts::IgnoredArgs;
use crate::arguments::shown::{Shown, ShownWithIgnored};
use crate::client::config::context::{Context, IMPORTED};
use crate::client::config::{ConfigFile, ContextKind};
use crate::client::connect::{Invocation, Server};
use crate::client::dial::port_of_url;
use crate::client::failures::raw;
use crate::cluster::single_replica;
use crate::format::go_format;
use crate::output::{self, Failure};

/// Manage the registration of a cluster with the enterprise server.
#[derive(Debug, Subcommand)]
pub(crate) enum Enterprise {
    /// Register the active context's cluster with the enterprise server.
    Register(Register),
    /// Print the state and the expiration of the server's license.
    GetState {
        #[command(flatten)]
        on: EnterpriseServerArgs,
        #[command(flatten)]
        shown: Shown,
    },
    /// Let the server send a heartbeat to its license server immediately.
    Heartbeat(EnterpriseServerArgs),
    /// Deactivate the enterprise features of the active context's cluster.
    Deactivate,
    /// Import the registered clusters as contexts.
    SyncContexts(IgnoredArgs),
    /// Pause the server.
    Pause(IgnoredArgs),
    /// Unpause the server.
    Unpause(IgnoredArgs),
    /// Print whether the server is paused.
    PauseStatus(ShownWithIgnored),
}

#[derive(Debug, Args)]
pub(crate) struct Register {
    /// ID of the cluster, preferably the name of its context.
    #[arg(long, default_value = "", hide_default_value = true)]
    id: String,
    /// Address at which the enterprise server reaches the cluster. Default: the active context's
    /// address.
    #[arg(long, default_value = "", hide_default_value = true)]
    pachd_address: String,
    /// Address at which users reach the cluster. Default: the active context's address.
    #[arg(long, default_value = "", hide_default_value = true)]
    pachd_user_address: String,
    /// Address at which the cluster reaches the enterprise server. Default: the address of the
    /// enterprise context.
    #[arg(long, default_value = "", hide_default_value = true)]
    enterprise_server_address: String,
    /// Deployment ID of the cluster. Default: requested from the cluster.
    #[arg(long, default_value = "", hide_default_value = true)]
    cluster_deployment_id: String,
}

#[derive(Debug, Args)]
pub(crate) struct EnterpriseServerArgs {
    /// Connect to the enterprise server instead of the active context's server.
    #[arg(long)]
    enterprise: bool,
    #[command(flatten)]
    ignored: IgnoredArgs,
}

impl EnterpriseServerArgs {
    fn context_kind(&self) -> ContextKind {
        if self.enterprise { ContextKind::Enterprise } else { ContextKind::Active }
    }
}

pub(crate) async fn run(command: Enterprise, invocation: &Invocation) -> Result<(), Failure> {
    let open = |which| Server::open(invocation, which);
    match command {
        Enterprise::Register(register) => {
            let cluster =
                Server::open(&invocation.with_contexts_only(), ContextKind::Active).await?;
            let server = open(ContextKind::Enterprise).await?;
            register.run(&cluster, &server, invocation).await
        }
        Enterprise::GetState { on, shown } => {
            let server = open(on.context_kind()).await?;
            print_state(&server, shown).await
        }
        Enterprise::Heartbeat(on) => {
            let server = open(on.context_kind()).await?;
            let response = server.call(server.enterprise().heartbeat(HeartbeatRequest {})).await;
            response
                .map_err(|status| raw(&status).context("could not sync with license server"))?;
            server.confirm("Sent a heartbeat of the server");
            Ok(())
        }
        Enterprise::Deactivate => {
            let server = open(ContextKind::Active).await?;
            let response = server.call(server.enterprise().deactivate(DeactivateRequest {})).await;
            response.map_err(|status| raw(&status))?;
            server.confirm("Deactivated the enterprise features");
            Ok(())
        }
        Enterprise::SyncContexts(_) => {
            let server = open(ContextKind::Enterprise).await?;
            sync_contexts(&server, invocation).await
        }
        Enterprise::Pause(_) => {
            let server = open(ContextKind::Enterprise).await?;
            let response = server.call(server.enterprise().pause(PauseRequest {})).await;
            response.map_err(|status| raw(&status).context("could not pause cluster"))?;
            server.confirm("Paused the server");
            Ok(())
        }
        Enterprise::Unpause(_) => {
            let server = open(ContextKind::Enterprise).await?;
            let response = server.call(server.enterprise().unpause(UnpauseRequest {})).await;
            response.map_err(|status| raw(&status).context("could not unpause cluster"))?;
            server.confirm("Unpaused the server");
            Ok(())
        }
        Enterprise::PauseStatus(args) => {
            let server = open(ContextKind::Enterprise).await?;
            print_pause_status(&server, args.shown).await
        }
    }
}

#[derive(Serialize)]
struct StateJson {
    state: &'static str,
    expires: Option<String>,
}

async fn print_state(server: &Server, shown: Shown) -> Result<(), Failure> {
    let response = server.call(server.enterprise().get_state(GetStateRequest {})).await;
    let license = response.map_err(|status| raw(&status))?;
    let expires = license.info.and_then(|info| info.expires).map(|time| time.to_string());
    let json = StateJson { state: license.state().as_str_name(), expires };
    shown.print(&format_state(&license), &json)
}

async fn sync_contexts(server: &Server, invocation: &Invocation) -> Result<(), Failure> {
    let request = ListUserClustersRequest {};
    let response = server.call(server.license().list_user_clusters(request)).await;
    let clusters = response.map_err(|status| raw(&status))?.clusters;

    let mut file = ConfigFile::load_to_change(&invocation.environment)?;
    update_contexts(&clusters, &mut file);
    file.save()?;
    server.confirm("Stored a context for each cluster that is registered");
    Ok(())
}

#[derive(Serialize)]
struct PauseStatusJson {
    status: &'static str,
}

async fn print_pause_status(server: &Server, shown: Shown) -> Result<(), Failure> {
    let response = server.call(server.enterprise().pause_status(PauseStatusRequest {})).await;
    let response = response.map_err(|status| raw(&status).context("could not get pause status"))?;
    shown.print(
        pause_text(response.status()),
        &PauseStatusJson { status: response.status().as_str_name() },
    )
}

impl Register {
    /// Registers the cluster with the server, then activates the cluster. Deletes the registration
    /// if the activation fails before the cluster has used it.
    async fn run(
        self,
        cluster: &Server,
        server: &Server,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let given_or = |given: String, address: &muster_base::net::address::Address| {
            if given.is_empty() { address.to_string() } else { given }
        };
        let cluster_deployment_id = if self.cluster_deployment_id.is_empty() {
            cluster.deployment_id().await.map_err(|status| {
                raw(&status).context("could not get cluster ID: failed to inspect cluster")
            })?
        } else {
            self.cluster_deployment_id
        };

        let request = AddClusterRequest {
            id: self.id.clone(),
            address: given_or(self.pachd_address, &cluster.address),
            secret: String::new(),
            user_address: given_or(self.pachd_user_address, &cluster.address),
            cluster_deployment_id,
            enterprise_server: server.context.context.enterprise_server,
        };
        let added = server.call(server.license().add_cluster(request)).await.map_err(|status| {
            raw(&status).context("could not register pachd with the license service")
        })?;

        let license_server = given_or(
            port_of_url(self.enterprise_server_address, &invocation.environment).await,
            &server.address,
        );
        for warning in
            single_replica::warnings(server, license_server.parse().ok().as_ref(), None).await
        {
            output::write_stderr_line(&format!("warning: {warning}"));
        }

        let request = ActivateRequest { id: self.id.clone(), secret: added.secret, license_server };
        let response = cluster.call(cluster.enterprise().activate(request)).await;
        let Err(activation_error) = response else {
            server.confirm(&format!("Registered the cluster {}", self.id));
            return Ok(());
        };
        Err(roll_back(server, &self.id, &activation_error).await)
    }
}

/// Deletes a registration after a failed activation, unless the cluster may use it. Returns the
/// failure to report.
async fn roll_back(server: &Server, id: &str, status: &Status) -> Failure {
    let activation_error = go_format::rpc_error(status);
    if has_heartbeat(server, id).await {
        return Failure::pachctl(format!(
            "the registration was kept, because the cluster may use it: check with 'muster \
             enterprise get-state'; to retry, first delete it with 'muster license \
             delete-cluster --id {id}': could not register with the license server.: \
             {activation_error}"
        ));
    }

    let request = DeleteClusterRequest { id: id.to_owned() };
    if let Err(rollback_error) = server.call(server.license().delete_cluster(request)).await {
        let rollback_error = go_format::rpc_error(&rollback_error);
        return Failure::pachctl(format!(
            "also failed to rollback creation of cluster with ID, {id}.To retry enterprise \
             registration, first delete this cluster with 'pachctl license delete-cluster --id \
             {id}'.: {rollback_error}: {rollback_error}: could not register with the license \
             server.: {activation_error}"
        ));
    }

    let hint = if status.message().starts_with("unknown service") {
        "Pachyderm 2.12 and later have no enterprise service: enroll it with muster cluster enroll"
    } else {
        "check that the cluster can reach --enterprise-server-address"
    };
    Failure::pachctl(format!("could not register with the license server.: {activation_error}"))
        .hint(hint)
}

/// A cluster stores its registration after the first heartbeat, also if its response is then lost.
/// False for other servers than Muster.
async fn has_heartbeat(server: &Server, id: &str) -> bool {
    let found = server.call(server.fleet().describe(DescribeRequest { id: id.to_owned() })).await;
    found.ok().and_then(|it| it.cluster).is_some_and(|it| it.last_heartbeat.is_some())
}

/// Adds and updates the contexts of the registered clusters. Never removes contexts.
fn update_contexts(clusters: &[UserClusterInfo], file: &mut ConfigFile) {
    for cluster in clusters {
        let mut context = match file.context(&cluster.id) {
            None => Context { source: IMPORTED, ..Context::default() },
            Some(mut context) => {
                if context.cluster_deployment_id != cluster.cluster_deployment_id {
                    // The token is invalid for another deployment.
                    context.session_token.clear();
                }
                context
            }
        };
        context.cluster_deployment_id.clone_from(&cluster.cluster_deployment_id);
        context.pachd_address.clone_from(&cluster.address);
        context.enterprise_server = cluster.enterprise_server;
        file.set_context(&cluster.id, &context);
    }
}

fn format_state(response: &GetStateResponse) -> String {
    if response.state() == State::None {
        return "No Pachyderm Enterprise token was found\n".to_owned();
    }
    format!(
        "Pachyderm Enterprise token state: {}\nExpiration: {}\n",
        response.state().as_str_name(),
        go_format::time_text(response.info.as_ref().and_then(|info| info.expires.as_ref())),
    )
}

fn pause_text(status: PauseStatus) -> &'static str {
    match status {
        PauseStatus::Unpaused => "unpaused\n",
        PauseStatus::PartiallyPaused => "partially-paused\n",
        PauseStatus::Paused => "paused\n",
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use muster_pachyderm::enterprise_v2::TokenInfo;

    use super::*;
    use crate::environment::Environment;

    #[test]
    fn a_missing_expiration_is_the_epoch() {
        let mut response = GetStateResponse::default();
        assert_eq!(format_state(&response), "No Pachyderm Enterprise token was found\n");
        response.set_state(State::HeartbeatFailed);
        response.info = Some(TokenInfo::default());
        expect![[r#"
            Pachyderm Enterprise token state: HEARTBEAT_FAILED
            Expiration: 1970-01-01 00:00:00 +0000 UTC
        "#]]
        .assert_eq(&format_state(&response));
    }

    #[test]
    fn contexts_are_added_and_updated_but_never_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.json");
        let text = r#"{"v2": {"active_context": "a", "contexts": {
            "a": {"pachd_address": "old", "session_token": "t", "cluster_deployment_id": "1"},
            "b": {"pachd_address": "old", "session_token": "t", "cluster_deployment_id": "2"},
            "z": {}}}}"#;
        std::fs::write(&path, text).unwrap();
        let environment = Environment { pach_config: Some(path), ..Environment::default() };
        let mut file = ConfigFile::load(&environment).unwrap();
        let cluster = |id: &str, deployment: &str, address: &str| UserClusterInfo {
            id: id.to_owned(),
            cluster_deployment_id: deployment.to_owned(),
            address: address.to_owned(),
            enterprise_server: false,
        };
        update_contexts(
            &[cluster("a", "9", "h:1"), cluster("b", "2", "h:2"), cluster("c", "3", "h:3")],
            &mut file,
        );
        expect![[r#"
            {
              "v2": {
                "active_context": "a",
                "contexts": {
                  "a": {
                    "pachd_address": "h:1",
                    "cluster_deployment_id": "9"
                  },
                  "b": {
                    "pachd_address": "h:2",
                    "session_token": "t",
                    "cluster_deployment_id": "2"
                  },
                  "c": {
                    "source": 3,
                    "pachd_address": "h:3",
                    "cluster_deployment_id": "3"
                  },
                  "z": {}
                }
              }
            }
        "#]]
        .assert_eq(&file.text());
    }
}
