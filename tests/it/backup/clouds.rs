//! Backups in the three clouds: credentials, proxies, immutable buckets and faulty servers. Every
//! endpoint, also that of a metadata service, is on the loopback.

use std::fs;
use std::net::TcpListener;

use aws_lc_rs::encoding::AsDer as _;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use muster_backup::BackupName;
use serde_json::json;

use super::emulators::{AZURE_ACCOUNT, AZURE_KEY, Azurite, MockBucket, Request, signature};
use super::scheduled::{
    FAILURES, WRITTEN, list, logged, register_cluster, restore_and_send_heartbeat, setup,
    wait_for_more_backups,
};
use crate::support::cli::Cli;
use crate::support::keys;
use crate::support::replicas::{Replicas, Setup};
use crate::support::s3_server::{S3Server, s3_environment};
use crate::support::{http, ports, wait};

const DELETED: &str = "expired backup deleted";
const RETENTION_FAILURES: &str = "muster_backup_failures_total{operation=\"retention\"}";

type Environment = Vec<(String, String)>;

fn environment(variables: &[(&str, &str)]) -> Environment {
    variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn error(status: u16, code: &str) -> (u16, String) {
    (status, format!("<Error><Code>{code}</Code></Error>"))
}

/// The metadata addresses are set in case the credentials are not used.
fn google(mock: &MockBucket, more: &[(&str, &str)]) -> Environment {
    let host = format!("127.0.0.1:{}", mock.port);
    let url = mock.url();
    let usual = [
        ("GOOGLE_BASE_URL", url.as_str()),
        ("GCE_METADATA_HOST", &host),
        ("GCE_METADATA_IP", &host),
    ];
    environment(&[&usual, more].concat())
}

/// As [`google`].
fn azure(endpoint: &str, more: &[(&str, &str)]) -> Environment {
    let usual = [
        ("AZURE_STORAGE_ACCOUNT", AZURE_ACCOUNT),
        ("AZURE_STORAGE_ENDPOINT", endpoint),
        ("IDENTITY_ENDPOINT", endpoint),
    ];
    environment(&[&usual, more].concat())
}

pub(super) fn every_second(to: &str, env: Environment) -> Replicas {
    Replicas::start_with(1, Setup { env, ..setup("@every 1s", to, &["--backup-keep=1"]) })
}

/// Scheduled and manual backups, retention and a restore.
pub(super) async fn use_destination(to: &str, env: Environment) {
    let cli = Cli::with_environment(env.clone());
    let mut replicas = every_second(to, env);
    let secret = register_cluster(&replicas).await;
    let manual = cli.ok(&["backup", "run", "--to", to, "--address", &replicas.pachd_address(0)]);
    let deleted = wait::until("a deletion", || logged(&replicas, DELETED).pop());
    assert_eq!(replicas.metric(0, FAILURES), Some(0));
    replicas.kill(0);
    let names = list(&cli, to);
    assert!(!names.contains(&deleted) && names.contains(&manual.trim().to_owned()), "{names:?}");
    cli.ok(&["backup", "verify", "--all", "--from", to]);
    restore_and_send_heartbeat(&cli, to, manual.trim(), &secret).await;
}

#[tokio::test]
async fn backups_go_to_azure_blob_storage() {
    let Some(azurite) = Azurite::start() else { return };
    let (to, endpoint) = ("az://backups/prod", azurite.endpoint());
    for foreign in ["prod/Icon%0D", "prod//a", "prod/muster-notes.txt"] {
        azurite.create_empty_blob(foreign);
    }
    let key = format!("{AZURE_KEY}\n");
    use_destination(to, azure(&format!("{endpoint}/"), &[("AZURE_STORAGE_KEY", &key)])).await;

    let with = |name, value: &str| Cli::with_environment(azure(&endpoint, &[(name, value)]));
    let reader = with("AZURE_STORAGE_SAS_TOKEN", &format!("?{}", signature("rl")));
    reader.ok(&["backup", "verify", "--from", to]);
    let connection =
        format!("AccountName={AZURE_ACCOUNT};AccountKey={AZURE_KEY};BlobEndpoint={endpoint};");
    let connected = Cli::with_environment(environment(&[
        ("AZURE_STORAGE_CONNECTION_STRING", &connection),
        ("IDENTITY_ENDPOINT", &endpoint),
    ]));
    assert_eq!(list(&connected, to), list(&reader, to));
    let missing = connected.fails(&["backup", "list", "--from=az://missing"]);
    assert!(missing.contains("ContainerNotFound"), "{missing}");
    let refused =
        with("AZURE_STORAGE_SAS_TOKEN", &signature("r")).fails(&["backup", "list", "--from", to]);
    assert!(refused.contains("403") && !refused.contains("sig="), "{refused}");
}

#[tokio::test]
async fn backups_go_to_google_cloud_storage() {
    let mock = MockBucket::start();
    mock.state().objects.insert("prod/Icon&#13;".to_owned(), Vec::new());
    let key = STANDARD.encode(keys::parse(keys::OTHER).as_der().unwrap().as_ref());
    let account = json!({
        "type": "service_account",
        "client_email": "muster@project.example",
        "private_key_id": "1",
        "private_key": format!("-----BEGIN PRIVATE KEY-----\n{key}\n-----END PRIVATE KEY-----\n"),
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("\u{feff}{account:#}\r\n")).unwrap();
    let variable = ("GOOGLE_APPLICATION_CREDENTIALS", file.path().to_str().unwrap());
    use_destination("gs://backups/prod", google(&mock, &[variable])).await;

    let token = mock.last_header("PUT", "authorization").unwrap();
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap();
    assert!(String::from_utf8(claims).unwrap().contains("muster@project.example"));
    let inline = google(&mock, &[("GOOGLE_SERVICE_ACCOUNT_KEY", &format!("{account:#}"))]);
    assert!(!list(&Cli::with_environment(inline), "gs://backups/prod").is_empty());
}

#[test]
fn an_emulator_of_google_cloud_storage_gets_no_credentials_and_none_are_requested() {
    let (emulator, metadata) = (MockBucket::start(), MockBucket::start());
    let (host, replicas) = (format!("127.0.0.1:{}", emulator.port), Replicas::start(1));
    for more in [&[][..], &[("GOOGLE_BEARER_TOKEN", "planted")]] {
        let variables = [&[("STORAGE_EMULATOR_HOST", host.as_str())], more].concat();
        let cli = Cli::with_environment(google(&metadata, &variables));
        cli.ok(&["backup", "run", "--to=gs://b", "--address", &replicas.pachd_address(0)]);
        assert_eq!(emulator.last_header("PUT", "authorization").unwrap(), "Bearer emulator");
    }
    assert!(metadata.state().requests.is_empty());
}

#[test]
fn another_document_is_not_taken_for_an_empty_bucket() {
    let mock = MockBucket::start();
    let cli = Cli::with_environment(s3_environment(mock.port));
    assert_eq!(list(&cli, "s3://b"), [""; 0]);
    mock.set_rule(|_| Some((200, "<html><body>Sign in</body></html>".to_owned())));
    let error = cli.fails(&["backup", "list", "--from=s3://b"]);
    let expected = format!("GET {}/b failed: the response is not a list of objects", mock.url());
    assert!(error.contains(&expected), "{error}");
}

#[tokio::test]
async fn backups_go_to_an_s3_bucket_with_object_lock() {
    let Some(s3) = S3Server::start() else { return };
    let port = s3.environment()[0].1.rsplit(':').next().unwrap().parse().unwrap();
    for path in ["/locked", "/locked/prod/Icon%0D"] {
        let headers = [("content-length", "0"), ("x-amz-bucket-object-lock-enabled", "true")];
        wait::until(path, || {
            http::request(port, "PUT", path, &headers).filter(|it| it.status == 200)
        });
    }
    use_destination("s3://locked/prod", s3.environment()).await;
}

/// The token `issued` in the formats of all services.
fn issue_token(request: &Request) -> (u16, String) {
    let credentials = json!({
        "AccessKeyId": "issued", "SecretAccessKey": "s", "Token": "t",
        "Expiration": "2099-01-01T00:00:00Z",
        "access_token": "issued", "expires_in": 3600, "expires_on": "4000000000",
    });
    let body = if request.target.contains("AssumeRoleWithWebIdentity") {
        "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>issued</AccessKeyId>\
         <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
         <Expiration>2099-01-01T00:00:00Z</Expiration></Credentials>\
         </AssumeRoleWithWebIdentityResult></R>"
            .to_owned()
    } else if request.target.ends_with("/api/token") || request.target.ends_with("credentials/") {
        "role".to_owned()
    } else {
        credentials.to_string()
    };
    (200, body)
}

#[test]
fn only_the_credentials_of_instances_and_pods_bypass_the_proxy() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "token-of-the-pod").unwrap();
    let file = file.path().to_str().unwrap();
    let (direct, proxy) = (MockBucket::start(), MockBucket::start());
    direct.set_rule(|request| Some(issue_token(request)));
    proxy.set_rule(|request| {
        let listing = (200, "<EnumerationResults><Blobs/></EnumerationResults>".to_owned());
        Some(if request.method == "GET" { listing } else { issue_token(request) })
    });
    // No proxy applies to a loopback address, so the requests use another one of this machine.
    let leave_loopback = |text: &str| text.replace("127.0.0.1", "0.0.0.0");
    let (loopback_url, url) = (direct.url(), leave_loopback(&direct.url()));
    let slash = format!("{url}/");
    let aws = |more: &[(&str, &str)]| {
        let usual = [("AWS_ENDPOINT_URL", url.as_str()), ("AWS_METADATA_ENDPOINT", &url)];
        environment(&[&usual, more, &[("AWS_ALLOW_HTTP", "true")]].concat())
    };
    let pod_identity = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", loopback_url.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file),
    ];
    let web_identity = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", file),
        ("AWS_ROLE_ARN", "r"),
        ("AWS_ENDPOINT_URL_STS", &url),
    ];
    let federated = [
        ("AZURE_FEDERATED_TOKEN_FILE", file),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_AUTHORITY_HOST", &slash),
        ("AZURE_ALLOW_HTTP", "true"),
    ];
    for (from, variables, exchange) in [
        ("s3://b", aws(&[]), None),
        ("s3://b", aws(&pod_identity), None),
        ("s3://b", aws(&web_identity), Some("?Action=AssumeRole")),
        (
            "gs://b",
            google(&direct, &[])
                .into_iter()
                .map(|(name, it)| (name, leave_loopback(&it)))
                .collect(),
            None,
        ),
        ("az://b", azure(&url, &[]), None),
        ("az://b", azure(&url, &federated), Some("tenant/oauth2/v2.0/token")),
    ] {
        let variables = [variables, environment(&[("http_proxy", &proxy.url())])].concat();
        assert_eq!(list(&Cli::with_environment(variables.clone()), from), [""; 0]);
        assert!(proxy.last_header("GET", "authorization").unwrap().contains("issued"));
        let [direct, proxied] =
            [&direct, &proxy].map(|it| std::mem::take(&mut it.state().requests));
        assert_eq!(direct.is_empty(), exchange.is_some(), "{variables:?}");
        assert_eq!(proxied.len(), 1 + usize::from(exchange.is_some()), "{proxied:?}");
        if let Some(exchange) = exchange {
            let Request { target, body, .. } = &proxied[0];
            assert!(target.starts_with(&format!("{slash}{exchange}")), "{target}");
            assert!(
                format!("{target}{}", String::from_utf8_lossy(body)).contains("token-of-the-pod")
            );
        }
    }

    let closed = format!("http://127.0.0.1:{}", ports::free());
    let cli = Cli::with_environment(azure(&closed, &[]));
    let error = cli.fails(&["backup", "list", "--from=az://b"]);
    assert!(error.contains("the AZURE_* variables have no credentials"), "{error}");
}

#[test]
fn uploads_to_s3_have_a_checksum_and_the_kms_key_and_explain_refusals() {
    let (mock, replicas) = (MockBucket::start(), Replicas::start(1));
    let run = |more: &[(&str, &str)]| {
        mock.state().objects.clear();
        let cli = Cli::with_environment([s3_environment(mock.port), environment(more)].concat());
        cli.run(&["backup", "run", "--to=s3://b", "--address", &replicas.pachd_address(0)])
    };
    let header = |name: &str| {
        let state = mock.state();
        state.requests.iter().rfind(|it| it.target.contains("?uploads"))?.headers.get(name).cloned()
    };
    assert_eq!(run(&[]).code, 0);
    assert!(mock.last_header("PUT", "x-amz-checksum-crc64nvme").is_some());
    assert_eq!(header("x-amz-server-side-encryption"), None);

    let without = ("AWS_REQUEST_CHECKSUM_CALCULATION", "WHEN_REQUIRED");
    assert_eq!(run(&[without, ("AWS_SSE_KMS_KEY_ID", "alias/backups")]).code, 0);
    assert_eq!(mock.last_header("PUT", "x-amz-checksum-crc64nvme"), None);
    assert_eq!(header("x-amz-server-side-encryption").unwrap(), "aws:kms");
    assert_eq!(header("x-amz-server-side-encryption-aws-kms-key-id").unwrap(), "alias/backups");

    mock.set_rule(|it| (it.method == "PUT").then(|| error(501, "NotImplemented")));
    assert!(run(&[]).err.contains("must support multipart uploads"));
}

#[test]
fn a_silent_server_is_reported_before_the_request_is_repeated() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let cli = Cli::with_environment(s3_environment(listener.local_addr().unwrap().port()));
    let error = cli.fails(&["backup", "list", "--from=s3://b"]);
    assert!(
        error.contains("did not respond for 20 seconds") && !error.contains("retries"),
        "{error}"
    );
}

#[test]
fn protected_backups_are_deleted_later_and_are_no_failure() {
    let mock = MockBucket::start();
    let refuse = |code| mock.set_rule(move |it| (it.method == "DELETE").then(|| error(403, code)));
    refuse("RetentionPolicyNotMet");
    let replicas = every_second("gs://immutable", google(&mock, &[("GOOGLE_BEARER_TOKEN", "t")]));
    wait_for_more_backups(&replicas, 4);
    assert_eq!(logged(&replicas, "expired backups cannot be deleted yet").len(), 1);
    assert_eq!([FAILURES, RETENTION_FAILURES].map(|it| replicas.metric(0, it)), [Some(0); 2]);

    // A hold on the oldest backup does not keep the others.
    let written = logged(&replicas, WRITTEN);
    let oldest = written[0].replace('-', "%2D").replace('.', "%2E");
    mock.set_rule(move |it| {
        it.target.ends_with(&oldest).then(|| error(403, "ObjectUnderActiveHold"))
    });
    replicas.wait_log_line(0, &[DELETED, &written[2]]);
    assert!(mock.state().objects.contains_key(&written[0]));

    refuse("AccessDenied");
    wait::until("failed deletions", || replicas.metric(0, RETENTION_FAILURES).filter(|it| *it > 1));
    assert_eq!(logged(&replicas, "cannot delete an expired backup").len(), 1);
    assert_eq!(replicas.metric(0, FAILURES), Some(0));
}

#[test]
fn a_damaged_backup_that_cannot_be_marked_is_replaced() {
    let mock = MockBucket::start();
    mock.set_rule(|it| it.target.contains("damaged").then(|| error(403, "AccessDenied")));
    let env = google(&mock, &[("GOOGLE_BEARER_TOKEN", "t")]);
    let cli = Cli::with_environment(env.clone());
    let mut replicas = Replicas::start_with(1, Setup { env, ..setup("0 0 29 2 *", "gs://b", &[]) });
    replicas.wait_log_line(0, &[WRITTEN]);
    mock.state().objects.values_mut().for_each(|content| content.truncate(20));
    replicas.restart(0);
    let written = wait::until("a replacement", || {
        Some(logged(&replicas, WRITTEN)).filter(|it| it.len() == 2)
    });
    let seconds = |at: usize| BackupName::parse(&written[at]).unwrap().seconds;
    assert!(seconds(1) > seconds(0));
    replicas.wait_log_line(0, &["is damaged", "cannot be marked"]);
    assert_eq!(replicas.metric(0, FAILURES), Some(0));
    cli.ok(&["backup", "verify", "--from=gs://b"]);

    mock.state().objects.values_mut().for_each(|content| content.truncate(20));
    replicas.restart(0);
    wait::until("failures", || replicas.metric(0, FAILURES).filter(|it| *it > 1));
    assert_eq!(list(&cli, "gs://b"), written, "a replacement is not replaced");
}
