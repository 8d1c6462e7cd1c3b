//! Changes of several clusters: a plan first, then a question.

use std::collections::BTreeSet;

use clap::Args;
use muster_proto::v1::{
    ClusterFilter, Effects, IntervalSource, SetAttributesRequest, SetAttributesResponse,
};
use muster_system::saturating_cast;
use muster_text::format_duration;
use muster_views::cluster::Cluster;
use muster_views::effects::clusters_text;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use super::side_effects::ExplicitChanges;
use super::{effects, fleet_failure};
use crate::arguments::confirm;
use crate::client::connect::Server;
use crate::client::remote::{Format, Remote};
use crate::cluster::effects::EffectJson;
use crate::format::changes::{Settings, changes};
use crate::output::{self, Exit, Failure};

/// IDs in a plan for people.
const SHOWN_MAX: usize = 10;

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(crate) struct ChangeOptions {
    /// Print the clusters and the effects on roles and alerts, without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) remote: Remote,
}

/// Whether the server only checks a request, or also executes it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    DryRun,
    Execute,
}

/// The clusters that a command changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Plan {
    pub(crate) clusters: u64,
    /// The first ones, ordered by ID.
    pub(crate) ids: Vec<String>,
    pub(crate) effects: Effects,
}

impl From<SetAttributesResponse> for Plan {
    fn from(response: SetAttributesResponse) -> Plan {
        let effects = response.effects.unwrap_or_default();
        Plan { clusters: response.changed, ids: response.ids, effects }
    }
}

impl Plan {
    /// Such as `12 clusters: a, b, … and 2 more`.
    pub(crate) fn text(&self) -> String {
        clusters_text(self.clusters, &self.ids, 0)
    }

    /// Selects exactly its clusters, whatever their filter matches later. None if they are too many.
    pub(crate) fn filter(&self) -> Option<ClusterFilter> {
        (u64::try_from(self.ids.len()) == Ok(self.clusters))
            .then(|| ClusterFilter { ids: self.ids.clone(), ..ClusterFilter::default() })
    }

    pub(crate) fn is_same(&self, other: &Plan) -> bool {
        (self.clusters, &self.ids) == (other.clusters, &other.ids)
            && effects::are_same(&self.effects, &other.effects)
    }
}

/// The clusters with these IDs, or those that match the filter. Exactly one must be given.
pub(crate) fn targets(ids: Vec<String>, filter: ClusterFilter) -> Result<ClusterFilter, Failure> {
    let problem = match (ids.is_empty(), filter == ClusterFilter::default()) {
        (false, true) => return Ok(ClusterFilter { ids, ..ClusterFilter::default() }),
        (true, false) => return Ok(filter),
        (true, true) => "no clusters are selected",
        (false, false) => "IDs and filters cannot be combined",
    };
    Err(Failure::new(problem)
        .hint("give IDs of clusters, or a filter such as --selector team=data")
        .exit(Exit::Usage))
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    clusters: u64,
    ids: &'a [String],
    dry_run: bool,
    effects: Vec<EffectJson<'a>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    next_starts: &'a [String],
}

impl ChangeOptions {
    /// See [`confirm::require_consent_unless`].
    pub(crate) fn require_consent(&self, doubt: &str) -> Result<(), Failure> {
        confirm::require_consent_unless(self.yes || self.dry_run, doubt)
    }

    /// Changes the clusters that the request selects, after a confirmation if there are several.
    pub(crate) async fn change(
        &self,
        server: &Server,
        request: SetAttributesRequest,
    ) -> Result<(), Failure> {
        let response = dry_run(server, &request).await?;
        show_changes(&response);
        let plan = Plan::from(response);
        check_found(request.filter.as_ref(), &plan)?;
        if self.dry_run {
            return self.print("would change", &plan);
        }

        let filter = plan.filter().or(request.filter);
        let request = SetAttributesRequest { filter, ..request };
        let current = Box::pin(async { Ok((dry_run(server, &request).await?.into(), ())) });
        let action = format!("change {}", plan.text());
        let (plan, ()) = self.confirm(&action, plan, (), current).await?;

        let changed = tokio::select! {
            // The signals are caught before the request is sent.
            biased;
            Some(code) = interruption() => {
                return Err(Failure::new("interrupted")
                    .cause("some or all of the clusters may have been changed")
                    .hint("repeat the command to complete the change")
                    .exit_code(code));
            }
            changed = send(server, request) => changed?,
        };
        self.print("changed", &Plan { effects: plan.effects, ..changed.into() })
    }

    /// Shows the effects, and asks about side effects or several clusters. `current` makes the plan
    /// again. Returns the plan to carry out, with what it was made from.
    pub(crate) async fn confirm<T>(
        &self,
        action: &str,
        plan: Plan,
        basis: T,
        current: impl Future<Output = Result<(Plan, T), Failure>>,
    ) -> Result<(Plan, T), Failure> {
        output::write_stderr(&effects::text(&plan.effects));
        let needs_answer =
            plan.clusters > 1 || ExplicitChanges::default().needs_answer(&plan.effects);
        if self.yes || !needs_answer {
            return Ok((plan, basis));
        }
        confirm::require_yes_to(&format!("This will {action}"), current, |(current, _)| {
            plan.is_same(current)
        })
        .await
    }

    /// Empty for a real change, whose effects were shown before it was made.
    pub(crate) fn effects_of_dry_run(&self, plan: &Plan) -> String {
        if self.dry_run { effects::text(&plan.effects) } else { String::new() }
    }

    pub(crate) fn print(&self, done: &str, plan: &Plan) -> Result<(), Failure> {
        self.print_with_starts(done, plan, &[])
    }

    /// `starts` are the next starts of a maintenance. The text lists them only if there are several,
    /// so `done` must name a single start itself.
    pub(crate) fn print_with_starts(
        &self,
        done: &str,
        plan: &Plan,
        starts: &[String],
    ) -> Result<(), Failure> {
        // The JSON document has no field for warnings.
        if self.dry_run && self.remote.output == Format::Json {
            for warning in &plan.effects.warnings {
                output::write_stderr_line(&format!("warning: {warning}"));
            }
        }

        let effects = self.effects_of_dry_run(plan);
        output::data(&match self.remote.output {
            Format::Table if starts.len() > 1 => {
                format!("{done} {}\nnext starts: {}\n{effects}", plan.text(), starts.join(", "))
            }
            Format::Table => format!("{done} {}\n{effects}", plan.text()),
            Format::Json => {
                let value = ChangeJson {
                    clusters: plan.clusters,
                    ids: &plan.ids,
                    dry_run: self.dry_run,
                    effects: effects::json(&plan.effects),
                    next_starts: starts,
                };
                output::json_text(value)
            }
        })
    }
}

/// Waits for SIGINT or SIGTERM, and returns the exit code for it. None if they cannot be caught.
async fn interruption() -> Option<u8> {
    let mut interrupt = signal(SignalKind::interrupt()).ok()?;
    let mut terminate = signal(SignalKind::terminate()).ok()?;
    tokio::select! {
        _ = interrupt.recv() => Some(130),
        _ = terminate.recv() => Some(143),
    }
}

async fn dry_run(
    server: &Server,
    request: &SetAttributesRequest,
) -> Result<SetAttributesResponse, Failure> {
    send(server, SetAttributesRequest { dry_run: true, ..request.clone() }).await
}

async fn send(
    server: &Server,
    request: SetAttributesRequest,
) -> Result<SetAttributesResponse, Failure> {
    let response = server.call(server.fleet().set_attributes(request)).await;
    response.map_err(|status| fleet_failure(server, "cannot change clusters of", &status))
}

fn show_changes(response: &SetAttributesResponse) {
    let after = Cluster::all(response.after.clone());
    for (old, new) in Cluster::all(response.before.clone()).iter().zip(&after) {
        for line in changes(&settings(old), &settings(new)).lines() {
            output::write_stderr_line(&format!("{}: {line}", old.id));
        }
    }
}

fn settings(cluster: &Cluster) -> Settings {
    let interval =
        if cluster.interval_source == IntervalSource::Configured { cluster.interval } else { None };
    vec![
        ("region", cluster.region.clone()),
        ("tier", cluster.tier.clone()),
        ("labels", cluster.label_pairs().join(",")),
        (
            "interval",
            interval.map_or("learned".to_owned(), |it| {
                format_duration(saturating_cast(it.as_millis()))
            }),
        ),
    ]
}

/// Fails if nothing matches the filter, or one of its IDs is unknown.
pub(crate) fn check_found(filter: Option<&ClusterFilter>, plan: &Plan) -> Result<(), Failure> {
    let wanted: BTreeSet<&String> = filter.iter().flat_map(|filter| &filter.ids).collect();
    if wanted.is_empty() {
        return match plan.clusters {
            0 => Err(Failure::new("no cluster matches the filter").hint("muster cluster list")),
            _ => Ok(()),
        };
    }

    let missing = saturating_cast::<u64>(wanted.len()).saturating_sub(plan.clusters);
    if missing == 0 {
        return Ok(());
    }

    // The response has only the first IDs.
    let is_complete = u64::try_from(plan.ids.len()) == Ok(plan.clusters);
    let unknown: Vec<String> = wanted
        .into_iter()
        .filter(|id| is_complete && !plan.ids.contains(id))
        .take(SHOWN_MAX)
        .map(|id| format!("{id:?}"))
        .collect();
    let what = if unknown.is_empty() {
        format!("{missing} of the clusters are not registered")
    } else {
        format!("no cluster is registered as {}", unknown.join(", "))
    };
    Err(Failure::new(what).cause("nothing was changed").hint("muster cluster list"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[&str]) -> Vec<String> {
        ids.iter().map(|id| (*id).to_owned()).collect()
    }

    fn plan(clusters: u64, listed: &[&str]) -> Plan {
        Plan { clusters, ids: ids(listed), ..Plan::default() }
    }

    #[test]
    fn plans_have_the_number_and_the_first_ids() {
        assert_eq!(plan(1, &["a"]).text(), "1 cluster: a");
        assert_eq!(plan(2, &["a", "b"]).text(), "2 clusters: a, b");
        assert_eq!(plan(300, &["a", "b"]).text(), "300 clusters: a, b and 298 more");
        assert_eq!(plan(0, &[]).text(), "0 clusters");
    }

    #[test]
    fn clusters_are_selected_by_id_or_filter() {
        let filter = || ClusterFilter { text: "x".to_owned(), ..ClusterFilter::default() };
        assert_eq!(targets(ids(&["a"]), ClusterFilter::default()).unwrap().ids, ids(&["a"]));
        assert_eq!(targets(vec![], filter()), Ok(filter()));
        assert!(targets(ids(&["a"]), filter()).is_err());
        assert!(targets(vec![], ClusterFilter::default()).is_err());
    }

    #[test]
    fn unknown_clusters_are_reported() {
        let filter = |list: &[&str]| ClusterFilter { ids: ids(list), ..ClusterFilter::default() };
        let check = |list: &[&str], plan: &Plan| {
            check_found(Some(&filter(list)), plan).map_err(|failure| failure.text().to_owned())
        };
        assert_eq!(check(&["b", "a", "a"], &plan(2, &["a", "b"])), Ok(()));
        let unknown = "no cluster is registered as \"b\", \"c\"".to_owned();
        assert_eq!(check(&["a", "b", "c"], &plan(1, &["a"])), Err(unknown));
        let many = "1 of the clusters are not registered".to_owned();
        assert_eq!(check(&["a", "b", "c"], &plan(2, &["a"])), Err(many));
        assert_eq!(check(&[], &plan(0, &[])), Err("no cluster matches the filter".to_owned()));
    }
}
