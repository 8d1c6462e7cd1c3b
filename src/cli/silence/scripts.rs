//! The output, the exit codes and the questions on which scripts rely. Their JSON has three lists:
//! planned silences, the maintenance of single clusters, and the other immediate silences.

use muster_base::calendar::Zone;
use muster_proto::v1::{ClusterFilter, MaintenanceWindow, SetSilenceRequest, SilenceResult};
use muster_views::shell::quote;
use muster_views::silences::message::{from_message, log_time};
use muster_views::silences::{is_maintenance, remaining_warning};
use serde::Serialize;

use crate::client::connect::Server;
use crate::client::remote::Format;
use crate::cluster::change::ChangeOptions;
use crate::format::go_format::time_json;
use crate::output::{self, Exit, Failure};
use crate::silence::format::{SilenceJson, silence_json};
use crate::silence::plan::plan_of;
use crate::silence::{fetch, matching, unknown_silence};

/// The planned silences, and then an entry for each cluster of the others, with maintenance first.
pub(crate) fn released_entries(silences: &[MaintenanceWindow]) -> Vec<MaintenanceWindow> {
    let mut single = Vec::new();
    for mut silence in silences.iter().filter(|it| it.immediate).cloned() {
        for id in std::mem::take(&mut silence.clusters) {
            single.push(MaintenanceWindow { clusters: vec![id], ..silence.clone() });
        }
    }
    single.sort_by_cached_key(|it| (!is_maintenance(it), it.clusters.clone()));
    silences.iter().filter(|it| !it.immediate).cloned().chain(single).collect()
}

#[derive(Serialize)]
struct MutedJson {
    id: Option<String>,
    end: Option<String>,
    reason: String,
}

#[derive(Serialize)]
struct SingleClusterJson {
    id: Option<String>,
    start: Option<String>,
    end: Option<String>,
    name: String,
    reason: String,
}

#[derive(Serialize)]
pub(crate) struct ReleasedJson {
    maintenance: Vec<SilenceJson>,
    single_clusters: Vec<SingleClusterJson>,
    muted: Vec<MutedJson>,
}

pub(crate) fn released_json(silences: &[MaintenanceWindow]) -> ReleasedJson {
    let mut planned = Vec::new();
    let mut single_clusters = Vec::new();
    let mut muted = Vec::new();
    for silence in released_entries(silences) {
        let id = silence.clusters.first().cloned();
        let start = time_json(silence.start.as_ref());
        let end = time_json(silence.end.as_ref());
        if !silence.immediate {
            planned.push(silence_json(&silence));
        } else if is_maintenance(&silence) {
            single_clusters.push(SingleClusterJson {
                id,
                start,
                end,
                name: silence.name,
                reason: silence.reason,
            });
        } else {
            muted.push(MutedJson { id, end, reason: silence.reason });
        }
    }

    ReleasedJson { maintenance: planned, single_clusters, muted }
}

/// Whether a script needs `--yes`, which it does if one entry has several clusters.
pub(crate) fn needs_confirmation(request: &SetSilenceRequest, preview: &SilenceResult) -> bool {
    let has_several = |it: &MaintenanceWindow| !it.immediate || it.clusters.len() > 1;
    preview.clusters > 1
        && (preview.current.iter().any(has_several) || request.remove_clusters.len() > 1)
}

pub(crate) fn print_result(
    options: &ChangeOptions,
    result: &SilenceResult,
    zone: Zone,
) -> Result<(), Failure> {
    let plan = plan_of(result);
    let stored = result.current.first();
    if let Some(planned) = stored.filter(|it| !it.immediate) {
        return options.print_with_starts(
            &planned_text(planned, options, zone),
            &plan,
            &result.next_starts_local,
        );
    }
    if options.dry_run {
        return options.print("would change", &plan);
    }

    options.print("changed", &plan)?;
    let (Some(stored), Format::Table) = (stored, options.remote.output) else { return Ok(()) };
    match stored.end.and_then(|end| zone.format(log_time(end).as_micros())) {
        Some(end) => output::data(&format!("silenced until {end}\n")),
        None => output::data("silenced without an end\n"),
    }
}

fn planned_text(planned: &MaintenanceWindow, options: &ChangeOptions, zone: Zone) -> String {
    let [start, end] = [planned.next_start, planned.end].map(|time| {
        zone.format(log_time(time.unwrap_or_default()).as_micros()).unwrap_or_default()
    });
    match (options.dry_run, planned.waiting) {
        (true, true) => format!("would start a silence at {start} of"),
        (true, false) => "would start a silence of".to_owned(),
        (false, true) if is_maintenance(planned) => format!("maintenance starts at {start}:"),
        (false, true) => format!("the silence starts at {start}:"),
        (false, false) => format!("silenced until {end}:"),
    }
}

/// `end --cluster` fails if it ends nothing although a planned silence lists one of the clusters.
pub(crate) async fn check_nothing_planned(server: &Server, ids: &[String]) -> Result<(), Failure> {
    let listed = fetch(server, "").await?;
    for planned in listed.silences.iter().filter(|it| !it.immediate) {
        if let Some(id) = planned.clusters.iter().find(|id| ids.contains(id)) {
            return Err(Failure::new("no silence was ended")
                .cause(remaining_warning(
                    id,
                    &from_message(planned),
                    log_time(listed.time.unwrap_or_default()),
                ))
                .exit(Exit::Usage));
        }
    }
    Ok(())
}

/// Scripts may create a silence with `update`. That is refused if they must have meant an existing one.
pub(crate) async fn check_creation_by_update(
    server: &Server,
    request: &SetSilenceRequest,
    options: &ChangeOptions,
) -> Result<(), Failure> {
    let name = &request.name;
    let is_cluster = async |selector: &str| {
        let filter = ClusterFilter {
            ids: vec![name.clone()],
            selector: selector.to_owned(),
            ..<_>::default()
        };
        matching(server, filter).await.map(|(found, _)| found.clusters > 0)
    };

    let starts_now = request.start.is_none() && request.schedule().is_empty();
    for planned in fetch(server, "").await?.silences.iter().filter(|it| it.waiting && starts_now) {
        if planned.clusters.contains(name)
            || (planned.clusters.is_empty() && is_cluster(&planned.selector).await?)
        {
            return Err(Failure::new(format!("there is no silence {name:?}"))
                .cause(format!(
                    "that is a cluster, which the planned silence {:?} covers",
                    planned.name
                ))
                .hint(format!(
                    "to change that one: muster silence update {} …",
                    quote(&planned.name)
                ))
                .hint(format!(
                    "to silence the cluster now: muster silence create {} --for DURATION",
                    quote(name)
                ))
                .exit(Exit::Usage));
        }
    }

    let has_clusters =
        !request.clusters.is_empty() || request.selector.is_some() || is_cluster("").await?;
    let edits_list = !request.add_clusters.is_empty() || !request.remove_clusters.is_empty();
    if !has_clusters || request.length.is_none() || edits_list {
        return Err(unknown_silence(server, name).await.exit(Exit::Usage));
    }
    options.ask_or_warn(&format!("there is no silence {name:?}, so this creates one"))
}
