//! What a user without any role at Muster sees of the clusters.

use super::administrator::Administrator;
use crate::api::console_forms::Visitor;
use crate::api::json_client::Server;
use crate::support::auth::{ROOT_TOKEN, restore, token_info, use_token};
use crate::support::client::Client;
use crate::support::ports;

pub(super) async fn user_token(client: &Client, email: &str) -> String {
    let token = format!("token-of-{email}");
    restore(client, token_info(&format!("user:{email}"), &token, None)).await.unwrap();
    token
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_and_ends_only_their_own_logins() {
    let port = ports::free();
    let admin = Administrator::with_flags(&[&format!("--login-listen=127.0.0.1:{port}")]).await;
    let client = admin.replicas.client(0);
    let own = user_token(&client, "ann@x.example").await;
    restore(&client, token_info("user:Ann@x.example", "of-a-laptop", None)).await.unwrap();
    user_token(&client, "bob@x.example").await;
    let of_bob = admin.json("user session list --user bob@x.example")["logins"][0]["id"].clone();

    use_token(&admin.cli, &own);
    let logins = admin.json("user session list")["logins"].clone();
    assert_eq!([&logins[0]["current"], &logins[1]["current"]], [false, true], "{logins}");
    assert!(logins[2].is_null(), "{logins}");
    let [laptop, of_bob] = [&logins[0]["id"], &of_bob].map(|id| id.as_str().unwrap());
    admin.fails(&format!("user session revoke {of_bob}"), 1, "no session matches");

    let server = Server { replicas: admin.replicas, port };
    let visitor = Visitor::sign_in(&server, &own);
    let page = visitor.get("/sessions").text(200);
    assert!(page.contains(laptop) && page.matches("This one").count() == 1, "{page}");
    visitor.submit(&format!("/sessions/end?user=ann@x.example&login={laptop}"), "");
    let status = |token| server.call("auth_v2.API/WhoAmI", token, "{}").status;
    assert_eq!(["of-a-laptop", &own, "token-of-bob@x.example"].map(status), [401, 200, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_users_see_their_own_clusters_and_nothing_of_each_other() {
    let admin = Administrator::start().await;
    let (payroll, mut agent) = admin.manage("payroll", 11, "--label team=hidden").await;
    let (search, _agent) = admin.manage("search", 11, "").await;
    admin.ok("license add-cluster --id plain --address grpc://plain.example:30650");
    admin.ok("policy create hidden --cluster payroll --group hr --role repoReader --until 2098-06-15 --yes");
    admin.wait_json("cluster describe payroll", "/management/policies_applied", true);
    payroll.sign_in("ann@x.example", &["hr"]);
    payroll.sign_in("cid@x.example", &["hr"]);
    search.set_roles("default", "user:bob@x.example", &["projectOwner"]);
    admin.ok("access list --managed --refresh");
    agent.kill();
    admin.ok("policy create hidden2 --cluster payroll --user ann@x.example --role debugger --yes");
    admin.ok("silence create hidden3 payroll --at 2099-01-30T22:00 --for 1h");
    admin.ok("silence create hidden4 payroll --at 2099-03-01T00:00 --for 48h");
    admin.ok("silence create hidden payroll --at 2099-01-31T22:00 --for 1h --reason hidden");

    let client = admin.replicas.client(0);
    let check = async |user: &str, shown: &[&str], hidden: &[&str]| {
        use_token(&admin.cli, &user_token(&client, user).await);
        let text = admin.ok("access show") + &admin.ok("access show -o json");
        for part in shown.iter().chain(&["plain.example"]) {
            assert!(text.contains(part), "{part}: {text}");
        }
        for part in hidden.iter().chain(&["hidden", "cid@", "pach:root"]) {
            assert!(!text.contains(part), "{part}: {text}");
        }
    };
    let of_ann = [
        "repoReader on the cluster, through group:hr, until 2098-06-1",
        "debugger on the cluster, given to you, not applied yet",
        "2099-01-31T22:00:00Z to 2099-01-31T23:00:00Z",
        "2099-03-01T00:00:00Z to 2099-03-03T00:00:00Z",
        "pachctl connect grpc://plain.example:30650",
    ];
    check("ann@x.example", &of_ann, &["bob", "projectOwner"]).await;
    check(
        "bob@x.example",
        &["projectOwner on the project default"],
        &["ann@", "repoReader", "2099"],
    )
    .await;
    check("new@x.example", &["tell an administrator", "payroll", "search"], &["repoReader"]).await;
    assert!(admin.run("access show new@x.example").err.contains("muster access describe --mine"));

    use_token(&admin.cli, ROOT_TOKEN);
    assert!(admin.run("access show").out.contains("user:bob@x.example"), "a reviewer's script");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_name_causes_a_warning_in_every_format() {
    let admin = Administrator::start().await;
    let (_payroll, _agent) = admin.manage("payroll", 11, "").await;
    admin.ok("policy create hr --cluster payroll --group hr --role repoReader --yes");
    admin.ok("access list --refresh");
    assert_eq!(admin.run("access list --refresh --role repoRaeder").code, 2);

    for (name, warning) in
        [("hr", "write group:hr"), ("joan", "nobody named"), ("group:rh", "nobody named")]
    {
        for format in ["table", "csv", "json", "name"] {
            let shown = admin.run(&format!("access show {name} -o {format}"));
            assert!(shown.code == 0 && shown.err.contains(warning), "{name} {format}: {shown:?}");
            assert!(!shown.out.contains(r#""complete": true"#), "{shown:?}");
        }
    }
    assert_eq!(admin.run("access show group:hr -o csv").err, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_a_local_user_address_with_its_repair() {
    let admin = Administrator::start().await;
    admin.ok("license add-cluster --id chart --address grpc://pachd.example:30650");
    admin.ok("license update-cluster --id chart --user-address grpc://localhost:30650");
    let repair = "license update-cluster --id=chart --user-address grpcs://";
    assert!(admin.run("doctor").out.contains(repair));

    admin.ok(&format!("{repair}chart.example:443"));
    assert!(!admin.run("doctor").out.contains(repair));
}
