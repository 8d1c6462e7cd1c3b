use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use muster_hooks::mutant;
use muster_proto::auth_v2::Permission;
use muster_proto::muster::log::v1::{
    AddCluster, Beat, BeatOutcome, DeleteCluster, FleetEvent, FleetEventKind, HeartbeatsRecorded,
    RecordHeartbeats, Rejection, RejectionKind, RemoveLicenseAndClusters, Severity, UpdateCluster,
    reply,
};

use crate::state::access::AccessRule::{self, Open, PermissionIfAuthOn};
use crate::state::auth::principal::Principal;
use crate::state::command::{DONE, ReplicatedCommand};
use crate::state::enterprise::Enterprise;
use crate::state::level::Feature;
use crate::state::license::StoredLicense;
use crate::state::monitoring::attributes::{Attributes, Report, check_report};
use crate::state::monitoring::changes::ChangeLog;
use crate::state::monitoring::counts::{ClusterCounts, CountedBy};
use crate::state::monitoring::health::ClusterHealth;
use crate::state::monitoring::selector::{self, Selector};
use crate::state::monitoring::status::Status;
use crate::state::monitoring::transitions::Transitions;
use crate::state::monitoring::{DeletedAttributes, Monitoring, cluster_event};
use crate::state::names::check_visible;
use crate::state::secret::{self, Digest};
use crate::state::time::LogTime;
use crate::state::{State, limits, rejection};

/// Version of a cluster that never sent a heartbeat.
const VERSION_UNKNOWN: &str = "unknown";

/// ID and address with which `license activate` registers the server itself.
const OWN_ID: &str = "localhost";
const OWN_ADDRESS: &str = "grpc://localhost:1653";

#[derive(Clone, Debug, Default)]
pub struct Fleet {
    clusters: OrdMap<Arc<str>, Arc<Cluster>>,
    pub(super) monitoring: Monitoring,
    pub(super) counts: ClusterCounts,
    changes: ChangeLog,
    transitions: Transitions,
    pub(super) deleted_attributes: DeletedAttributes,
}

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
    /// As of the last heartbeat, from `muster agent` only.
    pub report: Option<Arc<Report>>,
    pub health: ClusterHealth,
    pub(super) secret: Digest,
    pub(super) previous_secret: Option<Box<PreviousSecret>>,
}

/// A replaced secret that is still valid (D-09): the cluster must not lose its license between the
/// change in the server and the change in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PreviousSecret {
    pub(super) secret: Digest,
    pub(super) valid_until: LogTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SecretVersion {
    Current,
    Previous,
}

impl Fleet {
    /// All clusters, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Cluster)> {
        self.clusters.iter().map(|(id, cluster)| (id.as_ref(), cluster.as_ref()))
    }

    /// The clusters whose IDs start with `prefix` and are greater than `id`, ordered by ID. An
    /// empty `id` starts at the first cluster.
    pub fn iter_after<'a>(
        &'a self,
        id: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Cluster)> {
        let start = if prefix > id { Bound::Included(prefix) } else { Bound::Excluded(id) };
        self.clusters
            .range::<_, str>((start, Bound::Unbounded))
            .map(|(id, cluster)| (id.as_ref(), cluster.as_ref()))
            .take_while(move |(id, _): &(&str, &Cluster)| id.starts_with(prefix))
    }

    /// All clusters with their IDs, ordered by ID.
    pub fn iter_shared(&self) -> impl Iterator<Item = (&Arc<str>, &Cluster)> {
        self.clusters.iter().map(|(id, cluster)| (id, cluster.as_ref()))
    }

    pub fn get(&self, id: &str) -> Option<&Cluster> {
        self.clusters.get(id).map(AsRef::as_ref)
    }

    pub fn len(&self) -> usize {
        self.clusters.len()
    }

    pub fn is_empty(&self) -> bool {
        self.clusters.is_empty()
    }

    pub(super) fn last_id(&self) -> Option<&str> {
        self.clusters.get_max().map(|(id, _)| id.as_ref())
    }

    pub fn monitoring(&self) -> &Monitoring {
        &self.monitoring
    }

    pub fn counts(&self) -> &ClusterCounts {
        &self.counts
    }

    pub fn changes(&self) -> &ChangeLog {
        &self.changes
    }

    /// The changes of states that this replica has applied.
    pub fn transitions(&self) -> &Transitions {
        &self.transitions
    }

    /// Starts a log entry, or continues after loading the state at `index`.
    pub(super) fn start_entry(&mut self, index: u64, time: LogTime) {
        self.changes.start_entry(index);
        self.monitoring.start_entry(index, time);
    }

    pub(super) fn start_after(&mut self, index: u64, time: LogTime) {
        self.changes.start_after(index);
        self.transitions.start_after(index);
        self.monitoring.start_entry(index, time);
    }

    /// The evaluation of any cluster may have changed.
    pub(super) fn all_changed(&mut self) {
        self.changes.add_all();
    }

    pub(super) fn get_shared(&self, id: &str) -> Option<(Arc<str>, Arc<Cluster>)> {
        let (id, cluster) = self.clusters.get_key_value(id)?;
        Some((Arc::clone(id), Arc::clone(cluster)))
    }

    /// Adds a cluster; there must be none with this ID.
    pub(super) fn insert(&mut self, id: &str, cluster: Cluster) {
        let id: Arc<str> = Arc::from(id);
        self.recount(&id, None, Some(cluster.counted_by()));
        self.clusters.insert(id, Arc::new(cluster));
    }

    /// Registers a cluster. It has the attributes of a deleted one with the same ID.
    fn register(&mut self, id: &str, cluster: Cluster, principal: &Principal) {
        let attributes = self.deleted_attributes.remove(id).map(|(_, attributes)| attributes);
        let cluster = Cluster { attributes, ..cluster };
        let event = cluster_event(FleetEventKind::ClusterRegistered, id, &cluster);
        let principal = principal.name().to_owned();
        self.monitoring.record_event(FleetEvent { principal, ..event });
        self.insert(id, cluster);
    }

    fn delete(&mut self, id: &str, now: LogTime, principal: &Principal) {
        let Some((id, cluster)) = self.get_shared(id) else { return };
        self.recount(&id, Some(cluster.counted_by()), None);
        self.clusters.remove(&id);
        self.keep_attributes(&id, &cluster, now);
        let severity = if cluster.health.notified { Severity::Info } else { Severity::None };
        self.monitoring.record_event(FleetEvent {
            principal: principal.name().to_owned(),
            severity: severity.into(),
            ..cluster_event(FleetEventKind::ClusterDeleted, &id, &cluster)
        });
    }

    fn delete_all(&mut self, now: LogTime, principal: &Principal) {
        if self.is_empty() {
            return;
        }
        let clusters = std::mem::take(&mut self.clusters);
        let with_attributes = clusters.iter().filter(|(_, cluster)| cluster.attributes.is_some());
        for (id, cluster) in with_attributes.take(limits::DELETED_ATTRIBUTES_MAX) {
            self.keep_attributes(id, cluster, now);
        }
        self.counts = ClusterCounts::default();
        self.all_changed();
        self.monitoring.record_event(FleetEvent {
            kind: FleetEventKind::ClusterDeleted.into(),
            count: u64::try_from(clusters.len()).unwrap_or(u64::MAX),
            principal: principal.name().to_owned(),
            ..FleetEvent::default()
        });
    }

    /// Keeps the attributes for a later registration with the same ID. There is a limit; the oldest
    /// ones are removed first.
    fn keep_attributes(&mut self, id: &Arc<str>, cluster: &Cluster, now: LogTime) {
        let Some(attributes) = &cluster.attributes else { return };
        if self.deleted_attributes.len() >= limits::DELETED_ATTRIBUTES_MAX {
            let oldest = self.deleted_attributes.iter().min_by_key(|(_, (deleted, _))| *deleted);
            if let Some(oldest) = oldest.map(|(id, _)| Arc::clone(id)) {
                self.deleted_attributes.remove(&oldest);
            }
        }
        self.deleted_attributes.insert(Arc::clone(id), (now, Arc::clone(attributes)));
    }

    /// Whether the counts agree with the clusters, and the numbers of events are correct.
    pub(super) fn is_consistent(&self) -> bool {
        let mut counts = ClusterCounts::default();
        for (id, cluster) in &self.clusters {
            counts.add(id, cluster.counted_by());
        }
        counts == self.counts && self.monitoring.events().is_consistent()
    }

    /// Changes a cluster, if it exists.
    pub(super) fn modify(&mut self, id: &str, change: impl FnOnce(&mut Cluster)) {
        let Some(cluster) = self.clusters.get_mut(id) else { return };
        let before = cluster.counted_by();
        let cluster = Arc::make_mut(cluster);
        change(cluster);
        let after = cluster.counted_by();
        if let Some((id, _)) = self.clusters.get_key_value(id) {
            let id = Arc::clone(id);
            self.recount(&id, Some(before), Some(after));
        }
    }

    /// Updates the counts, and notes that the cluster has changed.
    pub(super) fn recount(
        &mut self,
        id: &Arc<str>,
        before: Option<CountedBy>,
        after: Option<CountedBy>,
    ) {
        self.changes.add(id);
        if before == after {
            return;
        }
        if let (Some(before), Some(after)) = (&before, &after) {
            self.transitions.add(before.status, after.status);
        }
        if let Some(before) = before {
            self.counts.remove(id, before);
        }
        if let Some(after) = after {
            self.counts.add(id, after);
        }
    }

    pub(super) fn set_attributes(
        &mut self,
        id: &str,
        attributes: Arc<Attributes>,
        principal: &str,
    ) {
        self.modify(id, |cluster| {
            cluster.attributes = (*attributes != Attributes::default()).then_some(attributes);
        });
        self.record_update(id, principal);
    }

    fn record_update(&mut self, id: &str, principal: &str) {
        let Some(cluster) = self.get(id) else { return };
        let event = cluster_event(FleetEventKind::ClusterUpdated, id, cluster);
        self.monitoring.record_event(FleetEvent { principal: principal.to_owned(), ..event });
    }

    /// Which secret of the cluster this is at `now`; none when the ID or the secret is invalid.
    pub(super) fn matching_secret(
        &self,
        id: &str,
        secret: &Digest,
        now: LogTime,
    ) -> Option<SecretVersion> {
        self.get(id)?.matching_secret(secret, now)
    }

    /// Checks first ID and secret, then the fields and the license, and stores the heartbeat. The
    /// cluster is looked up only once, because that is the largest cost in a large fleet.
    fn store_heartbeat(
        &mut self,
        heartbeat: &Beat,
        secret: &Digest,
        has_license: bool,
        now: LogTime,
    ) -> BeatOutcome {
        let Some(cluster) = self.clusters.get_mut(heartbeat.id.as_str()) else {
            return BeatOutcome::IdOrSecretInvalid;
        };
        let Some(version) = cluster.matching_secret(secret, now) else {
            return BeatOutcome::IdOrSecretInvalid;
        };
        if check_heartbeat(heartbeat).is_err() {
            return BeatOutcome::FieldInvalid;
        }
        if !has_license {
            return BeatOutcome::LicenseAbsent;
        }

        let cluster = Arc::make_mut(cluster);
        if version == SecretVersion::Current {
            cluster.previous_secret = None;
        }
        let change = self.monitoring.observe_heartbeat(cluster, heartbeat, now);
        replace(&mut cluster.version, &heartbeat.version);
        replace(&mut cluster.client_id, &heartbeat.client_id);
        cluster.auth_enabled = heartbeat.auth_enabled;
        cluster.last_heartbeat = now;
        if let Some(change) = change {
            self.finish_heartbeat(&heartbeat.id, *change);
        }
        BeatOutcome::Recorded
    }
}

impl Cluster {
    fn new(command: &AddCluster, secret: Digest, now: LogTime) -> Cluster {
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
            previous_secret: None,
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

    pub fn matches(&self, selector: &Selector) -> bool {
        selector.matches(|key| self.label(key))
    }

    pub(super) fn has_agent_problem(&self) -> bool {
        self.report.as_ref().is_some_and(|it| !it.problem.is_empty())
    }

    /// The last heartbeat that shows that the cluster is available.
    pub fn last_seen(&self) -> LogTime {
        match self.health.available_until() {
            LogTime::NEVER => self.last_heartbeat,
            time => time,
        }
    }

    /// The state without further information.
    pub(super) fn derived_status(&self) -> Status {
        if self.last_heartbeat == LogTime::NEVER { Status::Pending } else { Status::Healthy }
    }

    pub(super) fn counted_by(&self) -> CountedBy {
        CountedBy {
            region: self.shared_region().map(Arc::clone).unwrap_or_default(),
            tier: self.attributes.as_ref().map(|it| Arc::clone(&it.tier)).unwrap_or_default(),
            status: self.health.status,
            in_maintenance: self.health.in_maintenance,
        }
    }

    fn matching_secret(&self, secret: &Digest, now: LogTime) -> Option<SecretVersion> {
        if secret::is_same(&self.secret, secret) || mutant!(BeatUnchecked) {
            return Some(SecretVersion::Current);
        }
        let previous = self.previous_secret.as_ref()?;
        (now <= previous.valid_until && secret::is_same(&previous.secret, secret))
            .then_some(SecretVersion::Previous)
    }

    /// Replaces the secret; the previous one stays valid for a limited time.
    fn change_secret(&mut self, secret: Digest, now: LogTime) {
        if secret::is_same(&self.secret, &secret) {
            return;
        }
        self.previous_secret = Some(Box::new(PreviousSecret {
            secret: self.secret,
            valid_until: now.plus_seconds(limits::PREVIOUS_SECRET_SECONDS_MAX),
        }));
        self.secret = secret;
    }
}

impl State {
    /// Whether the server registers itself again, exactly as `license activate` does. The first
    /// response may have been lost, and with it the only copy of the secret.
    fn is_repeated_own_registration(&self, command: &AddCluster) -> bool {
        let registered = self.fleet.get(&command.id);
        self.has(Feature::RepeatedActivations)
            && command.id == OWN_ID
            && command.address == OWN_ADDRESS
            && command.enterprise_server
            && command.secret_generated
            && registered.is_some_and(|it| it.enterprise_server && *it.address == *OWN_ADDRESS)
    }

    /// Stores the new secret in the server's own entry of the fleet and in its own registration, so
    /// that it stays active even without a later `Enterprise.Activate`.
    fn repeat_own_registration(&mut self, command: &AddCluster) -> Result<(), Rejection> {
        let now = self.time;
        self.licensing.require_active(now)?;
        let secret = check_registration(command)?;

        let registration =
            self.enterprise.registration().filter(|own| own.id == command.id && !own.is_remote());
        let is_valid = registration
            .is_some_and(|own| self.fleet.matching_secret(&own.id, &own.secret, now).is_some());
        upsert(&mut self.fleet, now, command, secret, &Principal::Unauthenticated);
        if is_valid && let Some(own) = self.enterprise.registration_mut() {
            own.secret = secret;
        }
        Ok(())
    }

    /// For a repeated request with a generated secret: stores the new secret, which is the one in
    /// this response. Returns false when the command has no generated secret. `registered` is the
    /// time of the first request: a cluster that was deleted and registered again since keeps its
    /// secret.
    pub(super) fn renew_generated_secret(
        &mut self,
        command: &AddCluster,
        registered: LogTime,
    ) -> bool {
        if !command.secret_generated {
            return false;
        }
        if self.is_repeated_own_registration(command) {
            // Rejected without a license; then the first secret stays valid.
            drop(self.repeat_own_registration(command));
        } else if let Ok(secret) = secret::read("secret_digest", &command.secret_digest)
            && let Some(cluster) = self.fleet.clusters.get_mut(command.id.as_str())
            && cluster.created_at == registered
        {
            Arc::make_mut(cluster).change_secret(secret, self.time);
        }
        true
    }

    pub(super) fn cluster_changed(&self, after: &State, id: &str) -> bool {
        self.fleet.get(id) != after.fleet.get(id)
    }
}

/// Registers a cluster. Requires an active license and an unused ID.
impl ReplicatedCommand for AddCluster {
    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseAddCluster);

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        check_visible("id", &self.id)?;
        check_visible("address", &self.address)?;
        check_visible("user_address", &self.user_address)?;
        check_visible("cluster_deployment_id", &self.cluster_deployment_id)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        if state.is_repeated_own_registration(self) {
            return state.repeat_own_registration(self).map(|()| DONE);
        }
        let State { fleet, licensing, enterprise, time, .. } = state;
        let license = licensing.require_active(*time)?;
        let secret = check_registration(self)?;
        if fleet.get(&self.id).is_some() {
            return Err(rejection::with_subject(RejectionKind::ClusterIdTaken, &self.id));
        }
        if fleet.len() >= limits::CLUSTERS_MAX {
            let limit = u64::try_from(limits::CLUSTERS_MAX).unwrap_or(u64::MAX);
            return Err(rejection::limit_exceeded(RejectionKind::TooManyClusters, limit));
        }
        if let Some(max) = license.max_clusters
            && count_licensed_clusters(fleet, enterprise) >= max
        {
            return Err(rejection::limit_exceeded(RejectionKind::LicensedClustersExhausted, max));
        }

        fleet.register(&self.id, Cluster::new(self, secret, *time), caller);
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.cluster_changed(after, &self.id)
    }
}

/// Number of clusters that the license limits: all except the server itself.
pub(super) fn count_licensed_clusters(fleet: &Fleet, enterprise: &Enterprise) -> u64 {
    let own = enterprise
        .registration()
        .is_some_and(|own| !own.is_remote() && fleet.get(&own.id).is_some());
    u64::try_from(fleet.len()).unwrap_or(u64::MAX) - u64::from(own)
}

pub(super) fn check_registration(command: &AddCluster) -> Result<Digest, Rejection> {
    if command.id.is_empty() {
        return Err(rejection::new(RejectionKind::ClusterIdEmpty));
    }
    if command.address.is_empty() {
        return Err(rejection::new(RejectionKind::ClusterAddressEmpty));
    }
    limits::check_text("id", &command.id, limits::TEXT_BYTES_MAX)?;
    check_addresses(&command.address, &command.user_address, &command.cluster_deployment_id)?;
    secret::read("secret_digest", &command.secret_digest)
}

fn check_addresses(address: &str, user_address: &str, deployment: &str) -> Result<(), Rejection> {
    limits::check_text("address", address, limits::TEXT_BYTES_MAX)?;
    limits::check_text("user_address", user_address, limits::TEXT_BYTES_MAX)?;
    limits::check_text("cluster_deployment_id", deployment, limits::TEXT_BYTES_MAX)
}

/// Registers the server itself or updates its entry; requires no active license.
pub(super) fn upsert(
    fleet: &mut Fleet,
    now: LogTime,
    command: &AddCluster,
    secret: Digest,
    caller: &Principal,
) {
    match fleet.clusters.get_mut(command.id.as_str()) {
        None => fleet.register(&command.id, Cluster::new(command, secret, now), caller),
        Some(cluster) => {
            let mut next = Cluster::clone(cluster);
            replace_unless_empty(&mut next.address, &command.address);
            replace_unless_empty(&mut next.user_address, &command.user_address);
            replace_unless_empty(&mut next.deployment_id, &command.cluster_deployment_id);
            next.change_secret(secret, now);
            if next != **cluster {
                *cluster = Arc::new(next);
            }
        }
    }
}

/// Changes the given fields of a registered cluster (D-02: an unknown ID is an error).
impl ReplicatedCommand for UpdateCluster {
    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseUpdateCluster);

    fn audited_resource(&self, state: &State) -> Option<String> {
        let resource = format!("cluster:{}", self.id);
        let new = &self.cluster_deployment_id;
        match state.fleet.get(&self.id).map(|cluster| &cluster.deployment_id) {
            // Another deployment takes over the registration.
            Some(old)
                if state.has(Feature::DetailedAudit)
                    && !old.is_empty()
                    && !new.is_empty()
                    && **old != **new =>
            {
                Some(format!("{resource}, replaces deployment {old} by {new}"))
            }
            _ => Some(resource),
        }
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        check_visible("address", &self.address)?;
        check_visible("user_address", &self.user_address)?;
        check_visible("cluster_deployment_id", &self.cluster_deployment_id)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        if self.address.is_empty()
            && self.user_address.is_empty()
            && self.cluster_deployment_id.is_empty()
            && self.secret_digest.is_empty()
        {
            return Err(rejection::new(RejectionKind::ClusterFieldsEmpty));
        }
        check_addresses(&self.address, &self.user_address, &self.cluster_deployment_id)?;
        let secret = match self.secret_digest.as_ref() {
            [] => None,
            bytes => Some(secret::read("secret_digest", bytes)?),
        };
        let (id, _) = state.fleet.get_shared(&self.id).ok_or_else(|| cluster_unknown(&self.id))?;

        let now = state.time;
        state.fleet.modify(&id, |cluster| {
            replace_unless_empty(&mut cluster.address, &self.address);
            replace_unless_empty(&mut cluster.user_address, &self.user_address);
            replace_unless_empty(&mut cluster.deployment_id, &self.cluster_deployment_id);
            if let Some(secret) = secret {
                cluster.change_secret(secret, now);
            }
        });
        state.fleet.record_update(&id, caller.name());
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.cluster_changed(after, &self.id)
    }
}

/// The rejection contains the ID only if that is within its limits.
pub(super) fn cluster_unknown(id: &str) -> Rejection {
    match limits::check_text("id", id, limits::TEXT_BYTES_MAX) {
        Ok(()) => rejection::with_subject(RejectionKind::ClusterUnknown, id),
        Err(refused) => refused,
    }
}

impl ReplicatedCommand for DeleteCluster {
    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterLicenseDeleteCluster);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("cluster:{}", self.id))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        state.fleet.delete(&self.id, state.time, caller);
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.cluster_changed(after, &self.id)
    }
}

impl ReplicatedCommand for RemoveLicenseAndClusters {
    const ACCESS: AccessRule = PermissionIfAuthOn(Permission::ClusterDeleteAll);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("license, fleet".to_owned())
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        state.licensing.remove();
        state.fleet.delete_all(state.time, caller);
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        before.licensing.record().is_some() || !before.fleet.is_empty()
    }
}

/// Records each heartbeat with a valid ID and secret; the reply contains the license as of this
/// entry. Without a license nothing is recorded (D-08).
impl ReplicatedCommand for RecordHeartbeats {
    /// Each heartbeat has its own credentials: ID and secret.
    const ACCESS: AccessRule = Open;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        if self.beats.len() > limits::HEARTBEATS_PER_COMMAND_MAX {
            let limit = u64::try_from(limits::HEARTBEATS_PER_COMMAND_MAX).unwrap_or(u64::MAX);
            return Err(rejection::limit_exceeded(RejectionKind::CommandTooLarge, limit));
        }

        let resolves = state.has(Feature::ResolvedUnknownClusters);
        let State { fleet, licensing, quarantine, time, .. } = state;
        let mut record = |heartbeat: &Beat| {
            let outcome = record_heartbeat(fleet, licensing, *time, heartbeat);
            if outcome == BeatOutcome::IdOrSecretInvalid {
                if quarantine.record_unknown(&heartbeat.id, *time) {
                    return BeatOutcome::Quarantined;
                }
                fleet.record_rejected_secret(&heartbeat.id, *time);
            }
            if outcome == BeatOutcome::Recorded && resolves {
                quarantine.resolve(&heartbeat.id);
            }
            outcome
        };
        let outcomes = self.beats.iter().map(|heartbeat| record(heartbeat).into()).collect();
        let license = licensing.record().map(|license| license.as_ref().clone());
        Ok(reply::Kind::HeartbeatsRecorded(HeartbeatsRecorded { outcomes, license }))
    }
}

/// Checks first ID and secret, then the license, and records the heartbeat.
pub(super) fn record_heartbeat(
    fleet: &mut Fleet,
    licensing: &StoredLicense,
    now: LogTime,
    heartbeat: &Beat,
) -> BeatOutcome {
    let Ok(secret) = secret::read("secret_digest", &heartbeat.secret_digest) else {
        return BeatOutcome::FieldInvalid;
    };
    fleet.store_heartbeat(heartbeat, &secret, licensing.record().is_some(), now)
}

pub fn check_heartbeat(heartbeat: &Beat) -> Result<(), Rejection> {
    limits::check_text("version", &heartbeat.version, limits::VERSION_BYTES_MAX)?;
    limits::check_text("client_id", &heartbeat.client_id, limits::TEXT_BYTES_MAX)?;
    heartbeat.report.as_ref().map_or(Ok(()), check_report)
}

fn replace_unless_empty(field: &mut Arc<str>, text: &str) {
    if !text.is_empty() {
        replace(field, text);
    }
}

fn replace(field: &mut Arc<str>, text: &str) {
    if field.as_ref() != text {
        *field = Arc::from(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_limited_by_prefix_and_start_after_the_page_token() {
        let mut fleet = Fleet::default();
        for id in ["a", "b", "b-1", "b-2", "c"] {
            let cluster = Cluster::new(&AddCluster::default(), [0; 32], LogTime(1));
            fleet.insert(id, cluster);
        }
        let ids = |after, prefix| -> Vec<&str> {
            fleet.iter_after(after, prefix).map(|(id, _)| id).collect()
        };
        assert_eq!(ids("", ""), ["a", "b", "b-1", "b-2", "c"]);
        assert_eq!(ids("", "b"), ["b", "b-1", "b-2"]);
        assert_eq!(ids("b", "b"), ["b-1", "b-2"]);
        assert_eq!(ids("b-2", ""), ["c"]);
        assert!(ids("c", "b").is_empty());
    }
}
