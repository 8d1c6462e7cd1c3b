//! `muster auth`: output and requests as of pachctl 2.11.6, with a replica and with mocks of pachd.
//!
//! Intended differences: an unknown subcommand is an error; principals, roles and groups are
//! sorted; `activate` and `deactivate` succeed on servers without repos, pipelines or an identity
//! provider; after a failed activation the OIDC client is deleted at the server that created it.

use std::process::Output;

use expect_test::expect;
use muster_pachyderm::admin_v2::ClusterInfo;
use muster_pachyderm::auth_v2::{
    ActivateResponse, AuthenticateResponse, SetConfigurationRequest, WhoAmIResponse,
};
use muster_pachyderm::identity_v2::{
    CreateOidcClientResponse, GetIdentityServerConfigResponse, IdentityServerConfig, OidcClient,
};

use crate::support::auth::{
    AUTH_OFF, ROOT_TOKEN, TOKEN_UNKNOWN, activate_enterprise, create_robot_token, set_roles,
    start_with_auth, use_token, who_am_i,
};
use crate::support::cli::Cli;
use crate::support::mock_pachd::{MockPachd, MockResponse, fails, responds};
use crate::support::replicas::{Replicas, muster};
use crate::support::transcript::Transcript;

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "a transcript")]
async fn d49_auth_output_matches_pachctl() {
    let replicas = Replicas::start(1);
    activate_enterprise(&replicas.client(0)).await;
    let cli = Cli::connected(&replicas.pachd_address(0));
    let mut transcript = Transcript::new(&cli, &replicas);
    let root = format!("{ROOT_TOKEN}\n");
    transcript
        .replace(ROOT_TOKEN, "ROOT")
        .run("auth whoami")
        .run("auth get cluster")
        .run("auth get-robot-token r")
        .run("auth login")
        .run_with("auth activate --enterprise --only-activate --supply-root-token", "")
        .run_with("auth activate --enterprise --only-activate --supply-root-token", &root)
        .run_with("auth activate --supply-root-token --only-activate any words", &root)
        .run_with("auth activate --supply-root-token", &root)
        .run("auth whoami and more")
        .run("auth whoami -o xml")
        .run("auth get-config")
        .run("auth get-config -o xml")
        .run("auth set-config -f ")
        .run("auth set-config -f missing")
        .run_with("auth set-config", "")
        .run_with("auth set-config", "issuer: [\n")
        .run_with("auth set-config", "{\"localhost_issuer\": 5}\n")
        .run("auth get cluster")
        .run("auth set cluster repoReader,repoOwner robot:r")
        .run("auth set enterprise licenseAdmin robot:b")
        .run("auth get enterprise")
        .run("auth set enterprise none robot:b")
        .run("auth set cluster nonsense robot:r")
        .run("auth set cluster none pach:root")
        .run("auth get enterprise")
        .run("auth get project default")
        .run("auth set project default projectOwner robot:r")
        .run("auth get repo x")
        .run("auth get repos x --project p")
        .run("auth set repo x repoReader robot:r")
        .run("auth check project default")
        .run("auth check repo x robot:r")
        .run("auth get repo")
        .run("auth set cluster repoReader")
        .run("auth roles-for-permission REPO_READ")
        .run("auth roles-for-permission nope")
        .run("auth roles-for-permission")
        .run("auth get-robot-token")
        .run("auth get-robot-token r --ttl x")
        .run("auth get-robot-token r --ttl 1h")
        .run("auth get-robot-token r")
        .run("auth get-groups")
        .run("auth get-groups robot:r")
        .run("auth get-groups robot:r robot:s")
        .run("auth revoke")
        .run("auth revoke --token a --user b")
        .run("auth revoke --user robot:r")
        .run("auth revoke --user robot:r")
        .run("auth revoke --token nonsense")
        .run_with("auth use-auth-token", "")
        .run("auth use-auth-token x")
        .run_with("auth use-auth-token --enterprise", "nonsense\n")
        .run("auth whoami")
        .run("auth logout whatever it says")
        .run("auth whoami")
        .run_with("auth use-auth-token", &root)
        .run("auth rotate-root-token --supply-token another-root-token-of-the-tests-1234")
        .run("auth whoami")
        .run_with("auth use-auth-token", "another-root-token-of-the-tests-1234\n")
        .run_with("auth deactivate", "no\n")
        .run_with("auth deactivate", "y")
        .run_with("auth deactivate for ever", "yes\n")
        .run("auth bogus");
    expect![[r#"
        $ auth whoami
        2| error: the auth service is not activated
        exit 1
        $ auth get cluster
        2| the auth service is not activated
        exit 1
        $ auth get-robot-token r
        2| the auth service is not activated
        exit 1
        $ auth login
        2| no authentication providers are configured
        exit 1
        E$ auth activate --enterprise --only-activate --supply-root-token
        2| error reading token: EOF
        exit 1
        E$ auth activate --enterprise --only-activate --supply-root-token
        WARNING: DO NOT LOSE THE AUTH TOKEN BELOW. STORE IT SECURELY FOR THE LIFE OF THE CLUSTER.THIS TOKEN WILL ALWAYS HAVE ADMIN ACCESS TO FIX THE CLUSTER CONFIGURATION.
        Pachyderm root token:
        ROOT
        2| Stored the token in the context test.
        $ auth activate --supply-root-token --only-activate any words
        WARNING: DO NOT LOSE THE AUTH TOKEN BELOW. STORE IT SECURELY FOR THE LIFE OF THE CLUSTER.THIS TOKEN WILL ALWAYS HAVE ADMIN ACCESS TO FIX THE CLUSTER CONFIGURATION.
        Pachyderm root token:
        ROOT
        2| Stored the token in the context test.
        $ auth activate --supply-root-token
        WARNING: DO NOT LOSE THE AUTH TOKEN BELOW. STORE IT SECURELY FOR THE LIFE OF THE CLUSTER.THIS TOKEN WILL ALWAYS HAVE ADMIN ACCESS TO FIX THE CLUSTER CONFIGURATION.
        Pachyderm root token:
        ROOT
        2| Stored the token in the context test.
        2| failed to configure OIDC client ID: secrets are stored encrypted only: give every replica the same --data-key-file
        exit 1
        $ auth whoami and more
        You are "pach:root"
        $ auth whoami -o xml
        2| error: invalid value 'xml' for '--output <FORMAT>'
        2|   [possible values: json]
        2| 
        2| For more information, try '--help'.
        exit 1
        $ auth get-config
        {}

        $ auth get-config -o xml
        2| unrecognized encoding: "xml" (must be "yaml" or "json")
        exit 1
        $ auth set-config -f 
        2| error: a value is required for '--file <FILE>' but none was supplied
        2| 
        2| For more information, try '--help'.
        exit 1
        $ auth set-config -f missing
        2| could not read config from "missing": open missing: no such file or directory
        exit 1
        $ auth set-config
        2| could not parse config: it is empty
        exit 1
        $ auth set-config
        2| could not parse config: expected string scalar at line 1, column 9
        exit 1
        $ auth set-config
        2| could not parse config: invalid boolean at line 1, column 22
        exit 1
        $ auth get cluster
        allClusterUsers: [projectCreator]
        internal:auth-server: [clusterAdmin]
        pach:root: [clusterAdmin]
        $ auth set cluster repoReader,repoOwner robot:r
        2| robot:r has got repoOwner, repoReader at SERVER.
        E$ auth set enterprise licenseAdmin robot:b
        2| robot:b has got licenseAdmin at SERVER.
        E$ auth get enterprise
        allClusterUsers: [projectCreator]
        internal:auth-server: [clusterAdmin]
        pach:root: [clusterAdmin]
        robot:b: [licenseAdmin]
        robot:r: [repoOwner repoReader]
        E$ auth set enterprise none robot:b
        2| robot:b has lost licenseAdmin at SERVER.
        $ auth set cluster nonsense robot:r
        2| unknown role "nonsense"
        2|   try:   one of these roles: accessViewer, clusterAdmin, debugger, fleetViewer, identityAdmin, idpAdmin, licenseAdmin, lokiLogReader, oidcAppAdmin, onCall, pachdLogReader, projectCreator, projectOwner, projectViewer, projectWriter, repoOwner, repoReader, repoWriter, robotUser, secretAdmin
        exit 1
        $ auth set cluster none pach:root
        2| cannot modify cluster role bindings for pach: users
        exit 1
        E$ auth get enterprise
        allClusterUsers: [projectCreator]
        internal:auth-server: [clusterAdmin]
        pach:root: [clusterAdmin]
        robot:r: [repoOwner repoReader]
        $ auth get project default
        $ auth set project default projectOwner robot:r
        2| no role binding exists for PROJECT default
        exit 1
        $ auth get repo x
        $ auth get repos x --project p
        $ auth set repo x repoReader robot:r
        2| no role binding exists for REPO default/x
        exit 1
        $ auth check project default
        2| cannot get permissions for principal: cannot evaluate role binding: no role binding exists for PROJECT default
        exit 1
        $ auth check repo x robot:r
        2| cannot evaluate role binding: no role binding exists for REPO default/x
        exit 1
        $ auth get repo
        2| expected 1 arguments, got 0
        2| 
        2| Usage: muster auth get repo [OPTIONS] <REPO>
        exit 1
        $ auth set cluster repoReader
        2| expected 2 arguments, got 1
        2| 
        2| Usage: muster auth set cluster [OPTIONS] <ROLES> <SUBJECT>
        exit 1
        $ auth roles-for-permission REPO_READ
        clusterAdmin
        projectOwner
        repoOwner
        repoReader
        repoWriter
        (no newline)
        $ auth roles-for-permission nope
        2| unknown permission "nope"
        exit 1
        $ auth roles-for-permission
        2| expected 1 arguments, got 0
        2| 
        2| Usage: muster auth roles-for-permission [OPTIONS] <PERMISSION>
        exit 1
        $ auth get-robot-token
        2| expected 1 arguments, got 0
        2| 
        2| Usage: muster auth get-robot-token [OPTIONS] <ROBOT>
        exit 1
        $ auth get-robot-token r --ttl x
        2| could not parse duration "x": time: invalid duration "x"
        exit 1
        $ auth get-robot-token r --ttl 1h
        Token: TOKEN
        2| token ID: ID
        $ auth get-robot-token r
        Token: TOKEN
        2| token ID: ID
        $ auth get-groups

        $ auth get-groups robot:r

        $ auth get-groups robot:r robot:s
        2| expected 0 to 1 arguments, got 2
        2| 
        2| Usage: muster auth get-groups [OPTIONS] [USER]
        exit 1
        $ auth revoke
        2| one of --token or --user must be set
        exit 1
        $ auth revoke --token a --user b
        2| only one of --token or --user may be set
        exit 1
        $ auth revoke --user robot:r
        2 auth tokens revoked
        $ auth revoke --user robot:r
        0 auth tokens revoked
        $ auth revoke --token nonsense
        0 auth tokens revoked
        $ auth use-auth-token
        Please paste your Pachyderm auth token:
        2| error reading token: EOF
        exit 1
        $ auth use-auth-token x
        2| expected 0 arguments, got 1
        2| 
        2| Usage: muster auth use-auth-token [OPTIONS]
        exit 1
        $ auth use-auth-token --enterprise
        Please paste your Pachyderm auth token:
        2| Stored the token in the context test.
        $ auth whoami
        2| error: provided auth token is corrupted or has expired (try logging in again)
        exit 1
        $ auth logout whatever it says
        2| Deleted the token of the context test.
        $ auth whoami
        2| error: no authentication token (try logging in)
        exit 1
        $ auth use-auth-token
        Please paste your Pachyderm auth token:
        2| Stored the token in the context test.
        $ auth rotate-root-token --supply-token another-root-token-of-the-tests-1234
        WARNING: DO NOT LOSE THE AUTH TOKEN BELOW. STORE IT SECURELY FOR THE LIFE OF THE CLUSTER.THIS TOKEN WILL ALWAYS HAVE ADMIN ACCESS TO FIX THE CLUSTER CONFIGURATION.
        Pachyderm auth token:
        another-root-token-of-the-tests-1234
        2| Also store the new root token where you keep the old one, such as installation/root-token: a restore needs it. Keep the old one too, until the next backup is written.
        $ auth whoami
        2| error: provided auth token is corrupted or has expired (try logging in again)
        exit 1
        $ auth use-auth-token
        Please paste your Pachyderm auth token:
        2| Stored the token in the context test.
        $ auth deactivate
        Are you sure you want to delete ALL auth information (ACLs, tokens, and admins) in this cluster, and expose ALL data? yN
        2| server: SERVER (context test)
        2| operation aborted
        exit 1
        $ auth deactivate
        Are you sure you want to delete ALL auth information (ACLs, tokens, and admins) in this cluster, and expose ALL data? yN
        2| server: SERVER (context test)
        2| EOF
        exit 1
        $ auth deactivate for ever
        Are you sure you want to delete ALL auth information (ACLs, tokens, and admins) in this cluster, and expose ALL data? yN
        2| server: SERVER (context test)
        2| Deactivated auth at SERVER.
        $ auth bogus
        2| error: unrecognized subcommand 'bogus'
        2| 
        2| 
        2| Usage: muster auth [OPTIONS] <COMMAND>
        2| 
        2| For more information, try '--help'.
        exit 1
    "#]].assert_eq(&transcript.text);
    // Commands without a subcommand print their help.
    for command in ["check", "get"] {
        assert!(cli.ok(&["auth", command]).contains(&format!("Usage: muster auth {command}")));
    }
}

/// A mock of a pachd with an identity provider. `others` replace its responses.
async fn start_pachd(others: Vec<MockResponse>) -> MockPachd {
    let info = ClusterInfo { warnings_ok: true, ..ClusterInfo::default() };
    let client = OidcClient { secret: "drawn".to_owned(), ..OidcClient::default() };
    let config = IdentityServerConfig { issuer: "http://idp".to_owned(), ..Default::default() };
    let mut all = vec![
        responds("admin_v2.API/InspectCluster", &info),
        responds("auth_v2.API/Activate", &ActivateResponse { pach_token: "root".to_owned() }),
        responds("auth_v2.API/Deactivate", &()),
        responds("auth_v2.API/SetConfiguration", &()),
        responds("pfs_v2.API/ActivateAuth", &()),
        responds("pps_v2.API/ActivateAuth", &()),
        responds("identity_v2.API/SetIdentityServerConfig", &()),
        responds(
            "identity_v2.API/GetIdentityServerConfig",
            &GetIdentityServerConfigResponse { config: Some(config) },
        ),
        responds(
            "identity_v2.API/CreateOIDCClient",
            &CreateOidcClientResponse { client: Some(client) },
        ),
        fails("identity_v2.API/GetOIDCClient", "ID does not exist"),
        responds("identity_v2.API/DeleteOIDCClient", &()),
        responds("identity_v2.API/DeleteAll", &()),
    ];
    all.extend(others);
    MockPachd::start(all).await
}

const ACTIVATE: &[&str] = &["auth", "activate"];

#[tokio::test(flavor = "multi_thread")]
async fn activation_uses_the_servers_own_identity_provider() {
    let cluster = start_pachd(Vec::new()).await;
    let cli = Cli::connected(&cluster.address);
    let ran = cli.run(ACTIVATE);
    assert_eq!((ran.code, ran.out.lines().last()), (0, Some("root")), "{ran:?}");
    assert_eq!(cli.config()["v2"]["contexts"]["test"]["session_token"], "root");
    let sent: SetConfigurationRequest = cluster.last_message("auth_v2.API/SetConfiguration");
    let sent = sent.configuration.unwrap();
    assert_eq!((sent.issuer.as_str(), sent.localhost_issuer), ("http://idp", true));
    assert_eq!((sent.client_id.as_str(), sent.client_secret.as_str()), ("pachd", "drawn"));
    assert_eq!(sent.scopes, ["email", "profile", "groups", "openid"]);
    assert_eq!(sent.redirect_uri, "http://localhost:30657/authorization-code/callback");
    let requests = [
        "admin_v2.API/InspectCluster anonymous",
        "auth_v2.API/Activate anonymous",
        "pfs_v2.API/ActivateAuth root",
        "pps_v2.API/ActivateAuth root",
        "identity_v2.API/GetIdentityServerConfig root",
        "identity_v2.API/GetOIDCClient root",
        "identity_v2.API/CreateOIDCClient root",
        "auth_v2.API/SetConfiguration root",
    ];
    assert_eq!(cluster.calls(), requests);
    cli.ok_with(&["auth", "deactivate"], "y\n");
    let requests = [
        "admin_v2.API/InspectCluster root",
        "identity_v2.API/ListOIDCClients root",
        "identity_v2.API/ListIDPConnectors root",
        "auth_v2.API/GetConfiguration root",
        "identity_v2.API/DeleteAll root",
        "auth_v2.API/Deactivate root",
    ];
    assert_eq!(cluster.calls(), requests);
}

#[tokio::test(flavor = "multi_thread")]
async fn activation_of_a_member_uses_the_enterprise_server() {
    let (server, member) = (start_pachd(Vec::new()).await, start_pachd(Vec::new()).await);
    member_cli(&member.address, &server.address).ok(ACTIVATE);
    let sent: SetConfigurationRequest = member.last_message("auth_v2.API/SetConfiguration");
    let sent = sent.configuration.unwrap();
    assert_eq!((sent.issuer.as_str(), sent.localhost_issuer), ("http://idp", false));
    let requests = [
        "admin_v2.API/InspectCluster anonymous",
        "auth_v2.API/Activate anonymous",
        "pfs_v2.API/ActivateAuth root",
        "pps_v2.API/ActivateAuth root",
        "auth_v2.API/SetConfiguration root",
    ];
    assert_eq!(member.calls(), requests);
    let requests = [
        "admin_v2.API/InspectCluster anonymous",
        "identity_v2.API/GetIdentityServerConfig anonymous",
        "identity_v2.API/GetOIDCClient anonymous",
        "identity_v2.API/CreateOIDCClient anonymous",
    ];
    assert_eq!(server.calls(), requests);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_activation_deletes_the_oidc_client() {
    let member = start_pachd(vec![fails("auth_v2.API/SetConfiguration", "broken")]).await;
    let server = start_pachd(Vec::new()).await;
    let ran = member_cli(&member.address, &server.address).run(ACTIVATE);
    assert!(ran.err.ends_with("failed to configure OIDC in pachd.: broken\n"), "{ran:?}");
    assert!(server.calls().contains(&"identity_v2.API/DeleteOIDCClient anonymous".to_owned()));

    let server = start_pachd(vec![fails("identity_v2.API/DeleteOIDCClient", "broken")]).await;
    let ran = member_cli(&member.address, &server.address).run(ACTIVATE);
    let text = "failed to rollback creation of client with ID: pachd.to retry auth activation, first delete this \
                client with 'pachctl idp delete-client pachd'.: broken: failed to configure OIDC in pachd.: broken\n";
    assert!(ran.err.ends_with(text), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_activation_steps_are_named() {
    for (method, text) in [
        ("auth_v2.API/Activate", "error activating Pachyderm auth: broken\n"),
        (
            "pfs_v2.API/ActivateAuth",
            "error configuring auth for existing PFS repos - run `pachctl auth activate` again: broken\n",
        ),
        (
            "pps_v2.API/ActivateAuth",
            "error configuring auth for existing PPS pipelines - run `pachctl auth activate` again: broken\n",
        ),
        (
            "identity_v2.API/SetIdentityServerConfig",
            "failed to configure identity server issuer: broken\n",
        ),
        ("identity_v2.API/CreateOIDCClient", "failed to configure OIDC client ID: broken\n"),
        ("auth_v2.API/SetConfiguration", "failed to configure OIDC in pachd: broken\n"),
    ] {
        let cluster = start_pachd(vec![fails(method, "broken")]).await;
        let ran =
            Cli::connected(&cluster.address).run(&["auth", "activate", "--issuer=http://new"]);
        let error = ran.err.trim_start_matches("Stored the token in the context test.\n");
        assert_eq!((ran.code, error), (1, text), "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn activation_ignores_only_unimplemented_services() {
    let unimplemented = |text: &str| {
        vec![("pfs_v2.API/ActivateAuth", Err(tonic::Status::unimplemented(text.to_owned())))]
    };
    for (text, code) in [("unknown service pfs_v2.API", 0), ("", 0), (AUTH_OFF, 1)] {
        let cluster = start_pachd(unimplemented(text)).await;
        let ran = Cli::connected(&cluster.address).run(ACTIVATE);
        assert_eq!((ran.code, ran.err.contains("PFS repos")), (code, code == 1), "{text}: {ran:?}");
    }
}

/// A command line with one server as the active context and another as the enterprise context.
fn member_cli(member: &str, server: &str) -> Cli {
    let cli = Cli::connected(member);
    cli.context("es", server);
    cli.ok(&["config", "set", "active-enterprise-context", "es"]);
    cli
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_and_tokens_are_valid_only_on_their_server() {
    let (member, server) = (start_with_auth(1).await, start_with_auth(1).await);
    set_roles(&member.client(0), ROOT_TOKEN, "robot:r", &["repoReader"]).await.unwrap();
    set_roles(&server.client(0), ROOT_TOKEN, "robot:r", &["licenseAdmin"]).await.unwrap();
    let member_token = create_robot_token(&member.client(0), "r", 0).await;
    let server_token = create_robot_token(&server.client(0), "other", 0).await;
    let rejected = who_am_i(&server.client(0), &member_token).await.unwrap_err();
    assert_eq!(rejected.message(), TOKEN_UNKNOWN);

    let cli = member_cli(&member.pachd_address(0), &server.pachd_address(0));
    use_token(&cli, &member_token);
    cli.ok_with(&["auth", "use-auth-token", "--enterprise"], &format!("{server_token}\n"));
    assert_eq!(cli.ok(&["auth", "whoami"]), "You are \"robot:r\"\n");
    assert_eq!(cli.ok(&["auth", "whoami", "--enterprise"]), "You are \"robot:other\"\n");
    assert!(cli.ok(&["auth", "get", "cluster"]).contains("robot:r: [repoReader]\n"));
    assert!(cli.ok(&["auth", "get", "enterprise"]).contains("robot:r: [licenseAdmin]\n"));
}

/// `auth whoami` with an ID token in the environment, as in a job of a pipeline.
fn whoami(cli: &Cli) -> Output {
    let mut command = muster();
    command.args(["auth", "whoami"]).env("HOME", cli.home()).env("DEX_TOKEN", "an-id-token");
    command.output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn id_token_of_the_environment_is_exchanged_once_for_a_session_token() {
    let mut responses = vec![
        responds("auth_v2.API/WhoAmI", &WhoAmIResponse::default()),
        responds("admin_v2.API/InspectCluster", &ClusterInfo::default()),
    ];
    let session = AuthenticateResponse { pach_token: "session".to_owned() };
    let authenticate = responds("auth_v2.API/Authenticate", &session);
    let server = MockPachd::start([&responses[..], &[authenticate]].concat()).await;
    let cli = Cli::connected(&server.address);
    assert!(whoami(&cli).status.success());
    let requests = ["admin_v2.API/InspectCluster session", "auth_v2.API/WhoAmI session"];
    assert_eq!(server.calls(), [&["auth_v2.API/Authenticate anonymous"], &requests[..]].concat());
    assert!(whoami(&cli).status.success());
    assert_eq!(server.calls(), requests, "the context has a session token");

    // After a failed exchange, the command continues without a token.
    responses.push(fails("auth_v2.API/Authenticate", "no such peer"));
    let server = MockPachd::start(responses).await;
    let ran = whoami(&Cli::connected(&server.address));
    assert!(ran.status.success());
    let err = String::from_utf8(ran.stderr).unwrap();
    assert!(err.contains("DEX_TOKEN") && err.contains("no such peer"), "{err}");
    assert!(!err.contains("an-id-token"), "{err}");
}
