//! The periodic checks of connectors, as an administrator sees them.

use serde_json::json;

use crate::support::auth::root_cli;
use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::provider::{create_connector, start_provider_with_flags};
use crate::support::wait;

#[tokio::test]
async fn list_and_metrics_follow_the_state_of_a_connector() {
    let replicas = start_provider_with_flags(1, &["--connector-check-interval=1s"]).await;
    let (provider, cli) = (MockOidcProvider::start(), root_cli(&replicas, 0));
    provider.update(|it| it.discovery_fields = json!({"issuer": "https://other.example"}));
    let (id, secret) = CLIENT_CREDENTIALS;
    let config = json!({"issuer": provider.issuer, "clientID": id, "clientSecret": secret});
    create_connector(&replicas.client(0), "up", "oidc", &config.to_string()).await;
    let wait_for = |text: &str, value| {
        wait::until(text, || {
            let up = replicas.metric(0, r#"muster_connector_up{connector="up",type="oidc"}"#);
            let listed = cli.run(&["idp", "list-connector"]);
            assert!(listed.out.lines().all(|line| line.ends_with(')')), "{listed:?}");
            (up == value && (listed.out + &listed.err).contains(text)).then_some(())
        });
    };
    wait_for("up: FAILING, cannot read the discovery document", Some(0));
    provider.update(|it| it.discovery_fields = json!({}));
    wait_for("up: ok", Some(1));
    cli.ok(&["idp", "delete-connector", "up"]);
    wait_for("(mockPassword)\n", None);
}
