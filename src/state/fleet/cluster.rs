//! One registered cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_log::{AddCluster, Beat};
use muster_types::component::LOCKED_OUT;
use muster_types::v1::ProbeOutcome;

use super::OtherSecrets;
use super::arrivals::ArrivalRow;
use super::attributes::{Attributes, Report};
use super::health::counts::CountedBy;
use super::health::record::ClusterHealth;
use super::texts::{PackedTexts, Texts};
use crate::secret::Digest;
use crate::selector::{self, Selector};
use crate::time::LogTime;

/// Version of a cluster that never sent a heartbeat.
const VERSION_UNKNOWN: &str = "unknown";

/// One registered cluster. There can be a million, so memory matters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    pub(crate) texts: PackedTexts,
    pub created_at: LogTime,
    /// Where the fleet has the times of the heartbeats; `None` before the first one.
    pub(crate) arrival_row: Option<ArrivalRow>,
    /// Whether auth was on at the last heartbeat.
    pub auth_enabled: bool,
    /// Registered as an enterprise server: not in the list for users.
    pub enterprise_server: bool,
    /// Clusters with the same attributes may share them.
    pub attributes: Option<Arc<Attributes>>,
    /// As of the last heartbeat of `muster agent`.
    pub report: Option<Arc<Report>>,
    pub health: ClusterHealth,
    pub(crate) secret: Digest,
    pub(crate) other_secrets: Option<Box<OtherSecrets>>,
}

impl Cluster {
    pub(crate) fn new(command: &AddCluster, secret: Digest, now: LogTime) -> Cluster {
        let texts = Texts {
            version: VERSION_UNKNOWN,
            client_id: "",
            address: &command.address,
            user_address: &command.user_address,
            deployment_id: &command.cluster_deployment_id,
        };
        Cluster {
            texts: texts.pack(),
            created_at: now,
            arrival_row: None,
            auth_enabled: false,
            enterprise_server: command.enterprise_server,
            attributes: None,
            report: None,
            health: ClusterHealth::default(),
            secret,
            other_secrets: None,
        }
    }

    /// Whether it is the entry with which Muster has registered itself, and not a cluster of the fleet.
    pub fn is_own_registration(&self, id: &str) -> bool {
        self.enterprise_server && id == super::OWN_ID
    }

    /// Address for the server; any text, never connected to.
    pub fn address(&self) -> &str {
        self.texts.unpack().address
    }

    /// Address for users; may be empty.
    pub fn user_address(&self) -> &str {
        self.texts.unpack().user_address
    }

    /// ID of the installation; may be empty.
    pub fn deployment_id(&self) -> &str {
        self.texts.unpack().deployment_id
    }

    /// OIDC client ID of the last heartbeat; empty before.
    pub fn client_id(&self) -> &str {
        self.texts.unpack().client_id
    }

    /// Version of the last heartbeat; `unknown` before.
    pub fn version(&self) -> &str {
        self.texts.unpack().version
    }

    /// Replaces those that are not empty.
    pub(crate) fn set_addresses(&mut self, address: &str, user_address: &str, deployment_id: &str) {
        let mut texts = self.texts.unpack();
        for (field, text) in [
            (&mut texts.address, address),
            (&mut texts.user_address, user_address),
            (&mut texts.deployment_id, deployment_id),
        ] {
            if !text.is_empty() {
                *field = text;
            }
        }
        self.texts = texts.pack();
    }

    pub fn has_sent_heartbeat(&self) -> bool {
        self.arrival_row.is_some()
    }

    /// Stores what a heartbeat says about the cluster, except for its report.
    pub(crate) fn store_heartbeat(&mut self, heartbeat: &Beat) {
        self.set_version_and_client(&heartbeat.version, &heartbeat.client_id);
        self.auth_enabled = heartbeat.auth_enabled;
    }

    fn set_version_and_client(&mut self, version: &str, client_id: &str) {
        if !self.has_version_and_client(version, client_id) {
            self.texts = Texts { version, client_id, ..self.texts.unpack() }.pack();
        }
    }

    pub(crate) fn has_version_and_client(&self, version: &str, client_id: &str) -> bool {
        // Comparing with an empty `String` is slow on some processors.
        let is_same =
            |old: &str, new: &str| if new.is_empty() { old.is_empty() } else { old == new };
        let [old_version, old_client_id] = self.texts.version_and_client();
        is_same(old_version, version) && is_same(old_client_id, client_id)
    }

    /// Empty = none. Operators take precedence over the agent.
    pub fn region(&self) -> &str {
        self.shared_region().map_or("", AsRef::as_ref)
    }

    fn shared_region(&self) -> Option<&Arc<str>> {
        let configured = self.attributes.as_ref().map(|it| &it.region);
        let reported = || self.report.as_ref().map(|it| &it.region);
        configured.filter(|region| !region.is_empty()).or_else(reported)
    }

    /// Empty = none.
    pub fn tier(&self) -> &str {
        self.attributes.as_ref().map_or("", |it| &it.tier)
    }

    pub fn is_muted(&self) -> bool {
        self.attributes.as_ref().is_some_and(|it| it.muted)
    }

    /// The value of a label, or of the attributes `region` and `tier`.
    pub fn label(&self, key: &str) -> Option<&str> {
        match key {
            selector::REGION => match self.region() {
                "" => None,
                region => Some(region),
            },
            selector::TIER => match self.tier() {
                "" => None,
                tier => Some(tier),
            },
            _ => {
                let configured = self.attributes.as_ref().and_then(|it| it.labels.get(key));
                let reported = || self.report.as_ref().and_then(|it| it.labels.get(key));
                configured.or_else(reported).map(String::as_str)
            }
        }
    }

    /// The labels that operators and the agent set, ordered by key.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.report.as_ref().map_or_default(|it| it.labels.clone());
        labels.extend(self.attributes.iter().flat_map(|it| it.labels.clone()));
        labels
    }

    /// The keys of the labels that only the agent reports.
    pub fn reported_labels(&self) -> impl Iterator<Item = &String> {
        let keys = self.report.iter().flat_map(|report| report.labels.keys());
        keys.filter(|key| self.attributes.as_ref().is_none_or(|own| !own.labels.contains_key(*key)))
    }

    pub fn is_region_reported(&self) -> bool {
        !self.region().is_empty()
            && self.attributes.as_ref().is_none_or(|own| own.region.is_empty())
    }

    /// Each key for which [`Cluster::label`] has a value, with that value.
    pub(crate) fn selectable_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let configured = self.attributes.as_ref().map(|it| &it.labels);
        let reported = self.report.iter().flat_map(|it| &it.labels);
        let reported =
            reported.filter(move |(key, _)| !configured.is_some_and(|it| it.contains_key(*key)));
        let labels = configured.into_iter().flatten().chain(reported);
        let attributes = [selector::REGION, selector::TIER].into_iter();
        let attributes = attributes.filter_map(|key| Some((key, self.label(key)?)));
        labels.map(|(key, value)| (key.as_str(), value.as_str())).chain(attributes)
    }

    /// `id` is the ID of this cluster.
    pub fn matches(&self, id: &str, selector: &Selector) -> bool {
        selector.matches(|key| if key == selector::CLUSTER_ID { Some(id) } else { self.label(key) })
    }

    /// Why the cluster is not available although heartbeats may arrive; empty = no such reason.
    pub fn problem(&self) -> &str {
        if self.health.is_locked_out() {
            return LOCKED_OUT;
        }
        self.report.as_ref().map_or("", |it| &it.problem)
    }

    pub(crate) fn counted_by(&self) -> CountedBy {
        CountedBy {
            region: self.shared_region().map_or_default(Arc::clone),
            tier: self.attributes.as_ref().map_or_default(|it| Arc::clone(&it.tier)),
            status: self.health.status,
            in_maintenance: self.health.in_maintenance,
            muted: self.is_muted(),
            liveness: self.health.timeline().unplanned_liveness(),
        }
    }

    /// A report without an interval is left over from an agent that stopped while pachd continued.
    pub fn has_agent(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.interval_ms != 0)
    }

    /// The detail of the first probe with a warning.
    pub(crate) fn probe_warning(&self) -> Option<&str> {
        let mut probes = self.report.as_ref()?.probes.iter();
        let warning = probes.find(|probe| probe.outcome == i32::from(ProbeOutcome::Warning))?;
        Some(&warning.detail)
    }

    /// Whether the incident for a probe's warning should be open. An outage neither opens nor resolves
    /// it, so that a certificate that finally expires does not look repaired.
    pub(crate) fn needs_probe_warning(&self) -> bool {
        if self.problem().is_empty() {
            self.probe_warning().is_some()
        } else {
            self.health.has_probe_warning
        }
    }
}
