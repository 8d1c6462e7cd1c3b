//! The audit log: records of all replicas, their hash chain and the exported file.

use std::fs;
use std::path::Path;

use muster_pachyderm::auth_v2::{
    ExtractAuthTokensRequest, GetRobotTokenRequest, SetConfigurationRequest,
};
use muster_pachyderm::license_v2::{
    AddClusterRequest, GetActivationCodeRequest, ListClustersRequest,
};
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::{
    ConfigureMembershipRequest, GroupStatusRequest, JoinRequest, MintJoinTokenRequest,
    PromoteRequest, RemoveRequest, SaveSnapshotRequest,
};
use muster_state::rpcs::RPCS;
use serde_json::Value;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use crate::support::auth::{
    ROOT_TOKEN, create_robot_token, leader, root_cli, set_roles, start_setup_with_auth,
    start_with_auth, use_token, with_token,
};
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::operator::{Operator, join_replica};
use crate::support::replicas::{Replicas, Setup};
use crate::support::{ports, wait};

/// The records of `muster audit list`, the oldest first.
fn list_records(cli: &Cli, arguments: &[&str]) -> Vec<Value> {
    let mut all = vec!["audit", "list", "--limit", "0", "-o", "json"];
    all.extend(arguments);
    let response: Value = serde_json::from_str(&cli.ok(&all)).unwrap();
    response["records"].as_array().unwrap().clone()
}

/// The records as texts.
fn summaries(cli: &Cli) -> Vec<String> {
    let summary = |record: &Value| {
        let text = |name: &str| record[name].as_str().unwrap().to_owned();
        let result = if record["refusal"] == "" { text("outcome") } else { text("refusal") };
        // The IDs of tokens are random.
        let resource = text("resource");
        let resource = resource.split(" (ID ").next().unwrap();
        format!("{} {} {result} on {resource}", text("principal"), text("rpc"))
    };
    list_records(cli, &[]).iter().map(summary).collect()
}

async fn add(client: &Client, id: &str, token: &str) -> Result<(), Status> {
    let mut request = with_token(
        AddClusterRequest {
            id: id.to_owned(),
            address: "grpc://c".to_owned(),
            ..Default::default()
        },
        token,
    );
    request.metadata_mut().insert("muster-request-id", format!("add-{id}").parse().unwrap());
    client.license.clone().add_cluster(request).await.map(drop)
}

#[tokio::test]
async fn requests_to_all_replicas_form_one_hash_chain() {
    let mut replicas = start_with_auth(3).await;
    let token = create_robot_token(&replicas.client(1), "r", 0).await;
    for at in 0..3 {
        add(&replicas.client(at), &format!("c{at}"), ROOT_TOKEN).await.unwrap();
    }
    // A rejected command, a rejected read, a rejected heartbeat and a read of a secret.
    let client = replicas.client(2);
    assert_eq!(add(&client, "x", &token).await.unwrap_err().code(), Code::PermissionDenied);
    let read = with_token(ListClustersRequest {}, "nonsense");
    client.license.clone().list_clusters(read).await.unwrap_err();
    client.heartbeat("c0", "not its secret", "2.11.6").await.unwrap_err();
    let code = with_token(GetActivationCodeRequest {}, ROOT_TOKEN);
    client.license.clone().get_activation_code(code).await.unwrap();
    let leader = leader(&replicas);
    let other = (leader + 1) % 3;
    let cli = root_cli(&replicas, other);
    wait::until("the records of all requests", || {
        let records = summaries(&cli);
        let expected = [
            "pach:root /auth_v2.API/GetRobotToken ok on token of robot:r",
            "pach:root /license_v2.API/AddCluster ok on cluster:c2",
            "robot:r /license_v2.API/AddCluster NOT_AUTHORIZED on cluster:x",
            "anonymous /license_v2.API/ListClusters TOKEN_UNKNOWN on ",
            "anonymous /license_v2.API/Heartbeat ID_OR_SECRET_INVALID on cluster:c0",
            "pach:root /license_v2.API/GetActivationCode ok on license",
        ];
        expected.iter().all(|line| records.iter().any(|it| it == line)).then_some(())
    });
    let named = list_records(&cli, &["--request-id", "add-c1"]);
    assert_eq!(named.len(), 1, "{named:?}");
    assert!(named[0]["peer"].as_str().unwrap().starts_with("127.0.0.1:"), "{named:?}");
    let before = cli.ok(&["audit", "verify"]);
    let head = before.lines().last().unwrap().rsplit_once(' ').unwrap().1.to_owned();

    replicas.kill(leader);
    let client = replicas.client(other);
    wait::until_ok("a new leader", || add(&client, "late", ROOT_TOKEN)).await;
    let after = cli.ok(&["audit", "verify", "--expect", &head]);
    assert!(after.starts_with("verified "), "{after}");
    replicas.launch(leader);
    replicas.wait_replica_ready(leader);
    root_cli(&replicas, leader).ok(&["audit", "verify", "--expect", &head]);

    let exported = cli.ok(&["audit", "export"]);
    let file = replicas.folder().join("export.jsonl");
    let path = file.to_str().unwrap();
    fs::write(&file, &exported).unwrap();
    cli.ok(&["audit", "verify", "--file", path, "--expect", &head]);
    fs::write(&file, exported.replacen("robot:r", "robot:s", 1)).unwrap();
    let ran = cli.run(&["audit", "verify", "--file", path]);
    assert_eq!(ran.code, 71, "{ran:?}");
    let line = exported.lines().position(|line| line.contains("robot:r")).unwrap() + 1;
    assert!(ran.err.contains(&format!("record {line} does not have the hash")), "{ran:?}");
    let rest = cli.ok(&["audit", "export", "--after", "3"]);
    assert_eq!(rest, exported.split_inclusive('\n').skip(3).collect::<String>());
}

#[tokio::test]
async fn an_export_since_a_time_starts_with_the_record_of_that_time() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let cli = root_cli(&replicas, 0);
    for id in ["early", "middle", "late"] {
        add(&client, id, ROOT_TOKEN).await.unwrap();
    }
    let all = cli.ok(&["audit", "export"]);
    let middle = all.lines().find(|line| line.contains("middle")).unwrap();
    let record: Value = serde_json::from_str(middle).unwrap();

    let exported = cli.ok(&["audit", "export", "--since", record["time"].as_str().unwrap()]);
    assert_eq!(exported.lines().next(), Some(middle));
    assert!(exported.contains("late") && !exported.contains("early"), "{exported}");
    assert!(cli.ok(&["audit", "export", "--since", "30d"]).starts_with(&all));

    let file = replicas.folder().join("export.jsonl");
    fs::write(&file, exported).unwrap();
    cli.ok(&["audit", "verify", "--file", file.to_str().unwrap()]);
}

#[tokio::test]
async fn membership_changes_are_audited_before_the_response() {
    let mut replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let token_of_robot = create_robot_token(&client, "r", 0).await;
    let mut membership = MembershipClient::new(client.channel.clone());
    let mint = with_token(MintJoinTokenRequest { ttl_seconds: 60 }, ROOT_TOKEN);
    let token = membership.mint_join_token(mint).await.unwrap().into_inner().token;
    let peer_address = format!("127.0.0.1:{}", ports::free());
    let name = "late".to_owned();
    let join = JoinRequest { token, name, peer_address, ..JoinRequest::default() };
    membership.join(join.clone()).await.unwrap();
    let mut replica = client.replica.clone();
    let group =
        replica.group(with_token(GroupStatusRequest {}, ROOT_TOKEN)).await.unwrap().into_inner();
    let late = group.replicas.iter().find(|it| it.name == "late").unwrap().id.clone();
    let promote = |id: &str| PromoteRequest { ids: vec![id.to_owned()], force: false };
    let unknown = "00000000000000ff";
    membership.promote(with_token(promote(unknown), ROOT_TOKEN)).await.unwrap_err();
    membership.promote(with_token(promote(&late), &token_of_robot)).await.unwrap_err();
    for voters in [3, 1] {
        let request = ConfigureMembershipRequest {
            voters: Some(voters),
            dead_after_seconds: Some(90),
            ..ConfigureMembershipRequest::default()
        };
        membership.configure(with_token(request, ROOT_TOKEN)).await.unwrap();
    }
    let remove = RemoveRequest { ids: vec![late.clone()], force: false };
    membership.remove(with_token(remove, ROOT_TOKEN)).await.unwrap();
    // Not commands, and still recorded before the response: a read of a secret, and the rejected
    // change of an authenticated principal.
    let code = with_token(GetActivationCodeRequest {}, ROOT_TOKEN);
    client.license.clone().get_activation_code(code).await.unwrap();
    let change = SetConfigurationRequest { configuration: None };
    client.auth.clone().set_configuration(with_token(change, &token_of_robot)).await.unwrap_err();
    replicas.restart(0);

    let cli = root_cli(&replicas, 0);
    let records = summaries(&cli);
    for line in [
        "pach:root /muster.v1.Membership/MintJoinToken ok on join token".to_owned(),
        format!(
            "anonymous /muster.v1.Membership/Join ok on replica late ({late}) at {}",
            join.peer_address
        ),
        format!("pach:root /muster.v1.Membership/Promote NOT_FOUND on replica {unknown}"),
        format!("robot:r /muster.v1.Membership/Promote NOT_AUTHORIZED on replica late ({late})"),
        "pach:root /muster.v1.Membership/Configure ok on group: target voters 3, dead after 90 s"
            .to_owned(),
        "pach:root /muster.v1.Membership/Configure ok on group: target voters 1, dead after 90 s"
            .to_owned(),
        format!("pach:root /muster.v1.Membership/Remove ok on replica late ({late})"),
        "pach:root /license_v2.API/GetActivationCode ok on license".to_owned(),
        "robot:r /auth_v2.API/SetConfiguration NOT_AUTHORIZED on CLUSTER".to_owned(),
    ] {
        assert_eq!(records.iter().filter(|it| **it == line).count(), 1, "{line}: {records:#?}");
    }
    cli.ok(&["audit", "verify"]);
}

#[test]
fn automatic_promotions_and_removals_have_one_record_each() {
    let setup = Setup::with_flags(&["--promote-after=2s", "--replace-after=3s"]);
    let mut replicas = Replicas::start_first(3, setup);
    let operator = Operator::new(&replicas);
    for at in [1, 2] {
        join_replica(&mut replicas, &operator, at);
    }
    operator.wait_voters(&["r0", "r1", "r2"]);
    let cli = Cli::connected(&replicas.pachd_address(0));
    let wait_changes = |count: usize| {
        wait::until("the records of the changes", || {
            let mut changes = summaries(&cli);
            changes.retain(|it| it.starts_with("internal:enterprise-service membership change ok"));
            (changes.len() >= count).then_some(changes)
        })
    };
    wait_changes(2);

    // The group replaces a voter with a new replica of the same name.
    replicas.kill(2);
    fs::remove_dir_all(replicas.data_folder(2)).unwrap();
    join_replica(&mut replicas, &operator, 2);
    operator.wait_voters(&["r0", "r1", "r2"]);
    let changes = wait_changes(4);
    let count = |name: &str, end: &str| {
        changes.iter().filter(|it| it.contains(name) && it.ends_with(end)).count()
    };
    let counts = [count("r1", "to voter"), count("r2", "to voter"), count("r2", "removed")];
    assert_eq!(counts, [1, 2, 1], "{changes:#?}");
}

#[tokio::test]
async fn anonymous_rejections_are_aggregated_and_hide_no_other_records() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let token = create_robot_token(&client, "r", 0).await;
    for n in 0..200 {
        let request = GetRobotTokenRequest { robot: format!("r{n}"), ttl: 0 };
        client.auth.clone().get_robot_token(with_token(request, "nonsense")).await.unwrap_err();
        let request = with_token(ListClustersRequest {}, &format!("nonsense-{n}"));
        client.license.clone().list_clusters(request).await.unwrap_err();
    }
    let cli = root_cli(&replicas, 0);
    wait::until("the rejected reads", || {
        (!list_records(&cli, &["--rpc", "ListClusters"]).is_empty()).then_some(())
    });
    let rejected = list_records(&cli, &["--outcome", "refused"]);
    assert!(rejected.len() < 20, "{rejected:#?}");
    assert_eq!(list_records(&cli, &["--rpc", "GetRobotToken", "--outcome", "refused"]).len(), 1);

    let paths = RPCS.iter().map(|rpc| rpc.path).filter(|path| path.contains("_v2.API/"));
    for (n, path) in paths.enumerate() {
        let mut grpc = Grpc::new(client.channel.clone());
        grpc.ready().await.unwrap();
        let request = with_token((), &format!("nonsense-token-{n}"));
        let codec = ProstCodec::<(), ()>::default();
        drop(grpc.unary(request, PathAndQuery::from_static(path), codec).await);
    }
    wait::until("the rejections of all kinds", || {
        let rejected = list_records(&cli, &["--principal", "anonymous", "--outcome", "refused"]);
        (rejected.len() >= 32).then_some(())
    });
    for token in [ROOT_TOKEN, ROOT_TOKEN, &token] {
        let request = with_token(ExtractAuthTokensRequest {}, token);
        let extracted = client.auth.clone().extract_auth_tokens(request).await;
        assert_eq!(extracted.is_ok(), token == ROOT_TOKEN);
    }
    set_roles(&client, &token, "robot:r", &["clusterAdmin"]).await.unwrap_err();
    let records = summaries(&cli);
    assert_eq!(
        records[records.len() - 4..],
        [
            "pach:root /auth_v2.API/ExtractAuthTokens ok on auth tokens",
            "pach:root /auth_v2.API/ExtractAuthTokens ok on auth tokens",
            "robot:r /auth_v2.API/ExtractAuthTokens NOT_AUTHORIZED on auth tokens",
            "robot:r /auth_v2.API/ModifyRoleBinding NOT_AUTHORIZED on CLUSTER: robot:r = [clusterAdmin]",
        ]
    );
}

/// The sequence numbers in an exported file.
fn sequences(file: &Path) -> Vec<u64> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let sequence = |line: &str| serde_json::from_str::<Value>(line).unwrap()["sequence"].as_u64();
    text.lines().map(|line| sequence(line).unwrap()).collect()
}

/// Waits until the file has all records, and verifies it. Returns the number of records.
fn wait_complete(cli: &Cli, file: &Path) -> u64 {
    let last = list_records(cli, &[]).last().unwrap()["sequence"].as_u64().unwrap();
    wait::until("all records in the file", || {
        (sequences(file) == (1..=last).collect::<Vec<_>>()).then_some(())
    });
    cli.ok(&["audit", "verify", "--file", file.to_str().unwrap()]);
    last
}

// With several threads: a replica that stops waits for clients whose only thread is blocked.
#[tokio::test(flavor = "multi_thread")]
async fn exported_file_is_complete_after_kills_and_replaced_after_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("audit.jsonl");
    let setup = Setup::with_flags(&[&format!("--audit-file={}", file.display())]);
    let mut replicas = start_setup_with_auth(1, setup).await;
    for round in 0..3 {
        for n in 0..5 {
            add(&replicas.client(0), &format!("c{round}-{n}"), ROOT_TOKEN).await.unwrap();
        }
        replicas.restart(0);
    }
    let cli = root_cli(&replicas, 0);
    wait_complete(&cli, &file);
    let exported = cli.ok(&["audit", "export"]);
    assert!(fs::read_to_string(&file).unwrap().starts_with(&exported));
    for gauge in ["muster_audit_lag_records", "muster_audit_lag_seconds"] {
        wait::until(gauge, || replicas.metric(0, gauge).filter(|lag| *lag == 0));
    }
    assert!(replicas.metrics(0).contains("muster_audit_last_sequence"));

    let save = with_token(SaveSnapshotRequest {}, ROOT_TOKEN);
    let saved = replicas.client(0).replica.save_snapshot(save).await.unwrap().into_inner().path;
    for n in 0..20 {
        add(&replicas.client(0), &n.to_string(), ROOT_TOKEN).await.unwrap();
    }
    replicas.terminate(0);
    let old = fs::read_to_string(&file).unwrap();
    replicas.restore(0, &["--restore", &saved]);
    add(&replicas.client(0), "new", ROOT_TOKEN).await.unwrap();
    let last = wait_complete(&root_cli(&replicas, 0), &file);
    assert!(old.lines().count() > usize::try_from(last).unwrap());
    assert_eq!(fs::read_to_string(folder.path().join("audit.jsonl.1")).unwrap(), old);
}

#[tokio::test]
async fn reading_the_audit_log_needs_permission() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let cli = Cli::connected(&replicas.pachd_address(0));
    use_token(&cli, &create_robot_token(&client, "auditor", 0).await);
    for command in ["list", "verify"] {
        let rejected = cli.fails(&["audit", command]);
        assert!(rejected.contains("needs permissions [CLUSTER_GET_PACHD_LOGS]"), "{rejected}");
    }
    set_roles(&client, ROOT_TOKEN, "robot:auditor", &["pachdLogReader"]).await.unwrap();
    let shown = cli.ok(&["audit", "list", "--outcome", "ok", "--rpc", "ModifyRoleBinding"]);
    assert!(shown.contains("CLUSTER: robot:auditor = [pachdLogReader]"), "{shown}");
    assert!(shown.ends_with(" records\n"), "{shown}");
}

#[tokio::test]
async fn file_with_other_content_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("other");
    fs::write(&file, "not a record\n").unwrap();
    let setup = Setup::with_flags(&[&format!("--audit-file={}", file.display())]);
    let mut replicas = Replicas::prepare(1, setup);
    replicas.launch(0);
    assert_eq!(replicas.wait_exit(0).code(), Some(78));
    assert!(
        replicas.log_text(0).contains("does not end with an audit record"),
        "{}",
        replicas.log_text(0)
    );
}
