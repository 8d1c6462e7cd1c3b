//! What other hosts can do before auth is active, and who gets the root token.

use muster_pachyderm::auth_v2::ActivateRequest;
use muster_pachyderm::license_v2::{self, AddClusterRequest, GetActivationCodeRequest};
use muster_proto::v1::SaveSnapshotRequest;
use tonic::{Code, Request};

use crate::support::auth::{ROOT_TOKEN, activate_enterprise, root_cli, start_with_auth, who_am_i};
use crate::support::authority::code;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// As it arrives through a proxy on the server's host.
fn from_other_host<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("x-forwarded-for", "192.0.2.1".parse().unwrap());
    request
}

#[tokio::test]
async fn other_hosts_can_only_activate_a_server_unless_it_is_insecure() {
    for (flags, expected) in [(&[][..], Code::PermissionDenied), (&["--insecure"], Code::Ok)] {
        let replicas = Replicas::start_with(1, Setup::with_flags(flags));
        let mut client = replicas.client(0);
        let license = license_v2::ActivateRequest { activation_code: code(), expires: None };
        client.license.activate(from_other_host(license)).await.unwrap();

        let registration = |id: &str| {
            let address = "grpc://localhost:1653".to_owned();
            from_other_host(AddClusterRequest { id: id.to_owned(), address, ..<_>::default() })
        };
        client.license.add_cluster(registration("localhost")).await.unwrap();
        let results = [
            client.license.add_cluster(registration("other")).await.err(),
            client
                .license
                .get_activation_code(from_other_host(GetActivationCodeRequest {}))
                .await
                .err(),
            client.replica.fetch_snapshot(from_other_host(SaveSnapshotRequest {})).await.err(),
        ];
        assert_eq!(results.map(|it| it.map_or(Code::Ok, |status| status.code())), [expected; 3]);
    }
}

#[tokio::test]
async fn a_second_activation_gets_no_root_token() {
    let replicas = Replicas::start(1);
    let mut client = replicas.client(0);
    activate_enterprise(&client).await;
    let first = client.auth.activate(ActivateRequest::default()).await.unwrap().into_inner();
    let second = client.auth.activate(ActivateRequest::default()).await.unwrap_err();
    assert!(second.message().contains("already activated"), "{second}");
    assert_eq!(who_am_i(&client, &first.pach_token).await.unwrap().username, "pach:root");
}

#[tokio::test]
async fn a_configured_root_token_activates_auth_with_the_license() {
    let env = vec![("AUTH_ROOT_TOKEN".to_owned(), ROOT_TOKEN.to_owned())];
    let replicas = Replicas::start_with(1, Setup { env, ..Setup::default() });
    let mut client = replicas.client(0);
    activate_enterprise(&client).await;
    assert!(client.auth.activate(ActivateRequest::default()).await.is_err());
    wait::until_ok("auth", || who_am_i(&client, ROOT_TOKEN)).await;
}

#[tokio::test]
async fn an_unexpanded_variable_is_no_secret() {
    let replicas = start_with_auth(1).await;
    let cli = root_cli(&replicas, 0);
    for command in [
        "license add-cluster --id a --address grpc://a.example:30650 --secret ${SECRET}",
        "auth rotate-root-token --supply-token ${ROOT_TOKEN_OF_THE_ENTERPRISE_SERVER}",
    ] {
        let error = cli.fails(&command.split(' ').collect::<Vec<_>>());
        assert!(error.contains("is the name of a variable"), "{command}: {error}");
    }
}
