//! The effects that a dry run has returned, for people and for scripts.

use muster_proto::v1::Effects;
use muster_text::escape::escape_line;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::output;

pub(crate) fn text(effects: &Effects) -> String {
    output::lines(
        muster_views::effects::lines(effects).iter().map(|line| format!("* {}", escape_line(line))),
    )
}

pub(crate) fn json(effects: &Effects) -> Value {
    let items = effects.effects.iter().map(|effect| {
        json!({
            "kind": effect.kind().as_str_name().trim_start_matches("EFFECT_KIND_").to_ascii_lowercase(),
            "name": effect.name,
            "principals": effect.principals,
            "roles": effect.roles,
            "project": effect.project,
            "clusters": effect.clusters,
            "ids": effect.ids,
            "unmanaged": effect.unmanaged,
        })
    });
    items.chain(effects.incomplete.then(|| json!({"kind": "incomplete"}))).collect()
}

/// Whether `Plan` has failed because replicas run an earlier release.
pub(crate) fn is_unsupported(status: &Status) -> bool {
    [Code::Unimplemented, Code::FailedPrecondition].contains(&status.code())
}
