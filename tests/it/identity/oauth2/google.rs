//! The type `google`.

use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};

use super::server::{RefreshTokens, Reply, Server, TokenEndpoint};
use super::{ALL, Fixture, NOTHING, assert_error, login_request, names};
use crate::support::keys;
use crate::support::provider::claims;

const GROUPS: &str = "/api/admin/directory/v1/groups";

pub(super) fn fixture() -> Fixture {
    let server = Server::start(TokenEndpoint {
        refresh_tokens: RefreshTokens::Reusable,
        ..TokenEndpoint::standard("/api/token")
    });
    set_user(&server, "ann@example.com", true, Some("example.com"));
    let urls = json!({"baseURL": server.url, "apiURL": format!("{}/api", server.url)});
    Fixture { kind: "google", server, urls }
}

fn set_user(server: &Server, email: &str, is_verified: bool, domain: Option<&str>) {
    let user = json!({"sub": "108", "name": "Ann", "email": email, "email_verified": is_verified, "hd": domain});
    server.json("/api/v1/userinfo", &user);
}

/// Adds the Directory API, and returns the key file of a service account.
fn add_directory(server: &Server) -> String {
    let key = keys::parse(keys::OTHER);
    let public = key.public_key().as_ref().to_vec();
    server.state().other_grants = Some(Box::new(move |request| {
        let assertion = request.form()["assertion"].clone();
        let (signed, signature) = assertion.rsplit_once('.').unwrap();
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
        let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, &public);
        key.verify(signed.as_bytes(), &signature).unwrap();
        let claims = claims(&json!(assertion));
        assert_eq!(claims["iss"], "muster@project.example");
        assert_eq!(
            claims["scope"],
            "https://www.googleapis.com/auth/admin.directory.group.readonly"
        );
        if claims["sub"] == "admin@example.com" {
            Reply::json(200, &json!({"access_token": "directory"}))
        } else {
            Reply::error(401, "unauthorized_client", "")
        }
    }));
    server.open_route(GROUPS, |request| {
        assert_eq!(request.authorization, "Bearer directory");
        let page = |name: &str, next: Value| {
            json!({"groups": [{"email": format!("{name}@example.com")}], "nextPageToken": next})
        };
        let member = request.query["userKey"].trim_end_matches("@example.com");
        let mut body = match (member, request.query.get("pageToken")) {
            ("ann", None) => page("data", json!("more")),
            ("ann", Some(_)) | ("staff", _) => page("ops", Value::Null),
            ("ops", _) => page("staff", Value::Null),
            ("data" | "admin", _) => json!({"kind": "admin#directory#groups"}),
            _ => return directory_error(404, "notFound"),
        };
        body.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        Reply::json(200, &body)
    });
    let der: Pkcs8V1Der<'_> = key.as_der().unwrap();
    let pem = muster_text::pem::write("PRIVATE KEY", der.as_ref());
    json!({"type": "service_account", "client_email": "muster@project.example", "private_key": pem})
        .to_string()
}

fn directory_error(status: u16, reason: &str) -> Reply {
    Reply::json(status, &json!({"error": {"code": status, "errors": [{"reason": reason}]}}))
}

#[tokio::test]
async fn only_verified_accounts_of_the_hosted_domains_log_in() {
    let (it, hosted) = (fixture(), json!({"hostedDomains": ["example.com"]}));
    let (path, parameters) = it.authorization(&hosted, login_request(ALL)).await;
    assert_eq!(path, "/o/oauth2/v2/auth");
    assert_eq!(
        ["scope", "hd", "access_type", "prompt"].map(|key| &*parameters[key]),
        ["openid profile email", "example.com", "offline", "consent"]
    );
    let config = json!({"hostedDomains": ["a.example", "b.example"], "promptType": ""});
    let (_, parameters) = it.authorization(&config, login_request(ALL)).await;
    assert_eq!((&*parameters["hd"], parameters.get("prompt")), ("*", None));

    assert_eq!(names(&it.sign_in(&hosted).await.unwrap()), ["108", "Ann", "", "ann@example.com"]);
    it.assert_denied(&config).await;
    // A private account may have an address of the company.
    set_user(&it.server, "ann@example.com", true, None);
    it.assert_denied(&hosted).await;
    it.sign_in(&json!({})).await.unwrap();
    set_user(&it.server, "ann@example.com", false, None);
    it.assert_denied(&json!({})).await;
}

#[tokio::test]
async fn groups_come_from_the_directory() {
    let it = fixture();
    let key = add_directory(&it.server);
    let mut config =
        json!({"serviceAccount": key, "domainToAdminEmail": {"Example.com": "admin@example.com"}});
    assert_eq!(it.groups(&config).await, ["data@example.com", "ops@example.com"]);
    config["groups"] = json!(["staff@example.com"]);
    it.assert_denied(&config).await;
    config["fetchTransitiveGroupMembership"] = json!(true);
    it.server.state().requests.clear();
    assert_eq!(it.sign_in_for(&config, NOTHING).await.unwrap().groups, ["staff@example.com"]);
    let token_requests = it.server.state().requests.iter().filter(|it| *it == "/api/token").count();
    assert_eq!(token_requests, 2, "one for the user, and one for the service account");

    set_user(&it.server, "eve@example.org", true, None);
    assert_error(it.sign_in(&config).await, "not in domainToAdminEmail");
    let any =
        json!({"serviceAccount": BASE64_STANDARD.encode(&key), "adminEmail": "admin@example.com"});
    assert_eq!(it.groups(&any).await.len(), 0);

    assert_eq!(it.check(&any).await, "");
    let error = it.check(&json!({"serviceAccount": key, "adminEmail": "ann@example.com"})).await;
    assert!(error.contains("needs domain-wide delegation"), "{error}");
    for (reason, expected) in [
        ("userRateLimitExceeded", "unavailable: its rate limit is exceeded"),
        ("accessNotConfigured", "enable the Admin SDK API"),
        ("forbidden", "may not read these groups"),
    ] {
        it.server.open_route(GROUPS, move |_| directory_error(403, reason));
        assert!(it.check(&any).await.contains(expected), "{reason}");
        assert_error(it.sign_in(&any).await, expected);
    }

    let error =
        json!({"error": {"message": "Domain not found.", "errors": [{"reason": "notFound"}]}});
    it.server.open_route(GROUPS, move |_| Reply::json(404, &error));
    assert!(it.check(&any).await.contains("does not know the domain"));
    assert_eq!(it.groups(&any).await.len(), 0, "a guest of another domain");
    set_user(&it.server, "ann@example.com", true, None);
    assert_error(it.sign_in(&any).await, "does not know the domain");
}

#[test]
fn incomplete_directory_settings_are_rejected() {
    let it = fixture();
    it.assert_invalid(&json!({"groups": ["a@example.com"]}), "groups needs serviceAccount");
    it.assert_invalid(&json!({"adminEmail": "a@example.com"}), "must be set together");
    let path = json!({"serviceAccountFilePath": "key.json", "adminEmail": "a@example.com"});
    it.assert_invalid(&path, "not a file path");
}
