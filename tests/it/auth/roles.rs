//! Activation and configuration of auth, roles, groups and permissions.

use std::fs;

use futures::future::join_all;
use muster_pachyderm::auth_v2::{
    ActivateRequest, AuthorizeRequest, DeactivateRequest, GetConfigurationRequest,
    GetPermissionsForPrincipalRequest, GetPermissionsRequest, GetRoleBindingRequest,
    GetUsersRequest, ModifyMembersRequest, OidcConfig, Permission, RevokeAuthTokenRequest,
    RotateRootTokenRequest, SetConfigurationRequest, SetGroupsForUserRequest,
};
use muster_proto::v1::StatusRequest;

use crate::support::auth::{
    AUTH_OFF, ROOT_TOKEN, TOKEN_UNKNOWN, cluster_resource, create_robot_token, environment, owned,
    restore, root_cli, set_roles, start_setup_with_auth, start_with_auth, token_info, use_token,
    who_am_i, with_token,
};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::{Client, timestamp};
use crate::support::identity_admin::setup_with_data_key;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// The role bindings of the server, one line for each principal.
async fn bindings(client: &Client, token: &str) -> Vec<String> {
    let request = with_token(GetRoleBindingRequest { resource: Some(cluster_resource()) }, token);
    let response = client.auth.clone().get_role_binding(request).await.unwrap().into_inner();
    let entries = response.binding.unwrap().entries.into_iter();
    let mut lines: Vec<String> = entries
        .map(|(name, roles)| {
            let mut roles: Vec<String> = roles.roles.into_keys().collect();
            roles.sort();
            format!("{name} {}", roles.join(","))
        })
        .collect();
    lines.sort();
    lines
}

const INITIAL_BINDINGS: [&str; 3] = [
    "allClusterUsers projectCreator",
    "internal:auth-server clusterAdmin",
    "pach:root clusterAdmin",
];

async fn configuration(client: &Client, token: &str) -> OidcConfig {
    let request = with_token(GetConfigurationRequest {}, token);
    let response = client.auth.clone().get_configuration(request).await.unwrap();
    response.into_inner().configuration.unwrap()
}

async fn configure(client: &Client, configuration: Option<OidcConfig>) {
    let request = with_token(SetConfigurationRequest { configuration }, ROOT_TOKEN);
    client.auth.clone().set_configuration(request).await.unwrap();
}

fn example_configuration() -> OidcConfig {
    OidcConfig {
        issuer: "http://pachd:1658/".to_owned(),
        client_id: "pachd".to_owned(),
        redirect_uri: "http://pachd:1657/authorization-code/callback".to_owned(),
        localhost_issuer: true,
        ..OidcConfig::default()
    }
}

async fn activate(client: &Client, root_token: &str) -> String {
    let request = ActivateRequest { root_token: root_token.to_owned() };
    client.auth.clone().activate(request).await.unwrap().into_inner().pach_token
}

async fn deactivate(client: &Client) {
    client.auth.clone().deactivate(with_token(DeactivateRequest {}, ROOT_TOKEN)).await.unwrap();
}

#[tokio::test]
async fn d39_each_activation_starts_with_initial_bindings_and_configuration() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    assert_eq!(bindings(&client, ROOT_TOKEN).await, INITIAL_BINDINGS);
    for token in ["", "nonsense", ROOT_TOKEN] {
        let again =
            client.auth.clone().activate(with_token(ActivateRequest::default(), token)).await;
        assert_eq!(again.unwrap_err().message(), "the auth service is already activated");
    }
    set_roles(&client, ROOT_TOKEN, "robot:r", &["robotUser"]).await.unwrap();
    configure(&client, Some(example_configuration())).await;
    deactivate(&client).await;
    assert_eq!(who_am_i(&client, ROOT_TOKEN).await.unwrap_err().message(), AUTH_OFF);
    assert_eq!(client.clusters().await.unwrap().len(), 1, "no token is needed");
    let generated = activate(&client, "").await;
    assert_eq!((generated.len(), generated.chars().nth(12)), (32, Some('4')));
    assert_eq!(who_am_i(&client, &generated).await.unwrap().username, "pach:root");
    assert_eq!(who_am_i(&client, ROOT_TOKEN).await.unwrap_err().message(), TOKEN_UNKNOWN);
    assert_eq!(bindings(&client, &generated).await, INITIAL_BINDINGS);
    assert_eq!(configuration(&client, &generated).await, OidcConfig::default());
}

#[tokio::test]
async fn configuration_survives_a_round_trip_through_pachctl() {
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let (client, cli) = (replicas.client(0), root_cli(&replicas, 0));
    let config = OidcConfig {
        client_secret: "a client secret".to_owned(),
        scopes: owned(&["openid"]),
        ..example_configuration()
    };
    configure(&client, Some(config.clone())).await;
    assert_eq!(configuration(&client, ROOT_TOKEN).await, config);
    for format in ["json", "yaml"] {
        let document = cli.ok(&["auth", "get-config", "-o", format]);
        configure(&client, None).await;
        assert_eq!(configuration(&client, ROOT_TOKEN).await, OidcConfig::default());
        cli.ok_with(&["auth", "set-config"], &document);
        assert_eq!(configuration(&client, ROOT_TOKEN).await, config, "{document}");
    }
}

#[tokio::test]
async fn changes_are_visible_on_all_replicas_at_once() {
    let replicas = start_with_auth(3).await;
    let clients = [0, 1, 2].map(|at| replicas.client(at));
    let results = async |token: &str| {
        let results = join_all(clients.iter().map(|client| who_am_i(client, token))).await;
        let texts = results.into_iter().map(|result| match result {
            Ok(found) => found.username,
            Err(status) => status.message().to_owned(),
        });
        texts.collect::<Vec<String>>()
    };
    for (number, client) in clients.iter().enumerate() {
        let token = create_robot_token(client, "r", 0).await;
        assert_eq!(results(&token).await, ["robot:r"; 3]);
        for revoked in [1, 0] {
            let request = with_token(RevokeAuthTokenRequest { token: token.clone() }, ROOT_TOKEN);
            let response = client.auth.clone().revoke_auth_token(request).await.unwrap();
            assert_eq!(response.into_inner().number, revoked);
            assert_eq!(results(&token).await, [TOKEN_UNKNOWN; 3]);
        }
        let config = OidcConfig { client_id: format!("{number}"), ..example_configuration() };
        configure(client, Some(config.clone())).await;
        for found in join_all(clients.iter().map(|other| configuration(other, ROOT_TOKEN))).await {
            assert_eq!(found, config);
        }
        deactivate(client).await;
        assert_eq!(results(ROOT_TOKEN).await, [AUTH_OFF; 3]);
        activate(client, ROOT_TOKEN).await;
        assert_eq!(results(ROOT_TOKEN).await, ["pach:root"; 3]);
    }
}

#[tokio::test]
async fn groups_of_a_principal_are_changed_and_listed() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let token = create_robot_token(&client, "r", 0).await;
    set_roles(&client, ROOT_TOKEN, "group:g", &["licenseAdmin"]).await.unwrap();
    let roles = async || {
        let request =
            with_token(GetPermissionsRequest { resource: Some(cluster_resource()) }, &token);
        client.auth.clone().get_permissions(request).await.unwrap().into_inner().roles
    };
    let modify = async |add: &[&str], remove: &[&str]| {
        let group = "group:g".to_owned();
        let request =
            ModifyMembersRequest { group: group.clone(), add: owned(add), remove: owned(remove) };
        client.auth.clone().modify_members(with_token(request, ROOT_TOKEN)).await.unwrap();
        let request = with_token(GetUsersRequest { group }, ROOT_TOKEN);
        client.auth.clone().get_users(request).await.unwrap().into_inner().usernames
    };
    assert_eq!(roles().await, ["projectCreator"]);
    assert_eq!(modify(&["robot:r", "robot:s"], &[]).await, ["robot:r", "robot:s"]);
    assert_eq!(roles().await, ["licenseAdmin", "projectCreator"]);
    assert_eq!(modify(&["robot:r"], &["robot:r"]).await, ["robot:s"], "removal takes precedence");
    assert_eq!(roles().await, ["projectCreator"]);

    let groups = owned(&["group:a", "group:b"]);
    let request = SetGroupsForUserRequest { username: "robot:r".to_owned(), groups };
    client.auth.clone().set_groups_for_user(with_token(request, ROOT_TOKEN)).await.unwrap();
    let cli = root_cli(&replicas, 0);
    assert_eq!(cli.ok(&["auth", "get-groups"]), "\n");
    assert_eq!(cli.ok(&["auth", "get-groups", "robot:r"]), "group:a\ngroup:b\n");
    use_token(&cli, &token);
    assert_eq!(cli.ok(&["auth", "get-groups"]), "group:a\ngroup:b\n");
}

#[tokio::test]
async fn permissions_include_those_of_all_users() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let token = create_robot_token(&client, "r", 0).await;
    let authorize = async |permissions: &[Permission]| {
        let permissions = permissions.iter().map(|it| i32::from(*it)).collect();
        let request = AuthorizeRequest { resource: Some(cluster_resource()), permissions };
        client.auth.clone().authorize(with_token(request, &token)).await.unwrap().into_inner()
    };
    let response = authorize(&[Permission::ProjectCreate, Permission::RepoRead]).await;
    assert!(!response.authorized);
    assert_eq!(response.satisfied, [i32::from(Permission::ProjectCreate)]);
    assert_eq!(response.missing, [i32::from(Permission::RepoRead)]);
    assert_eq!(response.principal, "robot:r");
    for (roles, is_authorized) in [(&["projectCreator"][..], true), (&[][..], false)] {
        set_roles(&client, ROOT_TOKEN, "allClusterUsers", roles).await.unwrap();
        assert_eq!(authorize(&[Permission::ProjectCreate]).await.authorized, is_authorized);
        let request =
            with_token(GetPermissionsRequest { resource: Some(cluster_resource()) }, &token);
        let own = client.auth.clone().get_permissions(request).await.unwrap().into_inner();
        assert_eq!(
            (&own.roles[..], own.permissions.is_empty()),
            (&owned(roles)[..], !is_authorized)
        );
        let principal = "robot:r".to_owned();
        let request =
            GetPermissionsForPrincipalRequest { resource: Some(cluster_resource()), principal };
        let found = client
            .auth
            .clone()
            .get_permissions_for_principal(with_token(request, ROOT_TOKEN))
            .await;
        assert_eq!(found.unwrap().into_inner(), own);
    }
}

#[tokio::test]
async fn expired_license_locks_out_all_but_administrators_and_pipelines() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let token = create_robot_token(&client, "r", 0).await;
    restore(&client, token_info("pipeline:default/edges", "a-pipeline-token", None)).await.unwrap();
    let request = muster_pachyderm::license_v2::ActivateRequest {
        activation_code: code(),
        expires: Some(timestamp(1_600_000_000)),
    };
    client.license.clone().activate(with_token(request, ROOT_TOKEN)).await.unwrap();
    let rejected = who_am_i(&client, &token).await.unwrap_err();
    assert!(rejected.message().starts_with("Pachyderm Enterprise is not active"), "{rejected:?}");
    let pipeline = who_am_i(&client, "a-pipeline-token").await.unwrap();
    assert_eq!(pipeline.username, "pipeline:default/edges");
    set_roles(&client, ROOT_TOKEN, "robot:r", &["clusterAdmin"]).await.unwrap();
    assert_eq!(who_am_i(&client, &token).await.unwrap().username, "robot:r");
}

#[tokio::test]
async fn environment_activates_auth_and_sets_the_roles_at_every_start() {
    let env = environment(&[("AUTH_CLUSTER_RBAC", "robot:boss:\n- clusterAdmin\n")]);
    let mut replicas = Replicas::start_with(3, Setup { env, ..Setup::default() });
    let expected =
        ["internal:auth-server clusterAdmin", "pach:root clusterAdmin", "robot:boss clusterAdmin"];
    let wait_bindings = async |client: Client| {
        wait::until_ok("the roles of the environment", || async {
            who_am_i(&client, ROOT_TOKEN).await.map_err(|status| status.to_string())?;
            let found = bindings(&client, ROOT_TOKEN).await;
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    };
    wait_bindings(replicas.client(1)).await;
    let client = replicas.client(0);
    let refused = set_roles(&client, ROOT_TOKEN, "robot:late", &["debugger"]).await.unwrap_err();
    assert!(refused.message().contains("AUTH_CLUSTER_RBAC"), "{refused:?}");
    let request = with_token(RotateRootTokenRequest::default(), ROOT_TOKEN);
    let rejected = client.auth.clone().rotate_root_token(request).await.unwrap_err();
    assert!(rejected.message().starts_with("RotateRootToken() is disabled"), "{rejected:?}");
    replicas.restart(0);
    wait_bindings(replicas.client(0)).await;

    let other = "another-root-token-of-the-environment";
    replicas.terminate(0);
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.env("AUTH_ROOT_TOKEN", other));
    replicas.wait_replica_ready(0);
    wait::until_ok("the other root token", || who_am_i(&client, other)).await;
    assert_eq!(
        who_am_i(&replicas.client(1), ROOT_TOKEN).await.unwrap_err().message(),
        TOKEN_UNKNOWN
    );

    // The replaced token returns only with a complete rollback.
    replicas.restart(1);
    wait::until_ok("the notice", || async {
        let status = client.replica.clone().status(with_token(StatusRequest {}, other)).await;
        let notices = status.unwrap().into_inner().notices.concat();
        if notices.contains("AUTH_ROOT_TOKEN") { Ok(()) } else { Err(notices) }
    })
    .await;
    replicas.restart(2);
    who_am_i(&client, other).await.unwrap();
    replicas.restart(0);
    wait::until_ok("the first root token", || who_am_i(&client, ROOT_TOKEN)).await;
}

#[tokio::test]
async fn commands_with_an_address_read_the_token_from_a_file() {
    let replicas = start_with_auth(1).await;
    let cli = Cli::new();
    let (file, address) = (cli.home().join("token"), replicas.pachd_address(0));
    let without_token = ["cluster", "list", "--address", &address];
    let rejected = cli.fails(&without_token);
    assert!(rejected.contains("no authentication token"), "{rejected}");
    assert!(rejected.contains("or use --token-file"), "{rejected}");
    let list = [&without_token[..], &["--token-file", file.to_str().unwrap()]].concat();
    assert!(cli.fails(&list).contains("cannot read the token in"));
    for (token, error) in
        [("\n", "contains no token"), ("wrong", TOKEN_UNKNOWN), ("\u{7f}", "is invalid")]
    {
        fs::write(&file, token).unwrap();
        let rejected = cli.fails(&list);
        assert!(rejected.contains(error), "{rejected}");
    }
    fs::write(&file, format!("{ROOT_TOKEN}\n")).unwrap();
    cli.ok(&list);
}
