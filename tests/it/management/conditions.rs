//! What operators see and receive when a managed cluster, or Muster itself, stops protecting.

use muster_agent::ROBOT;
use serde_json::json;

use super::RunningAgent;
use super::administrator::{Administrator, enroll};
use crate::support::authority::code;
use crate::support::pachd_state::PachdState;
use crate::support::test_pachd::TestPachd;
use crate::support::wait;
use crate::support::webhook_server::WebhookServer;

const ANN: &str = "user:ann@x.example";

/// The condition, how to break it, a part of its message, and whether locks still hold.
type Damage = (&'static str, fn(&mut PachdState), &'static str, bool);

const DAMAGES: [Damage; 8] = [
    ("auth", |pachd| pachd.bindings.clear(), "auth is off", false),
    (
        "token",
        |pachd| pachd.tokens.retain(|_, owner| owner != ROBOT),
        "does not accept the agent",
        false,
    ),
    ("client.secret", |pachd| pachd.config.client_secret.push('2'), "wrong secret", true),
    (
        "client.redirect",
        |pachd| pachd.config.redirect_uri.push('2'),
        "lacks pachd's redirect",
        true,
    ),
    ("login", |pachd| pachd.config.issuer.push('2'), "where no lock blocks them", false),
    ("client", |pachd| "app".clone_into(&mut pachd.config.client_id), "app is not linked", true),
    (
        "license",
        |pachd| (pachd.license, pachd.registration) = (None, None),
        "no active license",
        true,
    ),
    (
        "license-server",
        |pachd| {
            pachd.registration = None;
            pachd.license.as_mut().unwrap().expires.as_mut().unwrap().seconds -= 60;
        },
        "does not get its license from this Muster",
        true,
    ),
];

/// Nobody can sign in to the clusters with a damaged OIDC client, so they count as down.
const DOWN: [&str; 2] = ["client.secret", "client.redirect"];

fn wait_unprotected(admin: &Administrator, id: &str, text: &str) {
    let problem = if DOWN.contains(&id) { "down: OIDC client" } else { "unprotected" };
    wait::until(&format!("an incident of {id} with {text:?}"), || {
        let listed = admin.json(&format!("incident list --cluster {id}"));
        let mut incidents = listed["incidents"].as_array()?.iter();
        incidents.find(|incident| incident["problem"] == problem)?["message"]
            .as_str()?
            .contains(text)
            .then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn each_failed_condition_reaches_the_receiver_and_ends_with_its_repair() {
    let admin = Administrator::with_flags(&["--heartbeat-grace=4s"]).await;
    let receiver = WebhookServer::start(|_| Some(200));
    admin.ok(&format!("receiver create webhook ops {}", receiver.url));
    admin.ok("policy create all --all --principal group:all --role repoReader --yes");
    let mut clusters = Vec::new();
    for (id, ..) in DAMAGES {
        clusters.push(admin.manage(id, 11, "").await);
    }
    admin.run("user lock ann@x.example --wait 0s");
    let confirmed = |count: usize| {
        admin.wait_json("user describe-lock ann@x.example --wait 0s", "/confirmed", count);
    };
    confirmed(DAMAGES.len());
    // Agents apply policies after the license, which would otherwise undo a damage.
    for (id, ..) in DAMAGES {
        admin.wait_json(&format!("cluster describe {id}"), "/management/policies_applied", true);
    }

    let before: Vec<_> = clusters.iter().map(|(pachd, _)| pachd.state().clone()).collect();
    for ((_, damage, ..), (pachd, _)) in DAMAGES.iter().zip(&clusters) {
        damage(&mut pachd.state());
    }
    for (id, _, text, locks_hold) in DAMAGES {
        wait_unprotected(&admin, id, text);
        admin.wait_json(&format!("cluster describe {id}"), "/management/locks_applied", locks_hold);
        let remedy = if DOWN.contains(&id) {
            "which repairs the OIDC client"
        } else {
            use muster_state::fleet::health::conditions::{named, remedy};
            named(id.split('.').next().unwrap()).and_then(remedy).unwrap()
        };
        wait::until(&format!("the message about {id}"), || {
            receiver
                .requests(Some(200))
                .iter()
                .any(|sent| sent.text.contains(text) && sent.text.contains(remedy))
                .then_some(())
        });
    }
    // The cluster that refuses its agent has revoked the tokens before.
    confirmed(6);
    let unprotected = DAMAGES.len() - DOWN.len();
    assert!(admin.run("status").out.contains(&format!("{unprotected} clusters are UNPROTECTED")));
    assert!(admin.ok("cluster describe auth").contains("all (not in force)"));
    let series = r#"muster_incidents{alert="MusterClusterUnprotected",severity="critical",acknowledged="false"}"#;
    let open = |count: usize| {
        wait::until(series, || {
            admin.replicas.metrics(0).contains(&format!("{series} {count}\n")).then_some(())
        });
    };
    open(unprotected);

    for ((pachd, _), state) in clusters.iter().zip(before) {
        *pachd.state() = state;
    }
    open(0);
    confirmed(DAMAGES.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_roles_of_a_lost_record_are_removed_and_others_are_shown() {
    let admin = Administrator::start().await;
    let (pachd, mut agent) = admin.manage("a", 12, "").await;
    pachd.set_roles("", ANN, &["debugger"]);
    admin
        .ok(&format!("policy create p --all --principal {ANN} --role clusterAdmin,debugger --yes"));
    admin.wait_json("cluster describe a", "/management/policies_applied", true);
    agent.kill();
    let leftover =
        |role: &str| admin.wait_json("access list ann@x.example", "/leftovers/0/role", role);
    admin.ok(&format!("policy create p --all --principal {ANN} --role debugger --yes"));
    leftover("clusterAdmin");

    agent = RunningAgent::start(&agent.credentials, &pachd);
    admin.wait_json("cluster describe a", "/management/policies_applied", true);
    assert_eq!(pachd.roles("", ANN), ["debugger"]);
    admin.ok("policy delete p --yes");
    leftover("debugger");
    agent.kill();
    let _agent = RunningAgent::start(&agent.credentials, &pachd);
    admin.ok("policy create other --all --principal group:other --role debugger --yes");
    admin.wait_json("cluster describe a", "/management/policies_applied", true);
    assert!(admin.ok("access list ann@x.example").contains("LEFT BEHIND"));
    pachd.set_roles("", ANN, &[]);
    admin.wait_json("access list ann@x.example", "/leftovers", json!([]));

    // A restore of the cluster brings back the role that an earlier agent has removed.
    pachd.set_roles("", ANN, &["clusterAdmin"]);
    admin.ok("policy delete other --yes");
    leftover("clusterAdmin");
    let described = admin.run("cluster describe a").out;
    assert!(described.contains("differs from the policies: it was withdrawn"), "{described}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_enrollment_moves_pachd_to_this_server_and_keeps_its_address() {
    let (admin, other, pachd) =
        (Administrator::start().await, Administrator::start().await, TestPachd::start(11).await);
    let server = || pachd.state().registration.clone().unwrap().license_server;
    other.ok(&format!("{} --no-login", enroll("a", &pachd)));
    admin.write("root", &other.read("muster-a/root-token"));
    admin.write("secret", "of-a\n");
    admin.ok(&format!("license add-cluster --id a --address {} --secret of-a", pachd.address));
    let command = format!("{} --cluster-token-file root", enroll("a", &pachd));
    admin.with_roles("licenseAdmin,oidcAppAdmin", || {
        admin.fails(&command, 1, "not authorized");
        assert!(
            admin
                .ok(&format!("{command} --cluster-secret-file secret"))
                .contains("instead of its current source")
        );
    });
    assert_eq!(server(), admin.replicas.pachd_address(0));

    let alias = server().replace("127.0.0.1", "localhost");
    assert!(
        admin
            .ok(&format!("{command} --enterprise-server-address {alias}"))
            .contains("agent:  reach Muster at")
    );
    assert!(admin.ok(&command).contains("nothing to change"));
    assert!(server() == alias && admin.read("muster-a/credentials.json").contains(&alias));
}

#[tokio::test(flavor = "multi_thread")]
async fn muster_is_degraded_without_its_own_registration_until_a_license_is_activated() {
    let admin = Administrator::start().await;
    admin.ok("license add-cluster --id a --address grpc://a.example:30650");
    admin.fails("license delete-cluster --id localhost", 0, "own registration");
    admin.run("enterprise heartbeat --enterprise");
    admin.wait_json("incident list", "/incidents/0/alert", "MusterUnregistered");
    admin.wait_json("status", "/health", "degraded");
    admin.with_roles("fleetViewer", || assert_ne!(admin.run("cluster list").code, 0));

    admin.cli.ok_with(&["license", "activate", "--no-register"], &code());
    admin.ok("enterprise heartbeat --enterprise");
    admin.with_roles("fleetViewer", || assert!(!admin.ok("cluster list").contains("localhost")));
    admin.wait_json("status", "/health", "healthy");
    admin.wait_json("incident list", "/incidents", json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_restores_the_redirect_that_pachd_has_lost() {
    let (admin, pachd) = (Administrator::start().await, TestPachd::start(12).await);
    let redirect = "https://a.example/authorization-code/callback";
    admin.ok(&format!("{} --redirect {redirect}", enroll("a", &pachd)));
    pachd
        .state()
        .call("auth_v2.API/Deactivate", admin.read("muster-a/root-token").trim(), &[])
        .unwrap();
    admin.ok(&enroll("a", &pachd));
    assert_eq!(pachd.state().config.redirect_uri, redirect);
}

#[tokio::test(flavor = "multi_thread")]
async fn repeating_an_enrollment_that_a_restore_has_lost_grants_no_removed_role() {
    let mut admin = Administrator::start().await;
    admin.ok(&format!("policy create p --all --principal {ANN} --role clusterAdmin --yes"));
    admin.ok("snapshot save saved.snap");
    admin.ok("policy delete p --yes");
    let (pachd, mut agent) = admin.manage("a", 12, "").await;
    admin.wait_json("cluster describe a", "/management/policies_applied", true);
    agent.kill();
    admin.restore("saved.snap");

    admin
        .ok(&format!("{} --out new --cluster-token-file muster-a/root-token", enroll("a", &pachd)));
    agent.credentials = admin.cli.home().join("new/credentials.json");
    agent.launch();
    admin.wait_json("cluster describe a", "/management/has_newer_state", true);
    assert!(pachd.roles("", ANN).is_empty());
    admin.ok("restore confirm --yes");
    wait::until("the role", || (pachd.roles("", ANN) == ["clusterAdmin"]).then_some(()));
}
