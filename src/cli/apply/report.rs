//! Plans as text and as JSON.

use muster_proto::v1::{ChangeAction, ConfigurationPlan, EntryChange, EntryRemark, FieldChange};
use muster_text::escape::escape_line;
use serde::Serialize;
use serde_json::Value;

use crate::cluster::effects::{self, EffectJson};
use crate::output;

pub(super) fn text(plan: &ConfigurationPlan) -> String {
    let mut lines = Vec::new();
    for change in &plan.changes {
        let sign = match change.action() {
            ChangeAction::Create => '+',
            ChangeAction::Update | ChangeAction::Unspecified => '~',
            ChangeAction::Delete => '-',
        };
        lines.push(format!("{sign} {} {}", change.kind, change.name));
        lines.extend(change.fields.iter().map(|it| field_line(&it.into())));
        lines.extend(change.notes.iter().map(|note| format!("    # {note}")));
    }
    for EntryRemark { kind, name, text, .. } in &plan.skipped {
        lines.push(format!("! {kind} {name} is skipped: {text}"));
    }
    for EntryRemark { kind, name, .. } in &plan.undeclared {
        lines.push(format!("? {kind} {name} is not in the files, and stays without --prune"));
    }

    let effect_lines = plan.effects.iter().flat_map(muster_views::effects::effect_lines);
    lines.extend(effect_lines.map(|line| format!("* {line}")));
    if !plan.changes.is_empty() {
        lines.push(format!("Plan ID: {}", plan.id));
    }
    lines.push(summary_line(plan));
    output::lines(lines.iter().map(|line| escape_line(line)))
}

fn summary_line(plan: &ConfigurationPlan) -> String {
    let [create, update, delete] =
        [ChangeAction::Create, ChangeAction::Update, ChangeAction::Delete]
            .map(|action| plan.changes.iter().filter(|change| change.action() == action).count());
    let unchanged = plan.unchanged;
    if plan.changes.is_empty() {
        format!("No changes: {unchanged} unchanged.")
    } else {
        format!(
            "Plan: {create} to create, {update} to update, {delete} to delete, {unchanged} unchanged."
        )
    }
}

fn field_line(FieldJson { field, from, to }: &FieldJson<'_>) -> String {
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
    id: &'a str,
    changes: Vec<ChangeJson<'a>>,
    skipped: Vec<RemarkJson<'a>>,
    undeclared: Vec<RemarkJson<'a>>,
    unchanged: u64,
    effects: Vec<EffectJson<'a>>,
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    kind: &'a str,
    name: &'a str,
    action: String,
    fields: Vec<FieldJson<'a>>,
    notes: &'a [String],
}

#[derive(Serialize)]
struct FieldJson<'a> {
    field: &'a str,
    from: Value,
    to: Value,
}

#[derive(Serialize)]
struct RemarkJson<'a> {
    kind: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
}

impl<'a> From<&'a EntryChange> for ChangeJson<'a> {
    fn from(change: &'a EntryChange) -> Self {
        let action = change.action().as_str_name().trim_start_matches("CHANGE_ACTION_");
        ChangeJson {
            kind: &change.kind,
            name: &change.name,
            action: action.to_ascii_lowercase(),
            fields: change.fields.iter().map(Into::into).collect(),
            notes: &change.notes,
        }
    }
}

impl<'a> From<&'a FieldChange> for FieldJson<'a> {
    fn from(FieldChange { field, from, to }: &'a FieldChange) -> Self {
        let [from, to] = [from, to].map(|json| serde_json::from_str(json).unwrap_or_default());
        FieldJson { field, from, to }
    }
}

impl<'a> From<&'a EntryRemark> for RemarkJson<'a> {
    fn from(EntryRemark { kind, name, text, .. }: &'a EntryRemark) -> Self {
        RemarkJson { kind, name, reason: text }
    }
}

pub(super) fn json(plan: &ConfigurationPlan) -> PlanJson<'_> {
    PlanJson {
        id: &plan.id,
        changes: plan.changes.iter().map(Into::into).collect(),
        skipped: plan.skipped.iter().map(Into::into).collect(),
        undeclared: plan.undeclared.iter().map(Into::into).collect(),
        unchanged: plan.unchanged,
        effects: plan.effects.as_ref().map_or_default(effects::json),
    }
}
