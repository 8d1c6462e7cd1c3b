//! Which events in a group with three regions notify the on-call engineer. The guide on regions has the
//! same table.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// Longer than the leader needs to report an unreachable replica.
const REBOOT: Duration = Duration::from_secs(14);

const CUT_OFF: &str =
    "critical MusterQuorumLost: Replica r2 is cut off, or the other replicas are down";
const QUORUM_LOST: &str = "critical MusterQuorumLost: Muster has lost the majority";
const RESTORED: &str = "critical MusterRestoreQuarantine";

const REGION_LOST: &str = "warning MusterRegionDisconnected: The replicas in region ap";

type Event = (&'static str, fn(&mut Site), Vec<&'static str>);

fn events() -> [Event; 7] {
    [
        ("reboot", Site::reboot, vec![]),
        ("rolling restart", Site::restart_all, vec![]),
        ("leadership transfer", Site::transfer_leadership, vec![]),
        ("certificate renewal", Site::renew_certificates, vec![]),
        ("lost region", Site::lose_region, vec![REGION_LOST]),
        ("partition, seen from the isolated region", Site::silence_the_others, vec![CUT_OFF]),
        ("lost quorum and restore", Site::lose_quorum_and_restore, vec![QUORUM_LOST, RESTORED]),
    ]
}

struct Site {
    replicas: Replicas,
    pager: WebhookServer,
    cli: Cli,
}

impl Site {
    fn start() -> Site {
        let flags = [
            "--heartbeat-grace=8s",
            // Without a delay, a replica may exit before it has sent the notice of its shutdown.
            "--drain-delay=2s",
            "--data-key-file=key",
            "--backup-to=backups",
            "--backup-schedule=0 3 * * *",
        ];
        let replicas = Replicas::prepare(3, Setup { peer_tls: true, ..Setup::with_flags(&flags) });
        std::fs::write(replicas.folder().join("key"), "k".repeat(32)).unwrap();
        std::fs::create_dir(replicas.folder().join("backups")).unwrap();
        let cli = Cli::connected(&replicas.pachd_address(0));
        let mut site = Site { replicas, pager: WebhookServer::start(|_| Some(202)), cli };
        site.launch_all(&[]);

        let (url, key) = (&site.pager.url, site.path("key"));
        site.run(&format!(
            "receiver create pagerduty pager {url} --routing-key-file {key} --min-severity warning"
        ));
        site.run("status --wait");
        site
    }

    fn path(&self, name: &str) -> String {
        self.replicas.folder().join(name).display().to_string()
    }

    fn run(&self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        wait::until(line, || (self.cli.run(&words).code == 0).then_some(()));
    }

    fn launch(&mut self, at: usize, flags: &[&str]) {
        let mut command = self.replicas.command(at);
        command.current_dir(self.replicas.folder()).args(["--region", REGIONS[at]]).args(flags);
        self.replicas.launch_command(at, &mut command);
    }

    fn launch_all(&mut self, flags: &[&str]) {
        (0..3).for_each(|at| self.launch(at, flags));
        self.replicas.wait_ready();
    }

    /// All pages so far, and those that are still open.
    fn pages(&self) -> (Vec<String>, BTreeMap<String, String>) {
        let (mut all, mut open) = (Vec::new(), BTreeMap::new());
        for request in self.pager.requests(Some(202)).iter().filter(|it| !it.text.is_empty()) {
            let message = request.json();
            let text = |name: &str| message["payload"][name].as_str().unwrap();
            let key = message["dedup_key"].to_string();
            if message["event_action"] == "resolve" {
                open.remove(&key);
            } else {
                let page = format!("{} {}: {}", text("severity"), text("class"), text("summary"));
                open.insert(key, page.clone());
                all.push(page);
            }
        }
        (all, open)
    }

    fn wait_for(&self, page: &str) {
        wait::until(page, || self.pages().1.into_values().find(|open| open.starts_with(page)));
    }

    #[expect(clippy::disallowed_methods, reason = "nothing must happen during this time")]
    fn reboot(&mut self) {
        self.replicas.terminate(2);
        sleep(REBOOT);
        self.launch(2, &[]);
    }

    fn restart_all(&mut self) {
        for at in 0..3 {
            self.replicas.terminate(at);
            self.launch(at, &[]);
            self.replicas.wait_ready();
        }
    }

    fn transfer_leadership(&mut self) {
        self.run("replica transfer-leader --to r1");
        self.run("replica transfer-leader --to r0");
    }

    fn renew_certificates(&mut self) {
        self.run(&format!("tls renew {}", self.path("tls")));
        (0..3).for_each(|at| self.replicas.process(at).signal("-HUP"));
    }

    fn lose_region(&mut self) {
        self.replicas.kill(2);
        self.wait_for(REGION_LOST);
        self.launch(2, &[]);
    }

    /// Frozen processes are as silent as a broken link.
    fn silence_the_others(&mut self) {
        (0..2).for_each(|at| self.replicas.process(at).signal("-STOP"));
        self.wait_for(CUT_OFF);
        let status = Cli::connected(&self.replicas.pachd_address(2)).run(&["status"]);
        assert!(status.out.contains("may still be serving"), "{status:?}");
        (0..2).for_each(|at| self.replicas.process(at).signal("-CONT"));
    }

    fn lose_quorum_and_restore(&mut self) {
        self.run("backup create");
        let mut files =
            std::fs::read_dir(self.path("backups")).unwrap().map(|file| file.unwrap().path());
        let backup = files.find(|file| file.to_str().unwrap().contains("-manual-")).unwrap();

        self.replicas.kill(1);
        self.replicas.kill(2);
        self.wait_for(QUORUM_LOST);

        self.replicas.kill(0);
        (0..3).for_each(|at| std::fs::remove_dir_all(self.replicas.data_folder(at)).unwrap());
        self.launch_all(&["--restore", backup.file_name().unwrap().to_str().unwrap()]);
        self.wait_for(RESTORED);
        self.run("restore confirm --yes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_real_failures_notify_and_each_notification_is_resolved() {
    let mut site = Site::start();
    for (name, play, expected) in events() {
        let earlier = site.pages().0.len();
        play(&mut site);
        site.replicas.wait_ready();
        wait::until(&format!("the resolutions after: {name}"), || {
            site.pages().1.is_empty().then_some(())
        });

        let pages = site.pages().0.split_off(earlier);
        let are_expected = pages.iter().zip(&expected).all(|(page, start)| page.starts_with(start));
        assert!(are_expected && pages.len() == expected.len(), "{name}: {pages:#?}");
    }
}
