//! The services `Management` and `Agent`, and their guards.

use std::time::Duration;

use muster_pachyderm::license_v2::HeartbeatRequest;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_proto::v1::agent_client::AgentClient;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{
    AccessPolicy, AgentReport, CreateEnrollmentTokenRequest, DescribeLockRequest, DescribeRequest,
    EnrollAction, EnrollClient, EnrollRequest, GetAccessRequest, LockState, LockUserRequest,
    SetPolicyRequest, SyncReport, SyncRequest, SyncResponse, SyncRevisions, UnlockUserRequest,
};
use muster_state::access::AccessRule;
use muster_state::rpcs::RPCS;
use muster_types::heartbeat_metadata::insert_report;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::support::auth::{ROOT_TOKEN, TOKEN_UNKNOWN, owned, wait_audit_line, with_token};
use crate::support::provider::{
    MOCK_EMAIL, authorization_query, redeem_code, refresh_tokens, sign_in, start_provider, userinfo,
};
use crate::support::replicas::Replicas;
use crate::support::wait;

fn root<T>(message: T) -> Request<T> {
    with_token(message, ROOT_TOKEN)
}

fn enrollment(id: &str, tier: &str) -> EnrollRequest {
    let (name, secret) = (id.to_owned(), format!("client secret of {id}"));
    EnrollRequest {
        id: id.to_owned(),
        address: format!("grpc://{id}.example:30650"),
        agent_secret: format!("secret of {id}"),
        tier: tier.to_owned(),
        clients: vec![EnrollClient { id: name, secret, ..EnrollClient::default() }],
        ..EnrollRequest::default()
    }
}

/// The call of an agent that has applied what it has received.
async fn sync(
    channel: &Channel,
    (id, secret): (&str, &str),
    received: Option<SyncRevisions>,
    seconds: i64,
) -> Result<SyncResponse, Status> {
    let SyncRevisions { policies, locks, .. } = received.unwrap_or_default();
    let request = SyncRequest {
        id: id.to_owned(),
        secret: secret.to_owned(),
        received,
        report: Some(SyncReport { policies, locks, ..SyncReport::default() }),
        wait: Some(prost_types::Duration { seconds, nanos: 0 }),
        ..SyncRequest::default()
    };
    Ok(AgentClient::new(channel.clone()).sync(request).await?.into_inner())
}

/// The heartbeat of an agent whose cluster works.
async fn heartbeat(channel: Channel, id: String, secret: String) {
    let mut request = Request::new(HeartbeatRequest { id, secret, ..HeartbeatRequest::default() });
    insert_report(request.metadata_mut(), &AgentReport::default());
    ApiClient::new(channel).heartbeat(request).await.unwrap();
}

async fn start() -> (Replicas, Channel, ManagementClient<Channel>) {
    let replicas = start_provider(1).await;
    let channel = replicas.client(0).channel;
    let management = ManagementClient::new(channel.clone());
    wait::until_ok("feature level 3", || async {
        management.clone().enroll(root(enrollment("one", "test"))).await
    })
    .await;
    (replicas, channel, management)
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_secrets_of_clusters_open_only_what_they_are_for() {
    let (replicas, channel, mut management) = start().await;
    let created = management.create_enrollment_token(root(CreateEnrollmentTokenRequest::default()));
    let created = created.await.unwrap().into_inner();
    let (token, id) = (created.secret, created.token.unwrap().id);
    for rpc in RPCS.iter().filter(|rpc| rpc.access != AccessRule::Open) {
        if rpc.path.starts_with("/muster.v1.Management/") || rpc.path.starts_with("/license_v2") {
            let mut grpc = Grpc::new(channel.clone());
            grpc.ready().await.unwrap();
            let (path, codec) =
                (PathAndQuery::from_static(rpc.path), ProstCodec::<(), ()>::default());
            let refused = grpc.unary(with_token((), &token), path, codec).await.unwrap_err();
            assert_eq!(refused.message(), TOKEN_UNKNOWN, "{}", rpc.path);
        }
    }
    let anonymous = management.enroll(EnrollRequest::default()).await.unwrap_err();
    assert_eq!(anonymous.code(), Code::Unauthenticated, "the caller is checked first");
    let invited = |id| EnrollRequest { enrollment_token: token.clone(), ..enrollment(id, "prod") };
    assert_eq!(management.enroll(invited("one")).await.unwrap_err().code(), Code::PermissionDenied);
    let (create, keep) = (EnrollAction::Create, EnrollAction::Unchanged);
    for (dry_run, action) in [(true, create), (false, create), (false, keep)] {
        let plan = management.enroll(EnrollRequest { dry_run, ..invited("two") }).await.unwrap();
        let plan = plan.into_inner();
        assert_eq!((plan.cluster(), plan.clients().next()), (action, Some(action)));
        assert!(plan.issuer.ends_with("/dex"), "{plan:?}");
    }
    assert_eq!(
        management.enroll(invited("three")).await.unwrap_err().code(),
        Code::Unauthenticated
    );
    wait_audit_line(&replicas, &[&format!("enrollment-token:{id}"), "cluster:two"]);

    let policy = AccessPolicy {
        name: "prod".to_owned(),
        selector: "tier=prod".to_owned(),
        principals: owned(&["group:ops"]),
        roles: owned(&["clusterAdmin"]),
        ..AccessPolicy::default()
    };
    for dry_run in [true, false] {
        let request = SetPolicyRequest {
            force: false,
            policy: Some(policy.clone()),
            dry_run,
            keep_newer: false,
            if_version: String::new(),
        };
        let plan = management.set_policy(root(request)).await.unwrap().into_inner();
        let added = plan.added.unwrap();
        assert_eq!((plan.previous, added.total, added.unmanaged), (None, 1, 1));
    }
    let policies = |response: SyncResponse| response.policies.unwrap().policies;
    let of_two = policies(sync(&channel, ("two", "secret of two"), None, 0).await.unwrap());
    assert_eq!(of_two, [AccessPolicy { selector: String::new(), ..policy }]);
    assert_eq!(policies(sync(&channel, ("one", "secret of one"), None, 0).await.unwrap()), []);
    for wrong in [("two", "secret of one"), ("two", token.as_str()), ("localhost", "localhost")] {
        let refused = sync(&channel, wrong, None, 0).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unauthenticated, "{refused:?}");
        assert!(!refused.message().contains("cluster ID or secret is not valid"), "{refused:?}");
    }
    let request = root(DescribeRequest { id: "two".to_owned() });
    let described = FleetClient::new(channel).describe(request).await.unwrap().into_inner();
    let managed = described.cluster.unwrap().management.unwrap();
    assert!(managed.managed && !managed.policies_applied, "{managed:?}");
    assert_eq!((managed.clients, managed.policies), (owned(&["two"]), owned(&["prod"])));
    assert!(!replicas.log_text(0).contains(&token));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_wakes_agents_and_stops_the_logins_of_the_provider() {
    let (replicas, channel, mut management) = start().await;
    management.enroll(root(enrollment("two", ""))).await.unwrap();
    let query = authorization_query("app", "openid email groups offline_access", &[]);
    let code = sign_in(&replicas, &query).await.query_parameter("code");
    let tokens = redeem_code(&replicas, 0, "app", &code).await.json();
    let (agent, user) = (("one", "secret of one"), MOCK_EMAIL.to_uppercase());
    let received = sync(&channel, agent, None, 0).await.unwrap().revisions;
    let describe = || root(DescribeLockRequest { user: user.clone() });
    assert_eq!(management.describe_lock(describe()).await.unwrap_err().code(), Code::NotFound);

    let locking = async {
        // The report of the waiting call.
        wait::until_ok("the agent to wait", || async {
            let request = root(DescribeRequest { id: "one".to_owned() });
            let cluster = FleetClient::new(channel.clone()).describe(request).await.unwrap();
            let managed = cluster.into_inner().cluster.unwrap().management.unwrap();
            managed.policies_applied.then_some(()).ok_or("no report")
        })
        .await;
        let request = root(LockUserRequest { user: user.clone(), reason: "left".to_owned() });
        management.clone().lock_user(request).await.unwrap().into_inner()
    };
    let started = std::time::Instant::now();
    let (woken, locked) = tokio::join!(sync(&channel, agent, received, 25), locking);
    assert!(started.elapsed().as_secs() < 20, "the call waited to its end");
    let woken = woken.unwrap();
    assert_eq!(woken.locks[0].user, format!("user:{MOCK_EMAIL}"));
    assert_eq!((locked.known, locked.refresh_tokens, locked.sessions), (true, 1, 1));
    for state in [LockState::Pending, LockState::Confirmed] {
        let lock = management.describe_lock(describe()).await.unwrap().into_inner();
        let states: Vec<_> = lock.clusters.iter().map(|it| (it.id.as_str(), it.state())).collect();
        assert!(
            states.contains(&("one", state)) && states.contains(&("two", LockState::Unmanaged))
        );
        let status = lock.status.unwrap();
        assert_eq!((status.confirmed == 1, status.unmanaged), (state == LockState::Confirmed, 1));
        sync(&channel, agent, woken.revisions, 0).await.unwrap();
    }

    let refused = sign_in(&replicas, &query).await;
    assert!(
        refused.status == 403 && refused.body.contains("Your account is locked"),
        "{refused:?}"
    );
    let warning = |metadata: &MetadataMap| {
        let bytes = metadata.get_bin("muster-warning-bin")?.to_bytes().unwrap();
        Some(String::from_utf8(bytes.to_vec()).unwrap())
    };
    let misspelled = format!(
        "user:{user} in policy upper has no effect: the provider spells it user:{MOCK_EMAIL}"
    );
    for (name, email, expected) in
        [("exact", MOCK_EMAIL, None), ("upper", &*user, Some(&misspelled))]
    {
        let (principals, roles) = (vec![format!("user:{email}")], owned(&["repoReader"]));
        let policy = AccessPolicy { name: name.to_owned(), principals, roles, ..<_>::default() };
        let request = root(SetPolicyRequest {
            force: true,
            policy: Some(policy),
            dry_run: false,
            keep_newer: false,
            if_version: String::new(),
        });
        let warnings =
            management.set_policy(request).await.unwrap().into_inner().effects.unwrap().warnings;
        assert_eq!(warnings.iter().any(|it| it.contains("has no effect")), expected.is_some());
    }
    let request = root(GetAccessRequest { principal: user.clone(), filter: None });
    let access = management.get_access(request).await.unwrap();
    assert_eq!(warning(access.metadata()), Some(misspelled));
    let access = access.into_inner();
    let through: Vec<_> = access.grants.iter().flat_map(|it| it.through.clone()).collect();
    assert_eq!(through, [format!("user:{MOCK_EMAIL}")]);
    assert!(access.groups_seen_at.is_some(), "{access:?}");
    assert_eq!(access.lock.unwrap().reason, "left");
    wait_audit_line(&replicas, &["LockUser", &format!("user:{MOCK_EMAIL}: left")]);
    let unlocked = management.unlock_user(root(UnlockUserRequest { user })).await.unwrap();
    assert!(unlocked.into_inner().was_locked);
    let renewed = refresh_tokens(&replicas, 0, "app", &tokens["refresh_token"]).await;
    assert_eq!(renewed.json()["error"], "invalid_grant");
    assert_eq!(userinfo(&replicas, 0, &tokens["access_token"]).await.status, 401);
    let code = sign_in(&replicas, &query).await.query_parameter("code");
    let tokens = redeem_code(&replicas, 0, "app", &code).await.json();
    assert_eq!(userinfo(&replicas, 0, &tokens["access_token"]).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_renewals_and_heartbeats_of_an_idle_fleet_share_their_log_entries() {
    const AGENTS: u64 = 100;
    let (replicas, channel, mut management) = start().await;
    let applied_index = || replicas.metric(0, "muster_raft_applied_index").unwrap();
    let mut agents = Vec::new();
    for number in 0..AGENTS {
        let id = format!("c{number}");
        management.enroll(root(enrollment(&id, "test"))).await.unwrap();
        let secret = format!("secret of {id}");
        heartbeat(channel.clone(), id.clone(), secret.clone()).await;
        agents.push((secret, id, None));
    }
    // The second call reports what the first one has received.
    for _ in 0..2 {
        for (secret, id, received) in &mut agents {
            *received = sync(&channel, (id, secret), *received, 0).await.unwrap().revisions;
        }
    }

    // A renewal is due after half of the minute for which a report is valid.
    tokio::time::sleep(Duration::from_secs(31)).await;
    let before = applied_index();
    for (secret, id, received) in &agents {
        sync(&channel, (id, secret), *received, 0).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let entries = applied_index() - before;
    assert!((1..AGENTS / 4).contains(&entries), "{entries} entries");

    // The heartbeats are so far apart that each would otherwise have its own entry.
    let end_of_first_reports = tokio::time::Instant::now() + Duration::from_secs(28);
    let before = applied_index();
    let mut heartbeats = tokio::task::JoinSet::new();
    for (secret, id, _) in &agents {
        heartbeats.spawn(heartbeat(channel.clone(), id.clone(), secret.clone()));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    heartbeats.join_all().await;
    let entries = applied_index() - before;
    assert!(entries < AGENTS / 2, "{entries} entries for heartbeats");

    // Without their renewals, the reports would have expired, and each call would write at once.
    tokio::time::sleep_until(end_of_first_reports).await;
    let before = applied_index();
    for (secret, id, received) in &agents {
        sync(&channel, (id, secret), *received, 0).await.unwrap();
    }
    let entries = applied_index() - before;
    assert!(entries < AGENTS / 4, "{entries} entries");
}
