//! `muster silence …`.

mod create;
mod end;
mod format;
mod selection;
pub(crate) mod times;
mod update;
mod window;

use clap::{Args, Subcommand};
use muster_proto::v1::{ClusterFilter, FleetCluster, ListRequest, SummaryRequest, SummaryResponse};
use muster_views::fleet::{MUTED_PAGE_SIZE, MUTED_PAGES_MAX};
use prost_types::Timestamp;

pub(crate) use self::create::Create;
pub(crate) use self::end::End;
use self::format::Silences;
use self::update::Update;
use crate::arguments::listing::ListOptions;
use crate::arguments::name::Name;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Remote;
use crate::cluster::change::Plan;
use crate::cluster::list::fetch_page;
use crate::cluster::{fleet_failure, no_match};
use crate::output::Failure;

/// IDs of a plan that are requested from the server.
const PLAN_IDS: u32 = 100;

/// Suppress notifications about clusters, such as during maintenance.
#[derive(Debug, Subcommand)]
pub(crate) enum Silence {
    /// List the running and the planned silences.
    List(ListOptions),
    /// Print a silence with its clusters and times.
    Describe(Describe),
    /// Silence single clusters, or those that a selector matches, for a maintenance: now, later, or on
    /// a schedule. Their downtime counts as planned, and problems are only notified if they remain after
    /// the end. An existing silence with the same name is replaced. If that one has a schedule, the new
    /// one needs a schedule too.
    #[command(alias = "start")]
    Create(Box<Create>),
    /// Change the given settings of a silence, and keep the others.
    ///
    /// `--for` counts from the start of a planned silence, and from now for a running one. `--at` alone
    /// moves a silence, and keeps its duration. Times are read in the silence's time zone, if it has
    /// one. If the silence was created for single clusters without `--at` or `--schedule`, then
    /// `--cluster` adds clusters to it. For any other silence, `--cluster` replaces its clusters. If no
    /// silence has this name, and you give both clusters and an end, the command creates one.
    Update(Box<Update>),
    /// End or cancel a silence. For a recurring silence, only the current occurrence ends.
    End(End),
    /// End a silence, and delete its schedule.
    #[command(mut_arg("delete", |flag| flag.hide(true)))]
    Delete(End),
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    #[command(flatten)]
    name: Name,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: Silence, invocation: &Invocation) -> Result<(), Failure> {
    let change = match command {
        Silence::List(options) => {
            let silences = fetch_all(&options.connect(invocation).await?).await?;
            return options.print(silences.listing());
        }
        Silence::Describe(command) => return command.run(invocation).await,
        Silence::Create(command) => Box::pin(command.run(invocation)).await,
        Silence::Update(command) => Box::pin(command.run(invocation)).await,
        Silence::End(command) => Box::pin(command.run(invocation)).await,
        Silence::Delete(command) => Box::pin(command.with_schedule().run(invocation)).await,
    };
    change.map_err(|failure| failure.of_change_by("onCall"))
}

impl Describe {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let Silences { mut summary, mut muted } =
            fetch_all(&self.remote.connect(invocation).await?).await?;
        let name = self.name.get();
        muted.retain(|cluster| cluster.id == name);
        if muted.is_empty() && !names(&summary).any(|known| known == name) {
            let failure = Failure::new(format!("there is no silence {name:?}"));
            return Err(no_match::unknown_name(failure, "silence", name, names(&summary)));
        }

        summary.maintenance.retain(|it| it.name == name);
        summary.cluster_maintenance.retain(|it| it.name == name);
        let listing = Silences { summary, muted }.listing();
        self.remote.output.print(|| listing.text, || listing.json)
    }
}

async fn fetch_all(server: &Server) -> Result<Silences, Failure> {
    let summary = fetch_summary(server).await?;
    let mut muted = Vec::new();
    let mut request = ListRequest { page_size: MUTED_PAGE_SIZE, ..ListRequest::default() };
    for _ in 0..MUTED_PAGES_MAX {
        let page = fetch_page(server, request.clone()).await?;
        muted.extend(page.clusters.into_iter().filter(|cluster| cluster.muted));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    Ok(Silences { summary, muted })
}

async fn fetch_summary(server: &Server) -> Result<SummaryResponse, Failure> {
    let response = server.call(server.fleet().summary(SummaryRequest {})).await;
    response.map_err(|status| fleet_failure(server, "cannot list the silences of", &status))
}

/// The names of all silences that are a maintenance. One of several single clusters is repeated.
fn names(summary: &SummaryResponse) -> impl Iterator<Item = &String> {
    summary.maintenance.iter().chain(&summary.cluster_maintenance).map(|window| &window.name)
}

/// The cluster with this ID, if it is silenced without a maintenance.
async fn find_muted(server: &Server, id: &str) -> Result<Option<FleetCluster>, Failure> {
    let filter = ClusterFilter { ids: vec![id.to_owned()], ..ClusterFilter::default() };
    let found =
        fetch_page(server, ListRequest { filter: Some(filter), ..ListRequest::default() }).await?;
    Ok(found.clusters.into_iter().find(|cluster| cluster.muted))
}

/// The first clusters that match, their number up to a limit, and the server's time.
async fn matching(server: &Server, filter: ClusterFilter) -> Result<(Plan, Timestamp), Failure> {
    let request =
        ListRequest { filter: Some(filter), page_size: PLAN_IDS, ..ListRequest::default() };
    let response = fetch_page(server, request).await?;
    let ids: Vec<String> = response.clusters.into_iter().map(|cluster| cluster.id).collect();
    let clusters = u64::try_from(ids.len()).unwrap_or(u64::MAX);
    Ok((Plan { clusters, ids, ..Plan::default() }, response.time.unwrap_or_default()))
}
