//! Problems of a replica that clients would not notice by themselves.

use std::fs;
use std::process::Command;

use time::{Duration, OffsetDateTime};

use crate::support::cli::Cli;
use crate::support::operator::Operator;
use crate::support::process::{EXIT_REJECTED, Process};
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::{http, ports, wait};

#[tokio::test]
async fn a_replica_whose_copy_was_started_is_not_ready_and_no_reserve() {
    let mut replicas = Replicas::start(3);
    let at = replicas.follower().await;
    replicas.wait_same_index().await;
    let copy = replicas.folder().join("copy");
    replicas.process(at).signal("-STOP");
    let copied = Command::new("cp").arg("-a").arg(replicas.data_folder(at)).arg(&copy).status();
    replicas.process(at).signal("-CONT");
    assert!(copied.unwrap().success());
    let mut command = muster();
    command.args(["serve", "--name", &replicas.replica(at).name, "--data"]).arg(&copy);
    for listener in ["grpc", "ops", "peer", "identity", "login"] {
        command.arg(format!("--{listener}-listen=127.0.0.1:{}", ports::free()));
    }
    let mut process = Process::spawn("copy", &mut command, &replicas.folder().join("log-copy"));

    wait::until("the original to report the copy", || {
        let response = http::get(replicas.replica(at).ops, "/readyz")?;
        (response.status == 503 && response.body.contains("superseded")).then_some(())
    });
    process.kill();
    assert_eq!(replicas.metric(at, "muster_replica_problem{problem=\"superseded\"}"), Some(1));
    let operator = Operator::new(&replicas);
    wait::until(&format!("a degraded group without reserve: {}", operator.list()), || {
        let list = operator.list();
        (list["health"] == "degraded" && list["can_lose"] == 0).then_some(())
    });
}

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
