//! A backup is restored beside a production that still runs, without `--drill`.

use std::fs;

use serde_json::Value;

use crate::support::backups::activate_and_wait_for_backups;
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;
use crate::support::webhook_server::{ReceivedRequest, WebhookServer};

/// Groups of one replica that share their backups and receivers.
struct Site {
    cli: Cli,
    receiver: WebhookServer,
}

impl Site {
    fn backups(&self) -> String {
        self.cli.home().join("backups").display().to_string()
    }

    fn start(&self, flags: &[&str]) -> Replicas {
        let to = format!("--backup-to={}", self.backups());
        let key = self.cli.home().join("data-key");
        fs::write(&key, "k".repeat(64)).unwrap();
        let key = format!("--data-key-file={}", key.display());
        let common = ["--backup-schedule=0 0 29 2 *", "--heartbeat-grace=1s", &to, &key];
        Replicas::start_with(1, Setup::with_flags(&[&common, flags].concat()))
    }

    fn ok(&self, group: &Replicas, line: &str) -> String {
        let address = group.pachd_address(0);
        self.cli.ok(&line.split(' ').chain(["--address", &address]).collect::<Vec<_>>())
    }

    fn received(&self, path: &str) -> Vec<Value> {
        let requests = self.receiver.requests(Some(200));
        requests.iter().filter(|it| it.path.contains(path)).map(ReceivedRequest::json).collect()
    }

    fn wait_received(&self, path: &str, text: &str) -> Value {
        wait::until(text, || {
            self.received(path).into_iter().find(|it| it.to_string().contains(text))
        })
    }

    /// The findings of `doctor` about other groups.
    fn other_groups(&self, group: &Replicas) -> Vec<Value> {
        let ran = self.cli.run(&["doctor", "-o", "json", "--address", &group.pachd_address(0)]);
        let doctor: Value = serde_json::from_str(&ran.out).unwrap();
        let checks = doctor["checks"].as_array().unwrap();
        let check = checks.iter().find(|check| check["name"] == "backup_groups").unwrap();
        check["findings"].as_array().unwrap().clone()
    }
}

/// Production has the cluster `payroll` with the returned secret, and a backup with an open incident.
async fn start_production() -> (Site, Replicas, String) {
    let site = Site { cli: Cli::new(), receiver: WebhookServer::start(|_| Some(200)) };
    let production = site.start(&[]);
    activate_and_wait_for_backups(&production, 0).await;

    let url = site.receiver.url.trim_end_matches('/');
    fs::write(site.cli.home().join("key"), "0123456789abcdef0123456789abcdef").unwrap();
    for receiver in [
        format!("watchdog alive {url}/watchdog --every 10s"),
        format!("pagerduty pager {url}/pager --routing-key-file key --min-severity warning"),
        format!("alertmanager alerts {url}/alerts"),
        format!("slack chat {url}/chat"),
        format!("webhook hook {url}/hook"),
    ] {
        site.ok(&production, &format!("receiver create {receiver} --yes"));
    }

    let client = production.client(0);
    let secret = client.add("payroll", "grpc://a:30650").await.unwrap();
    site.ok(&production, "cluster update payroll --tier production --interval 1s --yes");
    client.heartbeat("payroll", &secret, "2.11.6").await.unwrap();
    site.wait_received("/pager", "payroll");
    site.ok(&production, "backup create");
    (site, production, secret)
}

#[tokio::test]
async fn a_copy_leaves_watchdog_and_alerts_alone_until_a_cluster_reaches_it() {
    let (site, mut production, secret) = start_production().await;
    production.kill(0);
    let pings = site.received("/watchdog").len();
    let copy = site.start(&["--restore=latest"]);

    // A tester ends the incident, which lasts at the original.
    site.ok(&copy, "silence create payroll --permanent --yes");
    for path in ["/pager", "/chat", "/hook"] {
        site.wait_received(path, "[unconfirmed restore]");
    }
    site.wait_received("/hook", r#""title":"[unconfirmed restore] "#);
    let alerts = site.wait_received("/alerts", "MusterRestoreQuarantine");
    assert_eq!(alerts[0]["labels"]["restore"], "unconfirmed");
    let resolutions = || {
        let mut events = site.received("/pager");
        events.retain(|event| event["event_action"] == "resolve");
        events.len()
    };
    assert_eq!((resolutions(), site.received("/watchdog").len()), (0, pings));

    copy.client(0).heartbeat("payroll", &secret, "2.11.6").await.unwrap();
    wait::until("a sign of life", || (site.received("/watchdog").len() > pings).then_some(()));
    site.wait_received("/pager", "quorum-");
    wait::until("the end of the earlier incident", || (resolutions() > 1).then_some(()));
}

#[tokio::test]
async fn production_reports_a_copy_and_is_restored_from_its_own_backups() {
    let (site, mut production, _) = start_production().await;
    assert_eq!(site.other_groups(&production), [""; 0]);
    let written = production.metric(0, "muster_backups_total");

    let mut copy = site.start(&["--restore=latest"]);
    copy.client(0).add("of-the-copy", "grpc://b:30650").await.unwrap();
    wait::until("production's answer to the copy", || {
        (production.metric(0, "muster_backups_total") > written).then_some(())
    });
    let last = site.ok(&copy, "backup create");
    copy.kill(0);
    let finding = site.other_groups(&production).remove(0);
    assert!(finding["text"].as_str().unwrap().contains(last.trim()), "{finding}");

    let tested = site.cli.ok(&["backup", "test", "--from=backups", "--data-key-file=data-key"]);
    assert!(!tested.contains(last.trim()), "{tested}");
    production.kill(0);
    let restored = site.start(&["--restore=latest"]);
    assert_eq!(restored.client(0).cluster_ids().await.unwrap(), ["payroll"]);

    // This restore is real, and keeps its changes although nobody confirms it.
    restored.client(0).add("later", "grpc://c:30650").await.unwrap();
    site.ok(&restored, "backup create");
    assert_eq!(site.other_groups(&restored), [""; 0]);
    drop(restored);
    let again = site.start(&["--restore=latest"]);
    assert_eq!(again.client(0).cluster_ids().await.unwrap(), ["later", "payroll"]);
}

#[tokio::test]
async fn an_abandoned_restore_of_an_older_backup_does_not_become_the_latest() {
    let (site, mut production, _) = start_production().await;
    let older = site.ok(&production, "backup create");
    production.client(0).add("later", "grpc://c:30650").await.unwrap();
    site.ok(&production, "backup create");
    production.kill(0);

    let abandoned = site.start(&[&format!("--restore={}", older.trim())]);
    site.wait_received("/alerts", "MusterRestoreQuarantine");
    drop(abandoned);

    let restored = site.start(&["--restore=latest"]);
    assert_eq!(restored.client(0).cluster_ids().await.unwrap(), ["later", "payroll"]);
    let written = restored.metric(0, "muster_backups_total");
    site.ok(&restored, "restore confirm --yes");
    wait::until("the first backup", || {
        (restored.metric(0, "muster_backups_total") > written).then_some(())
    });
}
