//! Serves SCIM for one connector. The routes are in `web::provider`, the messages in
//! [`muster_identity::scim`], and the effects on access in [`muster_state::directory`].

mod reads;
mod writes;

use std::time::Duration;

use bytes::Bytes;
use muster_base::runtime::supervisor::blocking;
use muster_identity::connectors::Connector;
use muster_identity::issuer::Issuer;
use muster_identity::scim::query::Query;
use muster_identity::scim::schema::{SCHEMAS, Schema};
use muster_identity::scim::{ScimError, discovery, parse_body, parse_id};
use muster_log::RejectionKind;
use muster_replica::CallError;
use muster_state::State;
use serde_json::Value;
use tokio::time::Instant;
use tonic::Status;

use self::reads::Resources;
use self::writes::Write;
use muster_actors::context::ServerContext;

/// Outlasts the election of a leader, because providers repeat a failed request late or never.
const TIMEOUT: Duration = Duration::from_secs(20);

const SEARCH: &str = ".search";

pub fn base_url(issuer: &Issuer, connector: &str) -> String {
    let id: String = url::form_urlencoded::byte_serialize(connector.as_bytes()).collect();
    format!("{}/scim/{}", issuer.text().trim_end_matches('/'), id.replace('+', "%20"))
}

/// A quick check with the local state, which does not replace [`ScimSession::authenticate`].
pub fn is_known_token(server: &ServerContext, id: &str, token: &str) -> bool {
    let state = server.reader.local();
    let connector = state.identity().connectors().get(id).and_then(|it| server.open_connector(it));
    connector.is_some_and(|connector| connector.directory().accepts_scim_token(token))
}

pub struct ScimRequest<'a> {
    pub method: &'a str,
    /// The decoded segments of the path below the connector's URL.
    pub path: Vec<&'a str>,
    pub query: &'a str,
    pub body: Bytes,
}

pub enum ScimResponse {
    Document(String),
    Created { location: String, document: String },
    NoContent,
}

/// One request. [`ScimSession::authenticate`] returns it only if its token is valid.
pub struct ScimSession {
    server: &'static ServerContext,
    id: String,
    connector: Connector,
    base_url: String,
    state: State,
    deadline: Instant,
}

impl ScimSession {
    /// None if the token is wrong. A caller cannot tell that from a connector without SCIM.
    pub async fn authenticate(
        server: &'static ServerContext,
        issuer: &Issuer,
        id: &str,
        token: &str,
    ) -> Result<Option<ScimSession>, ScimError> {
        let deadline = Instant::now() + TIMEOUT;
        let state = current_state(server, deadline).await?;
        let Some(record) = state.identity().connectors().get(id) else { return Ok(None) };
        let Some(connector) = server.open_connector(record) else {
            return Err(ScimError::new(503, "this replica cannot read the connector"));
        };
        let base_url = base_url(issuer, id);
        let session =
            ScimSession { server, id: id.to_owned(), connector, base_url, state, deadline };
        let settings = session.connector.directory();
        if !settings.accepts_scim_token(token) {
            // A request without any token comes from a browser or a scanner, and not from a provider.
            if settings.has_scim() && !token.is_empty() {
                session.note_refusal().await;
            }
            return Ok(None);
        }

        if server.config.drill {
            return Err(ScimError::new(503, "this server is a restored copy for a recovery drill"));
        }
        Ok(Some(session))
    }

    pub async fn respond(mut self, request: ScimRequest<'_>) -> Result<ScimResponse, ScimError> {
        self.note_request().await;
        let (endpoint, id) = match request.path[..] {
            [endpoint] => (endpoint, None),
            [endpoint, id] => (endpoint, Some(id)),
            _ => return Err(ScimError::not_found()),
        };

        if let Some(schema) = SCHEMAS.iter().find(|it| it.endpoint.eq_ignore_ascii_case(endpoint)) {
            return self.respond_about(schema, id, request).await;
        }
        if endpoint == SEARCH && request.method == "POST" {
            return self.search(SCHEMAS.into(), request.body).await;
        }
        match discovery::document(&self.base_url, endpoint, id) {
            Some(document) if request.method == "GET" => {
                Ok(ScimResponse::Document(document.to_string()))
            }
            Some(_) => Err(wrong_method()),
            None if ["Bulk", "Me"].contains(&endpoint) => Err(ScimError::new(501, "not supported")),
            None => Err(ScimError::not_found()),
        }
    }

    async fn respond_about(
        &mut self,
        schema: &'static Schema,
        id: Option<&str>,
        request: ScimRequest<'_>,
    ) -> Result<ScimResponse, ScimError> {
        let query = Query::from_url(request.query)?;
        let existing = |text| parse_id(text).ok_or_else(ScimError::not_found);

        let write = match (request.method, id) {
            ("GET", None) => return self.read(move |all| Ok(all.list(&[schema], &query))).await,
            ("GET", Some(id)) => {
                let id = existing(id)?;
                return self.read(move |all| all.get(schema, id, &query)).await;
            }
            ("POST", Some(SEARCH)) => return self.search(vec![schema], request.body).await,
            ("POST", None) => Write::Create(self.new_id()),
            ("PUT", Some(id)) => Write::Replace(existing(id)?),
            ("PATCH", Some(id)) => Write::Patch(existing(id)?),
            ("DELETE", Some(id)) => Write::Delete(existing(id)?),
            _ => return Err(wrong_method()),
        };
        self.write(schema, write, &request.body).await?;
        self.result_of(schema, write, query).await
    }

    async fn search(
        &self,
        schemas: Vec<&'static Schema>,
        body: Bytes,
    ) -> Result<ScimResponse, ScimError> {
        self.read(move |all| Ok(all.list(&schemas, &Query::new(&parse_body(&body)?)?))).await
    }

    async fn read(
        &self,
        work: impl FnOnce(&Resources) -> Result<Value, ScimError> + Send + 'static,
    ) -> Result<ScimResponse, ScimError> {
        self.render(work).await.map(ScimResponse::Document)
    }

    /// Large lists take long, and must not delay the login pages, which share their threads with SCIM.
    async fn render(
        &self,
        work: impl FnOnce(&Resources) -> Result<Value, ScimError> + Send + 'static,
    ) -> Result<String, ScimError> {
        let resources = self.resources();
        blocking(move || Ok(work(&resources)?.to_string())).await
    }

    fn resources(&self) -> Resources {
        Resources {
            table: self.state.directory_view().scim_table(&self.id),
            base_url: self.base_url.clone(),
        }
    }
}

fn wrong_method() -> ScimError {
    ScimError::new(405, "this HTTP method is not allowed for this path")
}

async fn current_state(
    server: &'static ServerContext,
    deadline: Instant,
) -> Result<State, ScimError> {
    let read = server.replica.retry(deadline, |attempt| server.reader.read_linearizable(attempt));
    read.await.map_err(failure)
}

fn failure(error: CallError) -> ScimError {
    let CallError::Rejected(rejection) = &error else {
        return ScimError::new(503, error.to_string());
    };
    let is_taken = rejection.kind() == RejectionKind::ScimNameTaken;
    let detail = Status::from(error).message().to_owned();
    if is_taken {
        return ScimError { status: 409, scim_type: Some("uniqueness"), detail };
    }
    ScimError::invalid_value(detail)
}
