//! Connectors that the previous release has stored, and that this one refuses.

use crate::group::upgrade::{PREVIOUS, with_binary};
use crate::support::auth::{activate_auth, root_cli};
use crate::support::identity_admin::setup_with_data_key;
use crate::support::provider::{Browser, REDIRECT_URI, authorization_query, provider_url};
use crate::support::replicas::Replicas;

const OPEN: &str = "{id: hub, name: Hub, type: github, config: {clientID: a, clientSecret: b}}";
const CLOSED: &str = "{id: hub, name: Hub, type: github, version: 1, config: {clientID: a, clientSecret: b, org: corp}}";

#[tokio::test]
async fn the_check_names_an_open_connector_which_admits_nobody_after_the_upgrade() {
    let Some(released) = PREVIOUS.binary() else { return };
    let (_folder, setup) = setup_with_data_key();
    let mut replicas = Replicas::prepare(1, setup);
    replicas.launch_command(0, &mut with_binary(&released, &replicas.command(0)));
    replicas.wait_ready();
    activate_auth(&replicas.client(0)).await;
    let cli = root_cli(&replicas, 0);
    let issuer = provider_url(&replicas, 0, "");
    cli.ok_with(&["idp", "set-config"], &format!("issuer: {issuer}"));
    cli.ok_with(
        &["idp", "create-client"],
        &format!("{{id: app, name: App, redirectURIs: ['{REDIRECT_URI}']}}"),
    );
    assert!(cli.ok(&["upgrade", "check"]).contains("refuses nobody"));
    cli.ok_with(&["idp", "create-connector"], OPEN);

    for command in [&["upgrade", "check"][..], &["upgrade", "run", "--", "false"]] {
        let ran = cli.run(command);
        assert_eq!(ran.code, 78, "{ran:?}");
        assert!(
            ran.err.contains("Connector hub admits nobody") && ran.err.contains("set orgs"),
            "{ran:?}"
        );
    }
    let accepted = cli.run(&["upgrade", "run", "--accept-lockouts", "--", "false"]);
    assert_eq!(accepted.out, "restarting r0\n");

    replicas.restart(0);
    let login = provider_url(
        &replicas,
        0,
        &format!("/auth/hub?{}", authorization_query("app", "openid", &[])),
    );
    assert_eq!(Browser::default().get(&login).await.status, 403);
    assert!(cli.run(&["doctor"]).out.contains("Connector hub admits nobody"));

    cli.ok_with(&["idp", "update-connector"], CLOSED);
    assert_eq!(Browser::default().get(&login).await.status, 302);
    let refused =
        cli.run_with(&["idp", "create-connector"], &OPEN.replace("id: hub", "id: second"));
    assert!(refused.code == 1 && refused.err.contains("set orgs"), "{refused:?}");
}
