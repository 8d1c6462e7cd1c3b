//! `muster auth …`: tokens, roles and groups, with pachctl's commands and output.

pub(crate) mod activate;
mod bindings;
mod configuration;
mod deactivate;
pub(crate) mod login;
pub(crate) mod login_setup;
pub(crate) mod tokens;

use std::io::{self, IsTerminal};

use clap::{Args, Subcommand};
use muster_pachyderm::auth_v2::{
    GetGroupsForPrincipalRequest, GetGroupsRequest, GetRolesForPermissionRequest, Permission,
};
use muster_text::TextError;
use muster_text::escape::escape;
use serde::Serialize;
use tonic::{Code, Status};

pub(crate) use self::login::open_browser;
use super::contexts::IgnoredArgs;
use crate::arguments::shown::Shown;
use crate::client::config::{ConfigFile, ContextKind};
use crate::client::connect::{Invocation, Server};
use crate::client::failures::{failure_without_code, raw};
use crate::output::{self, Failure};

/// Manage tokens, roles and groups.
#[derive(Debug, Subcommand)]
pub(crate) enum Auth {
    /// Activate auth. Prints the root token once and stores it in the context.
    ///
    /// If auth is active already, the command changes only the login settings that you pass as flags.
    Activate(activate::Activate),
    /// Deactivate auth and delete all tokens, roles and groups, and the server's identity provider.
    Deactivate {
        #[command(flatten)]
        on: ServerArgs,
        #[command(flatten)]
        ignored: IgnoredArgs,
    },
    Login(login::Login),
    /// Delete the token of the context.
    Logout {
        #[command(flatten)]
        on: ContextArgs,
        #[command(flatten)]
        ignored: IgnoredArgs,
    },
    /// Print the principal of the context's token.
    Whoami(tokens::Whoami),
    /// Store a token read from standard input in the context.
    UseAuthToken(ContextArgs),
    /// Create a token for a robot and print it.
    GetRobotToken(tokens::GetRobotToken),
    /// Revoke one token, or all tokens of a user or robot.
    ///
    /// This affects only the active context's server, or with `--enterprise` only the enterprise
    /// server. `muster user lock` removes a user from all managed clusters.
    Revoke(tokens::Revoke),
    /// Replace the root token.
    RotateRootToken(tokens::RotateRootToken),
    /// Print the groups of the caller or of another user.
    GetGroups {
        /// User. Default: the caller.
        user: Option<String>,
        #[command(flatten)]
        shown: Shown,
        #[command(flatten)]
        on: ServerArgs,
    },
    /// Print the OpenID Connect settings.
    GetConfig(configuration::GetConfig),
    /// Replace the OpenID Connect settings.
    SetConfig(configuration::SetConfig),
    /// Print the role bindings of a resource.
    #[command(subcommand)]
    Get(bindings::GetRoles),
    /// Replace the roles of a principal on a resource.
    #[command(subcommand)]
    #[command(after_help = bindings::ROBOT_USER)]
    Set(bindings::SetRoles),
    /// Print the roles and permissions of a principal on a resource.
    #[command(subcommand)]
    Check(bindings::CheckPermissions),
    /// Print the roles that grant a permission.
    RolesForPermission {
        /// Name of the permission, such as `repo_read`.
        permission: String,
        #[command(flatten)]
        shown: Shown,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ServerArgs {
    /// Connect to the enterprise server instead of the active context's server.
    #[arg(long)]
    enterprise: bool,
}

impl ServerArgs {
    fn context_kind(self) -> ContextKind {
        if self.enterprise { ContextKind::Enterprise } else { ContextKind::Active }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ContextArgs {
    #[command(flatten)]
    on: ServerArgs,
    /// Change this context instead of the active one.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl ContextArgs {
    fn name(&self, invocation: &Invocation) -> Result<String, Failure> {
        let environment = &invocation.environment;
        let file = ConfigFile::load(environment)?;
        Ok(file.choose(self.context.as_deref(), self.on.context_kind(), environment)?.name)
    }
}

pub(crate) async fn run(command: Auth, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Auth::Activate(command) => command.run(invocation).await,
        Auth::Deactivate { on, ignored: _ } => deactivate::run(on.context_kind(), invocation).await,
        Auth::Login(command) => command.run(invocation).await,
        Auth::Logout { on, ignored: _ } => store_token(invocation, &on.name(invocation)?, ""),
        Auth::Whoami(command) => command.run(invocation).await,
        Auth::UseAuthToken(on) => {
            output::data("Please paste your Pachyderm auth token:\n")?;
            let token = read_token()?;
            store_token(invocation, &on.name(invocation)?, &token)
        }
        Auth::GetRobotToken(command) => command.run(invocation).await,
        Auth::Revoke(command) => command.run(invocation).await,
        Auth::RotateRootToken(command) => command.run(invocation).await,
        Auth::GetGroups { user, on, shown } => {
            get_groups(user, shown, on.context_kind(), invocation).await
        }
        Auth::GetConfig(command) => command.run(invocation).await,
        Auth::SetConfig(command) => command.run(invocation).await,
        Auth::Get(on) => bindings::get(on, invocation).await,
        Auth::Set(command) => bindings::set(command, invocation).await,
        Auth::Check(command) => bindings::check(command, invocation).await,
        Auth::RolesForPermission { permission, shown } => {
            roles_for_permission(&permission, shown, invocation).await
        }
    }
}

#[derive(Serialize)]
struct GroupsJson<'a> {
    groups: &'a [String],
}

async fn get_groups(
    user: Option<String>,
    shown: Shown,
    which: ContextKind,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let server = Server::open(invocation, which).await?;
    let mut auth = server.auth();
    let response = match user {
        None => server.call(auth.get_groups(GetGroupsRequest {})).await,
        Some(principal) => {
            let request = GetGroupsForPrincipalRequest { principal };
            server.call(auth.get_groups_for_principal(request)).await
        }
    };
    let groups = response.map_err(|status| failure_without_code(&status))?.groups;
    shown.print(&format!("{}\n", groups.join("\n")), &GroupsJson { groups: &groups })
}

#[derive(Serialize)]
struct RolesJson<'a> {
    roles: &'a [String],
}

async fn roles_for_permission(
    permission: &str,
    shown: Shown,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let server = Server::open(invocation, ContextKind::Active).await?;
    let known = Permission::from_str_name(&permission.to_uppercase())
        .ok_or_else(|| Failure::pachctl(format!("unknown permission {permission:?}")))?;
    let request = GetRolesForPermissionRequest { permission: known.into() };
    let response = server.call(server.auth().get_roles_for_permission(request)).await;
    let roles = response.map_err(|status| raw(&status))?.roles;
    let mut names: Vec<String> = roles.into_iter().map(|role| role.name).collect();
    names.sort();
    // pachctl prints no newline at the end.
    shown.print(&names.join("\n"), &RolesJson { roles: &names })
}

/// None for a method that the server does not implement. Pachyderm returns the same code for other
/// errors; for an unknown method the text is empty or starts with `unknown `.
pub(crate) fn if_implemented<T>(response: Result<T, Status>) -> Result<Option<T>, Status> {
    match response {
        Err(status)
            if status.code() == Code::Unimplemented
                && (status.message().is_empty() || status.message().starts_with("unknown ")) =>
        {
            Ok(None)
        }
        response => response.map(Some),
    }
}

/// Prints a line that may contain text from a server.
fn write_notice(text: &str) {
    output::write_stderr_line(&escape(text));
}

/// Stores a token in the context; an empty one deletes the stored token.
pub(crate) fn store_token(invocation: &Invocation, name: &str, token: &str) -> Result<(), Failure> {
    let mut file = ConfigFile::load_to_change(&invocation.environment)?;
    let mut named = file.choose(Some(name), ContextKind::Active, &invocation.environment)?;
    token.clone_into(&mut named.context.session_token);
    file.set_context(name, &named.context);
    file.save()?;

    if token.is_empty() {
        output::write_stderr_line(&format!("Deleted the token of the context {name}."));
    } else {
        output::write_stderr_line(&format!("Stored the token in the context {name}."));
    }
    Ok(())
}

fn read_token() -> Result<String, Failure> {
    let unreadable = |reason: &str| Failure::pachctl(format!("error reading token: {reason}"));
    let line = read_secret().map_err(|error| unreadable(&error.to_string()))?;
    line.map(|line| line.trim().to_owned()).ok_or_else(|| unreadable("EOF"))
}

/// Reads a line from standard input, without echo on a terminal. None at the end of the input.
fn read_secret() -> Result<Option<String>, TextError> {
    if io::stdin().is_terminal() {
        return Ok(rpassword::read_password().map(Some)?);
    }
    muster_text::read_line(io::stdin().lock())
}
