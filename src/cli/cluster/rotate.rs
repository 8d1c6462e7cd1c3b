//! `muster cluster rotate-secrets`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use muster_proto::v1::{ClusterFilter, ListRequest, RotateSecretsRequest, RotateSecretsResponse};
use muster_system::saturating_cast;
use muster_text::escape::escape_line;
use muster_text::go_duration;
use muster_views::cluster::Cluster;
use serde::Serialize;
use tonic::Status;

use super::change::{Mode, Plan, check_found, targets};
use super::filter::Filter;
use super::management::is_rotating;
use super::{fleet_failure, no_match, sample};
use crate::arguments::confirm::ConfirmOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::poll::Poll;
use crate::client::remote::Format;
use crate::cluster::sample::SampleJson;
use crate::output::{self, Exit, Failure};

#[derive(Debug, Args)]
pub(crate) struct RotateSecrets {
    /// IDs of the clusters. Instead, a filter or `--all` can select them.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// All managed clusters.
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    /// How long to wait for the agents.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration::parse)]
    wait: Duration,
    #[command(flatten)]
    options: ConfirmOptions,
    // The last one, as clap continues its heading.
    #[command(flatten, next_help_heading = "Filter")]
    filter: Filter,
}

#[derive(Serialize)]
struct RotationJson<'a> {
    requested: SampleJson,
    skipped: SampleJson,
    unfinished: &'a [String],
    dry_run: bool,
}

impl RotateSecrets {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let RotateSecrets { ids, all, wait, options, filter } = self;
        let filter = filter.to_message();
        let all = all && filter == ClusterFilter::default();
        let mut filter = if all { filter } else { targets(ids, filter)? };

        let server = options.remote.connect_for_plan(invocation).await?;
        no_match::warn_of_filter(&server, &ClusterFilter { ids: Vec::new(), ..filter.clone() })
            .await;
        let planned = send(&server, &filter, Mode::DryRun).await?;
        let plan = sample::plan(planned.requested.as_ref());
        let skipped = sample::plan(planned.skipped.as_ref());
        let refused = BTreeMap::from_iter(planned.refused.clone());
        check_targets(&filter, &plan, &skipped, &refused)?;

        let mut shown = format!("plan: rotate the secrets of {}\n", plan.text());
        if skipped.clusters > 0 {
            shown.extend(["skipped, as not managed: ", &skipped.text(), "\n"]);
        }
        for id in refused.keys() {
            shown.extend(["skipped, as two agents report for it: ", &escape_line(id), "\n"]);
        }
        options.show_plan(&shown)?;
        let unlisted = |status| fleet_failure(&server, "cannot list the clusters of", &status);

        let mut unfinished = Vec::new();
        if !options.dry_run {
            filter = plan.filter().unwrap_or(filter);
            if plan.clusters > 1 {
                let question = format!("This will rotate the secrets of {}", plan.text());
                let managed =
                    async || matching(&server, &filter, |it| it.managed).await.map_err(unlisted);
                let ids = managed().await?;
                options
                    .confirm(&question, &shown, Box::pin(managed()), |current| *current == ids)
                    .await?;
            }
            send(&server, &filter, Mode::Execute).await?;

            let failure = "the rotation is requested, but its progress cannot be read from";
            let poll = Poll { invocation, limit: wait, failure };
            let waited = poll.until(
                &server,
                async |it| matching(it, &filter, is_rotating).await,
                Vec::is_empty,
            );
            unfinished = waited.await.map_err(|failure| failure.exit(Exit::Degraded))?;
        }

        output::data(&match options.remote.output {
            Format::Json => {
                let value = RotationJson {
                    requested: sample::json(planned.requested.as_ref()),
                    skipped: sample::json(planned.skipped.as_ref()),
                    unfinished: &unfinished,
                    dry_run: options.dry_run,
                };
                output::json_text(value)
            }
            Format::Table if options.dry_run || !unfinished.is_empty() => String::new(),
            Format::Table => format!("rotated the secrets of {}\n", plan.text()),
        })?;
        require_finished(unfinished)?;
        require_none_refused(&refused)
    }
}

/// Fails if a cluster is unknown, or if all clusters are skipped because no agent manages them.
fn check_targets(
    filter: &ClusterFilter,
    plan: &Plan,
    skipped: &Plan,
    refused: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    let found = Plan {
        clusters: plan.clusters + skipped.clusters + saturating_cast::<u64>(refused.len()),
        ids: plan.ids.iter().chain(&skipped.ids).chain(refused.keys()).cloned().collect(),
        ..Plan::default()
    };
    check_found(Some(filter), &found)?;
    if plan.clusters == 0 {
        let id = skipped.ids.first().map_or("ID".to_owned(), |id| muster_views::shell::quote(id));
        return Err(Failure::new(format!("no agent manages {}", skipped.text()))
            .cause("only an agent can give a cluster its new secrets, so enroll the cluster first")
            .hint(format!("muster cluster enrollment-token create --cluster {id}")));
    }
    Ok(())
}

fn require_none_refused(refused: &BTreeMap<String, String>) -> Result<(), Failure> {
    if refused.is_empty() {
        return Ok(());
    }
    let causes = refused.iter().map(|(id, both)| format!("{id}: {both}"));
    let failure = causes.fold(Failure::new("some clusters get no new secrets"), Failure::cause);
    Err(failure.hint("stop the copies, and repeat the rotation there").exit(Exit::Degraded))
}

fn require_finished(ids: Vec<String>) -> Result<(), Failure> {
    let Some(first) = ids.first().cloned() else { return Ok(()) };
    let left = Plan { clusters: saturating_cast::<u64>(ids.len()), ids, ..Plan::default() };
    Err(Failure::new(format!("the rotation is not finished in {}", left.text()))
        .cause("their agents continue the rotation, and the previous secrets stay valid meanwhile")
        .hint(format!("muster cluster describe {first}"))
        .exit(Exit::Degraded))
}

async fn send(
    server: &Server,
    filter: &ClusterFilter,
    mode: Mode,
) -> Result<RotateSecretsResponse, Failure> {
    let all = *filter == ClusterFilter::default();
    let request =
        RotateSecretsRequest { filter: Some(filter.clone()), all, dry_run: mode == Mode::DryRun };
    let response = server.call(server.management().rotate_secrets(request)).await;
    response.map_err(|status| fleet_failure(server, "cannot rotate secrets at", &status))
}

/// The IDs of the clusters that match the filter and pass the test.
async fn matching(
    server: &Server,
    filter: &ClusterFilter,
    test: fn(&Cluster) -> bool,
) -> Result<Vec<String>, Status> {
    let mut request = ListRequest { filter: Some(filter.clone()), ..ListRequest::default() };
    let mut ids = Vec::new();
    loop {
        let page = server.call(server.fleet().list(request.clone())).await?;
        ids.extend(Cluster::all(page.clusters).into_iter().filter(test).map(|it| it.id));
        if page.next_page_token.is_empty() {
            return Ok(ids);
        }
        request.page_token = page.next_page_token;
    }
}
