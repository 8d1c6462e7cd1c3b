//! The agent's probes, from an error of pachd to the incident and the availability history.

use std::fs;

use serde_json::json;

use super::administrator::{Administrator, enroll};
use crate::support::process::Process;
use crate::support::replicas::muster;
use crate::support::test_pachd::{Fault, TestPachd};
use crate::support::{ports, wait};

const WRITE: &str = "pfs_v2.API/CreateFileSet";
const LOGIN: &str = "auth_v2.API/GetOIDCLogin";
const READ_ONLY: &str = "ERROR: cannot execute INSERT in a read-only transaction (SQLSTATE 25006)";
const ETCD_FULL: &str = "could not create OIDC login session: database space exceeded";

fn wait_incident(admin: &Administrator, text: &str) -> String {
    wait::until(text, || {
        let list = admin.json("incident list --cluster a");
        list["incidents"].as_array()?.iter().map(ToString::to_string).find(|it| it.contains(text))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_and_a_silent_agent_have_their_own_incident_and_history() {
    let admin = Administrator::with_flags(&["--heartbeat-grace=3s"]).await;
    let (pachd, mut agent) = admin.manage("a", 11, "").await;
    admin.wait_json("cluster describe a", "/probes/0/result", "ok");

    pachd.fail_next(WRITE, Fault::Error(READ_ONLY));
    let cause = format!("users cannot write files (database): {READ_ONLY}");
    assert!(wait_incident(&admin, &cause).contains("A cluster is down"));
    assert!(admin.ok("cluster list").contains("down: database for "));
    pachd.fail_next(LOGIN, Fault::Error(ETCD_FULL));
    admin.wait_json(
        "cluster describe a",
        "/probes/0/detail",
        format!("users cannot sign in (etcd): {ETCD_FULL}"),
    );
    pachd.repair();
    admin.wait_json("cluster describe a", "/state", "HEALTHY");

    agent.kill();
    assert!(
        wait_incident(&admin, "locks and policies do not arrive").contains("An agent is silent")
    );
    assert_eq!(admin.json("cluster describe a")["probes"][1]["result"], "not checked");

    let report = admin.ok("cluster report a --managed");
    assert!(report.contains(&cause) && report.contains("the agent sent no heartbeats"), "{report}");
    assert_eq!(admin.json("cluster report a --managed=false")["clusters"], json!([]));
    assert_eq!(admin.json("cluster report a --month 2020-02")["until"], "2020-03-01T00:00:00Z");
    admin.fails("cluster report a b", 1, "no cluster is registered as \"b\"");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_is_an_outage_and_disabled_probes_send_nothing() {
    let admin = Administrator::start().await;
    let pachd = TestPachd::start(11).await;
    admin.ok(&enroll("a", &pachd));

    let folder = admin.cli.home().join("muster-a");
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(2020, 1, 31);
    fs::write(folder.join("tls.crt"), parameters.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(folder.join("tls.key"), key.serialize_pem()).unwrap();

    // The agent's own listener stands in for the proxy of the cluster.
    let address = format!("127.0.0.1:{}", ports::free());
    let mut command = muster();
    command.current_dir(&folder).args(["agent", "--interval=500ms", "--listen", &address]);
    command.args(["--credentials=credentials.json", "--cluster", &pachd.address]);
    command.args(["--tls-cert=tls.crt", "--tls-key=tls.key", "--disable-probe=login,storage"]);
    command.arg(format!("--url=https://{address}"));
    pachd.calls();
    let _agent = Process::spawn("agent", &mut command, &folder.join("log"));

    admin.wait_json("cluster describe a", "/probes/2/result", "failed");
    let cluster = admin.json("cluster describe a");
    assert!(cluster["agent_problem"].to_string().contains("expired at 2020-01-31"), "{cluster}");
    assert_eq!(cluster["probes"][0]["detail"], "it is turned off");
    let calls = pachd.calls().concat();
    assert!(!calls.contains(WRITE) && !calls.contains(LOGIN), "{calls}");
}
