//! Checks and describes a change of the attributes of clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_log::{Rejection, SetClusterAttributes};

use super::attributes::{Attributes, check_interval, check_labels, check_value};
use super::{Cluster, Fleet};
use crate::level::{AppliedEntry, Feature};
use crate::names::{NoteRule, check_visible};
use crate::texts::{interval_text, sanitized};
use crate::time::{DurationExt as _, LogTime};
use crate::{limits, rejection, selector};

/// A checked change of attributes. The time to apply it to a cluster hardly depends on its size.
#[derive(Debug)]
pub struct AttributeChange<'a> {
    command: &'a SetClusterAttributes,
    removed_labels: BTreeSet<&'a str>,
}

impl AttributeChange<'_> {
    pub(crate) fn new(
        command: &SetClusterAttributes,
        notes: NoteRule,
    ) -> Result<AttributeChange<'_>, Rejection> {
        check_value("region", command.region.as_deref().unwrap_or_default())?;
        check_value("tier", command.tier.as_deref().unwrap_or_default())?;
        check_labels(&command.set_labels)?;
        check_interval(command.interval_ms.unwrap_or(0))?;
        limits::check_text("reason", &command.mute_reason, limits::NOTE_BYTES_MAX)?;
        notes.check("reason", &command.mute_reason)?;
        check_texts(&command.maintenance_name, &command.maintenance_reason, notes)?;

        let removed_labels = command.remove_labels.iter().map(String::as_str).collect();
        Ok(AttributeChange { command, removed_labels })
    }

    /// The attributes of a cluster after the change, if they are within the limits. Its silences stay.
    pub fn apply_to(&self, cluster: &Cluster, fleet: &Fleet) -> Result<Attributes, Rejection> {
        let change = self.command;
        let mut new = cluster.attributes.as_deref().cloned().unwrap_or_default();

        if let Some(region) = &change.region {
            new.region = Arc::from(region.as_str());
        }
        if let Some(tier) = &change.tier {
            new.tier = Arc::from(tier.as_str());
        }
        new.labels.retain(|key, _| !self.removed_labels.contains(key.as_str()));
        for label in &change.set_labels {
            new.labels.insert(label.key.clone(), label.value.clone());
        }
        new.interval_ms = change.interval_ms.unwrap_or(new.interval_ms);

        if new.labels.len() > limits::LABELS_MAX {
            return Err(rejection::too_many("labels", limits::LABELS_MAX));
        }
        fleet.counts().check_group(&new.region, &new.tier)?;
        Ok(new)
    }
}

/// Checks the name and the reason of a maintenance.
pub(crate) fn check_texts(name: &str, reason: &str, notes: NoteRule) -> Result<(), Rejection> {
    check_visible("name", name)?;
    notes.check("reason", reason)?;
    limits::check_text("name", name, limits::MAINTENANCE_NAME_BYTES_MAX)?;
    limits::check_text("reason", reason, limits::MAINTENANCE_REASON_BYTES_MAX)
}

/// Describes a silence with an end, such as `silence reboot for 30m (new disk)`.
pub(crate) fn describe_maintenance(
    until: LogTime,
    name: &str,
    reason: &str,
    at: AppliedEntry,
) -> String {
    let noun = at.words("silence", "maintenance");
    if until <= at.time {
        return format!("no {noun}");
    }
    let duration = at.seconds_text((until - at.time).started_seconds());
    let name = if name.is_empty() { String::new() } else { format!(" {name}") };
    let reason = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
    format!("{noun}{name} for {duration}{reason}")
}

/// What a command changes, such as `region eu, label team=data`.
pub(crate) fn describe_change(change: &SetClusterAttributes, at: AppliedEntry) -> String {
    let mut parts: Vec<String> = Vec::new();
    match change.muted {
        Some(true) => parts.push(describe_muted(change.muted_until(), &change.mute_reason, at)),
        Some(false) => parts.push(describe_unmuted(at).to_owned()),
        None => (),
    }
    if let Some(until) = change.maintenance_until() {
        let name = &change.maintenance_name;
        parts.push(describe_maintenance(until, name, &change.maintenance_reason, at));
    }

    match change.interval_ms {
        Some(0) => parts.push("learned interval".to_owned()),
        Some(milliseconds) if at.has(Feature::PlainRecords) => {
            parts.push(format!("interval {}", interval_text(milliseconds)));
        }
        Some(milliseconds) => parts.push(format!("interval {milliseconds}ms")),
        None => (),
    }
    for (name, value) in [("region", &change.region), ("tier", &change.tier)] {
        match value.as_deref() {
            Some("") => parts.push(format!("no {name}")),
            Some(value) => parts.push(format!("{name} {value}")),
            None => (),
        }
    }

    for label in &change.set_labels {
        parts.push(format!("label {}={}", label.key, label.value));
    }
    // An invalid key is omitted: no cluster has it, and its text could look like other changes.
    for key in change.remove_labels.iter().filter(|key| selector::is_label_key(key)) {
        parts.push(format!("no label {key}"));
    }

    sanitized(&parts.join(", "), limits::ATTRIBUTE_CHANGE_BYTES_MAX)
}

pub(crate) fn describe_muted(until: LogTime, reason: &str, at: AppliedEntry) -> String {
    let silenced = at.words("silenced", "muted");
    let duration = match (until - at.time).started_seconds() {
        0 => String::new(),
        seconds => format!(" for {}", at.seconds_text(seconds)),
    };
    match reason {
        "" => format!("{silenced}{duration}"),
        reason => format!("{silenced}{duration} ({reason})"),
    }
}

pub(crate) fn describe_unmuted(at: AppliedEntry) -> &'static str {
    at.words("no longer silenced", "unmuted")
}
