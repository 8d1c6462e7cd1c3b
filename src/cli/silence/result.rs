//! The result of creating or changing a silence, and whether a script must confirm that.

use muster_base::calendar::Zone;
use muster_proto::v1::{MaintenanceWindow, SetSilenceRequest, SilenceResult};
use muster_views::silences::is_maintenance;
use muster_views::silences::message::log_time;

use crate::client::remote::Format;
use crate::cluster::change::ChangeOptions;
use crate::output::{self, Failure};
use crate::silence::plan::plan_of;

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
