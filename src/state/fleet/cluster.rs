//! One registered cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_proto::muster::log::v1::AddCluster;

use super::OtherSecrets;
use crate::state::monitoring::attributes::{Attributes, Report};
use crate::state::monitoring::counts::CountedBy;
use crate::state::monitoring::health::ClusterHealth;
use crate::state::monitoring::selector::{self, Selector};
use crate::state::monitoring::sentences::LOCKED_OUT;
use crate::state::monitoring::status::Status;
use crate::state::secret::Digest;
use crate::state::time::LogTime;

/// Version of a cluster that never sent a heartbeat.
const VERSION_UNKNOWN: &str = "unknown";

/// One registered cluster. There can be a million, so memory matters: a heartbeat copies the
/// record, and the copies share their strings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Address for the server; any text, never connected to.
    pub address: Arc<str>,
    /// Address for users; may be empty.
    pub user_address: Arc<str>,
    /// ID of the installation; may be empty.
    pub deployment_id: Arc<str>,
    /// OIDC client ID of the last heartbeat; empty before.
    pub client_id: Arc<str>,
    /// Version of the last heartbeat; `unknown` before.
    pub version: Arc<str>,
    pub created_at: LogTime,
    pub last_heartbeat: LogTime,
    /// Whether auth was on at the last heartbeat.
    pub auth_enabled: bool,
    /// Registered as an enterprise server: not in the list for users.
    pub enterprise_server: bool,
    /// Clusters with the same attributes may share them.
    pub attributes: Option<Arc<Attributes>>,
    /// As of the last heartbeat of `muster agent`.
    pub report: Option<Arc<Report>>,
    pub health: ClusterHealth,
    pub(in crate::state) secret: Digest,
    pub(in crate::state) other_secrets: Option<Box<OtherSecrets>>,
}

impl Cluster {
    pub(super) fn new(command: &AddCluster, secret: Digest, now: LogTime) -> Cluster {
        let address: Arc<str> = Arc::from(command.address.as_str());
        let user_address = if command.user_address == command.address {
            Arc::clone(&address)
        } else {
            Arc::from(command.user_address.as_str())
        };
        Cluster {
            address,
            user_address,
            deployment_id: Arc::from(command.cluster_deployment_id.as_str()),
            client_id: Arc::default(),
            version: Arc::from(VERSION_UNKNOWN),
            created_at: now,
            last_heartbeat: LogTime::NEVER,
            auth_enabled: false,
            enterprise_server: command.enterprise_server,
            attributes: None,
            report: None,
            health: ClusterHealth::default(),
            secret,
            other_secrets: None,
        }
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
            selector::REGION => Some(self.region()).filter(|region| !region.is_empty()),
            selector::TIER => Some(self.tier()).filter(|tier| !tier.is_empty()),
            _ => {
                let configured = self.attributes.as_ref().and_then(|it| it.labels.get(key));
                let reported = || self.report.as_ref().and_then(|it| it.labels.get(key));
                configured.or_else(reported).map(String::as_str)
            }
        }
    }

    /// The labels that operators and the agent set, ordered by key.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.report.as_ref().map(|it| it.labels.clone()).unwrap_or_default();
        labels.extend(self.attributes.iter().flat_map(|it| it.labels.clone()));
        labels
    }

    /// Each key for which [`Cluster::label`] has a value, with that value.
    pub(in crate::state) fn selectable_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let configured = self.attributes.as_ref().map(|it| &it.labels);
        let reported = self.report.iter().flat_map(|it| &it.labels);
        let reported =
            reported.filter(move |(key, _)| !configured.is_some_and(|it| it.contains_key(*key)));
        let labels = configured.into_iter().flatten().chain(reported);
        let attributes = [selector::REGION, selector::TIER].into_iter();
        let attributes = attributes.filter_map(|key| Some((key, self.label(key)?)));
        labels.map(|(key, value)| (key.as_str(), value.as_str())).chain(attributes)
    }

    pub fn matches(&self, selector: &Selector) -> bool {
        selector.matches(|key| self.label(key))
    }

    /// Why the cluster is not available although heartbeats may arrive; empty = no such reason.
    pub(in crate::state) fn problem(&self) -> &str {
        if self.health.is_locked_out() {
            return LOCKED_OUT;
        }
        self.report.as_ref().map_or("", |it| &it.problem)
    }

    /// The last heartbeat that shows that the cluster is available.
    pub fn last_seen(&self) -> LogTime {
        match self.health.available_until() {
            LogTime::NEVER => self.last_heartbeat,
            time => time,
        }
    }

    /// The state without further information.
    pub(in crate::state) fn derived_status(&self) -> Status {
        if self.last_heartbeat == LogTime::NEVER { Status::Pending } else { Status::Healthy }
    }

    pub(in crate::state) fn counted_by(&self) -> CountedBy {
        CountedBy {
            region: self.shared_region().map(Arc::clone).unwrap_or_default(),
            tier: self.attributes.as_ref().map(|it| Arc::clone(&it.tier)).unwrap_or_default(),
            status: self.health.status,
            in_maintenance: self.health.in_maintenance,
            muted: self.is_muted(),
        }
    }
}
