//! Each check of `muster doctor` has its finding, which ends with the printed remedy.

use std::fs;

use serde_json::Value;

use super::RunningAgent;
use super::administrator::{Administrator, enroll};
use crate::support::auth::root_cli;
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::provider::start_provider_with_flags;
use crate::support::replicas::{Replicas, Setup};
use crate::support::test_pachd::TestPachd;
use crate::support::webhook_server::WebhookServer;
use crate::support::{ports, wait};

impl Administrator {
    fn findings(&self, check: &str) -> Vec<Value> {
        let report = self.json("doctor");
        let check = report["checks"].as_array().unwrap().iter().find(|it| it["name"] == check);
        check.unwrap()["findings"].as_array().unwrap().clone()
    }

    fn wait_finding(&self, check: &str, text: &str) -> Value {
        wait::until(text, || {
            self.findings(check).into_iter().find(|it| it.to_string().contains(text))
        })
    }

    fn wait_passed(&self, check: &str) {
        wait::until(check, || self.findings(check).is_empty().then_some(()));
    }

    /// Runs the printed command with these values for its capitals, and the license as its input.
    fn apply_remedy(&self, check: &str, values: &[(&str, &str)], flags: &str) -> String {
        let finding = self.wait_finding(check, "muster ");
        let mut line = format!("{} {flags}", finding["command"].as_str().unwrap());
        for (placeholder, value) in values {
            line = line.replace(placeholder, value);
        }
        self.cli.ok_with(&line.split_whitespace().skip(1).collect::<Vec<_>>(), &code())
    }

    pub(super) fn relaunch(&mut self, at: usize, flags: &str) {
        if self.replicas.is_running(at) {
            self.replicas.kill(at);
        }
        let mut command = self.replicas.command_without_peers(at);
        self.replicas.launch_command(
            at,
            command.args(flags.split_whitespace()).current_dir(self.cli.home()),
        );
        self.replicas.wait_replica_ready(at);
    }
}

fn bare(size: usize) -> Administrator {
    let replicas = Replicas::prepare(
        size,
        Setup::with_flags(&["--promote-after=100ms", "--heartbeat-grace=2s"]),
    );
    Administrator { cli: Cli::connected(&replicas.pachd_address(0)), replicas }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_lead_from_a_bare_server_to_access_and_alerts() {
    let mut admin = bare(1);
    admin.write("key", &"k".repeat(32));
    admin.relaunch(0, "--data-key-file key --connector-check-interval 0s");
    admin.replicas.client(0).wait_newest_level().await;
    admin.fails("doctor", 7, "findings");
    admin.fails("doctor --ignore tsl", 7, "no check");
    admin.ok("status");

    for check in ["license", "auth", "administrators"] {
        admin.apply_remedy(check, &[("NAME", "platform")], "");
        admin.wait_passed(check);
    }
    admin.apply_remedy(
        "login",
        &[("URL", &format!("http://127.0.0.1:{}", admin.replicas.replica(0).identity))],
        "",
    );
    let search = "{baseDN: dc=example, username: uid, idAttr: uid, emailAttr: mail}";
    let host = format!("127.0.0.1:{}", ports::free());
    admin.write(
        "c",
        &format!("id: c\nname: c\ntype: ldap\nconfig: {{host: '{host}', userSearch: {search}}}"),
    );
    admin.apply_remedy("login", &[("FILE", "c")], "");
    admin.wait_passed("login");

    let pachd = TestPachd::start(11).await;
    assert!(
        admin.ok(&format!("{} --tier prod", enroll("a", &pachd))).contains("not the tier prod")
    );
    admin.apply_remedy("agents", &[], "");
    let _agent = RunningAgent::start(&admin.cli.home().join("muster-a/credentials.json"), &pachd);
    admin.wait_passed("agents");

    let receiver = WebhookServer::start(|_| Some(200));
    admin.ok(&format!("receiver create slack pager {} --min-severity critical", receiver.url));
    admin.wait_finding("losses", "1 cluster: a");
    let plan = admin.apply_remedy("tiers", &[], "--dry-run");
    assert!(plan.contains("pager gets the critical incidents"), "{plan}");
    admin.apply_remedy("tiers", &[], "--yes");
    admin.wait_passed("losses");
    admin.fails("cluster update a --tier test", 0, "pager gets no new critical incidents");
    admin.wait_finding("receivers", "No receiver");
    admin.apply_remedy("losses", &[("NAME", "all"), ("URL", &receiver.url)], "");
    admin.wait_json("doctor --ignore tls,voters,backups,watchdog", "/ready", true);
    assert!(admin.ok("doctor --ignore tls,voters,backups,of-a-later-release").contains("ADVICE"));
    assert_eq!(admin.json("doctor --ignore tls,voters,backups")["ready"], true);
    let strict = "doctor --ignore tls,voters,backups,matches --strict";
    admin.fails(strict, 7, "findings in 1 of");
    assert_eq!(admin.json(strict)["ready"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_lead_to_a_group_that_survives_failures() {
    let mut admin = bare(3);
    let flags =
        |zone: &str, to: &str| format!("--zone {zone} --backup-schedule @yearly --backup-to {to}");
    admin.relaunch(0, "");
    admin.wait_finding("backups", "--backup-to");
    admin.relaunch(0, &flags("a", &admin.replicas.data_folder(0).join("b").to_string_lossy()));
    admin.wait_finding("backups", "in the data folder");
    admin.wait_finding("backups", "more than a week");

    let flags = |zone| flags(zone, "backups").replace("@yearly", "@daily");
    admin.relaunch(0, &flags("a"));
    for at in [1, 2] {
        let token = admin.apply_remedy("voters", &[], "");
        admin.relaunch(
            at,
            &format!(
                "{} --join {} --join-token={token}",
                flags("a"),
                admin.replicas.pachd_address(0)
            ),
        );
    }
    admin.wait_passed("voters");
    admin.wait_finding("zones", "zone a");
    admin.replicas.kill(2);
    admin.wait_finding("problems", "r2 does not respond");
    admin.relaunch(2, &flags("b"));
    for check in ["zones", "backups", "problems"] {
        admin.wait_passed(check);
    }

    fs::remove_dir_all(admin.cli.home().join("backups")).unwrap();
    admin.wait_finding("problems", "muster backup run");
    wait::until("the incident", || admin.ok("incident list").find("No recent backup"));
    let refused = admin.cli.run(&["backup", "create"]);
    assert!(refused.err.contains("or write one elsewhere"), "{refused:?}");
    admin.ok("backup run --to backups");
    admin.wait_passed("backups");

    // The group may write a further backup at any time, so each attempt cuts off all of them.
    wait::until("the damage", || {
        for entry in fs::read_dir(admin.cli.home().join("backups")).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|it| it == "snap")
                && fs::metadata(&path).is_ok_and(|it| it.len() > 100)
            {
                fs::write(&path, &fs::read(&path).unwrap()[..100]).unwrap();
            }
        }
        admin
            .findings("problems")
            .into_iter()
            .find(|it| it.to_string().contains(".snap is damaged"))
    });
    admin.ok("backup run --to backups");
    admin.wait_passed("backups");
}

#[test]
fn a_certificate_ends_the_advice_on_tls() {
    let mut admin = bare(1);
    admin.relaunch(0, "");
    admin.wait_finding("tls", "--tls-cert and --tls-key");
    admin.ok("tls init --out tls --replica r0");
    admin.relaunch(0, "--tls-cert tls/r0/api.crt --tls-key tls/r0/api.key");
    admin.ok(&format!(
        "login localhost:{} --ca-cert tls/api-ca.crt",
        admin.replicas.replica(0).grpc
    ));
    admin.wait_passed("tls");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_moves_from_one_replica_to_a_balancer() {
    let replicas = start_provider_with_flags(3, &[]).await;
    replicas.client(0).wait_newest_level().await;
    let admin = Administrator { cli: root_cli(&replicas, 0), replicas };
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    admin.wait_finding("addresses", "1 cluster: a");

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let balancer = listener.local_addr().unwrap().to_string();
    let port = admin.replicas.replica(1).grpc;
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut replica = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut replica).await },
            );
        }
    });
    admin.apply_remedy(
        "addresses",
        &[("ID", "a"), ("PACHD", &pachd.address), ("BALANCER", &balancer)],
        "--yes",
    );
    admin.wait_passed("addresses");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_license_fails_its_check_and_is_one_problem() {
    let mut admin = bare(1);
    admin.relaunch(0, "");
    let client = admin.replicas.client(0);
    client.wait_newest_level().await;
    admin.apply_remedy("license", &[], "");
    client.activate_until(&code(), Some(1000)).await.unwrap();

    assert_eq!(admin.wait_finding("license", "has expired")["severity"], "critical");
    admin.wait_finding("problems", "Activate a new license");
    assert_eq!(admin.findings("problems").len(), 1);

    admin.apply_remedy("license", &[], "");
    admin.wait_passed("license");
    admin.wait_passed("problems");
}

#[tokio::test(flavor = "multi_thread")]
async fn emergency_access_is_visible() {
    let admin = Administrator::with_flags(&["--notify-root-token"]).await;
    admin.ok("auth whoami --enterprise");
    admin.wait_json("incident list", "/incidents/0/title", "The root token was used or replaced");
    wait::until("the audit record", || admin.ok("audit list").find("sign-in with the root token"));
    assert_eq!(admin.json("incident list")["incidents"].as_array().unwrap().len(), 1);
    admin.ok("replica list");

    admin.ok("auth set enterprise clusterAdmin user:ann@x.example");
    admin.run("user lock ann@x.example");
    assert!(admin.run("doctor").out.contains("All known administrators are locked"));
}
