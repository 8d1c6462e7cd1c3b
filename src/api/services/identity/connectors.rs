//! Connectors to external identity providers and directories.

use muster_actors::session::ForgetUsersOf;
use muster_base::net::error_reason::ErrorReason;
use muster_base::secrets::data_key::DataKey;
use muster_identity::validation::CheckedConnector;
use muster_identity::{connectors, protobuf_struct, secrets, validation};
use muster_log::{Connector, CreateConnector, DeleteConnector, UpdateConnector};
use muster_pachyderm::identity_v2::{
    CreateIdpConnectorRequest, CreateIdpConnectorResponse, DeleteIdpConnectorRequest,
    DeleteIdpConnectorResponse, GetIdpConnectorRequest, GetIdpConnectorResponse, IdpConnector,
    ListIdpConnectorsRequest, ListIdpConnectorsResponse, UpdateIdpConnectorRequest,
    UpdateIdpConnectorResponse,
};
use muster_proto::v1::{CountConnectorUsersRequest, CountConnectorUsersResponse};
use muster_replica::health::Declared;
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::State;
use muster_views::directory::STOPS_FOLLOWING;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::{ID_NOT_FOUND, IdentityService, decryption_error, setup_error, with_warnings};
use crate::dry_run::DryRun;
use crate::guards;
use crate::owners::refuse_if_owned;

/// pachctl reads the configuration as an object since version 2.3, which uses this or a later minor
/// version of grpc-go. Older versions use grpc-go 1.40 or earlier and read only the text.
const GRPC_GO_MINOR_WITH_OBJECTS: u32 = 48;

impl IdentityService {
    pub(super) async fn create_connector(
        &self,
        call: Call,
        request: Request<CreateIdpConnectorRequest>,
    ) -> Result<Response<CreateIdpConnectorResponse>, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let given = request.into_inner().connector;
        let given = given.ok_or_else(|| required("CreateIDPConnectorRequest", "Connector"))?;
        self.reject_if_set_by_environment("Create")?;
        let checked = self.validate(given)?;
        self.require_no_faults(&state, &checked)?;
        let connector = Some(checked.record.clone());
        self.server.identity.send(call, CreateConnector { connector }).await?;
        Ok(with_warnings(CreateIdpConnectorResponse {}, warnings(&state, &checked)))
    }

    /// Fields that are missing in the request keep their values. The merged connector is validated.
    pub(super) async fn update_connector(
        &self,
        call: Call,
        request: Request<UpdateIdpConnectorRequest>,
    ) -> Result<Response<UpdateIdpConnectorResponse>, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let given = request.into_inner().connector;
        let given = given.ok_or_else(|| required("UpdateIDPConnectorRequest", "Connector"))?;
        self.reject_if_set_by_environment("Update")?;

        let id = given.id.clone();
        let version = given.config_version;
        let has_config = validation::config_text(&given).is_some();
        let stored = state.identity().connectors();
        let current = stored.require(&id).map_err(CallError::Rejected)?;
        let checked = match self.merge(given, current).and_then(|it| self.validate(it)) {
            Ok(checked) => checked,
            Err(wrong) => {
                // A version conflict takes precedence over other errors.
                stored.require_version(&id, version).map_err(CallError::Rejected)?;
                return Err(wrong);
            }
        };

        if has_config {
            self.require_no_faults(&state, &checked)?;
        }

        let connector = Some(checked.record.clone());
        self.server.identity.send(call, UpdateConnector { connector }).await?;

        let mut warnings = warnings(&state, &checked);
        if self.stops_following(Some(current), &checked) {
            warnings.insert(0, format!("connector {id}: {STOPS_FOLLOWING}"));
        }
        if let Some(change) = self.totp_change(Some(current), &checked) {
            warnings.insert(0, format!("connector {id}: {change}"));
        }
        Ok(with_warnings(UpdateIdpConnectorResponse {}, warnings))
    }

    /// What it means for the users of a stored connector that `requireTOTP` changes.
    pub(crate) fn totp_change(
        &self,
        stored: Option<&Connector>,
        new: &CheckedConnector,
    ) -> Option<&'static str> {
        let stored = self.server.open_connector(stored?)?;
        match (stored.requires_totp(), new.connector.requires_totp()) {
            (false, true) => Some(
                "with requireTOTP, browser sessions and refresh tokens without a code stop \
                 working; tokens at the clusters and at Muster, ID tokens and console sessions \
                 stay valid until they expire, unless you lock and unlock their user",
            ),
            (true, false) => Some("without requireTOTP, a password alone is enough to sign in"),
            (true, true) | (false, false) => None,
        }
    }

    pub(crate) fn stops_following(
        &self,
        stored: Option<&Connector>,
        new: &CheckedConnector,
    ) -> bool {
        let stored = stored.and_then(|record| self.server.open_connector(record));
        stored.is_some_and(|connector| connector.directory().is_followed())
            && !new.connector.directory().is_followed()
    }

    pub(super) async fn list_connectors(
        &self,
        call: Call,
        request: Request<ListIdpConnectorsRequest>,
    ) -> Result<ListIdpConnectorsResponse, Status> {
        call.origin.set_secret_read("connectors");
        let (state, _) = self.admission.current_state(&call).await?;
        let knows_objects = supports_config_object(request.metadata());
        let shown =
            state.identity().connectors().iter().map(|it| self.decrypted(it, knows_objects));
        Ok(ListIdpConnectorsResponse { connectors: shown.collect::<Result<_, _>>()? })
    }

    pub(super) async fn connector(
        &self,
        call: Call,
        request: Request<GetIdpConnectorRequest>,
    ) -> Result<GetIdpConnectorResponse, Status> {
        call.origin.set_secret_read(format!("connector:{}", request.get_ref().id));
        let (state, _) = self.admission.current_state(&call).await?;
        let knows_objects = supports_config_object(request.metadata());
        let found = state.identity().connectors().get(&request.get_ref().id);
        let found =
            found.ok_or_else(|| ErrorReason::NotFound.attach_to(Status::internal(ID_NOT_FOUND)))?;
        Ok(GetIdpConnectorResponse { connector: Some(self.decrypted(found, knows_objects)?) })
    }

    pub(super) async fn delete_connector(
        &self,
        call: Call,
        request: Request<DeleteIdpConnectorRequest>,
    ) -> Result<DeleteIdpConnectorResponse, Status> {
        self.admission.current_state(&call).await?;
        self.reject_if_set_by_environment("Delete")?;
        let id = request.into_inner().id;
        let next = call.without_request_id();
        self.server.identity.send(call, DeleteConnector { id: id.clone() }).await?;

        // The connector is gone, so this is no failure of the request. The leader's sweep finishes the work.
        if self.server.has_accounts_at(&id)
            && let Err(error) = self.server.session.send(next, ForgetUsersOf(id)).await
        {
            tracing::warn!(%error, "could not sign out the users of a deleted connector, will retry");
        }
        Ok(DeleteIdpConnectorResponse {})
    }

    pub(crate) async fn count_connector_users(
        &self,
        call: Call,
        request: CountConnectorUsersRequest,
    ) -> Result<Response<CountConnectorUsersResponse>, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        if state.identity().connectors().get(&request.id).is_none() {
            return Err(Status::not_found(ID_NOT_FOUND));
        }

        let count = move |run: &mut DryRun<'_>| Ok(guards::count_users(run, &request.id));
        Ok(Response::new(self.admission.dry_run(&call, &state, count).await?))
    }

    fn reject_if_set_by_environment(&self, verb: &str) -> Result<(), Status> {
        let text = format!(
            "identity.{verb}IDPConnector() is disabled when the Identity Connectors are set via \
             environment."
        );
        refuse_if_owned(self.server, &Declared::Connectors, &text)
    }

    pub(crate) fn require_no_faults(
        &self,
        state: &State,
        checked: &CheckedConnector,
    ) -> Result<(), Status> {
        let stored = self.server.connector_set(state);
        checked.require_no_faults(&stored).map_err(|error| setup_error(&error))?;
        match checked.new_misspelled_key(&stored) {
            Some(mistake) => Err(Status::invalid_argument(mistake)),
            None => Ok(()),
        }
    }

    pub(crate) fn validate(&self, given: IdpConnector) -> Result<CheckedConnector, Status> {
        validation::check_connector(given, &self.server.connectors, self.server.data_key())
            .map_err(|error| setup_error(&error))
    }

    /// The request with its missing fields taken from the current connector.
    pub(crate) fn merge(
        &self,
        given: IdpConnector,
        current: &Connector,
    ) -> Result<IdpConnector, Status> {
        let or = |given: String, current: &str| {
            if given.is_empty() { current.to_owned() } else { given }
        };
        let json_config = match validation::config_text(&given) {
            Some(config) => config,
            None => decrypt_config(current, self.decryption_key()?)?,
        };
        Ok(IdpConnector {
            name: or(given.name, &current.name),
            r#type: or(given.r#type, &current.r#type),
            json_config,
            config: None,
            ..given
        })
    }

    pub(crate) fn decrypted(
        &self,
        connector: &Connector,
        knows_objects: bool,
    ) -> Result<IdpConnector, Status> {
        let text = decrypt_config(connector, self.decryption_key()?)?;
        let config = match connectors::parse_config(&text) {
            Ok(serde_json::Value::Object(object)) => protobuf_struct::from_json(object),
            _ => return Err(Status::data_loss("the stored configuration is not a JSON object")),
        };
        Ok(IdpConnector {
            id: connector.id.clone(),
            name: connector.name.clone(),
            r#type: connector.r#type.clone(),
            config_version: connector.version,
            json_config: if knows_objects { String::new() } else { text },
            config: if knows_objects { Some(config) } else { None },
        })
    }
}

/// Warnings for the administrator about a connector.
pub(crate) fn warnings(state: &State, checked: &CheckedConnector) -> Vec<String> {
    let id = &checked.record.id;
    let warnings = checked.warnings(issuer(state)).into_iter();
    warnings.map(|warning| format!("connector {id}: {warning}")).collect()
}

/// This server's issuer; empty if none is set.
pub(crate) fn issuer(state: &State) -> &str {
    state.identity().config().map_or("", |config| config.issuer.as_str())
}

fn decrypt_config(connector: &Connector, key: &DataKey) -> Result<String, Status> {
    secrets::decrypt_connector_config(connector, key).map_err(decryption_error)
}

/// Whether the client reads the configuration as an object: all clients except old versions of
/// pachctl.
fn supports_config_object(metadata: &MetadataMap) -> bool {
    let agent = metadata.get("user-agent").and_then(|agent| agent.to_str().ok());
    let version =
        agent.and_then(|agent| agent.split(' ').find_map(|it| it.strip_prefix("grpc-go/1.")));
    let minor = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    minor.is_none_or(|minor| minor >= GRPC_GO_MINOR_WITH_OBJECTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn d66_only_old_clients_get_the_text() {
        for (agent, knows) in [
            ("grpc-go/1.29.1", false),
            ("grpc-go/1.40.0", false),
            ("pachctl grpc-go/1.40.0", false),
            ("grpc-go/1.48.0", true),
            ("grpc-go/1.64.1", true),
            ("grpc-python/1.40.0 grpc-c/18.0.0 (linux; chttp2)", true),
            ("", true),
        ] {
            let mut metadata = MetadataMap::new();
            metadata.insert("user-agent", agent.parse().unwrap());
            assert_eq!(supports_config_object(&metadata), knows, "{agent}");
        }
    }
}
