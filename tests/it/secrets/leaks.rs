//! Sends secrets to every method that accepts one, and then searches for them in all output: trace
//! logs, metrics, command output, data folders, snapshots and audit files.

use std::fs;
use std::io::BufRead as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use muster_pachyderm::auth_v2::{
    AuthenticateRequest, GetConfigurationRequest, GetOidcLoginRequest, GetRobotTokenRequest,
    OidcConfig, RestoreAuthTokenRequest, RevokeAuthTokenRequest, RotateRootTokenRequest,
    SetConfigurationRequest, TokenInfo, WhoAmIRequest,
};
use muster_pachyderm::enterprise_v2::ActivateRequest as JoinRequest;
use muster_pachyderm::identity_v2::{
    CreateIdpConnectorRequest, CreateOidcClientRequest, IdpConnector, OidcClient,
    UpdateIdpConnectorRequest, UpdateOidcClientRequest,
};
use muster_pachyderm::license_v2::{
    ActivateRequest, AddClusterRequest, GetActivationCodeRequest, HeartbeatRequest,
    UpdateClusterRequest,
};
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::{JoinRequest as AdmitRequest, MintJoinTokenRequest, TestReceiverRequest};

use crate::support::auth::{
    ROOT_TOKEN, activate_auth, create_robot_token, leader, root_cli, with_token,
};
use crate::support::authority::{Authority, VALID_EXPIRY, code};
use crate::support::client::Client;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::replicas::{Replicas, Setup};
use crate::support::webhook_server::WebhookServer;
use crate::support::{bundle, http, ports, wait};

/// The address of a cluster, which is not secret.
const ADDRESS: &str = "grpc://planted-address-that-is-no-secret.example:30650";

/// A secret that was sent to the server or returned by it.
struct PlantedSecret {
    name: &'static str,
    text: String,
    /// Whether it may be found, because it is not secret.
    is_allowed: bool,
}

#[derive(Default)]
struct PlantedSecrets(Vec<PlantedSecret>);

impl PlantedSecrets {
    fn add(&mut self, what: &'static str, text: &str) -> String {
        self.0.push(PlantedSecret { name: what, text: text.to_owned(), is_allowed: false });
        text.to_owned()
    }
}

/// The encodings in which a secret may be written.
fn encodings(text: &str) -> Vec<Vec<u8>> {
    let bytes = text.as_bytes();
    let mut found = vec![
        bytes.to_vec(),
        hex::encode(bytes).into_bytes(),
        hex::encode_upper(bytes).into_bytes(),
        STANDARD.encode(bytes).into_bytes(),
        URL_SAFE_NO_PAD.encode(bytes).into_bytes(),
    ];
    // Base64 of a longer text that contains the secret, at each of the three alignments, without
    // the characters that depend on the surrounding text.
    for skip in 0..3 {
        let shifted = [vec![0; skip], bytes.to_vec()].concat();
        let encoded = STANDARD_NO_PAD.encode(shifted).into_bytes();
        let inner = encoded.get(4..encoded.len() - 4).unwrap_or_default().to_vec();
        if inner.len() >= 12 {
            found.push(inner);
        }
    }
    // Rust's debug format of bytes.
    found.push(format!("{bytes:?}").trim_matches(['[', ']']).as_bytes().to_vec());
    found
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![folder.to_owned()];
    while let Some(next) = open.pop() {
        for entry in fs::read_dir(&next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { open.push(path) } else { found.push(path) }
        }
    }
    found
}

fn is_snapshot(path: &Path) -> bool {
    path.components().any(|part| part.as_os_str().to_string_lossy().contains("snap"))
}

/// `skip_until` is optimized also in a debug build, in which a loop over all bytes takes minutes.
fn contains(mut bytes: &[u8], part: &[u8]) -> bool {
    while bytes.skip_until(part[0]).unwrap() > 0 {
        if bytes.starts_with(&part[1..]) {
            return true;
        }
    }
    false
}

/// Sends valid and invalid secrets to every method that accepts one.
async fn plant_all(replicas: &Replicas, secrets: &mut PlantedSecrets) {
    let client = replicas.client(0);
    secrets.add("the root token", ROOT_TOKEN);
    plant_registry(&client, secrets).await;
    plant_auth(&client, secrets).await;
    plant_identity(&client, secrets).await;
    plant_joins(&client, secrets).await;
    plant_webhooks(&client, secrets).await;
    let code = secrets.add("the activation code", &code());
    let activate = ActivateRequest { activation_code: code.clone(), expires: None };
    client.license.clone().activate(with_token(activate, ROOT_TOKEN)).await.unwrap();
    let get = with_token(GetActivationCodeRequest {}, ROOT_TOKEN);
    let got = client.license.clone().get_activation_code(get).await.unwrap().into_inner();
    assert_eq!(got.activation_code, code);
    // Shows that the search works.
    let (what, text) = ("the address of a cluster", ADDRESS.to_owned());
    secrets.0.push(PlantedSecret { name: what, text, is_allowed: true });
}

/// `muster.v1.Membership`.
async fn plant_joins(client: &Client, secrets: &mut PlantedSecrets) {
    let mut membership = MembershipClient::new(client.channel.clone());
    let wrong = secrets.add("a wrong join token", "planted-join-token-Q7wq0015");
    let mint = with_token(MintJoinTokenRequest { ttl_seconds: 0 }, ROOT_TOKEN);
    let minted = membership.mint_join_token(mint).await.unwrap().into_inner().token;
    let admit = |token: String| AdmitRequest {
        token,
        name: "late".to_owned(),
        peer_address: format!("127.0.0.1:{}", ports::free()),
        ..AdmitRequest::default()
    };
    membership.join(admit(wrong)).await.unwrap_err();
    let minted = secrets.add("a join token", &minted);
    membership.join(admit(minted.clone())).await.unwrap();
    membership.join(admit(minted)).await.unwrap_err();
}

/// `muster.v1.Notification`.
async fn plant_webhooks(client: &Client, secrets: &mut PlantedSecrets) {
    let mut server = WebhookServer::start(|_| Some(200));
    let path = secrets.add("the path of a webhook", "planted-path-Q7wq0031");
    let query = secrets.add("the query of a webhook", "planted-query-Q7wq0032");
    server.url = format!("{}/{path}?key={query}", server.url);
    let chosen = secrets.add("a webhook's key", "planted-key-of-a-webhook-Q7wq0018");
    let chosen = format!("whsec_{}", STANDARD.encode(chosen));
    server.add_to(client, "chosen", &chosen).await;
    let generated = server.add_to(client, "generated", "").await;
    secrets.add("a generated secret of a webhook", &generated);
    let mut notifications = NotificationClient::new(client.channel.clone());
    for name in ["chosen", "generated"] {
        let test = TestReceiverRequest { name: name.to_owned() };
        let response = notifications.test(with_token(test, ROOT_TOKEN)).await.unwrap();
        assert_eq!(response.into_inner().attempts[0].error, "");
    }
}

/// A login that starts at one replica, continues at another and fails at the issuer.
async fn plant_login(client: &Client, pages: u16, secrets: &mut PlantedSecrets) {
    let secret = secrets.add("the issuer's client secret", "planted-issuer-secret-Q7wq0016");
    let configuration = OidcConfig {
        issuer: MockOidcProvider::start().issuer,
        client_id: "pachd".to_owned(),
        client_secret: secret,
        redirect_uri: "http://localhost:31657/authorization-code/callback".to_owned(),
        ..OidcConfig::default()
    };
    let set = SetConfigurationRequest { configuration: Some(configuration) };
    client.auth.clone().set_configuration(with_token(set, ROOT_TOKEN)).await.unwrap();
    let login = client.auth.clone().get_oidc_login(GetOidcLoginRequest {}).await.unwrap();
    let login = login.into_inner();
    let state = secrets.add("the state of a login", &login.state);
    let nonce = login.login_url.split('&').find_map(|it| it.strip_prefix("nonce=")).unwrap();
    secrets.add("the nonce of a login", nonce);
    let code = secrets.add("an authorization code", "planted-authorization-code-Q7wq0017");
    let path = format!("/authorization-code/callback?code={code}&state={state}");
    let shown = http::get(pages, &path).unwrap();
    assert_eq!(shown.status, 401, "{shown:?}");
    let end = AuthenticateRequest { oidc_state: state, id_token: String::new() };
    client.auth.clone().authenticate(end).await.unwrap_err();
}

/// Starts a replica with an audit file and a port for login pages.
fn launch(replicas: &mut Replicas, folder: &Path, at: usize, pages: u16) {
    let mut command = replicas.command(at);
    command.arg("--audit-file").arg(audit_file(folder, at));
    command.arg(format!("--login-listen=127.0.0.1:{pages}"));
    replicas.launch_command(at, &mut command);
}

fn audit_file(folder: &Path, at: usize) -> PathBuf {
    folder.join(format!("audit-{at}.jsonl"))
}

/// `license_v2` and `enterprise_v2`.
async fn plant_registry(client: &Client, secrets: &mut PlantedSecrets) {
    let secret = secrets.add("a chosen cluster secret", "planted-cluster-secret-Q7wq0001");
    let add = AddClusterRequest {
        id: "c1".to_owned(),
        address: ADDRESS.to_owned(),
        secret: secret.clone(),
        ..AddClusterRequest::default()
    };
    client.license.clone().add_cluster(with_token(add.clone(), ROOT_TOKEN)).await.unwrap();
    client.license.clone().add_cluster(with_token(add, ROOT_TOKEN)).await.unwrap_err();
    let generated = AddClusterRequest {
        id: "c2".to_owned(),
        address: "grpc://c2".to_owned(),
        ..AddClusterRequest::default()
    };
    let generated =
        client.license.clone().add_cluster(with_token(generated, ROOT_TOKEN)).await.unwrap();
    let generated = secrets.add("a generated cluster secret", &generated.into_inner().secret);
    let changed = secrets.add("a changed cluster secret", "planted-changed-secret-Q7wq0002");
    let update = UpdateClusterRequest {
        id: "c1".to_owned(),
        secret: changed.clone(),
        ..UpdateClusterRequest::default()
    };
    client.license.clone().update_cluster(with_token(update, ROOT_TOKEN)).await.unwrap();
    let wrong = secrets.add("a wrong cluster secret", "planted-wrong-secret-Q7wq0003");
    let heartbeat = |id: &str, secret: &str| HeartbeatRequest {
        id: id.to_owned(),
        secret: secret.to_owned(),
        version: "2.11.6".to_owned(),
        ..HeartbeatRequest::default()
    };
    for (id, secret) in [("c1", &changed), ("c2", &generated), ("c1", &wrong), ("nobody", &wrong)] {
        drop(client.license.clone().heartbeat(heartbeat(id, secret)).await);
    }
    let join = JoinRequest {
        license_server: "grpc://localhost:1653".to_owned(),
        id: "c1".to_owned(),
        secret: wrong.clone(),
    };
    client.enterprise.clone().activate(with_token(join, ROOT_TOKEN)).await.unwrap_err();
    let bad_code = secrets.add("an invalid activation code", "planted-activation-code-Q7wq0004");
    let activate = |code: String| ActivateRequest { activation_code: code, expires: None };
    client.license.clone().activate(with_token(activate(bad_code), ROOT_TOKEN)).await.unwrap_err();
    let untrusted = Authority::untrusted().issue(VALID_EXPIRY);
    secrets.add("a code of an untrusted authority", &untrusted);
    client.license.clone().activate(with_token(activate(untrusted), ROOT_TOKEN)).await.unwrap_err();
}

/// `auth_v2`.
async fn plant_auth(client: &Client, secrets: &mut PlantedSecrets) {
    let token = secrets.add("a robot's token", &create_robot_token(client, "r", 0).await);
    let client_secret = secrets.add("a client secret", "planted-client-secret-Q7wq0005");
    let configuration = OidcConfig {
        // The server contacts the issuer, and fails.
        issuer: format!("http://127.0.0.1:{}/", ports::free()),
        client_id: "pachd".to_owned(),
        client_secret: client_secret.clone(),
        ..OidcConfig::default()
    };
    let set =
        |configuration: OidcConfig| SetConfigurationRequest { configuration: Some(configuration) };
    drop(
        client
            .auth
            .clone()
            .set_configuration(with_token(set(configuration.clone()), ROOT_TOKEN))
            .await,
    );
    let bad = OidcConfig { issuer: client_secret.clone(), ..configuration };
    client.auth.clone().set_configuration(with_token(set(bad), ROOT_TOKEN)).await.unwrap_err();
    drop(
        client
            .auth
            .clone()
            .get_configuration(with_token(GetConfigurationRequest {}, ROOT_TOKEN))
            .await,
    );
    let unknown = secrets.add("an unknown token", "planted-unknown-token-Q7wq0006");
    client.auth.clone().who_am_i(with_token(WhoAmIRequest {}, &unknown)).await.unwrap_err();
    let revoke = RevokeAuthTokenRequest { token: unknown };
    client.auth.clone().revoke_auth_token(with_token(revoke, &token)).await.unwrap();
    let (state, id_token) = (
        secrets.add("a login's state", "planted-oidc-state-Q7wq0007"),
        secrets.add("an ID token", "planted.id.token-Q7wq0008"),
    );
    for request in [
        AuthenticateRequest { oidc_state: state, id_token: String::new() },
        AuthenticateRequest { oidc_state: String::new(), id_token },
    ] {
        client.auth.clone().authenticate(request).await.unwrap_err();
    }
    let restored = TokenInfo {
        subject: "robot:old".to_owned(),
        hashed_token: "planted-no-hash-of-a-token-Q7wq0009".to_owned(),
        ..TokenInfo::default()
    };
    secrets.add("an invalid token hash", &restored.hashed_token);
    let restore = RestoreAuthTokenRequest { token: Some(restored) };
    client.auth.clone().restore_auth_token(with_token(restore, ROOT_TOKEN)).await.unwrap_err();
    let next = secrets.add("the next root token", "planted-next-root-token-Q7wq0010");
    let rotate = |token: &str| RotateRootTokenRequest { root_token: token.to_owned() };
    client.auth.clone().rotate_root_token(with_token(rotate(&next), ROOT_TOKEN)).await.unwrap();
    client.auth.clone().rotate_root_token(with_token(rotate(ROOT_TOKEN), &next)).await.unwrap();
}

/// `identity_v2`.
async fn plant_identity(client: &Client, secrets: &mut PlantedSecrets) {
    let secret = secrets.add("a connector's secret", "planted-connector-secret-Q7wq0011");
    let connector = IdpConnector {
        id: "ldap".to_owned(),
        name: "ldap".to_owned(),
        r#type: "mockPassword".to_owned(),
        json_config: format!("{{\"username\": \"admin\", \"password\": \"{secret}\"}}"),
        ..IdpConnector::default()
    };
    let create = CreateIdpConnectorRequest { connector: Some(connector.clone()) };
    client.identity.clone().create_idp_connector(with_token(create, ROOT_TOKEN)).await.unwrap();
    let update = UpdateIdpConnectorRequest { connector: Some(connector) };
    drop(client.identity.clone().update_idp_connector(with_token(update, ROOT_TOKEN)).await);
    let oidc = OidcClient {
        id: "app".to_owned(),
        name: "app".to_owned(),
        secret: secrets.add("an OIDC client's secret", "planted-oidc-client-secret-Q7wq0012"),
        ..OidcClient::default()
    };
    let create = CreateOidcClientRequest { client: Some(oidc.clone()) };
    client.identity.clone().create_oidc_client(with_token(create, ROOT_TOKEN)).await.unwrap();
    let update = UpdateOidcClientRequest { client: Some(oidc) };
    drop(client.identity.clone().update_oidc_client(with_token(update, ROOT_TOKEN)).await);
}

/// The output of all commands and pages that read something.
fn read_outputs(replicas: &Replicas, at: usize) -> Vec<(String, Vec<u8>)> {
    let cli = root_cli(replicas, at);
    let mut read = Vec::new();
    for words in [
        "audit list --limit 0",
        "audit list --limit 0 -o json",
        "audit export",
        "audit verify",
        "cluster list -o json",
        "receiver list -o json",
        "replica list -o json",
        "license list-clusters",
        "enterprise get-state",
        "auth get enterprise",
        "auth whoami",
        "snapshot save",
        "auth get-robot-token x:y",
        "auth whoami --verbose",
        "idp list-connector",
        "idp list-client",
        "idp get-config",
    ] {
        let arguments: Vec<&str> = words.split(' ').collect();
        let ran = cli.run(&arguments);
        read.push((format!("stdout of {words} at {at}"), ran.out.into_bytes()));
        read.push((format!("stderr of {words} at {at}"), ran.err.into_bytes()));
    }
    for path in ["/metrics", "/healthz", "/readyz"] {
        let body = http::get(replicas.replica(at).ops, path).unwrap().body;
        read.push((format!("{path} of replica {at}"), body.into_bytes()));
    }
    read
}

/// The files of `muster debug collect` about the group and one replica.
fn read_debug_archive(replicas: &Replicas, at: usize) -> Vec<(String, Vec<u8>)> {
    let cli = root_cli(replicas, at);
    cli.ok(&["debug", "collect", "--interval=0s", "-o", "archive"]);
    let (mut files, own) = (bundle::read(&cli.home().join("archive")), format!("replicas/r{at}/"));
    assert!(files.contains_key(&format!("{own}log.txt")), "{}", files["contents.txt"]);
    files.retain(|path, _| !path.starts_with("replicas/") || path.starts_with(&own));
    files.into_iter().map(|(path, text)| (format!("archived {path}"), text.into_bytes())).collect()
}

// With several threads: a replica that stops waits for clients whose only thread is blocked.
#[tokio::test(flavor = "multi_thread")]
async fn d03_d06_planted_secrets_are_not_written() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("data.key");
    let data_key = "planted-data-key-Q7wq0013-0123456789abcdef";
    fs::write(&key, data_key).unwrap();
    let setup = Setup {
        flags: vec![
            format!("--data-key-file={}", key.display()),
            "--allow-mock-connectors".to_owned(),
            "--log-level=trace".to_owned(),
            "--snapshot-entries=5".to_owned(),
        ],
        ..Setup::default()
    };
    let mut replicas = Replicas::prepare(3, setup);
    let pages: Vec<u16> = (0..3).map(|_| ports::free()).collect();
    for (at, page) in pages.iter().enumerate() {
        launch(&mut replicas, folder.path(), at, *page);
    }
    replicas.wait_ready();
    activate_auth(&replicas.client(0)).await;
    let mut secrets = PlantedSecrets::default();
    plant_all(&replicas, &mut secrets).await;
    secrets.add("the data key", data_key);
    let shared = fs::read_to_string(replicas.folder().join("token")).unwrap();
    secrets.add("the bootstrap token", &shared);

    // The former leader is restarted and may receive a snapshot.
    let old = leader(&replicas);
    replicas.kill(old);
    let next = leader(&replicas);
    let third = 3 - old - next;
    let late = wait::until_ok("a token of the new leader", || async {
        let request = GetRobotTokenRequest { robot: "late".to_owned(), ttl: 60 };
        let response =
            replicas.client(next).auth.get_robot_token(with_token(request, ROOT_TOKEN)).await;
        response.map(|response| response.into_inner().token)
    })
    .await;
    secrets.add("a token of the new leader", &late);
    plant_login(&replicas.client(third), pages[next], &mut secrets).await;
    launch(&mut replicas, folder.path(), old, pages[old]);
    replicas.wait_replica_ready(old);

    let mut written: Vec<_> = (0..3).flat_map(|at| read_outputs(&replicas, at)).collect();
    written.extend(read_debug_archive(&replicas, next));
    for at in 0..3 {
        replicas.terminate(at);
    }
    let data: Vec<PathBuf> = (0..3).map(|at| replicas.data_folder(at)).collect();
    let own = [key, replicas.folder().join("token")];
    let files = files_below(replicas.folder()).into_iter().chain(files_below(folder.path()));
    for path in files.filter(|path| !own.contains(path)) {
        written.push((path.display().to_string(), fs::read(&path).unwrap()));
    }
    let sizes: usize = written.iter().map(|(_, bytes)| bytes.len()).sum();
    assert!(sizes > 100_000, "only {sizes} bytes");
    let mut leaks = Vec::new();
    let mut allowed = std::collections::BTreeSet::new();
    for secret in &secrets.0 {
        for (place, bytes) in &written {
            if !encodings(&secret.text).iter().any(|part| contains(bytes, part)) {
                continue;
            }
            if secret.is_allowed {
                allowed.insert(place);
            } else {
                leaks.push(format!("{} is in {place}", secret.name));
            }
        }
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
    // The search finds the address.
    for (at, data) in data.iter().enumerate() {
        let found = |snapshot: bool| {
            let own = allowed.iter().filter(|it| Path::new(it).starts_with(data));
            own.filter(|it| is_snapshot(Path::new(it)) == snapshot).count()
        };
        assert!(found(true) > 0, "no address of a cluster in a snapshot of replica {at}");
        assert!(found(false) > 0, "no address of a cluster in the log of replica {at}");
    }
    for (at, data) in data.iter().enumerate() {
        let records = fs::read_to_string(audit_file(folder.path(), at)).unwrap();
        assert!(records.lines().count() > 15, "{records}");
        let snapshots = files_below(data).iter().filter(|it| is_snapshot(it)).count();
        assert!(snapshots > 0, "replica {at} has made no snapshot");
    }
}

#[test]
fn secrets_are_found_in_every_encoding() {
    let secret = "planted-secret-0123456789";
    let json = format!("{{\"password\":\"{secret}\"}}");
    for hay in [
        secret.to_owned(),
        hex::encode(&json),
        STANDARD.encode(&json),
        URL_SAFE_NO_PAD.encode(format!("x{json}")),
        STANDARD.encode(format!("xy{json}")),
        format!("{:?}", json.as_bytes()),
    ] {
        let found = encodings(secret).iter().any(|part| contains(hay.as_bytes(), part));
        assert!(found, "{hay}");
    }
    assert!(!encodings(secret).iter().any(|part| contains(b"planted-secret-012345678", part)));
}
