//! Creates contexts from a Kubernetes context or from an address.

use clap::Args;
use muster_base::net::address::Address;
use muster_base::net::muster_address::MusterAddress;
use muster_views::shell::quote;

use super::contexts::require_unused_name;
use super::kube;
use crate::client::config::context::{Context, IMPORTED};
use crate::client::config::{ConfigFile, ContextKind};
use crate::client::dial::port_of_url;
use crate::environment::Environment;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct ImportKube {
    /// Name of the new context.
    name: String,
    /// Replace an existing context of that name.
    #[arg(short, long)]
    overwrite: bool,
    /// Mark the context as an enterprise server, and make it the active enterprise context.
    #[arg(short, long)]
    enterprise: bool,
    /// Kubernetes context. Default: the current one.
    #[arg(short, long, value_name = "CONTEXT")]
    kubernetes: Option<String>,
    /// Kubernetes namespace. Default: the namespace of the Kubernetes context.
    #[arg(short, long, value_name = "NAMESPACE")]
    namespace: Option<String>,
}

/// Stores a Kubernetes context, as pachctl does. pachctl connects to it by port forwarding; Muster
/// needs an address, and prints how to set it.
pub(super) fn import_kube(
    arguments: ImportKube,
    file: &mut ConfigFile,
    environment: &Environment,
) -> Result<String, Failure> {
    require_unused_name(file, &arguments.name, arguments.overwrite)?;
    let found = kube::context(environment, arguments.kubernetes.as_deref())?;
    let context = Context {
        source: IMPORTED,
        cluster_name: found.cluster,
        auth_info: found.user,
        namespace: arguments.namespace.unwrap_or(found.namespace),
        enterprise_server: arguments.enterprise,
        ..Context::default()
    };

    file.remove_context(&arguments.name);
    file.set_context(&arguments.name, &context);
    if arguments.enterprise {
        file.set_active_enterprise_context(&arguments.name);
    } else {
        file.set_active_context(&arguments.name);
    }
    Ok(format!(
        "pachctl connects to this context by port forwarding, muster needs an address: run \
         muster config update context {} --pachd-address HOST:PORT",
        arguments.name
    ))
}

/// Create a context for a server's address, and make it the active one.
#[derive(Debug, Args)]
pub(crate) struct Connect {
    /// `[grpc://|grpcs://]HOST[:PORT]` of the server.
    address: String,
    /// Name of the context. Default: the address.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    alias: String,
}

/// Activates the context for an address, and creates it if it does not exist.
pub(crate) async fn connect(arguments: &Connect, environment: &Environment) -> Result<(), Failure> {
    let address: Address = port_of_url(arguments.address.clone(), environment)
        .await
        .parse()
        .map_err(|error| Failure::pachctl(format!("{error}")))?;
    let mut file = ConfigFile::load_to_change(environment)?;
    let name = if arguments.alias.is_empty() { &arguments.address } else { &arguments.alias };

    let mut created = String::new();
    if let Some(stored) = file.context(name) {
        require_address(name, &stored, &address)?;
    } else {
        let context = Context { pachd_address: address.to_string(), ..Context::default() };
        file.set_context(name, &context);
        created = format!("New context '{name}' created, will connect to Pachyderm at {address}\n");
    }
    file.set_active_context(name);
    file.save()?;
    output::data(&format!("{created}Context '{name}' set as active\n"))?;

    warn_of_other_server(&file, name, environment);
    Ok(())
}

/// Otherwise the following commands would go to another server than the one that was named.
fn require_address(name: &str, context: &Context, address: &Address) -> Result<(), Failure> {
    let stored = &context.pachd_address;
    if stored.parse::<Address>().is_ok_and(|stored| stored.to_string() == address.to_string()) {
        return Ok(());
    }
    let name = quote(name);
    Err(Failure::pachctl(format!("the context {name} exists, and has the address {stored:?}"))
        .next_step(format!("muster config update context {name} --pachd-address {address}"))
        .next_step("choose another name with --alias"))
}

/// Says so if commands for Muster will not use the context that the user has just chosen.
pub(crate) fn warn_of_other_server(file: &ConfigFile, chosen: &str, environment: &Environment) {
    let Ok(used) = file.select(ContextKind::Enterprise, environment) else { return };
    let chosen_address = file.context(chosen).unwrap_or_default().pachd_address;
    let is_chosen = |text: &str| {
        let candidates = text.trim().parse().map(|it: MusterAddress| it.candidates());
        candidates.is_ok_and(|all| all.iter().any(|it| it.to_string() == chosen_address))
    };
    let warn = |server: &str, remedy: &str| {
        output::write_stderr_line(&format!(
            "note: commands for Muster still use {server}; to change that, run: {remedy}"
        ));
    };

    let variables = [
        ("MUSTER_ADDRESS", &environment.muster_address),
        ("PACHD_ADDRESS", &environment.pachd_address),
    ];
    for (variable, addresses) in variables {
        if let Some(addresses) = addresses
            && !addresses.split(',').any(is_chosen)
        {
            warn(addresses, &format!("unset {variable}"));
        }
    }
    if used.name != chosen {
        let server = format!("the context {} ({})", used.name, used.context.pachd_address);
        if environment.pach_enterprise_context.is_some() {
            warn(&server, "unset PACH_ENTERPRISE_CONTEXT");
        } else {
            warn(
                &server,
                &format!("muster config set active-enterprise-context {}", quote(chosen)),
            );
        }
    }
}
