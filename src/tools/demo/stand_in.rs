//! A stand-in for a pachd 2.12. It has only what an enrollment and an agent use: tokens, role
//! bindings, one repo and the login settings, in memory.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use muster_base::net::metadata::TOKEN;
use muster_base::secrets::entropy;
use muster_cli::output::Failure;
use muster_pachyderm::admin_v2::ClusterInfo;
use muster_pachyderm::auth_v2 as auth;
use muster_pachyderm::auth_v2::{OidcConfig, RoleBinding, Roles};
use muster_pachyderm::pfs_v2::Project;
use muster_pachyderm::versionpb_v2::Version;
use muster_proto_support::server;
use parking_lot::Mutex;
use prost::Message;
use reqwest::StatusCode;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use url::form_urlencoded;

use super::browser::{Browser, Landing, parameter};

const ROOT: &str = "pach:root";
const ADMIN: &str = "clusterAdmin";
const PROJECT: &str = "default";
const REPO: &str = "images";

#[derive(Clone, Message)]
struct ProjectInfo {
    #[prost(message, optional, tag = "1")]
    project: Option<Project>,
}

#[derive(Clone, Message)]
struct RepoInfo {
    #[prost(message, optional, tag = "1")]
    repo: Option<Repo>,
}

#[derive(Clone, Message)]
struct Repo {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "3")]
    project: Option<Project>,
}

/// Serves until it is dropped.
pub(super) struct StandIn {
    pub(super) address: String,
    state: Arc<Mutex<State>>,
    _server: JoinSet<Result<(), tonic::transport::Error>>,
}

#[derive(Default)]
struct State {
    deployment_id: String,
    /// The owner of each token; empty while auth is off.
    tokens: BTreeMap<String, String>,
    /// By the name of a project or repo; the empty name is the cluster.
    bindings: BTreeMap<String, RoleBinding>,
    login: OidcConfig,
    /// The groups of each user, as of the last login.
    groups: BTreeMap<String, Vec<String>>,
    /// How many more files the object store accepts; none if it never fails.
    writes_left: Option<u32>,
}

impl StandIn {
    pub(super) async fn start(deployment_id: String) -> io::Result<StandIn> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let state = Arc::new(Mutex::new(State { deployment_id, ..State::default() }));
        let services = Server::builder()
            .add_service(Api::<0>(Arc::clone(&state)))
            .add_service(Api::<1>(Arc::clone(&state)))
            .add_service(Api::<2>(Arc::clone(&state)))
            .add_service(Api::<3>(Arc::clone(&state)));
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let mut server = JoinSet::new();
        server.spawn(services.serve_with_incoming(incoming));
        Ok(StandIn { address, state, _server: server })
    }

    /// Logs the browser's user in at the provider that the enrollment has configured. Returns a
    /// token of this cluster, or none if the provider refuses the user.
    pub(super) async fn sign_in(&self, browser: &mut Browser) -> Result<Option<String>, Failure> {
        let login = self.state.lock().login.clone();
        let issuer = login.issuer.trim_end_matches('/');
        let client =
            [("client_id", login.client_id.as_str()), ("redirect_uri", &login.redirect_uri)];
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(client)
            .extend_pairs([("response_type", "code"), ("scope", "openid email profile groups")])
            .finish();

        let start = format!("{issuer}/auth?{query}");
        let code = match browser.follow(&start, &login.redirect_uri).await? {
            Landing::Destination(url) => parameter(url.query().unwrap_or("").as_bytes(), "code"),
            Landing::Page(StatusCode::FORBIDDEN) => return Ok(None),
            Landing::Page(status) => {
                return Err(Failure::new(format!("a login failed with the status {status}")));
            }
        };
        if code.is_empty() {
            return Ok(None);
        }

        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code.as_str()),
            ("client_secret", &login.client_secret),
        ];
        let form = [client.as_slice(), &grant].concat();
        let tokens = browser.post_form(&format!("{issuer}/token"), &form).await?;
        let token = tokens.get("access_token").and_then(Value::as_str).unwrap_or_default();
        let user =
            browser.call(reqwest::Method::GET, &format!("{issuer}/userinfo"), token, None).await?;
        let email = user.get("email").and_then(Value::as_str);
        let email = email
            .ok_or_else(|| Failure::new("the identity provider returned no e-mail address"))?;
        let groups = user.get("groups").and_then(Value::as_array).into_iter().flatten();
        let groups = groups.filter_map(Value::as_str).map(|name| format!("group:{name}"));

        let principal = format!("user:{email}");
        let mut state = self.state.lock();
        state.groups.insert(principal.clone(), groups.collect());
        Ok(Some(state.issue(&principal)))
    }

    /// The cluster is healthy at first, so that its history shows the start of the outage.
    pub(super) fn fail_storage_after_first_write(&self) {
        self.state.lock().writes_left = Some(1);
    }

    /// What people do at a cluster without telling Muster: a user owns the repo, and has made a robot
    /// token that reads it for ever.
    pub(super) fn work_as(&self, email: &str) {
        let mut state = self.state.lock();
        state.issue("robot:nightly");
        let binding = state.bindings.entry(format!("{PROJECT}/{REPO}")).or_default();
        let owner = format!("user:{email}");
        for (principal, role) in [(owner.as_str(), "repoOwner"), ("robot:nightly", "repoReader")] {
            let roles = [(role.to_owned(), true)].into();
            binding.entries.insert(principal.to_owned(), Roles { roles });
        }
    }

    /// Whether the cluster accepts this token.
    pub(super) fn accepts(&self, token: &str) -> bool {
        self.state.lock().owner(token).is_ok()
    }
}

impl State {
    fn issue(&mut self, principal: &str) -> String {
        let token = entropy::uuid();
        self.tokens.insert(token.clone(), principal.to_owned());
        token
    }

    fn owner(&self, token: &str) -> Result<String, Status> {
        if self.tokens.is_empty() {
            return Err(Status::unimplemented("the auth service is not activated"));
        }
        let text = "provided auth token is corrupted or has expired (try logging in again)";
        self.tokens.get(token).cloned().ok_or_else(|| Status::unauthenticated(text))
    }

    fn is_admin(&self, principal: &str) -> bool {
        let roles = self.bindings.get("").and_then(|it| it.entries.get(principal));
        principal == ROOT || roles.is_some_and(|it| it.roles.contains_key(ADMIN))
    }

    fn as_admin(&mut self, token: &str) -> Result<&mut State, Status> {
        if !self.is_admin(&self.owner(token)?) {
            return Err(Status::permission_denied(format!("this needs the role {ADMIN}")));
        }
        Ok(self)
    }

    fn write_file(&mut self) -> Result<(), Status> {
        if let Some(left) = &mut self.writes_left {
            let error = || Status::unknown("cannot write blob: the access key is revoked");
            *left = left.checked_sub(1).ok_or_else(error)?;
        }
        Ok(())
    }

    fn binding(&mut self, resource: Option<auth::Resource>) -> &mut RoleBinding {
        self.bindings.entry(resource.unwrap_or_default().name).or_default()
    }
}

/// `()` is a request whose fields are ignored, or an empty response.
fn route(call: Call) -> Reply {
    match call.request.uri().path().rsplit('/').next().unwrap_or_default() {
        "GetVersion" => {
            call.to(|_, _, ()| Ok(Version { major: 2, minor: 12, ..Version::default() }))
        }
        "InspectCluster" => call.to(|state, _, ()| {
            let deployment_id = state.deployment_id.clone();
            Ok(ClusterInfo { deployment_id, warnings_ok: true, ..ClusterInfo::default() })
        }),
        "Activate" => call.to(|state, _, request: auth::ActivateRequest| {
            if !state.tokens.is_empty() {
                return Err(Status::unimplemented("the auth service is already activated"));
            }
            state.tokens.insert(request.root_token.clone(), ROOT.to_owned());
            Ok(auth::ActivateResponse { pach_token: request.root_token })
        }),
        "WhoAmI" => call.to(|state, token, ()| {
            Ok(auth::WhoAmIResponse { username: state.owner(token)?, expiration: None })
        }),
        "Authorize" => call.to(|state, token, ()| {
            let principal = state.owner(token)?;
            let authorized = state.is_admin(&principal);
            Ok(auth::AuthorizeResponse { authorized, principal, ..Default::default() })
        }),
        "GetConfiguration" => call.to(|state, token, ()| {
            let configuration = Some(state.as_admin(token)?.login.clone());
            Ok(auth::GetConfigurationResponse { configuration })
        }),
        "SetConfiguration" => call.to(|state, token, request: auth::SetConfigurationRequest| {
            state.as_admin(token)?.login = request.configuration.unwrap_or_default();
            Ok(())
        }),
        "GetRoleBinding" => call.to(|state, token, request: auth::GetRoleBindingRequest| {
            let binding = Some(state.as_admin(token)?.binding(request.resource).clone());
            Ok(auth::GetRoleBindingResponse { binding })
        }),
        "ModifyRoleBinding" => call.to(|state, token, request: auth::ModifyRoleBindingRequest| {
            let entries = &mut state.as_admin(token)?.binding(request.resource).entries;
            let roles = request.roles.into_iter().map(|role| (role, true)).collect();
            entries.insert(request.principal, Roles { roles });
            Ok(())
        }),
        "GetRobotToken" => call.to(|state, token, request: auth::GetRobotTokenRequest| {
            let token = state.as_admin(token)?.issue(&format!("robot:{}", request.robot));
            Ok(auth::GetRobotTokenResponse { token })
        }),
        "GetUsers" => call.to(|state, token, request: auth::GetUsersRequest| {
            let users = state.as_admin(token)?.groups.iter();
            let members = users
                .filter(|(_, groups)| request.group.is_empty() || groups.contains(&request.group));
            Ok(auth::GetUsersResponse {
                usernames: members.map(|(user, _)| user.clone()).collect(),
            })
        }),
        "GetGroupsForPrincipal" => {
            call.to(|state, token, request: auth::GetGroupsForPrincipalRequest| {
                let groups = state.as_admin(token)?.groups.get(&request.principal).cloned();
                Ok(auth::GetGroupsResponse { groups: groups.unwrap_or_default() })
            })
        }
        "SetGroupsForUser" => call.to(|state, token, request: auth::SetGroupsForUserRequest| {
            state.as_admin(token)?.groups.insert(request.username, request.groups);
            Ok(())
        }),
        "GetOIDCLogin" => call.to(|_, _, ()| Ok(())),
        "CreateFileSet" => call.to(|state, _, ()| state.write_file()),
        "ExtractAuthTokens" => call.to(|state, token, ()| {
            let owners = state.as_admin(token)?.tokens.values();
            let robots = owners.filter(|owner| owner.starts_with("robot:")).cloned();
            let tokens = robots.map(|subject| auth::TokenInfo { subject, ..Default::default() });
            Ok(auth::ExtractAuthTokensResponse { tokens: tokens.collect() })
        }),
        // A stream with one message looks like a single response.
        "ListProject" => call
            .to(|_, _, ()| Ok(ProjectInfo { project: Some(Project { name: PROJECT.to_owned() }) })),
        "ListRepo" => call.to(|_, _, ()| {
            let project = Some(Project { name: PROJECT.to_owned() });
            Ok(RepoInfo { repo: Some(Repo { name: REPO.to_owned(), project }) })
        }),
        "ActivateAuth" => call.to(|state, token, ()| state.as_admin(token).map(drop)),
        "RevokeAuthTokensForUser" => {
            call.to(|state, token, request: auth::RevokeAuthTokensForUserRequest| {
                state.as_admin(token)?.tokens.retain(|_, owner| *owner != request.username);
                Ok(())
            })
        }
        _ => Box::pin(ready(Ok(Status::unimplemented("this is only a stand-in").into_http()))),
    }
}

type Reply = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;
/// Also gets the caller's token.
type Handler<Q, R> = fn(&mut State, &str, Q) -> Result<R, Status>;

struct Call {
    state: Arc<Mutex<State>>,
    request: http::Request<Body>,
}

impl Call {
    fn to<Q, R>(self, handler: Handler<Q, R>) -> Reply
    where
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        let Call { state, request } = self;
        let method = move |request: Request<Q>| {
            let (metadata, _, message) = request.into_parts();
            let token = metadata.get(TOKEN).and_then(|it| it.to_str().ok()).unwrap_or_default();
            ready(handler(&mut state.lock(), token, message).map(Response::new))
        };
        Box::pin(async { Ok(server::unary(request, method).await) })
    }
}

/// One of four gRPC services.
#[derive(Clone)]
struct Api<const N: usize>(Arc<Mutex<State>>);

impl<const N: usize> NamedService for Api<N> {
    const NAME: &'static str = match N {
        0 => "admin_v2.API",
        1 => "auth_v2.API",
        2 => "pfs_v2.API",
        _ => "versionpb_v2.API",
    };
}

impl<const N: usize> Service<http::Request<Body>> for Api<N> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Reply;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Reply {
        route(Call { state: Arc::clone(&self.0), request })
    }
}
