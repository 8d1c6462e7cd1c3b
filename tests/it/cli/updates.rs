//! `muster NOUN update` changes only what is given, and does not overwrite another change.

use std::fmt::Write as _;

use expect_test::expect;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::{
    ListPoliciesRequest, ListReceiversRequest, MaintenanceWindow, SetPolicyRequest,
    SetReceiverRequest, StartMaintenanceRequest, SummaryRequest,
};
use tempfile::TempDir;
use tonic::Code;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::replicas::Replicas;

/// Objects in which no setting has its default. `_` is a space within an argument.
const OBJECTS: [&str; 6] = [
    "cluster update a --region eu --tier test --interval 2h",
    "cluster label a team=data",
    "silence create once -l team=data --at 2099-01-31T22:00 --time-zone Europe/Berlin --for 4h --reason move",
    "silence create weekly -l team=data --schedule 0_2_*_*_SAT --time-zone Asia/Tokyo --for 2h --reason patches",
    "receiver create email mail smtp://127.0.0.1:1 --from m@example.com --to a@example.com \
     --min-severity critical --region eu -l team=data --remind 2h",
    "policy create readers -l team=data --user a@example.com --role repoReader --project images \
     --take-over --until 2099-01-31 --description first",
];

const UPDATES: [&str; 47] = [
    "cluster update a --region us",
    "cluster update a --tier production",
    "cluster label a site=1",
    "cluster update a --interval 3h",
    "cluster update a --tier=",
    "silence update once --for 3h",
    "silence update once --at 2099-02-01T22:00",
    "silence update once --until 2099-02-02T06:00",
    "silence update once --at 23:00",
    "silence update once --reason other",
    "silence update once --reason=",
    "silence update once -l team=web",
    "silence update once --cluster b",
    "silence update once --add-cluster a",
    "silence update once --remove-cluster b",
    "silence update weekly --for 3h",
    "silence update weekly --schedule 0_4_*_*_SUN",
    "silence update weekly --time-zone UTC",
    "silence update weekly --reason other",
    "silence update weekly -l team=web",
    "receiver update mail smtp://127.0.0.1:2",
    "receiver update mail --from n@example.com",
    "receiver update mail --to b@example.com",
    "receiver update mail --add-recipient c@example.com",
    "receiver update mail --remove-recipient b@example.com",
    "receiver update mail --min-severity warning",
    "receiver update mail --region us",
    "receiver update mail --region=",
    "receiver update mail --cluster a",
    "receiver update mail --add-cluster b",
    "receiver update mail --remove-cluster a",
    "receiver update mail -l team=web",
    "receiver update mail --selector=",
    "receiver update mail --remind 3h",
    "policy update readers --cluster a",
    "policy update readers --add-cluster b",
    "policy update readers --remove-cluster a",
    "policy update readers --group hr",
    "policy update readers --add-principal b@example.com",
    "policy update readers --remove-principal group:hr",
    "policy update readers --role repoWriter",
    "policy update readers --project videos",
    "policy update readers --no-project",
    "policy update readers --no-take-over",
    "policy update readers --until 2099-03-01",
    "policy update readers --permanent",
    "policy update readers --description=",
];

struct Fixture {
    client: Client,
    cli: Cli,
    _replicas: Replicas,
    _key: TempDir,
}

impl Fixture {
    async fn start() -> Fixture {
        let (key, setup) = setup_with_data_key();
        let replicas = Replicas::start_with(1, setup);
        let at = replicas.leader().await;
        let client = replicas.client(at);
        client.activate(&code()).await.unwrap();
        client.wait_newest_level().await;
        for id in ["a", "b"] {
            client.add(id, "grpc://cluster").await.unwrap();
        }

        let cli = Cli::connected(&replicas.pachd_address(at));
        let fixture = Fixture { client, cli, _replicas: replicas, _key: key };
        for command in OBJECTS {
            fixture.change(command);
        }
        fixture
    }

    fn change(&self, command: &str) {
        let words: Vec<_> = command.split(' ').map(|word| word.replace('_', " ")).collect();
        self.cli.ok(&words.iter().map(String::as_str).chain(["--yes"]).collect::<Vec<_>>());
    }

    /// The lines of the whole configuration, each with the keys under which it stands.
    fn settings(&self) -> Vec<String> {
        let mut path: Vec<(usize, String)> = Vec::new();
        let mut lines = Vec::new();
        for line in self.cli.ok(&["export"]).lines() {
            let indentation = line.len() - line.trim_start_matches([' ', '-']).len();
            path.retain(|(outer, _)| *outer < indentation);
            path.push((indentation, line.trim().to_owned()));
            lines.push(path.iter().map(|(_, text)| text.as_str()).collect::<Vec<_>>().join(" "));
        }
        lines
    }
}

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "a table of commands")]
async fn each_update_changes_only_its_setting() {
    let fixture = Fixture::start().await;
    let mut changes = String::new();
    let mut before = fixture.settings();
    for command in UPDATES {
        fixture.change(command);
        let after = fixture.settings();
        writeln!(changes, "{command}").unwrap();
        for (sign, lines, others) in [('-', &before, &after), ('+', &after, &before)] {
            for line in lines.iter().filter(|line| !others.contains(line)) {
                writeln!(changes, "  {sign} {line}").unwrap();
            }
        }
        before = after;
    }
    expect![[r#"
        cluster update a --region us
          - clusters: a: region: eu
          + clusters: a: region: us
        cluster update a --tier production
          - clusters: a: tier: test
          + clusters: a: tier: production
        cluster label a site=1
          + clusters: a: labels: site: "1"
        cluster update a --interval 3h
          - clusters: a: interval: 2h
          + clusters: a: interval: 3h
        cluster update a --tier=
          - clusters: a: tier: production
        silence update once --for 3h
          - maintenance: once: end: "2099-02-01T01:00:00Z"
          + maintenance: once: end: "2099-02-01T00:00:00Z"
        silence update once --at 2099-02-01T22:00
          - maintenance: once: start: "2099-01-31T21:00:00Z"
          - maintenance: once: end: "2099-02-01T00:00:00Z"
          + maintenance: once: start: "2099-02-01T21:00:00Z"
          + maintenance: once: end: "2099-02-02T00:00:00Z"
        silence update once --until 2099-02-02T06:00
          - maintenance: once: end: "2099-02-02T00:00:00Z"
          + maintenance: once: end: "2099-02-02T05:00:00Z"
        silence update once --at 23:00
          - maintenance: once: start: "2099-02-01T21:00:00Z"
          - maintenance: once: end: "2099-02-02T05:00:00Z"
          + maintenance: once: start: "2099-02-01T22:00:00Z"
          + maintenance: once: end: "2099-02-02T06:00:00Z"
        silence update once --reason other
          - maintenance: once: reason: move
          + maintenance: once: reason: other
        silence update once --reason=
          - maintenance: once: reason: other
        silence update once -l team=web
          - maintenance: once: selector: team=data
          + maintenance: once: selector: team=web
        silence update once --cluster b
          - maintenance: once: selector: team=web
          + maintenance: once: clusters:
          + maintenance: once: clusters: - b
        silence update once --add-cluster a
          + maintenance: once: clusters: - a
        silence update once --remove-cluster b
          - maintenance: once: clusters: - b
        silence update weekly --for 3h
          - maintenance: weekly: duration: 2h
          + maintenance: weekly: duration: 3h
        silence update weekly --schedule 0_4_*_*_SUN
          - maintenance: weekly: schedule: 0 2 * * SAT
          + maintenance: weekly: schedule: 0 4 * * SUN
        silence update weekly --time-zone UTC
          - maintenance: weekly: time_zone: Asia/Tokyo
          + maintenance: weekly: time_zone: UTC
        silence update weekly --reason other
          - maintenance: weekly: reason: patches
          + maintenance: weekly: reason: other
        silence update weekly -l team=web
          - maintenance: weekly: selector: team=data
          + maintenance: weekly: selector: team=web
        receiver update mail smtp://127.0.0.1:2
          - receivers: mail: urls: - smtp://127.0.0.1:1
          + receivers: mail: urls: - smtp://127.0.0.1:2
        receiver update mail --from n@example.com
          - receivers: mail: email_from: m@example.com
          + receivers: mail: email_from: n@example.com
        receiver update mail --to b@example.com
          - receivers: mail: email_to: - a@example.com
          + receivers: mail: email_to: - b@example.com
        receiver update mail --add-recipient c@example.com
          + receivers: mail: email_to: - c@example.com
        receiver update mail --remove-recipient b@example.com
          - receivers: mail: email_to: - b@example.com
        receiver update mail --min-severity warning
          - receivers: mail: min_severity: critical
          + receivers: mail: min_severity: warning
        receiver update mail --region us
          - receivers: mail: regions: - eu
          + receivers: mail: regions: - us
        receiver update mail --region=
          - receivers: mail: regions:
          - receivers: mail: regions: - us
        receiver update mail --cluster a
          + receivers: mail: clusters:
          + receivers: mail: clusters: - a
        receiver update mail --add-cluster b
          + receivers: mail: clusters: - b
        receiver update mail --remove-cluster a
          - receivers: mail: clusters: - a
        receiver update mail -l team=web
          - receivers: mail: selector: team=data
          + receivers: mail: selector: team=web
        receiver update mail --selector=
          - receivers: mail: selector: team=web
        receiver update mail --remind 3h
          - receivers: mail: repeat: 2h
          + receivers: mail: repeat: 3h
        policy update readers --cluster a
          - policies: readers: selector: team=data
          + policies: readers: clusters:
          + policies: readers: clusters: - a
        policy update readers --add-cluster b
          + policies: readers: clusters: - b
        policy update readers --remove-cluster a
          - policies: readers: clusters: - a
        policy update readers --group hr
          - policies: readers: principals: - user:a@example.com
          + policies: readers: principals: - group:hr
        policy update readers --add-principal b@example.com
          + policies: readers: principals: - user:b@example.com
        policy update readers --remove-principal group:hr
          - policies: readers: principals: - group:hr
        policy update readers --role repoWriter
          - policies: readers: roles: - repoReader
          + policies: readers: roles: - repoWriter
        policy update readers --project videos
          - policies: readers: project: images
          + policies: readers: project: videos
        policy update readers --no-project
          - policies: readers: project: videos
        policy update readers --no-take-over
          - policies: readers: take_over: true
        policy update readers --until 2099-03-01
          - policies: readers: until: "2099-01-31T00:00:00Z"
          + policies: readers: until: "2099-03-01T00:00:00Z"
        policy update readers --permanent
          - policies: readers: until: "2099-03-01T00:00:00Z"
        policy update readers --description=
          - policies: readers: description: first
    "#]]
    .assert_eq(&changes);
}

#[tokio::test]
async fn a_new_end_applies_to_the_running_silence_of_a_name() {
    let fixture = Fixture::start().await;
    let mut fleet = FleetClient::new(fixture.client.channel.clone());
    let mut summary = async || fleet.summary(SummaryRequest {}).await.unwrap().into_inner();

    fixture.change("silence create b --at 2099-01-31T22:00 --for 4h");
    fixture.change("silence create b --for 30m");
    let before = summary().await;
    fixture.change("silence update b --until 2098-01-01");
    let extended = summary().await;
    let ends = |all: &[MaintenanceWindow]| all.iter().map(|it| it.end).collect::<Vec<_>>();
    assert_eq!(ends(&extended.maintenance), ends(&before.maintenance));
    assert_eq!(ends(&extended.cluster_maintenance), ["2098-01-01T00:00:00Z".parse().ok()]);
}

#[tokio::test]
async fn a_silence_with_different_ends_is_moved_with_the_longest() {
    let fixture = Fixture::start().await;
    fixture.change("silence create repair a b --for 1h");
    fixture.change("silence update repair b --for 5h");
    fixture.change("silence update repair --at 2099-01-31T10:00");

    let mut fleet = FleetClient::new(fixture.client.channel.clone());
    let summary = fleet.summary(SummaryRequest {}).await.unwrap().into_inner();
    let moved = summary.maintenance.iter().find(|it| it.name == "repair").unwrap();
    assert_eq!(moved.clusters, ["a", "b"]);
    let seconds = moved.end.unwrap().seconds - moved.start.unwrap().seconds;
    assert!(seconds.abs_diff(5 * 3600) < 600, "{moved:?}");
    assert_eq!(summary.cluster_maintenance, []);
}

#[tokio::test]
async fn clusters_join_and_leave_a_running_silence_without_changing_the_others() {
    let fixture = Fixture::start().await;
    let mut fleet = FleetClient::new(fixture.client.channel.clone());
    let mut silenced =
        async || fleet.summary(SummaryRequest {}).await.unwrap().into_inner().cluster_maintenance;

    fixture.change("silence create repair a --for 2h --reason disk");
    let first = silenced().await.remove(0);
    fixture.change("silence update repair --add-cluster b");
    let both = silenced().await;
    assert_eq!(both[0], first);
    assert_eq!((both[1].end, &both[1].reason), (first.end, &first.reason));

    fixture.change("silence update repair --remove-cluster a");
    assert_eq!(silenced().await, both[1..]);
}

#[tokio::test]
async fn a_change_of_an_outdated_version_is_aborted() {
    let fixture = Fixture::start().await;
    let channel = || fixture.client.channel.clone();
    let mut fleet = FleetClient::new(channel());
    let mut receivers = NotificationClient::new(channel());
    let mut policies = ManagementClient::new(channel());

    let mut windows = fleet.summary(SummaryRequest {}).await.unwrap().into_inner().maintenance;
    let window = windows.swap_remove(windows.iter().position(|it| it.name == "once").unwrap());
    let receiver =
        receivers.list(ListReceiversRequest {}).await.unwrap().into_inner().receivers.remove(0);
    let listed = policies.list_policies(ListPoliciesRequest::default()).await.unwrap();
    let policy = listed.into_inner().policies.remove(0);

    fixture.change("silence update once --reason other");
    fixture.change("receiver update mail --remind 3h");
    fixture.change("policy update readers --description other");
    let settings = fixture.settings();

    let silence = StartMaintenanceRequest {
        start_at: window.start,
        if_version: window.version.clone(),
        window: Some(window),
        dry_run: false,
    };
    let receiver = SetReceiverRequest {
        receiver: receiver.receiver,
        if_version: receiver.version,
        replace: true,
        ..SetReceiverRequest::default()
    };
    let policy = SetPolicyRequest {
        policy: policy.policy,
        if_version: policy.version,
        ..SetPolicyRequest::default()
    };
    assert_eq!(fleet.start_maintenance(silence).await.unwrap_err().code(), Code::Aborted);
    assert_eq!(receivers.set(receiver).await.unwrap_err().code(), Code::Aborted);
    assert_eq!(policies.set_policy(policy).await.unwrap_err().code(), Code::Aborted);
    assert_eq!(fixture.settings(), settings);
}
