//! What operators and agents state about a cluster: region, tier, labels, interval, maintenance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{
    AgentReport, ClusterAttributes, Label, ProbeResult, Rejection, RejectionKind,
    SetClusterAttributes, Silence, reply,
};

use super::sentences::format_seconds;
use super::silences::windows::check_texts;
use crate::access::{AccessRule, FLEET_CHANGE, INCIDENT_RESPONSE};
use crate::audit::command_records::sanitized;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::fleet::{Cluster, Fleet, cluster_unknown};
use crate::names::{NoteRule, check_visible};
use crate::time::{DurationExt as _, LogTime};
use crate::{State, limits, rejection, selector};

/// The attributes of a cluster that operators set. Clusters with the same ones may share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// Empty = none.
    pub region: Arc<str>,
    /// Empty = none.
    pub tier: Arc<str>,
    pub labels: BTreeMap<String, String>,
    /// The expected time between two heartbeats in milliseconds; 0 = learned from the heartbeats.
    pub interval_ms: u64,
    /// The immediate silences without their IDs. From feature level 9, the fields for the maintenance
    /// and the muting only summarize the cluster's silences.
    pub silences: Vec<Silence>,
    pub maintenance_since: LogTime,
    pub maintenance_until: LogTime,
    pub maintenance_name: String,
    pub maintenance_reason: String,
    /// The names of the running and waiting windows that have the ID of the cluster.
    pub maintenance_windows: BTreeSet<String>,
    pub muted: bool,
    /// When the muting ends by itself.
    pub muted_until: LogTime,
    pub mute_reason: String,
}

/// What the agent of a cluster reports with its heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Empty = none.
    pub region: Arc<str>,
    pub labels: BTreeMap<String, String>,
    /// Milliseconds between two heartbeats; 0 = unknown.
    pub interval_ms: u64,
    /// Why the agent cannot use the cluster; empty = it is available.
    pub problem: String,
    /// The interval is the one that the server recommended, not the agent's own.
    pub is_recommended: bool,
    pub probes: Vec<ProbeResult>,
}

impl Attributes {
    pub(crate) fn unmuted(self) -> Attributes {
        Attributes { muted: false, muted_until: LogTime::NEVER, mute_reason: String::new(), ..self }
    }

    pub(crate) fn load(record: &ClusterAttributes) -> Attributes {
        Attributes {
            region: Arc::from(record.region.as_str()),
            tier: Arc::from(record.tier.as_str()),
            labels: load_labels(&record.labels),
            interval_ms: record.interval_ms,
            silences: record.silences.clone(),
            maintenance_since: record.maintenance_since(),
            maintenance_until: record.maintenance_until(),
            maintenance_name: record.maintenance_name.clone(),
            maintenance_reason: record.maintenance_reason.clone(),
            maintenance_windows: record.maintenance_windows.iter().cloned().collect(),
            muted: record.muted,
            muted_until: record.muted_until(),
            mute_reason: record.mute_reason.clone(),
        }
    }

    pub(crate) fn to_proto(&self) -> ClusterAttributes {
        ClusterAttributes {
            region: self.region.as_ref().to_owned(),
            tier: self.tier.as_ref().to_owned(),
            labels: label_records(&self.labels),
            interval_ms: self.interval_ms,
            silences: self.silences.clone(),
            maintenance_since_us: self.maintenance_since.as_micros(),
            maintenance_until_us: self.maintenance_until.as_micros(),
            maintenance_name: self.maintenance_name.clone(),
            maintenance_reason: self.maintenance_reason.clone(),
            maintenance_windows: self.maintenance_windows.iter().cloned().collect(),
            muted: self.muted,
            muted_until_us: self.muted_until.as_micros(),
            mute_reason: self.mute_reason.clone(),
        }
    }
}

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

/// Describes a maintenance, such as `maintenance reboot for 30m00s (new disk)`.
pub(super) fn describe_maintenance(
    until: LogTime,
    name: &str,
    reason: &str,
    now: LogTime,
) -> String {
    if until <= now {
        return "no maintenance".to_owned();
    }
    let duration = format_seconds((until - now).started_seconds());
    let name = if name.is_empty() { String::new() } else { format!(" {name}") };
    let reason = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
    format!("maintenance{name} for {duration}{reason}")
}

/// What a command changes, such as `muted, label team=data`.
pub(crate) fn describe_change(change: &SetClusterAttributes, now: LogTime) -> String {
    let mut parts: Vec<String> = Vec::new();
    match change.muted {
        Some(true) => parts.push(describe_muting(change.muted_until(), &change.mute_reason, now)),
        Some(false) => parts.push("unmuted".to_owned()),
        None => (),
    }
    if let Some(until) = change.maintenance_until() {
        let name = &change.maintenance_name;
        parts.push(describe_maintenance(until, name, &change.maintenance_reason, now));
    }

    match change.interval_ms {
        Some(0) => parts.push("learned interval".to_owned()),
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

pub(super) fn describe_muting(until: LogTime, reason: &str, now: LogTime) -> String {
    let duration = match (until - now).started_seconds() {
        0 => String::new(),
        seconds => format!(" for {}", format_seconds(seconds)),
    };
    match reason {
        "" => format!("muted{duration}"),
        reason => format!("muted{duration} ({reason})"),
    }
}

impl Report {
    pub(crate) fn load(record: &AgentReport) -> Report {
        Report {
            region: Arc::from(record.region.as_str()),
            labels: load_labels(&record.labels),
            interval_ms: record.interval_ms,
            problem: record.problem.clone(),
            is_recommended: record.is_recommended,
            probes: record.probes.clone(),
        }
    }

    pub(crate) fn to_proto(&self) -> AgentReport {
        AgentReport {
            region: self.region.as_ref().to_owned(),
            labels: label_records(&self.labels),
            interval_ms: self.interval_ms,
            problem: self.problem.clone(),
            is_recommended: self.is_recommended,
            probes: self.probes.clone(),
        }
    }
}

fn load_labels(labels: &[Label]) -> BTreeMap<String, String> {
    labels.iter().map(|label| (label.key.clone(), label.value.clone())).collect()
}

fn label_records(labels: &BTreeMap<String, String>) -> Vec<Label> {
    let labels = labels.iter();
    labels.map(|(key, value)| Label { key: key.clone(), value: value.clone() }).collect()
}

/// Checks what an agent reports, like the attributes that operators set.
pub fn check_report(report: &AgentReport) -> Result<(), Rejection> {
    check_value("region", &report.region)?;
    check_labels(&report.labels)?;
    check_interval(report.interval_ms)?;
    if report.probes.len() > limits::PROBES_MAX {
        return Err(rejection::too_many("probes", limits::PROBES_MAX));
    }
    for probe in &report.probes {
        check_value("probe", &probe.name)?;
        limits::check_text("detail", &probe.detail, limits::AGENT_PROBLEM_BYTES_MAX)?;
    }
    limits::check_text("problem", &report.problem, limits::AGENT_PROBLEM_BYTES_MAX)
}

/// What values of attributes and labels must be, as in Kubernetes.
const VALUE_RULE: &str = "it must have at most 63 letters, digits, '-', '_' and '.', and start and end with a letter or digit";

fn check_value(field: &str, value: &str) -> Result<(), Rejection> {
    if selector::is_label_value(value) { Ok(()) } else { Err(invalid(field, VALUE_RULE)) }
}

fn check_labels(labels: &[Label]) -> Result<(), Rejection> {
    if labels.len() > limits::LABELS_MAX {
        return Err(rejection::too_many("labels", limits::LABELS_MAX));
    }
    for label in labels {
        if !selector::is_label_key(&label.key) || selector::is_reserved(&label.key) {
            return Err(invalid(
                "label",
                "the key must be like team or example.com/team, but not region or tier",
            ));
        }
        check_value("label", &label.value)?;
    }
    Ok(())
}

fn check_interval(milliseconds: u64) -> Result<(), Rejection> {
    let most = limits::INTERVAL_SECONDS_MAX * 1000;
    if milliseconds > most || (1..100).contains(&milliseconds) {
        return Err(invalid("interval", "it must be at least 100 ms and at most 30 days"));
    }
    Ok(())
}

/// `problem` contains no text of the caller, in which clients could find messages of Pachyderm.
pub fn invalid(field: &str, problem: &'static str) -> Rejection {
    rejection::with_subject(RejectionKind::FieldInvalid, &format!("{field}: {problem}"))
}

/// Changes attributes of clusters; all of them must exist.
impl ReplicatedCommand for SetClusterAttributes {
    const ACCESS: AccessRule = INCIDENT_RESPONSE;

    fn access(&self) -> AccessRule {
        // Every field is named, so that a new one cannot be left to the on-call role by accident.
        let SetClusterAttributes {
            region,
            tier,
            set_labels,
            remove_labels,
            interval_ms,
            clusters: _,
            filter: _,
            maintenance_until_us: _,
            maintenance_name: _,
            maintenance_reason: _,
            muted: _,
            muted_until_us: _,
            mute_reason: _,
        } = self;
        let only_silences = region.is_none()
            && tier.is_none()
            && interval_ms.is_none()
            && set_labels.is_empty()
            && remove_labels.is_empty();
        if only_silences { INCIDENT_RESPONSE } else { FLEET_CHANGE }
    }

    fn audited_resource(&self, _: &State) -> Option<String> {
        match self.clusters.as_slice() {
            [id] => Some(format!("cluster:{id}")),
            all => Some(format!("{} clusters", all.len())),
        }
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let change = describe_change(self, state.time);
        Some(match (self.clusters.as_slice(), self.filter.as_str()) {
            ([_], _) => change,
            (ids, "") => format!("{change}; IDs: {}", ids.join(", ")),
            (ids, filter) => format!("{change}; filter: {filter}; IDs: {}", ids.join(", ")),
        })
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        self.clusters.iter().try_for_each(|id| check_visible("id", id))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        if self.clusters.len() > limits::CLUSTERS_PER_COMMAND_MAX {
            return Err(rejection::limit_exceeded(
                RejectionKind::CommandTooLarge,
                u64::try_from(limits::CLUSTERS_PER_COMMAND_MAX).unwrap_or(u64::MAX),
            ));
        }
        let change = AttributeChange::new(self, NoteRule::of(state))?;

        let mut changed: Vec<(&str, Arc<Attributes>)> = Vec::new();
        let mut changes_policies = false;
        for id in &self.clusters {
            let cluster = state.fleet.get(id).ok_or_else(|| cluster_unknown(id))?;
            let mut attributes = change.apply_to(cluster, &state.fleet)?;
            state.fleet.monitoring.apply_silence_fields(
                self,
                caller.name(),
                cluster,
                &mut attributes,
            );
            changes_policies |= state.check_policy_selection(caller, id, cluster, &attributes)?;

            // Consecutive clusters with equal attributes share one allocation.
            let attributes = match changed.last() {
                Some((_, previous)) if **previous == attributes => Arc::clone(previous),
                Some(_) | None => Arc::new(attributes),
            };
            changed.push((id, attributes));
        }

        let description = describe_change(self, state.time);
        if self.maintenance_until().is_some() {
            state.fleet.record_silences(&changed, caller.name());
        }
        for (id, attributes) in changed {
            state.fleet.set_attributes(id, attributes, caller.name(), &description);
        }
        if changes_policies {
            state.management.next_revision(state.time);
        }
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        self.clusters.iter().any(|id| before.cluster_changed(after, id))
    }
}
