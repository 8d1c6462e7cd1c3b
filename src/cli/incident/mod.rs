//! `muster incident …`: lasting problems of clusters, regions and the group.

pub(crate) mod format;
mod reference;
pub(crate) mod summary;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use muster_base::net::error_reason::ErrorReason;
use muster_proto::v1::AcknowledgeIncidentsResponse;
use muster_proto::v1::{
    AcknowledgeIncidentsRequest, DescribeIncidentRequest, ListIncidentsRequest,
    ListIncidentsResponse,
};
use muster_state::limits::INCIDENTS_PER_COMMAND_MAX;
use muster_views::incident::IncidentList;
use serde::Serialize;
use tonic::{Code, Status};

use self::format::{description_json, format_description, format_list};
use self::reference::Reference;
use crate::arguments::listing::{ListOptions, Listing};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Remote, request_failure};
use crate::cluster::scope::ScopeFlags;
use crate::output::{self, Exit, Failure};

/// Show and acknowledge incidents. An incident is a persistent problem of a cluster, a region or
/// the group.
#[derive(Debug, Subcommand)]
pub(crate) enum Incident {
    /// List the open incidents, the most severe first.
    List(List),
    /// Print the problem of an incident, what to do next, its timeline, and which receivers were
    /// notified.
    Describe(Describe),
    /// Acknowledge open incidents. Their receivers are notified, and get no further reminders
    /// unless the severity increases.
    Ack(Acknowledge),
}

pub(crate) async fn run(command: Incident, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Incident::List(command) => command.run(invocation).await,
        Incident::Describe(command) => command.run(invocation).await,
        Incident::Ack(command) => {
            command.run(invocation).await.map_err(|it| it.of_change_by("onCall"))
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Also list resolved incidents, after the open ones.
    #[arg(long)]
    all: bool,
    /// Only incidents with at least this severity.
    #[arg(long, value_parser = ["info", "warning", "critical"])]
    severity: Option<String>,
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    remote: ListOptions,
}

impl List {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let scope = self.scope.resolve(&server).await?;
        let request = ListIncidentsRequest {
            all: self.all,
            min_severity: self.severity.unwrap_or_default(),
            cluster: scope.only_id().unwrap_or_default().to_owned(),
            ..ListIncidentsRequest::default()
        };
        let mut list = IncidentList::from(fetch_all(&server, request).await?);
        if scope.needs_local_filter() {
            list.incidents.retain(|incident| scope.admits(|key| incident.label(key)));
        }

        let ids = list.incidents.iter().map(|incident| incident.id.to_string()).collect();
        self.remote.print(Listing::of_table(ids, format_list(&list), &list))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// ID of the incident, as in `muster incident list`, or of a cluster for its most severe open
    /// incident. Write `cluster:ID` if the cluster's ID is a number.
    id: Reference,
    #[command(flatten)]
    remote: Remote,
}

impl Describe {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let ids = self.id.resolve(&server).await?;
        let (id, others) =
            ids.split_first().ok_or_else(|| Failure::new("there is no such incident"))?;
        if !others.is_empty() {
            let others: Vec<String> = others.iter().map(u64::to_string).collect();
            output::write_stderr_line(&format!(
                "the cluster has further open incidents: {}",
                others.join(", ")
            ));
        }

        let request = DescribeIncidentRequest { id: *id };
        let response = server.call(server.incident().describe(request)).await;
        let response = response
            .map_err(|status| failure(&server, "cannot describe an incident of", &status))?;
        let incident = response.incident.clone().unwrap_or_default().into();
        self.remote.output.print(
            || format_description(&incident, &response),
            || description_json(&incident, &response),
        )
    }
}

#[derive(Debug, Args)]
pub(crate) struct Acknowledge {
    /// IDs of up to 1,000 incidents, or of clusters for all their open incidents. Write `cluster:ID` if a
    /// cluster's ID is a number. If one is unknown or resolved, none is acknowledged.
    #[arg(value_name = "ID", required = true)]
    ids: Vec<Reference>,
    /// A note for other operators, such as who is working on it. It replaces an earlier one.
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Serialize)]
struct AcknowledgedJson<'a> {
    acknowledged: &'a [u64],
}

impl Acknowledge {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let references = BTreeSet::from_iter(self.ids);
        check_count(references.len())?;

        let server = self.remote.connect(invocation).await?;
        let mut ids = BTreeSet::new();
        for reference in references {
            ids.extend(reference.resolve(&server).await?);
        }
        check_count(ids.len())?;

        let ids = Vec::from_iter(ids);
        let note = self.note.unwrap_or_default();
        let request = AcknowledgeIncidentsRequest { ids: ids.clone(), note };
        let response = server.call(server.incident().acknowledge(request)).await;
        let response = response.map_err(|status| {
            let failure = failure(&server, "cannot acknowledge incidents of", &status);
            let is_resolved = ErrorReason::of(&status) == Some(ErrorReason::IncidentResolved);
            match ids.as_slice() {
                [id] if is_resolved => failure
                    .cause("an incident is resolved when the cluster recovers, or when you silence the cluster")
                    .hint(format!("muster incident describe {id}")),
                _ => failure,
            }
        })?;

        self.remote.output.print(
            || {
                let lines = acknowledgement_lines(&ids, &response);
                output::lines(
                    lines.iter().map(|line| muster_text::escape::escape_line(line).to_string()),
                )
            },
            || AcknowledgedJson { acknowledged: &ids },
        )
    }
}

/// What an acknowledgement of these incidents has done, one sentence for each outcome.
fn acknowledgement_lines(ids: &[u64], response: &AcknowledgeIncidentsResponse) -> Vec<String> {
    let is_own = |id: &&u64| response.earlier.iter().all(|it| it.id != **id || it.replaced);
    let own = match ids.iter().filter(is_own).collect::<Vec<_>>().as_slice() {
        [] => None,
        [id] => Some(format!("acknowledged incident {id}")),
        several => Some(format!("acknowledged {} incidents", several.len())),
    };
    let earlier = response.earlier.iter();
    let earlier = earlier.map(|it| {
        let result = if it.replaced { ", whose note you have replaced" } else { "" };
        format!("incident {} was already acknowledged by {}{result}", it.id, it.principal)
    });
    own.into_iter().chain(earlier).collect()
}

fn check_count(incidents: usize) -> Result<(), Failure> {
    if incidents <= INCIDENTS_PER_COMMAND_MAX {
        return Ok(());
    }
    Err(Failure::new(format!("give at most {INCIDENTS_PER_COMMAND_MAX} IDs"))
        .hint(format!("pass them through xargs -n {INCIDENTS_PER_COMMAND_MAX}"))
        .exit(Exit::Usage))
}

/// Merges all pages into one response.
async fn fetch_all(
    server: &Server,
    mut request: ListIncidentsRequest,
) -> Result<ListIncidentsResponse, Failure> {
    let mut response = ListIncidentsResponse::default();
    let mut seen = BTreeSet::new();
    loop {
        let page = server.call(server.incident().list(request.clone())).await;
        let page =
            page.map_err(|status| failure(server, "cannot list the incidents of", &status))?;

        // An incident that was acknowledged or resolved meanwhile comes again.
        let new = page.incidents.into_iter().filter(|it| it.id == 0 || seen.insert(it.id));
        response.incidents.extend(new);
        response.time = page.time;
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(response);
        }
    }
}

fn failure(server: &Server, what: &str, status: &Status) -> Failure {
    let failure = request_failure(server, what, status);
    match status.code() {
        Code::NotFound => Failure::new(status.message())
            .hint("muster incident list --all")
            .hint("write cluster:ID if you mean a cluster whose ID is a number"),
        Code::FailedPrecondition => Failure::new(status.message()),
        Code::InvalidArgument => failure.exit(Exit::Usage),
        _ => failure,
    }
}
