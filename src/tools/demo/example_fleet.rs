//! Clusters with names, attributes and problems as in a company, for a look at the console.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock, SystemClock};
use muster_cli::output::Failure;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_pachyderm::license_v2::{AddClusterRequest, HeartbeatRequest};
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{
    AccessPolicy, ClusterFilter, NotificationReceiver, NotificationReceiverKind,
    SetAttributesRequest, SetPolicyRequest, SetReceiverRequest,
};
use prost_types::Timestamp;
use tokio::time::sleep;

use super::company::RESEARCH;
use super::inbox::Inbox;
use super::replicas::{REGIONS, Replicas, RootChannel};
use super::setup::retry_on_replicas;
use super::simulated_clusters::ID_NOT_UNIQUE;

/// The receivers of the demo's incident ignore clusters with this label.
pub(super) const TEAM: &str = "team";
const MAINTENANCE_SECONDS: i64 = 4 * 60 * 60;

/// The name, team, tier and version of workloads that have a cluster in each region.
const WORKLOADS: [[&str; 4]; 10] = [
    ["payroll", "finance", "production", "2.11.6"],
    ["billing", "finance", "production", "2.11.6"],
    ["fraud", "risk", "production", "2.12.2"],
    ["search", "discovery", "production", "2.12.2"],
    ["ranking", "discovery", "staging", "2.12.2"],
    ["ingest", "platform", "production", "2.11.6"],
    ["warehouse", "platform", "production", "2.10.8"],
    ["forecast", "research", "staging", "2.11.6"],
    ["imaging", "research", "staging", "2.10.8"],
    ["sandbox", "research", "development", "2.12.2"],
];
pub(super) const CLUSTERS: usize = WORKLOADS.len() * REGIONS.len();

#[derive(Clone, Copy, PartialEq, Eq)]
enum Behavior {
    Healthy,
    /// Is MISSING before each heartbeat.
    Flapping,
    /// Stops after its first heartbeat.
    Lost,
    InMaintenance,
    /// Never sends a heartbeat.
    Pending,
}

struct Cluster {
    id: String,
    region: &'static str,
    team: &'static str,
    tier: &'static str,
    version: &'static str,
    behavior: Behavior,
    interval: Duration,
}

pub(super) struct ExampleFleet {
    secret: String,
    apis: Vec<ApiClient<RootChannel>>,
    /// Stands for the chat of the operators.
    _inbox: Inbox,
}

impl ExampleFleet {
    /// Registers the clusters, unless an earlier run has, and sets their attributes.
    pub(super) async fn register(replicas: &Replicas, secret: &str) -> Result<Self, Failure> {
        let clusters = clusters();
        try_join_all(clusters.iter().map(|cluster| cluster.register(replicas, secret))).await?;
        add_policy(replicas).await?;
        Ok(ExampleFleet {
            _inbox: add_receiver(replicas).await?,
            secret: secret.to_owned(),
            apis: replicas.licenses(),
        })
    }

    /// Sends heartbeats until the future is dropped.
    pub(super) async fn send_heartbeats(&self) {
        let clusters = clusters();
        join_all(clusters.iter().map(|cluster| cluster.send_heartbeats(self))).await;
    }
}

async fn add_policy(replicas: &Replicas) -> Result<(), Failure> {
    let policy = AccessPolicy {
        name: "lab-research".to_owned(),
        selector: format!("{TEAM}=lab"),
        principals: vec![format!("group:{RESEARCH}")],
        roles: vec!["repoReader".to_owned()],
        ..AccessPolicy::default()
    };
    let request = SetPolicyRequest { policy: Some(policy), dry_run: false, keep_newer: false };
    let apis: Vec<_> = replicas.channels().map(ManagementClient::new).collect();
    retry_on_replicas("add a policy", None, apis, async |mut api| {
        api.set_policy(request.clone()).await.map(drop)
    })
    .await
}

async fn add_receiver(replicas: &Replicas) -> Result<Inbox, Failure> {
    let inbox = Inbox::start()
        .await
        .map_err(|error| Failure::new("cannot listen for notifications").caused_by(&error))?;
    let receiver = Some(NotificationReceiver {
        name: "operations".to_owned(),
        kind: NotificationReceiverKind::Slack.into(),
        urls: vec![inbox.url().to_owned()],
        selector: TEAM.to_owned(),
        ..NotificationReceiver::default()
    });
    let request = SetReceiverRequest { receiver, replace: true, ..Default::default() };
    retry_on_replicas("add a receiver", None, replicas.notifications(), async |mut api| {
        api.set(request.clone()).await.map(drop)
    })
    .await?;
    Ok(inbox)
}

fn clusters() -> Vec<Cluster> {
    let mut clusters = Vec::new();
    for [name, team, tier, version] in WORKLOADS {
        for region in REGIONS {
            let id = format!("{name}-{region}");
            let (behavior, seconds) = match id.as_str() {
                "payroll-eu" | "imaging-ap" => (Behavior::Lost, 3),
                "ingest-ap" => (Behavior::Flapping, 12),
                "warehouse-eu" => (Behavior::InMaintenance, 10),
                "sandbox-ap" => (Behavior::Pending, 3600),
                _ => (Behavior::Healthy, 10),
            };
            let interval = Duration::from_secs(seconds);
            clusters.push(Cluster { id, region, team, tier, version, behavior, interval });
        }
    }
    clusters
}

impl Cluster {
    async fn register(&self, replicas: &Replicas, secret: &str) -> Result<(), Failure> {
        let what = format!("register {}", self.id);
        let request = AddClusterRequest {
            id: self.id.clone(),
            address: format!("grpc://{}.example:30650", self.id),
            secret: secret.to_owned(),
            ..AddClusterRequest::default()
        };
        retry_on_replicas(&what, Some(ID_NOT_UNIQUE), replicas.licenses(), async |mut api| {
            api.add_cluster(request.clone()).await.map(drop)
        })
        .await?;

        let request = self.attributes_request();
        retry_on_replicas(&what, None, replicas.fleets(), async |mut api| {
            api.set_attributes(request.clone()).await.map(drop)
        })
        .await
    }

    fn attributes_request(&self) -> SetAttributesRequest {
        let mut request = SetAttributesRequest {
            filter: Some(ClusterFilter { ids: vec![self.id.clone()], ..ClusterFilter::default() }),
            region: Some(self.region.to_owned()),
            tier: Some(self.tier.to_owned()),
            set_labels: [(TEAM.to_owned(), self.team.to_owned())].into(),
            interval: self.interval.try_into().ok(),
            ..SetAttributesRequest::default()
        };
        if self.behavior == Behavior::InMaintenance {
            let seconds = clock::to_message(SystemClock.now()).seconds + MAINTENANCE_SECONDS;
            request.maintenance_until = Some(Timestamp { seconds, nanos: 0 });
            "Upgrade to 2.11".clone_into(&mut request.maintenance_reason);
        }
        request
    }

    async fn send_heartbeats(&self, fleet: &ExampleFleet) {
        let pause = match self.behavior {
            Behavior::Healthy | Behavior::InMaintenance => Some(self.interval),
            Behavior::Flapping => Some(self.interval.mul_f64(3.1)),
            Behavior::Lost => None,
            Behavior::Pending => return,
        };
        let request = HeartbeatRequest {
            id: self.id.clone(),
            secret: fleet.secret.clone(),
            version: self.version.to_owned(),
            auth_enabled: true,
            client_id: self.id.clone(),
        };
        loop {
            let sent = retry_on_replicas("send", None, fleet.apis.clone(), async |mut api| {
                api.heartbeat(request.clone()).await.map(drop)
            });
            // The user may have deleted the cluster.
            drop(sent.await);
            let Some(pause) = pause else { return };
            sleep(pause).await;
        }
    }
}
