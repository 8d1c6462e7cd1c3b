//! The users, policies and access reports of a simulated company, which take most of a replica's memory.
//!
//! Users and clusters are divided evenly among teams. Each team has a group, and a policy that gives this group
//! roles in the team's clusters.

use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_base::secrets::entropy;
use muster_cli::output::Failure;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{RestoreAuthTokenRequest, SetGroupsForUserRequest, TokenInfo};
use muster_proto::v1::agent_client::AgentClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{
    AccessFacts, AccessPolicy, ClusterMember, PrincipalRoles, ResourceBinding, SetPolicyRequest,
    SubmitAccessRequest,
};
use muster_state::secret;
use muster_system::saturating_cast;
use prost::Message as _;
use prost_types::Timestamp;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;

use super::load::in_parallel;
use super::session::{TOKEN_LIFETIME, request_failure, signed};
use super::simulated_agent::SimulatedAgent;

const TEAM_LABEL: &str = "bench-team";
const TEAM_SIZE: u64 = 40;
/// Fewer than the limit of policies.
const TEAMS_MAX: u64 = 200;
const REPOS_PER_CLUSTER: u64 = 50;
const USERS_PER_REPO: u64 = 4;
/// More users would not fit into one part of an access report.
const MEMBERS_PER_CLUSTER_MAX: u64 = 100;
const REQUESTS_IN_FLIGHT: usize = 16;

pub(super) struct Organization {
    users: u64,
    teams: u64,
}

impl Organization {
    pub(super) fn new(users: u64) -> Self {
        Self { users, teams: (users / TEAM_SIZE).clamp(1, TEAMS_MAX) }
    }

    /// The label by which a policy selects the cluster with this number.
    pub(super) fn label(&self, cluster: u64) -> (String, String) {
        (TEAM_LABEL.to_owned(), (cluster % self.teams).to_string())
    }

    /// Stores everything at the servers. `agents` are in the order of the clusters' numbers.
    pub(super) async fn create(
        &self,
        agents: &[SimulatedAgent],
        channels: &[Channel],
        token: &MetadataValue<Ascii>,
    ) -> Result<(), Failure> {
        self.create_users(channels, token).await?;
        self.create_policies(channels, token).await?;
        self.submit_reports(agents, channels).await
    }

    /// Each user gets a group and a session, whose token nobody knows.
    async fn create_users(
        &self,
        channels: &[Channel],
        token: &MetadataValue<Ascii>,
    ) -> Result<(), Failure> {
        let end = SystemClock.now().0 / 1_000_000 + TOKEN_LIFETIME.as_secs();
        let create = |channel, user| {
            let session = TokenInfo {
                subject: user_name(user),
                expiration: Some(Timestamp { seconds: saturating_cast(end), nanos: 0 }),
                hashed_token: hex::encode(secret::token_digest(entropy::url_secret())),
            };
            let session = signed(RestoreAuthTokenRequest { token: Some(session) }, token);
            let groups = vec![group_name(user % self.teams)];
            let groups =
                signed(SetGroupsForUserRequest { username: user_name(user), groups }, token);
            async move {
                let mut client = AuthClient::new(channel);
                client.restore_auth_token(session).await?;
                client.set_groups_for_user(groups).await.map(drop)
            }
        };
        let created = in_parallel(channels, self.users, REQUESTS_IN_FLIGHT, create).await;
        created.map_err(|status| request_failure("create a user", &status))
    }

    async fn create_policies(
        &self,
        channels: &[Channel],
        token: &MetadataValue<Ascii>,
    ) -> Result<(), Failure> {
        let create = |channel, team| {
            let policy = AccessPolicy {
                name: format!("bench-team-{team}"),
                selector: format!("{TEAM_LABEL}={team}"),
                principals: vec![group_name(team)],
                roles: vec!["projectCreator".to_owned(), "repoReader".to_owned()],
                ..AccessPolicy::default()
            };
            let request = SetPolicyRequest { policy: Some(policy), ..SetPolicyRequest::default() };
            let request = signed(request, token);
            async move { ManagementClient::new(channel).set_policy(request).await.map(drop) }
        };
        let created = in_parallel(channels, self.teams, 1, create).await;
        created.map_err(|status| request_failure("create a policy", &status))
    }

    async fn submit_reports(
        &self,
        agents: &[SimulatedAgent],
        channels: &[Channel],
    ) -> Result<(), Failure> {
        let submit = |channel, cluster: u64| {
            let agent = agents.get(saturating_cast::<usize>(cluster));
            let request = agent.map(|agent| SubmitAccessRequest {
                id: agent.cluster_id().to_owned(),
                secret: agent.secret().to_owned(),
                digest: 1,
                index: 0,
                is_last: true,
                facts: self.access_report(cluster % self.teams).encode_to_vec(),
            });
            async move {
                AgentClient::new(channel).submit_access(request.unwrap_or_default()).await.map(drop)
            }
        };
        let count = saturating_cast(agents.len());
        let submitted = in_parallel(channels, count, REQUESTS_IN_FLIGHT, submit).await;
        submitted.map_err(|status| request_failure("submit an access report", &status))
    }

    /// The members of the team have signed in to the cluster, and share its repos.
    fn access_report(&self, team: u64) -> AccessFacts {
        let member_count = (self.users / self.teams).clamp(1, MEMBERS_PER_CLUSTER_MAX);
        let member_name = |member: u64| user_name(member % member_count * self.teams + team);

        let mut report = AccessFacts { has_exact_groups: true, ..AccessFacts::default() };
        for member in 0..member_count {
            let groups = vec![group_name(team)];
            report.members.push(ClusterMember { principal: member_name(member), groups });
        }
        for repo in 0..REPOS_PER_CLUSTER {
            let entries = (0..USERS_PER_REPO).map(|user| PrincipalRoles {
                principal: member_name(repo * USERS_PER_REPO + user),
                direct: vec!["repoWriter".to_owned()],
                by_agent: Vec::new(),
            });
            report.bindings.push(ResourceBinding {
                project: "research".to_owned(),
                repo: format!("data-set-{repo}"),
                entries: entries.collect(),
            });
        }
        report
    }
}

fn user_name(user: u64) -> String {
    format!("user:bench.user{user}@company.example")
}

fn group_name(team: u64) -> String {
    format!("group:bench-team-{team}")
}
