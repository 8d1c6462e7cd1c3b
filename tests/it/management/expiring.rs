//! Access that ends by itself: policies with an end, and the sessions of jobs.

use muster_base::runtime::clock::{Clock as _, SystemClock};
use serde_json::{Value, json};

use super::administrator::Administrator;
use crate::support::cli::Cli;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::provider::{Browser, authorization_query, claims, provider_url};
use crate::support::wait;

#[tokio::test(flavor = "multi_thread")]
async fn a_role_ends_while_muster_is_down_and_no_file_revives_it() {
    let mut admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    let set = "policy create guest --all --principal user:guest@x --role repoReader --yes";
    admin.fails(&format!("{set} --until 2020-01-31"), 2, "in the past");
    admin.ok(&format!("{set} --for 1h"));
    let has_role = || !pachd.roles("", "user:guest@x").is_empty();
    wait::until("the role", || has_role().then_some(()));

    admin.ok(&format!("{set} --for 15s"));
    admin.write("fleet.yaml", &admin.ok("export"));
    assert!(admin.read("fleet.yaml").contains("until:"));
    admin.wait_json("cluster describe a", "/management/policies_applied", true);
    admin.replicas.kill(0);
    wait::until("the end of the role", || (!has_role()).then_some(()));

    admin.replicas.restart(0);
    admin.wait_json("policy list", "/policies", json!([]));
    assert!(admin.ok("apply -f fleet.yaml").contains("it has ended"));
    assert_eq!(admin.json("policy list")["policies"], json!([]));
    assert!(admin.ok("audit list").contains("EndPolicy"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_signs_in_to_muster_and_to_one_cluster_until_it_is_locked() {
    let admin = Administrator::start().await;
    let (pachd, _agent) = admin.manage("a", 11, "").await;
    let issuer = provider_url(&admin.replicas, 0, "");
    admin.ok(&format!("auth activate --enterprise --issuer {issuer} --redirect {issuer}/unused"));
    let platform = MockOidcProvider::start();
    let config = json!({
        "issuer": platform.issuer,
        "audience": issuer,
        "claims": {"repository_id": 42, "ref": "refs/heads/main"}, "allowForks": true,
        "groups": ["deployers"],
    });
    let file =
        json!({"connectors": {"deploy": {"name": "Nightly", "type": "job", "config": config}}});
    admin.write("job.json", &file.to_string());
    admin.ok("apply -f job.json");
    admin.ok("auth set enterprise fleetViewer group:deployers");

    let now = SystemClock.now().0 / 1_000_000;
    let own = json!({"iss": platform.issuer, "exp": now + 600, "repository_id": "42", "ref": "refs/heads/main"});
    platform.update(|state| state.claims = own);
    let mut job = Cli::new();
    job.set_variable("ACTIONS_ID_TOKEN_REQUEST_URL", &format!("{}/job?version=2", platform.issuer));
    job.set_variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "the runner's");
    let address = admin.cli.config()["v2"]["contexts"]
        .as_object()
        .unwrap()
        .values()
        .find_map(|it| it["pachd_address"].as_str().map(str::to_owned));
    let login = ["login", &address.unwrap(), "--job", "deploy"];
    assert!(job.ok(&login).contains("user:deploy@jobs.muster.invalid"));
    assert!(job.ok(&["cluster", "list"]).contains("STATE"));
    assert!(job.fails(&["auth", "get-robot-token", "x"]).contains("not authorized"));

    let token = |cluster| ["token", "--job", "deploy", "--cluster", cluster];
    let id = claims(&Value::from(job.ok(&token("a")).trim()));
    assert_eq!(id["aud"], pachd.state().config.client_id);
    assert_eq!(id["groups"], json!(["deployers"]));
    assert_eq!(id["exp"].as_u64().unwrap() - id["iat"].as_u64().unwrap(), 3600);
    assert!(job.fails(&token("unknown")).contains("no enrolled cluster"));

    let page = provider_url(
        &admin.replicas,
        0,
        &format!("/auth?{}", authorization_query("app", "openid", &[])),
    );
    assert!(!Browser::default().get(&page).await.body.contains("Nightly"));

    admin.run("user lock deploy@jobs.muster.invalid");
    job.fails(&["cluster", "list"]);
    assert!(job.fails(&token("a")).contains("locked"));

    platform.update(|state| state.claims["ref"] = "refs/heads/test".into());
    assert!(job.fails(&login).contains("the claim ref does not match"));
    wait::until("the record", || admin.ok("audit list").find("refs/heads/test"));
}
