//! Encryption of stored secrets with the data key, and its replacement as in `docs/runbooks/security.md`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use muster_pachyderm::auth_v2::{GetConfigurationRequest, OidcConfig, SetConfigurationRequest};
use muster_pachyderm::enterprise_v2::State;
use muster_pachyderm::identity_v2::{OidcClient, UpdateOidcClientRequest};
use muster_pachyderm::license_v2;
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::{ConfigureMembershipRequest, StatusRequest};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::support::auth::{ROOT_TOKEN, owned, use_token, with_token};
use crate::support::authority::{Authority, VALID_EXPIRY, code};
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::identity_admin::IdentityAdmin;
use crate::support::provider::{
    CLIENT_SECRET, authorization_query, provider_url, redeem_code, refresh_tokens, sign_in,
    start_provider_with_key, userinfo,
};
use crate::support::replicas::{Replicas, Setup};
use crate::support::webhook_server::WebhookServer;
use crate::support::{http, wait};

const OLD_KEY: &str = "a data key of more than thirty-two bytes";
const NEW_KEY: &str = "a new data key of more than thirty-two bytes";

/// Number of clients whose secrets change.
const CLIENT_COUNT: usize = 20;

/// The data key files, which replicas read when they start.
struct DataKeyFiles {
    current: PathBuf,
    previous: PathBuf,
}

impl DataKeyFiles {
    fn write(&self, current: &str, previous: &str) {
        std::fs::write(&self.current, current).unwrap();
        std::fs::write(&self.previous, previous).unwrap();
    }

    fn restart(&self, replicas: &mut Replicas, at: usize, with_previous: bool) {
        assert_eq!(replicas.terminate(at).code(), Some(0), "{}", replicas.log_text(at));
        let mut command = replicas.command(at);
        if with_previous {
            command.arg("--previous-data-key-file").arg(&self.previous);
        }
        replicas.launch_command(at, &mut command);
    }
}

/// A cluster that continuously sends heartbeats to all ready replicas.
struct HeartbeatSender {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    running: JoinHandle<Vec<String>>,
}

impl HeartbeatSender {
    fn start(replicas: &Replicas, secret: String) -> HeartbeatSender {
        let places: Vec<(u16, Client)> =
            (0..replicas.len()).map(|at| (replicas.replica(at).ops, replicas.client(at))).collect();
        let (stop, acknowledged) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let (stopped, counted) = (Arc::clone(&stop), Arc::clone(&acknowledged));
        let running = tokio::spawn(async move {
            let mut failures = Vec::new();
            for (ops, client) in places.iter().cycle() {
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                if http::get(*ops, "/readyz").is_none_or(|response| response.status != 200) {
                    // Without an await, the task could not be cancelled.
                    tokio::task::yield_now().await;
                    continue;
                }
                match client.heartbeat("a", &secret, "2.11.6").await {
                    Ok(license) if license.activation_code == code() => {
                        counted.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok(license) => failures.push(format!("{license:?}")),
                    // The connection was closed by the exit of the replica.
                    Err(status) if std::error::Error::source(&status).is_some() => (),
                    Err(status) => failures.push(status.to_string()),
                }
            }
            failures
        });
        HeartbeatSender { stop, acknowledged, running }
    }

    async fn stop(self) {
        wait::until_ok("more than 100 heartbeats", || async {
            let count = self.acknowledged.load(Ordering::Relaxed);
            if count > 100 { Ok(()) } else { Err(count) }
        })
        .await;
        self.stop.store(true, Ordering::Relaxed);
        assert_eq!(self.running.await.unwrap(), [""; 0]);
    }
}

async fn configure_login(replicas: &Replicas) {
    let configuration = OidcConfig {
        issuer: provider_url(replicas, 0, ""),
        client_id: "app".to_owned(),
        client_secret: CLIENT_SECRET.to_owned(),
        redirect_uri: "http://pachd:1657/authorization-code/callback".to_owned(),
        scopes: owned(&["openid", "email"]),
        ..OidcConfig::default()
    };
    let request = SetConfigurationRequest { configuration: Some(configuration) };
    replicas
        .client(0)
        .auth
        .clone()
        .set_configuration(with_token(request, ROOT_TOKEN))
        .await
        .unwrap();
}

/// Checks that every replica can decrypt all stored secrets.
async fn assert_decryptable(replicas: &Replicas) {
    for at in 0..replicas.len() {
        let client = replicas.client(at);
        let administrator = IdentityAdmin::new(&client);
        let connector = administrator.connector("test").await.unwrap();
        assert!(connector.config.unwrap().fields.contains_key("password"));
        assert_eq!(administrator.client("app").await.unwrap().secret, CLIENT_SECRET);
        let request = with_token(GetConfigurationRequest {}, ROOT_TOKEN);
        let login = client.auth.clone().get_configuration(request).await.unwrap().into_inner();
        assert_eq!(login.configuration.unwrap().client_secret, CLIENT_SECRET);
    }
}

/// Signs in, each step at another replica, and returns the tokens.
async fn log_in(replicas: &Replicas, at: usize) -> Value {
    let callback =
        sign_in(replicas, &authorization_query("app", "openid email offline_access", &[])).await;
    assert_eq!(callback.status, 303, "{callback:?}");
    let tokens = redeem_code(replicas, at, "app", &callback.query_parameter("code")).await;
    assert_eq!(tokens.status, 200, "{tokens:?}");
    tokens.json()
}

async fn assert_accepted(replicas: &Replicas, tokens: &Value) {
    for at in 0..replicas.len() {
        let response = userinfo(replicas, at, &tokens["access_token"]).await;
        assert_eq!(response.status, 200, "{response:?}");
    }
}

async fn problems(replicas: &Replicas, at: usize) -> Result<Vec<String>, Status> {
    let request = with_token(StatusRequest {}, ROOT_TOKEN);
    Ok(replicas.client(at).replica.clone().status(request).await?.into_inner().problems)
}

async fn wait_for_problem(replicas: &Replicas, at: usize, wanted: &str) {
    wait::until_ok(wanted, || async {
        let problems = problems(replicas, at).await.map_err(|status| status.to_string())?;
        let is_reported = problems.iter().any(|problem| problem.starts_with(wanted));
        if is_reported { Ok(()) } else { Err(format!("{problems:?}")) }
    })
    .await;
}

fn keys_in(folder: &Path) -> DataKeyFiles {
    DataKeyFiles { current: folder.join("data-key"), previous: folder.join("previous-data-key") }
}

fn reencrypt() -> ConfigureMembershipRequest {
    ConfigureMembershipRequest { reencrypt_secrets: true, ..ConfigureMembershipRequest::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_key_is_replaced_without_failed_requests() {
    let folder = tempfile::tempdir().unwrap();
    let keys = keys_in(folder.path());
    let mut replicas = start_provider_with_key(3, &keys.current, &["--drain-delay=1s"]).await;
    configure_login(&replicas).await;
    let first = log_in(&replicas, 0).await;
    let client = replicas.client(0);
    let request = license_v2::AddClusterRequest {
        id: "a".to_owned(),
        address: "grpc://a:1".to_owned(),
        ..Default::default()
    };
    let added = client.license.clone().add_cluster(with_token(request, ROOT_TOKEN)).await.unwrap();
    WebhookServer::start(|_| Some(200)).add_to(&client, "ops", "").await;
    let member = HeartbeatSender::start(&replicas, added.into_inner().secret);
    let cli = Cli::connected(&replicas.pachd_address(1));

    // 1. Every replica can decrypt with the new key.
    keys.write(OLD_KEY, NEW_KEY);
    for at in 0..3 {
        keys.restart(&mut replicas, at, true);
        replicas.wait_replica_ready(at);
    }
    // 2. One replica after the other encrypts with the new key.
    keys.write(NEW_KEY, OLD_KEY);
    for at in 0..3 {
        keys.restart(&mut replicas, at, true);
        replicas.wait_replica_ready(at);
        if at == 0 {
            assert!(cli.fails(&["data-key", "reencrypt"]).contains("no authentication token"));
            use_token(&cli, ROOT_TOKEN);
            let rejected = cli.fails(&["data-key", "reencrypt"]);
            assert!(rejected.contains("has another data key"), "{rejected}");
        }
        log_in(&replicas, at).await;
        assert_decryptable(&replicas).await;
    }
    // Two clients, a connector, the login, a webhook and its URL, the license and three signing keys.
    wait_for_problem(&replicas, 2, "secrets encrypted with a previous data key: 10").await;

    // 3. All secrets are re-encrypted once.
    let reencrypt = ["data-key", "reencrypt", "-o", "json"];
    let done: Value = serde_json::from_str(&cli.ok(&reencrypt)).unwrap();
    let names = done["reencrypted"].as_array().unwrap();
    assert_eq!(names.len(), 9, "{done}");
    for name in [
        "client secret of the login",
        "client:app",
        "client:console",
        "connector:test",
        "license",
        "notification receiver:ops",
        "URLs of notification receiver:ops",
    ] {
        assert!(names.contains(&json!(name)), "{done}");
    }
    let left = |done: &Value| {
        let left = done["left"].as_array().unwrap().iter();
        left.map(|it| it["secret"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    // The two previous signing keys, and a refresh token that its application has not used yet.
    assert_eq!(left(&done)[2..], ["refresh tokens (1)"], "{done}");
    let renewed = refresh_tokens(&replicas, 2, "app", &first["refresh_token"]).await;
    assert_eq!(renewed.status, 200, "{renewed:?}");
    let renewed = renewed.json();
    let again: Value = serde_json::from_str(&cli.ok(&reencrypt)).unwrap();
    assert_eq!((&again["reencrypted"], left(&again)), (&json!([]), left(&done)[..2].to_vec()));
    assert!(cli.ok(&["data-key", "reencrypt"]).starts_with("no secret had to be re-encrypted"));
    assert_accepted(&replicas, &first).await;

    // 4. The previous key is not needed any more.
    for at in 0..3 {
        keys.restart(&mut replicas, at, false);
        replicas.wait_replica_ready(at);
        assert_eq!(problems(&replicas, at).await.unwrap(), [""; 0]);
    }
    assert_decryptable(&replicas).await;
    assert_accepted(&replicas, &first).await;
    log_in(&replicas, 1).await;
    assert_eq!(refresh_tokens(&replicas, 2, "app", &renewed["refresh_token"]).await.status, 200);
    member.stop().await;
    let records = cli.ok(&["audit", "list", "-o", "json"]);
    assert!(records.contains("stored secrets (9): URLs of notification receiver:ops"), "{records}");

    keys.write(OLD_KEY, "");
    keys.restart(&mut replicas, 0, false);
    wait_for_problem(&replicas, 0, "stored secrets cannot be decrypted: give").await;
    wait_for_problem(&replicas, 0, "stored secrets cannot be decrypted: 9 in the login").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reencryption_keeps_concurrent_changes() {
    let folder = tempfile::tempdir().unwrap();
    let keys = keys_in(folder.path());
    let mut replicas = start_provider_with_key(1, &keys.current, &[]).await;
    let application = |at: usize, secret: String| OidcClient {
        id: format!("c{at}"),
        name: format!("c{at}"),
        secret,
        ..OidcClient::default()
    };
    let administrator = IdentityAdmin::new(&replicas.client(0));
    for at in 0..CLIENT_COUNT {
        administrator.create_client(&application(at, "first".to_owned())).await.unwrap();
    }
    keys.write(NEW_KEY, OLD_KEY);
    keys.restart(&mut replicas, 0, true);
    replicas.wait_replica_ready(0);

    let client = replicas.client(0);
    let reencrypting = tokio::spawn(async move {
        let request = with_token(reencrypt(), ROOT_TOKEN);
        let response = MembershipClient::new(client.channel).configure(request).await.unwrap();
        response.into_inner().secrets.unwrap()
    });
    let mut identity = replicas.client(0).identity;
    let mut round = 0;
    while round == 0 || !reencrypting.is_finished() {
        round += 1;
        for at in 0..CLIENT_COUNT {
            let client = Some(application(at, format!("{round}")));
            let mut request = with_token(UpdateOidcClientRequest { client }, ROOT_TOKEN);
            request.metadata_mut().insert("muster-fields", "secret".parse().unwrap());
            identity.update_oidc_client(request).await.unwrap();
        }
    }
    let administrator = IdentityAdmin::new(&replicas.client(0));
    assert!(reencrypting.await.unwrap().reencrypted.contains(&"connector:test".to_owned()));
    for at in 0..CLIENT_COUNT {
        let found = administrator.client(&format!("c{at}")).await.unwrap();
        assert_eq!(found.secret, format!("{round}"));
    }
}

/// The command that starts a replica with the data key that consists of `text`.
fn command_with_key(replicas: &Replicas, at: usize, text: &str) -> Command {
    let key = replicas.folder().join(format!("{text}.key"));
    std::fs::write(&key, text.repeat(32)).unwrap();
    let mut command = replicas.command(at);
    command.arg("--data-key-file").arg(key);
    command
}

fn restart(replicas: &mut Replicas, text: &str) {
    replicas.terminate(0);
    let mut command = command_with_key(replicas, 0, text);
    replicas.launch_command(0, &mut command);
    replicas.wait_replica_started(0);
}

/// Whether a file or folder contains this activation code in plain text.
fn contains(path: &Path, code: &str) -> bool {
    Command::new("grep").args(["-r", "-q", "-F", code]).arg(path).status().unwrap().success()
}

fn assert_undecryptable(rejected: &Status) {
    assert_eq!(rejected.code(), Code::Unavailable, "{rejected:?}");
    assert!(rejected.message().contains("cannot decrypt"), "{rejected:?}");
    // Clusters that receive this text deactivate their enterprise features.
    assert!(!rejected.message().contains("cluster ID or secret"), "{rejected:?}");
}

async fn assert_license(client: &Client, secret: &str, code: &str) {
    assert_eq!(client.license().await.unwrap().activation_code, code);
    assert_eq!(client.heartbeat("a", secret, "2.11.6").await.unwrap().activation_code, code);
}

#[tokio::test]
async fn replica_without_the_data_key_rejects_only_requests_that_need_it() {
    let mut replicas = Replicas::prepare(3, Setup::default());
    for at in 0..2 {
        let mut command = command_with_key(&replicas, at, "one");
        replicas.launch_command(at, &mut command);
    }
    replicas.launch(2);
    replicas.wait_ready();
    let [first, second, keyless] = [0, 1, 2].map(|at| replicas.client(at));
    first.activate(&code()).await.unwrap();
    let secret = first.add("a", "grpc://a:1").await.unwrap();
    for client in [&first, &second] {
        assert_license(client, &secret, &code()).await;
    }

    assert_undecryptable(&keyless.heartbeat("a", &secret, "2.11.6").await.unwrap_err());
    assert_undecryptable(&keyless.license().await.unwrap_err());
    let wrong = keyless.heartbeat("a", "wrong", "2.11.6").await.unwrap_err();
    assert!(wrong.message().contains("with this secret"), "{wrong:?}");
    first.activate_enterprise("grpc://localhost:1653", "a", &secret).await.unwrap();
    assert_eq!(keyless.enterprise_state().await.unwrap(), State::Active);
    assert_eq!(keyless.clusters().await.unwrap().len(), 1);
    // It would store the code in plain text.
    let rejected = keyless.activate(&code()).await.unwrap_err();
    assert_eq!(rejected.code(), Code::FailedPrecondition, "{rejected:?}");
    assert!(rejected.message().contains("--data-key-file"), "{rejected:?}");
    for (at, client) in [(0, &first), (2, &keyless)] {
        let is_closed = at == 2;
        wait::until("the metric", || {
            let value = replicas.metric(at, "muster_license_code_closed")?;
            (value == u64::from(is_closed)).then_some(())
        });
        assert_eq!(client.status().await.unwrap().license_closed, is_closed);
    }
    replicas.wait_log_line(2, &["cannot decrypt the activation code"]);
    replicas.state_digests().await;
    for at in 0..3 {
        assert!(!contains(&replicas.data_folder(at), &code()), "replica {at}");
    }
}

// With several threads: a replica that stops waits for clients whose only thread is blocked.
#[tokio::test(flavor = "multi_thread")]
async fn plain_text_activation_code_is_encrypted_with_the_first_data_key() {
    let mut replicas = Replicas::start(1);
    let client = replicas.client(0);
    let old = Authority::trusted().issue("2098-01-31T00:00:00Z");
    client.activate(&old).await.unwrap();
    let secret = client.add("a", "grpc://a:1").await.unwrap();
    assert!(contains(&replicas.data_folder(0), &old));
    let mut membership = MembershipClient::new(client.channel);
    let rejected = membership.configure(reencrypt()).await.unwrap_err();
    assert!(rejected.message().contains("--data-key-file"), "{rejected:?}");

    restart(&mut replicas, "one");
    let client = replicas.client(0);
    assert_license(&client, &secret, &old).await;
    let mut membership = MembershipClient::new(client.channel.clone());
    let response = membership.configure(reencrypt()).await.unwrap().into_inner();
    assert_eq!(response.secrets.unwrap().reencrypted, ["license"]);
    assert_license(&client, &secret, &old).await;
    let snapshot = client.save_snapshot().await.unwrap().path;
    assert!(!contains(Path::new(&snapshot), &old));

    // Each encryption has another result, and a repeated request is recognized nevertheless.
    let activate = async |expiry: &str| {
        let activation_code = Authority::trusted().issue(expiry);
        let request = license_v2::ActivateRequest { activation_code, expires: None };
        let mut request = tonic::Request::new(request);
        request.metadata_mut().insert("muster-request-id", "activate-1".parse().unwrap());
        client.license.clone().activate(request).await
    };
    activate(VALID_EXPIRY).await.unwrap();
    activate(VALID_EXPIRY).await.unwrap();
    let rejected = activate("2098-01-31T00:00:00Z").await.unwrap_err();
    assert_eq!(rejected.code(), Code::AlreadyExists, "{rejected:?}");
    assert_license(&client, &secret, &code()).await;
    assert!(!contains(&replicas.data_folder(0), &code()));

    restart(&mut replicas, "two");
    let client = replicas.client(0);
    assert_undecryptable(&client.heartbeat("a", &secret, "2.11.6").await.unwrap_err());
    client.activate(&code()).await.unwrap();
    assert_license(&client, &secret, &code()).await;
}
