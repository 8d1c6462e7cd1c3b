//! What administrators and other applications see of locks and accounts.

use openidconnect::core::{CoreIdToken, CoreIdTokenVerifier, CoreJsonWebKeySet};
use openidconnect::{ClientId, IssuerUrl, Nonce};
use serde_json::{Value, json};

use super::accounts::{assert_refused, log_in_to_application, set_user, start};
use super::site::Site;
use crate::support::auth::who_am_i;
use crate::support::provider::Browser;

/// The verifier of the crate `openidconnect`, with the keys that are published now.
async fn relying_party(site: &Site) -> CoreIdTokenVerifier<'static> {
    let keys: CoreJsonWebKeySet =
        serde_json::from_value(Browser::default().get(&site.url("/keys")).await.json()).unwrap();
    CoreIdTokenVerifier::new_public_client(
        ClientId::new("app".to_owned()),
        IssuerUrl::new(site.url("")).unwrap(),
        keys,
    )
}

fn verify(verifier: &CoreIdTokenVerifier<'_>, tokens: &Value) {
    let token: CoreIdToken = tokens["id_token"].as_str().unwrap().parse().unwrap();
    token.claims(verifier, |_: Option<&Nonce>| Ok(())).unwrap();
}

#[tokio::test]
async fn a_relying_party_accepts_another_users_tokens_during_ten_locks() {
    let (site, provider) = start(1).await;
    set_user(&provider, "bob", "bob@example.com", true);
    let first = log_in_to_application(&site).await;
    let with_cached_keys = relying_party(&site).await;

    for number in 0..10 {
        let name = format!("leaver{number}");
        set_user(&provider, &name, &format!("{number}@example.com"), true);
        let of_leaver = site.log_in(&mut Browser::default()).await;
        assert!(site.cluster_accepts(&of_leaver).await);
        site.admin.ok(&["user", "lock", &name]);
        assert!(!site.cluster_accepts(&of_leaver).await);

        set_user(&provider, "bob", "bob@example.com", true);
        verify(&with_cached_keys, &log_in_to_application(&site).await);
        verify(&relying_party(&site).await, &first);
    }
}

#[tokio::test]
async fn a_person_is_described_locked_succeeded_and_forgotten() {
    let (site, provider) = start(1).await;
    let json = |line: &str| -> Value {
        let words: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
        serde_json::from_str(&site.admin.ok(&words)).unwrap()
    };
    for email in ["maiden@example.com", "ann@example.com"] {
        set_user(&provider, "ann", email, true);
        site.exchange(&site.log_in(&mut Browser::default()).await).await.unwrap();
    }
    site.admin.ok(&["auth", "set", "enterprise", "onCall", "user:maiden@example.com", "--force"]);
    site.admin.ok(&["auth", "set", "enterprise", "debugger", "user:ann@example.com"]);
    let ann = json("user describe ANN");
    assert_eq!(ann["accounts"][0]["earlier_addresses"], json!(["maiden@example.com"]));
    assert_eq!(ann["access"][0]["principal"], "user:ann@example.com");
    assert_eq!(
        json!([ann["roles_at_muster"], ann["sessions"], ann["tokens"]]),
        json!([["debugger", "projectCreator"], 2, 1])
    );

    assert!(site.admin.run(&["user", "lock", "anne"]).err.contains("matches nobody"));
    assert_eq!(json("user lock ann")["lock"]["matched_nobody"], false);
    assert!(json("user unlock ann")["lock"]["unlocked_at"].is_string());
    site.admin.ok(&["user", "lock", "ann@example.com"]);
    assert!(
        site.admin.fails(&["user", "unlock", "maiden@example.com"]).contains("muster user release")
    );

    set_user(&provider, "next", "ann@example.com", true);
    assert_refused(&site, "is locked").await;
    let unconfirmed = site.admin.run(&["user", "release", "ann@example.com"]);
    assert!(unconfirmed.code == 2 && unconfirmed.out.contains("debugger"), "{unconfirmed:?}");
    assert_eq!(
        json("user release ann@example.com --force")["lock"]["user"],
        "user:former/ann@example.com"
    );
    let token = site.exchange(&site.log_in(&mut Browser::default()).await).await.unwrap();
    let accounts = json("user list ann@")["accounts"].take();
    assert_eq!([&accounts[0]["state"], &accounts[1]["state"]], ["locked", "active"]);

    let connector = accounts[0]["connector"].as_str().unwrap();
    let unconfirmed = site.admin.run(&["connector", "delete", connector]);
    assert!(unconfirmed.code == 2 && unconfirmed.out.contains("of 2 user(s)"), "{unconfirmed:?}");
    who_am_i(&site.replicas.client(0), &token).await.unwrap();
    assert_eq!(json(&format!("connector delete {connector} --yes"))["users_losing_access"], 2);
    who_am_i(&site.replicas.client(0), &token).await.unwrap_err();
    assert_eq!(json("user list")["accounts"], json!([]));
}
