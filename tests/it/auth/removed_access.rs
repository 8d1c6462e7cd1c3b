//! Access ends when a user leaves a group, gets a new password, or has all tokens revoked.

use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_pachyderm::auth_v2::{
    AuthenticateRequest, GetOidcLoginRequest, ModifyMembersRequest, OidcConfig,
    SetConfigurationRequest,
};
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::support::auth::{
    ROOT_TOKEN, TOKEN_UNKNOWN, owned, root_cli, set_roles, wait_audit_line, who_am_i, with_token,
};
use crate::support::ldap_server::LdapServer;
use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::provider::{
    CLIENT_SECRET, REDIRECT_URI, authorization_query, claims, create_connector, encode_form,
    provider_url, redeem_code, refresh_tokens, sign_in_as, start_provider,
    start_provider_with_flags, userinfo,
};
use crate::support::replicas::Replicas;
use crate::support::{http, ports, wait};

const ANN: &str = "user:ann@example.com";
const ALL_SCOPES: &str = "openid email groups offline_access";

async fn configure(replicas: &Replicas, configuration: OidcConfig) {
    let request = SetConfigurationRequest { configuration: Some(configuration) };
    let request = with_token(request, ROOT_TOKEN);
    replicas.client(0).auth.clone().set_configuration(request).await.unwrap();
}

/// A replica with an LDAP connector, which accepts the ID tokens of `app` for its own login.
async fn start_with_directory(directory: &LdapServer) -> Replicas {
    let replicas = start_provider(1).await;
    let config = directory.connector_config(&json!({})).to_string();
    create_connector(&replicas.client(0), "ldap", "ldap", &config).await;
    let configuration = OidcConfig {
        issuer: provider_url(&replicas, 0, ""),
        client_id: "app".to_owned(),
        client_secret: CLIENT_SECRET.to_owned(),
        redirect_uri: REDIRECT_URI.to_owned(),
        ..OidcConfig::default()
    };
    configure(&replicas, configuration).await;
    replicas
}

async fn code(replicas: &Replicas, user: &str, scope: &str) -> String {
    let query = authorization_query("app", scope, &[("connector_id", "ldap")]);
    sign_in_as(replicas, &query, (user, &format!("{user}'s secret"))).await.query_parameter("code")
}

async fn tokens(replicas: &Replicas, user: &str, scope: &str) -> Value {
    redeem_code(replicas, 0, "app", &code(replicas, user, scope).await).await.json()
}

async fn refresh(replicas: &Replicas, tokens: &Value) -> Value {
    refresh_tokens(replicas, 0, "app", &tokens["refresh_token"]).await.json()
}

async fn authenticate(replicas: &Replicas, request: AuthenticateRequest) -> Result<String, Status> {
    Ok(replicas.client(0).auth.clone().authenticate(request).await?.into_inner().pach_token)
}

async fn session(replicas: &Replicas, tokens: &Value) -> Result<String, Status> {
    let id_token = tokens["id_token"].as_str().unwrap().to_owned();
    authenticate(replicas, AuthenticateRequest { id_token, ..AuthenticateRequest::default() }).await
}

async fn is_admin(replicas: &Replicas, token: &str) -> bool {
    set_roles(&replicas.client(0), token, "robot:r", &["debugger"]).await.is_ok()
}

#[tokio::test]
async fn leaving_the_last_group_ends_its_roles() {
    let Some(directory) = LdapServer::start() else { return };
    let replicas = start_with_directory(&directory).await;
    let client = replicas.client(0);
    set_roles(&client, ROOT_TOKEN, "group:inner", &["clusterAdmin"]).await.unwrap();
    let (group, add) = ("group:by-hand".to_owned(), owned(&[ANN]));
    let request = ModifyMembersRequest { group, add, remove: Vec::new() };
    client.auth.clone().modify_members(with_token(request, ROOT_TOKEN)).await.unwrap();
    let member = tokens(&replicas, "ann", ALL_SCOPES).await;
    let first = session(&replicas, &member).await.unwrap();
    let without_scope = tokens(&replicas, "ann", "openid email").await;
    assert_eq!(claims(&without_scope["id_token"]).get("groups"), None);
    assert!(is_admin(&replicas, &first).await, "a login to an application changes nothing");

    directory.apply_ldif(
        "dn: cn=inner,ou=groups,dc=example\nchangetype: modify\ndelete: member\n\
         member: employeeNumber=ann,ou=people,dc=example\n\n",
    );
    let removed = [tokens(&replicas, "ann", ALL_SCOPES).await, refresh(&replicas, &member).await];
    for tokens in &removed {
        assert_eq!(claims(&tokens["id_token"])["groups"], json!([]));
        let info = userinfo(&replicas, 0, &tokens["access_token"]).await.json();
        assert_eq!(info["groups"], json!([]));
    }
    for tokens in removed.iter().chain([&without_scope]) {
        let second = session(&replicas, tokens).await.unwrap();
        assert!(!is_admin(&replicas, &second).await && !is_admin(&replicas, &first).await);
        assert_eq!(root_cli(&replicas, 0).ok(&["auth", "get-groups", ANN]), "group:by-hand\n");
    }
}

#[tokio::test]
async fn logins_with_a_direct_provider_follow_groups_and_revocations() {
    let (provider, pages) = (MockOidcProvider::start(), ports::free());
    let listen = format!("--login-listen=127.0.0.1:{pages}");
    let replicas = start_provider_with_flags(1, &[&listen]).await;
    let client = replicas.client(0);
    // As with Keycloak and Entra ID, groups need no scope, and an empty list is omitted.
    let configuration = OidcConfig {
        issuer: provider.issuer.clone(),
        client_id: CLIENT_CREDENTIALS.0.to_owned(),
        client_secret: CLIENT_CREDENTIALS.1.to_owned(),
        redirect_uri: format!("http://127.0.0.1:{pages}/authorization-code/callback"),
        ..OidcConfig::default()
    };
    configure(&replicas, configuration).await;
    set_roles(&client, ROOT_TOKEN, "group:operators", &["clusterAdmin"]).await.unwrap();
    let finish_in_browser = async |groups: Value| {
        provider.update(|state| state.claims["groups"] = groups);
        let login = client.auth.clone().get_oidc_login(GetOidcLoginRequest {}).await.unwrap();
        let login = login.into_inner();
        let query = provider.authorize(&login.login_url);
        let query: Vec<_> = query.iter().map(|(key, value)| (&**key, &**value)).collect();
        let path = format!("/authorization-code/callback?{}", encode_form(&query));
        assert_eq!(http::get(pages, &path).unwrap().status, 200);
        AuthenticateRequest { oidc_state: login.state, ..AuthenticateRequest::default() }
    };
    for (groups, expected) in [(json!(["operators", "operators"]), true), (Value::Null, false)] {
        let token = authenticate(&replicas, finish_in_browser(groups).await).await.unwrap();
        assert_eq!(is_admin(&replicas, &token).await, expected);
    }
    replicas.wait_log_line(0, &["several groups of the provider have the same name", "operators"]);

    let finished = finish_in_browser(Value::Null).await;
    root_cli(&replicas, 0).ok(&["auth", "revoke", "--user", ANN]);
    let rejected = authenticate(&replicas, finished).await.unwrap_err();
    assert_eq!(rejected.message(), "authorization failed");
    authenticate(&replicas, finish_in_browser(Value::Null).await).await.unwrap();
}

#[tokio::test]
async fn a_new_password_ends_the_refresh_tokens_of_earlier_logins() {
    let Some(directory) = LdapServer::start() else { return };
    let replicas = start_with_directory(&directory).await;
    // The entry has no time of a change yet, so the grant is like one of an older release.
    let first = refresh(&replicas, &tokens(&replicas, "ann", ALL_SCOPES).await).await;
    assert!(first["refresh_token"].is_string(), "{first}");
    directory.set_attribute("ann", "userPassword", "ann's secret");
    let second = refresh(&replicas, &tokens(&replicas, "ann", ALL_SCOPES).await).await;
    assert!(second["refresh_token"].is_string(), "{second}");
    assert_eq!(refresh(&replicas, &first).await["error"], "invalid_grant");
    replicas.wait_log_line(0, &["the password was changed after the login", "employeeNumber=ann"]);

    // OpenLDAP stores whole seconds.
    let seconds = || SystemClock.now().0 / 1_000_000;
    let changed = seconds();
    wait::until("the next second", || (seconds() > changed).then_some(()));
    directory.set_attribute("ann", "userPassword", "another secret");
    assert_eq!(refresh(&replicas, &second).await["error"], "invalid_grant");
}

#[tokio::test]
async fn revoking_a_user_ends_all_tokens_until_the_next_login() {
    let Some(directory) = LdapServer::start() else { return };
    let replicas = start_with_directory(&directory).await;
    let cli = root_cli(&replicas, 0);
    let other = tokens(&replicas, "busy", "openid email offline_access").await;
    let minimal = tokens(&replicas, "ann", "openid").await;
    let unredeemed = code(&replicas, "ann", ALL_SCOPES).await;
    let ann = tokens(&replicas, "ann", ALL_SCOPES).await;
    let token = session(&replicas, &ann).await.unwrap();
    let info = async |tokens: &Value| userinfo(&replicas, 0, &tokens["access_token"]).await;
    assert_eq!(info(&minimal).await.json().as_object().unwrap().len(), 1, "only sub");

    let mistaken = cli.run(&["auth", "revoke", "--user", "ann"]);
    assert_eq!(mistaken.err, "warning: this name has no prefix: use user:ADDRESS or robot:NAME\n");
    let revoked = cli.run(&["auth", "revoke", "--user", ANN]);
    let again = tokens(&replicas, "ann", ALL_SCOPES).await;
    assert_eq!((revoked.code, revoked.out.as_str()), (0, "1 auth token revoked\n"));
    assert_eq!(
        revoked.err,
        "warning: also revoked 1 refresh token that an application held for this user, but tokens that Pachyderm clusters \
         have issued stay valid: muster user lock revokes them in all managed clusters\n"
    );
    assert_eq!(who_am_i(&replicas.client(0), &token).await.unwrap_err().message(), TOKEN_UNKNOWN);
    assert_eq!(refresh(&replicas, &ann).await["error"], "invalid_grant");
    let redeemed = redeem_code(&replicas, 0, "app", &unredeemed).await;
    assert_eq!(redeemed.json()["error"], "invalid_grant");
    assert_eq!((info(&ann).await.status, info(&minimal).await.status), (401, 401));
    let rejected = session(&replicas, &ann).await.unwrap_err();
    let text =
        "could not verify token: it was revoked with all tokens of its user or of its session";
    assert_eq!((rejected.code(), rejected.message()), (Code::Unauthenticated, text));
    wait_audit_line(&replicas, &["TOKEN_REVOKED", ANN]);

    for valid in [&other, &again] {
        assert_eq!(info(valid).await.status, 200);
        session(&replicas, valid).await.unwrap();
        session(&replicas, &refresh(&replicas, valid).await).await.unwrap();
    }
}
