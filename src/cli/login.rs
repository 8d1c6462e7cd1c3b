//! `muster login`, `logout` and `whoami`: the user's session at Muster.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use muster_base::net::address::Address;
use muster_base::net::muster_address::MusterAddress;
use muster_pachyderm::auth_v2::{RevokeAuthTokenRequest, WhoAmIRequest, WhoAmIResponse};
use muster_replica::status::TOKEN_EXPIRED;
use muster_state::auth::principal::ROOT;
use muster_state::auth::user_name::UserName;
use tonic::{Code, Status};

use crate::arguments::confirm;
use crate::client::config::context::Context;
use crate::client::config::{ConfigFile, ContextKind, NamedContext};
use crate::client::connect::{Invocation, Server};
use crate::client::dial::{self, CacheScope};
use crate::client::failures::is_auth_inactive;
use crate::client::remote::{CONNECT_TIMEOUT, Format, Remote, read_token, request_failure};
use crate::client::target::{Target, context_target};
use crate::environment::Environment;
use crate::job::JobOptions;
use crate::output::{self, Exit, Failure};
use crate::pachctl::auth::login::{LoginMethod, NO_PROVIDER, authenticate};
use crate::pachctl::auth::{store_token, tokens};
use crate::pachctl::contexts::read_server_cas;
use crate::pachctl::create_context::warn_of_other_server;
use crate::pachctl::logins::Logins;

const API_PORT: u16 = 31650;
const HTTPS_PORT: u16 = 443;

/// Connect to a Muster server and sign in. It is saved as the enterprise context, which later commands use.
#[derive(Debug, Args)]
#[command(mut_arg("job", |job| job.conflicts_with_all(["device", "id_token"])))]
pub(crate) struct Login {
    /// `[SCHEME://]HOST[:PORT]` of the server, or the URL of its console. Without a scheme, only this
    /// machine is reached without TLS. The port is 443 for `https`, and otherwise 31650; a host name
    /// alone is also tried with 443. Default: the server that commands use now.
    #[arg(value_parser = complete_address)]
    address: Option<TypedAddress>,
    /// Name of the context. Default: the one that has this address, or else `HOST:PORT`.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    context: Option<String>,
    /// PEM file of the server's private CA, which is saved in the context.
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Sign in with the token in this file, such as the root token.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["device", "id_token", "job"])]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    job_options: JobOptions,
    #[command(flatten)]
    method: LoginMethod,
}

/// Revoke your token for Muster, delete it from this machine, and sign out the browser that made it.
///
/// The token of root or of a robot is only deleted, because others may use it. The exit code is 7 if the
/// token was deleted, but could not be revoked.
#[derive(Debug, Args)]
pub(crate) struct Logout {
    /// The context to sign out of. Default: that of the server which commands use now.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Do not ask before deleting the root token.
    #[arg(short, long)]
    yes: bool,
}

/// Print who you are at Muster, and which server that is.
#[derive(Debug, Args)]
pub(crate) struct Whoami {
    #[command(flatten)]
    remote: Remote,
}

#[derive(Clone, Debug)]
struct TypedAddress {
    address: Address,
    /// Neither a scheme nor a port was given.
    is_only_host: bool,
}

impl TypedAddress {
    /// What the user may have meant, the most likely first. A CA implies TLS.
    fn candidates(&self, has_ca: bool) -> Vec<Address> {
        let mut first = self.address.clone();
        if let Address::Tcp { secured, .. } = &mut first {
            *secured |= has_ca;
        }

        let mut second = first.clone();
        if let Address::Tcp { port, secured: true, .. } = &mut second
            && self.is_only_host
        {
            *port = HTTPS_PORT;
            return vec![first, second];
        }
        vec![first]
    }
}

/// Reads an address as people type or paste it.
fn complete_address(text: &str) -> Result<TypedAddress, String> {
    let text = without_page(text.trim()).trim_end_matches('/');
    let mut address = text.parse::<Address>().map_err(|error| error.to_string())?;
    let is_local = address.is_local();
    let mut is_only_host = false;

    if let Address::Tcp { port, secured, .. } = &mut address {
        let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_lowercase());
        if scheme.is_none() {
            *secured = !is_local;
        }
        if !text.ends_with(&format!(":{port}")) {
            *port = if scheme.as_deref() == Some("https") { HTTPS_PORT } else { API_PORT };
            is_only_host = scheme.is_none();
        }
    }
    Ok(TypedAddress { address, is_only_host })
}

/// The console shares its host and port with the API.
fn without_page(text: &str) -> &str {
    let authority_start = text.find("://").map_or(0, |at| at + "://".len());
    let page = text.match_indices("/console").find(|(at, _)| *at > authority_start);
    page.and_then(|(at, _)| text.get(..at)).unwrap_or(text)
}

/// The context for one of these addresses, or a new one for the first.
fn context_for(
    addresses: &[Address],
    file: &ConfigFile,
    environment: &Environment,
) -> Result<NamedContext, Failure> {
    let selected = file.select(ContextKind::Enterprise, environment);
    let Some(first) = addresses.first() else { return Ok(selected?) };

    let names = selected.map(|it| it.name).into_iter().chain(file.context_names());
    for name in names {
        let context = file.context(&name).unwrap_or_default();
        if addresses.iter().any(|address| address.to_string() == context.pachd_address) {
            return Ok(NamedContext { name, context });
        }
    }

    let pachd_address = first.to_string();
    let short = pachd_address.split_once("://").map_or("", |(_, authority)| authority);
    let name = if file.context(short).is_none() { short } else { &pachd_address }.to_owned();
    Ok(NamedContext { name, context: Context { pachd_address, ..Context::default() } })
}

/// The context that the flag names, or else that for `MUSTER_ADDRESS`, or else the enterprise context.
async fn current_context(
    flag: Option<&str>,
    environment: &Environment,
) -> Result<NamedContext, Failure> {
    let file = ConfigFile::load(environment)?;
    if flag.is_some() {
        return file.choose(flag, ContextKind::Enterprise, environment);
    }
    let texts = environment.muster_address.iter().flat_map(|list| list.split(','));
    let typed: Result<Vec<MusterAddress>, _> = texts.map(|text| text.trim().parse()).collect();
    let typed =
        typed.map_err(|error| Failure::new("MUSTER_ADDRESS is invalid").caused_by(&error))?;
    let addresses =
        futures::future::join_all(typed.iter().map(MusterAddress::narrowed)).await.concat();

    // The variable may name other replicas of the context's group.
    if let Ok(selected) = file.select(ContextKind::Enterprise, environment)
        && let Ok(own) = selected.context.pachd_address.parse()
        && let Some(known) = dial::known_replicas(environment, &own)
        && known.addresses().iter().any(|replica| addresses.contains(replica))
    {
        return Ok(selected);
    }
    context_for(&addresses, &file, environment)
}

async fn who_am_i(server: &Server) -> Result<WhoAmIResponse, Status> {
    server.call(server.auth().who_am_i(WhoAmIRequest {})).await
}

impl Login {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let environment = &invocation.environment;
        let given_token = self.token_file.as_deref().map(read_token).transpose()?;
        let (named, mut server) = self.connect(invocation).await?;
        if server.server_id().is_empty() && !server.is_muster() {
            return Err(Failure::new(format!(
                "{} does not answer like a Muster server",
                server.address
            ))
            .hint(format!("use the port of its gRPC API, usually {API_PORT}")));
        }
        output::data(&format!("Connected to {}.\n", server.name()))?;

        let before = who_am_i(&server).await;
        if before.as_ref().is_err_and(is_auth_inactive) {
            select(&named, environment)?;
            return output::data("Auth is not active on this server, so you need not sign in.\n");
        }
        // Only a login that has succeeded changes the server of later commands.
        let user = self.sign_in(&mut server, given_token, environment).await?;
        select(&named, environment)?;
        if before.is_ok_and(|before| before.username == ROOT) && user != ROOT {
            keep_root_token(&named, environment)?;
        }
        store_token(invocation, &named.name, server.token())?;
        output::data(&format!("Signed in as {user}.\n"))
    }

    /// Reports the failure of the most likely address.
    async fn connect(&self, invocation: &Invocation) -> Result<(NamedContext, Server), Failure> {
        let mut first_failure = None;
        for mut named in self.contexts(&invocation.environment).await? {
            if let Some(path) = &self.ca_cert {
                named.context.server_cas = read_server_cas(path)?;
            }
            match connect(&named, invocation).await {
                Ok(server) => return Ok((named, server)),
                Err(failure) => first_failure = first_failure.or(Some(failure)),
            }
        }
        Err(first_failure.unwrap_or_else(|| Failure::new("no server is chosen")))
    }

    /// The contexts to try. One that exists for a possible address rules out the others.
    async fn contexts(&self, environment: &Environment) -> Result<Vec<NamedContext>, Failure> {
        let Some(typed) = &self.address else {
            return Ok(vec![current_context(self.context.as_deref(), environment).await?]);
        };
        let mut addresses = typed.candidates(self.ca_cert.is_some());

        let file = ConfigFile::load(environment)?;
        let names = self.context.clone().map_or_else(|| file.context_names(), |name| vec![name]);
        let is_stored = |address: &&Address| {
            let mut contexts = names.iter().filter_map(|name| file.context(name));
            contexts.any(|context| context.pachd_address == address.to_string())
        };
        if let Some(stored) = addresses.iter().find(is_stored) {
            addresses = vec![stored.clone()];
        }
        addresses.into_iter().map(|address| self.context_at(address, &file, environment)).collect()
    }

    fn context_at(
        &self,
        address: Address,
        file: &ConfigFile,
        environment: &Environment,
    ) -> Result<NamedContext, Failure> {
        let Some(name) = self.context.clone() else {
            return context_for(&[address], file, environment);
        };

        let pachd_address = address.to_string();
        match file.context(&name) {
            Some(context) if context.pachd_address == pachd_address => {
                Ok(NamedContext { name, context })
            }
            Some(context) if !context.is_blank() => {
                Err(Failure::new(format!("the context {name} is for {}", context.pachd_address))
                    .hint("choose another name with --context"))
            }
            Some(_) | None => {
                Ok(NamedContext { name, context: Context { pachd_address, ..Context::default() } })
            }
        }
    }

    /// Gives `server` the new token, and returns its user.
    async fn sign_in(
        &self,
        server: &mut Server,
        given_token: Option<String>,
        environment: &Environment,
    ) -> Result<String, Failure> {
        server.set_token("")?;
        let token = match given_token {
            Some(token) => token,
            None if self.job_options.is_given() => {
                let id_token = self.job_options.id_token(server, "", environment).await?;
                authenticate(server, id_token).await?
            }
            None => self.method.sign_in(server).await.map_err(|failure| {
                if failure.text() == NO_PROVIDER {
                    return failure
                        .next_step("add --token-file FILE, to sign in with the root token");
                }
                failure
            })?,
        };

        server.set_token(&token)?;
        let who = who_am_i(server).await;
        Ok(who
            .map_err(|status| {
                request_failure(server, "cannot sign in with this token at", &status)
            })?
            .username)
    }
}

/// Saves the context as the enterprise context. It also becomes the active one, unless that is a pachd's.
pub(crate) fn select(named: &NamedContext, environment: &Environment) -> Result<(), Failure> {
    let mut file = ConfigFile::load_to_change(environment)?;
    match file.select(ContextKind::Active, environment) {
        Ok(active) if active.name != named.name && active.may_be_for_pachd(&file, environment) => {
            output::write_stderr_line(&format!(
                "note: commands for a cluster still use the active context {}",
                active.name
            ));
        }
        Ok(_) | Err(_) => file.set_active_context(&named.name),
    }
    file.set_context(&named.name, &named.context);
    let mut logins = Logins::load(&file);
    logins.add(named);
    logins.imply_enterprise_context(&named.name, &mut file);
    file.save()?;
    logins.save(&file);

    warn_of_other_server(&file, &named.name, environment);
    Ok(())
}

/// The context may have the only copy of the root token, which no login gives again.
fn keep_root_token(named: &NamedContext, environment: &Environment) -> Result<(), Failure> {
    let mut file = ConfigFile::load_to_change(environment)?;
    let mut name = format!("{}-root", named.name);
    while file
        .context(&name)
        .is_some_and(|other| other.session_token != named.context.session_token)
    {
        name.push_str("-2");
    }
    file.set_context(&name, &named.context);
    file.save()?;
    let mut logins = Logins::load(&file);
    logins.add(&NamedContext { name: name.clone(), context: named.context.clone() });
    logins.save(&file);

    output::write_stderr_line(&format!("note: the root token is now in the context {name}"));
    Ok(())
}

impl Logout {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let environment = &invocation.environment;
        let named = current_context(self.context.as_deref(), environment).await?;
        if ConfigFile::load(environment)?.context(&named.name).is_none() {
            return Err(Failure::new("no context has the address in MUSTER_ADDRESS")
                .hint("muster logout --context NAME"));
        }
        if named.context.session_token.is_empty() {
            output::write_stderr_line(&format!("The context {} has no token.", named.name));
            return Ok(());
        }

        let owner = revoke_if_personal(&named, invocation).await;
        let is_root = matches!(&owner, Ok(Some(name)) if name == ROOT);
        if is_root && !self.yes && confirm::is_interactive() {
            let question = format!(
                "The context {} has the root token. Continue only if you have another copy.",
                named.name
            );
            confirm::require_yes(&question, "--yes")?;
        }
        store_token(invocation, &named.name, "")?;

        owner.map(drop).map_err(|failure| {
            Failure::new("the token is deleted from this machine, but may still be valid")
                .cause(failure.text())
                .hint("sign in again, and run muster user session revoke --user YOUR-ADDRESS")
                .exit(Exit::Degraded)
        })
    }
}

/// Whether the server says that the token is unknown, revoked or expired.
fn is_worthless(status: &Status) -> bool {
    status.code() == Code::Unauthenticated
        || status.message().contains(TOKEN_EXPIRED)
        || is_auth_inactive(status)
}

/// Returns the owner of the context's token, or none if the token was not valid.
async fn revoke_if_personal(
    named: &NamedContext,
    invocation: &Invocation,
) -> Result<Option<String>, Failure> {
    let server = connect(named, invocation).await?;
    let failed = |status: Status| request_failure(&server, "cannot revoke the token at", &status);
    let owner = match who_am_i(&server).await {
        Ok(who) => who.username,
        Err(status) if is_worthless(&status) => return Ok(None),
        Err(status) => return Err(failed(status)),
    };
    if UserName::is_user(&owner) {
        let request = RevokeAuthTokenRequest { token: named.context.session_token.clone() };
        server.call(server.auth().revoke_auth_token(request)).await.map_err(failed)?;
    }
    Ok(Some(owner))
}

async fn connect(named: &NamedContext, invocation: &Invocation) -> Result<Server, Failure> {
    let Target { address, roots } = context_target(named)?;
    let dialed = dial::any_replica(
        invocation,
        vec![address],
        roots,
        CacheScope::ForContext,
        CONNECT_TIMEOUT,
    )
    .await;
    let mut server = dialed.map_err(|error| dial::failure(&error, None))?;
    server.use_context(named.clone())?;
    Ok(server)
}

impl Whoami {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        server.announce();
        let who = who_am_i(&server).await;
        let who =
            who.map_err(|status| request_failure(&server, "you are not signed in at", &status))?;
        output::data(&match self.remote.output {
            Format::Table => tokens::format_text(&who),
            Format::Json => tokens::format_json(&who),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gets_tls_and_the_port_of_muster() {
        for (typed, complete) in [
            ("muster.example", "grpcs://muster.example:31650 grpcs://muster.example:443"),
            ("https://muster.example/console/clusters?region=eu", "grpcs://muster.example:443"),
            ("http://localhost:31660/console", "grpc://localhost:31660"),
            ("https://console.example", "grpcs://console.example:443"),
            ("muster.example:30650", "grpcs://muster.example:30650"),
            ("https://muster.example/", "grpcs://muster.example:443"),
            ("grpc://muster.example", "grpc://muster.example:31650"),
            ("localhost", "grpc://localhost:31650"),
        ] {
            let addresses = complete_address(typed).unwrap().candidates(false);
            let addresses: Vec<String> = addresses.iter().map(Address::to_string).collect();
            assert_eq!(addresses.join(" "), complete);
        }
    }
}
