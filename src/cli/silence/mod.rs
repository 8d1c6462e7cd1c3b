//! `muster silence …`.

mod create;
mod end;
mod format;
mod plan;
mod result;
mod selection;
pub(crate) mod times;
mod update;

use clap::{Args, Subcommand};
use muster_proto::v1::{
    ClusterFilter, ListRequest, ListSilencesRequest, ListSilencesResponse, MaintenanceWindow,
    SummaryRequest,
};
use muster_state::selector::Selector;
use muster_system::saturating_cast;
use muster_views::cluster::Cluster;
use muster_views::shell::quote;
use muster_views::silences::shown_name;
use prost_types::Timestamp;
use std::collections::BTreeSet;

use self::create::Create;
use self::end::End;
use self::format::Silences;
use self::update::Update;
use crate::arguments::listing::ListOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Remote;
use crate::cluster::change::{Plan, check_found};
use crate::cluster::list::fetch_page;
use crate::cluster::scope::ScopeFlags;
use crate::cluster::{fleet_failure, no_match};
use crate::output::{self, Failure};

/// IDs of a plan that are requested from the server.
const PLAN_IDS: u32 = 100;

/// Suppress notifications about clusters, such as during maintenance.
#[derive(Debug, Subcommand)]
pub(crate) enum Silence {
    /// List the running and the planned silences.
    List(List),
    /// Print a silence with its clusters and times.
    Describe(Describe),
    /// Silence single clusters, or those that a selector matches: now, later, or on a schedule.
    ///
    /// Problems are only notified if they remain after the end. Your own silence with the same name
    /// is replaced, and all others stay as they are.
    Create(Box<Create>),
    /// Change the given settings of a silence, and keep the others.
    ///
    /// `--for +2h` adds time, and `--until` sets the end. With a schedule, both change only the current
    /// or next occurrence. `--for 2h` counts from the start of a planned silence, and from now for a
    /// running one; with a schedule, it is the length of all occurrences. `--at` alone moves a silence,
    /// and keeps its duration.
    Update(Box<Update>),
    /// End or cancel a silence. For a recurring silence, only the current occurrence ends.
    End(End),
    /// End a silence, and delete its schedule.
    Delete(End),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    options: ListOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// Its name.
    name: String,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: Silence, invocation: &Invocation) -> Result<(), Failure> {
    let change = match command {
        Silence::List(command) => return command.run(invocation).await,
        Silence::Describe(command) => return command.run(invocation).await,
        Silence::Create(command) => Box::pin(command.run(invocation)).await,
        Silence::Update(command) => Box::pin(command.run(invocation)).await,
        Silence::End(command) => Box::pin(command.end(invocation)).await,
        Silence::Delete(command) => Box::pin(command.delete(invocation)).await,
    };
    change.map_err(|failure| failure.of_change_by("onCall"))
}

impl List {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.options.connect(invocation).await?;
        let scope = self.scope.resolve(&server).await?;
        let mut silences = fetch_listing(&server, "").await?;
        if !scope.is_whole_fleet() {
            let clusters = scope.clusters(&server).await?;
            silences.entries.retain(|silence| covers_any(silence, &clusters));
        }
        self.options.print(silences.listing())
    }
}

fn covers_any(silence: &MaintenanceWindow, clusters: &[Cluster]) -> bool {
    if !silence.clusters.is_empty() {
        return clusters.iter().any(|cluster| silence.clusters.contains(&cluster.id));
    }
    // A selector that this release cannot read may match, so its silence stays in the list.
    let selector = Selector::parse(&silence.selector).unwrap_or_default();
    clusters.iter().any(|cluster| selector.matches(|key| cluster.label(key)))
}

impl Describe {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let name = self.name.as_str();
        let silences = fetch_listing(&server, name).await?;
        if name.is_empty() || silences.entries.is_empty() {
            return Err(unknown_silence(&server, name).await);
        }

        let zone = invocation.environment.time_zone().unwrap_or_default();
        self.remote.output.print(|| silences.description(zone), || silences.json())
    }
}

/// The silences with this name, or all if it is empty.
pub(crate) async fn fetch(server: &Server, name: &str) -> Result<ListSilencesResponse, Failure> {
    let request = ListSilencesRequest { name: name.to_owned() };
    let response = server.call(server.fleet().list_silences(request)).await;
    response.map_err(|status| fleet_failure(server, "cannot list the silences of", &status))
}

async fn fetch_listing(server: &Server, name: &str) -> Result<Silences, Failure> {
    let listed = fetch(server, name).await?;
    if listed.incomplete {
        output::write_stderr_line("warning: there are too many silences to list them all");
    }
    let summary = server.call(server.fleet().summary(SummaryRequest {})).await;
    let summary =
        summary.map_err(|status| fleet_failure(server, "cannot list the silences of", &status))?;
    Ok(Silences { entries: listed.silences, summary })
}

async fn unknown_silence(server: &Server, name: &str) -> Failure {
    let all = fetch(server, "").await.unwrap_or_default().silences;
    let named = all.iter().filter(|it| shown_name(it) == name && !it.author.is_empty());
    let authors = Vec::from_iter(named.map(|it| it.author.as_str()).collect::<BTreeSet<_>>());
    if !authors.is_empty() {
        let failure = Failure::new(format!(
            "the silence {name:?} belongs to {}",
            authors.join(", and another to ")
        ));
        let hint =
            |author: &&str| format!("if you mean that of {author}, add --author {}", quote(author));
        return authors.iter().map(hint).fold(failure, Failure::hint);
    }

    let names: Vec<String> = all.iter().map(|it| shown_name(it).to_owned()).collect();
    let failure = Failure::new(format!("there is no silence {name:?}"));
    no_match::unknown_name(failure, "silence", name, names.iter())
}

/// Names the IDs that are not registered. The server checks a longer list itself.
async fn check_registered(server: &Server, ids: &[String]) -> Result<(), Failure> {
    if ids.is_empty() {
        return Ok(());
    }
    let filter = ClusterFilter { ids: ids.to_vec(), ..ClusterFilter::default() };
    let (found, _) = matching(server, filter.clone()).await?;
    if found.clusters < u64::from(PLAN_IDS) { check_found(Some(&filter), &found) } else { Ok(()) }
}

/// The first clusters that match, their number up to a limit, and the server's time.
async fn matching(server: &Server, filter: ClusterFilter) -> Result<(Plan, Timestamp), Failure> {
    let request =
        ListRequest { filter: Some(filter), page_size: PLAN_IDS, ..ListRequest::default() };
    let response = fetch_page(server, request).await?;
    let ids: Vec<String> = response.clusters.into_iter().map(|cluster| cluster.id).collect();
    let clusters = saturating_cast::<u64>(ids.len());
    Ok((Plan { clusters, ids, ..Plan::default() }, response.time.unwrap_or_default()))
}
