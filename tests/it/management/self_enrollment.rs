//! An agent that enrolls its cluster, as in the pod of its chart.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::administrator::Administrator;
use crate::support::pachd_state::{PachdState, ROOT};
use crate::support::process::{Process, tail};
use crate::support::replicas::muster;
use crate::support::test_pachd::{Fault, TestPachd};
use crate::support::{ports, wait};

const CREATE_TOKEN: &str = "cluster enrollment-token create --cluster a --reusable --tier test";
const ROOT_TOKEN: &str = "the-root-token-of-the-cluster";

struct Pod {
    process: Option<Process>,
    folder: TempDir,
    port: u16,
    flags: String,
}

impl Pod {
    /// With an empty volume.
    fn start(admin: &Administrator, pachd: &TestPachd, token: &str) -> Pod {
        let port = ports::free();
        let flags = format!(
            "agent --listen 127.0.0.1:{port} --interval 500ms --record record.json --id a \
             --url https://a.example --cluster {} --enterprise-server {} \
             --enrollment-token-file token --root-token-file root",
            pachd.address,
            admin.replicas.pachd_address(0),
        );
        let mut pod = Pod { process: None, folder: tempfile::tempdir().unwrap(), port, flags };
        pod.write("root", &format!("\u{feff}{ROOT_TOKEN}\r\n"));
        pod.write("token", token);
        pod.restart();
        pod
    }

    fn restart(&mut self) {
        self.process = None;
        let mut command = muster();
        command
            .args(self.flags.split_whitespace())
            .current_dir(&self.folder)
            .env("HOME", self.folder.path());
        self.process = Some(Process::spawn("agent", &mut command, &self.folder.path().join("log")));
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.folder.path().join(file), text).unwrap();
    }

    fn wait_log(&self, text: &str) {
        wait::until(text, || tail(&self.folder.path().join("log"), 50).find(text));
    }

    async fn passes(&self, probe: &str) -> bool {
        let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", self.port)).unwrap();
        let request = HealthCheckRequest { service: probe.to_owned() };
        let response = HealthClient::new(endpoint.connect_lazy()).check(request).await;
        response.is_ok_and(|response| response.get_ref().status() == ServingStatus::Serving)
    }

    async fn wait_ready(&self) {
        wait::until_ok("the agent", async || {
            self.passes("ready").await.then_some(()).ok_or("unready")
        })
        .await;
    }
}

fn assert_enforces_a_lock(admin: &Administrator, pachd: &TestPachd, user: &str) {
    let token = pachd.sign_in(user, &[]);
    admin.lock(user);
    assert!(!pachd.is_valid(&token));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_enrolls_once_it_can_and_then_needs_no_token() {
    let admin = Administrator::start().await;
    let pachd = TestPachd::start(11).await;
    pachd.fail_next("auth_v2.API/SetConfiguration", Fault::Always);

    let mut pod = Pod::start(&admin, &pachd, "mistyped");
    pod.wait_log("enrollment token");
    pod.write("token", &admin.ok(CREATE_TOKEN));
    pod.wait_log("cannot set the login");
    assert!(pod.passes("").await && !pod.passes("ready").await);

    pachd.repair();
    pod.wait_ready().await;
    assert_eq!(pachd.state().tokens[ROOT_TOKEN], ROOT);
    assert_eq!(pachd.state().config.redirect_uri, "https://a.example/authorization-code/callback");
    assert_eq!(admin.json("cluster describe a")["tier"], "test");
    for file in fs::read_dir(pod.folder.path().join("record.enrollment")).unwrap() {
        assert!(!fs::read_to_string(file.unwrap().path()).unwrap().contains(ROOT_TOKEN));
    }

    pod.write("token", "revoked");
    pod.restart();
    pod.wait_ready().await;
    assert_enforces_a_lock(&admin, &pachd, "ann@x.example");
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_host_the_printed_command_enrolls_a_cluster_and_its_root_token_stays() {
    let admin = Administrator::start().await;
    let pachd = TestPachd::start(11).await;
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("files");
    let enroll = format!(
        "cluster enroll a --url https://a.example --tier test --pachd {} --out {}",
        pachd.address,
        out.display()
    );

    let written = admin.json(&enroll);
    let words = written["commands"][0].as_str().unwrap().split(' ').skip(1);
    let _agent = Process::spawn("agent", muster().args(words), &folder.path().join("log"));
    wait::until("the agent", || admin.ok("cluster list --managed=true -o name").find('a'));
    assert_enforces_a_lock(&admin, &pachd, "ann@x.example");

    admin.ok(&enroll);
    let file = out.join("root-token");
    assert_eq!(pachd.state().tokens[fs::read_to_string(&file).unwrap().trim()], ROOT);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o077, 0);
    let other = out.join("enrollment-token");
    admin.fails(
        &format!("{enroll} --root-token-file {}", other.display()),
        1,
        "another root token",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_with_the_wrong_root_token_names_the_flag_for_the_right_one() {
    let admin = Administrator::start().await;
    let pachd = TestPachd::start(11).await;
    let token = admin.ok(CREATE_TOKEN);
    Pod::start(&admin, &pachd, &token).wait_ready().await;

    let mut pod = Pod::start(&admin, &pachd, "mistyped");
    pod.write("root", "another-token");
    pod.write("token", &token);
    pod.restart();
    pod.wait_log("run muster cluster enroll again with --root-token-file");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_stays_enrolled_and_its_copy_does_not_take_over() {
    let admin = Administrator::with_flags(&["--heartbeat-grace=4s"]).await;
    let pachd = TestPachd::start(11).await;
    let token = admin.ok(CREATE_TOKEN);
    Pod::start(&admin, &pachd, &token).wait_ready().await;

    let pod = Pod::start(&admin, &pachd, &token);
    pod.wait_ready().await;
    let robots = pachd.state().tokens.values().filter(|it| *it == muster_agent::ROBOT).count();
    assert_eq!(robots, 1, "the token on the lost volume still administers the cluster");
    assert_eq!(admin.json("cluster enrollment-token list")["tokens"][0]["uses"], 2);
    let audit = admin.ok("audit list");
    let uses = audit
        .lines()
        .filter(|line| line.contains("enrollment-token:") && line.contains("cluster:a"));
    assert_eq!(uses.count(), 2, "{audit}");

    let copy = TestPachd::start(11).await;
    Pod::start(&admin, &copy, &token).wait_log("a copy needs its own ID");
    assert!(!copy.state().is_auth_active());

    pachd.state().deployment_id = "upgraded".to_owned();
    wait::until("the event", || admin.ok("cluster events").find("new deployment ID upgraded"));
    assert_enforces_a_lock(&admin, &pachd, "ann@x.example");

    let issuer = pachd.state().config.issuer.replace("127.0.0.1", "localhost");
    admin.cli.ok_with(&["idp", "set-config"], &format!("issuer: {issuer}"));
    pod.wait_log("now uses Muster's new issuer");
    assert_eq!(pachd.state().config.issuer, issuer);

    *pachd.state() = PachdState::new(11, "reinstalled");
    admin.wait_json("cluster describe a", "/management/locks_applied", false);
    pod.write("token", &admin.ok(CREATE_TOKEN));
    admin.wait_json("cluster describe a", "/management/locks_applied", true);
    assert_enforces_a_lock(&admin, &pachd, "bob@x.example");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_follows_new_addresses_without_a_token_and_reports_a_failure() {
    let admin = Administrator::start().await;
    let pachd = TestPachd::start(11).await;
    let mut pod = Pod::start(&admin, &pachd, &admin.ok(CREATE_TOKEN));
    pod.wait_ready().await;

    fs::remove_file(pod.folder.path().join("token")).unwrap();
    let server = admin.replicas.pachd_address(0);
    pod.flags = pod.flags.replace(&server, &server.replace("127.0.0.1", "localhost"));
    pod.flags = pod.flags.replace("https://a.example", "grpc://new.example:30650");
    pachd.fail_next("auth_v2.API/SetConfiguration", Fault::Always);
    pod.restart();
    wait::until("the condition", || {
        admin.ok("cluster describe a").find("cannot apply its settings")
    });

    pachd.repair();
    wait::until("the end of the failure", || {
        (!admin.ok("cluster describe a").contains("cannot apply its settings")).then_some(())
    });
    assert!(pachd.state().config.redirect_uri.starts_with("http://new.example:30657/"));
    assert!(format!("{:?}", pachd.state().registration).contains("localhost"));
    assert!(admin.ok("cluster describe a").contains("new.example"));
    assert!(admin.ok("audit list").contains("agent:a"));
    assert_enforces_a_lock(&admin, &pachd, "ann@x.example");
}

#[tokio::test(flavor = "multi_thread")]
async fn console_gets_its_client_and_doctor_names_a_cluster_without_a_token() {
    let admin = Administrator::start().await;
    let pachd = TestPachd::start(11).await;
    let mut pod = Pod::start(&admin, &pachd, &admin.ok(CREATE_TOKEN));
    pod.wait_ready().await;
    let advice = "no valid reusable enrollment token in 1 cluster: a";
    assert!(!admin.run("doctor").out.contains(advice));

    pod.write("console", "the-secret-of-console\n");
    pod.flags.push_str(" --console-secret-file console");
    pod.restart();
    admin.wait_json("cluster describe a", "/management/clients/1", "a-console");
    let console = admin.ok("idp get-client a-console");
    assert!(console.contains("the-secret-of-console"), "{console}");
    assert!(console.contains("https://a.example/oauth/callback/?inline=true"), "{console}");
    assert!(admin.ok("idp get-client a").contains("a-console"));

    let id = admin.json("cluster enrollment-token list")["tokens"][0]["id"].clone();
    admin.ok(&format!("cluster enrollment-token revoke {}", id.as_str().unwrap()));
    assert!(admin.run("doctor").out.contains(advice));
    pod.write("token", &admin.ok(CREATE_TOKEN));
    wait::until("the end of the advice", || {
        (!admin.run("doctor").out.contains(advice)).then_some(())
    });
}
