//! Two members with the same ID, which send the requests of Pachyderm's chart at their start.

use std::fs;

use muster_pachyderm::identity_v2::OidcClient;
use muster_pachyderm::license_v2::AddClusterRequest;

use crate::support::auth::{ROOT_TOKEN, owned, root_cli, start_setup_with_auth, with_token};
use crate::support::identity_admin::{IdentityAdmin, setup_with_data_key};
use crate::support::process::{Process, tail};
use crate::support::replicas::muster;
use crate::support::{ports, wait};

#[tokio::test]
async fn a_warning_precedes_the_replacement_of_another_cluster() {
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let client = replicas.client(0);
    let start_member = async |name: &str, host: &str| {
        let registration = AddClusterRequest {
            id: "pachd".to_owned(),
            address: "grpc://pachd:30650".to_owned(),
            cluster_deployment_id: name.to_owned(),
            ..AddClusterRequest::default()
        };
        let application = OidcClient {
            id: "pachd".to_owned(),
            name: "pachd".to_owned(),
            redirect_uris: owned(&[&format!("https://{host}/callback")]),
            secret: format!("secret-of-{name}"),
            ..OidcClient::default()
        };
        let added = client.license.clone().add_cluster(with_token(registration, ROOT_TOKEN)).await;
        let created = IdentityAdmin::new(&client).create_client(&application).await;
        let warnings = [added.err(), created.err()].into_iter().flatten();
        warnings.filter(|it| it.metadata().get_bin("muster-warning-bin").is_some()).count()
    };
    let conflicts = || {
        let of =
            |kind| replicas.metric(0, &format!("muster_id_conflicts_total{{kind=\"{kind}\"}}"));
        (of("cluster"), of("client"))
    };
    assert_eq!(start_member("emea", "emea.example").await, 0);
    assert_eq!(start_member("emea", "emea.example").await, 0, "a restart is no conflict");
    assert_eq!(conflicts(), (Some(0), Some(0)));

    assert_eq!(start_member("apac", "apac.example").await, 2);
    assert_eq!(conflicts(), (Some(1), Some(1)));
    replicas.wait_log_line(0, &["cluster ID belongs to another cluster", "emea", "apac"]);
    replicas.wait_log_line(0, &["OIDC client ID belongs to", "emea.example", "apac.example"]);
    assert_eq!(start_member("us", "emea.example").await, 1, "the client is that of an upgrade");
    assert_eq!(conflicts(), (Some(2), Some(1)));
    assert!(!replicas.log_text(0).contains("secret-of-"));

    let own = "grpc://own.example:30650";
    for (id, address, user_address) in [("own", own, ""), ("proxied", "grpc://pachd:30650", own)] {
        for deployment in ["installed", "upgraded"] {
            let registration = AddClusterRequest {
                id: id.to_owned(),
                address: address.to_owned(),
                user_address: user_address.to_owned(),
                cluster_deployment_id: deployment.to_owned(),
                ..AddClusterRequest::default()
            };
            let request = with_token(registration, ROOT_TOKEN);
            let added = client.license.clone().add_cluster(request).await;
            assert_eq!(added.is_ok(), deployment == "installed");
        }
    }
    assert_eq!(conflicts(), (Some(2), Some(1)), "an upgrade at its own address is no conflict");

    let cli = root_cli(&replicas, 0);
    let ran = cli.run(&["license", "update-cluster", "--id=pachd", "--cluster-deployment-id=apac"]);
    assert!(
        ran.code == 0 && ran.err.contains("warning: cluster registration taken over"),
        "{ran:?}"
    );

    let (token, log) = (replicas.folder().join("root"), replicas.folder().join("agent.log"));
    fs::write(&token, ROOT_TOKEN).unwrap();
    let mut agent = muster();
    agent.args(["agent", "--id=pachd", "--address=grpc://other:30650"]);
    agent.arg(format!("--listen=127.0.0.1:{}", ports::free()));
    agent.args(["--enterprise-server", &replicas.pachd_address(0)]);
    agent.arg("--enterprise-server-token-file").arg(token).current_dir(replicas.folder());
    let _agent = Process::spawn("agent", &mut agent, &log);
    wait::until("a warning of the agent", || {
        tail(&log, 50).contains("cluster ID belongs to another cluster").then_some(())
    });
}
