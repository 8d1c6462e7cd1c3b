//! TLS between replicas and for clients, with certificates of `muster tls init`.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use muster_pachyderm::identity_v2::{IdentityServerConfig, SetIdentityServerConfigRequest};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

use crate::support::auth::{ROOT_TOKEN, activate_auth, with_token};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

#[tokio::test]
async fn replica_with_a_certificate_of_another_ca_cannot_join() {
    let mut replicas = Replicas::start_with(3, Setup { peer_tls: true, ..Setup::default() });
    replicas.client(0).activate(&code()).await.unwrap();
    replicas.terminate(2);
    replicas.make_certificates("new");
    replace(&replicas, 2, &["peer.crt", "peer.key"]);
    replicas.launch(2);
    replicas.wait_log_line(2, &["certificates from one CA"]);
    let is_ready = http::get(replicas.replica(2).ops, "/readyz").is_some_and(|it| it.status == 200);
    assert!(!is_ready, "{}", replicas.log_text(2));
    replicas.client(1).add("pach-1", "grpc://member:1").await.unwrap();
}

/// A client that trusts the CA in this folder.
fn client_of(replicas: &Replicas, folder: &str) -> Client {
    let ca = fs::read(replicas.folder().join(folder).join("api-ca.crt")).unwrap();
    client_with(replicas, ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&ca)))
}

fn client_with(replicas: &Replicas, tls: ClientTlsConfig) -> Client {
    let address = replicas.address(0).replace("http://", "https://");
    Client::from_channel(
        Endpoint::from_shared(address).unwrap().tls_config(tls).unwrap().connect_lazy(),
    )
}

#[tokio::test]
async fn clients_need_tls_and_the_ca() {
    let replicas = Replicas::start_with(1, Setup { api_tls: true, ..Setup::default() });
    replicas.client(0).version().await.unwrap_err();
    client_with(&replicas, ClientTlsConfig::new()).version().await.unwrap_err();

    let ca = fs::read(replicas.folder().join("tls/api-ca.crt")).unwrap();
    let ca = base64::engine::general_purpose::STANDARD.encode(ca);
    let port = replicas.replica(0).grpc;
    let cli = Cli::new();
    let context =
        format!("{{\"pachd_address\": \"grpcs://localhost:{port}\", \"server_cas\": \"{ca}\"}}");
    cli.ok_with(&["config", "set", "context", "es"], &context);
    cli.ok(&["config", "set", "active-context", "es"]);
    cli.ok_with(&["license", "activate", "--no-register"], &format!("{}\n", code()));
    assert!(cli.ok(&["license", "get-state"]).contains("ACTIVE"));

    let client = client_of(&replicas, "tls");
    activate_auth(&client).await;
    // The identity provider uses TLS too, so its issuer URL should have the scheme https.
    for (issuer, has_warning) in [("http://id.example/", true), ("https://id.example/", false)] {
        let config =
            IdentityServerConfig { issuer: issuer.to_owned(), ..IdentityServerConfig::default() };
        let request =
            with_token(SetIdentityServerConfigRequest { config: Some(config) }, ROOT_TOKEN);
        let response = client.identity.clone().set_identity_server_config(request).await.unwrap();
        assert_eq!(response.metadata().get_bin("muster-warning-bin").is_some(), has_warning);
    }
}

#[test]
fn insecure_arguments_are_rejected_and_private_keys_not_printed() {
    let cli = Cli::new();
    let ran = cli.run(&["serve", "--check-config", "--data", "d", "--grpc-listen", "0.0.0.0:1"]);
    assert_eq!(ran.code, 78, "{ran:?}");
    assert!(ran.err.contains("--insecure"), "{ran:?}");
    let key = "-----BEGIN PRIVATE KEY-----\nhush\n-----END PRIVATE KEY-----";
    for command in [["serve", "--tls-key"], ["license", "--key"]] {
        let ran = cli.run(&[command.as_slice(), &[key]].concat());
        assert_ne!(ran.code, 0, "{ran:?}");
        assert!(ran.err.contains("give the name of the file"), "{ran:?}");
        assert!(!ran.err.contains("hush"), "{ran:?}");
    }
}

/// Replaces certificate files of a replica with those in the folder `new`.
fn replace(replicas: &Replicas, at: usize, files: &[&str]) {
    for file in files {
        let name = format!("r{at}/{file}");
        let folder = replicas.folder();
        fs::copy(folder.join("new").join(&name), folder.join("tls").join(&name)).unwrap();
    }
}

#[tokio::test]
async fn api_certificate_is_reloaded_without_a_restart() {
    let mut replicas = Replicas::start_with(1, Setup { api_tls: true, ..Setup::default() });
    let old = client_of(&replicas, "tls");
    old.activate(&code()).await.unwrap();
    replicas.make_certificates("new");
    client_of(&replicas, "new").version().await.unwrap_err();

    // A certificate without its key is ignored.
    replace(&replicas, 0, &["api.crt"]);
    replicas.process(0).signal("-HUP");
    replicas.wait_log_line(0, &["certificate reload failed"]);
    client_of(&replicas, "tls").version().await.unwrap();

    replace(&replicas, 0, &["api.key"]);
    replicas.process(0).signal("-HUP");
    wait::until_ok("the new certificate", || async {
        client_of(&replicas, "new").version().await.map_err(|status| status.to_string())
    })
    .await;
    old.version().await.expect("existing connections stay open");
    client_of(&replicas, "tls").version().await.unwrap_err();
    let metrics = replicas.metrics(0);
    for line in [
        "muster_tls_reloads_total{listener=\"api\",result=\"ok\"} 1",
        "muster_tls_reloads_total{listener=\"api\",result=\"failed\"} 1",
        "muster_tls_certificate_expiry_timestamp_seconds{listener=\"api\"}",
        "muster_tls_handshakes_total{listener=\"api\",result=\"ok\"}",
    ] {
        assert!(metrics.contains(line), "no {line} in:\n{metrics}");
    }
}

#[test]
fn damaged_private_keys_are_not_logged() {
    let mut replicas =
        Replicas::start_with(1, Setup { api_tls: true, peer_tls: true, ..Setup::default() });
    for file in ["api.key", "peer.key"] {
        let path = replicas.folder().join("tls/r0").join(file);
        let key = fs::read_to_string(&path).unwrap();
        let secret = key.lines().nth(1).unwrap().get(10..30).unwrap();
        let bytes = format!("{:?}", secret.as_bytes());
        fs::write(&path, key.replace('\n', " ").replace("-----END", "")).unwrap();
        replicas.process(0).signal("-HUP");
        replicas.wait_log_line(0, &["cut off", file]);
        let log = replicas.log_text(0);
        assert!(!log.contains(secret) && !log.contains(bytes.trim_matches(['[', ']'])), "{log}");
    }
}

#[tokio::test]
async fn peer_certificates_are_reloaded_without_a_restart() {
    let mut replicas = Replicas::start_with(3, Setup { peer_tls: true, ..Setup::default() });
    replicas.client(0).activate(&code()).await.unwrap();
    replicas.make_certificates("new");
    for at in 0..3 {
        replace(&replicas, at, &["peer-ca.crt", "peer.crt", "peer.key"]);
        replicas.process(at).signal("-HUP");
    }
    for at in 0..3 {
        replicas.wait_log_line(at, &["certificate reloaded"]);
    }
    // A restarted replica has only the new certificates.
    replicas.restart(2);
    replicas.client(2).add("pach-1", "grpc://member:1").await.unwrap();
    replicas.wait_same_index().await;
    assert_eq!(replicas.client(1).clusters().await.unwrap().len(), 1);
}

/// Adds text in Latin-1, as `openssl pkcs12` does, and other bytes around the blocks of a file.
fn add_other_bytes(path: &Path) {
    let before: &[u8] = b"Bag Attributes\n    friendlyName: M\xfcller\n";
    fs::write(path, [before, &fs::read(path).unwrap(), b"\0\xff\n"].concat()).unwrap();
}

#[tokio::test]
async fn pem_files_of_a_replica_may_have_any_bytes_outside_their_blocks() {
    let mut replicas =
        Replicas::prepare(1, Setup { api_tls: true, peer_tls: true, ..Setup::default() });
    let client = client_of(&replicas, "tls");
    replicas.make_certificates("new");
    let folder = replicas.folder().to_owned();
    for file in ["peer-ca.crt", "peer.crt", "peer.key", "api.crt", "api.key"] {
        add_other_bytes(&folder.join("tls/r0").join(file));
        add_other_bytes(&folder.join("new/r0").join(file));
    }
    let ca = folder.join("tls/api-ca.crt");
    add_other_bytes(&ca);
    add_other_bytes(&folder.join("license.pub"));
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.arg("--issuer-ca").arg(&ca));
    replicas.wait_ready();
    client.activate(&code()).await.unwrap();
    for listener in ["api", "peer"] {
        let expiry =
            format!("muster_tls_certificate_expiry_timestamp_seconds{{listener=\"{listener}\"}}");
        assert!(replicas.metric(0, &expiry).is_some(), "{listener}");
    }

    let address = format!("grpcs://localhost:{}", replicas.replica(0).grpc);
    let variables =
        [("PACHD_ADDRESS", address.clone()), ("PACH_CA_CERTS", ca.display().to_string())];
    let cli = Cli::with_environment(variables.map(|(name, it)| (name.to_owned(), it)).to_vec());
    assert!(cli.ok(&["license", "get-state"]).contains("ACTIVE"));
    let encoded = base64::engine::general_purpose::STANDARD.encode(fs::read(&ca).unwrap());
    let context = serde_json::json!({"pachd_address": address, "server_cas": encoded});
    let cli = Cli::new();
    cli.ok_with(&["config", "set", "context", "es"], &context.to_string());
    cli.ok(&["config", "set", "active-context", "es"]);
    assert!(cli.ok(&["license", "get-state"]).contains("ACTIVE"));

    replace(&replicas, 0, &["api.crt", "api.key"]);
    replicas.process(0).signal("-HUP");
    replicas.wait_log_line(0, &["certificate reloaded"]);
    client_of(&replicas, "new").version().await.unwrap();
}

#[test]
fn pem_files_of_authorities_may_have_any_bytes_outside_their_blocks() {
    let (cli, folder) = (Cli::new(), tempfile::tempdir().unwrap());
    let path = |name: &str| folder.path().join(name).display().to_string();
    cli.ok(&["tls", "init", "--out", &path("tls"), "--replica", "a=localhost"]);
    cli.ok(&["license", "keygen", "--bits=2048", "--out", &path("authority")]);
    let files = ["tls/peer-ca.crt", "tls/peer-ca.key", "tls/api-ca.crt", "tls/api-ca.key"];
    for file in files.into_iter().chain(["authority.key", "authority.pub"]) {
        add_other_bytes(path(file).as_ref());
    }
    cli.ok(&["tls", "add", "--to", &path("tls"), "--replica", "b=localhost"]);
    let key = path("authority.key");
    let code = cli.ok(&["license", "issue", "--key", &key, "--expires", "2099-01-31"]);
    cli.ok_with(&["license", "inspect", "--license-public-key", &path("authority.pub")], &code);
}
