//! OIDC clients: applications that may request tokens.

use crate::apply::declared;
use muster_views::configuration::Client;
use std::time::Duration;

use clap::Args;
use muster_base::secrets::entropy;
use muster_config::ClientDocument;
use muster_pachyderm::identity_v2::{
    CreateOidcClientRequest, DeleteOidcClientRequest, GetOidcClientRequest, ListOidcClientsRequest,
    OidcClient, UpdateOidcClientRequest,
};
use muster_proto::v1::ClientUpdate;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    ClientSettings, ConfigureClientRequest, CreateClientRequest, GetClientSettingsRequest,
    RotateClientSecretRequest,
};
use muster_text::go_duration;
use serde::Serialize;
use serde_json::{Value, json};
use tonic::Request;

use super::{DocumentArgs, parse_known, print_document};
use crate::arguments::listing::{ListStyle, Listing};
use crate::arguments::shown::Shown;
use crate::client::connect::Server;
use crate::client::failures::failure_without_code;
use crate::cluster::effects::{self, Consent};
use crate::format::relative_time::whole_seconds;
use crate::output::{self, Failure};
use crate::pachctl::auth::if_implemented;

/// The metadata key that lists the fields to update.
pub(crate) const FIELDS_KEY: &str = "muster-fields";

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// Do not ask for confirmation, even if logins need a removed redirect URI.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    document: DocumentArgs,
    /// Also update the secret, which pachctl ignores.
    #[arg(long)]
    with_secret: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RotateSecret {
    /// ID of the client.
    id: String,
    /// How long the previous secret stays valid, at most 90d. Use 0s if it has leaked.
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = go_duration::parse)]
    keep: Duration,
    /// End the previous secret now, and keep the current one.
    #[arg(long, conflicts_with = "keep")]
    finish: bool,
}

pub(super) async fn create(server: &Server, document: &DocumentArgs) -> Result<(), Failure> {
    let document: ClientDocument = parse_known(document.read()?)?;
    let (client, settings): (OidcClient, ClientSettings) = document.into();
    let is_public = settings.public && client.secret.is_empty();
    // Pachyderm's request also works at its servers.
    let created = if settings == ClientSettings::default() {
        let request = CreateOidcClientRequest { client: Some(client) };
        server.call(server.identity().create_oidc_client(request)).await.map(|it| it.client)
    } else {
        let request = CreateClientRequest { client: Some(client), settings: Some(settings) };
        server.call(server.provider().create_client(request)).await.map(|it| it.client)
    };
    let secret =
        created.map_err(|status| failure_without_code(&status))?.unwrap_or_default().secret;
    if is_public {
        return output::data("The client is public: it needs no secret.\n");
    }
    output::secret(&format!("Client secret: {secret:?}\n"))
}

impl RotateSecret {
    pub(super) async fn run(self, server: &Server) -> Result<(), Failure> {
        let (secret, keep_seconds) = if self.finish {
            (String::new(), 0)
        } else {
            (entropy::client_secret(), self.keep.as_secs())
        };
        let request =
            RotateClientSecretRequest { id: self.id, secret: secret.clone(), keep_seconds };
        let response = server.call(server.provider().rotate_client_secret(request)).await;
        response.map_err(|status| failure_without_code(&status))?;
        if self.finish {
            return output::data("Only the current secret is valid.\n");
        }
        output::secret(&format!("Client secret: {secret:?}\n"))
    }
}

impl Update {
    pub(super) async fn run(self, server: &Server) -> Result<(), Failure> {
        let given = self.document.read()?;
        let fields = given_fields(&given, self.with_secret);
        let setting_names = given_settings(&given);
        let document: ClientDocument = parse_known(given)?;
        let (client, mut settings): (OidcClient, ClientSettings) = document.into();

        if fields.contains(&"redirect_uris") {
            let update =
                ClientUpdate { id: client.id.clone(), redirect_uris: client.redirect_uris.clone() };
            effects::require_consent(server, Step::UpdateClient(update), Consent::yes(self.yes))
                .await?;
        }
        if settings.public && !client.secret.is_empty() {
            output::write_stderr_line("warning: the client is not public, because it has a secret");
            settings.public = false;
        } else if settings.public {
            output::write_stderr_line(
                "warning: a public client needs no secret, even if it has one",
            );
        }
        if !setting_names.is_empty() {
            configure(server, client.id.clone(), settings, setting_names).await?;
        }

        let id = client.id.clone();
        let mut request = Request::new(UpdateOidcClientRequest { client: Some(client) });
        if !fields.is_empty()
            && let Ok(fields) = fields.join(",").parse()
        {
            request.metadata_mut().insert(FIELDS_KEY, fields);
        }
        let response = server.call(server.identity().update_oidc_client(request)).await;
        response.map_err(|status| failure_without_code(&status))?;
        server.confirm(&format!("Updated the OIDC client {id}"));
        Ok(())
    }
}

/// Stores the named `fields` of Muster's own settings.
async fn configure(
    server: &Server,
    id: String,
    settings: ClientSettings,
    fields: Vec<String>,
) -> Result<(), Failure> {
    let request = ConfigureClientRequest { id, settings: Some(settings), fields };
    let response = server.call(server.provider().configure_client(request)).await;
    if if_implemented(response).map_err(|status| failure_without_code(&status))?.is_none() {
        return Err(Failure::pachctl("this server does not support Muster's settings of clients"));
    }
    Ok(())
}

/// The fields that the document contains. Their values replace the stored ones, even empty lists.
fn given_fields(given: &Value, with_secret: bool) -> Vec<&'static str> {
    let names = ["name", "redirect_uris", "trusted_peers", "secret"].into_iter();
    names.filter(|name| is_given(given, name) && (with_secret || *name != "secret")).collect()
}

/// The names of the settings that the document contains, in any spelling.
fn given_settings(given: &Value) -> Vec<String> {
    let names = [
        "public",
        "device_flow",
        "client_credentials",
        "post_logout_redirect_uris",
        "backchannel_logout_uri",
    ];
    let is_set = |name: &&str| is_given(given, name);
    names.into_iter().filter(is_set).map(str::to_owned).collect()
}

/// Whether the document has this field, in any spelling.
fn is_given(given: &Value, name: &str) -> bool {
    let mut keys = given.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    keys.any(|(key, _)| {
        key == name || (key.eq_ignore_ascii_case(&name.replace('_', "")) && is_known(key))
    })
}

fn is_known(key: &str) -> bool {
    muster_config::ignored_keys::<ClientDocument>(json!({ key: null })).is_empty()
}

pub(super) async fn get(server: &Server, id: String, shown: Shown) -> Result<(), Failure> {
    let request = GetOidcClientRequest { id: id.clone() };
    let response = server.call(server.identity().get_oidc_client(request)).await;
    let found =
        response.map_err(|status| failure_without_code(&status))?.client.unwrap_or_default();
    declared::print_note::<Client>(server, Some(&id)).await;
    let request = GetClientSettingsRequest { id };
    let more = if_implemented(server.call(server.provider().get_client_settings(request)).await);
    let more = more.map_err(|status| failure_without_code(&status))?.unwrap_or_default();
    if let Some(time) = &more.previous_secret_expires_at
        && !shown.is_json()
    {
        output::data(&format!(
            "# The previous secret is valid until {}.\n",
            whole_seconds(Some(time))
        ))?;
    }
    print_document(shown, &ClientDocument::from((found, more.settings.unwrap_or_default())))
}

pub(super) async fn delete(server: &Server, id: String) -> Result<(), Failure> {
    let request = DeleteOidcClientRequest { id: id.clone() };
    let response = server.call(server.identity().delete_oidc_client(request)).await;
    response.map_err(|status| failure_without_code(&status))?;
    server.confirm(&format!("Deleted the OIDC client {id}"));
    Ok(())
}

#[derive(Serialize)]
struct ClientsJson<'a> {
    clients: Vec<ClientJson<'a>>,
}

#[derive(Serialize)]
struct ClientJson<'a> {
    id: &'a str,
    name: &'a str,
    redirect_uris: &'a [String],
}

pub(super) async fn list(server: &Server, style: ListStyle) -> Result<(), Failure> {
    let response =
        server.call(server.identity().list_oidc_clients(ListOidcClientsRequest {})).await;
    let found = response.map_err(|status| failure_without_code(&status))?.clients;
    let listed = found.iter().map(|client| ClientJson {
        id: &client.id,
        name: &client.name,
        redirect_uris: &client.redirect_uris,
    });
    let names: Vec<String> = found.iter().map(|client| client.id.clone()).collect();
    let text = output::lines(&names);
    let json = output::to_json(ClientsJson { clients: listed.collect() });
    style.print(Listing { names, rows: text.clone(), text, json })?;
    declared::print_note::<Client>(server, None).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_given_fields_are_updated() {
        let given = json!({"id": "a", "redirectUris": [], "trusted_peers": null, "secret": "s"});
        assert_eq!(given_fields(&given, false), ["redirect_uris"]);
        assert_eq!(given_fields(&given, true), ["redirect_uris", "secret"]);
    }
}
