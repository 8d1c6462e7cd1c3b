//! What pachctl does before the requests of a command: it inspects the cluster, prints its warnings and
//! updates the context.

use muster_pachyderm::admin_v2::{ClusterInfo, InspectClusterRequest};
use muster_pachyderm::auth_v2::AuthenticateRequest;
use muster_pachyderm::pfs_v2::Project;
use tonic::{Code, Status};

use super::choice::{Choice, Style};
use super::connect::{Invocation, Server};
use super::failures::is_auth_inactive;
use crate::client::compatible_version;
use crate::client::config::context::Context;
use crate::client::config::{ConfigError, ConfigFile, ContextKind};
use crate::environment::Environment;
use crate::format::go_format;
use crate::output::{self, Failure};

impl Server {
    /// Connects for a command that Muster shares with pachctl.
    pub async fn open(invocation: &Invocation, which: ContextKind) -> Result<Self, Failure> {
        Server::open_bare(invocation, which).await.map_err(|failure| {
            if failure.is_no_response() { failure.context("could not connect") } else { failure }
        })
    }

    /// Like [`Server::open`], without its prefix in errors.
    pub(crate) async fn open_bare(
        invocation: &Invocation,
        which: ContextKind,
    ) -> Result<Self, Failure> {
        let environment = &invocation.environment;
        let connection = &invocation.connection.clone().without_unusable_variables();
        let mut server =
            Box::pin(Choice { invocation, connection, which, style: Style::Pachctl }.connect())
                .await?;

        server.exchange_id_token(environment).await?;
        server.info = server.inspect_cluster(which).await.map_err(Failure::no_response)?;
        server.print_warnings(environment);
        server.store_deployment_id(environment)?;

        if !server.has_context() {
            server.announce();
        } else if which == ContextKind::Enterprise {
            let name = &server.context.name;
            output::write_stderr_line(&format!("Using enterprise context: {name}"));
        }
        Ok(server)
    }

    /// Exchanges the ID token of the environment for a session token if the context has none. After
    /// a failure the command continues without a token.
    async fn exchange_id_token(&mut self, environment: &Environment) -> Result<(), Failure> {
        let Some(id_token) = environment.dex_token.clone() else { return Ok(()) };
        if !self.token().is_empty() {
            return Ok(());
        }

        let request = AuthenticateRequest { id_token, ..AuthenticateRequest::default() };
        match self.call(self.auth().authenticate(request)).await {
            Ok(response) => {
                self.set_token(&response.pach_token)?;
                self.context.context.session_token.clone_from(&response.pach_token);
                self.update_context(environment, |context| {
                    context.session_token = response.pach_token;
                })
            }
            Err(status) if is_auth_inactive(&status) => Ok(()),
            Err(status) => {
                output::write_stderr_line(&format!(
                    "cannot log in with DEX_TOKEN: {}",
                    go_format::rpc_error(&status)
                ));
                Ok(())
            }
        }
    }

    /// Inspects the cluster, and retries without the project if the server denies access to it.
    async fn inspect_cluster(&self, which: ContextKind) -> Result<ClusterInfo, Failure> {
        let project = match which {
            ContextKind::Active => self.context.context.project.clone(),
            ContextKind::Enterprise => String::new(),
        };
        let mut request = InspectClusterRequest {
            client_version: Some(compatible_version()),
            current_project: Some(Project { name: project.clone() }),
        };

        let mut response = self.inspect(request.clone()).await;
        if let Err(status) = &response
            && matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        {
            output::write_stderr_line(&format!(
                "error checking for project {project:?}: failed to inspect cluster: {}; \
                 retrying without project check",
                go_format::rpc_error(status)
            ));
            request.current_project = None;
            response = self.inspect(request).await;
        }

        response.map_err(|status| {
            let failure = Failure::pachctl(format!(
                "could not get cluster ID: failed to inspect cluster: {}",
                go_format::rpc_error(&status)
            ));
            if status.code() == Code::Unimplemented {
                return failure.hint("is this the gRPC port of a Pachyderm 2.x server or Muster?");
            }
            failure
        })
    }

    async fn inspect(&self, request: InspectClusterRequest) -> Result<ClusterInfo, Status> {
        self.call(self.admin().inspect_cluster(request)).await
    }

    /// The server's deployment ID, requested again as pachctl does in `enterprise register`.
    pub async fn deployment_id(&self) -> Result<String, Status> {
        let request = InspectClusterRequest {
            client_version: Some(compatible_version()),
            current_project: None,
        };
        Ok(self.inspect(request).await?.deployment_id)
    }

    fn print_warnings(&self, environment: &Environment) {
        if !environment.ignore_version_skew {
            if self.info.warnings_ok {
                for warning in &self.info.warnings {
                    output::write_stderr_line(warning);
                }
            } else {
                output::write_stderr_line(
                    "WARNING: The pachyderm server you're connected to is too old to validate \
                     compatibility with this client; please use a client of its own version.",
                );
            }
        }
        if self.info.paused && !environment.ignore_paused_mode {
            output::write_stderr_line(
                "The server is paused; most commands will fail until it is unpaused.",
            );
        }
    }

    /// Stores the deployment ID in a context that has none.
    fn store_deployment_id(&self, environment: &Environment) -> Result<(), Failure> {
        let is_known = !self.context.context.cluster_deployment_id.is_empty();
        if is_known || self.info.deployment_id.is_empty() {
            return Ok(());
        }
        let id = self.info.deployment_id.clone();
        self.update_context(environment, |context| context.cluster_deployment_id = id)
    }

    /// Changes the stored context, unless the server's address is from the environment.
    fn update_context(
        &self,
        environment: &Environment,
        change: impl FnOnce(&mut Context),
    ) -> Result<(), Failure> {
        if environment.pachd_address.is_some() || !self.has_context() {
            return Ok(());
        }
        let mut file = ConfigFile::load_to_change(environment)?;
        let Some(mut context) = file.context(&self.context.name) else { return Ok(()) };
        change(&mut context);
        file.set_context(&self.context.name, &context);
        match file.save() {
            // The file may be mounted read-only, for example from a Kubernetes secret.
            Err(error @ (ConfigError::Unwritable { .. } | ConfigError::NoFolder { .. })) => {
                output::write_stderr_line(&format!(
                    "cannot update the context {}: {error}",
                    self.context.name
                ));
                Ok(())
            }
            saved => Ok(saved?),
        }
    }
}
