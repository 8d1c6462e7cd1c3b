//! Problems of a replica that clients would not notice by themselves.

use std::fs;

use time::{Duration, OffsetDateTime};

use crate::support::cli::Cli;
use crate::support::process::EXIT_REJECTED;
use crate::support::replicas::{Replicas, Setup};

#[test]
fn an_expired_api_certificate_is_named_by_the_check_and_the_client() {
    let mut replicas = Replicas::prepare(1, Setup { api_tls: true, ..Setup::default() });
    assert!(replicas.command(0).arg("--check-config").status().unwrap().success());
    let key = rcgen::KeyPair::generate().unwrap();
    let mut certificate = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    certificate.not_after = OffsetDateTime::now_utc() - Duration::days(1);
    let file = replicas.folder().join("tls/r0/api.crt");
    fs::write(&file, certificate.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(file.with_extension("key"), key.serialize_pem()).unwrap();

    let checked = replicas.command(0).arg("--check-config").output().unwrap();
    let errors = String::from_utf8_lossy(&checked.stderr);
    assert_eq!(checked.status.code(), Some(EXIT_REJECTED), "{errors}");
    assert!(errors.contains("api.crt (tls-cert) has expired"), "{errors}");

    replicas.launch(0);
    replicas.wait_ready();
    let address = format!("--address=grpcs://127.0.0.1:{}", replicas.replica(0).grpc);
    let ca = format!("--ca-cert={}", file.display());
    let output = Cli::new().run(&["replica", "list", &address, &ca]);
    assert!(output.err.contains("renew the server's certificate"), "{}", output.err);
}
