//! A server with the state and the rules of `pachd_state`. It sends real heartbeats, and can fail
//! single requests.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use muster_pachyderm::enterprise_v2::{ActivateRequest, EnterpriseConfig, LicenseRecord};
use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_pachyderm::license_v2::api_client::ApiClient;
use tonic::Status;

use super::mock_pachd::{MockPachd, RecordedRequest};
use super::pachd_state::{PachdState, decode};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    /// The request is lost.
    Before,
    /// The response is lost.
    After,
    /// All requests are lost until [`TestPachd::repair`].
    Always,
    /// All requests get this error until [`TestPachd::repair`].
    Error(&'static str),
}

#[derive(Default)]
struct Shared {
    state: Mutex<PachdState>,
    faults: Mutex<Vec<(String, Fault)>>,
}

/// Runs until the process exits.
pub(crate) struct TestPachd {
    pub(crate) address: String,
    server: MockPachd,
    shared: Arc<Shared>,
}

impl TestPachd {
    /// A new cluster of version 2.`minor`.6, with a deployment ID of its own.
    pub(crate) async fn start(minor: u32) -> TestPachd {
        let shared = Arc::new(Shared::default());
        let served = Arc::clone(&shared);
        let server = MockPachd::serve(Arc::new(move |request| {
            let shared = Arc::clone(&served);
            Box::pin(async move { shared.handle(&request).await })
        }))
        .await;
        let port = server.address.rsplit(':').next().unwrap();
        *shared.state.lock().unwrap() = PachdState::new(minor, &format!("deployment-{port}"));
        TestPachd { address: server.address.clone(), server, shared }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, PachdState> {
        self.shared.state.lock().unwrap()
    }

    /// Fails one request to `package.API/Name`.
    pub(crate) fn fail_next(&self, method: &str, fault: Fault) {
        self.shared.faults.lock().unwrap().push((method.to_owned(), fault));
    }

    pub(crate) fn repair(&self) {
        self.shared.faults.lock().unwrap().clear();
    }

    /// Method and token of each request since the previous call.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.server.calls()
    }

    /// Returns the user's new token.
    pub(crate) fn sign_in(&self, email: &str, groups: &[&str]) -> String {
        self.state().sign_in(email, groups)
    }

    pub(crate) fn is_valid(&self, token: &str) -> bool {
        self.state().tokens.contains_key(token)
    }

    /// Sorted. An empty `project` is the cluster.
    pub(crate) fn roles(&self, project: &str, principal: &str) -> Vec<String> {
        self.state().roles(project, principal)
    }

    pub(crate) fn set_roles(&self, project: &str, principal: &str, roles: &[&str]) {
        self.state().set_roles(project, principal, roles);
    }

    pub(crate) fn create_project(&self, name: &str) {
        self.state().create_project(name);
    }

    /// The hourly heartbeat. As in pachd, a rejection is no error, but disables the cluster.
    pub(crate) async fn heartbeat(&self) -> Result<(), Status> {
        self.shared.heartbeat().await
    }
}

impl Shared {
    async fn handle(&self, request: &RecordedRequest) -> Result<Bytes, Status> {
        let fault = {
            let mut faults = self.faults.lock().unwrap();
            let found = faults.iter().position(|(method, _)| *method == request.path);
            found.map(|at| match faults[at].1 {
                lasting @ (Fault::Always | Fault::Error(_)) => lasting,
                Fault::Before | Fault::After => faults.remove(at).1,
            })
        };
        if let Some(Fault::Error(text)) = fault {
            return Err(Status::unknown(text));
        }
        let lost = || Status::unavailable("the connection to pachd was interrupted");
        if matches!(fault, Some(Fault::Before | Fault::Always)) {
            return Err(lost());
        }
        let response = self.call(request).await;
        if fault == Some(Fault::After) { Err(lost()) } else { response }
    }

    async fn call(&self, request: &RecordedRequest) -> Result<Bytes, Status> {
        let RecordedRequest { path, token, message } = request;
        self.state.lock().unwrap().check_access(path, token)?;
        match path.as_str() {
            "enterprise_v2.API/Activate" => {
                let ActivateRequest { license_server, id, secret } = decode(message);
                let registration = EnterpriseConfig { license_server, id, secret };
                let license = self.send_heartbeat(&registration).await?;
                let mut state = self.state.lock().unwrap();
                state.registration = Some(registration);
                (state.license, state.heartbeat_failed) = (license, false);
                Ok(Bytes::new())
            }
            "enterprise_v2.API/Heartbeat" => self.heartbeat().await.map(|()| Bytes::new()),
            _ => self.state.lock().unwrap().call(path, token, message),
        }
    }

    async fn heartbeat(&self) -> Result<(), Status> {
        let registration = self.state.lock().unwrap().registration.clone();
        let not_registered =
            || Status::unimplemented("cluster does not have enterprise features enabled");
        let result = match self.send_heartbeat(&registration.ok_or_else(not_registered)?).await {
            Ok(license) => (license, false),
            Err(status) if status.message().contains("cluster ID or secret is not valid") => {
                (None, true)
            }
            Err(status) => return Err(status),
        };
        let mut state = self.state.lock().unwrap();
        (state.license, state.heartbeat_failed) = result;
        Ok(())
    }

    async fn send_heartbeat(
        &self,
        registration: &EnterpriseConfig,
    ) -> Result<Option<LicenseRecord>, Status> {
        let request = {
            let state = self.state.lock().unwrap();
            HeartbeatRequest {
                id: registration.id.clone(),
                secret: registration.secret.clone(),
                version: format!("2.{}.6", state.minor),
                auth_enabled: state.is_auth_active(),
                client_id: state.config.client_id.clone(),
            }
        };
        let host = registration.license_server.trim_start_matches("grpc://");
        let unreachable = || Status::unknown(format!("failed to connect to {host}"));
        if !host.starts_with("127.0.0.1:") && !host.starts_with("localhost:") {
            return Err(unreachable());
        }
        let client = ApiClient::connect(format!("http://{host}")).await;
        let response = client.map_err(|_| unreachable())?.heartbeat(request).await?;
        Ok(response.into_inner().license)
    }
}
