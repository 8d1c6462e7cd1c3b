//! `muster config …`: manages the contexts of pachctl's config file.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use muster_base::net::address::Address;
use muster_pachyderm::enterprise_v2::{GetStateRequest, State};
use serde::Serialize;

use super::create_context::{self, ImportKube};
use super::logins::Logins;
use crate::arguments::shown::{Shown, ShownWithIgnored};
use crate::client::config::context::{Context, canonical_key};
use crate::client::config::document::Node;
use crate::client::config::{ConfigError, ConfigFile, ContextKind, NamedContext};
use crate::client::connect::{Invocation, Server, with_timeout};
use crate::client::dial::port_of_url;
use crate::client::failures::raw;
use crate::client::remote::read_roots;
use crate::environment::Environment;
use crate::output::{self, Failure};

/// Manage contexts: the known servers, and which one is active.
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Print the active context, a context, or whether `pachctl` may send usage metrics.
    #[command(subcommand)]
    Get(Get),
    /// Set the active context, store a context, or set whether `pachctl` may send usage metrics.
    #[command(subcommand)]
    Set(Set),
    /// Change single fields of a context.
    #[command(subcommand)]
    Update(Update),
    /// Delete a context.
    #[command(subcommand)]
    Delete(Delete),
    /// List all contexts.
    #[command(subcommand)]
    List(List),
    /// Create a context from a Kubernetes context, and make it the active one.
    ImportKube(ImportKube),
}

/// Further arguments that pachctl accepts and ignores.
#[derive(Debug, Args)]
pub(crate) struct IgnoredArgs {
    #[arg(hide = true)]
    ignored: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Get {
    /// Print the name of the active context.
    ActiveContext(ShownWithIgnored),
    /// Print the name of the active enterprise context, or of the active context if none is set.
    ActiveEnterpriseContext(ShownWithIgnored),
    /// Print a context as JSON, including its token.
    Context {
        /// Name of the context.
        name: String,
        #[command(flatten)]
        shown: Shown,
    },
    /// Print whether pachctl may send usage metrics (Muster never does).
    Metrics(ShownWithIgnored),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Set {
    /// Make a context the active one.
    ActiveContext {
        /// Name of the context.
        name: String,
    },
    /// Make a context the active enterprise context.
    ActiveEnterpriseContext {
        /// Name of the context.
        name: String,
    },
    /// Store the context given as JSON on standard input.
    Context {
        /// Name of the context.
        name: String,
        /// Replace an existing context of that name completely.
        #[arg(long)]
        overwrite: bool,
    },
    /// Set whether pachctl may send usage metrics.
    Metrics {
        /// `true` or `false`.
        value: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Update {
    /// Change the given fields of a context. An empty value clears a field.
    Context(Changes),
}

#[derive(Debug, Args)]
pub(crate) struct Changes {
    /// Name of the context. Default: the active one.
    name: Option<String>,
    /// `[grpc://|grpcs://]HOST[:PORT]` of the server.
    #[arg(long, value_name = "ADDRESS")]
    pachd_address: Option<String>,
    /// Kubernetes cluster.
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
    /// Kubernetes user.
    #[arg(long, value_name = "NAME")]
    auth_info: Option<String>,
    /// The CA certificates to trust instead of the system's: a PEM file, or its content in Base64.
    #[arg(long, value_name = "FILE|BASE64")]
    server_cas: Option<String>,
    /// Kubernetes namespace.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Default project of commands.
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// Delete the deployment ID of the context.
    #[arg(long)]
    remove_cluster_deployment_id: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Delete {
    /// Delete a context that is not the active one.
    Context {
        /// Name of the context.
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum List {
    /// List all contexts; `*` marks the active one, `E` the enterprise context.
    Context(ShownWithIgnored),
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Failure::pachctl(error.to_string())
    }
}

impl ConfigFile {
    /// The context of the flag `--context`, or else the selected one.
    pub(crate) fn choose(
        &self,
        flag: Option<&str>,
        which: ContextKind,
        environment: &Environment,
    ) -> Result<NamedContext, Failure> {
        let Some(name) = flag else { return Ok(self.select(which, environment)?) };
        let context = self.context(name).ok_or_else(|| missing_context(self, name))?;
        Ok(NamedContext { name: name.to_owned(), context })
    }
}

fn missing_context(file: &ConfigFile, name: &str) -> Failure {
    let known = file.context_names();
    let failure = Failure::pachctl(format!("context does not exist: {name}"));
    if known.is_empty() {
        failure
    } else {
        failure.next_step(format!("one of: {}", known.join(", ")))
    }
}

pub(crate) async fn run(command: Config, invocation: &Invocation) -> Result<(), Failure> {
    let environment = &invocation.environment;
    match command {
        Config::Get(get) => run_get(get, &ConfigFile::load(environment)?, environment),
        Config::Set(set) => run_set(set, environment),
        Config::Update(Update::Context(mut changes)) => {
            if let Some(address) = changes.pachd_address.take() {
                changes.pachd_address = Some(port_of_url(address, environment).await);
            }
            edit(environment, |file| update(changes, file, environment))
        }
        Config::Delete(Delete::Context { name }) => edit(environment, |file| delete(file, &name)),
        Config::List(List::Context(args)) if args.shown.is_json() => {
            print_contexts_as_json(environment)
        }
        Config::List(List::Context(_)) => print_contexts(invocation).await,
        Config::ImportKube(asked) => {
            edit(environment, |file| create_context::import_kube(asked, file, environment))
        }
    }
}

/// Changes the file while holding its lock. `change` returns the sentence that confirms it.
fn edit(
    environment: &Environment,
    change: impl FnOnce(&mut ConfigFile) -> Result<String, Failure>,
) -> Result<(), Failure> {
    let mut file = ConfigFile::load_to_change(environment)?;
    let confirmation = change(&mut file)?;
    file.save()?;
    output::write_stderr_line(&confirmation);
    Ok(())
}

fn delete(file: &mut ConfigFile, name: &str) -> Result<String, Failure> {
    if file.active_context() == Some(name) {
        return Err(Failure::pachctl("cannot delete an active context")
            .hint("first run muster config set active-context with another context"));
    }
    file.context(name).ok_or_else(|| missing_context(file, name))?;
    file.remove_context(name);
    Ok(format!("Deleted the context {name}."))
}

#[derive(Serialize)]
struct MetricsJson {
    metrics: bool,
}

#[derive(Serialize)]
struct NameJson<'a> {
    name: &'a str,
}

fn run_get(get: Get, file: &ConfigFile, environment: &Environment) -> Result<(), Failure> {
    let print_name = |which, shown: Shown| {
        let name = file.select(which, environment)?.name;
        shown.print(&format!("{name}\n"), &NameJson { name: &name })
    };
    match get {
        Get::ActiveContext(args) => print_name(ContextKind::Active, args.shown),
        Get::ActiveEnterpriseContext(args) => print_name(ContextKind::Enterprise, args.shown),
        Get::Context { name, shown: _ } => {
            let context = file.context(&name).ok_or_else(|| missing_context(file, &name))?;
            output::secret(&format!("{}\n", context.to_json()))
        }
        Get::Metrics(args) => args
            .shown
            .print(&format!("{}\n", file.metrics()), &MetricsJson { metrics: file.metrics() }),
    }
}

async fn print_contexts(invocation: &Invocation) -> Result<(), Failure> {
    let environment = &invocation.environment;
    let file = ConfigFile::load(environment)?;
    let selected_name = |which| file.select(which, environment).ok().map(|context| context.name);
    let active = selected_name(ContextKind::Active);
    let is_configured =
        file.active_enterprise_context().is_some() || environment.pach_enterprise_context.is_some();
    let enterprise = if is_configured {
        selected_name(ContextKind::Enterprise)
    } else {
        deduce_enterprise(active.clone(), invocation).await?
    };
    output::data(&format_contexts(&file, active.as_deref(), enterprise.as_deref()))
}

#[derive(Serialize)]
struct ContextsJson {
    contexts: Vec<ContextJson>,
}

#[derive(Serialize)]
struct ContextJson {
    address: Option<String>,
    active: bool,
    enterprise: bool,
    name: String,
}

/// The list shows no token, and needs no request.
fn print_contexts_as_json(environment: &Environment) -> Result<(), Failure> {
    let file = ConfigFile::load(environment)?;
    let is_selected =
        |which, name: &str| file.select(which, environment).is_ok_and(|it| it.name == name);
    let contexts = file.context_names().into_iter().map(|name| ContextJson {
        address: file.context(&name).map(|context| context.pachd_address),
        active: is_selected(ContextKind::Active, &name),
        enterprise: is_selected(ContextKind::Enterprise, &name),
        name,
    });
    output::data(&output::json_text(ContextsJson { contexts: contexts.collect() }))
}

/// The certificates of a PEM file, as a context stores them.
pub(crate) fn read_server_cas(path: &Path) -> Result<String, Failure> {
    Ok(STANDARD.encode(read_roots(Some(path))?.pem()))
}

fn run_set(set: Set, environment: &Environment) -> Result<(), Failure> {
    match set {
        Set::ActiveContext { name } => set_active_context(&name, environment),
        Set::ActiveEnterpriseContext { name } => {
            edit(environment, |file| set_enterprise_context(file, &name))
        }
        Set::Context { name, overwrite } => {
            require_unused_name(&ConfigFile::load(environment)?, &name, overwrite)?;
            let context = read_context()?;
            edit(environment, |file| {
                require_unused_name(file, &name, overwrite)?;
                file.remove_context(&name);
                file.set_context(&name, &context);
                Ok(format!("Stored the context {name}."))
            })
        }
        Set::Metrics { value } => {
            let is_on = match value.as_str() {
                "true" => true,
                "false" => false,
                _ => {
                    return Err(Failure::pachctl("invalid argument; use either `true` or `false`"));
                }
            };
            edit(environment, |file| {
                file.set_metrics(is_on);
                Ok(format!("Set metrics to {is_on}."))
            })
        }
    }
}

fn set_active_context(name: &str, environment: &Environment) -> Result<(), Failure> {
    let mut file = ConfigFile::load_to_change(environment)?;
    file.context(name).ok_or_else(|| missing_context(&file, name))?;
    file.set_active_context(name);

    let mut logins = Logins::load(&file);
    if logins.switches_to(name, &file) {
        logins.imply_enterprise_context(name, &mut file);
        file.save()?;
        logins.save(&file);
    } else {
        file.save()?;
    }

    output::write_stderr_line(&format!("The active context is {name}."));
    create_context::warn_of_other_server(&file, name, environment);
    Ok(())
}

fn set_enterprise_context(file: &mut ConfigFile, name: &str) -> Result<String, Failure> {
    file.context(name).ok_or_else(|| missing_context(file, name))?;
    file.set_active_enterprise_context(name);
    Logins::note_explicit_choice(file);
    match file.active_context() {
        Some(active) if active != name => {
            Ok(format!("The enterprise context is {name}. The active context stays {active}."))
        }
        Some(_) | None => Ok(format!("The enterprise context is {name}.")),
    }
}

fn read_context() -> Result<Context, Failure> {
    if io::stdin().is_terminal() {
        output::write_stderr_line("Reading from stdin.");
    }
    let text = muster_text::read_from(io::stdin()).map_err(|error| {
        Failure::pachctl(format!("malformed context: could not read it: {error}"))
    })?;
    parse(&text).map_err(Failure::pachctl)
}

/// Parses the JSON of a context; unknown keys are errors.
fn parse(text: &str) -> Result<Context, String> {
    let malformed = |reason: String| format!("malformed context: proto: {reason}");
    let node: Node =
        serde_json::from_str(text).map_err(|error| malformed(syntax_error(text, &error)))?;

    let mut known = Vec::new();
    for (key, value) in node.entries() {
        let Some(name) = canonical_key(key) else {
            let place = position_of(text, key);
            return Err(malformed(format!("({place}): unknown field {key:?}")));
        };
        known.push((name.to_owned(), value.clone()));
    }
    if !matches!(node, Node::Map(_)) {
        return Err(malformed("syntax error (line 1:1): a context must be an object".to_owned()));
    }

    let context = Context::read(&Node::Map(known)).map_err(malformed)?;
    if !context.pachd_address.is_empty() {
        context.pachd_address.parse::<Address>().map_err(|error| error.to_string())?;
    }
    Ok(context)
}

fn syntax_error(text: &str, error: &serde_json::Error) -> String {
    let place = format!("line {}:{}", error.line().max(1), error.column().max(1));
    let reason = match (error.to_string(), invalid_value(text, error)) {
        // Longer values are not printed: they may be tokens.
        (what, Some(word)) if what.starts_with("expected value") && word.len() <= 8 => {
            format!("invalid value {word}")
        }
        (what, _) => what.split(" at line ").next().unwrap_or_default().to_owned(),
    };
    format!("syntax error ({place}): {reason}")
}

/// The invalid value at the position of `error`, delimited as by Go's parser.
fn invalid_value(text: &str, error: &serde_json::Error) -> Option<String> {
    const LONGEST: usize = 32;
    let line = text.lines().nth(error.line().saturating_sub(1))?;
    let rest = line.get(error.column().saturating_sub(1)..)?;
    let is_of_word = |c: &char| c.is_ascii_alphanumeric() || "-+._".contains(*c);
    let word: String = rest.chars().take_while(is_of_word).take(LONGEST).collect();
    if word.is_empty() { rest.chars().next().map(String::from) } else { Some(word) }
}

/// `line L:C` of the first occurrence of `key` in quotes, both counted from 1.
fn position_of(text: &str, key: &str) -> String {
    let before = text.split(&format!("\"{key}\"")).next().unwrap_or_default();
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    format!("line {line}:{column}")
}

fn update(
    changes: Changes,
    file: &mut ConfigFile,
    environment: &Environment,
) -> Result<String, Failure> {
    let name = if let Some(name) = changes.name {
        name
    } else {
        let name = file.select(ContextKind::Active, environment)?.name;
        output::data(&format!("editing the currently active context \"{name}\"\n"))?;
        name
    };
    let mut context = file.context(&name).ok_or_else(|| missing_context(file, &name))?;

    if let Some(address) = changes.pachd_address {
        context.pachd_address = match address.as_str() {
            "" => String::new(),
            text => text
                .parse::<Address>()
                .map_err(|error| Failure::pachctl(error.to_string()))?
                .to_string(),
        };
    }
    let server_cas = match changes.server_cas {
        Some(path) if Path::new(&path).is_file() => Some(read_server_cas(Path::new(&path))?),
        base64 => base64,
    };
    let texts = [
        (changes.cluster_name, &mut context.cluster_name),
        (changes.auth_info, &mut context.auth_info),
        (server_cas, &mut context.server_cas),
        (changes.namespace, &mut context.namespace),
        (changes.project, &mut context.project),
    ];
    for (new, field) in texts {
        if let Some(new) = new {
            *field = new;
        }
    }
    if changes.remove_cluster_deployment_id {
        context.cluster_deployment_id.clear();
    }

    file.set_context(&name, &context);
    Ok(format!("Updated the context {name}."))
}

/// The enterprise context if the file has none: the active context, if its server is licensed. An
/// unreachable server is not a failure.
async fn deduce_enterprise(
    active: Option<String>,
    invocation: &Invocation,
) -> Result<Option<String>, Failure> {
    let response = async {
        let server = Server::open(invocation, ContextKind::Enterprise).await?;
        let mut client = server.enterprise();
        let state = server.call(client.get_state(GetStateRequest {}));
        with_timeout(Duration::from_secs(1), state).await.map_err(|status| raw(&status))
    };
    match response.await {
        Ok(response) if response.state() == State::Active => Ok(active),
        Ok(_) => Ok(None),
        Err(failure) => {
            output::data(&format!(
                "Unable to connect with server to deduce enterprise context: {}\n",
                failure.text()
            ))?;
            Ok(None)
        }
    }
}

/// The table of all contexts; `active` is marked with `*`, `enterprise` with `E`.
pub(crate) fn format_contexts(
    file: &ConfigFile,
    active: Option<&str>,
    enterprise: Option<&str>,
) -> String {
    let mut table = String::from("ACTIVE\tNAME\n");
    for name in file.context_names() {
        if enterprise == Some(name.as_str()) {
            table.push('E');
        }
        if active == Some(name.as_str()) {
            table.push('*');
        }
        table.push('\t');
        table.push_str(&name);
        table.push('\n');
    }
    table
}

/// Fails if the context exists, unless `overwrite` is set.
pub(super) fn require_unused_name(
    file: &ConfigFile,
    name: &str,
    overwrite: bool,
) -> Result<(), Failure> {
    if overwrite || file.context(name).is_none() {
        return Ok(());
    }
    Err(Failure::pachctl(format!(
        "context '{name}' already exists, use `--overwrite` if you wish to replace it"
    )))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn invalid_contexts_are_rejected() {
        let reason = |text: &str| parse(text).unwrap_err();
        assert_eq!(
            reason(r#"{"bogus": 1}"#),
            r#"malformed context: proto: (line 1:2): unknown field "bogus""#
        );
        assert_eq!(
            reason("x"),
            "malformed context: proto: syntax error (line 1:1): invalid value x"
        );
        assert_eq!(
            reason("[]"),
            "malformed context: proto: syntax error (line 1:1): a context must be an object"
        );
        assert_eq!(reason(r#"{"pachd_address": "h/"}"#), "pachd address should not include a path");
        assert_eq!(
            reason(r#"{"pachd_address": 5}"#),
            "malformed context: proto: invalid value for string field pachd_address"
        );
        assert_eq!(parse("{}").unwrap(), Context::default());
    }

    #[test]
    fn contexts_are_printed_as_proto_json() {
        let context = parse(
            r#"{"source": 3, "pachdAddress": "grpc://127.0.0.1:31650",
                "cluster_deployment_id": "dep-1", "enterprise_server": true, "project": null}"#,
        )
        .unwrap();
        expect![[r#"
            {
              "source": "IMPORTED",
              "pachd_address": "grpc://127.0.0.1:31650",
              "cluster_deployment_id": "dep-1",
              "enterprise_server": true
            }"#]]
        .assert_eq(&context.to_json());
    }
}
