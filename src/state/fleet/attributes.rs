//! What operators and agents state about a cluster: region, tier, labels, interval, maintenance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_log::{AgentReport, Beat, ClusterAttributes, Label, ProbeResult, Rejection};

use super::silence::Silence;
use crate::rejection::{self, invalid};
use crate::time::LogTime;
use crate::{limits, selector};

/// The attributes of a cluster that operators set. Clusters with the same ones may share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// Empty if it is not set.
    pub region: Arc<str>,
    /// Empty if it is not set.
    pub tier: Arc<str>,
    pub labels: BTreeMap<String, String>,
    /// The expected time between two heartbeats in milliseconds; 0 = learned from the heartbeats.
    pub interval_ms: u64,
    /// The immediate silences without their IDs. The fields `maintenance_*` and `mute*` summarize
    /// all of the cluster's silences, so that a heartbeat need not search them.
    pub silences: Vec<Silence>,
    pub maintenance_since: LogTime,
    pub maintenance_until: LogTime,
    pub maintenance_name: String,
    pub maintenance_reason: String,
    /// The names of the planned silences that have the ID of the cluster.
    pub planned_silences: BTreeSet<String>,
    pub muted: bool,
    /// When the muting ends by itself, or [`LogTime::NEVER`] if it does not.
    pub muted_until: LogTime,
    pub mute_reason: String,
}

/// What the agent of a cluster reports with its heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Empty if it is not set.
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
            silences: record.silences.iter().map(Silence::load).collect(),
            maintenance_since: record.maintenance_since(),
            maintenance_until: record.maintenance_until(),
            maintenance_name: record.maintenance_name.clone(),
            maintenance_reason: record.maintenance_reason.clone(),
            planned_silences: record.maintenance_windows.iter().cloned().collect(),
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
            silences: self.silences.iter().map(Silence::record).collect(),
            maintenance_since_us: self.maintenance_since.as_micros(),
            maintenance_until_us: self.maintenance_until.as_micros(),
            maintenance_name: self.maintenance_name.clone(),
            maintenance_reason: self.maintenance_reason.clone(),
            maintenance_windows: self.planned_silences.iter().cloned().collect(),
            muted: self.muted,
            muted_until_us: self.muted_until.as_micros(),
            mute_reason: self.mute_reason.clone(),
        }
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

    /// Whether `record` repeats this report, with its labels in the same order.
    pub(crate) fn is_repeated_by(&self, record: &AgentReport) -> bool {
        let AgentReport { region, labels, interval_ms, problem, is_recommended, probes } = record;
        *self.region == **region
            && self.labels.iter().eq(labels.iter().map(|label| (&label.key, &label.value)))
            && self.interval_ms == *interval_ms
            && self.problem == *problem
            && self.is_recommended == *is_recommended
            && self.probes == *probes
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

pub(super) fn check_value(field: &str, value: &str) -> Result<(), Rejection> {
    if selector::is_label_value(value) { Ok(()) } else { Err(invalid(field, VALUE_RULE)) }
}

pub(super) fn check_labels(labels: &[Label]) -> Result<(), Rejection> {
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

pub(super) const INTERVAL_MS_MIN: u64 = 100;

pub(super) fn check_interval(milliseconds: u64) -> Result<(), Rejection> {
    let most = limits::INTERVAL_SECONDS_MAX * 1000;
    let is_given = milliseconds != 0;
    if is_given && !(INTERVAL_MS_MIN..=most).contains(&milliseconds) {
        return Err(invalid("interval", "it must be at least 100 ms and at most 30 days"));
    }
    Ok(())
}

pub fn check_heartbeat(heartbeat: &Beat) -> Result<(), Rejection> {
    limits::check_text("version", &heartbeat.version, limits::VERSION_BYTES_MAX)?;
    limits::check_text("client_id", &heartbeat.client_id, limits::TEXT_BYTES_MAX)?;
    heartbeat.report.as_deref().map_or(Ok(()), check_report)
}
