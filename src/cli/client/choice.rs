//! The one rule that chooses the server of a command: flag, then variable, then context.
//!
//! `MUSTER_ADDRESS` names a Muster, so it does not redirect a command for a pachd. The token of a
//! context goes only to the context's own address, and to replicas that were learnt from there.

use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::net::dial::{DIAL_TIMEOUT, DialError, TrustedCertificates};
use muster_base::net::failover::KnownReplicas;

use super::connect::{Invocation, Server};
use super::connection::{Connection, Source};
use super::dial::{self, CacheScope};
use super::remote::CONNECT_TIMEOUT;
use super::target::{Target, context_target, target};
use crate::client::config::{ConfigFile, ContextKind, NamedContext};
use crate::output::{self, Failure};

/// For asking the server of a context whether a given address belongs to its group.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeouts and messages that scripts expect of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Muster,
    Pachctl,
}

pub(super) struct Choice<'a> {
    pub(super) invocation: &'a Invocation,
    pub(super) connection: &'a Connection,
    pub(super) which: ContextKind,
    pub(super) style: Style,
}

impl Choice<'_> {
    pub(super) async fn connect(self) -> Result<Server, Failure> {
        let mut server = self.choose().await?;
        server.check_release();
        Ok(server)
    }

    async fn choose(&self) -> Result<Server, Failure> {
        let Some(address) = &self.connection.address else { return self.by_context().await };
        if address.source == Source::Variable
            && let Some(pachd) = self.addressed_pachd().await?
        {
            return Ok(pachd);
        }
        self.by_address().await
    }

    /// The server of the active context, if the command is for that context and it is no Muster.
    async fn addressed_pachd(&self) -> Result<Option<Server>, Failure> {
        let environment = &self.invocation.environment;
        if self.which == ContextKind::Enterprise {
            return Ok(None);
        }
        if environment.pachd_address.is_none() {
            let file = ConfigFile::load(environment)?;
            let active = file.select(ContextKind::Active, environment)?;
            if !active.may_be_for_pachd(&file, environment) {
                return Ok(None);
            }
        }

        let server = self.by_context().await?;
        if server.is_muster() { Ok(None) } else { Ok(Some(server)) }
    }

    fn context(&self, which: ContextKind) -> Result<NamedContext, Failure> {
        let environment = &self.invocation.environment;
        let file = ConfigFile::load(environment)?;
        file.choose(self.connection.context.as_deref(), which, environment)
    }

    async fn by_context(&self) -> Result<Server, Failure> {
        let environment = &self.invocation.environment;
        if self.style == Style::Pachctl {
            // pachctl refuses a file whose active context is broken, also for the enterprise server.
            self.context(ContextKind::Active)?;
        }
        let context = self.context(self.which)?;
        // The other variables belong to `MUSTER_ADDRESS`.
        let flags = self.connection.clone().without(Source::Variable);
        let is_redirected = flags.context.is_none() && environment.pachd_address.is_some();
        let Target { address, roots } = if flags.context.is_some() {
            context_target(&context)?
        } else {
            target(&context, environment)?
        };

        let roots = flags.roots()?.unwrap_or(roots);
        let cache_scope = if is_redirected {
            CacheScope::ForAddress(KnownReplicas::default())
        } else {
            CacheScope::ForContext
        };
        let dialed =
            dial::any_replica(self.invocation, vec![address], roots, cache_scope, self.limit())
                .await;
        let mut server = dialed.map_err(|error| self.failure(&error, Some(&context.name)))?;
        self.report(&server, &format!(" of the context {}", context.name));

        if is_redirected && !self.is_server_of(&context, &server).await {
            if !context.context.session_token.is_empty() && flags.token_file.is_none() {
                output::write_stderr_line(&format!(
                    "the token of the context {} is not sent to {} (PACHD_ADDRESS), which is another server",
                    context.name, server.address
                ));
            }
            server.set_token(&flags.token()?)?;
            return Ok(server);
        }
        server.use_context(context)?;
        if flags.token_file.is_some() {
            server.set_token(&flags.token()?)?;
        }
        Ok(server)
    }

    async fn by_address(&self) -> Result<Server, Failure> {
        let token = self.connection.token()?;
        let contexts = self.usable_contexts()?;
        let mut server = self.dial_given(&contexts).await?;
        self.report(&server, "");

        // Scripts use the variable for Muster's commands, and sign in to the context for pachctl's.
        let file_decides = match &self.connection.token_file {
            Some(file) => file.source == Source::Flag || self.style == Style::Muster,
            None => false,
        };
        if !file_decides {
            for context in contexts {
                let is_of_use =
                    self.style == Style::Pachctl || !context.context.session_token.is_empty();
                if is_of_use && self.joins_context(&mut server, &context).await {
                    server.use_context(context)?;
                    break;
                }
            }
        }
        if server.token().is_empty() {
            server.set_token(&token)?;
        }
        Ok(server)
    }

    /// The contexts that may be for the group at the given addresses. A command with an address needs
    /// no configuration file.
    fn usable_contexts(&self) -> Result<Vec<NamedContext>, Failure> {
        if self.connection.context.is_some() {
            return Ok(vec![self.context(self.which)?]);
        }
        let kinds = [self.which, ContextKind::Enterprise].into_iter();
        let mut contexts: Vec<NamedContext> =
            kinds.filter_map(|which| self.context(which).ok()).collect();
        if let Ok(active) = self.context(ContextKind::Active)
            && self
                .connection
                .addresses()?
                .iter()
                .any(|it| it.to_string() == active.context.pachd_address)
        {
            contexts.push(active);
        }
        contexts.dedup();
        Ok(contexts)
    }

    /// Without `--ca-cert`, the CA of the context is trusted besides the system's CAs.
    async fn dial_given(&self, contexts: &[NamedContext]) -> Result<Server, Failure> {
        let mut given = self.connection.addresses_to_dial(self.invocation).await?;
        let mut known = KnownReplicas::default();
        for own in contexts.iter().filter_map(|it| it.context.pachd_address.parse::<Address>().ok())
        {
            // The context's own host and port need no scheme.
            let plaintext = own.to_string().replace("grpcs://", "grpc://");
            for address in given.iter_mut().filter(|address| address.to_string() == plaintext) {
                address.clone_from(&own);
            }
            if let Some(replicas) = self.known_replicas(&own)
                && replicas.addresses().iter().any(|replica| given.contains(replica))
            {
                known = replicas;
            }
        }

        let chosen_roots = self.connection.roots()?;
        let dial = |roots| {
            dial::any_replica(
                self.invocation,
                given.clone(),
                roots,
                CacheScope::ForAddress(known.clone()),
                self.limit(),
            )
        };

        let private_ca = contexts
            .iter()
            .filter_map(|context| Some(context_target(context).ok()?.roots))
            .rfind(|roots| *roots != TrustedCertificates::System);
        let dialed = match (chosen_roots, private_ca) {
            (None, Some(private_ca)) => match dial(private_ca).await {
                Err(DialError::Untrusted { .. }) => dial(TrustedCertificates::System).await,
                dialed => dialed,
            },
            (roots, _) => dial(roots.unwrap_or_default()).await,
        };
        dialed.map_err(|error| self.failure(&error, None))
    }

    /// Whether `server` is of the context's group. Anybody can claim the ID of a group, so if that is
    /// the only evidence, `server` continues over a connection to the context's own address.
    async fn joins_context(&self, server: &mut Server, context: &NamedContext) -> bool {
        let Ok(Target { address, roots }) = context_target(context) else { return false };
        let reached = server.replica_address().clone();
        let lists_it = |known: &KnownReplicas| {
            known.server_id == server.server_id() && known.addresses().contains(&reached)
        };
        if reached == address || self.known_replicas(&address).is_some_and(|known| lists_it(&known))
        {
            return true;
        }
        if self.is_known_as_another_server(context, server) {
            return false;
        }

        let is_named_together = server.given.contains(&address);
        let own = dial::any_replica(
            self.invocation,
            vec![address],
            roots,
            CacheScope::ForContext,
            COMPARISON_TIMEOUT,
        );
        let Ok(own) = own.await else { return is_named_together };
        if !own.is_same_group(server) {
            return false;
        }
        if !lists_it(&own.known_replicas()) {
            server.continue_over(own);
        }
        true
    }

    fn known_replicas(&self, address: &Address) -> Option<KnownReplicas> {
        dial::known_replicas(&self.invocation.environment, address)
    }

    /// Whether the token of a context belongs to the server that `PACHD_ADDRESS` names.
    async fn is_server_of(
        &self,
        NamedContext { context, .. }: &NamedContext,
        server: &Server,
    ) -> bool {
        let address: Option<Address> = context.pachd_address.parse().ok();
        if address.as_ref() == Some(&server.address) {
            return true;
        }
        if let Some(known) = address.as_ref().and_then(|address| self.known_replicas(address)) {
            return known.server_id == server.server_id();
        }
        if context.cluster_deployment_id.is_empty() {
            // Such a context has no server of its own yet.
            return address.is_none();
        }
        server.deployment_id().await.is_ok_and(|id| id == context.cluster_deployment_id)
    }

    fn is_known_as_another_server(&self, context: &NamedContext, server: &Server) -> bool {
        let Ok(address) = context.context.pachd_address.parse() else { return false };
        let Some(known) = self.known_replicas(&address) else { return false };
        address != server.address
            && !server.server_id().is_empty()
            && known.server_id != server.server_id()
    }

    fn limit(&self) -> Duration {
        match self.style {
            Style::Muster => CONNECT_TIMEOUT,
            Style::Pachctl => DIAL_TIMEOUT,
        }
    }

    fn failure(&self, error: &DialError, context: Option<&str>) -> Failure {
        match self.style {
            Style::Muster => dial::failure(error, context),
            Style::Pachctl => dial::pachctl_failure(error, context),
        }
    }

    fn report(&self, server: &Server, origin: &str) {
        let reached = server.replica_address();
        if let Some(reason) = server.reason_of_failover() {
            let given = &server.address;
            output::write_stderr_line(&format!(
                "warning: {given}{origin} is unavailable, using {reached}: {reason}"
            ));
        }
        if self.invocation.verbose {
            output::write_stderr_line(&format!("connected to {reached}{origin}"));
        }
    }
}
