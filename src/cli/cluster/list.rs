//! `muster cluster list`.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use muster_proto::v1::{ClusterFilter, ListOrder, ListRequest, ListResponse, Liveness};
use muster_views::cluster::Cluster;
use muster_views::fleet::STATES;
use muster_views::urgency::{self, ListPart, OutagePhase};

use super::filter::{Filter, Selection};
use super::format::{FleetFormat, ListFormatter};
use super::ids::split_ids;
use super::{fleet_failure, no_match, watch};
use crate::arguments::listing::Headers;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only the clusters with these IDs, such as `payroll,search`.
    #[arg(long, value_name = "ID")]
    cluster: Vec<String>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    filter: Filter,
    /// Order of the clusters. Default: by urgency in tables, otherwise by ID.
    #[arg(long, value_name = "ORDER")]
    sort: Option<Order>,
    /// Maximum number of clusters.
    #[arg(long, value_name = "COUNT", conflicts_with = "watch")]
    limit: Option<usize>,
    /// Update the table on a terminal until interrupted; otherwise print each cluster that changes.
    /// With `-o json`, each cluster is one line.
    #[arg(short, long, conflicts_with = "no_headers")]
    watch: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    pub(super) output: FleetFormat,
    #[command(flatten)]
    headers: Headers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Order {
    /// Critical problems first, then other problems, recovered clusters, healthy ones, and those that are silenced without maintenance.
    Urgency,
    /// The most severe state first, then by ID.
    Severity,
    Id,
}

impl Order {
    /// Clusters with the same rank are ordered by ID.
    pub(super) fn rank(self, cluster: &Cluster) -> (ListPart, Option<usize>) {
        let severity = STATES.iter().position(|it| *it == cluster.state);
        match self {
            Order::Urgency => {
                (urgency::of_cluster(cluster.urgency, outage_phase(cluster)), severity)
            }
            Order::Severity => (ListPart::Other, severity),
            Order::Id => (ListPart::Other, None),
        }
    }
}

fn outage_phase(cluster: &Cluster) -> OutagePhase {
    match cluster.liveness {
        _ if cluster.last_heartbeat.is_none() => OutagePhase::None,
        Liveness::Down => OutagePhase::Down,
        Liveness::Unknown => OutagePhase::Unknown,
        Liveness::Up if cluster.recovered => OutagePhase::Recovered,
        Liveness::Up | Liveness::Unspecified => OutagePhase::None,
    }
}

impl List {
    pub(crate) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        if self.watch {
            // A watch waits for its server, so it connects here only if it has to.
            if self.cluster.iter().any(|ids| ids.contains(',')) {
                split_ids(&self.connection.connect(invocation).await?, &mut self.cluster).await;
            }
            return watch::run(&self, invocation).await;
        }

        let server = self.connection.connect(invocation).await?;
        split_ids(&server, &mut self.cluster).await;
        no_match::require_known_ids(&server, &self.cluster).await?;
        no_match::warn_of_filter(&server, &self.filter()).await;

        let limit = self.limit.unwrap_or(usize::MAX);
        // The server does not know these filters, so they may need more clusters than they print.
        let filters_locally = self.selection.needs_details();

        let mut request = self.request();
        let mut formatter = ListFormatter::new(self.output, !self.headers.no_headers);
        loop {
            let missing = limit - formatter.count();
            if !filters_locally {
                request.page_size = u32::try_from(missing.max(1)).unwrap_or(0);
            }
            let mut page = fetch_page(&server, request.clone()).await?;
            let mut clusters = Cluster::all(page.clusters.drain(..));
            clusters.retain(|cluster| self.shows(cluster));
            clusters.truncate(missing);

            if output::stream(&formatter.page(&clusters, page.time.as_ref())?)?.is_break() {
                return Ok(());
            }
            if page.next_page_token.is_empty() || formatter.count() >= limit {
                return output::data(&formatter.end(&page)?);
            }
            request.page_token = page.next_page_token;
        }
    }

    pub(super) fn filter(&self) -> ClusterFilter {
        ClusterFilter { ids: self.cluster.clone(), ..self.filter.to_message() }
    }

    fn request(&self) -> ListRequest {
        let order = match self.order() {
            Order::Urgency | Order::Severity => ListOrder::Severity,
            Order::Id => ListOrder::Unspecified,
        };
        ListRequest {
            id_prefix: self.selection.prefix.clone(),
            filter: Some(self.filter()),
            order: order.into(),
            critical_first: self.order() == Order::Urgency,
            ..ListRequest::default()
        }
    }

    pub(super) fn order(&self) -> Order {
        self.sort.unwrap_or(match self.output {
            FleetFormat::Table | FleetFormat::Wide => Order::Urgency,
            FleetFormat::Json | FleetFormat::Yaml | FleetFormat::Name | FleetFormat::Csv => {
                Order::Id
            }
        })
    }

    /// Whether a cluster matches the conditions that are not in the filter.
    pub(crate) fn shows(&self, cluster: &Cluster) -> bool {
        self.selection.admits(cluster)
    }
}

/// The clusters of all pages.
pub(super) async fn fetch_all(
    server: &Server,
    mut request: ListRequest,
) -> Result<Vec<Cluster>, Failure> {
    let mut clusters = Vec::new();
    loop {
        let page = fetch_page(server, request.clone()).await?;
        clusters.extend(Cluster::all(page.clusters));
        if page.next_page_token.is_empty() {
            return Ok(clusters);
        }
        request.page_token = page.next_page_token;
    }
}

/// The IDs of the clusters that match both the server's filter and the selection.
pub(crate) async fn fetch_ids(
    server: &Server,
    filter: Option<ClusterFilter>,
    selection: &Selection,
) -> Result<BTreeSet<String>, Failure> {
    let clusters = fetch_all(server, ListRequest { filter, ..ListRequest::default() }).await?;
    Ok(clusters.into_iter().filter(|it| selection.admits(it)).map(|it| it.id).collect())
}

pub(crate) async fn fetch_page(
    server: &Server,
    request: ListRequest,
) -> Result<ListResponse, Failure> {
    let response = server.call(server.fleet().list(request)).await;
    response.map_err(|status| fleet_failure(server, "cannot list the fleet of", &status))
}
