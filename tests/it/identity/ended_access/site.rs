//! Replicas with their own login, a connector of one kind, and the client of a cluster.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use muster_pachyderm::auth_v2::{AuthenticateRequest, OidcConfig, SetConfigurationRequest};
use serde_json::{Value, json};
use url::Url;

use crate::identity::saml::idp::{AuthnRequest, Idp};
use crate::support::auth::{ROOT_TOKEN, owned, root_cli, with_token};
use crate::support::cli::Cli;
use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::provider::{
    Browser, BrowserResponse, CLIENT_SECRET, REDIRECT_URI, authorization_query, create_connector,
    provider_url, redeem_code, refresh_tokens, start_provider_with_flags,
};
use crate::support::replicas::Replicas;

/// Its ID tokens are for Muster and for the cluster.
const SCOPE: &str = "openid email groups offline_access audience:server:client_id:muster audience:server:client_id:pachd";

pub(super) enum Source {
    Password,
    Oauth2(MockOidcProvider),
    /// With the groups of its user.
    Saml(Box<Idp>, Vec<&'static str>),
}

pub(super) struct Site {
    pub(super) replicas: Replicas,
    pub(super) admin: Cli,
    pub(super) source: Source,
    /// The origin of the console, if there is only one replica.
    pub(super) pages: String,
}

impl Site {
    pub(super) async fn start(size: usize, source: Source) -> Site {
        let address = format!("127.0.0.1:{}", crate::support::ports::free());
        let listen = format!("--login-listen={address}");
        let flags = if size == 1 { vec![listen.as_str()] } else { Vec::new() };
        let replicas = start_provider_with_flags(size, &flags).await;
        let (admin, pages) = (root_cli(&replicas, 0), format!("http://{address}"));
        admin.ok(&["idp", "delete-connector", "test", "--yes"]);
        let callback = |origin: &str| format!("{origin}/authorization-code/callback");
        for (id, origin) in [("muster", pages.as_str()), ("pachd", "http://pachd.example")] {
            let client = json!({"id": id, "name": id, "secret": CLIENT_SECRET, "redirect_uris": [callback(origin)], "trusted_peers": ["app"]});
            admin.ok_with(&["idp", "create-client"], &client.to_string());
        }
        let configuration = Some(OidcConfig {
            issuer: provider_url(&replicas, 0, ""),
            client_id: "muster".to_owned(),
            client_secret: CLIENT_SECRET.to_owned(),
            redirect_uri: callback(&pages),
            scopes: owned(&["openid", "email", "groups"]),
            localhost_issuer: true,
            ..OidcConfig::default()
        });
        let request = with_token(SetConfigurationRequest { configuration }, ROOT_TOKEN);
        replicas.client(0).auth.clone().set_configuration(request).await.unwrap();
        let site = Site { replicas, admin, source, pages };
        site.create_connector().await;
        site
    }

    pub(super) async fn create_connector(&self) {
        let (kind, config) = match &self.source {
            Source::Password => ("mockPassword", json!({"username": "u", "password": "p"})),
            Source::Oauth2(provider) => {
                let (id, secret) = CLIENT_CREDENTIALS;
                let config = json!({
                    "issuer": provider.issuer, "clientID": id, "clientSecret": secret,
                    "redirectURI": self.url("/callback"), "insecureEnableGroups": true,
                });
                ("oidc", config)
            }
            Source::Saml(idp, _) => ("samlExperimental", json!({"metadata": idp.metadata(365)})),
        };
        create_connector(&self.replicas.client(0), "company", kind, &config.to_string()).await;
    }

    pub(super) fn set_connector_key(&self, key: &str, value: Value) {
        let stored = self.admin.ok(&["idp", "get-connector", "company", "-o", "json"]);
        let mut connector: Value = serde_json::from_str(&stored).unwrap();
        connector["Version"] = (connector["Version"].as_i64().unwrap_or(0) + 1).into();
        connector["Config"][key] = value;
        self.admin.ok_with(&["idp", "update-connector"], &connector.to_string());
    }

    pub(super) fn url(&self, path: &str) -> String {
        provider_url(&self.replicas, 0, path)
    }

    /// Follows redirects and signs in where necessary, until a page or the application is reached.
    pub(super) async fn browse(&self, browser: &mut Browser, url: &str) -> BrowserResponse {
        let mut page = browser.get(url).await;
        while !page.location.is_empty() && !page.location.starts_with(REDIRECT_URI) {
            page = match &self.source {
                Source::Password if page.location.contains("/login?state=") => {
                    browser.post(&page.location, &[("login", "u"), ("password", "p")]).await
                }
                Source::Oauth2(provider) if page.location.starts_with(&provider.issuer) => {
                    let back = Url::parse_with_params(
                        &self.url("/callback"),
                        provider.authorize(&page.location),
                    );
                    browser.get(back.unwrap().as_str()).await
                }
                Source::Saml(idp, groups) if page.location.contains("SAMLRequest=") => {
                    let request = AuthnRequest::read(&page);
                    let response = idp.respond(&request.id, &request.assertion(groups));
                    let form = [("SAMLResponse", &*response), ("RelayState", &request.relay_state)];
                    Browser::default().post(&request.callback, &form).await
                }
                Source::Password | Source::Oauth2(_) | Source::Saml(..) => {
                    assert!(page.location.starts_with("http://127.0.0.1:"), "{page:?}");
                    browser.get(&page.location).await
                }
            };
        }
        page
    }

    pub(super) async fn authorize(
        &self,
        browser: &mut Browser,
        more: &[(&str, &str)],
    ) -> BrowserResponse {
        self.browse(
            browser,
            &self.url(&format!("/auth?{}", authorization_query("app", SCOPE, more))),
        )
        .await
    }

    /// The code that the session gives without a page; empty for none.
    pub(super) async fn silent_code(&self, browser: &mut Browser) -> String {
        self.authorize(browser, &[("prompt", "none")]).await.query_parameter("code")
    }

    pub(super) async fn redeem(&self, code: &str) -> Value {
        redeem_code(&self.replicas, 0, "app", code).await.json()
    }

    pub(super) async fn log_in(&self, browser: &mut Browser) -> Value {
        let tokens = self.redeem(&self.authorize(browser, &[]).await.query_parameter("code")).await;
        assert!(tokens["id_token"].is_string(), "{tokens}");
        tokens
    }

    pub(super) async fn refresh(&self, tokens: &Value) -> Value {
        refresh_tokens(&self.replicas, 0, "app", &tokens["refresh_token"]).await.json()
    }

    /// The token that Muster gives for the ID token.
    pub(super) async fn exchange(&self, tokens: &Value) -> Option<String> {
        let id_token = tokens["id_token"].as_str().unwrap().to_owned();
        let request = AuthenticateRequest { id_token, ..AuthenticateRequest::default() };
        let response = self.replicas.client(0).auth.clone().authenticate(request).await;
        Some(response.ok()?.into_inner().pach_token)
    }

    /// As pachd, which fetches the keys at each login.
    pub(super) async fn cluster_accepts(&self, tokens: &Value) -> bool {
        let header = tokens["id_token"].as_str().unwrap().split('.').next().unwrap();
        let header: Value =
            serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(header).unwrap()).unwrap();
        let keys = Browser::default().get(&self.url("/keys")).await.json();
        keys["keys"].as_array().unwrap().iter().any(|key| key["kid"] == header["kid"])
    }
}
