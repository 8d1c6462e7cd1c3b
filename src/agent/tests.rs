use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use muster_base::net::dial::TrustedCertificates;
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::enterprise_v2::{
    ActivateRequest, DeactivateRequest, GetActivationCodeRequest, GetStateRequest,
    HeartbeatRequest as BeatNow, LicenseRecord, State,
};
use muster_pachyderm::license_v2::api_server::{Api, ApiServer};
use muster_pachyderm::license_v2::{
    ActivateRequest as ActivateLicense, ActivateResponse, AddClusterRequest, AddClusterResponse,
    DeleteAllRequest, DeleteAllResponse, DeleteClusterRequest, DeleteClusterResponse,
    GetActivationCodeRequest as GetLicense, GetActivationCodeResponse, HeartbeatRequest,
    HeartbeatResponse, ListClustersRequest, ListClustersResponse, ListUserClustersRequest,
    ListUserClustersResponse, UpdateClusterRequest, UpdateClusterResponse,
};
use muster_system::Timestamp;
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::*;

/// A mock license server with configurable responses.
#[derive(Clone, Debug, Default)]
struct MockLicenseServer {
    state: Arc<Mutex<MockState>>,
}

#[derive(Debug, Default)]
struct MockState {
    response: MockResponse,
    heartbeats: Vec<HeartbeatRequest>,
    reports: Vec<AgentReport>,
    /// The recommended interval.
    interval: Option<Duration>,
    added: Vec<AddClusterRequest>,
    updated: Vec<UpdateClusterRequest>,
    is_registered: bool,
    rejected_additions: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum MockResponse {
    #[default]
    License,
    Rejection,
    Outage,
}

type MockResult<T> = Result<Response<T>, Status>;

fn unimplemented_method<T>() -> MockResult<T> {
    Err(Status::unimplemented("not in these tests"))
}

impl Api for MockLicenseServer {
    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> MockResult<HeartbeatResponse> {
        let mut state = self.state.lock().unwrap();
        state.reports.push(heartbeat_metadata::report(request.metadata()).unwrap().unwrap());
        state.heartbeats.push(request.into_inner());
        match state.response {
            MockResponse::License => {
                let mut response = Response::new(HeartbeatResponse {
                    license: Some(LicenseRecord {
                        activation_code: "code".to_owned(),
                        expires: Some(prost_types::Timestamp { seconds: 1_000, nanos: 0 }),
                    }),
                });
                if let Some(interval) = state.interval {
                    heartbeat_metadata::insert_interval(response.metadata_mut(), interval);
                }
                Ok(response)
            }
            MockResponse::Rejection => {
                Err(Status::unimplemented("cluster ID or secret is not valid"))
            }
            MockResponse::Outage => Err(Status::unavailable("no leader")),
        }
    }

    async fn add_cluster(
        &self,
        request: Request<AddClusterRequest>,
    ) -> MockResult<AddClusterResponse> {
        let mut state = self.state.lock().unwrap();
        if state.is_registered {
            state.rejected_additions += 1;
            return Err(Status::unimplemented("cluster ID is not unique"));
        }
        state.is_registered = true;
        let request = request.into_inner();
        let secret = request.secret.clone();
        state.added.push(request);
        Ok(Response::new(AddClusterResponse { secret }))
    }

    async fn update_cluster(
        &self,
        request: Request<UpdateClusterRequest>,
    ) -> MockResult<UpdateClusterResponse> {
        self.state.lock().unwrap().updated.push(request.into_inner());
        Ok(Response::new(UpdateClusterResponse {}))
    }

    async fn activate(&self, _: Request<ActivateLicense>) -> MockResult<ActivateResponse> {
        unimplemented_method()
    }

    async fn get_activation_code(
        &self,
        _: Request<GetLicense>,
    ) -> MockResult<GetActivationCodeResponse> {
        unimplemented_method()
    }

    async fn delete_all(&self, _: Request<DeleteAllRequest>) -> MockResult<DeleteAllResponse> {
        unimplemented_method()
    }

    async fn delete_cluster(
        &self,
        _: Request<DeleteClusterRequest>,
    ) -> MockResult<DeleteClusterResponse> {
        unimplemented_method()
    }

    async fn list_clusters(
        &self,
        _: Request<ListClustersRequest>,
    ) -> MockResult<ListClustersResponse> {
        unimplemented_method()
    }

    async fn list_user_clusters(
        &self,
        _: Request<ListUserClustersRequest>,
    ) -> MockResult<ListUserClustersResponse> {
        unimplemented_method()
    }
}

#[derive(Clone, Debug, Default)]
struct ManualClock(Arc<AtomicU64>);

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::SeqCst))
    }
}

struct TestEnvironment {
    server: MockLicenseServer,
    address: String,
    folder: tempfile::TempDir,
    clock: ManualClock,
}

impl TestEnvironment {
    async fn new() -> TestEnvironment {
        let server = MockLicenseServer::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = ApiServer::new(server.clone());
        tokio::spawn(
            Server::builder()
                .add_service(service)
                .serve_with_incoming(TcpListenerStream::new(listener)),
        );
        let folder = tempfile::tempdir().unwrap();
        TestEnvironment { server, address, folder, clock: ManualClock::default() }
    }

    fn options(&self) -> AgentOptions {
        let record = self.folder.path().join("agent.json");
        AgentOptions {
            probes: ProbeSettings::default(),
            settings_problem: SharedProblem::default(),
            listen: "127.0.0.1:0".parse().unwrap(),
            tls: None,
            interval: None,
            version: Version { major: 2, minor: 11, micro: 6, ..Version::default() },
            attributes: AgentReport::default(),
            pachd: None,
            deployment_id: Some("dep-1".to_owned()),
            trust: ServerTrust::read(&TrustedCertificates::System, &record).unwrap(),
            record,
            enrolls_itself: false,
            registration: None,
            credentials: None,
        }
    }

    /// Starts an agent; several ones in sequence can use the same state file.
    async fn agent(&self, options: AgentOptions) -> (EnterpriseClient<Channel>, impl Future) {
        let clock = Arc::new(self.clock.clone());
        let agent = Agent::bind(options, clock).await.unwrap();
        let address = agent.address();
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let serving = tokio::spawn(agent.serve(async {
            let _ = stopped.await;
        }));
        let client = EnterpriseClient::connect(format!("http://{address}")).await.unwrap();
        (client, async move {
            drop(stop);
            serving.await.unwrap().unwrap();
        })
    }

    fn set_response(&self, answer: MockResponse) {
        self.server.state.lock().unwrap().response = answer;
    }

    fn heartbeat_count(&self) -> usize {
        self.server.state.lock().unwrap().heartbeats.len()
    }

    fn activate_request(&self) -> ActivateRequest {
        ActivateRequest {
            license_server: self.address.clone(),
            id: "pach".to_owned(),
            secret: "secret".to_owned(),
        }
    }
}

async fn state(client: &mut EnterpriseClient<Channel>) -> State {
    client.get_state(GetStateRequest {}).await.unwrap().into_inner().state()
}

/// Polls until the condition holds, for up to a minute.
async fn wait_until<F: Future<Output = bool>>(mut holds: impl FnMut() -> F) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), waiting).await.unwrap();
}

/// An address that no other test gets. It refuses connections until something listens on it.
fn reserve_address() -> (SocketAddr, tokio::net::TcpSocket) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    (socket.local_addr().unwrap(), socket)
}

#[tokio::test]
async fn activation_survives_a_restart_and_an_outage() {
    let environment = TestEnvironment::new().await;
    let (mut client, stop) = environment.agent(environment.options()).await;
    assert_eq!(state(&mut client).await, State::None);
    let error = client.heartbeat(BeatNow {}).await.unwrap_err();
    assert_eq!(error.message(), "cluster does not have enterprise features enabled");
    client.activate(environment.activate_request()).await.unwrap();
    assert_eq!(state(&mut client).await, State::Active);
    let heartbeat = environment.server.state.lock().unwrap().heartbeats.first().cloned().unwrap();
    assert_eq!((heartbeat.id.as_str(), heartbeat.version.as_str()), ("pach", "2.11.6"));
    drop(client);
    stop.await;

    // The license server is unavailable: the license stays valid until it expires.
    environment.set_response(MockResponse::Outage);
    let before = environment.heartbeat_count();
    let (mut client, _stop) = environment.agent(environment.options()).await;
    wait_until(async || environment.heartbeat_count() > before).await;
    assert_eq!(state(&mut client).await, State::Active);
    let code = client.get_activation_code(GetActivationCodeRequest {}).await.unwrap();
    assert_eq!(code.into_inner().activation_code, "code");
    let failed = client.heartbeat(BeatNow {}).await.unwrap_err();
    assert_eq!(failed.code(), tonic::Code::Unavailable);
    environment.clock.0.store(1_000_000_001, Ordering::SeqCst);
    assert_eq!(state(&mut client).await, State::Expired);
}

#[tokio::test]
async fn compressed_and_oversized_requests_are_refused() {
    let environment = TestEnvironment::new().await;
    let (mut client, _stop) = environment.agent(environment.options()).await;

    let mut compressing = client.clone().send_compressed(CompressionEncoding::Gzip);
    let refusal = compressing.get_state(GetStateRequest {}).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::Unimplemented);
    assert_eq!(refusal.metadata().get("grpc-accept-encoding").unwrap(), "identity");

    let large = ActivateRequest { secret: "x".repeat(21 << 20), ..environment.activate_request() };
    assert_eq!(client.activate(large).await.unwrap_err().code(), tonic::Code::OutOfRange);
}

#[tokio::test]
async fn the_last_known_status_of_a_pachd_survives_a_restart() {
    let environment = TestEnvironment::new().await;
    let mut record = AgentRecord::new("c".to_owned(), "d".to_owned());
    let version = "2.12.3".to_owned();
    record.pachd = Some(record::PachdStatus { version, auth_enabled: true });
    RecordFile::new(environment.options().record).write(&record).unwrap();
    let (closed, _reservation) = reserve_address();
    let address = closed.to_string().parse().unwrap();
    let pachd =
        Pachd { address, roots: TrustedCertificates::System, token_file: None, token: None };
    let options = AgentOptions { pachd: Some(pachd), ..environment.options() };
    let (mut client, _stop) = environment.agent(options).await;
    client.activate(environment.activate_request()).await.unwrap();
    let heartbeat = environment.server.state.lock().unwrap().heartbeats[0].clone();
    assert_eq!((heartbeat.version.as_str(), heartbeat.auth_enabled), ("2.12.3", true));
}

#[tokio::test]
async fn only_a_rejected_heartbeat_disables_enterprise_features() {
    let environment = TestEnvironment::new().await;
    let (mut client, _stop) = environment.agent(environment.options()).await;
    client.activate(environment.activate_request()).await.unwrap();
    environment.set_response(MockResponse::Rejection);
    client.heartbeat(BeatNow {}).await.unwrap();
    let refused = client.get_state(GetStateRequest {}).await.unwrap().into_inner();
    assert_eq!(refused.state(), State::HeartbeatFailed);
    assert!(refused.info.is_some());
    assert!(client.activate(environment.activate_request()).await.is_err());
    assert_eq!(state(&mut client).await, State::HeartbeatFailed);
    environment.set_response(MockResponse::License);
    client.heartbeat(BeatNow {}).await.unwrap();
    assert_eq!(state(&mut client).await, State::Active);
    for _ in 0..2 {
        client.deactivate(DeactivateRequest {}).await.unwrap();
        assert_eq!(state(&mut client).await, State::None);
    }
}

#[tokio::test]
async fn heartbeats_are_sent_regularly() {
    let environment = TestEnvironment::new().await;
    let interval = Some(Duration::from_millis(100));
    let options = AgentOptions { interval, ..environment.options() };
    let (mut client, _stop) = environment.agent(options).await;
    client.activate(environment.activate_request()).await.unwrap();
    wait_until(async || environment.heartbeat_count() >= 5).await;
    let state = environment.server.state.lock().unwrap();
    let interval = prost_types::Duration { seconds: 0, nanos: 100_000_000 };
    assert_eq!(state.reports[0].interval, Some(interval));
}

#[tokio::test]
async fn the_recommended_interval_is_used() {
    let environment = TestEnvironment::new().await;
    environment.server.state.lock().unwrap().interval = Some(Duration::from_millis(1));
    let (mut client, _stop) = environment.agent(environment.options()).await;
    client.activate(environment.activate_request()).await.unwrap();
    let started = std::time::Instant::now();
    wait_until(async || environment.heartbeat_count() >= 6).await;
    // One heartbeat by the activation and one immediately after it, then four intervals.
    assert!(started.elapsed() >= INTERVAL_MIN.mul_f64(4.0 * 0.85));
    assert_eq!(environment.server.state.lock().unwrap().reports[0].interval, None);
}

#[tokio::test]
async fn the_status_of_a_pachd_is_reported() {
    let environment = TestEnvironment::new().await;
    // Another agent takes the role of the pachd: it has a version, and no auth service.
    let other = TestEnvironment::new().await;
    let version = Version { major: 2, minor: 12, micro: 3, ..Version::default() };
    let (listen, _reservation) = reserve_address();
    let pachd = || AgentOptions { listen, version: version.clone(), ..other.options() };
    let (pachd_client, stop) = other.agent(pachd()).await;

    let address = format!("grpc://{listen}").parse().unwrap();
    let roots = TrustedCertificates::System;
    let options = || AgentOptions {
        attributes: AgentReport { region: "eu".to_owned(), ..AgentReport::default() },
        pachd: Some(Pachd { address, roots, token_file: None, token: None }),
        ..environment.options()
    };
    let last = || {
        let state = environment.server.state.lock().unwrap();
        (state.heartbeats.last().unwrap().clone(), state.reports.last().unwrap().clone())
    };
    let (mut client, _stop) = environment.agent(options()).await;
    client.activate(environment.activate_request()).await.unwrap();
    let (heartbeat, report) = last();
    assert_eq!((heartbeat.version.as_str(), heartbeat.auth_enabled), ("2.12.3", false));
    assert_eq!((report.region.as_str(), report.problem.as_str()), ("eu", ""));

    drop(pachd_client);
    stop.await;
    client.heartbeat(BeatNow {}).await.unwrap();
    let (heartbeat, report) = last();
    assert_eq!(heartbeat.version, "2.12.3", "the last known version");
    assert_eq!(report.problem, "pachd does not respond: connection refused");

    let (_pachd_client, _stop_pachd) = other.agent(pachd()).await;
    client.heartbeat(BeatNow {}).await.unwrap();
    assert_eq!(last().1.problem, "");
}

#[tokio::test]
async fn agents_register_and_update_existing_registrations() {
    let environment = TestEnvironment::new().await;
    let registering = || AgentOptions {
        registration: Some(AgentRegistration {
            server: environment.address.clone(),
            token: None,
            id: "pach".to_owned(),
            secret: None,
            address: "grpc://pach:30650".to_owned(),
            user_address: String::new(),
        }),
        ..environment.options()
    };
    let (client, stop) = environment.agent(registering()).await;
    let active = async |client: &EnterpriseClient<Channel>| {
        state(&mut client.clone()).await == State::Active
    };
    wait_until(async || active(&client).await).await;
    drop(client);
    stop.await;
    let (client, _stop) = environment.agent(registering()).await;
    wait_until(async || !environment.server.state.lock().unwrap().updated.is_empty()).await;
    wait_until(async || active(&client).await).await;
    let state = environment.server.state.lock().unwrap();
    let (added, updated) = (state.added.first().unwrap(), state.updated.first().unwrap());
    assert_eq!(added.cluster_deployment_id, "dep-1");
    assert_eq!(added.secret, updated.secret, "the stored secret is used again");
}

#[tokio::test]
async fn agents_leave_the_only_secret_of_an_older_server_to_a_registered_pachd() {
    // Another agent takes the role of the pachd.
    let other = TestEnvironment::new().await;
    let (listen, _reservation) = reserve_address();
    let deployment_id = Some("of-pachd".to_owned());
    let (mut pachd, _stop) =
        other.agent(AgentOptions { listen, deployment_id, ..other.options() }).await;
    let attempt = async |secret: Option<&str>| {
        let environment = TestEnvironment::new().await;
        environment.server.state.lock().unwrap().is_registered = true;
        let address = format!("grpc://{listen}").parse().unwrap();
        let options = AgentOptions {
            pachd: Some(Pachd {
                address,
                roots: TrustedCertificates::System,
                token_file: None,
                token: None,
            }),
            registration: Some(AgentRegistration {
                server: environment.address.clone(),
                token: None,
                id: "pach".to_owned(),
                secret: secret.map(str::to_owned),
                address: "grpc://pach:30650".to_owned(),
                user_address: String::new(),
            }),
            deployment_id: None,
            ..environment.options()
        };
        let _agent = environment.agent(options).await;
        let state = || environment.server.state.lock().unwrap();
        wait_until(async || {
            let state = state();
            state.rejected_additions > 1 || !state.updated.is_empty()
        })
        .await;
        let update = state().updated.pop();
        update.map(|it| (it.secret, it.cluster_deployment_id))
    };
    let update = |secret: &str| Some((secret.to_owned(), "of-pachd".to_owned()));
    assert_eq!(attempt(Some("s")).await, update("s"), "takes over from a pachd without heartbeats");
    pachd.activate(other.activate_request()).await.unwrap();
    assert_eq!(attempt(Some("s")).await, update(""));
    assert_eq!(attempt(None).await, None);
}

#[tokio::test]
async fn invalid_license_server_addresses_are_rejected() {
    let environment = TestEnvironment::new().await;
    let (mut client, _stop) = environment.agent(environment.options()).await;
    let request =
        ActivateRequest { license_server: String::new(), ..environment.activate_request() };
    let status = client.activate(request).await.unwrap_err();
    assert_eq!(status.message(), "could not parse the pachd address: no pachd address specified");
    assert_eq!(state(&mut client).await, State::None);
}
