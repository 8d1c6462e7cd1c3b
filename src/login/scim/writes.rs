//! Turns a request that changes a user or a group into one log entry.

use std::time::Duration;

use bytes::Bytes;
use muster_base::runtime::supervisor::blocking;
use muster_base::secrets::entropy;
use muster_identity::scim::query::Query;
use muster_identity::scim::schema::Schema;
use muster_identity::scim::{Draft, ScimError, parse_body};
use muster_log::{ChangeScimResource, Internal, RejectionKind, ScimKind, ScimResource};
use muster_replica::{Call, CallError};
use tokio::time::Instant;

use super::{ScimResponse, ScimSession, current_state, failure};

/// Requests that only read cause at most one log entry in this time.
const REQUEST_TIME_PRECISION: Duration = Duration::from_mins(1);

/// The bits of an ID after its time in milliseconds.
const RANDOM_ID_BITS: u32 = 22;

/// Each has the ID of its resource.
#[derive(Clone, Copy)]
pub(super) enum Write {
    Create(u64),
    Replace(u64),
    Patch(u64),
    Delete(u64),
}

impl Write {
    fn id(self) -> u64 {
        let (Write::Create(id) | Write::Replace(id) | Write::Patch(id) | Write::Delete(id)) = self;
        id
    }

    fn command(
        self,
        schema: &'static Schema,
        stored: Option<&ScimResource>,
        body: &[u8],
    ) -> Result<ChangeScimResource, ScimError> {
        let mut command = ChangeScimResource {
            id: self.id(),
            kind: schema.kind.into(),
            revision: stored.map_or(0, |stored| stored.revision),
            ..ChangeScimResource::default()
        };

        let stored_content = stored.and_then(|stored| stored.content.as_ref());
        let mut draft = Draft::new(schema, stored_content);
        match (self, stored) {
            (Write::Create(_), _) | (Write::Replace(_), Some(_)) => {
                draft.replace(&parse_body(body)?)?;
            }
            (Write::Patch(_), Some(_)) => draft.patch(&parse_body(body)?)?,
            (Write::Delete(_), Some(_)) => return Ok(command),
            (_, None) => return Err(ScimError::not_found()),
        }
        let content = draft.content()?;

        // A new ID is taken if the reply to the first attempt was lost, or else by a rare accident.
        if matches!(self, Write::Create(_)) && stored_content.is_some_and(|it| *it != content) {
            return Err(ScimError::new(
                503,
                "the generated resource ID is already in use: retry the request",
            ));
        }
        command.content = Some(content);
        command.members = Some(draft.member_changes()?);
        Ok(command)
    }
}

impl ScimSession {
    /// IDs grow with the time, so new resources do not shift the pages, and a restore reuses none.
    pub(super) fn new_id(&self) -> u64 {
        let milliseconds = self.server.now().as_micros() / 1000;
        (milliseconds << RANDOM_ID_BITS) | (entropy::seed() >> (u64::BITS - RANDOM_ID_BITS))
    }

    /// Starts again if another request has changed the resource meanwhile.
    pub(super) async fn write(
        &mut self,
        schema: &'static Schema,
        write: Write,
        body: &Bytes,
    ) -> Result<(), ScimError> {
        while Instant::now() < self.deadline {
            let stored = self
                .state
                .directory_view()
                .scim_table(&self.id)
                .get(schema.kind, write.id())
                .cloned();
            let body = body.clone();
            let command = blocking(move || write.command(schema, stored.as_ref(), &body)).await?;

            match self.execute(command).await {
                Ok(()) => {
                    self.state = self.server.reader.local();
                    return Ok(());
                }
                Err(CallError::Rejected(it)) if it.kind() == RejectionKind::ScimResourceChanged => {
                    self.state = current_state(self.server, self.deadline).await?;
                }
                Err(error) => return Err(failure(error)),
            }
        }
        Err(ScimError::new(503, "other requests keep changing this resource: retry later"))
    }

    pub(super) async fn result_of(
        &self,
        schema: &'static Schema,
        write: Write,
        query: Query,
    ) -> Result<ScimResponse, ScimError> {
        match write {
            Write::Delete(_) => Ok(ScimResponse::NoContent),
            // Otherwise each new member would cost a list of all the others.
            Write::Patch(_) if schema.kind == ScimKind::Group => Ok(ScimResponse::NoContent),
            Write::Patch(id) | Write::Replace(id) => {
                self.read(move |all| all.get(schema, id, &query)).await
            }
            Write::Create(id) => Ok(ScimResponse::Created {
                location: self.resources().location(schema, id),
                document: self.render(move |all| all.get(schema, id, &query)).await?,
            }),
        }
    }

    pub(super) async fn note_request(&self) {
        let status = self.state.directory_view().directory_status(&self.id);
        let is_due = status.scim_refused_us > status.scim_request_us
            || status.scim_request() + REQUEST_TIME_PRECISION < self.server.now();
        if is_due && let Err(error) = self.execute(ChangeScimResource::default()).await {
            tracing::debug!(%error, "cannot record the time of a SCIM request");
        }
    }

    /// Anybody can send a wrong token, so only the first refusal after an accepted request is stored.
    pub(super) async fn note_refusal(&self) {
        let status = self.state.directory_view().directory_status(&self.id);
        if status.scim_refused_us > status.scim_request_us {
            return;
        }
        let command = ChangeScimResource { is_refused: true, ..ChangeScimResource::default() };
        if let Err(error) = self.execute(command).await {
            tracing::debug!(%error, "cannot record that a SCIM request was rejected");
        }
    }

    async fn execute(&self, mut command: ChangeScimResource) -> Result<(), CallError> {
        let names = self.connector.group_names();
        let stored = self
            .state
            .directory_view()
            .scim_table(&self.id)
            .get(ScimKind::Group, command.id)
            .cloned();
        if command.kind() == ScimKind::Group {
            let sent = ScimResource { content: command.content.clone(), ..ScimResource::default() };
            let versions = stored.iter().chain([&sent]);
            command.login_names = versions.flat_map(|group| names.login_names_of(group)).collect();
            command.login_names.dedup();
        }
        command.connector_id.clone_from(&self.id);
        command.group_prefix = names.prefix;
        command.group_suffix = names.suffix;

        let server = self.server;
        let attempt = |deadline| {
            server.directory.send(Call::internal(Internal::AuthServer, deadline), command.clone())
        };
        server.replica.retry(self.deadline, attempt).await
    }
}
