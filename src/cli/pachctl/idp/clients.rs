//! OIDC clients: applications that may request tokens.

use clap::Args;
use muster::config::ClientDocument;
use muster_proto::identity_v2::{
    CreateOidcClientRequest, DeleteOidcClientRequest, GetOidcClientRequest, ListOidcClientsRequest,
    UpdateOidcClientRequest,
};
use serde_json::Value;
use tonic::Request;

use super::{DocumentArgs, parse_known, print_yaml};
use crate::client::connect::Server;
use crate::client::failures::failure_without_code;
use crate::output::{self, Failure};

/// The metadata key that lists the fields to update.
const FIELDS_KEY: &str = "muster-fields";

#[derive(Debug, Args)]
pub(crate) struct Update {
    #[command(flatten)]
    document: DocumentArgs,
    /// Also update the secret, which pachctl ignores.
    #[arg(long)]
    with_secret: bool,
}

pub(super) async fn create(server: &Server, document: &DocumentArgs) -> Result<(), Failure> {
    let client: ClientDocument = parse_known(document.read()?)?;
    let request = CreateOidcClientRequest { client: Some(client.into()) };
    let response = server.call(server.identity().create_oidc_client(request)).await;
    let secret =
        response.map_err(|status| failure_without_code(&status))?.client.unwrap_or_default().secret;
    output::secret(&format!("Client secret: {secret:?}\n"))
}

impl Update {
    pub(super) async fn run(self, server: &Server) -> Result<(), Failure> {
        let given = self.document.read()?;
        let fields = given_fields(&given, self.with_secret);
        let client: ClientDocument = parse_known(given)?;
        let mut request = Request::new(UpdateOidcClientRequest { client: Some(client.into()) });
        if !fields.is_empty()
            && let Ok(fields) = fields.join(",").parse()
        {
            request.metadata_mut().insert(FIELDS_KEY, fields);
        }
        let response = server.call(server.identity().update_oidc_client(request)).await;
        response.map(drop).map_err(|status| failure_without_code(&status))
    }
}

/// The fields that the document contains. Their values replace the stored ones, even empty lists.
fn given_fields(given: &Value, with_secret: bool) -> Vec<&'static str> {
    let spellings = [
        ("name", "name"),
        ("redirect_uris", "redirectUris"),
        ("trusted_peers", "trustedPeers"),
        ("secret", "secret"),
    ];
    let is_set = |key: &str| given.get(key).is_some_and(|value| !value.is_null());
    spellings
        .into_iter()
        .filter(|(snake, camel)| is_set(snake) || is_set(camel))
        .map(|(snake, _)| snake)
        .filter(|name| with_secret || *name != "secret")
        .collect()
}

pub(super) async fn get(server: &Server, id: String) -> Result<(), Failure> {
    let request = GetOidcClientRequest { id };
    let response = server.call(server.identity().get_oidc_client(request)).await;
    let found =
        response.map_err(|status| failure_without_code(&status))?.client.unwrap_or_default();
    print_yaml(&ClientDocument::from(found))
}

pub(super) async fn delete(server: &Server, id: String) -> Result<(), Failure> {
    let request = DeleteOidcClientRequest { id };
    let response = server.call(server.identity().delete_oidc_client(request)).await;
    response.map(drop).map_err(|status| failure_without_code(&status))
}

pub(super) async fn list(server: &Server) -> Result<(), Failure> {
    let response =
        server.call(server.identity().list_oidc_clients(ListOidcClientsRequest {})).await;
    let found = response.map_err(|status| failure_without_code(&status))?.clients;
    output::data(&found.iter().fold(String::new(), |lines, client| lines + &client.id + "\n"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_given_fields_are_updated() {
        let given = json!({"id": "a", "redirectUris": [], "trusted_peers": null, "secret": "s"});
        assert_eq!(given_fields(&given, false), ["redirect_uris"]);
        assert_eq!(given_fields(&given, true), ["redirect_uris", "secret"]);
    }
}
