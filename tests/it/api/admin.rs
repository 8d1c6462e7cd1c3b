//! Identity, version and health of a server, and its configuration from the environment.

use expect_test::expect;
use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_pachyderm::pfs_v2::Project;
use muster_pachyderm::versionpb_v2::Version;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::transcript::Transcript;
use crate::support::wait;

#[tokio::test]
async fn server_reports_identity_version_and_health() {
    let replicas = Replicas::start(1);
    let client = replicas.client(0);
    let request = InspectClusterRequest {
        client_version: Some(Version { major: 2, minor: 11, micro: 6, ..Version::default() }),
        current_project: Some(Project { name: "\u{1F9C0}/../..".to_owned() }),
    };
    let info = client.admin.clone().inspect_cluster(request).await.unwrap().into_inner();
    assert_ne!(info.id, "");
    assert_ne!(info.deployment_id, "");
    assert!(info.warnings_ok);
    let version = client.version().await.unwrap();
    assert_eq!((version.major, version.minor, version.micro), (2, 11, 6));
    // The gRPC health service follows `/readyz` with a short delay.
    wait::until_ok("the health status SERVING", || async {
        let request = HealthCheckRequest { service: String::new() };
        let health = HealthClient::new(client.channel.clone()).check(request).await;
        let status = health.unwrap().into_inner().status;
        if status == 1 { Ok(()) } else { Err(format!("status {status}")) }
    })
    .await;
}

#[test]
fn inspect_cluster_output_matches_pachctl() {
    let replicas = Replicas::start(1);
    let cli = Cli::connected(&replicas.pachd_address(0));
    let id = cli.ok(&["inspect", "cluster"]);
    let mut transcript = Transcript::new(&cli, &replicas);
    transcript
        .replace(id.trim(), "ID")
        .run("inspect cluster")
        .run("inspect cluster --raw")
        .run("inspect cluster --raw -o yaml")
        .run("inspect cluster -o yaml")
        .run("inspect cluster x")
        .run("inspect cluster --bogus");
    expect![[r#"
        $ inspect cluster
        ID
        $ inspect cluster --raw
        {
          "id": "ID",
          "deployment_id": "ID",
          "warnings_ok": true
        }
        (no newline)
        $ inspect cluster --raw -o yaml
        id: "ID"
        deployment_id: "ID"
        warnings_ok: true
        $ inspect cluster -o yaml
        2| cannot set --output (-o) without --raw
        exit 1
        $ inspect cluster x
        2| expected 0 arguments, got 1
        2| 
        2| Usage: muster inspect cluster [OPTIONS]
        exit 1
        $ inspect cluster --bogus
        2| Error: unknown flag: --bogus
        2| Usage: muster inspect cluster [OPTIONS]
        2| 
        2| unknown flag: --bogus
        exit 1
    "#]]
    .assert_eq(&transcript.text);
}

#[tokio::test]
async fn replicas_share_a_permanent_deployment_id() {
    let mut replicas = Replicas::start(3);
    let mut ids = Vec::new();
    for at in 0..3 {
        ids.push(replicas.client(at).inspect().await.unwrap().deployment_id);
    }
    replicas.restart(0);
    ids.push(replicas.client(0).inspect().await.unwrap().deployment_id);
    ids.dedup();
    assert_eq!(ids.len(), 1, "{ids:?}");
}

#[tokio::test]
async fn bootstrap_from_the_environment_is_idempotent() {
    let code = code();
    let setup = Setup {
        env: vec![
            ("LICENSE_KEY".to_owned(), code.clone()),
            ("ENTERPRISE_SECRET".to_owned(), "a secret of the environment".to_owned()),
        ],
        ..Setup::default()
    };
    let mut replicas = Replicas::start_with(1, setup);
    let state = wait::until_ok("the license of the environment", || async {
        let license = replicas.client(0).license().await.map_err(|e| e.to_string())?;
        if license.activation_code == code { Ok(license.state) } else { Err("none".to_owned()) }
    })
    .await;
    assert_eq!(state, 1);
    replicas.restart(0);
    assert_eq!(replicas.client(0).license().await.unwrap().activation_code, code);
    let refused = replicas.client(0).activate(&code).await.unwrap_err();
    let text = "license.Activate() is disabled when the license key is configured via environment";
    assert!(refused.message().starts_with(text), "{refused:?}");
}
