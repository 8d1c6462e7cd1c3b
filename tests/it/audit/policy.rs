//! Which calls the audit log records, what it says of them, and which records it keeps.

use muster_pachyderm::license_v2::{AddClusterRequest, GetActivationCodeRequest};
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::{
    ConfigureMembershipRequest, DiagnosticsRequest, LeaderPreference, RaftTimeouts,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::auth::{
    ROOT_TOKEN, activate_auth, create_robot_token, root_cli, set_roles, with_token,
};
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

async fn start(flags: &[&str]) -> (Replicas, Client, Cli, TempDir) {
    let (key, mut setup) = setup_with_data_key();
    setup.flags.extend(Setup::with_flags(flags).flags);
    let replicas = Replicas::start_with(1, setup);
    let client = replicas.client(0);
    client.wait_newest_level().await;
    activate_auth(&client).await;
    let cli = root_cli(&replicas, 0);
    (replicas, client, cli, key)
}

/// The resources of the records of a method, newest first.
fn resources(cli: &Cli, rpc: &str) -> Vec<String> {
    let listed = cli.ok(&["audit", "list", "--rpc", rpc, "--limit", "0", "-o", "json"]);
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let records = listed["records"].as_array().unwrap().iter().rev();
    records.map(|record| record["resource"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn reads_without_secrets_and_dry_runs_leave_no_record() {
    let (_replicas, client, cli, _key) = start(&[]).await;
    // The first use of the root token is recorded.
    cli.ok(&["auth", "whoami"]);
    let before = wait::until("the record of the sign-in", || {
        Some(cli.ok(&["audit", "export"])).filter(|log| log.contains("sign-in with the root token"))
    });
    for command in [
        "cluster list",
        "cluster describe localhost",
        "cluster events",
        "silence list",
        "cluster update localhost --region eu --dry-run",
        "silence create m --region eu --for 1h --dry-run",
    ] {
        cli.ok(&command.split(' ').collect::<Vec<_>>());
    }
    cli.run(&["status"]);
    let metrics = with_token(DiagnosticsRequest { only_metrics: true }, ROOT_TOKEN);
    client.replica.clone().diagnostics(metrics).await.unwrap();
    assert_eq!(cli.ok(&["audit", "export"]), before);
}

#[tokio::test]
async fn no_role_displaces_the_records_of_others() {
    let (mut replicas, client, cli, _key) = start(&["--audit-records=30"]).await;
    let token = create_robot_token(&client, "member", 0).await;
    set_roles(&client, ROOT_TOKEN, "robot:member", &["licenseAdmin"]).await.unwrap();
    for _ in 0..40 {
        let request = with_token(GetActivationCodeRequest {}, &token);
        client.license.clone().get_activation_code(request).await.unwrap();
    }
    assert_eq!(resources(&cli, "GetActivationCode").len(), 9, "the others are counted");
    for number in 0..100 {
        let (id, address) = (format!("c{number}"), "grpc://member:1".to_owned());
        let request = AddClusterRequest { id, address, ..AddClusterRequest::default() };
        client.license.clone().add_cluster(with_token(request, &token)).await.unwrap();
    }
    let binding = ["CLUSTER: robot:member = [licenseAdmin]"];
    assert_eq!(resources(&cli, "ModifyRoleBinding"), binding);
    assert_eq!(resources(&cli, "AddCluster")[..2], ["cluster:c99", "cluster:c98"]);
    assert!(cli.ok(&["audit", "verify"]).starts_with("verified 30 records"));

    let save = with_token(muster_proto::v1::SaveSnapshotRequest {}, ROOT_TOKEN);
    client.replica.clone().save_snapshot(save).await.unwrap();
    replicas.restart(0);
    assert_eq!(resources(&cli, "ModifyRoleBinding"), binding);
}

#[tokio::test]
async fn answers_that_reach_into_deleted_records_say_so() {
    let (_replicas, client, cli, _key) = start(&["--audit-records=10"]).await;
    let verified = cli.ok(&["audit", "verify"]);
    let expected = verified.split_whitespace().last().unwrap();
    for number in 0..30 {
        let (id, address) = (format!("c{number}"), "grpc://member:1".to_owned());
        let request = AddClusterRequest { id, address, ..AddClusterRequest::default() };
        client.license.clone().add_cluster(with_token(request, ROOT_TOKEN)).await.unwrap();
    }

    for (line, code, text) in [
        ("audit list --since 365d", 0, "The audit log is complete only from "),
        ("audit list --since 365d", 0, "Administrative changes up to "),
        (&format!("audit verify --expect {expected}"), 7, "the retention has removed"),
        ("audit list --since 2020-01-01 --until 2020-01-01", 0, "no record matches from "),
    ] {
        let ran = cli.run(&line.split(' ').collect::<Vec<_>>());
        assert!(ran.code == code && ran.err.contains(text), "{line}: {ran:?}");
    }
    assert_eq!(cli.run(&["audit", "list", "--limit", "1"]).err, "");

    let exported = cli.ok(&["audit", "export"]);
    let listed = cli.ok(&["audit", "list", "-o", "csv", "--no-headers"]);
    assert_eq!(exported.lines().count(), listed.lines().count());
    std::fs::write(cli.home().join("all.jsonl"), exported).unwrap();
    let verified = cli.ok(&["audit", "verify", "--file", "all.jsonl"]);
    assert!(
        verified.contains("verified 10 records") && verified.contains("not verified: 1"),
        "{verified}"
    );
    assert!(cli.run(&["doctor"]).out.contains("because it is limited to 10 records"));
}

#[tokio::test]
async fn records_and_events_say_what_was_changed() {
    let (_replicas, _, cli, _key) = start(&[]).await;
    cli.ok(&["license", "add-cluster", "--id", "payroll", "--address", "grpc://member:1"]);
    cli.ok(&["cluster", "update", "payroll", "localhost", "--tier=test", "--yes"]);
    cli.ok(&["cluster", "label", "-l", "!old", "team=data", "old-", "--yes"]);
    cli.ok(&["cluster", "update", "payroll", "--region", "eu", "--interval", "1m"]);
    let changes = resources(&cli, "SetAttributes");
    assert_eq!(changes[0], "cluster:payroll: interval 1m, region eu");
    assert!(
        changes[1].starts_with("cluster:payroll: label team=data, no label old"),
        "{changes:?}"
    );
    assert_eq!(changes[2], "2 clusters: tier test; IDs: localhost, payroll");
    let events = cli.ok(&["cluster", "events", "--cluster", "payroll"]);
    assert!(events.contains("cluster payroll updated: tier test"), "{events}");

    let long = "x".repeat(600);
    cli.ok(&["license", "add-cluster", "--id", &long, "--address", "grpc://member:1"]);
    cli.ok(&["cluster", "update", &long, "--tier=test"]);
    assert!(resources(&cli, "SetAttributes")[0].ends_with("xx: tier test"));
    cli.ok_with(&["idp", "set-config"], "issuer: http://user:password@id.example/dex\n");
    let issuer = ["identity provider: issuer http://id.example/dex"];
    assert_eq!(resources(&cli, "SetIdentityServerConfig"), issuer);
}

#[tokio::test]
async fn a_url_instead_of_the_name_of_a_receiver_is_not_recorded() {
    let (_replicas, _, cli, _key) = start(&[]).await;
    for verb in ["test", "remove", "retry"] {
        assert_ne!(cli.run(&["receiver", verb, "https://chat.example/TOKEN"]).code, 0);
    }
    assert_eq!(resources(&cli, "Notification/Test"), ["notification receiver:(not a name)"]);
    assert!(!cli.ok(&["audit", "export"]).contains("TOKEN"));
}

#[tokio::test]
async fn several_settings_are_checked_and_recorded_together() {
    let (_replicas, client, cli, _key) = start(&[]).await;
    let configure = async |request: ConfigureMembershipRequest| {
        MembershipClient::new(client.channel.clone())
            .configure(with_token(request, ROOT_TOKEN))
            .await
    };
    let regions = (0..33).map(|number| format!("r{number}")).collect();
    let invalid = ConfigureMembershipRequest {
        dead_after_seconds: Some(60),
        timeouts: Some(RaftTimeouts { election_ms: 900, heartbeat_ms: 100 }),
        leader_preference: Some(LeaderPreference { regions, interval_seconds: 60 }),
        ..ConfigureMembershipRequest::default()
    };
    configure(invalid).await.unwrap_err();
    let group: Value =
        serde_json::from_str(&cli.run(&["replica", "list", "-o", "json"]).out).unwrap();
    assert_ne!(group["dead_after_seconds"], 60);
    assert!(cli.ok(&["replica", "timeouts"]).contains("automatic"));

    let both = ConfigureMembershipRequest {
        dead_after_seconds: Some(3600),
        reencrypt_secrets: true,
        ..ConfigureMembershipRequest::default()
    };
    assert!(configure(both).await.unwrap().into_inner().secrets.is_some());
    let recorded = resources(&cli, "Membership/Configure");
    assert!(recorded[0].starts_with("group: dead after 3600 s; stored secrets"), "{recorded:?}");

    cli.ok(&["replica", "timeouts", "--election", "900ms", "--heartbeat", "100ms"]);
    let timeouts = ["group: election timeout 900 ms, heartbeat interval 100 ms"];
    assert_eq!(resources(&cli, "Membership/SetTimeouts"), timeouts);
    cli.ok(&["data-key", "reencrypt"]);
    assert_eq!(resources(&cli, "Membership/ReencryptSecrets").len(), 1);
}

#[tokio::test]
async fn csv_and_periods_have_no_hidden_limit() {
    let (_replicas, client, cli, _key) = start(&[]).await;
    for number in 0..120 {
        let (id, address) = (format!("c{number}"), "grpc://member:1".to_owned());
        let request = AddClusterRequest { id, address, ..AddClusterRequest::default() };
        client.license.clone().add_cluster(with_token(request, ROOT_TOKEN)).await.unwrap();
    }
    for (flags, records) in [("-o csv", 120), ("--since 1h", 120), ("-o table", 100)] {
        let line = format!("audit list --rpc AddCluster --resource cluster:c --no-headers {flags}");
        assert_eq!(
            cli.ok(&line.split(' ').collect::<Vec<_>>()).lines().count(),
            records,
            "{flags}"
        );
    }
}
