//! The plan of a migration as text and as JSON. Neither contains secrets.

use muster_cli::format::table::{or_dash, table};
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
            parts.push(table([heading, "COUNT", "NAMES"], &rows(steps)));
        }
    }
    if !plan.omissions.is_empty() {
        let rows = plan.omissions.iter().map(|it| [it.what.clone(), it.reason.clone()]);
        parts.push(table(["NOT MIGRATED", "REASON"], &rows.collect::<Vec<_>>()));
    }
    if !plan.notes.is_empty() {
        let notes = plan.notes.iter().map(|note| ["note: ", &escape_line(note), "\n"].concat());
        parts.push(notes.collect());
    }
    parts.join("\n")
}

/// One row for each kind. Steps of a kind are adjacent.
fn rows(steps: &[Step]) -> Vec<[String; 3]> {
    let row = |steps: &[Step]| {
        let mut names: Vec<&str> = steps.iter().map(Step::name).collect();
        names.dedup();
        if names.len() > NAMES_MAX {
            names.truncate(NAMES_MAX);
            names.push("…");
        }
        let kind = steps.first().map_or("", Step::kind);
        [kind.to_owned(), steps.len().to_string(), or_dash(&names.join(", "))]
    };
    steps.chunk_by(|one, other| one.kind() == other.kind()).map(row).collect()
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
