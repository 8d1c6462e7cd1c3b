//! What only an agent reports is marked wherever labels are shown.

use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_proto::v1::AgentReport;
use prost::Message as _;
use serde_json::{Value, json};
use tonic::metadata::MetadataValue;

use super::{Group, slack, wait_for};
use crate::support::wait;

#[tokio::test(flavor = "multi_thread")]
async fn labels_of_an_agent_are_marked_in_messages_incidents_and_csv() {
    let group = Group::start().await;
    let client = group.replicas.client(0);
    let secret = client.add("payroll", "grpc://cluster").await.unwrap();
    let labels = [("team", "web"), ("rack", "7")].map(|(key, value)| (key.into(), value.into()));
    let report = AgentReport {
        region: "eu".into(),
        labels: labels.into(),
        interval: Some(prost_types::Duration { seconds: 3600, nanos: 0 }),
        ..AgentReport::default()
    };
    let mut request = tonic::Request::new(HeartbeatRequest {
        id: "payroll".into(),
        secret,
        ..HeartbeatRequest::default()
    });
    let report = MetadataValue::from_bytes(&report.encode_to_vec());
    request.metadata_mut().insert_bin("muster-agent-report-bin", report);
    client.license.clone().heartbeat(request).await.unwrap();

    let address = group.replicas.pachd_address(0);
    let ran = group.cli.run(&[
        "cluster",
        "label",
        "payroll",
        "team=data",
        "rack-",
        "--address",
        &address,
    ]);
    assert!(ran.code == 0 && ran.err.contains("the label rack stays"), "{ran:?}");
    let list = group.ok("cluster list -o csv");
    assert!(list.contains(r#","region,rack""#));

    // Applying the list adopts only the values that are no longer marked as the agent's.
    let diff = |list: &str| {
        group.cli.run_with(&["diff", "--prune", "-f", "-", "--address", &address], list)
    };
    let unchanged = diff(&list);
    assert_eq!(unchanged.code, 0, "{unchanged:?}");
    let edited = list.replace("rack=7", "rack=8");
    let refused = diff(&edited);
    assert!(refused.err.contains("remove rack from the column"), "{refused:?}");
    let adopted = diff(&edited.replace("region,rack", "region"));
    assert!(adopted.out.contains("+ labels.rack: 8"), "{adopted:?}");

    let flags = "--min-severity critical -l team";
    let (chat, hook) =
        (group.serve(slack::API, "chat", flags), group.add("webhook", "hook", flags));
    group.ok("cluster update payroll --tier production --interval 1s");
    wait_for(&chat, "payroll", 1);
    let text = slack::shown(&chat.accepted()[0]);
    let lines = "Labels: tier=production, team=data\nLabels from the agent, ignored by policies: region=eu, rack=7\n";
    assert!(text.contains(lines), "{text}");
    let event: Value = wait::until("the event", || hook.requests(Some(200)).pop()).json();
    let incident = &event["data"]["incident"];
    assert_eq!(incident["reported_labels"], json!(["region", "rack"]));
    let described = group.ok(&format!("incident describe {}", incident["id"]));
    assert!(
        described.contains("team=data; rack=7 (from the agent, ignored by policies)"),
        "{described}"
    );
}
