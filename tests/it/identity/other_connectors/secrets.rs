//! The secrets of connectors appear only in `idp get-connector`.

use serde_json::json;

use super::json_server::{JsonServer, json_response};
use crate::support::auth::root_cli;
use crate::support::provider::{create_connector, start_provider_with_flags};

const SECRET: &str = "planted-secret";

#[tokio::test]
async fn failing_connectors_show_no_secrets() {
    let server = JsonServer::start((), |(), _| json_response(401, &json!({})));
    let replicas = start_provider_with_flags(1, &["--log-level=debug"]).await;
    let (url, cli) = (&server.url, root_cli(&replicas, 0));
    let config = json!({
        "clientID": "muster", "clientSecret": SECRET, "baseURL": url, "issuer": url,
        "authorizationURL": url, "tokenURL": url, "userInfoURL": url,
        "keystoneHost": url, "keystoneUsername": "muster",
        "keystonePassword": SECRET, "allowAnyAccount": true, "groupPrefix": "",
    });
    let mut shown = Vec::new();
    for kind in ["keystone", "atlassian-crowd", "oidc", "oauth", "openshift"] {
        let mut config = config.clone();
        if kind == "keystone" {
            config["domain"] = json!("default");
        }
        create_connector(&replicas.client(0), kind, kind, &config.to_string()).await;
        let check = cli.run(&["connector", "check", kind]);
        assert_eq!(check.code, 1, "{check:?}");
        shown.extend([check.out, check.err]);
        assert!(cli.ok(&["idp", "get-connector", kind]).contains(SECRET));
    }
    shown.extend([cli.ok(&["idp", "list-connector"]), cli.ok(&["audit", "list", "-o=json"])]);
    shown.extend([replicas.log_text(0), replicas.metrics(0)]);
    for text in shown {
        assert!(!text.contains(SECRET), "{text}");
    }
}
