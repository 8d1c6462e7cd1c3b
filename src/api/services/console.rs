//! `muster.v1.Console`: links that open the console.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_actors::context::console_sessions::{ConsoleSessions, SessionKind};
use muster_actors::context::local_api::FromSharedPort;
use muster_base::net::metadata::TOKEN;
use muster_proto::v1::{CreateConsoleLinkRequest, CreateConsoleLinkResponse, console_server};
use muster_state::limits;
use tonic::{Request, Response, Status};

use crate::middleware::admission::RequestAdmission;

const LINK_LIFETIME: Duration = Duration::from_mins(5);

#[derive(Clone)]
pub(crate) struct ConsoleService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

impl console_server::Console for ConsoleService {
    async fn create_link(
        &self,
        request: Request<CreateConsoleLinkRequest>,
    ) -> Result<Response<CreateConsoleLinkResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        let lifetime = request.get_ref().lifetime.map_or(Ok(LINK_LIFETIME), Duration::try_from);
        let seconds = lifetime.map_or(0, |it| it.as_secs());
        if !(1..=limits::CONSOLE_SESSION_SECONDS).contains(&seconds) {
            return Err(Status::invalid_argument("lifetime must be between a second and 12 hours"));
        }

        let config = &self.server.config;
        // Only the caller knows the port and the scheme that it has used, as a proxy may change both.
        let is_shared_port = request.extensions().get::<FromSharedPort>().is_some();
        let port = if is_shared_port { Some(0) } else { self.server.login_port };
        let port = match port {
            Some(port) if config.console => port,
            _ => {
                return Err(Status::failed_precondition(
                    "this replica does not serve the console: see its settings console and \
                     login-listen",
                ));
            }
        };

        let token = request.metadata().get(TOKEN).and_then(|it| it.to_str().ok());
        let path = match token {
            Some(token) if state.auth().is_on() => {
                let kind = SessionKind::Link { seconds };
                let code = ConsoleSessions(self.server).start(call, token, kind).await?;
                format!("/console/sign-in/link?code={code}")
            }
            _ => {
                call.origin.set_plain_read();
                "/console".to_owned()
            }
        };

        Ok(Response::new(CreateConsoleLinkResponse {
            path,
            origin: config.console_url.clone().unwrap_or_default(),
            port: port.into(),
            tls: port != 0 && config.api_tls.is_some() && !config.plaintext_login,
        }))
    }
}
