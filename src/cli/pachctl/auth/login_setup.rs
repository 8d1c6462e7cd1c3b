//! The second half of `auth activate`: makes the server a client of an identity provider.
//!
//! It can be repeated. Settings of a completed activation change only if a flag names them, and a
//! failure undoes only what this run created.

use clap::Args;
use muster_base::net::metadata::{DEPLOYMENT_ID, WARNINGS};
use muster_identity::issuer::DEFAULT_ISSUER;
use muster_pachyderm::auth_v2::{GetConfigurationRequest, OidcConfig, SetConfigurationRequest};
use muster_pachyderm::identity_v2::{
    CreateOidcClientRequest, DeleteOidcClientRequest, GetIdentityServerConfigRequest,
    GetOidcClientRequest, IdentityServerConfig, OidcClient, SetIdentityServerConfigRequest,
    UpdateOidcClientRequest,
};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use super::{if_implemented, write_notice};
use crate::client::connect::Server;
use crate::client::failures::failure_without_code;
use crate::output::Failure;

const DEFAULT_REDIRECT: &str = "http://localhost:30657/authorization-code/callback";
const DEFAULT_CLIENT_ID: &str = "pachd";
pub(crate) const DEFAULT_SCOPES: [&str; 4] = ["email", "profile", "groups", "openid"];

const ID_EXISTS: &str = "ID already exists";
const ID_UNKNOWN: &str = "ID does not exist";

const CLIENT_FAILED: &str = "failed to configure OIDC client ID";
const SKIP_HINT: &str = "auth is active; --only-activate skips the identity provider";

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(super) struct LoginFlags {
    /// Issuer URL of the server's own identity provider. Default: the current value or, for a new
    /// cluster, `http://pachd:1658/`.
    #[arg(long)]
    issuer: Option<String>,
    /// Redirect URI to which the identity provider sends users after the login. Default: the
    /// current value or, for a new cluster, `http://localhost:30657/authorization-code/callback`.
    #[arg(long)]
    redirect: Option<String>,
    /// Client ID of the server at the identity provider. Default: the current value or, for a new
    /// cluster, `pachd`.
    #[arg(long)]
    client_id: Option<String>,
    /// Further clients whose ID tokens are accepted for a login.
    #[arg(long, value_delimiter = ',')]
    trusted_peers: Vec<String>,
    /// Scopes to request from the identity provider. Default: the current value or, for a new
    /// cluster, `email,profile,groups,openid`.
    #[arg(long, value_delimiter = ',')]
    scopes: Option<Vec<String>>,
}

/// The login settings of a server; none if it has none.
pub(crate) async fn current_login(server: &Server) -> Result<Option<OidcConfig>, Status> {
    let response = server.call(server.auth().get_configuration(GetConfigurationRequest {})).await;
    let login = if_implemented(response)?.and_then(|it| it.configuration);
    Ok(login.filter(|it| !it.issuer.is_empty()))
}

pub(super) struct LoginSetup<'a> {
    pub(super) flags: &'a LoginFlags,
    pub(super) server: &'a Server,
    /// The server itself, or its enterprise server.
    pub(super) provider: &'a Server,
}

impl LoginSetup<'_> {
    /// `current` are the settings of a completed activation.
    pub(super) async fn run(&self, current: Option<&OidcConfig>) -> Result<(), Failure> {
        if self.flags.issuer.is_some() && !self.is_own_provider() {
            write_notice(
                "--issuer is ignored: a member cluster uses the issuer of its enterprise server",
            );
        }
        if let Some(current) = current
            && *self.flags == LoginFlags::default()
            && !self.is_client_deleted(current).await
        {
            write_notice(&format!(
                "auth is already active with issuer {} and client {}: the login was not changed",
                current.issuer, current.client_id
            ));
            return Ok(());
        }

        let settings = self.provider_settings().await?;
        let kept = self.kept_login(current, &settings.issuer).await?;
        let issuer = self.set_issuer(settings).await?;
        let mut login = self.login(issuer, kept);

        let known = self.find_client(&login.client_id).await?;
        let requested = OidcClient {
            id: login.client_id.clone(),
            name: login.client_id.clone(),
            redirect_uris: vec![login.redirect_uri.clone()],
            trusted_peers: without_empty(&self.flags.trusted_peers),
            ..OidcClient::default()
        };
        login.client_secret = match &known {
            Some(known) if kept.is_some_and(|it| it.client_id == known.id) => known.secret.clone(),
            _ => self.request_secret(&requested, known.as_ref()).await?,
        };

        if let Err(failure) = self.store_login(&login).await {
            return Err(if known.is_none() {
                self.roll_back(&login, failure).await
            } else {
                failure
            });
        }
        if let Some(current) = current {
            write_changes(current, &login);
        }
        match known {
            Some(known) => self.extend_client(known, requested).await,
            None => Ok(()),
        }
    }

    async fn store_login(&self, login: &OidcConfig) -> Result<(), Failure> {
        let request = SetConfigurationRequest { configuration: Some(login.clone()) };
        let response = self.server.call(self.server.auth().set_configuration(request)).await;
        response.map(drop).map_err(|status| {
            // The additional full stop is pachctl's.
            let stop = if self.is_own_provider() { "" } else { "." };
            let outer = format!("failed to configure OIDC in pachd{stop}");
            failure_without_code(&status).context(&outer)
        })
    }

    fn is_own_provider(&self) -> bool {
        self.provider.name() == self.server.name()
    }

    /// Whether the login is for this provider, whose client has been deleted.
    async fn is_client_deleted(&self, login: &OidcConfig) -> bool {
        self.provider_settings().await.is_ok_and(|it| it.issuer == login.issuer)
            && matches!(self.find_client(&login.client_id).await, Ok(None))
    }

    async fn provider_settings(&self) -> Result<IdentityServerConfig, Failure> {
        let provider = self.provider;
        let request = GetIdentityServerConfigRequest {};
        let response = provider.call(provider.identity().get_identity_server_config(request)).await;
        let found = response.map_err(|status| {
            failure_without_code(&status)
                .context("failed to get identity server issuer")
                .hint(SKIP_HINT)
        })?;
        Ok(found.config.unwrap_or_default())
    }

    /// The current settings, if they are for this provider. Settings for another provider are
    /// replaced only with the flag that chooses this one: the enterprise context may just be missing.
    async fn kept_login<'c>(
        &self,
        current: Option<&'c OidcConfig>,
        issuer: &str,
    ) -> Result<Option<&'c OidcConfig>, Failure> {
        let Some(current) = current else { return Ok(None) };
        let client = self.find_client(&current.client_id).await?;
        if current.issuer == issuer || client.is_some_and(|it| it.secret == current.client_secret) {
            return Ok(Some(current));
        }

        let (flag, value) = if self.is_own_provider() {
            ("--issuer", &self.flags.issuer)
        } else {
            ("--client-id", &self.flags.client_id)
        };
        if value.is_some() {
            return Ok(None);
        }
        Err(Failure::new(format!(
            "users log in with another identity provider, {}",
            current.issuer
        ))
        .hint(format!(
            "check the enterprise context, or set {flag} to use the provider of {}",
            self.provider.name()
        )))
    }

    /// Returns the issuer. The issuer of an enterprise server is never changed for a member.
    async fn set_issuer(&self, settings: IdentityServerConfig) -> Result<String, Failure> {
        let first = settings.issuer.is_empty().then(|| DEFAULT_ISSUER.to_owned());
        let new = self.flags.issuer.clone().or(first);
        let Some(issuer) = new.filter(|it| self.is_own_provider() && *it != settings.issuer) else {
            return Ok(settings.issuer);
        };

        let config = Some(IdentityServerConfig { issuer: issuer.clone(), ..settings });
        let provider = self.provider;
        let request = SetIdentityServerConfigRequest { config };
        let response = provider.call(provider.identity().set_identity_server_config(request)).await;
        response.map_err(|status| {
            failure_without_code(&status)
                .context("failed to configure identity server issuer")
                .hint(SKIP_HINT)
        })?;
        Ok(issuer)
    }

    /// The flags, completed with the kept settings or the defaults.
    fn login(&self, issuer: String, kept: Option<&OidcConfig>) -> OidcConfig {
        let flags = self.flags;
        let base = kept.cloned().unwrap_or_else(|| OidcConfig {
            client_id: DEFAULT_CLIENT_ID.to_owned(),
            redirect_uri: DEFAULT_REDIRECT.to_owned(),
            scopes: DEFAULT_SCOPES.map(str::to_owned).into(),
            localhost_issuer: self.is_own_provider(),
            ..OidcConfig::default()
        });
        OidcConfig {
            issuer,
            client_id: flags.client_id.clone().unwrap_or(base.client_id),
            redirect_uri: flags.redirect.clone().unwrap_or(base.redirect_uri),
            scopes: flags.scopes.as_deref().map_or(base.scopes, without_empty),
            ..base
        }
    }

    async fn find_client(&self, id: &str) -> Result<Option<OidcClient>, Failure> {
        let request = GetOidcClientRequest { id: id.to_owned() };
        let response = self.provider.call(self.provider.identity().get_oidc_client(request)).await;
        match if_implemented(response) {
            Ok(found) => Ok(found.and_then(|it| it.client)),
            Err(status) if status.message().contains(ID_UNKNOWN) => Ok(None),
            Err(status) => Err(failure_without_code(&status).context(CLIENT_FAILED)),
        }
    }

    /// Creates the client. Muster also returns the secret of a `known` one that an earlier
    /// activation of this deployment created.
    async fn request_secret(
        &self,
        client: &OidcClient,
        known: Option<&OidcClient>,
    ) -> Result<String, Failure> {
        let info = &self.server.info;
        let deployment = if info.deployment_id.is_empty() { &info.id } else { &info.deployment_id };
        let mut request = Request::new(CreateOidcClientRequest { client: Some(client.clone()) });
        let deployment = MetadataValue::from_bytes(deployment.as_bytes());
        request.metadata_mut().insert_bin(DEPLOYMENT_ID, deployment);

        let created =
            self.provider.call(self.provider.identity().create_oidc_client(request)).await;
        let secret = match created {
            Ok(created) => created.client.unwrap_or_default().secret,
            Err(status) if status.message().contains(ID_EXISTS) => {
                let known = known.filter(|known| self.is_own_client(known, client, &status));
                known.map(|it| it.secret.clone()).ok_or_else(|| {
                    failure_without_code(&status).context(CLIENT_FAILED).hint(
                        "give each cluster its own --client-id; if nothing uses this client, \
                         delete it with muster idp delete-client",
                    )
                })?
            }
            Err(status) => return Err(failure_without_code(&status).context(CLIENT_FAILED)),
        };

        if known.is_some() {
            write_notice(&format!("using the existing OIDC client {}", client.id));
        }
        Ok(secret)
    }

    /// Whether a client in the server's own provider is meant for it, although its creation was
    /// rejected: the provider is a pachd, which reports no conflict.
    fn is_own_client(
        &self,
        known: &OidcClient,
        requested: &OidcClient,
        rejection: &Status,
    ) -> bool {
        let is_conflict = rejection.metadata().get_bin(WARNINGS).is_some();
        self.is_own_provider()
            && requested.redirect_uris.iter().all(|uri| known.redirect_uris.contains(uri))
            && !is_conflict
    }

    /// Adds redirect URI and trusted peers to an existing client. Other ones may be in use.
    async fn extend_client(&self, known: OidcClient, requested: OidcClient) -> Result<(), Failure> {
        let mut client = known.clone();
        for (list, more) in [
            (&mut client.redirect_uris, requested.redirect_uris),
            (&mut client.trusted_peers, requested.trusted_peers),
        ] {
            for item in more {
                if !list.contains(&item) {
                    write_notice(&format!("adding {item} to the OIDC client {}", known.id));
                    list.push(item);
                }
            }
        }

        if client == known {
            return Ok(());
        }
        let request = UpdateOidcClientRequest { client: Some(client) };
        let updated =
            self.provider.call(self.provider.identity().update_oidc_client(request)).await;
        updated.map(drop).map_err(|status| {
            failure_without_code(&status).context(CLIENT_FAILED).hint("repeat the command")
        })
    }

    /// Deletes the client that this run created, unless the server may have stored it and only its
    /// response was lost. pachctl sends the deletion to the member by mistake.
    async fn roll_back(&self, login: &OidcConfig, failure: Failure) -> Failure {
        let is_new = |stored: OidcConfig| stored.client_secret == login.client_secret;
        if current_login(self.server).await.map_or(true, |stored| stored.is_some_and(is_new)) {
            return failure
                .hint("the OIDC client was kept, as it may be in use: repeat the command");
        }
        let id = &login.client_id;
        let request = DeleteOidcClientRequest { id: id.clone() };
        match self.provider.call(self.provider.identity().delete_oidc_client(request)).await {
            Ok(_) => failure,
            Err(status) => failure.context(&format!(
                "failed to rollback creation of client with ID: {id}.to retry auth activation, first \
                 delete this client with 'pachctl idp delete-client {id}'.: {}",
                status.message()
            )),
        }
    }
}

/// Scripts pass an empty list as an empty string.
fn without_empty(list: &[String]) -> Vec<String> {
    list.iter().filter(|it| !it.is_empty()).cloned().collect()
}

fn write_changes(old: &OidcConfig, new: &OidcConfig) {
    let fields = |it: &OidcConfig| {
        [
            ("issuer", it.issuer.clone()),
            ("client_id", it.client_id.clone()),
            ("redirect_uri", it.redirect_uri.clone()),
            ("scopes", it.scopes.join(",")),
            ("require_email_verified", it.require_email_verified.to_string()),
        ]
    };
    for ((name, old), (_, new)) in fields(old).into_iter().zip(fields(new)) {
        if old != new {
            write_notice(&format!("changed {name} of the login from {old} to {new}"));
        }
    }
}
