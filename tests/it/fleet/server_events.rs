//! Events that a single replica reports: backups, certificates and the audit file.

use std::fs;

use muster_proto::v1::EventsRequest;
use muster_proto::v1::fleet_client::FleetClient;
use rcgen::{CertificateParams, KeyPair};
use time::{Duration, OffsetDateTime};
use tonic::Status;

use crate::support::authority::code;
use crate::support::client::Client;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// Waits for events of a type, and returns their severities and messages.
async fn events(client: &Client, kind: &str) -> Vec<String> {
    wait::until_ok(kind, || async {
        let request = EventsRequest { types: vec![kind.to_owned()], ..EventsRequest::default() };
        let mut stream = FleetClient::new(client.channel.clone()).events(request).await?;
        let events = stream.get_mut().message().await?.unwrap_or_default().events;
        let texts: Vec<_> =
            events.iter().map(|it| format!("{}: {}", it.severity, it.message)).collect();
        if texts.is_empty() { Err(Status::not_found("none yet")) } else { Ok(texts) }
    })
    .await
}

#[tokio::test]
async fn problems_of_backups_certificates_and_the_audit_file_are_events() {
    let folder = tempfile::tempdir().unwrap();
    let backups = folder.path().join("backups");
    fs::write(&backups, "not a folder").unwrap();
    let to = format!("--backup-to={}", backups.display());
    let flags = ["--backup-schedule=0 0 29 2 *", &to, "--audit-file=/dev/full"];
    let mut replicas = Replicas::prepare(1, Setup { peer_tls: true, ..Setup::with_flags(&flags) });
    let file = replicas.folder().join("tls/r0/peer.crt");
    let renewed = fs::read(&file).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut certificate = CertificateParams::default();
    certificate.not_after = OffsetDateTime::now_utc() + Duration::days(5);
    let date = muster_text::format_time(certificate.not_after.unix_timestamp(), 0).unwrap();
    fs::write(&file, certificate.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(file.with_extension("key"), key.serialize_pem()).unwrap();
    replicas.launch(0);
    replicas.wait_ready();
    // Without its key, the new certificate is not used.
    fs::write(&file, renewed).unwrap();
    let client = replicas.client(0);
    client.activate(&code()).await.unwrap();

    assert_eq!(
        events(&client, "AuditSinkFailed").await,
        ["critical: replica r0 cannot write its audit file"]
    );
    // One event for all retries.
    let failures = "muster_backup_failures_total{operation=\"backup\"}";
    wait::until("two retries", || replicas.metric(0, failures).filter(|count| *count >= 3));
    assert_eq!(
        events(&client, "BackupFailed").await,
        ["warning: replica r0 cannot write a backup: Not a directory"]
    );
    fs::remove_file(&backups).unwrap();
    fs::create_dir(&backups).unwrap();
    let written = events(&client, "BackupSucceeded").await;
    let name = fs::read_dir(&backups).unwrap().next().unwrap().unwrap().file_name();
    assert_eq!(written, [format!(": replica r0 wrote the backup {}", name.display())]);
    assert!(client.status().await.unwrap().expiries[0].seconds_left < 6 * 86_400);
    assert_eq!(
        events(&client, "CertificateExpiring").await,
        [format!("warning: the peer certificate of replica r0 expires soon, at {date}: renew it")]
    );
}
