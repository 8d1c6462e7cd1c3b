//! The plan of a migration as text and as JSON. Neither contains secrets.

use muster_cli::format::table::Table;
use muster_text::escape::escape_line;
use serde::Serialize;

use super::plan::Plan;
use super::step::Step;

/// Names in one row of the text; JSON has all.
const NAMES_MAX: usize = 8;

pub(super) fn text(plan: &Plan) -> String {
    let mut parts = Vec::new();
    for (heading, steps) in [("MIGRATED", &plan.steps), ("ALREADY IN THE GROUP", &plan.unchanged)] {
        if !steps.is_empty() {
            parts.push(steps_table(heading, steps));
        }
    }
    if !plan.omissions.is_empty() {
        let omissions = Table::of(&plan.omissions)
            .column("NOT MIGRATED", |it| &it.what)
            .column("REASON", |it| &it.reason);
        parts.push(omissions.text());
    }
    if !plan.notes.is_empty() {
        let notes = plan.notes.iter().map(|note| ["note: ", &escape_line(note), "\n"].concat());
        parts.push(notes.collect());
    }
    parts.join("\n")
}

/// One row for each kind. Steps of a kind are adjacent.
fn steps_table(heading: &str, steps: &[Step]) -> String {
    let names = |steps: &[Step]| {
        let mut names: Vec<&str> = steps.iter().map(Step::name).collect();
        names.dedup();
        if names.len() > NAMES_MAX {
            names.truncate(NAMES_MAX);
            names.push("…");
        }
        names.join(", ")
    };
    Table::of(steps.chunk_by(|one, other| one.kind() == other.kind()))
        .optional(heading, |steps| steps.first().map(Step::kind))
        .column("COUNT", <[Step]>::len)
        .column("NAMES", names)
        .text()
}

#[derive(Serialize)]
struct ObjectJson<'a> {
    kind: &'static str,
    name: &'a str,
}

fn objects(steps: &[Step]) -> Vec<ObjectJson<'_>> {
    steps.iter().map(|step| ObjectJson { kind: step.kind(), name: step.name() }).collect()
}

#[derive(Serialize)]
pub(super) struct PlanJson<'a> {
    migrated: Vec<ObjectJson<'a>>,
    unchanged: Vec<ObjectJson<'a>>,
    not_migrated: Vec<OmissionJson<'a>>,
    notes: &'a [String],
}

#[derive(Serialize)]
struct OmissionJson<'a> {
    what: &'a str,
    reason: &'a str,
}

pub(super) fn json(plan: &Plan) -> PlanJson<'_> {
    let omissions =
        plan.omissions.iter().map(|it| OmissionJson { what: &it.what, reason: &it.reason });
    PlanJson {
        migrated: objects(&plan.steps),
        unchanged: objects(&plan.unchanged),
        not_migrated: omissions.collect(),
        notes: &plan.notes,
    }
}
