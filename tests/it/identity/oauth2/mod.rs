//! The OAuth 2 connectors with mocks of their services.

mod flow;
mod github;
mod google;
mod microsoft;
mod others;
mod server;

use std::sync::{Arc, LazyLock};

use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::SystemClock;
use muster_identity::connectors::{
    BrowserRequest, Connector, ConnectorCallback, ConnectorError, ConnectorIdentity,
    ConnectorLoginRequest, ConnectorOptions, LoginRequirements,
};
use serde_json::{Value, json};
use url::Url;

use self::server::{CLIENT_ID, Parameters, SECRET, Server};

const CALLBACK: &str = "https://muster.example/dex/callback";
const ALL: LoginRequirements =
    LoginRequirements { groups: true, offline_access: true, reauthenticate: false, max_age: None };
const NOTHING: LoginRequirements =
    LoginRequirements { groups: false, offline_access: false, ..ALL };

static OPTIONS: LazyLock<ConnectorOptions> = LazyLock::new(|| ConnectorOptions {
    allow_mocks: false,
    roots: TrustedRoots::load(&[]).unwrap(),
    clock: Arc::new(SystemClock),
});

/// A type of connector with a mock. `urls` are the settings that replace all default hosts.
struct Fixture {
    kind: &'static str,
    server: Server,
    urls: Value,
}

impl Fixture {
    fn config(&self, more: &Value) -> Value {
        let mut config = json!({"clientID": CLIENT_ID, "clientSecret": SECRET});
        for part in [&self.urls, more] {
            config.as_object_mut().unwrap().extend(part.as_object().unwrap().clone());
        }
        config
    }

    fn connector(&self, more: &Value) -> Connector {
        let connector = Connector::new(self.kind, &self.config(more), &OPTIONS).unwrap();
        let warnings = connector.warnings();
        assert!(warnings.iter().all(|it| it.contains("can sign in")), "{warnings:?}");
        connector
    }

    #[track_caller]
    fn assert_invalid(&self, more: &Value, expected: &str) {
        let error = Connector::new(self.kind, &self.config(more), &OPTIONS).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }

    /// The path and the parameters of the authorization request.
    async fn authorization(
        &self,
        more: &Value,
        request: ConnectorLoginRequest,
    ) -> (String, Parameters) {
        let url = Url::parse(&login_url(&self.connector(more), request).await.unwrap()).unwrap();
        (url.path().to_owned(), url.query_pairs().into_owned().collect())
    }

    async fn sign_in(&self, more: &Value) -> Result<ConnectorIdentity, ConnectorError> {
        self.sign_in_for(more, ALL).await
    }

    async fn sign_in_for(
        &self,
        more: &Value,
        requirements: LoginRequirements,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let connector = self.connector(more);
        let url = login_url(&connector, login_request(requirements)).await?;
        let code = self.server.authorize(&url);
        connector.handle_callback(callback(&[("code", &code)], requirements)).await
    }

    async fn groups(&self, more: &Value) -> Vec<String> {
        self.sign_in(more).await.unwrap().groups
    }

    /// Also if the application does not ask for groups.
    async fn assert_denied(&self, more: &Value) {
        for requirements in [ALL, NOTHING] {
            let result = self.sign_in_for(more, requirements).await;
            assert!(matches!(result, Err(ConnectorError::Denied(_))), "{more}: {result:?}");
        }
    }

    async fn refresh(
        &self,
        more: &Value,
        known: &ConnectorIdentity,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        self.connector(more).refresh(known.clone(), ALL).await
    }

    /// The error of a check; empty if it passes.
    async fn check(&self, more: &Value) -> String {
        let report = self.connector(more).check(Some(CALLBACK), None).await;
        let error = report.steps.last().unwrap().error.as_ref();
        error.map_or_default(ToString::to_string)
    }
}

fn login_request(requirements: LoginRequirements) -> ConnectorLoginRequest {
    ConnectorLoginRequest {
        callback: CALLBACK.to_owned(),
        connector_id: "test".to_owned(),
        state: "a state".to_owned(),
        nonce: "a nonce".to_owned(),
        verifier: "v".repeat(43),
        requirements,
        login_hint: "ann@example.com".to_owned(),
        select_account: false,
    }
}

async fn login_url(
    connector: &Connector,
    request: ConnectorLoginRequest,
) -> Result<String, ConnectorError> {
    let BrowserRequest::Redirect(url) = connector.login_request(request, "").await? else {
        panic!("not a redirect");
    };
    Ok(url)
}

fn callback(query: &[(&str, &str)], requirements: LoginRequirements) -> ConnectorCallback {
    let ConnectorLoginRequest { callback, nonce, verifier, .. } = login_request(requirements);
    let query = query.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    ConnectorCallback { callback, query, headers: Vec::new(), nonce, verifier, requirements }
}

/// ID, name, preferred name and address.
fn names(user: &ConnectorIdentity) -> [&str; 4] {
    [&user.user_id, &user.username, &user.preferred_username, &user.email].map(String::as_str)
}

#[track_caller]
fn assert_error<T: std::fmt::Debug>(result: Result<T, ConnectorError>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}
