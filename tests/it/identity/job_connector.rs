//! Which tokens a connector for jobs accepts. The suite `kubernetes` has those of a real API server.

use std::sync::Arc;

use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_identity::connectors::{Connector, ConnectorOptions};
use serde_json::{Value, json};

use crate::support::ldap_server::merge;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::wait;

fn open(kind: &str, config: &Value) -> Result<Connector, String> {
    let roots = TrustedRoots::load(&[]).unwrap();
    let options = ConnectorOptions { allow_mocks: true, roots, clock: Arc::new(SystemClock) };
    Connector::new(kind, config, &options).map_err(|error| error.to_string())
}

fn with(mut base: Value, more: &Value) -> Value {
    merge(&mut base, more);
    base
}

fn rule(platform: &MockOidcProvider) -> Value {
    let claims =
        json!({"project_path": "data/etl", "ref_protected": true, "ref": ["main", "stable"]});
    json!({"issuer": platform.issuer, "audience": "muster", "claims": claims})
}

fn claims(platform: &MockOidcProvider) -> Value {
    json!({
        "iss": platform.issuer,
        "aud": ["other", "muster"],
        "exp": SystemClock.now().0 / 1_000_000 + 600,
        "project_path": "data/etl",
        "ref_protected": "true",
        "ref": "stable",
    })
}

/// The address, or the refusal.
async fn present(connector: &Connector, token: &str) -> String {
    let identified = connector.for_jobs().unwrap().identify("etl", token).await;
    identified.map_or_else(|refusal| refusal.to_string(), |job| job.identity.email)
}

#[test]
fn a_rule_that_would_admit_strangers_is_refused() {
    let base = json!({"issuer": "https://ci.example", "audience": "muster"});
    for (more, error) in [
        (json!({"audience": "", "claims": {"sub": "a"}}), "audience"),
        (json!({}), "jobs from outside"),
        (json!({"claims": {"ref": "refs/heads/main", "aud": "muster"}}), "jobs from outside"),
        (json!({"claims": {"sub": "a", "ref": ""}}), "claims.ref"),
        (json!({"claims": {"sub": "repo:data/*"}}), "match exactly"),
        (json!({"claims": {"sub": "a"}, "jwks": {"keys": []}}), "jwks"),
    ] {
        let refusal = open("job", &with(base.clone(), &more)).unwrap_err();
        assert!(refusal.contains(error), "{more}: {refusal}");
    }

    let without_value =
        json!({"issuer": "https://a", "audience": "a", "claims": {"sub": "a", "ref": null}});
    assert!(open("job", &without_value).unwrap_err().contains("claims.ref"));
}

#[tokio::test]
async fn a_refusal_names_what_is_wrong_with_the_token() {
    let platform = MockOidcProvider::start();
    let connector = open("job", &rule(&platform)).unwrap();
    let changed = |more: Value| platform.sign(&with(claims(&platform), &more));
    let with_algorithm =
        |name: &str| platform.sign_as(&json!({"alg": name, "kid": "1"}), &claims(&platform));

    for (token, outcome) in [
        (changed(json!({})), "etl@jobs.muster.invalid"),
        (changed(json!({"aud": "other"})), "the claim aud"),
        (changed(json!({"iss": "https://other.example"})), "the claim iss"),
        (changed(json!({"project_path": "data/etl2"})), "the claim project_path"),
        (changed(json!({"ref_protected": "false"})), "the claim ref_protected"),
        (changed(json!({"exp": 1})), "expired"),
        (MockOidcProvider::start().sign(&claims(&platform)), "invalid signature"),
        (with_algorithm("HS256"), "algorithm"),
        (with_algorithm("none"), "algorithm"),
        ("a.b.c".to_owned(), "not a JSON Web Token"),
    ] {
        let answer = present(&connector, &token).await;
        assert!(answer.contains(outcome), "{outcome}: {answer}");
    }
    assert_eq!(platform.update(|state| state.discoveries), 1);
}

#[tokio::test]
async fn a_new_key_of_the_issuer_is_fetched_and_ends_the_old_one() {
    let platform = MockOidcProvider::start();
    let connector = open("job", &rule(&platform)).unwrap();
    let old = platform.sign(&claims(&platform));
    assert!(present(&connector, &old).await.contains('@'));

    let next = MockOidcProvider::start();
    platform.update(|state| {
        state.discovery_fields = json!({"jwks_uri": format!("{}/keys", next.issuer)});
    });
    let new = next.sign_as(&json!({"alg": "ES256"}), &claims(&platform));
    wait::until_ok("the new key", || async {
        let answer = present(&connector, &new).await;
        if answer.contains('@') { Ok(()) } else { Err(answer) }
    })
    .await;
    assert!(present(&connector, &old).await.contains("invalid"));
}

#[tokio::test]
async fn given_keys_need_no_request() {
    let platform = MockOidcProvider::start();
    let keys = json!({"keys": [platform.public_key()]}).to_string();
    let connector = open("job", &with(rule(&platform), &json!({"jwks": keys}))).unwrap();

    assert!(present(&connector, &platform.sign(&claims(&platform))).await.contains('@'));
    assert_eq!(platform.update(|state| state.discoveries), 0);
}

#[tokio::test]
async fn no_connector_for_people_asserts_the_address_of_a_job() {
    let platform = MockOidcProvider::start();
    let job = open("job", &rule(&platform)).unwrap();
    let token = platform.sign(&claims(&platform));
    let mut identity = job.for_jobs().unwrap().identify("etl", &token).await.unwrap().identity;
    identity.email = identity.email.to_uppercase();

    let refusal = open("mockCallback", &json!({})).unwrap().restrict(identity).unwrap_err();
    assert!(refusal.to_string().contains("reserved for jobs"));
}

#[test]
fn a_github_rule_that_a_fork_can_satisfy_is_a_fault() {
    for (claims, is_unsafe) in [
        (json!({"repository_id": 1, "ref": "refs/heads/main"}), true),
        (json!({"sub": "repo:a/b:environment:production"}), true),
        (json!({"repository_id": 1, "event_name": ["push", "pull_request_target"]}), true),
        (json!({"repository_id": 1, "event_name": "schedule"}), false),
        (json!({"project_path": "a/b"}), false),
    ] {
        let rule = json!({"issuer": "https://ci.example", "audience": "a", "claims": claims});
        let faults = open("job", &rule).unwrap().faults().concat();
        assert_eq!(faults.contains("pull_request_target"), is_unsafe, "{claims}");
    }
}

#[tokio::test]
async fn rules_share_the_keys_of_their_issuer_and_describe_the_run() {
    let platform = MockOidcProvider::start();
    let first = open("job", &rule(&platform)).unwrap();
    let second =
        open("job", &with(rule(&platform), &json!({"claims": {"ref_protected": "True"}}))).unwrap();
    let run = json!({"sub": "s", "job_id": 7, "kubernetes.io": {"pod": {"name": "etl-0"}}});
    let token = platform.sign(&with(claims(&platform), &run));

    for connector in [&first, &second] {
        let job = connector.for_jobs().unwrap().identify("etl", &token).await.unwrap();
        assert_eq!(job.run, "sub=s project_path=data/etl job_id=7 pod=etl-0");
    }
    assert_eq!(platform.update(|state| state.discoveries), 1);
}
