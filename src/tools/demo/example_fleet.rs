//! The clusters, policies and receiver of the demo's company.

use muster_cli::output::Failure;
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use muster_pachyderm::license_v2::{DeleteClusterRequest, ListClustersRequest};
use muster_proto::v1::{NotificationReceiver, NotificationReceiverKind, SetReceiverRequest};

use super::inbox::Inbox;
use super::replicas::{Replicas, RootChannel};
use super::setup::retry_on_replicas;

/// The receivers of the demo's incident ignore clusters with this label.
pub(super) const TEAM: &str = "team";

#[derive(Clone, Copy)]
pub(super) struct ExampleCluster {
    /// Ends with the region.
    pub(super) id: &'static str,
    pub(super) team: &'static str,
    pub(super) tier: &'static str,
}

impl ExampleCluster {
    pub(super) fn region(self) -> &'static str {
        self.id.rsplit('-').next().unwrap_or_default()
    }
}

const fn production(id: &'static str, team: &'static str) -> ExampleCluster {
    ExampleCluster { id, team, tier: "production" }
}

const fn staging(id: &'static str, team: &'static str) -> ExampleCluster {
    ExampleCluster { id, team, tier: "staging" }
}

/// The cluster whose object store fails.
pub(super) const FAILING: &str = "payroll-eu";

/// The demo shows the enrollment of these.
pub(super) const LAB: [ExampleCluster; 2] = [staging("lab-eu", "lab"), staging("lab-us", "lab")];

/// These enroll in the background.
pub(super) const OTHERS: [ExampleCluster; 10] = [
    production(FAILING, "finance"),
    production("payroll-us", "finance"),
    production("billing-ap", "finance"),
    production("search-eu", "discovery"),
    production("search-us", "discovery"),
    production("search-ap", "discovery"),
    production("warehouse-eu", "platform"),
    staging("ranking-us", "discovery"),
    staging("forecast-ap", "finance"),
    staging("ingest-ap", "platform"),
];

/// What the administrator has set up.
pub(super) const COMMANDS: [&str; 3] = [
    "policy create lab-research --selector team=lab --group research --role repoReader --yes",
    "policy create finance --selector team=finance --group finance --role repoWriter --yes",
    "silence create upgrade warehouse-eu --for 4h --yes",
];

pub(super) async fn delete_clusters(
    apis: Vec<LicenseClient<RootChannel>>,
    is_selected: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    retry_on_replicas("delete clusters", None, apis, async |mut api| {
        let clusters = api.list_clusters(ListClustersRequest {}).await?.into_inner().clusters;
        for cluster in clusters.into_iter().filter(|cluster| is_selected(&cluster.id)) {
            api.delete_cluster(DeleteClusterRequest { id: cluster.id }).await?;
        }
        Ok(())
    })
    .await
}

/// The result stands for the chat of the operators, until it is dropped.
pub(super) async fn add_receiver(replicas: &Replicas) -> Result<Inbox, Failure> {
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
