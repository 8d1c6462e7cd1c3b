//! Creates contexts from a Kubernetes context or from an address.

use clap::Args;
use muster_base::net::address::Address;

use super::config::ConfigFile;
use super::context::{Context, IMPORTED};
use super::contexts::require_unused_name;
use super::kube;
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
) -> Result<(), Failure> {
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
    output::write_stderr_line(&format!(
        "pachctl connects to this context by port forwarding, muster needs an address: run \
         muster config update context {} --pachd-address HOST:PORT",
        arguments.name
    ));
    Ok(())
}

/// Create a context for an address, and make it the active one.
#[derive(Debug, Args)]
pub(crate) struct Connect {
    /// `[grpc://|grpcs://]HOST[:PORT]` of the server.
    address: String,
    /// Name of the context. Default: the address.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    alias: String,
}

/// Activates the context for an address, and creates it if it does not exist.
pub(crate) fn connect(arguments: &Connect, environment: &Environment) -> Result<(), Failure> {
    let mut file = ConfigFile::load_to_change(environment)?;
    let address: Address =
        arguments.address.parse().map_err(|error| Failure::pachctl(format!("{error}")))?;
    let name = if arguments.alias.is_empty() { &arguments.address } else { &arguments.alias };
    let mut created = String::new();
    if file.context(name).is_none() {
        let context = Context { pachd_address: address.to_string(), ..Context::default() };
        file.set_context(name, &context);
        created = format!("New context '{name}' created, will connect to Pachyderm at {address}\n");
    }
    file.set_active_context(name);
    file.save()?;
    output::data(&format!("{created}Context '{name}' set as active\n"))
}
