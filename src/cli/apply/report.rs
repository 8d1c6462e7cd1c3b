//! Plans as text and as JSON.

use muster_text::escape::escape_line;
use serde::Serialize;
use serde_json::Value;

use super::plan::{Action, Change, FieldChange, Plan, Skipped, Undeclared};
use crate::cluster::effects::{self, EffectJson};
use crate::output;

pub(super) fn text(plan: &Plan) -> String {
    let mut lines = Vec::new();
    for change in &plan.changes {
        let sign = match change.action {
            Action::Create => '+',
            Action::Update => '~',
            Action::Delete => '-',
        };
        lines.push(format!("{sign} {} {}", change.kind, change.name));
        lines.extend(change.fields.iter().map(field_line));
        lines.extend(change.notes.iter().map(|note| format!("    # {note}")));
    }
    for Skipped { kind, name, reason } in &plan.skipped {
        lines.push(format!("! {kind} {name} is skipped: {reason}"));
    }
    for Undeclared { kind, name } in &plan.undeclared {
        lines.push(format!("? {kind} {name} is not in the files, and stays without --prune"));
    }

    let effect_lines = muster_views::effects::effect_lines(&plan.effects);
    lines.extend(effect_lines.iter().map(|line| format!("* {line}")));
    lines.push(summary_line(plan));
    output::lines(lines.iter().map(|line| escape_line(line)))
}

fn summary_line(plan: &Plan) -> String {
    let [create, update, delete] = [Action::Create, Action::Update, Action::Delete]
        .map(|action| plan.changes.iter().filter(|change| change.action == action).count());
    let unchanged = plan.unchanged;
    if plan.changes.is_empty() {
        format!("No changes: {unchanged} unchanged.")
    } else {
        format!(
            "Plan: {create} to create, {update} to update, {delete} to delete, {unchanged} unchanged."
        )
    }
}

fn field_line(FieldChange { field, from, to }: &FieldChange) -> String {
    match (from.is_null(), to.is_null()) {
        (true, _) => format!("    + {field}: {}", shown(to)),
        (_, true) => format!("    - {field}: {}", shown(from)),
        _ => format!("    ~ {field}: {} -> {}", shown(from), shown(to)),
    }
}

fn shown(value: &Value) -> String {
    if let Some(items) = value.as_array() {
        return format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(", "));
    }
    let plain = value.as_str().filter(|text| !text.is_empty() && text.trim() == *text);
    plain.map_or_else(|| value.to_string(), str::to_owned)
}

#[derive(Serialize)]
pub(super) struct PlanJson<'a> {
    changes: &'a [Change],
    skipped: &'a [Skipped],
    undeclared: &'a [Undeclared],
    unchanged: usize,
    effects: Vec<EffectJson<'a>>,
}

pub(super) fn json(plan: &Plan) -> PlanJson<'_> {
    PlanJson {
        changes: &plan.changes,
        skipped: &plan.skipped,
        undeclared: &plan.undeclared,
        unchanged: plan.unchanged,
        effects: effects::json(&plan.effects),
    }
}
