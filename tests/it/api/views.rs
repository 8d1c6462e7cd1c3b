//! The command line and the console tell the same story about a cluster, and say who would be paged.

use std::fs;

use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_proto::v1::AgentReport;
use prost::Message as _;
use serde_json::Value;
use tonic::metadata::MetadataValue;

use super::console_forms::{Visitor, between};
use super::json_client::Server;
use crate::support::auth::{ROOT_TOKEN, activate_auth, root_cli};
use crate::support::cli::{Cli, CommandOutput};
use crate::support::client::Client;
use crate::support::identity_admin::setup_with_data_key;
use crate::support::wait;

const STORAGE: &str = "users cannot write files (object store): access denied";
const HOUR: i64 = 3600;

/// The ID, the liveness, the start of the summary, and the cause.
const SITUATIONS: [(&str, &str, &str, &str); 6] = [
    ("confirmed", "down", "down: object store for", "access denied"),
    ("just-failed", "down", "down: object store for", "access denied"),
    ("paused", "down", "down: paused for", "is paused"),
    ("silenced", "down", "down: object store for", "access denied"),
    ("silent", "unknown", "unknown: no heartbeat for", "agent is silent"),
    ("recovered", "up", "up again for", ""),
];

fn run(cli: &Cli, command: &str) -> CommandOutput {
    cli.run(&command.split(' ').collect::<Vec<_>>())
}

fn ok(cli: &Cli, command: &str) -> String {
    cli.ok(&command.split(' ').collect::<Vec<_>>())
}

fn json(cli: &Cli, command: &str) -> Value {
    serde_json::from_str(&ok(cli, &format!("{command} -o json"))).unwrap()
}

async fn start(flags: &[&str], ids: &[&str]) -> (Server, Cli) {
    let server = Server::start(flags);
    server.replicas.client(0).wait_newest_level().await;
    activate_auth(&server.replicas.client(0)).await;
    let cli = root_cli(&server.replicas, 0);
    for id in ids {
        ok(&cli, &format!("license add-cluster --id {id} --address grpc://127.0.0.1:1 --secret s"));
    }
    (server, cli)
}

/// The next heartbeat is due in `seconds`.
async fn report(client: &Client, id: &str, problem: &str, seconds: i64) {
    let interval = Some(prost_types::Duration { seconds, nanos: 0 });
    let report = AgentReport { problem: problem.to_owned(), interval, ..AgentReport::default() };
    let heartbeat =
        HeartbeatRequest { id: id.to_owned(), secret: "s".to_owned(), ..Default::default() };
    let mut request = tonic::Request::new(heartbeat);
    request
        .metadata_mut()
        .insert_bin("muster-agent-report-bin", MetadataValue::from_bytes(&report.encode_to_vec()));
    client.license.clone().heartbeat(request).await.unwrap();
}

fn incident_of(cli: &Cli, id: &str) -> Option<u64> {
    json(cli, &format!("incident list --all --cluster {id}"))["incidents"][0]["id"].as_u64()
}

async fn arrange_situations(client: &Client, cli: &Cli) {
    ok(cli, "cluster update -l !tier --tier production --yes");
    report(client, "silent", "", 1).await;
    report(client, "recovered", "", 1).await;
    wait::until_ok("four critical incidents", || async {
        for id in ["confirmed", "silenced"] {
            report(client, id, STORAGE, 1).await;
        }
        let open = json(cli, "incident list --severity critical");
        if open["incidents"].as_array().unwrap().len() == 4 {
            Ok(())
        } else {
            Err(open.to_string())
        }
    })
    .await;

    // With a long interval, the situations last for the rest of the test.
    for id in ["confirmed", "silenced", "just-failed"] {
        report(client, id, STORAGE, HOUR).await;
    }
    report(client, "paused", "pachd is paused", HOUR).await;
    report(client, "recovered", "", HOUR).await;
    ok(cli, "silence create silenced --for 1h");
}

#[tokio::test]
async fn all_views_agree_on_the_liveness_its_cause_and_its_start() {
    let (server, cli) = start(&["--heartbeat-grace", "1s"], &SITUATIONS.map(|(id, ..)| id)).await;
    arrange_situations(&server.replicas.client(0), &cli).await;
    let visitor = Visitor::sign_in(&server, ROOT_TOKEN);
    let page = |path: &str| visitor.get(path).text(200).to_lowercase();

    let status = run(&cli, "status").out;
    assert!(status.contains("6: 4 down, 1 unknown, 1 up"), "{status}");
    let positions = ["confirmed is", "silenced is", "silent is", "recovered is"]
        .map(|it| status.find(it).unwrap());
    assert!(positions.is_sorted(), "{status}");
    assert!(ok(&cli, "cluster list --sort urgency -o name").ends_with("recovered\n"));
    let overview = page("");
    for text in ["4 down and ", "production clusters.", "confirmed is down", "silent is unknown"] {
        assert!(overview.contains(text), "{text}: {overview}");
    }

    for (id, liveness, summary, cause) in SITUATIONS {
        let cluster = json(&cli, &format!("cluster describe {id}"));
        assert_eq!(cluster["liveness"], liveness);
        let start = cluster["liveness_since"].as_str().unwrap().get(11..19).unwrap();

        assert!(status.contains(&format!("{id} is {summary}")), "{status}");
        assert!(page("").contains(&format!("{id}<small>{summary}")), "{id}");
        let list = ok(&cli, &format!("cluster list --state {liveness} --prefix {id}"));
        assert!(list.contains(summary) && list.contains(cause), "{id}: {list}");

        // A row of the console has the state and its age. The cause is on the cluster's page.
        let list = page(&format!("/clusters?state={liveness}&text={id}"));
        let row = list.split_once("<tbody>").unwrap().1.split_once("</tr>").unwrap().0;
        for word in summary.split([' ', ':']) {
            assert!(row.contains(word), "{id} lacks {word}: {row}");
        }

        let mut views =
            vec![ok(&cli, &format!("cluster describe {id}")), page(&format!("/cluster?id={id}"))];
        if let Some(incident) = incident_of(&cli, id) {
            views.extend([
                ok(&cli, &format!("incident describe {incident}")),
                page(&format!("/incidents/{incident}")),
            ]);
        }
        let runbook = match liveness {
            "down" => "a-cluster-is-down",
            "unknown" => "an-agent-is-silent",
            _ => "",
        };
        for view in views {
            for text in [summary, cause, start, runbook] {
                assert!(view.contains(text), "{id} lacks {text}: {view}");
            }
            assert_eq!(view.contains("silenced for"), id == "silenced", "{id}: {view}");
        }
    }
}

#[tokio::test]
async fn the_incident_of_a_recovered_cluster_comes_last() {
    let (server, cli) = start(&["--heartbeat-grace", "3s"], &["back", "broken"]).await;
    let (client, visitor) = (server.replicas.client(0), Visitor::sign_in(&server, ROOT_TOKEN));
    ok(&cli, "cluster update broken --tier test --yes");

    for (problem, titles) in [
        (STORAGE, [">back is down", ">broken is down"]),
        ("", [">broken is down", ">back is up again"]),
    ] {
        wait::until_ok("the order of the incidents", || async {
            report(&client, "back", problem, 1).await;
            report(&client, "broken", STORAGE, 1).await;
            let page = visitor.get("/incidents").text(200).to_lowercase();
            let [first, second] = titles.map(|title| page.find(title));
            if first.is_some() && first < second { Ok(()) } else { Err(page) }
        })
        .await;
    }
}

#[tokio::test]
async fn gaps_in_the_coverage_stay_visible() {
    let (_key, setup) = setup_with_data_key();
    let flags: Vec<_> = setup.flags.iter().map(String::as_str).collect();
    let (server, cli) = start(&flags, &["hr", "lab"]).await;
    let file = cli.home().join("fleet.yaml");
    let document = "
        clusters: {lab: {tier: test}}
        receivers:
          pager: {kind: slack, urls: ['http://127.0.0.1:1/a'], min_severity: critical}
          team: {kind: slack, urls: ['http://127.0.0.1:1/b'], clusters: [lba]}
        policies: {readers: {selector: team=none, principals: [allClusterUsers], roles: [repoReader]}}";
    fs::write(&file, document).unwrap();

    let apply = || run(&cli, &format!("apply -f {}", file.display()));
    for text in [apply().err, apply().err, run(&cli, "doctor").out] {
        for gap in ["team matches no cluster", "ID is \"lab\"", "readers matches no"] {
            assert!(text.contains(gap), "{gap}: {text}");
        }
    }
    assert_eq!(apply().code, 7, "the cluster lba does not exist");

    assert!(ok(&cli, "cluster describe hr").contains("a critical incident, sent to pager"));
    assert!(ok(&cli, "cluster describe lab").contains("a warning, sent to nobody"));
    let receivers = json(&cli, "receiver list");
    assert_eq!([0, 1].map(|at| receivers["receivers"][at]["matched_clusters"].clone()), [1, 0]);
    let visitor = Visitor::sign_in(&server, ROOT_TOKEN);
    for path in ["/notifications", "/policies"] {
        assert!(visitor.get(path).text(200).contains("matches no cluster"), "{path}");
    }

    let widened = ok(&cli, "policy update readers -l tier=production --yes");
    assert!(widened.contains("no longer limited to team=none"), "{widened}");
}

#[tokio::test]
async fn an_edit_does_not_overwrite_the_change_of_a_colleague() {
    let (server, cli) = start(&[], &["hr"]).await;
    ok(&cli, "policy create readers --cluster hr --user a@example.com --role repoReader --yes");
    let visitor = Visitor::sign_in(&server, ROOT_TOKEN);
    let form = visitor.get("/policies/edit?policy=readers").text(200);
    let version = between(&form, r#"name="version" value=""#, '"');

    ok(&cli, "policy update readers --add-principal b@example.com --yes");
    ok(&cli, "cluster update hr --tier production");
    ok(&cli, "auth set enterprise onCall robot:job");
    let policy = format!(
        "name=readers&clusters=hr&principal=a@example.com&roles=repoWriter&version={version}"
    );
    for (path, entered) in [
        ("/policies/edit?policy=readers", policy.as_str()),
        ("/cluster/edit?id=hr", "tier=test&shown-tier="),
        (
            "/access/roles",
            "principal=robot:job&roles=debugger&shown-principal=robot:job&shown-roles=",
        ),
    ] {
        assert!(
            visitor.post(path, entered).text(409).contains("Somebody else has changed"),
            "{path}"
        );
    }
}
