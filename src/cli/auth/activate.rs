//! Activates and deactivates auth.

use std::io::{self, BufRead as _, Read as _};

use clap::Args;
use muster_proto::auth_v2::{
    ActivateRequest, DeactivateRequest, OidcConfig, SetConfigurationRequest,
};
use muster_proto::identity_v2::{
    CreateOidcClientRequest, DeleteAllRequest, DeleteOidcClientRequest,
    GetIdentityServerConfigRequest, GetOidcClientRequest, IdentityServerConfig, OidcClient,
    SetIdentityServerConfigRequest, UpdateOidcClientRequest,
};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Status};

use super::{IgnoredArgs, ServerArgs, read_token, store_token};
use crate::cli::output::{self, Failure};
use crate::cli::pachctl::config::{ConfigFile, ContextKind};
use crate::cli::pachctl::connect::{Invocation, Server};
use crate::cli::pachctl::failures::failure_without_code;

/// pachctl's warning above a root token, unchanged.
pub(super) const WARNING: &str = "WARNING: DO NOT LOSE THE AUTH TOKEN BELOW. STORE IT SECURELY FOR \
THE LIFE OF THE CLUSTER.THIS TOKEN WILL ALWAYS HAVE ADMIN ACCESS TO FIX THE CLUSTER CONFIGURATION.";

const ALREADY_ACTIVATED: &str = "the auth service is already activated";
const ID_EXISTS: &str = "ID already exists";
/// Limits the input that is read for a confirmation.
const CONFIRMATION_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Args)]
pub(crate) struct Activate {
    #[command(flatten)]
    on: ServerArgs,
    /// Read the root token from standard input instead of generating one.
    #[arg(long)]
    supply_root_token: bool,
    /// Do not configure an identity provider.
    #[arg(long = "only-activate")]
    without_provider: bool,
    /// Issuer URL of the identity provider.
    #[arg(long, default_value = "http://pachd:1658/")]
    issuer: String,
    /// Redirect URI to which the identity provider sends users after the login.
    #[arg(long, default_value = "http://localhost:30657/authorization-code/callback")]
    redirect: String,
    /// Client ID of the server at the identity provider.
    #[arg(long, default_value = "pachd")]
    client_id: String,
    /// Clients whose ID tokens are accepted for a login.
    #[arg(long, value_delimiter = ',')]
    trusted_peers: Vec<String>,
    /// Scopes to request from the identity provider.
    #[arg(long, value_delimiter = ',', default_value = "email,profile,groups,openid")]
    scopes: Vec<String>,
    /// Reject users whose e-mail address the identity provider has not verified.
    #[arg(long, conflicts_with = "without_provider")]
    require_email_verified: bool,
    #[command(flatten)]
    ignored: IgnoredArgs,
}

impl Activate {
    pub(super) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        // Scripts pass empty lists as an empty string.
        for list in [&mut self.trusted_peers, &mut self.scopes] {
            list.retain(|it| !it.is_empty());
        }
        let which = self.on.context_kind();
        let mut server = Server::open(invocation, which).await?;
        let root_token = if self.supply_root_token { read_token()? } else { String::new() };
        let response = server.call(server.auth().activate(ActivateRequest { root_token })).await;
        match response {
            Ok(activated) => {
                let token = activated.pach_token;
                server.set_token(&token)?;
                // Printed before anything can fail: the token cannot be requested again.
                output::secret(&format!("{WARNING}\nPachyderm root token:\n{token}\n"))?;
                if let Err(failure) = store_token(invocation, which, &token) {
                    output::write_stderr_line(&format!(
                        "cannot store the token in the context: {}",
                        failure.text()
                    ));
                }
            }
            // A repeated activation uses the token that the first one stored.
            Err(status) if status.message().contains(ALREADY_ACTIVATED) => (),
            Err(status) => {
                return Err(
                    failure_without_code(&status).context("error activating Pachyderm auth")
                );
            }
        }
        if which == ContextKind::Active {
            activate_repos_and_pipelines(&server).await?;
        }
        if self.without_provider {
            return Ok(());
        }
        let file = ConfigFile::load(&invocation.environment)?;
        let own = file.select(ContextKind::Enterprise, &invocation.environment)?;
        if own.name == server.context.name {
            return self.use_own_provider(&server).await;
        }
        let provider = Server::open(invocation, ContextKind::Enterprise).await?;
        self.use_enterprise_provider(&provider, &server).await
    }

    /// Configures the login with the server's own identity provider.
    async fn use_own_provider(self, server: &Server) -> Result<(), Failure> {
        let config = IdentityServerConfig { issuer: self.issuer.clone(), ..Default::default() };
        let request = SetIdentityServerConfigRequest { config: Some(config) };
        let response = server.call(server.identity().set_identity_server_config(request)).await;
        response.map_err(|status| {
            failure_without_code(&status)
                .context("failed to configure identity server issuer")
                .hint("auth is active; --only-activate skips the identity provider")
        })?;
        let issuer = self.issuer.clone();
        let outer = "failed to configure OIDC in pachd";
        self.register_client(server, server, issuer, outer).await
    }

    /// Configures the login with the identity provider of the enterprise server, and uses its
    /// issuer.
    async fn use_enterprise_provider(
        self,
        provider: &Server,
        member: &Server,
    ) -> Result<(), Failure> {
        let request = GetIdentityServerConfigRequest {};
        let response = provider.call(provider.identity().get_identity_server_config(request)).await;
        let found = response.map_err(|status| {
            failure_without_code(&status)
                .context("failed to get identity server issuer")
                .hint("auth is active; --only-activate skips the identity provider")
        })?;
        let issuer = found.config.unwrap_or_default().issuer;
        // The additional full stop is pachctl's.
        self.register_client(provider, member, issuer, "failed to configure OIDC in pachd.").await
    }

    /// Registers `server` as an OIDC client of the provider and stores the client in its settings.
    async fn register_client(
        self,
        provider: &Server,
        server: &Server,
        issuer: String,
        outer: &str,
    ) -> Result<(), Failure> {
        let client = OidcClient {
            id: self.client_id.clone(),
            name: self.client_id.clone(),
            redirect_uris: vec![self.redirect.clone()],
            trusted_peers: self.trusted_peers,
            ..Default::default()
        };
        let is_own = provider.context.name == server.context.name;
        let created = create_client(provider, client.clone()).await;
        let is_new = created.is_ok();
        let secret = match created {
            Err(status) if is_own && status.message().contains(ID_EXISTS) => {
                reuse_client(provider, client).await
            }
            created => created,
        };
        let client_secret = secret.map_err(|status| {
            failure_without_code(&status).context("failed to configure OIDC client ID")
        })?;
        let configuration = OidcConfig {
            issuer,
            client_id: self.client_id.clone(),
            client_secret,
            redirect_uri: self.redirect,
            scopes: self.scopes,
            localhost_issuer: is_own,
            require_email_verified: self.require_email_verified,
            ..Default::default()
        };
        let request = SetConfigurationRequest { configuration: Some(configuration) };
        let set = server.call(server.auth().set_configuration(request)).await;
        let Err(status) = set else { return Ok(()) };
        let failure = failure_without_code(&status).context(outer);
        if !is_new {
            return Err(failure);
        }
        // So that the next run can create it again. pachctl sends this to the member by mistake.
        let id = self.client_id;
        let request = DeleteOidcClientRequest { id: id.clone() };
        let deleted = provider.call(provider.identity().delete_oidc_client(request)).await;
        Err(match deleted {
            Ok(_) => failure,
            Err(status) => failure.context(&format!(
                "failed to rollback creation of client with ID: {id}.to retry auth activation, first \
                 delete this client with 'pachctl idp delete-client {id}'.: {}",
                status.message()
            )),
        })
    }
}

async fn create_client(provider: &Server, client: OidcClient) -> Result<String, Status> {
    let request = CreateOidcClientRequest { client: Some(client) };
    let created = provider.call(provider.identity().create_oidc_client(request)).await?;
    Ok(created.client.unwrap_or_default().secret)
}

/// Updates the client that an earlier activation created, and returns its secret.
async fn reuse_client(provider: &Server, client: OidcClient) -> Result<String, Status> {
    let id = client.id.clone();
    let request = UpdateOidcClientRequest { client: Some(client) };
    provider.call(provider.identity().update_oidc_client(request)).await?;
    let request = GetOidcClientRequest { id };
    let found = provider.call(provider.identity().get_oidc_client(request)).await?;
    Ok(found.client.unwrap_or_default().secret)
}

/// Activates auth for the repos and pipelines of a cluster. An enterprise server has none, which is
/// not a failure here; pachctl aborts.
async fn activate_repos_and_pipelines(server: &Server) -> Result<(), Failure> {
    let steps = [
        (PathAndQuery::from_static("/pfs_v2.API/ActivateAuth"), "existing PFS repos"),
        (PathAndQuery::from_static("/pps_v2.API/ActivateAuth"), "existing PPS pipelines"),
    ];
    for (path, what) in steps {
        ignore_unimplemented(server.call(server.call_with_empty_messages(path)).await).map_err(
            |status| {
                failure_without_code(&status).context(&format!(
                    "error configuring auth for {what} - run `pachctl auth activate` again"
                ))
            },
        )?;
    }
    Ok(())
}

/// Ignores the error of a method that the server does not implement. Pachyderm returns the same
/// code for other errors; for an unknown method the text is empty or starts with `unknown `.
fn ignore_unimplemented<T>(response: Result<T, Status>) -> Result<(), Status> {
    match response {
        Ok(_) => Ok(()),
        Err(status)
            if status.code() == Code::Unimplemented
                && (status.message().is_empty() || status.message().starts_with("unknown ")) =>
        {
            Ok(())
        }
        Err(status) => Err(status),
    }
}

/// Requires a confirmation, then deactivates auth and deletes its data.
pub(super) async fn deactivate(which: ContextKind, invocation: &Invocation) -> Result<(), Failure> {
    output::data(
        "Are you sure you want to delete ALL auth information (ACLs, tokens, and admins) in this \
         cluster, and expose ALL data? yN\n",
    )?;
    let mut line = String::new();
    let read = io::stdin().lock().take(CONFIRMATION_BYTES_MAX).read_line(&mut line);
    read.map_err(|error| Failure::pachctl(error.to_string()))?;
    // Without a newline the input is incomplete.
    if !line.ends_with('\n') {
        return Err(Failure::pachctl("EOF"));
    }
    if !line.starts_with(['y', 'Y']) {
        return Err(Failure::pachctl("operation aborted"));
    }
    let server = Server::open(invocation, which).await?;
    let provider = server.call(server.identity().delete_all(DeleteAllRequest {})).await;
    ignore_unimplemented(provider).map_err(|status| failure_without_code(&status))?;
    let response = server.call(server.auth().deactivate(DeactivateRequest {})).await;
    response.map(drop).map_err(|status| failure_without_code(&status))
}
