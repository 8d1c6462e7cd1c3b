//! Activates auth.

use clap::Args;
use muster_base::secrets::entropy;
use muster_pachyderm::auth_v2::ActivateRequest;
use muster_pachyderm::auth_v2::WhoAmIRequest;
use muster_state::auth::principal;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Status};

use super::login_setup::{LoginFlags, LoginSetup, current_login};
use super::{IgnoredArgs, ServerArgs, if_implemented, read_token, store_token};
use crate::client::config::{ConfigFile, ContextKind};
use crate::client::connect::{Invocation, Server};
use crate::client::failures::failure_without_code;
use crate::output::{self, Failure};

/// pachctl's warning above a root token, unchanged.
pub(super) const WARNING: &str = "WARNING: DO NOT LOSE THE AUTH TOKEN BELOW. STORE IT SECURELY FOR \
THE LIFE OF THE CLUSTER.THIS TOKEN WILL ALWAYS HAVE ADMIN ACCESS TO FIX THE CLUSTER CONFIGURATION.";

const ALREADY_ACTIVATED: &str = "the auth service is already activated";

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
    #[command(flatten)]
    login: LoginFlags,
    #[command(flatten)]
    ignored: IgnoredArgs,
}

impl Activate {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let which = self.on.context_kind();
        let mut server = Server::open(invocation, which).await?;
        output::prepare_for_secret()?;
        // A token that the server generates would be gone with a lost response, and there is no second one.
        let root_token = if self.supply_root_token { read_token()? } else { entropy::uuid() };

        let request = ActivateRequest { root_token: root_token.clone() };
        let response = match server.call(server.auth().activate(request)).await {
            Ok(activated) => Ok(activated.pach_token),
            // A server can also have activated auth itself, with the token of its configuration.
            Err(status)
                if (self.supply_root_token || may_be_done(&status))
                    && is_root_token(&mut server, &root_token).await =>
            {
                Ok(root_token)
            }
            Err(status) => Err(status),
        };
        let was_active = response.is_err();
        match response {
            Ok(token) => use_root_token(&mut server, &token, invocation)?,
            // A repeated activation uses the token that the first one stored.
            Err(status) if status.message().contains(ALREADY_ACTIVATED) => {
                server.confirm("Auth was already active, so there is no new root token");
            }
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

        let current = if was_active { current_login(&server).await } else { Ok(None) };
        let current = current.map_err(|status| {
            failure_without_code(&status).context("failed to read the OIDC configuration")
        })?;
        let enterprise_server = other_enterprise_server(&server, which, invocation).await?;
        let provider = enterprise_server.as_ref().unwrap_or(&server);
        let setup = LoginSetup { flags: &self.login, server: &server, provider };
        Box::pin(setup.run(current.as_ref())).await?;
        server.confirm("Auth is active");
        Ok(())
    }
}

/// Whether the activation may have succeeded.
fn may_be_done(status: &Status) -> bool {
    let is_unknown = [Code::DeadlineExceeded, Code::Unavailable, Code::Cancelled, Code::Unknown];
    is_unknown.contains(&status.code()) && !status.message().contains(ALREADY_ACTIVATED)
}

async fn is_root_token(server: &mut Server, token: &str) -> bool {
    if server.set_token(token).is_err() {
        return false;
    }
    let caller = server.call(server.auth().who_am_i(WhoAmIRequest {})).await;
    let is_root = caller.is_ok_and(|caller| caller.username == principal::ROOT);
    if !is_root {
        let stored = server.context.context.session_token.clone();
        drop(server.set_token(&stored));
    }
    is_root
}

/// Uses a new root token for further requests, prints it, and stores it in the context.
fn use_root_token(
    server: &mut Server,
    token: &str,
    invocation: &Invocation,
) -> Result<(), Failure> {
    server.set_token(token)?;
    // The token is printed before anything can fail, because it cannot be requested again.
    output::secret(&format!("{WARNING}\nPachyderm root token:\n{token}\n"))?;
    if server.has_context()
        && let Err(failure) = store_token(invocation, &server.context.name, token)
    {
        output::write_stderr_line(&format!(
            "cannot store the token in the context: {}",
            failure.text()
        ));
    }
    Ok(())
}

/// The server with the identity provider for `server`; `None` if that is `server` itself.
async fn other_enterprise_server(
    server: &Server,
    which: ContextKind,
    invocation: &Invocation,
) -> Result<Option<Server>, Failure> {
    let environment = &invocation.environment;
    // A Muster that a flag or variable names must not be tied to the one in the enterprise context.
    if which == ContextKind::Enterprise
        || (server.is_muster() && invocation.connection.names_server())
    {
        return Ok(None);
    }
    let selected = ConfigFile::load(environment)?.select(ContextKind::Enterprise, environment)?;
    let is_the_only_server = selected.name == server.context.name || selected.context.is_blank();
    if is_the_only_server && environment.muster_address.is_none() {
        return Ok(None);
    }
    Server::open(&invocation.without_server_flags(), ContextKind::Enterprise).await.map(Some)
}

/// Activates auth for the repos and pipelines of a cluster. An enterprise server has none, which is
/// not a failure here; pachctl aborts.
pub(crate) async fn activate_repos_and_pipelines(server: &Server) -> Result<(), Failure> {
    let steps = [
        (PathAndQuery::from_static("/pfs_v2.API/ActivateAuth"), "existing PFS repos"),
        (PathAndQuery::from_static("/pps_v2.API/ActivateAuth"), "existing PPS pipelines"),
    ];
    for (path, what) in steps {
        if_implemented(server.call(server.call_with_empty_messages(path)).await).map_err(
            |status| {
                failure_without_code(&status).context(&format!(
                    "error configuring auth for {what} - run `pachctl auth activate` again"
                ))
            },
        )?;
    }
    Ok(())
}
