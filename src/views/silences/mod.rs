//! Silences as the API and people see them. `muster_monitoring::silences` plans their changes.

pub mod message;

use muster_proto::v1::MaintenanceWindow;
use muster_state::LogTime;
use muster_state::fleet::silence::Silence;
use muster_state::time::DurationExt as _;
use muster_text::format_seconds;

use crate::shell::quote;

/// The name for people. A silence without one goes by the ID of its cluster.
pub fn shown_name(silence: &MaintenanceWindow) -> &str {
    match silence.clusters.first() {
        Some(id) if silence.name.is_empty() => id,
        Some(_) | None => &silence.name,
    }
}

/// A request may omit the flag.
pub fn is_maintenance(silence: &MaintenanceWindow) -> bool {
    silence.maintenance.unwrap_or(true)
}

/// Follows the name of a silence.
pub fn by_author(author: &str) -> String {
    if author.is_empty() { String::new() } else { format!(" by {author}") }
}

/// Says that a cluster still has this silence, and how to end that. The end is relative, because
/// the server does not know the reader's time zone.
pub fn remaining_warning(id: &str, silence: &Silence, now: LogTime) -> String {
    let author = by_author(&silence.author);
    let end = match silence.end() {
        _ if silence.is_waiting() => "is planned".to_owned(),
        Some(end) => format!("ends in {}", format_seconds((end - now).started_seconds())),
        None => "has no end".to_owned(),
    };
    let name = if silence.name.is_empty() { id } else { &silence.name };
    let command = if silence.is_waiting() {
        format!("silence delete {}", quote(name))
    } else if silence.selector().is_none() && !silence.recurs() {
        format!("silence end {} --cluster {}", quote(name), quote(id))
    } else {
        format!("silence end {}", quote(name))
    };
    let of_author = if silence.author.is_empty() {
        String::new()
    } else {
        format!(" --author {}", quote(&silence.author))
    };
    format!(
        "{id} stays in the silence {name:?}{author}, which {end}. To end that silence, run: muster {command}{of_author}"
    )
}
