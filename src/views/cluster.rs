//! A cluster as the command line and the console read it from a response.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_proto::v1::{
    ClusterManagement, ClusterState, ClusterUrgency, DriftKind, FleetCluster, IntervalSource,
    Liveness, MaintenanceWindow, ProbeOutcome, ProbeResult,
};
use muster_state::fleet::OWN_ID;
use muster_state::selector::{CLUSTER_ID, REGION, TIER};
use prost_types::Timestamp;
use serde::Serialize;

use crate::fleet::source_name;
use crate::incident::Severity;
use crate::json;
use crate::label::{self, marked};
use crate::management::is_unprotected;

/// The fields mean the same as in [`FleetCluster`], and are serialized as in `muster cluster list -o json`.
/// An enum is `Unspecified` if an older server sends no value, or a newer one an unknown value.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[expect(
    clippy::struct_excessive_bools,
    clippy::struct_field_names,
    reason = "the fields of the released output"
)]
pub struct Cluster {
    pub id: String,
    pub address: String,
    pub user_address: String,
    pub cluster_deployment_id: String,
    pub enterprise_server: bool,
    pub version: String,
    pub auth_enabled: bool,
    pub client_id: String,
    #[serde(with = "json")]
    pub created_at: Option<Timestamp>,

    pub region: String,
    pub region_reported: bool,
    pub tier: String,
    pub labels: BTreeMap<String, String>,
    pub reported_labels: Vec<String>,
    /// Whether a file of `muster apply` declares these attributes.
    pub declared: bool,

    #[serde(with = "json")]
    pub last_heartbeat: Option<Timestamp>,
    #[serde(with = "json", rename = "interval_ms")]
    pub interval: Option<Duration>,
    #[serde(with = "json")]
    pub interval_source: IntervalSource,
    pub missed: u64,
    #[serde(with = "json")]
    pub state: ClusterState,
    #[serde(with = "json")]
    pub state_since: Option<Timestamp>,
    #[serde(with = "json")]
    pub next_state: ClusterState,
    #[serde(with = "json")]
    pub next_state_at: Option<Timestamp>,
    pub reason: String,

    #[serde(with = "json")]
    pub liveness: Liveness,
    #[serde(with = "json")]
    pub liveness_since: Option<Timestamp>,
    #[serde(with = "json")]
    pub component: Option<String>,
    #[serde(with = "json")]
    pub agent_problem: Option<String>,
    pub flapping: bool,
    pub unobserved: bool,
    pub restarting: bool,
    pub secret_rejected: bool,
    pub suppressed: bool,
    pub license_pending: bool,

    #[serde(with = "json")]
    pub maintenance_until: Option<Timestamp>,
    pub maintenance_name: String,
    pub maintenance_reason: String,
    pub muted: bool,
    #[serde(with = "json")]
    pub muted_until: Option<Timestamp>,
    pub mute_reason: String,

    /// Whether an agent applies policies and locks there.
    pub managed: bool,
    #[serde(with = "json")]
    pub management: Option<ClusterManagement>,

    #[serde(skip)]
    pub urgency: ClusterUrgency,
    #[serde(skip)]
    pub recovered: bool,
    #[serde(skip)]
    pub has_agent: bool,
    #[serde(skip)]
    pub outage_start: Option<Timestamp>,
    #[serde(skip)]
    pub incident: Option<OutageIncident>,
    #[serde(skip)]
    pub probes: Vec<ProbeResult>,
    #[serde(skip)]
    pub silences: Vec<MaintenanceWindow>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutageIncident {
    pub id: u64,
    pub severity: Severity,
    pub is_acknowledged: bool,
}

impl From<FleetCluster> for Cluster {
    fn from(message: FleetCluster) -> Cluster {
        let unless_empty = |text: String| (!text.is_empty()).then_some(text);
        Cluster {
            state: message.state(),
            next_state: message.next_state(),
            liveness: message.liveness(),
            urgency: message.urgency(),
            interval_source: message.interval_source(),
            interval: message.interval.and_then(|interval| interval.try_into().ok()),
            managed: message.management.as_ref().is_some_and(|it| it.managed),
            component: unless_empty(message.component),
            agent_problem: unless_empty(message.agent_problem),
            incident: message.incident.map(|incident| OutageIncident {
                id: incident.id,
                severity: Severity::from(incident.severity.as_str()),
                is_acknowledged: incident.acknowledged,
            }),

            id: message.id,
            address: message.address,
            user_address: message.user_address,
            cluster_deployment_id: message.cluster_deployment_id,
            enterprise_server: message.enterprise_server,
            version: message.version,
            auth_enabled: message.auth_enabled,
            client_id: message.client_id,
            created_at: message.created_at,
            region: message.region,
            region_reported: message.region_reported,
            tier: message.tier,
            labels: message.labels,
            reported_labels: message.reported_labels,
            declared: message.declared,
            last_heartbeat: message.last_heartbeat,
            missed: message.missed,
            state_since: message.state_since,
            next_state_at: message.next_state_at,
            reason: message.reason,
            liveness_since: message.liveness_since,
            flapping: message.flapping,
            unobserved: message.unobserved,
            restarting: message.restarting,
            secret_rejected: message.secret_rejected,
            suppressed: message.suppressed,
            license_pending: message.license_pending,
            maintenance_until: message.maintenance_until,
            maintenance_name: message.maintenance_name,
            maintenance_reason: message.maintenance_reason,
            muted: message.muted,
            muted_until: message.muted_until,
            mute_reason: message.mute_reason,
            management: message.management,
            recovered: message.recovered,
            has_agent: message.has_agent,
            outage_start: message.outage_start,
            probes: message.probes,
            silences: message.silences,
        }
    }
}

/// When the last of a cluster's running silences ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SilenceEnd {
    At(Timestamp),
    Never,
}

/// Something that an operator must know beside the cluster's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    Unprotected,
    WrongSecret,
    Restarting,
    ProbeWarning,
    Flapping,
    Silenced,
    NoIncident,
    OldLicense,
    AgentNotInstalled,
    AgentFails,
    PolicyDrift,
    NewerPolicies,
}

impl Flag {
    pub fn text(self) -> &'static str {
        match self {
            Flag::Unprotected => "unprotected",
            Flag::WrongSecret => "sends a wrong secret",
            Flag::Restarting => "restarting",
            Flag::ProbeWarning => "probe warning",
            Flag::Flapping => "flapping",
            Flag::Silenced => "silenced",
            Flag::NoIncident => "no incident",
            Flag::OldLicense => "old license",
            Flag::AgentNotInstalled => "agent not installed",
            Flag::AgentFails => "agent cannot apply changes",
            Flag::PolicyDrift => "policy drift",
            Flag::NewerPolicies => "newer policies than Muster",
        }
    }
}

impl Cluster {
    pub fn all(messages: impl IntoIterator<Item = FleetCluster>) -> Vec<Cluster> {
        messages.into_iter().map(Cluster::from).collect()
    }

    /// Muster registers itself for its license, but is no cluster to its users.
    pub fn is_own_registration(&self) -> bool {
        self.id == OWN_ID && self.enterprise_server
    }

    /// Whether the cluster is not up, or is not stable yet.
    pub fn has_outage(&self) -> bool {
        self.recovered || matches!(self.liveness, Liveness::Down | Liveness::Unknown)
    }

    /// None unless a silence covers the cluster, whether or not it counts as maintenance.
    pub fn silence_end(&self) -> Option<SilenceEnd> {
        if self.muted && self.muted_until.is_none() {
            return Some(SilenceEnd::Never);
        }
        let ends = self.maintenance_until.into_iter().chain(self.muted_until);
        ends.max_by_key(|end| end.seconds).map(SilenceEnd::At)
    }

    pub fn flags(&self) -> impl Iterator<Item = Flag> {
        let has = |test: fn(&ClusterManagement) -> bool| self.management.as_ref().is_some_and(test);
        let has_drift = has(|it| it.drift.iter().any(|it| it.kind() != DriftKind::LeftBehind));
        let has_warning = self.probes.iter().any(|it| it.outcome() == ProbeOutcome::Warning);
        let flags = [
            (Flag::Unprotected, has(is_unprotected)),
            (Flag::WrongSecret, self.secret_rejected),
            (Flag::Restarting, self.restarting),
            (Flag::ProbeWarning, has_warning),
            (Flag::Flapping, self.flapping),
            (Flag::Silenced, self.silence_end().is_some()),
            (Flag::NoIncident, self.suppressed),
            (Flag::OldLicense, self.license_pending),
            (Flag::AgentNotInstalled, has(|it| !it.managed)),
            (Flag::AgentFails, has(|it| !it.problem.is_empty())),
            (Flag::PolicyDrift, has_drift),
            (Flag::NewerPolicies, has(|it| it.has_newer_state)),
        ];
        flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag))
    }

    /// The flags that the text of the cluster's condition does not imply. That text names a silence, and a
    /// cluster that does not work protects nothing either.
    pub fn further_flags(&self) -> impl Iterator<Item = Flag> {
        let is_up = self.liveness == Liveness::Up;
        self.flags().filter(move |flag| match flag {
            Flag::Silenced => false,
            Flag::Unprotected | Flag::AgentFails | Flag::NoIncident => is_up,
            _ => true,
        })
    }

    /// The reason of a problem, followed by the flags in the given words. Empty for a healthy cluster.
    pub fn remarks(&self, text_of: impl Fn(Flag) -> &'static str) -> String {
        let has_problem = self.state != ClusterState::Healthy || self.agent_problem.is_some();
        let mut remarks = Vec::new();
        if has_problem && !self.reason.is_empty() {
            remarks.push(self.reason.as_str());
        }
        remarks.extend(self.flags().map(|flag| -> &str { text_of(flag) }));
        remarks.join(", ")
    }

    /// Such as `1h (learned)`. It is a setting, so it has the format of files.
    pub fn interval_text(&self) -> Option<String> {
        let interval = String::from(crate::configuration::Duration::new(self.interval?));
        Some(format!("{interval} ({})", source_name(self.interval_source)))
    }

    /// The value that a selector sees for this key.
    pub fn label(&self, key: &str) -> Option<&str> {
        let attribute = match key {
            CLUSTER_ID => &self.id,
            REGION => &self.region,
            TIER => &self.tier,
            _ => return self.labels.get(key).map(String::as_str),
        };
        if attribute.is_empty() { None } else { Some(attribute) }
    }

    /// As [`Cluster::label`], but without what only the agent reports, which policies ignore.
    pub fn assigned_label(&self, key: &str) -> Option<&str> {
        let is_reported = match key {
            CLUSTER_ID | TIER => false,
            REGION => self.region_reported,
            _ => self.reported_labels.iter().any(|reported| reported == key),
        };
        if is_reported { None } else { self.label(key) }
    }

    /// Each as `key=value`.
    pub fn label_pairs(&self) -> Vec<String> {
        label::pairs(&self.labels, |_| true)
    }

    /// The labels that policies use, each as `key=value`.
    pub fn assigned_pairs(&self) -> Vec<String> {
        label::pairs(&self.labels, |key| !self.reported_labels.contains(key))
    }

    /// The labels that only the agent reports, each as `key=value`.
    pub fn reported_pairs(&self) -> Vec<String> {
        label::pairs(&self.labels, |key| self.reported_labels.contains(key))
    }

    pub fn marked_region(&self) -> String {
        marked(&self.region, self.region_reported)
    }
}
