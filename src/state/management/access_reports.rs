//! Stores who has access to each cluster, as its agent has read that from pachd.
//!
//! A report arrives in *parts*, so that no entry of the log is large. The last part replaces the
//! previous report. The parts stay encoded, because that form is the smallest.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, OnceLock};

use imbl::OrdMap;
use muster_log::{AccessPart, RefreshAccess, Rejection, SubmitAccess};
use muster_pachyderm::auth_v2::Permission;
use muster_system::saturating_cast;
use muster_types::sync_report::ACCESS_PART_BYTES_MAX;
use muster_types::v1::ClusterMember;
use muster_types::v1::{AccessFacts, AccessRequest};
use prost::Message as _;

use super::Agents;
use super::access_index::AccessIndex;
use super::access_views::{MemberView, Members, Outline};
use crate::access::AccessRule;
use crate::auth::principal::{GROUP_PREFIX, Principal};
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::{State, limits, owner, secret};

#[derive(Clone, Debug, Default)]
pub struct AccessReports {
    complete: OrdMap<String, AccessReport>,
    /// The reports whose last part has not arrived.
    incoming: OrdMap<String, AccessReport>,
}

#[derive(Clone, Debug, Default)]
pub struct AccessReport {
    /// In order, and all with one digest.
    parts: Vec<Arc<AccessPart>>,
    /// Derived from the parts when the first user asks, and shared by all copies of the state.
    index: Arc<OnceLock<AccessIndex>>,
    /// Derived and shared like the index.
    completeness: Arc<OnceLock<AccessFacts>>,
    /// The sorted hashes of the members' names, derived and shared like the index. It is much smaller,
    /// because each change of a user's groups needs it for all clusters.
    member_hashes: Arc<OnceLock<Vec<u64>>>,
    /// The groups that have roles, derived and shared like the index.
    groups: Arc<OnceLock<BTreeSet<String>>>,
}

impl AccessReport {
    pub fn digest(&self) -> u64 {
        self.parts.first().map_or(0, |part| part.digest)
    }

    /// Decodes the whole report.
    pub fn facts(&self) -> AccessFacts {
        let mut all = AccessFacts::default();
        for part in &self.parts {
            if all.merge(part.facts.clone()).is_err() {
                "a part of the report is damaged".clone_into(&mut all.omission);
            }
        }
        all
    }

    /// The report without its members, who are most of it.
    pub fn outline(&self) -> AccessFacts {
        let mut all = Outline::default();
        for part in &self.parts {
            if all.merge(part.facts.clone()).is_err() {
                "a part of the report is damaged".clone_into(&mut all.omission);
            }
        }
        all.into()
    }

    /// The members for which `is_wanted` holds. The others cost no copy of their names.
    pub fn members(&self, is_wanted: impl Fn(&MemberView) -> bool) -> Vec<ClusterMember> {
        let parts = self.parts.iter().filter_map(|part| Members::decode(part.facts.clone()).ok());
        parts.flat_map(|part| part.members).filter(is_wanted).map(|it| it.to_member()).collect()
    }

    /// Whether the cluster knows this user, in any spelling.
    pub(super) fn has_member(&self, user: &str) -> bool {
        let hash = |name: &str| {
            BuildHasherDefault::<DefaultHasher>::default().hash_one(UserName::folded(name))
        };
        let hashes = self.member_hashes.get_or_init(|| {
            let parts = self.parts.iter().filter_map(|it| Members::decode(it.facts.clone()).ok());
            let members = parts.flat_map(|part| part.members);
            let mut hashes: Vec<u64> = members.map(|member| hash(member.name())).collect();
            hashes.sort_unstable();
            hashes
        });
        hashes.binary_search(&hash(user)).is_ok()
    }

    /// The report as if the cluster had only these principals. The cost depends only on their
    /// bindings.
    pub fn facts_of<'a>(&self, principals: impl IntoIterator<Item = &'a str>) -> AccessFacts {
        self.index().facts_of(principals)
    }

    /// What the report has about the principals with these case-folded names, in any spelling: they
    /// themselves as members, and the bindings of them, of their groups and of further `groups`.
    /// The bindings keep their order, and all robots are included.
    pub fn excerpt(&self, folded: &BTreeSet<String>, groups: &[String]) -> AccessFacts {
        self.index().excerpt(folded, groups)
    }

    fn index(&self) -> &AccessIndex {
        self.index.get_or_init(|| AccessIndex::new(self.facts()))
    }

    /// Only `omission` and `has_exact_groups`, which the last part has for the whole report.
    pub fn completeness(&self) -> &AccessFacts {
        self.completeness.get_or_init(|| {
            let last = self.parts.last().map(|part| Outline::decode(part.facts.clone()));
            let AccessFacts { omission, has_exact_groups, .. } =
                AccessFacts::from(last.and_then(Result::ok).unwrap_or_default());
            AccessFacts { omission, has_exact_groups, ..AccessFacts::default() }
        })
    }

    fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.facts.len()).sum()
    }
}

impl AccessReports {
    pub fn get(&self, cluster: &str) -> Option<&AccessReport> {
        self.complete.get(cluster)
    }

    /// Once for each cluster in which a group has a role.
    pub(crate) fn groups_with_roles(&self) -> impl Iterator<Item = &String> {
        self.complete.values().flat_map(|report| {
            report.groups.get_or_init(|| {
                let entries = report.outline().bindings.into_iter().flat_map(|it| it.entries);
                entries.map(|it| it.principal).filter(|it| it.starts_with(GROUP_PREFIX)).collect()
            })
        })
    }

    /// The parts that `part` continues, or none if these have not arrived.
    fn parts_before(&self, part: &AccessPart) -> Option<AccessReport> {
        if part.index == 0 {
            return Some(AccessReport::default());
        }
        let report = self.incoming.get(&part.cluster)?;
        let is_next = usize::try_from(part.index) == Ok(report.parts.len());
        if is_next && report.digest() == part.digest { Some(report.clone()) } else { None }
    }

    /// Appends a part to its report. A part that arrives out of order is ignored.
    pub(super) fn add(&mut self, part: AccessPart) {
        let Some(mut report) = self.parts_before(&part) else { return };
        let cluster = part.cluster.clone();
        let is_last = part.is_last;
        report.parts.push(Arc::new(part));
        report.index = Arc::default();
        report.completeness = Arc::default();
        report.member_hashes = Arc::default();
        report.groups = Arc::default();

        if is_last {
            self.incoming.remove(&cluster);
            self.complete.insert(cluster, report);
        } else {
            self.incoming.insert(cluster, report);
        }
    }

    pub(super) fn remove(&mut self, cluster: &str) {
        self.complete.remove(cluster);
        self.incoming.remove(cluster);
    }

    /// In an order in which [`AccessReports::add`] restores the reports.
    pub(super) fn parts(&self) -> impl Iterator<Item = &AccessPart> {
        let reports = self.complete.values().chain(self.incoming.values());
        reports.flat_map(|report| &report.parts).map(Arc::as_ref)
    }
}

impl Agents<'_> {
    /// The bytes that the report of each cluster may have. All have the same share, so that no
    /// cluster takes the room of another one.
    fn access_share(self) -> usize {
        let clusters = self.management.clusters.count().max(1);
        (limits::ACCESS_REPORTS_BYTES_MAX / clusters).min(limits::ACCESS_REPORT_BYTES_MAX)
    }

    /// Tells an agent which report is stored, and how large the next may be. The digest is 0 if no
    /// report is stored.
    pub(super) fn access_request(self, id: &str) -> Option<AccessRequest> {
        if !self.entry.has(Feature::AccessReports) {
            return None;
        }
        Some(AccessRequest {
            revision: self.management.clusters.get(id)?.access_request,
            stored_digest: self.management.access_reports.get(id).map_or(0, AccessReport::digest),
            bytes_max: saturating_cast(self.access_share()),
        })
    }
}

impl ReplicatedCommand for SubmitAccess {
    type Owner = owner::Management;
    type Reply = ();

    /// `execute` checks the agent's secret.
    const ACCESS: AccessRule = AccessRule::Open;
    const RPC: Option<Rpc> = Some(rpcs::AGENT_SUBMIT_ACCESS);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let entry = state.entry();
        state.require(Feature::AccessReports)?;
        let mut part = self.part.clone().unwrap_or_default();
        let agent_secret = secret::read("agent_secret_digest", &self.agent_secret_digest)?;
        state.agents().authenticate_agent(&part.cluster, &agent_secret)?;
        if state.agents().second_agent(&part.cluster, state.time).is_some() {
            return Err(invalid("report", "two agents report with the same credentials"));
        }

        limits::check_size("part", part.facts.len(), ACCESS_PART_BYTES_MAX)?;
        let Some(earlier) = state.management.access_reports.parts_before(&part) else {
            return Err(invalid("index", "the earlier parts of this report have not arrived"));
        };
        limits::check_size(
            "report",
            earlier.bytes() + part.facts.len(),
            state.agents().access_share(),
        )?;
        if earlier.parts.len() >= limits::ACCESS_PARTS_MAX {
            return Err(rejection::too_many("parts of a report", limits::ACCESS_PARTS_MAX));
        }

        // The decoded bytes would keep the whole buffer of the log in memory.
        part.facts = part.facts.to_vec().into();
        let cluster = part.cluster.clone();
        let management = &mut state.management;
        let is_recorded = part.is_last && management.history.started().is_some();
        let old = if is_recorded {
            management.access_reports.get(&cluster).map(AccessReport::facts)
        } else {
            None
        };
        management.access_reports.add(part);
        if is_recorded && let Some(new) = management.access_reports.get(&cluster) {
            management.history.note_report(&cluster, old, &new.facts(), entry);
        }
        Ok(())
    }
}

impl ReplicatedCommand for RefreshAccess {
    type Owner = owner::Management;
    type Reply = ();

    /// Whoever may read the report may ask for a current one.
    const ACCESS: AccessRule = AccessRule::PermissionIfAuthOn(Permission::ClusterGetBindings);
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_REFRESH_ACCESS);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("{} clusters", self.clusters.len()))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::AccessReports)?;
        if self.clusters.len() > limits::CLUSTERS_PER_COMMAND_MAX {
            return Err(rejection::too_many("clusters", limits::CLUSTERS_PER_COMMAND_MAX));
        }

        let management = &mut state.management;
        let revision = management.next_revision(state.time);
        for id in &self.clusters {
            if management.clusters.get(id).is_some() {
                management.clusters.modify(id, |row| row.access_request = revision);
            }
        }
        Ok(())
    }
}
