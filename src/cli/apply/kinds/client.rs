//! The section `clients`.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use muster_base::secrets::entropy;
use muster_identity::client_settings;
use muster_log as log;
use muster_pachyderm::identity_v2::{DeleteOidcClientRequest, ListOidcClientsRequest, OidcClient};
use muster_proto::v1::{
    ClientSettings, ConfigureClientRequest, CreateClientRequest, GetClientSettingsRequest,
};
use muster_state::identity::clients;
use muster_state::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{Context, Kind, Target, is_default};
use crate::apply::plan::{Change, Outcome};
use crate::apply::problem::EntryProblem;
use crate::apply::request::{PARALLEL_REQUESTS, Request};
use crate::apply::secret::{NOT_STORED, Secret};
use crate::client::connect::Server;

const SETTINGS: [&str; 5] = [
    "public",
    "device_flow",
    "client_credentials",
    "post_logout_redirect_uris",
    "backchannel_logout_uri",
];

/// An application that may request tokens.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct Client {
    name: String,
    /// Default: the stored one, or a generated one for a new client.
    #[serde(skip_serializing_if = "is_default")]
    secret: Option<Secret>,
    #[serde(default, skip_serializing_if = "is_default")]
    redirect_uris: Vec<String>,
    /// Clients that may request tokens with this client in the audience.
    #[serde(default, skip_serializing_if = "is_default")]
    trusted_peers: Vec<String>,
    /// It cannot keep a secret, and uses PKCE instead.
    #[serde(default, skip_serializing_if = "is_default")]
    public: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    device_flow: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    #[expect(clippy::struct_field_names, reason = "the name of the grant in OAuth")]
    client_credentials: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    post_logout_redirect_uris: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    backchannel_logout_uri: String,
}

type Stored = (OidcClient, ClientSettings);

impl Kind for Client {
    const SECTION: &'static str = "clients";
    const NOUN: &'static str = "client";
    const COUNT_MAX: usize = limits::CLIENTS_MAX;

    type Stored = Stored;

    async fn list(server: &Server) -> Result<BTreeMap<String, Stored>, Status> {
        let request = ListOidcClientsRequest {};
        let all = server.call(server.identity().list_oidc_clients(request)).await?.clients;
        let entries = stream::iter(all).map(|client| async move {
            let request = GetClientSettingsRequest { id: client.id.clone() };
            let response = server.call(server.provider().get_client_settings(request)).await?;
            Ok::<_, Status>((client.id.clone(), (client, response.settings.unwrap_or_default())))
        });
        entries.buffer_unordered(PARALLEL_REQUESTS).try_collect().await
    }

    fn exported(stored: &Stored) -> Client {
        let (client, settings) = stored.clone();
        Client {
            name: client.name,
            secret: (!settings.public).then_some(Secret::Stored),
            redirect_uris: client.redirect_uris,
            trusted_peers: client.trusted_peers,
            public: settings.public,
            device_flow: settings.device_flow,
            client_credentials: settings.client_credentials,
            post_logout_redirect_uris: settings.post_logout_redirect_uris,
            backchannel_logout_uri: settings.backchannel_logout_uri,
        }
    }

    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, Stored>,
    ) -> Result<Outcome, EntryProblem> {
        let new = self.messages(&target)?;
        let old = target.stored.map(Client::exported);
        let mut change = Change::default().compare(old.as_ref(), &Client::exported(&new));
        change.hide(|change| change.field == "secret");

        let (client, settings) = new;
        let id = client.id.clone();
        let Some((old_client, old_settings)) = target.stored else {
            if client.secret.is_empty() && !self.public {
                change
                    .notes
                    .push(format!("muster idp get-client {id} prints its generated secret"));
            }
            let request = CreateClientRequest { client: Some(client), settings: Some(settings) };
            change.requests.push(Request::CreateClient(request));
            return Ok(Outcome::Change(change));
        };

        if !client.secret.is_empty() {
            change.replace_secret("secret");
            if let Ok(Some(cluster)) = context.cluster_of(&id).await {
                let note = format!("logins to the cluster {cluster} fail until it has this secret");
                change.notes.push(note);
            }
        }
        self.check_server_login(context, old_client, &client).await?;

        // The server still has the secret from before the client became public.
        if old_settings.public && !self.public {
            let mut renewed = old_client.clone();
            renewed.secret = self.given_secret(&target)?.unwrap_or_else(entropy::client_secret);
            change.requests.push(Request::UpdateClient(renewed));
        }
        if settings != *old_settings {
            let fields = SETTINGS.map(str::to_owned).to_vec();
            let request = ConfigureClientRequest { id, settings: Some(settings), fields };
            change.requests.push(Request::ConfigureClient(request));
        }
        change.requests.push(Request::UpdateClient(client));
        Ok(Outcome::Change(change))
    }

    async fn prune(context: &Context<'_>, name: &str, _: &Stored) -> Result<Outcome, Status> {
        if context.login().await?.client_id == name {
            return Ok(Outcome::Skip("logins to this server use it".to_owned()));
        }
        if let Some(cluster) = context.cluster_of(name).await? {
            return Ok(Outcome::Skip(format!("the cluster {cluster} uses it")));
        }
        let request = DeleteOidcClientRequest { id: name.to_owned() };
        Ok(Outcome::Change(Change::new(Request::DeleteClient(request))))
    }
}

impl Client {
    /// Rejects an update that would break the logins to this server. The secret of `new` is empty
    /// unless it changes.
    async fn check_server_login(
        &self,
        context: &Context<'_>,
        old: &OidcClient,
        new: &OidcClient,
    ) -> Result<(), EntryProblem> {
        let keeps_uris = old.redirect_uris.iter().all(|uri| self.redirect_uris.contains(uri));
        let keeps_secret = new.secret.is_empty();
        if keeps_uris && keeps_secret {
            return Ok(());
        }

        // A caller who may manage only clients cannot know which one the server uses.
        let Ok(login) = context.login().await else { return Ok(()) };
        if login.client_id != new.id {
            return Ok(());
        }

        let breaks_secret = !keeps_secret && new.secret != login.client_secret;
        let removes_uri = old.redirect_uris.contains(&login.redirect_uri)
            && !self.redirect_uris.contains(&login.redirect_uri);
        if breaks_secret || removes_uri {
            let field = if keeps_secret { "redirect_uris" } else { "secret" };
            let text = "logins to this server would fail: first change muster auth set-config";
            return Err(EntryProblem::new(field, text));
        }
        Ok(())
    }

    fn given_secret(&self, target: &Target<'_, Stored>) -> Result<Option<String>, EntryProblem> {
        match &self.secret {
            None => Ok(None),
            Some(_) if self.public => Err(EntryProblem::new(
                "secret",
                "a public client has no secret: remove secret or public",
            )),
            Some(Secret::Stored) if target.stored.is_none() => {
                Err(EntryProblem::new("secret", NOT_STORED))
            }
            Some(secret) => secret.read("secret", target.directory),
        }
    }

    /// Checked with the server's rules. The secret is empty unless it is a new one.
    fn messages(&self, target: &Target<'_, Stored>) -> Result<Stored, EntryProblem> {
        let secret = self.given_secret(target)?;
        let secret = secret.filter(|new| target.stored.is_none_or(|(old, _)| old.secret != *new));
        let client = OidcClient {
            id: target.name.to_owned(),
            name: self.name.clone(),
            redirect_uris: self.redirect_uris.clone(),
            trusted_peers: self.trusted_peers.clone(),
            secret: secret.unwrap_or_default(),
        };
        let settings = ClientSettings {
            public: self.public,
            device_flow: self.device_flow,
            client_credentials: self.client_credentials,
            post_logout_redirect_uris: self.post_logout_redirect_uris.clone(),
            backchannel_logout_uri: self.backchannel_logout_uri.clone(),
        };

        let checked =
            client_settings::check(settings.clone()).map_err(|text| EntryProblem::new("", text))?;
        clients::check(&log::OidcClient {
            id: client.id.clone(),
            name: client.name.clone(),
            redirect_uris: client.redirect_uris.clone(),
            trusted_peers: client.trusted_peers.clone(),
            // Only the size of the encrypted secret is checked.
            secret_sealed: vec![0; client.secret.len() + limits::ENCRYPTION_OVERHEAD_BYTES_MAX]
                .into(),
            settings: Some(checked),
            ..log::OidcClient::default()
        })?;
        Ok((client, settings))
    }
}
