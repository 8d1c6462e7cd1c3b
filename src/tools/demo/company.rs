//! A stand-in for a company's identity provider. It signs a few users in with OAuth 2 and without a
//! password, and tells Muster through SCIM who works there.

use muster_base::secrets::entropy;
use muster_cli::output::Failure;
use muster_pachyderm::identity_v2::IdpConnector;
use reqwest::Method;
use serde_json::{Value, json};
use url::Url;

use super::browser::{Browser, parameter};
use super::local_http::{LocalServer, Request, Response};

pub(super) const CONNECTOR: &str = "company";
pub(super) const RESEARCH: &str = "research";
const FINANCE: &str = "finance";
const PLATFORM: &str = "platform";
/// Names the user who is signed in at the provider.
const SESSION_COOKIE: &str = "company_user";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Employee {
    /// Leaves the company during the demo.
    Ada,
    /// Stays. A real browser is signed in as this user.
    Grace,
    Alan,
    Joan,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Employment {
    Active,
    Ended,
}

impl Employee {
    pub(super) const ALL: [Employee; 4] =
        [Employee::Ada, Employee::Grace, Employee::Alan, Employee::Joan];

    pub(super) fn name(self) -> &'static str {
        match self {
            Employee::Ada => "ada",
            Employee::Grace => "grace",
            Employee::Alan => "alan",
            Employee::Joan => "joan",
        }
    }

    pub(super) fn group(self) -> &'static str {
        match self {
            Employee::Ada | Employee::Grace => RESEARCH,
            Employee::Alan => PLATFORM,
            Employee::Joan => FINANCE,
        }
    }

    fn named(name: &str) -> Option<Employee> {
        Employee::ALL.into_iter().find(|employee| employee.name() == name)
    }

    pub(super) fn email(self) -> String {
        format!("{}@example.com", self.name())
    }

    /// A new browser that is signed in at the provider.
    pub(super) fn browser(self) -> Result<Browser, Failure> {
        let mut browser = Browser::new()?;
        browser.set_cookie(SESSION_COOKIE, self.name());
        Ok(browser)
    }
}

/// Serves until it is dropped.
pub(super) struct Company {
    server: LocalServer,
    /// The URL of Muster's identity provider, without a final slash.
    issuer: String,
    scim_token: String,
}

impl Company {
    pub(super) async fn start(issuer: &str, callback: String) -> Result<Company, Failure> {
        let server = LocalServer::start(move |request| respond(request, &callback)).await.map_err(
            |error| {
                Failure::new("cannot start the stand-in for an identity provider").caused_by(&error)
            },
        )?;
        Ok(Company { server, issuer: issuer.to_owned(), scim_token: entropy::url_secret() })
    }

    /// Signs a browser in to the console as a user who has no role at Muster.
    pub(super) fn user_link(&self) -> String {
        format!("{}/joan", self.server.url)
    }

    pub(super) fn connector(&self) -> IdpConnector {
        let url = &self.server.url;
        let config = json!({
            "clientID": "muster",
            "clientSecret": "not checked",
            "redirectURI": format!("{}/callback", self.issuer),
            "authorizationURL": format!("{url}/authorize"),
            "tokenURL": format!("{url}/token"),
            "userInfoURL": format!("{url}/user"),
            "scimToken": self.scim_token,
        });
        IdpConnector {
            id: CONNECTOR.to_owned(),
            name: "Example Company".to_owned(),
            r#type: "oauth".to_owned(),
            json_config: config.to_string(),
            ..IdpConnector::default()
        }
    }

    /// Creates or replaces the user at Muster's SCIM endpoint, and returns its ID there.
    pub(super) async fn provision(
        &self,
        employee: Employee,
        employment: Employment,
    ) -> Result<String, Failure> {
        let email = employee.email();
        let user = json!({
            "schemas": ["urn:ietf:params:scim:schemas:core:2.0:User"],
            "userName": email,
            "emails": [{"value": email, "primary": true}],
            "active": employment == Employment::Active,
        });
        self.send("Users", &format!("userName eq \"{email}\""), user).await
    }

    /// Provisions all employees, and their groups.
    pub(super) async fn provision_all(&self) -> Result<(), Failure> {
        for name in [RESEARCH, FINANCE, PLATFORM] {
            self.provision_group(name).await?;
        }
        Ok(())
    }

    async fn provision_group(&self, name: &str) -> Result<(), Failure> {
        let mut members = Vec::new();
        for employee in Employee::ALL.into_iter().filter(|it| it.group() == name) {
            members.push(json!({"value": self.provision(employee, Employment::Active).await?}));
        }
        let group = json!({
            "schemas": ["urn:ietf:params:scim:schemas:core:2.0:Group"],
            "displayName": name,
            "members": members,
        });
        self.send("Groups", &format!("displayName eq \"{name}\""), group).await.map(drop)
    }

    /// Replaces the resource that `filter` finds, or else creates it. Returns its ID.
    async fn send(&self, endpoint: &str, filter: &str, resource: Value) -> Result<String, Failure> {
        let client = Browser::new()?;
        let all = format!("{}/scim/{CONNECTOR}/{endpoint}", self.issuer);
        let search = format!("{all}?filter={filter}");
        let found = client.call(Method::GET, &search, &self.scim_token, None).await?;

        let (method, url) = match found.pointer("/Resources/0/id").and_then(Value::as_str) {
            Some(id) => (Method::PUT, format!("{all}/{id}")),
            None => (Method::POST, all),
        };
        let stored = client.call(method, &url, &self.scim_token, Some(resource)).await?;
        Ok(stored.get("id").and_then(Value::as_str).unwrap_or_default().to_owned())
    }
}

/// The name of a user also serves as the code and as the access token.
fn respond(request: &Request, callback: &str) -> Response {
    let response = match request.url.path() {
        "/authorize" => authorize(request),
        "/token" => Employee::named(&parameter(&request.body, "code")).map(|employee| {
            Response::Json(json!({"access_token": employee.name(), "token_type": "Bearer"}))
        }),
        "/user" => user_info(request),
        "/joan" => open_console(Employee::Joan, callback),
        _ => None,
    };
    response.unwrap_or_else(|| Response::BadRequest(json!({"error": "invalid_grant"})))
}

/// The console has the origin of Muster's `callback`.
fn open_console(employee: Employee, callback: &str) -> Option<Response> {
    let console = Url::parse(callback).ok()?.join("/console/sign-in/provider").ok()?;
    Some(Response::RedirectWithCookie(
        console,
        format!("{SESSION_COOKIE}={}; max-age=60", employee.name()),
    ))
}

fn authorize(request: &Request) -> Option<Response> {
    let cookies = request.header("cookie").unwrap_or_default();
    let session = cookies.split("; ").find_map(|cookie| {
        Employee::named(cookie.strip_prefix(SESSION_COOKIE)?.strip_prefix('=')?)
    });

    let query = request.url.query()?.as_bytes();
    let answer = [
        ("code", session.unwrap_or(Employee::Grace).name().to_owned()),
        ("state", parameter(query, "state")),
    ];
    Url::parse_with_params(&parameter(query, "redirect_uri"), answer).ok().map(Response::Redirect)
}

fn user_info(request: &Request) -> Option<Response> {
    let token = request.header("authorization")?.strip_prefix("Bearer ")?;
    let employee = Employee::named(token)?;
    Some(Response::Json(json!({
        "id": employee.name(),
        "user_name": employee.name(),
        "preferred_username": employee.name(),
        "email": employee.email(),
        "email_verified": true,
        "groups": [employee.group()],
    })))
}
