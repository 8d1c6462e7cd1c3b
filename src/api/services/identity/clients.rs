//! OIDC clients: applications that may request tokens from the identity provider.

use bytes::Bytes;
use muster_base::net::error_reason::ErrorReason;
use muster_base::net::metadata::DEPLOYMENT_ID;
use muster_base::secrets::entropy;
use muster_identity::{secrets, validation};
use muster_log as log;
use muster_pachyderm::identity_v2::{
    CreateOidcClientRequest, CreateOidcClientResponse, DeleteOidcClientRequest,
    DeleteOidcClientResponse, GetOidcClientRequest, GetOidcClientResponse, ListOidcClientsRequest,
    ListOidcClientsResponse, OidcClient, UpdateOidcClientRequest, UpdateOidcClientResponse,
};
use muster_replica::health::Declared;
use muster_replica::status::require_expanded;
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::State;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::{ID_NOT_FOUND, IdentityService, decryption_error, setup_error};
use crate::middleware::metadata_size::is_from_pachd;
use crate::services::id_conflicts;

/// The metadata key with the names of the fields to update, separated by commas. Without it, empty
/// fields are not updated.
const FIELD_MASK: &str = "muster-fields";
const UPDATABLE_FIELDS: [&str; 4] = ["name", "redirect_uris", "trusted_peers", "secret"];

impl IdentityService {
    pub(super) async fn create_client(
        &self,
        call: Call,
        request: Request<CreateOidcClientRequest>,
    ) -> Result<CreateOidcClientResponse, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let owner = owner(request.metadata());
        let is_pachd = is_from_pachd(request.metadata());
        let given = request.into_inner().client;
        let asked = given.ok_or_else(|| required("CreateOIDCClientRequest", "Client"))?;
        if let Some(declared) = self.declared_client(&state, &asked.id)? {
            if declared != asked && !is_pachd {
                return Err(CallError::Owned(Declared::Client(asked.id)).into());
            }
            // After "already exists", pachd would try to replace the client, and exit at the refusal.
            id_conflicts::warn_if_other_application(&declared, &asked);
            return Ok(CreateOidcClientResponse { client: Some(asked) });
        }
        let client = self.store_new_client(call, asked, owner, None).await?;
        Ok(CreateOidcClientResponse { client: Some(client) })
    }

    /// The stored client, if a setting owns it.
    fn declared_client(&self, state: &State, id: &str) -> Result<Option<OidcClient>, Status> {
        let stored = state.identity().clients().get(id);
        let is_owned = |_: &_| self.server.votes().is_owned(&Declared::Client(id.to_owned()));
        stored.filter(is_owned).map(|client| self.with_secret(client)).transpose()
    }

    pub(super) async fn store_new_client(
        &self,
        call: Call,
        asked: OidcClient,
        owner: Option<log::ClientOwner>,
        settings: Option<log::ClientSettings>,
    ) -> Result<OidcClient, Status> {
        let mut given = asked.clone();
        let is_generated = given.secret.is_empty();
        if is_generated {
            given.secret = entropy::client_secret();
        }
        let mut stored = self.validate_client(given)?;
        stored.owner = owner;
        stored.settings = settings;

        let command =
            log::CreateClient { client: Some(stored.clone()), secret_generated: is_generated };
        // A repeated request gets the secret that was generated for the first one.
        let proposed = self.server.identity.send(call, command).await;
        let explain = |error| {
            let known = self.server.reader.local().identity().clients().get(&asked.id).cloned();
            let known = known.and_then(|known| self.with_secret(&known).ok());
            id_conflicts::client_error(error, &asked, known)
        };
        let created = proposed.map_err(explain)?;

        if stored.secret_sealed != created.secret_sealed {
            tracing::warn!(
                id = stored.id,
                "an existing OIDC client was created again, returning its secret: if the request came from another cluster, give that cluster its own client ID"
            );
        }
        stored.secret_sealed = created.secret_sealed;
        self.with_secret(&stored)
    }

    pub(super) async fn update_client(
        &self,
        call: Call,
        request: Request<UpdateOidcClientRequest>,
    ) -> Result<UpdateOidcClientResponse, Status> {
        self.admission.current_state(&call).await?;
        let fields = FieldMask::from_metadata(request.metadata())?;
        let given = request.into_inner().client;
        let given = given.ok_or_else(|| required("UpdateOIDCClientRequest", "Client"))?;
        if given.id.is_empty() {
            return Err(Status::invalid_argument("update client: no client ID supplied"));
        }

        // pachctl always sends a secret, so it is updated only if the metadata names it.
        let secret_sealed = if fields.names("secret") {
            if given.secret.is_empty() {
                return Err(Status::invalid_argument("update client: no client secret supplied"));
            }
            self.seal_client_secret(&given.id, &given.secret)?
        } else {
            Bytes::new()
        };
        let change = log::UpdateClient {
            name: fields.text("name", given.name),
            redirect_uris: fields.list("redirect_uris", given.redirect_uris),
            trusted_peers: fields.list("trusted_peers", given.trusted_peers),
            id: given.id,
            secret_sealed,
            ..log::UpdateClient::default()
        };

        let id = change.id.clone();
        self.server.identity.send(call, change).await?;
        self.warn_if_own_client(&id, "changed");
        Ok(UpdateOidcClientResponse {})
    }

    pub(super) async fn client(
        &self,
        call: Call,
        request: Request<GetOidcClientRequest>,
    ) -> Result<GetOidcClientResponse, Status> {
        call.origin.set_secret_read(format!("client:{}", request.get_ref().id));
        let (state, _) = self.admission.current_state(&call).await?;
        let found = state.identity().clients().get(&request.get_ref().id);
        let found =
            found.ok_or_else(|| ErrorReason::NotFound.attach_to(Status::internal(ID_NOT_FOUND)))?;
        Ok(GetOidcClientResponse { client: Some(self.with_secret(found)?) })
    }

    pub(super) async fn list_clients(
        &self,
        call: Call,
        _request: Request<ListOidcClientsRequest>,
    ) -> Result<ListOidcClientsResponse, Status> {
        call.origin.set_secret_read("clients");
        let (state, _) = self.admission.current_state(&call).await?;
        let service = self.clone();
        let clients = self.admission.search(&call, move |search| {
            let clients = search.scan(state.identity().clients().iter());
            clients.map(|it| service.with_secret(it)).collect::<Result<_, _>>()
        });
        Ok(ListOidcClientsResponse { clients: clients.await?? })
    }

    pub(super) async fn delete_client(
        &self,
        call: Call,
        request: Request<DeleteOidcClientRequest>,
    ) -> Result<DeleteOidcClientResponse, Status> {
        let id = request.into_inner().id;
        let command = log::DeleteClient { id: id.clone() };
        self.server.identity.send(call, command).await?;
        self.warn_if_own_client(&id, "deleted");
        Ok(DeleteOidcClientResponse {})
    }

    /// Warns if the client for logins to this server is changed: another cluster with the same
    /// client ID, such as pachctl's default, replaces it in this way.
    pub(super) fn warn_if_own_client(&self, id: &str, what: &'static str) {
        let is_own = |state: &State| {
            state.auth().configuration().is_some_and(|it| it.localhost_issuer && it.client_id == id)
        };
        if self.server.reader.with_local(is_own) {
            tracing::warn!(
                id,
                what,
                "OIDC client for logins to this server was modified: if another cluster did it, \
                 give that cluster its own client ID and run `muster auth set-config` again"
            );
        }
    }

    pub(crate) fn validate_client(&self, given: OidcClient) -> Result<log::OidcClient, Status> {
        validation::check_client(given, self.server.data_key()).map_err(|error| setup_error(&error))
    }

    pub(crate) fn seal_client_secret(&self, id: &str, secret: &str) -> Result<Bytes, Status> {
        require_expanded("the client secret", secret)?;
        let sealed = secrets::encrypt_client_secret(id, secret, self.server.data_key());
        sealed.map_err(|error| setup_error(&error.into()))
    }

    pub(crate) fn with_secret(&self, client: &log::OidcClient) -> Result<OidcClient, Status> {
        Ok(OidcClient {
            id: client.id.clone(),
            redirect_uris: client.redirect_uris.clone(),
            trusted_peers: client.trusted_peers.clone(),
            name: client.name.clone(),
            secret: secrets::decrypt_client_secret(client, self.decryption_key()?)
                .map_err(decryption_error)?,
        })
    }
}

fn owner(metadata: &MetadataMap) -> Option<log::ClientOwner> {
    let bytes = metadata.get_bin(DEPLOYMENT_ID)?.to_bytes().ok()?;
    let deployment_id = String::from_utf8(bytes.into()).ok()?;
    Some(log::ClientOwner { deployment_id, ..log::ClientOwner::default() })
}

/// The fields to update, if the client named them. Otherwise all that are not empty are updated.
struct FieldMask(Option<Vec<String>>);

impl FieldMask {
    fn from_metadata(metadata: &MetadataMap) -> Result<FieldMask, Status> {
        let Some(given) = metadata.get(FIELD_MASK) else { return Ok(FieldMask(None)) };
        let names = given.to_str().unwrap_or("?").split(',').map(|name| name.trim().to_owned());
        let names: Vec<String> = names.collect();
        if names.iter().any(|name| !UPDATABLE_FIELDS.contains(&name.as_str())) {
            let known = UPDATABLE_FIELDS.join(", ");
            return Err(Status::invalid_argument(format!(
                "{FIELD_MASK} may only have the fields {known}"
            )));
        }
        Ok(FieldMask(Some(names)))
    }

    fn names(&self, field: &str) -> bool {
        self.0.iter().flatten().any(|name| name == field)
    }

    /// The new text of a field. The result is empty if the field is not updated.
    fn text(&self, field: &str, text: String) -> String {
        if self.0.is_none() || self.names(field) { text } else { String::new() }
    }

    fn list(&self, field: &str, texts: Vec<String>) -> Option<log::Texts> {
        let is_updated = if self.0.is_some() { self.names(field) } else { !texts.is_empty() };
        is_updated.then_some(log::Texts { texts })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(named: &'static str) -> Result<FieldMask, Status> {
        let mut metadata = MetadataMap::new();
        metadata.insert(FIELD_MASK, named.parse().unwrap());
        FieldMask::from_metadata(&metadata)
    }

    #[test]
    fn d62_an_empty_list_is_applied_only_if_the_mask_names_it() {
        let unnamed = FieldMask(None);
        assert!(unnamed.list("redirect_uris", Vec::new()).is_none());
        assert!(unnamed.list("redirect_uris", vec!["a".to_owned()]).is_some());
        let named = fields("redirect_uris, name").unwrap();
        assert_eq!(named.list("redirect_uris", Vec::new()), Some(log::Texts::default()));
        assert!(named.list("trusted_peers", vec!["a".to_owned()]).is_none());
        assert!(fields("id").is_err());
    }
}
