//! The type `github`.

use serde_json::json;

use super::server::{Reply, Server, TokenEndpoint};
use super::{ALL, Fixture, NOTHING, assert_error, login_request, names};

pub(super) fn fixture() -> Fixture {
    let server = Server::start(TokenEndpoint {
        wrong_client: Reply::error(200, "incorrect_client_credentials", ""),
        wrong_code: Reply::error(200, "bad_verification_code", ""),
        wrong_refresh_token: Reply::error(200, "bad_refresh_token", ""),
        ..TokenEndpoint::standard("/login/oauth/access_token")
    });
    server.json("/api/user", &json!({"id": 7, "login": "ann", "name": null, "email": null}));
    let addresses = [
        ("ann@fake.example.org", false, false),
        ("ann@example.com", true, true),
        ("ann@lab.example.org", true, false),
    ];
    let addresses = addresses.map(|it| json!({"email": it.0, "verified": it.1, "primary": it.2}));
    server.list("/api/user/emails", addresses.to_vec());
    server
        .list("/api/user/orgs", ["acme", "club", "empty"].map(|it| json!({"login": it})).to_vec());
    let teams =
        [("acme", "Data Team", "data-team"), ("club", "Ops", "ops"), ("acme", "Ops", "ops")];
    let teams =
        teams.map(|it| json!({"organization": {"login": it.0}, "name": it.1, "slug": it.2}));
    server.list("/api/user/teams", teams.to_vec());
    for organization in ["acme", "club", "empty"] {
        server.reply(&format!("/api/orgs/{organization}/members/ann"), Reply::text(204, ""));
    }
    let urls = json!({"baseURL": server.url, "apiURL": format!("{}/api", server.url)});
    Fixture { kind: "github", server, urls }
}

#[tokio::test]
async fn users_have_a_verified_address() {
    let (it, none) = (fixture(), json!({}));
    let (path, parameters) = it.authorization(&none, login_request(ALL)).await;
    assert_eq!((&*path, &*parameters["scope"]), ("/login/oauth/authorize", "user:email"));
    let user = it.sign_in(&none).await.unwrap();
    assert_eq!((names(&user), user.groups.len()), (["7", "ann", "ann", "ann@example.com"], 0));

    it.server.json(
        "/api/user",
        &json!({"id": 7, "login": "ann", "name": "Ann", "email": "a@b.example"}),
    );
    assert_eq!(names(&it.sign_in(&none).await.unwrap()), ["7", "Ann", "ann", "a@b.example"]);
    let config = json!({"useLoginAsID": true, "preferredEmailDomain": "*.example.org"});
    let user = it.sign_in(&config).await.unwrap();
    assert_eq!(names(&user), ["ann", "Ann", "ann", "ann@lab.example.org"]);

    let unverified = json!({"email": "ann@example.com", "verified": false, "primary": true});
    it.server.list("/api/user/emails", vec![unverified]);
    let mut config = json!({"preferredEmailDomain": "example.com"});
    it.assert_denied(&config).await;
    config["hostName"] = json!(it.server.url.trim_start_matches("http://"));
    config["trustAddresses"] = json!(true);
    assert_eq!(it.sign_in(&config).await.unwrap().email, "ann@example.com");
}

#[tokio::test]
async fn groups_are_named_as_in_dex() {
    let it = fixture();
    let all = json!({"loadAllGroups": true});
    let expected = ["acme", "acme:Data Team", "acme:Ops", "club", "club:Ops", "empty"];
    assert_eq!(it.groups(&all).await, expected);
    assert_eq!(it.sign_in_for(&all, NOTHING).await.unwrap().groups.len(), 0);
    assert_eq!(
        it.groups(&json!({"org": "acme", "teamNameField": "slug"})).await,
        ["data-team", "ops"]
    );
    let orgs =
        json!([{"name": "acme", "teams": ["data-team"]}, {"name": "club"}, {"name": "other"}]);
    let config = json!({"orgs": orgs, "teamNameField": "both"});
    assert_eq!(it.groups(&config).await, ["acme:data-team", "club:Ops", "club:ops"]);
    let (_, parameters) = it.authorization(&config, login_request(NOTHING)).await;
    assert_eq!(parameters["scope"], "user:email read:org");
}

#[tokio::test]
async fn only_members_log_in() {
    let it = fixture();
    assert_eq!(it.groups(&json!({"orgs": [{"name": "empty"}]})).await.len(), 0);
    it.assert_denied(&json!({"orgs": [{"name": "acme", "teams": ["Board"]}]})).await;
    it.assert_denied(&json!({"org": "other"})).await;

    let other = json!({"orgs": [{"name": "other"}]});
    let enforced = json!({"message": "Resource protected by organization SAML enforcement."});
    for reply in [Reply::json(403, &enforced), Reply::text(302, "")] {
        it.server.reply("/api/orgs/other/members/ann", reply);
        it.assert_denied(&other).await;
    }
    it.server.reply("/api/orgs/other/public_members/ann", Reply::text(204, ""));
    it.sign_in(&other).await.unwrap();

    it.assert_invalid(&json!({"org": "a", "orgs": [{"name": "b"}]}), "cannot be combined");
    it.assert_invalid(&json!({"orgs": [{"teams": ["a"]}]}), "no orgs.name");
    it.assert_invalid(&json!({"teamNameField": "id"}), "name, slug or both");
}

#[tokio::test]
async fn rate_limits_are_not_denials() {
    let (it, config) = (fixture(), json!({"orgs": [{"name": "acme"}]}));
    let user = it.sign_in(&config).await.unwrap();
    for reply in [
        Reply::text(403, "{}").header("x-ratelimit-remaining", "0"),
        Reply::text(403, "{}").header("retry-after", "60"),
        Reply::json(403, &json!({"message": "You have exceeded a secondary rate limit."})),
    ] {
        it.server.reply("/api/orgs/acme/members/ann", reply);
        assert_error(it.refresh(&config, &user).await, "unavailable: its rate limit is exceeded");
    }
}

#[tokio::test]
async fn the_preferred_domain_has_any_case_and_the_primary_address_comes_first() {
    let (it, config) = (fixture(), json!({"preferredEmailDomain": "example.com"}));
    for (primary, expected) in
        [("ann@home.example", "Alias@Example.com"), ("ann@example.com", "ann@example.com")]
    {
        let address =
            |email| json!({"email": email, "verified": true, "primary": email == primary});
        it.server.list("/api/user/emails", vec![address("Alias@Example.com"), address(primary)]);
        assert_eq!(it.sign_in(&config).await.unwrap().email, expected);
    }
}
