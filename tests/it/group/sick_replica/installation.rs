//! Three replicas with logins, a receiver and backups, used as through a load balancer.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use muster_pachyderm::identity_v2::{IdentityServerConfig, OidcClient};
use muster_proto::v1::SaveSnapshotRequest;
use serde_json::json;
use tonic::Code;

use super::faults::{ALTERED_ADDRESS, Fault, SLOW_SYNC_FILE, alter_snapshot};
use crate::group::disk_and_clock::faketime;
use crate::support::auth::{ROOT_TOKEN, activate_auth, leader, root_cli, with_token};
use crate::support::cli::Cli;
use crate::support::identity_admin::IdentityAdmin;
use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::provider::{
    Browser, CLIENT_SECRET, REDIRECT_URI, at_replica, authorization_query, create_connector,
    provider_url, redeem_code, wait_for_keys,
};
use crate::support::replicas::{Replicas, Setup};
use crate::support::tmpfs::Tmpfs;
use crate::support::webhook_server::WebhookServer;
use crate::support::{http, wait};

/// Longer than a sick leader waits until it yields.
const SETTLED: Duration = Duration::from_secs(5);
/// Clusters that can raise an alarm. A group with low disks could not register them later.
const CLUSTERS: usize = 5;

#[derive(Clone, Copy, Debug)]
pub(super) enum Service {
    Heartbeat,
    Login,
    Alarm,
    Backup,
}

pub(super) struct Installation {
    disks: Vec<Tmpfs>,
    replicas: Replicas,
    fault: Fault,
    receiver: WebhookServer,
    provider: MockOidcProvider,
    /// It uses the replica that falls sick last.
    admin: Cli,
    alarms: usize,
}

/// Both lead to this machine, but only requests for the first go through a proxy.
fn host_of(fault: Fault, its_fault: Fault) -> &'static str {
    if fault == its_fault { "0.0.0.0" } else { "127.0.0.1" }
}

impl Installation {
    /// `None` if this machine cannot cause the fault.
    pub(super) async fn start(fault: Fault) -> Option<Installation> {
        let flags =
            ["--allow-mock-connectors", "--heartbeat-grace=1s", "--connector-check-interval=1s"];
        let replicas = Replicas::prepare(3, Setup::with_flags(&flags));
        fs::write(replicas.folder().join("key"), "the data key".repeat(4)).unwrap();
        fs::create_dir(replicas.folder().join("backups")).unwrap();
        let mut disks = Vec::new();
        match fault {
            Fault::LowDisk => {
                for at in 0..3 {
                    disks.push(Tmpfs::mount(&replicas.data_folder(at), 360)?);
                }
            }
            Fault::WrongClock => {
                faketime()?;
            }
            _ => {}
        }

        let mut group = Installation {
            disks,
            admin: root_cli(&replicas, 2),
            replicas,
            fault,
            receiver: WebhookServer::start(|_| Some(200)),
            provider: MockOidcProvider::start_as(host_of(fault, Fault::NoRouteToProvider)),
            alarms: 0,
        };
        for at in 0..3 {
            group.replicas.launch_command(at, &mut group.command(at));
        }
        group.replicas.wait_ready();
        group.configure().await;
        Some(group)
    }

    fn command(&self, at: usize) -> Command {
        let mut command = self.replicas.command(at);
        command
            .current_dir(self.replicas.folder())
            .env("MUSTER_DATA_KEY_FILE", self.replicas.folder().join("key"))
            .env("MUSTER_BACKUP_SCHEDULE", "@every 2s")
            // Like a mount point, this path can lead elsewhere for one replica.
            .env("MUSTER_BACKUP_TO", "/proc/self/cwd/backups");
        command
    }

    async fn configure(&self) {
        let client = self.replicas.client(0);
        client.wait_newest_level().await;
        activate_auth(&client).await;

        let identity = IdentityAdmin::new(&client);
        let issuer = provider_url(&self.replicas, 0, "");
        identity.set_config(IdentityServerConfig { issuer, ..Default::default() }).await.unwrap();
        let application = OidcClient {
            id: "app".to_owned(),
            name: "app".to_owned(),
            redirect_uris: vec![REDIRECT_URI.to_owned()],
            secret: CLIENT_SECRET.to_owned(),
            ..OidcClient::default()
        };
        identity.create_client(&application).await.unwrap();
        let (id, secret) = CLIENT_CREDENTIALS;
        let company =
            json!({"issuer": self.provider.issuer, "clientID": id, "clientSecret": secret});
        create_connector(&client, "company", "oidc", &company.to_string()).await;
        create_connector(&client, "mock", "mockCallback", r#"{"unused": 1}"#).await;
        wait_for_keys(&self.replicas).await;

        let url =
            self.receiver.url.replace("127.0.0.1", host_of(self.fault, Fault::NoRouteToReceiver));
        self.admin.ok(&["receiver", "create", "webhook", "ops", &url]);
        for number in 0..CLUSTERS {
            let id = format!("--id=c{number}");
            self.admin.ok(&[
                "license",
                "add-cluster",
                &id,
                "--secret=s",
                "--address",
                ALTERED_ADDRESS,
            ]);
        }
    }

    pub(super) async fn sicken(&mut self, at: usize) {
        if let Some(disk) = self.disks.get(at) {
            disk.fill(85);
            return;
        }

        let request = with_token(SaveSnapshotRequest {}, ROOT_TOKEN);
        let saved =
            self.replicas.client(at).replica.save_snapshot(request).await.unwrap().into_inner();
        self.replicas.terminate(at);
        if self.fault == Fault::AlteredState {
            alter_snapshot(Path::new(&saved.path).parent().unwrap(), b"xyz"[at]);
        }

        let folder = self.fault_folder(at);
        fs::create_dir(&folder).unwrap();
        let mut command = self.command(at);
        self.fault.inject(&mut command, &folder);
        self.replicas.launch_command(at, &mut command);
        wait::until("the replica to catch up", || {
            let has = |label| self.has_problem(at, label);
            (has("starting") == Some(false) || has("state_differs")?).then_some(())
        });
    }

    fn fault_folder(&self, at: usize) -> PathBuf {
        self.replicas.folder().join(format!("fault-{at}"))
    }

    fn has_problem(&self, at: usize, label: &str) -> Option<bool> {
        let name = format!("muster_replica_problem{{problem=\"{label}\"}}");
        self.replicas.metric(at, &name).map(|value| value == 1)
    }

    fn is_ready(&self, at: usize) -> bool {
        http::get(self.replicas.replica(at).ops, "/readyz").is_some_and(|ready| ready.status == 200)
    }

    /// A sick replica may give it away again at once.
    pub(super) fn offer_leadership(&self, at: usize) {
        // A slow replica loses every election, because its log is behind.
        let slow_sync = self.fault_folder(at).join(SLOW_SYNC_FILE);
        let was_slow = fs::remove_file(&slow_sync).is_ok();

        let arguments = ["replica", "transfer-leader", "--to", &self.replicas.replica(at).name];
        wait::until("a transfer", || (self.admin.run(&arguments).code == 0).then_some(()));

        if was_slow {
            fs::write(slow_sync, "").unwrap();
        }
    }

    pub(super) fn settled_leader(&self) -> usize {
        let mut last = leader(&self.replicas);
        let mut since = Instant::now();
        wait::until("leadership to settle", || {
            let current = leader(&self.replicas);
            if current != last {
                last = current;
                since = Instant::now();
            }
            (since.elapsed() >= SETTLED).then_some(current)
        })
    }

    pub(super) fn wait_for_problem(&self, at: usize, label: &str) {
        wait::until(label, || self.has_problem(at, label)?.then_some(()));
    }

    pub(super) fn wait_for_readiness(&self, wanted: [bool; 3]) {
        let what = format!("the readiness {wanted:?}");
        wait::until(&what, || ([0, 1, 2].map(|at| self.is_ready(at)) == wanted).then_some(()));
    }

    pub(super) fn wait_for_message(&self, text: &str) {
        wait::until(&format!("a message with {text:?}"), || {
            self.receiver
                .requests(Some(200))
                .into_iter()
                .find(|request| request.text.contains(text))
        });
    }

    /// `None` waits until no incident about a replica is open.
    pub(super) fn wait_for_incident(&self, text: Option<&str>) {
        wait::until(&format!("the incident {text:?}"), || {
            let listed = self.admin.run(&["incident", "list", "-o", "json"]);
            let is_right = match text {
                Some(text) => listed.out.contains(text),
                None => listed.code == 0 && !listed.out.contains("replica"),
            };
            is_right.then_some(())
        });
    }

    /// Each service must work at every replica that a load balancer would use.
    pub(super) async fn require(&mut self, services: &[Service]) {
        self.raise_alarm().await;
        for service in services {
            match service {
                Service::Alarm => {
                    self.wait_for_message(&format!("cluster c{} had", self.alarms - 1));
                }
                Service::Backup => self.wait_for_backup(),
                Service::Heartbeat => self.at_ready_replicas("a heartbeat", Self::heartbeat).await,
                Service::Login => self.at_ready_replicas("a login", Self::log_in).await,
            }
        }
    }

    /// A heartbeat with a wrong secret opens an incident at once.
    async fn raise_alarm(&mut self) {
        let id = format!("c{}", self.alarms);
        self.alarms += 1;
        wait::until_ok("a rejected heartbeat", || async {
            let error =
                self.replicas.client(2).heartbeat(&id, "wrong", "2.11.6").await.unwrap_err();
            let is_rejected =
                error.message().contains("with this secret") || error.message().contains("decrypt");
            if is_rejected { Ok(()) } else { Err(error) }
        })
        .await;
    }

    async fn at_ready_replicas(
        &self,
        what: &str,
        request: impl AsyncFn(&Self, usize) -> Result<(), String>,
    ) {
        wait::until_ok(what, || async {
            let mut result = Err("no replica is ready".to_owned());
            for at in (0..3).filter(|at| self.is_ready(*at)) {
                request(self, at).await?;
                result = Ok(());
            }
            result
        })
        .await;
    }

    async fn heartbeat(&self, at: usize) -> Result<(), String> {
        let sent = self.replicas.client(at).heartbeat("c0", "s", "2.11.6").await;
        sent.map(drop).map_err(|status| status.to_string())
    }

    async fn log_in(&self, at: usize) -> Result<(), String> {
        let query = authorization_query("app", "openid email", &[]);
        let mut browser = Browser::default();
        // Only a real provider's token has times that a wrong clock could refuse.
        let connector = if self.fault == Fault::WrongClock { "company" } else { "mock" };
        let start = provider_url(&self.replicas, at, &format!("/auth/{connector}?{query}"));
        let mut page = browser.get(&start).await;
        if page.location.starts_with(&self.provider.issuer) {
            let mut callback =
                url::Url::parse(&provider_url(&self.replicas, at, "/callback")).unwrap();
            callback.query_pairs_mut().extend_pairs(self.provider.authorize(&page.location));
            page = browser.get(callback.as_str()).await;
        }
        while page.location.contains("/dex/") && !page.location.starts_with(REDIRECT_URI) {
            page = browser.get(&at_replica(&page.location, &self.replicas, at)).await;
        }
        if page.location.is_empty() {
            return Err(page.body);
        }
        let tokens = redeem_code(&self.replicas, at, "app", &page.query_parameter("code")).await;
        if tokens.status == 200 { Ok(()) } else { Err(tokens.body) }
    }

    fn wait_for_backup(&self) {
        let newest = || {
            let files = fs::read_dir(self.replicas.folder().join("backups")).ok()?;
            let paths = files.map(|file| file.unwrap().path());
            paths.filter(|path| path.extension().is_some_and(|end| end == "snap")).max()
        };
        let before = newest();
        wait::until("a new backup", || (newest() > before).then_some(()));
    }

    /// Scripts that replace a host ask about the replicas, whatever else has failed.
    pub(super) fn require_healthy_replicas(&self) {
        self.admin.ok(&["status", "--wait", "1m"]);
        self.admin.ok(&["replica", "list"]);
        self.admin.ok(&["replica", "describe"]);
        assert_eq!(self.admin.run(&["status"]).code, 7);
    }

    /// A client that bypasses the load balancer gets no answer from the replica either.
    pub(super) async fn require_refusals(&self, at: usize) {
        let client = self.replicas.client(at);
        let read = client.enterprise_state().await.unwrap_err();
        let write = client.heartbeat("c0", "s", "2.11.6").await.unwrap_err();
        for refusal in [read, write] {
            assert_eq!(refusal.code(), Code::Unavailable, "{refusal}");
            assert!(refusal.message().contains("differs"), "{refusal}");
        }
    }
}
