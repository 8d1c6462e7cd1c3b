//! The kinds and settings of receivers. All receivers are servers of the tests on the loopback.

mod agent_labels;
mod errors;
mod mass_loss;
mod pagerduty;
mod pause;
mod rejections;
mod service;
mod slack;
mod teams;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use self::pagerduty::{ROUTING_KEY, Status};
use self::service::{Api, Service};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;
use crate::support::webhook_server::{ReceivedRequest, WebhookServer};

/// A licensed replica that notices silent clusters after seconds, and its operator.
struct Group {
    replicas: Replicas,
    cli: Cli,
}

impl Group {
    async fn start() -> Group {
        let replicas = Replicas::prepare(1, Setup::with_flags(&["--heartbeat-grace", "1s"]));
        let mut group = Group { replicas, cli: Cli::new() };
        group.launch(&["a"]);
        let client = group.replicas.client(0);
        client.activate(&code()).await.unwrap();
        wait::until_ok("the newest feature level", || async {
            let level = client.status().await.map_err(|error| error.to_string())?.feature_level;
            if level == crate::support::replicas::level_of_new_groups() {
                Ok(())
            } else {
                Err(format!("level {level}"))
            }
        })
        .await;
        group
    }

    /// With the current data key, and optionally a previous one.
    fn launch(&mut self, keys: &[&str]) {
        let mut command = self.replicas.command(0);
        for (flag, key) in ["--data-key-file", "--previous-data-key-file"].into_iter().zip(keys) {
            command.arg(flag).arg(self.file(key, &key.repeat(32)));
        }
        self.replicas.launch_command(0, &mut command);
        self.replicas.wait_ready();
    }

    /// Writes a file and returns its path.
    fn file(&self, name: &str, text: &str) -> String {
        let path = self.cli.home().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn ok(&self, line: &str) -> String {
        let line = format!("{line} --address {}", self.replicas.pachd_address(0));
        self.cli.ok(&line.split_whitespace().collect::<Vec<_>>())
    }

    fn fails(&self, line: &str) -> String {
        let line = format!("{line} --address {}", self.replicas.pachd_address(0));
        self.cli.fails(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Adds a receiver with a new server.
    fn add(&self, kind: &str, name: &str, flags: &str) -> WebhookServer {
        let server = WebhookServer::start(|_| Some(200));
        self.ok(&format!("receiver create {kind} {name} {} {flags}", server.url));
        server
    }

    /// Adds a receiver with a new server that enforces the rules of a service.
    fn serve(&self, api: Api, name: &str, flags: &str) -> Service {
        let service = Service::start(api);
        self.connect(api, &service, name, flags);
        service
    }

    fn connect(&self, Api { kind, .. }: Api, service: &Service, name: &str, flags: &str) {
        let key = self.file("routing-key", &format!("{ROUTING_KEY}\n"));
        let key =
            if kind == "pagerduty" { format!("--routing-key-file {key}") } else { String::new() };
        self.ok(&format!("receiver create {kind} {name} {} {key} {flags}", service.url));
    }

    fn listed(&self, name: &str) -> Value {
        let list: Value = serde_json::from_str(&self.ok("receiver list -o json")).unwrap();
        list["receivers"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap().clone()
    }

    /// Sends a sample and returns its request.
    fn sample(&self, name: &str, server: &WebhookServer) -> ReceivedRequest {
        self.ok(&format!("receiver test {name}"));
        server.requests(Some(200)).pop().unwrap()
    }

    /// Registers a cluster of production that sends one heartbeat and no further one. Returns its
    /// secret.
    async fn lose(&self, id: &str, team: &str) -> String {
        let client = self.replicas.client(0);
        let secret = client.add(id, "grpc://cluster").await.unwrap();
        self.ok(&format!("cluster label {id} team={team}"));
        // Before the short interval, with which a late first heartbeat would be an incident.
        client.heartbeat(id, &secret, "2.11.6").await.unwrap();
        self.ok(&format!("cluster update {id} --tier production --interval 1s"));
        secret
    }
}

fn wait_for(service: &Service, text: &str, count: usize) {
    wait::until(text, || (service.containing(text).len() >= count).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_a_loss_and_its_end_reach_slack_teams_and_pagerduty() {
    let group = Group::start().await;
    let services = [slack::API, teams::API, pagerduty::API].map(|api| {
        let service = group.serve(api, api.kind, "--min-severity critical");
        group.ok(&format!("receiver test {}", api.kind));
        service
    });
    let [slack, teams, pager] = &services;

    let secret = group.lose("payroll", "data").await;
    for service in &services {
        wait_for(service, "payroll", 1);
    }
    for text in [slack::shown(&slack.accepted()[1]), teams::shown(&teams.accepted()[1])] {
        for part in ["cluster payroll is unknown", "team=data", "grpc://cluster", "Next step"] {
            assert!(text.contains(part), "{text}");
        }
    }
    let statuses = || pagerduty::alerts(&pager.accepted()).into_iter().map(|it| it.status);
    assert_eq!(statuses().collect::<Vec<_>>(), [Status::Resolved, Status::Triggered]);
    assert_eq!(pager.containing("payroll")[0]["payload"]["severity"], "critical");

    group.ok("cluster update payroll --interval 1h");
    group.replicas.client(0).heartbeat("payroll", &secret, "2.11.6").await.unwrap();
    wait_for(slack, "[resolved]", 1);
    wait_for(teams, "[resolved]", 1);
    wait::until("the end of the page", || statuses().eq([Status::Resolved; 2]).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selector_routes_and_reminders_and_signs_of_life_repeat() {
    let group = Group::start().await;
    let data = group.serve(slack::API, "data", "-l team=data --min-severity critical --remind 1s");
    let web = group.serve(teams::API, "web", "--selector team=web --remind 0");
    let watchdog = group.add("watchdog", "alive", "--every 1s");
    let listed = group.listed("data");
    assert_eq!([&listed["selector"], &listed["repeat_seconds"]], [&json!("team=data"), &json!(1)]);

    group.lose("payroll", "data").await;
    group.lose("storefront", "web").await;
    // The loss, and two reminders.
    wait_for(&data, "payroll", 3);
    wait_for(&web, "storefront", 1);
    wait::until("signs of life", || (watchdog.requests(Some(200)).len() >= 2).then_some(()));
    assert!(data.containing("storefront").is_empty() && web.containing("payroll").is_empty());
    assert!(watchdog.requests(Some(200)).iter().all(|it| !it.text.contains("payroll")));
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_arrive_are_kept_and_are_never_shown() {
    let mut group = Group::start().await;
    let password = group.file("password", "\u{feff}hush word\r\n");
    let headers = group.file("headers", "\u{feff}X-Api-Key: hush:1\r\n\r\nX-Tenant: a\r\n");
    let flags = format!("--username ops --password-file {password} --header-file {headers}");
    let server = group.add("alertmanager", "am", &flags);
    let replace = format!("receiver create alertmanager am {} --replace", server.url);
    group.ok(&replace);
    let sent = group.sample("am", &server).headers;
    assert_eq!(sent["authorization"], format!("Basic {}", BASE64_STANDARD.encode("ops:hush word")));
    assert_eq!([&sent["x-api-key"], &sent["x-tenant"]], ["hush:1", "a"]);

    group.ok(&format!("{replace} --bearer-token-file {}", group.file("token", "hush-token\n")));
    assert_eq!(group.listed("am")["credentials"], json!(["token", "headers"]));
    let snapshot = group.cli.home().join("snapshot");
    group.ok(&format!("snapshot save {}", snapshot.display()));
    for text in [
        String::from_utf8_lossy(&std::fs::read(snapshot).unwrap()).into_owned(),
        group.ok("receiver list"),
        group.ok("receiver list -o json"),
        group.replicas.log_text(0),
    ] {
        assert!(!text.contains("hush"), "{text}");
    }

    group.replicas.terminate(0);
    group.launch(&["b", "a"]);
    assert!(
        group.ok("data-key reencrypt -o json").contains("credentials of notification receiver")
    );
    group.replicas.terminate(0);
    group.launch(&["b"]);
    let sent = group.sample("am", &server).headers;
    assert_eq!([&sent["authorization"], &sent["x-api-key"]], ["Bearer hush-token", "hush:1"]);

    group.ok(&format!("{replace} --reset-credentials"));
    let sent = group.sample("am", &server).headers;
    assert!(!sent.contains_key("authorization") && !sent.contains_key("x-api-key"), "{sent:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_settings_are_explained() {
    let group = Group::start().await;
    let server = WebhookServer::start(|_| Some(200));
    let (url, smtp) = (&server.url, server.url.replace("http", "smtp"));
    let (empty, word) = (group.file("empty", "\r\n"), group.file("word", "hush\n"));
    for (kind, rest, problem) in [
        ("pagerduty", url.clone(), "--routing-key-file"),
        ("slack", format!("{url} --routing-key-file {word}"), "only a PagerDuty receiver"),
        ("slack", format!("{url} --bearer-token-file {empty}"), "the file is empty"),
        ("slack", format!("{url} --header-file {word}"), "header 1: it must be like Name: value"),
        ("slack", format!("{url} --remind 10ms"), "1s to 30d"),
        ("slack", format!("{url} --every 1m"), "only for a watchdog"),
        ("slack", format!("{url} --selector a=("), "selector"),
        ("slack", smtp.clone(), "https://"),
        ("alertmanager", format!("{url} --remind 1h"), "no reminders"),
        ("watchdog", format!("{url} --every 0"), "1s to 30d"),
        ("watchdog", format!("{url} --region eu"), "receives no incidents"),
        ("email", format!("{url} --from m@x.example --to a@x.example"), "smtp"),
        ("email", format!("{smtp} --from m@x.example --to a"), "ops@example.com"),
        (
            "email",
            format!("{smtp} --from m@x.example --to a@x --to b@corp-.example"),
            "recipient 2",
        ),
        ("email", format!("{smtp} --from m@-x.example --to a@x.example"), "invalid from"),
    ] {
        let line = format!("receiver create {kind} ops {rest}");
        let printed = group.fails(&line);
        assert!(printed.contains(problem) && !printed.contains("hush"), "{line}: {printed}");
    }

    group.ok(&format!("receiver create email mail {smtp} --from m@x.example --to a@x --to b@x"));
    let listed = group.listed("mail");
    assert_eq!([&listed["urls"], &listed["email_to"]], [&json!([smtp]), &json!(["a@x", "b@x"])]);
    assert_eq!(listed["repeat_seconds"], 3600);
}

#[tokio::test]
async fn a_receiver_is_described_alone_and_a_typing_error_shows_its_name() {
    let group = Group::start().await;
    let _servers = [group.add("slack", "on-call", ""), group.add("teams", "managers", "")];

    let described = group.ok("receiver describe on-call");
    assert!(described.contains("on-call") && described.contains("slack"), "{described}");
    assert!(!described.contains("managers"), "{described}");

    let error = group.fails("receiver describe on-cal");
    assert!(error.contains("there is no receiver") && error.contains("on-call"), "{error}");
}
