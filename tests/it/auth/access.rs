//! Access of each kind of caller to each RPC, and rejected requests.

use muster_pachyderm::auth_v2::{
    AuthorizeRequest, ModifyRoleBindingRequest, Resource, RestoreAuthTokenRequest,
    RevokeAuthTokenRequest, TokenInfo, WhoAmIRequest,
};
use muster_state::access::AccessRule;
use muster_state::auth::roles::ROLES;
use muster_state::rpcs::RPCS;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use crate::support::auth::{
    AUTH_OFF, ROOT_TOKEN, TOKEN_ABSENT, TOKEN_EXPIRED, TOKEN_UNKNOWN, activate_enterprise,
    cluster_resource, create_robot_token, owned, set_roles, start_with_auth, wait_expired,
    with_token,
};
use crate::support::client::{Client, timestamp};
use crate::support::replicas::Replicas;

const NOT_AUTHORIZED: &str = "is not authorized to perform this operation - needs permissions [";

/// RPCs that would invalidate the state of the test.
pub(crate) const DESTRUCTIVE: [&str; 5] = [
    "/auth_v2.API/Deactivate",
    "/auth_v2.API/DeleteExpiredAuthTokens",
    "/auth_v2.API/RotateRootToken",
    "/enterprise_v2.API/Deactivate",
    "/license_v2.API/DeleteAll",
];

/// The RPCs of Pachyderm's services with their access rules, except `Authorize`, which rejects an
/// empty message first.
fn rpcs() -> impl Iterator<Item = (&'static str, AccessRule)> {
    let is_included = |path: &str| path.contains("_v2.API/") && path != "/auth_v2.API/Authorize";
    RPCS.iter().map(|rpc| (rpc.path, rpc.access)).filter(move |(path, _)| is_included(path))
}

/// Sends an empty message, and waits for the first response of a stream.
async fn call(client: &Client, path: &'static str, token: &str) -> Result<(), Status> {
    let mut grpc: Grpc<Channel> = Grpc::new(client.channel.clone());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::from_static(path);
    let codec = ProstCodec::<(), ()>::default();
    let response = grpc.server_streaming(with_token((), token), path, codec).await?;
    response.into_inner().message().await.map(drop)
}

/// The message of the access check if it rejected the request. Also checks the gRPC code.
fn access_error(result: &Result<(), Status>) -> Option<&'static str> {
    let rejected = result.as_ref().err()?;
    let known = [
        (AUTH_OFF, Code::Unimplemented),
        (TOKEN_ABSENT, Code::Unauthenticated),
        (TOKEN_UNKNOWN, Code::Unauthenticated),
        (TOKEN_EXPIRED, Code::Internal),
        (NOT_AUTHORIZED, Code::PermissionDenied),
    ];
    let (text, code) = known.into_iter().find(|(text, _)| rejected.message().contains(text))?;
    assert_eq!(rejected.code(), code, "{rejected:?}");
    Some(text)
}

fn clients(replicas: &Replicas) -> impl Iterator<Item = Client> {
    let clients: Vec<Client> = (0..replicas.len()).map(|at| replicas.client(at)).collect();
    clients.into_iter().cycle()
}

#[tokio::test]
async fn d58_rpcs_that_need_auth_are_rejected_while_it_is_off() {
    let replicas = Replicas::start(1);
    activate_enterprise(&replicas.client(0)).await;
    for (path, rule) in rpcs() {
        if DESTRUCTIVE.contains(&path) || path == "/auth_v2.API/Activate" {
            continue;
        }
        let expected = match rule {
            AccessRule::Token | AccessRule::Permission(_) => Some(AUTH_OFF),
            _ if path == "/auth_v2.API/Authenticate" => Some(AUTH_OFF),
            _ => None,
        };
        for token in ["", "nonsense"] {
            let result = call(&replicas.client(0), path, token).await;
            assert_eq!(access_error(&result), expected, "{path} {result:?}");
        }
    }
}

#[tokio::test]
async fn rpcs_apply_their_access_rules_on_all_replicas() {
    let replicas = start_with_auth(3).await;
    let first = replicas.client(0);
    let revoked = create_robot_token(&first, "revoked", 0).await;
    let request = RevokeAuthTokenRequest { token: revoked.clone() };
    first.auth.clone().revoke_auth_token(with_token(request, ROOT_TOKEN)).await.unwrap();
    let expired = create_robot_token(&first, "expired", 1).await;
    wait_expired(&first, &expired).await;
    let mut clients = clients(&replicas);
    let mut calls = 0;
    for (path, rule) in rpcs().filter(|(_, rule)| *rule != AccessRule::Open) {
        for (token, text) in [
            ("", TOKEN_ABSENT),
            ("nonsense", TOKEN_UNKNOWN),
            (&revoked, TOKEN_UNKNOWN),
            (&expired, TOKEN_EXPIRED),
        ] {
            let result = call(&clients.next().unwrap(), path, token).await;
            assert_eq!(access_error(&result), Some(text), "{path} {rule:?} {result:?}");
            calls += 1;
        }
    }
    for (path, _) in rpcs().filter(|(_, rule)| *rule == AccessRule::Open) {
        for token in ["", "nonsense", &revoked, &expired] {
            let result = call(&clients.next().unwrap(), path, token).await;
            assert_eq!(access_error(&result), None, "{path} {result:?}");
        }
    }
    let without = None;
    for role in ROLES.iter().map(Some).chain([without]) {
        let name = role.map_or("without", |role| role.name);
        if let Some(role) = role {
            set_roles(&first, ROOT_TOKEN, &format!("robot:{name}"), &[role.name]).await.unwrap();
        }
        let token = create_robot_token(&first, name, 0).await;
        for (path, rule) in rpcs() {
            let allowed = match rule {
                AccessRule::Permission(permission) | AccessRule::PermissionIfAuthOn(permission) => {
                    role.is_some_and(|role| role.permits(permission))
                }
                AccessRule::View(permission) => {
                    ["fleetViewer", "onCall"].contains(&name)
                        || role.is_some_and(|role| role.permits(permission))
                }
                AccessRule::Respond(permission) => {
                    name == "onCall" || role.is_some_and(|role| role.permits(permission))
                }
                _ => true,
            };
            if allowed && DESTRUCTIVE.contains(&path) {
                continue;
            }
            let result = call(&clients.next().unwrap(), path, &token).await;
            let expected = (!allowed).then_some(NOT_AUTHORIZED);
            assert_eq!(access_error(&result), expected, "{name} {path} {result:?}");
            calls += 1;
        }
    }
    assert!(calls > 1000, "{calls}");
    for at in 0..3 {
        assert!(!replicas.log_text(at).contains("panicked"), "{}", replicas.log_text(at));
    }
}

#[tokio::test]
async fn d45_d54_invalid_requests_are_rejected() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    // The caller is checked before the request.
    let expired = TokenInfo { expiration: Some(timestamp(1)), ..TokenInfo::default() };
    let request = RestoreAuthTokenRequest { token: Some(expired) };
    let rejected = client.auth.clone().restore_auth_token(request).await.unwrap_err();
    assert_eq!(rejected.message(), TOKEN_ABSENT);
    let rejected = call(&client, "/auth_v2.API/RestoreAuthToken", ROOT_TOKEN).await.unwrap_err();
    let text = "validate request: invalid RestoreAuthTokenRequest.Token: value is required";
    assert_eq!(rejected.message(), text);

    let mut request = with_token(WhoAmIRequest {}, ROOT_TOKEN);
    request.metadata_mut().append("authn-token", ROOT_TOKEN.parse().unwrap());
    let rejected = client.auth.clone().who_am_i(request).await.unwrap_err();
    assert_eq!(rejected.message(), "multiple authentication token keys found in context");
    let mut request = tonic::Request::new(WhoAmIRequest {});
    request.metadata_mut().insert("authn-token", "".parse().unwrap());
    let rejected = client.auth.clone().who_am_i(request).await.unwrap_err();
    assert_eq!((rejected.code(), rejected.message()), (Code::Unauthenticated, TOKEN_UNKNOWN));

    let request = AuthorizeRequest { resource: Some(cluster_resource()), permissions: vec![1] };
    let rejected = client.auth.clone().authorize(request).await.unwrap_err();
    assert_eq!(rejected.message(), TOKEN_ABSENT);
    let resource = Some(Resource { r#type: 99, name: String::new() });
    let request = with_token(AuthorizeRequest { resource, permissions: vec![1] }, ROOT_TOKEN);
    let rejected = client.auth.clone().authorize(request).await.unwrap_err();
    assert_eq!(rejected.code(), Code::InvalidArgument, "{rejected:?}");

    let mut request = with_token(
        ModifyRoleBindingRequest {
            resource: Some(cluster_resource()),
            principal: "robot:r".to_owned(),
            roles: owned(&["clusterAdmin"]),
        },
        ROOT_TOKEN,
    );
    request.metadata_mut().insert("pach-transaction", "1f0c".parse().unwrap());
    let rejected = client.auth.clone().modify_role_binding(request).await.unwrap_err();
    assert_eq!(rejected.code(), Code::InvalidArgument, "{rejected:?}");
    for (principal, text) in [
        ("internal:auth-server", "cannot modify cluster role bindings for internal: users"),
        ("alice", "subject has no prefix, must be of the form <type>:<name>"),
    ] {
        let rejected = set_roles(&client, ROOT_TOKEN, principal, &[]).await.unwrap_err();
        assert_eq!(rejected.message(), text);
    }
    // The maximum length of an email address.
    let user = format!("user:{}@{}", "l".repeat(64), "d".repeat(255));
    set_roles(&client, ROOT_TOKEN, &user, &["repoReader"]).await.unwrap();
}
