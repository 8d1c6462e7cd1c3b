//! Repeated, interrupted and misdirected activations, which must not lock out any cluster.

use muster_pachyderm::admin_v2::ClusterInfo;
use muster_pachyderm::auth_v2::{
    ActivateResponse, GetConfigurationResponse, OidcConfig, SetConfigurationRequest,
};
use muster_pachyderm::identity_v2::{IdentityServerConfig, OidcClient};
use muster_pachyderm::license_v2::HeartbeatRequest;
use tonic::Code;

use crate::support::auth::{ROOT_TOKEN, owned, root_cli};
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::client::Client;
use crate::support::identity_admin::{IdentityAdmin, setup_with_data_key};
use crate::support::mock_pachd::{MockPachd, MockResponse, fails, responds};
use crate::support::process::Process;
use crate::support::provider::{
    REDIRECT_URI, authorization_query, provider_url, sign_in, start_provider,
};
use crate::support::replicas::{Replicas, muster};
use crate::support::{ports, wait};

const SET_CONFIGURATION: &str = "auth_v2.API/SetConfiguration";
const DEFAULT_REDIRECT: &str = "http://localhost:30657/authorization-code/callback";
const ACTIVATE: &[&str] = &["auth", "activate"];
const ACTIVATE_OWN: &[&str] = &["auth", "activate", "--enterprise"];
const ACTIVATE_A: &[&str] = &["auth", "activate", "--client-id=a", "--redirect", REDIRECT_URI];

/// A group with an identity provider, and its administrator.
async fn start_group() -> (Replicas, IdentityAdmin) {
    let replicas = start_provider(1).await;
    replicas.client(0).wait_newest_level().await;
    let admin = IdentityAdmin::new(&replicas.client(0));
    (replicas, admin)
}

/// A member and its command line. `others` replace the responses of one without auth.
async fn start_member(
    replicas: &Replicas,
    deployment: &str,
    others: Vec<MockResponse>,
) -> (MockPachd, Cli) {
    let deployment_id = deployment.to_owned();
    let info = ClusterInfo { deployment_id, warnings_ok: true, ..ClusterInfo::default() };
    let usual = vec![
        responds("admin_v2.API/InspectCluster", &info),
        responds("auth_v2.API/Activate", &ActivateResponse { pach_token: "root".to_owned() }),
        responds("auth_v2.API/Deactivate", &()),
        responds(SET_CONFIGURATION, &()),
    ];
    let member = MockPachd::start([usual, others].concat()).await;
    let cli = Cli::connected(&member.address);
    cli.context("es", &replicas.pachd_address(0));
    cli.ok(&["config", "set", "active-enterprise-context", "es"]);
    cli.ok_with(&["auth", "use-auth-token", "--enterprise"], &format!("{ROOT_TOKEN}\n"));
    (member, cli)
}

/// The responses of a member whose activation is completed.
fn activated(login: &OidcConfig) -> Vec<MockResponse> {
    let response = GetConfigurationResponse { configuration: Some(login.clone()) };
    vec![
        fails("auth_v2.API/Activate", "the auth service is already activated"),
        responds("auth_v2.API/GetConfiguration", &response),
    ]
}

fn stored_login(member: &MockPachd) -> OidcConfig {
    member.last_message::<SetConfigurationRequest>(SET_CONFIGURATION).configuration.unwrap()
}

/// The client that `pachctl auth activate` creates.
fn pachctl_client(id: &str, redirect: &str) -> OidcClient {
    let (id, redirect_uris) = (id.to_owned(), owned(&[redirect]));
    OidcClient { name: id.clone(), id, redirect_uris, ..OidcClient::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_activation_of_a_member_changes_only_what_flags_name() {
    let (replicas, admin) = start_group().await;
    let (member, cli) = start_member(&replicas, "one", Vec::new()).await;
    cli.ok(ACTIVATE_A);
    let login = OidcConfig {
        user_accessible_issuer_host: "https://browsers.example".to_owned(),
        require_email_verified: true,
        ..stored_login(&member)
    };
    let peers =
        OidcClient { trusted_peers: owned(&["console"]), ..pachctl_client("a", REDIRECT_URI) };
    admin.update_client(&peers).await.unwrap();
    let clients = admin.clients().await;

    // The member does not reach the issuer.
    let failing = [activated(&login), vec![fails(SET_CONFIGURATION, "no route")]].concat();
    let (_member, cli) = start_member(&replicas, "one", failing).await;
    for flags in [
        ACTIVATE_A,
        &["auth", "activate", "--redirect=http://b"],
        &["auth", "activate", "--client-id=b"],
    ] {
        assert!(cli.fails(flags).contains("no route"), "{flags:?}");
        assert_eq!(admin.clients().await, clients, "{flags:?}");
    }
    let ran = cli.run(ACTIVATE);
    assert!(ran.code == 0 && ran.err.contains("the login was not changed"), "{ran:?}");

    let (member, cli) = start_member(&replicas, "changed-by-the-chart", activated(&login)).await;
    let ran = cli.run(&["auth", "activate", "--redirect=http://b", "--trusted-peers=more"]);
    assert!(ran.code == 0 && ran.err.contains("changed redirect_uri of the login from"), "{ran:?}");
    assert_eq!(stored_login(&member), OidcConfig { redirect_uri: "http://b".to_owned(), ..login });
    let client = admin.client("a").await.unwrap();
    assert_eq!(client.redirect_uris, [REDIRECT_URI, "http://b"]);
    assert_eq!(client.trusted_peers, ["console", "more"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_login_with_another_provider_is_replaced_only_on_request() {
    let (replicas, _) = start_group().await;
    let other = OidcConfig {
        issuer: "https://other.example".to_owned(),
        client_id: "app".to_owned(),
        client_secret: "of the other provider".to_owned(),
        ..OidcConfig::default()
    };
    let (member, cli) = start_member(&replicas, "one", activated(&other)).await;
    let error = cli.fails(&["auth", "activate", "--scopes=openid,email"]);
    assert!(
        error.contains("another identity provider") && error.contains("--client-id"),
        "{error}"
    );
    assert!(cli.fails(&["auth", "activate", "--client-id=app"]).contains("ID already exists"));
    assert!(!member.calls().iter().any(|call| call.starts_with(SET_CONFIGURATION)));
    assert!(cli.run(ACTIVATE_A).err.contains("changed issuer of the login"));
    assert_eq!(stored_login(&member).issuer, provider_url(&replicas, 0, ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_activation_can_be_repeated() {
    let (replicas, admin) = start_group().await;
    // The member is unreachable, and may have stored the client.
    let lost = [SET_CONFIGURATION, "auth_v2.API/GetConfiguration"].map(|it| fails(it, "lost"));
    start_member(&replicas, "one", lost.into()).await.1.fails(ACTIVATE_A);
    let kept = admin.client("a").await.unwrap();
    let (member, cli) = start_member(&replicas, "one", activated(&OidcConfig::default())).await;
    cli.ok(ACTIVATE_A);
    assert_eq!(stored_login(&member).client_secret, kept.secret);

    // With pachctl, until a user has logged in.
    let request = pachctl_client("b", REDIRECT_URI);
    let created = admin.create_client(&request).await.unwrap();
    assert_eq!(admin.create_client(&request).await.unwrap(), created);
    sign_in(&replicas, &authorization_query("b", "openid", &[])).await.query_parameter("code");
    assert_eq!(admin.create_client(&request).await.unwrap_err().message(), "ID already exists");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_server_gets_the_client_of_another_one() {
    let (replicas, admin) = start_group().await;
    let (_one, one) = start_member(&replicas, "one", Vec::new()).await;
    let (two, cli) = start_member(&replicas, "two", Vec::new()).await;
    let is_refused = |cli: &Cli, flags| cli.fails(flags).contains("ID already exists");

    one.ok(ACTIVATE);
    assert!(is_refused(&cli, ACTIVATE) && is_refused(&cli, ACTIVATE_OWN));
    assert!(is_refused(&cli, &["auth", "activate", "--enterprise", "--client-id=pachd"]));

    cli.ok(&["idp", "delete-client", "pachd", "--yes"]);
    cli.ok(ACTIVATE_OWN);
    // A repetition replaces a client that was deleted by mistake.
    cli.ok(&["idp", "delete-client", "pachd", "--yes"]);
    cli.ok(ACTIVATE_OWN);
    admin.client("pachd").await.unwrap();
    let clients = admin.clients().await;
    assert!(is_refused(&cli, ACTIVATE));
    let refused = admin.create_client(&pachctl_client("pachd", DEFAULT_REDIRECT)).await;
    assert_eq!(refused.unwrap_err().message(), "ID already exists");
    assert_eq!(admin.clients().await, clients);
    assert!(!two.calls().iter().any(|call| call.starts_with(SET_CONFIGURATION)));
    assert_eq!(replicas.metric(0, "muster_id_conflicts_total{kind=\"client\"}"), Some(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_issuer_changes_only_on_request_and_with_a_warning() {
    let (replicas, admin) = start_group().await;
    let cli = root_cli(&replicas, 0);
    let settings =
        IdentityServerConfig { id_token_expiry: "1h".to_owned(), ..admin.config().await };
    admin.set_config(settings.clone()).await.unwrap();
    for flags in
        [ACTIVATE_OWN, ACTIVATE_OWN, &["auth", "activate", "--enterprise", "--scopes=openid"]]
    {
        cli.ok(flags);
        assert_eq!(admin.config().await, settings);
    }
    // The request of a repeated `pachctl auth activate --enterprise`.
    let default =
        IdentityServerConfig { issuer: "http://pachd:1658/".to_owned(), ..Default::default() };
    let refused = admin.set_config(default).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains(&settings.issuer), "{refused:?}");
    // The same with `--issuer`.
    let same = IdentityServerConfig { issuer: settings.issuer.clone(), ..Default::default() };
    admin.set_config(same).await.unwrap();
    let without_issuer = cli.run_with(&["idp", "set-config"], "id_token_expiry: 2h\n");
    assert!(
        without_issuer.code == 1 && without_issuer.err.contains("have no issuer"),
        "{without_issuer:?}"
    );
    assert_eq!(admin.config().await, settings);

    let ran = cli.run(&["auth", "activate", "--enterprise", "--issuer=http://pachd:1658/"]);
    assert!(ran.code == 0 && ran.err.contains("warning: the issuer changed from"), "{ran:?}");
    assert_eq!(admin.config().await.id_token_expiry, "1h");

    let ran = cli.run_with(&["idp", "set-config"], "issuer: http://new.example/\n");
    assert!(ran.err.contains("warning: the issuer changed from"), "{ran:?}");
    assert!(ran.err.contains("warning: id_token_expiry was reset from 1h"), "{ran:?}");
    let login = cli.ok(&["auth", "get-config"]);
    assert!(login.contains("\"issuer\": \"http://new.example/\""), "{login}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_its_client_again_after_a_deactivation() {
    let (replicas, admin) = start_group().await;
    let (member, cli) = start_member(&replicas, "one", Vec::new()).await;
    cli.ok(ACTIVATE_A);
    let login = stored_login(&member);
    let peers =
        OidcClient { trusted_peers: owned(&["console"]), ..pachctl_client("a", REDIRECT_URI) };
    admin.update_client(&peers).await.unwrap();
    sign_in(&replicas, &authorization_query("a", "openid", &[])).await.query_parameter("code");
    let clients = admin.clients().await;

    let (active, active_cli) = start_member(&replicas, "one", activated(&login)).await;
    let ran = active_cli.run_with(&["auth", "deactivate"], "y\n");
    assert!(ran.code == 0 && !ran.err.contains("warning"), "{ran:?}");
    let calls = active.calls();
    assert_eq!(calls.iter().filter(|it| it.starts_with("enterprise_v2.API/Heartbeat")).count(), 2);
    cli.ok(ACTIVATE_A);
    assert_eq!((stored_login(&member), admin.clients().await), (login.clone(), clients));

    // pachctl gets it after these heartbeats.
    cli.ok(&["license", "add-cluster", "--id=one", "--address=x", "--secret=s"]);
    for (client_id, expected) in [("a", None), ("", Some(login.client_secret))] {
        let [id, secret, client_id] = ["one", "s", client_id].map(str::to_owned);
        let heartbeat = HeartbeatRequest { id, secret, client_id, ..HeartbeatRequest::default() };
        replicas.client(0).license.heartbeat(heartbeat).await.unwrap();
        let created = admin.create_client(&pachctl_client("a", REDIRECT_URI)).await;
        assert_eq!(created.ok().map(|it| it.secret), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deactivation_of_the_enterprise_server_names_what_it_deletes() {
    let (replicas, admin) = start_group().await;
    let cli = root_cli(&replicas, 0);
    // Muster may also be the active context.
    for flags in [&["auth", "deactivate", "--enterprise"][..], &["auth", "deactivate"]] {
        let ran = cli.run_with(flags, "n\n");
        let text =
            "with 2 OIDC clients (app, console) and 1 connector (test). Nobody can then log in";
        assert!(ran.code == 1 && ran.err.contains(text), "{ran:?}");
    }
    assert_eq!(admin.clients().await.len(), 2);
    cli.ok_with(&["auth", "deactivate", "--enterprise"], "y\n");
    replicas.wait_log_line(0, &["all connectors and OIDC clients (2) were deleted"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_registration_is_kept_if_the_cluster_has_used_it() {
    let (replicas, client) = Replicas::start_licensed(1).await;
    // It sends the first heartbeat, and then cannot store the registration.
    let folder = tempfile::tempdir().unwrap();
    let record = folder.path().join("record");
    let address = format!("127.0.0.1:{}", ports::free());
    let mut command = muster();
    command.args(["agent", "--listen", &address, "--record"]).arg(&record);
    let _agent = Process::spawn("agent", &mut command, &folder.path().join("log"));
    let agent = Client::new(&format!("http://{address}"));
    wait::until_ok("the agent", || agent.version()).await;
    std::fs::remove_file(&record).unwrap();
    std::fs::create_dir(&record).unwrap();

    let cli = Cli::connected(&format!("grpc://{address}"));
    cli.context("es", &replicas.pachd_address(0));
    cli.ok(&["config", "set", "active-enterprise-context", "es"]);
    let error = cli.fails(&["enterprise", "register", "--id=a"]);
    assert!(error.contains("the registration was kept"), "{error}");
    assert!(client.cluster("a").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn activating_a_license_at_a_member_is_reported() {
    let (server, _) = Replicas::start_licensed(1).await;
    let (_folder, setup) = setup_with_data_key();
    let member = Replicas::start_with(1, setup);
    let activate = |cli: &Cli| {
        let ran = cli.run_with(&["license", "activate"], &format!("{}\n", code()));
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.err.contains("now uses its own license")
    };
    let cli = Cli::connected(&member.pachd_address(0));
    cli.context("es", &server.pachd_address(0));
    cli.ok(&["config", "set", "active-enterprise-context", "es"]);
    cli.ok(&["enterprise", "register", "--id=a"]);
    assert!(!activate(&cli), "at the enterprise server");
    let without_enterprise_context = Cli::connected(&member.pachd_address(0));
    assert!(activate(&without_enterprise_context));
    assert!(!activate(&without_enterprise_context), "a renewal");
}
