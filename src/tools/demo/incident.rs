//! Shows an incident from start to end: a cluster is lost, an operator acknowledges that, and the
//! cluster recovers.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_cli::output;
use muster_cli::output::Failure;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::incident_client::IncidentClient;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::{
    AcknowledgeIncidentsRequest, ClusterFilter, DescribeIncidentRequest, DescribeRequest,
    EventsRequest, FleetEvent, ListIncidentsRequest, SetAttributesRequest,
};
use muster_state::events::CLUSTER_UNKNOWN;
use tokio::time::{Instant, sleep};

use super::inbox::Inbox;
use super::receivers::{self, NOTIFY, NotifyFlags, TIER};
use super::replicas::{Replicas, RootChannel};
use super::setup::retry_on_replicas;
use super::simulated_clusters::SimulatedClusters;
use super::story::{Chapter, Verbosity};
use super::waiting::wait_for;
use super::{INTERVAL, RETRY_PAUSE};

/// For how long a delivery may keep failing. The replicas retry it several times meanwhile.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(2);
/// The text of the IDs of simulated clusters.
pub(super) const IDS: &str = "demo-";
const NOTE: &str = "restarting pachd";

/// Clients for all replicas, because the user may kill any of them.
pub(super) struct Clients {
    fleets: Vec<FleetClient<RootChannel>>,
    incidents: Vec<IncidentClient<RootChannel>>,
    notifications: Vec<NotificationClient<RootChannel>>,
}

impl Clients {
    pub(super) fn of(replicas: &Replicas) -> Clients {
        Clients {
            fleets: replicas.fleets(),
            incidents: replicas.incidents(),
            notifications: replicas.notifications(),
        }
    }
}

/// Stops the first cluster until it is LOST, and prints its events and notifications.
pub(super) async fn run(
    clients: &Clients,
    fleet: &SimulatedClusters,
    notify: &NotifyFlags,
    verbosity: Verbosity,
) -> Result<(), Failure> {
    let failure = || Failure::new("cannot show an incident");
    let inbox = Inbox::start().await.map_err(|error| failure().caused_by(&error))?;
    receivers::add(&clients.notifications, inbox.url(), notify).await?;

    let mut demo = IncidentDemo {
        clients,
        inbox,
        chapter: Chapter::begin(verbosity, "A cluster stops (with short intervals)"),
        printed: BTreeSet::new(),
        delivery: notify.has_receiver().then_some(Ok(())),
        is_open: false,
    };
    let shown = demo.show(fleet).await;
    fleet.resume_first();
    receivers::remove(&clients.notifications).await?;
    shown?;

    match &demo.delivery {
        None => {}
        Some(Ok(())) => {
            demo.chapter.step("the receiver of --notify has accepted all notifications");
        }
        Some(Err(error)) => {
            return Err(Failure::new("the receiver of --notify did not accept a notification")
                .cause(error)
                .hint("check the URL, and that --notify-kind is the kind of the receiver"));
        }
    }
    Ok(())
}

struct IncidentDemo<'a> {
    clients: &'a Clients,
    inbox: Inbox,
    chapter: Chapter,
    /// The lines of the notifications so far, which are not printed again.
    printed: BTreeSet<String>,
    /// The result of the deliveries to the receiver of `--notify`, if there is one.
    delivery: Option<Result<(), String>>,
    /// The cluster has stopped, and the end of its incident is not notified yet.
    is_open: bool,
}

/// Ctrl-C also stops the replicas, so they cannot send the end of the incident any more.
impl Drop for IncidentDemo<'_> {
    fn drop(&mut self) {
        if self.is_open && self.delivery.is_some() {
            output::write_stderr_line(
                "warning: the demo's incident is not resolved; if the receiver of --notify shows \
                 its alert, close the alert manually",
            );
        }
    }
}

impl IncidentDemo<'_> {
    async fn show(&mut self, fleet: &SimulatedClusters) -> Result<(), Failure> {
        let cluster = fleet.first_id().unwrap_or_default();
        self.set_attributes(&cluster).await?;
        let lost = format!("the page about {cluster}");
        let id = wait_for(&lost, self.stop_until_critical(fleet, &cluster)).await?;
        self.show_condition(&cluster).await?;
        let apis = &self.clients.incidents;
        self.show_notification(id, "[critical]").await?;

        self.chapter.step(&format!("an operator runs: muster incident ack {id} --note '{NOTE}'"));
        let request = AcknowledgeIncidentsRequest { ids: vec![id], note: NOTE.to_owned() };
        retry_on_replicas("acknowledge the incident", None, apis.clone(), async |mut api| {
            api.acknowledge(request.clone()).await.map(drop)
        })
        .await?;
        self.show_notification(id, "[acknowledged]").await?;

        self.chapter.step(&format!("{cluster} sends heartbeats again"));
        fleet.resume_first();
        self.show_notification(id, "[resolved]").await?;
        self.is_open = false;
        Ok(())
    }

    async fn show_condition(&mut self, id: &str) -> Result<(), Failure> {
        let described = retry_on_replicas(
            "describe the cluster",
            None,
            self.clients.fleets.clone(),
            async |mut api| {
                Ok(api.describe(DescribeRequest { id: id.to_owned() }).await?.into_inner())
            },
        )
        .await?;
        let condition = muster_views::condition::describe(
            &described.cluster.unwrap_or_default().into(),
            described.time,
        );
        self.chapter.step(&format!("{id} is {}", condition.line()));
        Ok(())
    }

    /// Sets the interval of all clusters, and the tier of this one.
    async fn set_attributes(&self, cluster: &str) -> Result<(), Failure> {
        let all = SetAttributesRequest {
            filter: Some(ClusterFilter { text: IDS.to_owned(), ..ClusterFilter::default() }),
            interval: INTERVAL.try_into().ok(),
            ..SetAttributesRequest::default()
        };
        let one = SetAttributesRequest {
            filter: Some(ClusterFilter { text: cluster.to_owned(), ..ClusterFilter::default() }),
            tier: Some(TIER.to_owned()),
            ..SetAttributesRequest::default()
        };
        retry_on_replicas("set attributes", None, self.clients.fleets.clone(), async |mut api| {
            api.set_attributes(all.clone()).await?;
            api.set_attributes(one.clone()).await.map(drop)
        })
        .await
    }

    /// Returns the ID of the incident.
    async fn stop_until_critical(
        &mut self,
        fleet: &SimulatedClusters,
        cluster: &str,
    ) -> Result<u64, Failure> {
        let mut request = EventsRequest { cluster: cluster.to_owned(), ..EventsRequest::default() };
        self.next_events(&mut request).await?;
        self.is_open = true;
        self.chapter.step(&format!("{cluster}, a cluster in {TIER}, stops sending heartbeats"));
        fleet.pause_first();
        loop {
            for event in self.next_events(&mut request).await? {
                // The load of the failover test can cause other events.
                if event.r#type == CLUSTER_UNKNOWN {
                    self.chapter.detail(&event.message, []);
                }
            }
            if let Some(id) = self.critical_incident(cluster).await? {
                return Ok(id);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn critical_incident(&self, cluster: &str) -> Result<Option<u64>, Failure> {
        let apis = self.clients.incidents.clone();
        let request = ListIncidentsRequest { cluster: cluster.to_owned(), ..Default::default() };
        let open = retry_on_replicas("list the incidents", None, apis, async |mut api| {
            Ok(api.list(request.clone()).await?.into_inner().incidents)
        })
        .await?;
        Ok(open.iter().find(|it| it.severity == "critical").map(|it| it.id))
    }

    /// The events so far. The request then continues after them.
    async fn next_events(&self, request: &mut EventsRequest) -> Result<Vec<FleetEvent>, Failure> {
        let apis = self.clients.fleets.clone();
        let responses = retry_on_replicas("read the events", None, apis, async |mut api| {
            let mut stream = api.events(request.clone()).await?.into_inner();
            let mut responses = Vec::new();
            while let Some(response) = stream.message().await? {
                responses.push(response);
            }
            Ok(responses)
        })
        .await?;
        let mut events = Vec::new();
        for response in responses {
            if !response.last_id.is_empty() {
                request.after_id = response.last_id;
            }
            events.extend(response.events);
        }
        Ok(events)
    }

    /// Prints the next notification with this tag, and waits until `--notify` has got it, too.
    async fn show_notification(&mut self, incident: u64, tag: &str) -> Result<(), Failure> {
        let text = wait_for(&format!("the notification {tag}"), self.inbox.next_with(tag)).await;
        let text = text.ok_or_else(|| Failure::new("the local receiver has stopped"))?;
        let mut lines = text.lines();
        let title = lines.next().unwrap_or_default();
        let new_lines = lines.filter(|line| self.printed.insert((*line).to_owned()));
        self.chapter.step_with(&format!("a receiver like Slack gets: {title}"), new_lines);
        if self.delivery == Some(Ok(())) {
            let error = wait_for("the receiver of --notify", self.wait_for_delivery(incident));
            self.delivery = Some(error.await?.map_or(Ok(()), Err));
        }
        Ok(())
    }

    /// Returns the error if the receiver of `--notify` does not accept the updates so far.
    async fn wait_for_delivery(&self, id: u64) -> Result<Option<String>, Failure> {
        let mut first_failure = None;
        loop {
            let apis = self.clients.incidents.clone();
            let deliveries = retry_on_replicas("read the incident", None, apis, async |mut api| {
                Ok(api.describe(DescribeIncidentRequest { id }).await?.into_inner().deliveries)
            })
            .await?;
            let delivery = deliveries.into_iter().find(|it| it.receiver == NOTIFY);
            let delivery =
                delivery.ok_or_else(|| Failure::new("the receiver of --notify was removed"))?;
            if delivery.waiting == 0 {
                return Ok(None);
            }
            if !delivery.error.is_empty()
                && first_failure.get_or_insert_with(Instant::now).elapsed() >= FAILURE_TIMEOUT
            {
                return Ok(Some(delivery.error));
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
