//! Access policies, which give principals roles in all clusters that a selector matches.
//!
//! An empty selector matches all clusters, and an empty project means the whole cluster. A
//! *temporary* policy has an end, after which `EndPolicies` deletes it. Agents compare the
//! [`version`] of their policies to notice a change.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use muster_log::RoleChange;
use muster_log::{
    AccessPolicy, AuditRecord, EndPolicies, FleetEventKind, PolicyRecord, Rejection, RejectionKind,
    RemoveAccessPolicy, SetAccessPolicy,
};
use muster_pachyderm::auth_v2::{Permission, ResourceType};
use muster_types::v1;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::policy_changes::of_policy;
use super::policy_index::PolicyIndex;
use super::{ADMINISTRATOR, AgentHandler, Management, require_management, sorted_distinct};
use crate::access::AccessRule;
use crate::audit::command_records::RecordPolicy;
use crate::auth::AuthState;
use crate::auth::bindings::{RoleSet, find_roles};
use crate::auth::principal::{ALL_CLUSTER_USERS, HOLDER_PREFIXES, Principal};
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::fleet::Cluster;
use crate::fleet::attributes::Attributes;
use crate::level::Feature;
use crate::names::{NoteRule, check_visible};
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::secret::Digest;
use crate::selector::keyed::KeyedSelector;
use crate::selector::{self, Selector};
use crate::{LogTime, State, limits, owner, versions};

#[derive(Clone, Debug, Default)]
pub struct Policies {
    by_name: OrdMap<String, Arc<Policy>>,
    index: PolicyIndex,
}

#[derive(Debug)]
pub struct Policy {
    pub definition: AccessPolicy,
    pub updated_by: String,
    pub updated: LogTime,
    pub(super) selector: KeyedSelector,
    /// The digest of [`Policy::for_agents`], from which `version` is computed.
    digest: Digest,
}

impl Policy {
    /// Checks a policy, and sorts its principals and roles.
    pub(super) fn new(record: PolicyRecord, note_rule: NoteRule) -> Result<Policy, Rejection> {
        let updated = record.updated();
        let given = record.policy.unwrap_or_default();
        let definition = AccessPolicy {
            principals: sorted_distinct(&given.principals),
            roles: sorted_distinct(&given.roles),
            ..given
        };
        check(&definition, note_rule)?;

        let mut policy = Policy {
            selector: KeyedSelector::new(Selector::parse(&definition.selector)?),
            definition,
            updated_by: record.updated_by,
            updated,
            digest: Digest::default(),
        };
        if policy.selector.is_empty() && !policy.definition.selector.is_empty() {
            return Err(invalid(
                "selector",
                "it has no terms; leave it out to select all clusters",
            ));
        }

        policy.digest = Sha256::digest(policy.for_agents().encode_to_vec()).into();
        Ok(policy)
    }

    pub(super) fn record(&self) -> PolicyRecord {
        let record = PolicyRecord {
            policy: Some(self.definition.clone()),
            updated_by: self.updated_by.clone(),
            ..PolicyRecord::default()
        };
        record.with_updated(self.updated)
    }

    pub fn message(&self) -> v1::AccessPolicy {
        let AccessPolicy {
            name, selector, principals, roles, project, description, take_over, ..
        } = self.definition.clone();
        let end = self.definition.end().and_then(LogTime::to_proto);
        let declared = self.definition.is_declared;
        v1::AccessPolicy {
            name,
            selector,
            principals,
            roles,
            project,
            description,
            take_over,
            end,
            declared,
        }
    }

    fn has_ended(&self, now: LogTime) -> bool {
        self.definition.end().is_some_and(|end| end <= now)
    }

    /// What the policy grants. Its selector and description could tell an agent about other clusters.
    pub fn for_agents(&self) -> v1::AccessPolicy {
        v1::AccessPolicy {
            selector: String::new(),
            description: String::new(),
            declared: false,
            ..self.message()
        }
    }

    pub fn selects(&self, id: &str, cluster: &Cluster) -> bool {
        !cluster.enterprise_server && self.matches(id, cluster.attributes.as_deref())
    }

    /// Only the attributes that operators set count: an agent must not choose its policies.
    fn matches(&self, id: &str, attributes: Option<&Attributes>) -> bool {
        self.selector.matches(labels(attributes).chain([(selector::CLUSTER_ID, id)]))
    }
}

/// The keys and values that a selector can match: the region, the tier and the labels.
fn labels(attributes: Option<&Attributes>) -> impl Iterator<Item = (&str, &str)> {
    attributes.into_iter().flat_map(|attributes| {
        let built_in =
            [(selector::REGION, &*attributes.region), (selector::TIER, &*attributes.tier)];
        let labels = attributes.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        built_in.into_iter().filter(|(_, value)| !value.is_empty()).chain(labels)
    })
}

fn check(policy: &AccessPolicy, note_rule: NoteRule) -> Result<(), Rejection> {
    for (field, is_empty) in [
        ("name", policy.name.is_empty()),
        ("principals", policy.principals.is_empty()),
        ("roles", policy.roles.is_empty()),
    ] {
        if is_empty {
            return Err(rejection::with_subject(RejectionKind::FieldEmpty, field));
        }
    }
    limits::check_size("policy", policy.encoded_len(), limits::POLICY_BYTES_MAX)?;

    if !selector::is_label_value(&policy.name) {
        let rule = "it must have at most 63 letters, digits, '-', '_' and '.', and start and end \
                    with a letter or digit";
        return Err(invalid("name", rule));
    }
    if !policy.project.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
        return Err(invalid("project", "it must have only letters, digits, '-' and '_'"));
    }
    limits::check_text("description", &policy.description, limits::NOTE_BYTES_MAX)?;
    note_rule.check("description", &policy.description)?;

    for principal in &policy.principals {
        check_principal(principal)?;
    }
    check_roles(policy)
}

/// Checks that Pachyderm has the roles, and can bind them to the policy's project or to a cluster.
fn check_roles(policy: &AccessPolicy) -> Result<(), Rejection> {
    let kind =
        if policy.project.is_empty() { ResourceType::Cluster } else { ResourceType::Project };
    find_roles(&policy.roles, kind, RoleSet::Pachyderm).map(drop).map_err(|error| {
        if error.kind() != RejectionKind::RoleNotBindable {
            return error;
        }
        let role = error.subject;
        let kind = kind.as_str_name().to_ascii_lowercase();
        let problem = format!("role: {role} cannot be bound to a {kind}");
        rejection::with_subject(RejectionKind::FieldInvalid, &problem)
    })
}

/// Whether a `user:` principal looks like a list, a pattern or `Name <address>`, and not like one
/// address.
pub(crate) fn is_mistyped_user(principal: &str) -> bool {
    let is_odd = |c: char| c.is_whitespace() || ",;<>*:".contains(c);
    UserName::address_in(principal).is_some_and(|email| email.contains(is_odd))
}

/// Accepts exactly one user, group or robot, or `allClusterUsers`.
pub fn check_principal(principal: &str) -> Result<(), Rejection> {
    limits::check_text("principal", principal, limits::PRINCIPAL_BYTES_MAX)?;
    check_visible("principal", principal)?;

    let prefixes = HOLDER_PREFIXES;
    let name = prefixes.iter().find_map(|prefix| principal.strip_prefix(prefix));
    // The name of a group can have commas, so only a comma before a prefix shows a list.
    let is_list = prefixes.iter().any(|prefix| principal.contains(&format!(",{prefix}")));
    let is_name = name.is_some_and(|name| !name.is_empty() && name.trim() == name);
    if principal == ALL_CLUSTER_USERS || (is_name && !is_list && !is_mistyped_user(principal)) {
        return Ok(());
    }

    // Clients recognize some errors by their text. Spaces are replaced, so that the quoted
    // principal cannot imitate such a text.
    let visible_space = "\u{2423}";
    let problem = format!(
        "principal: {} must be one user:EMAIL, group:NAME, robot:NAME or allClusterUsers",
        principal.replace(char::is_whitespace, visible_space)
    );
    Err(rejection::with_subject(RejectionKind::FieldInvalid, &problem))
}

/// A hash of what these policies grant. The hash is never 0, which is the version of an agent
/// before its first call.
pub fn version<'a>(policies: impl IntoIterator<Item = &'a Policy>) -> u64 {
    let mut hash = Sha256::new();
    for policy in policies {
        hash.update(policy.digest);
    }
    let digest: Digest = hash.finalize().into();
    digest.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)).max(1)
}

impl Policies {
    pub fn get(&self, name: &str) -> Option<&Policy> {
        self.by_name.get(name).map(Arc::as_ref)
    }

    /// Ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Policy> {
        self.by_name.values().map(Arc::as_ref)
    }

    /// The names of the policies that are still stored although their end has come.
    pub fn ended(&self, now: LogTime) -> Vec<String> {
        self.iter().filter(|it| it.has_ended(now)).map(|it| it.definition.name.clone()).collect()
    }

    /// The policies that select a cluster, ordered by name.
    pub fn of(&self, id: &str, cluster: &Cluster) -> Vec<&Policy> {
        if cluster.enterprise_server {
            return Vec::new();
        }
        self.matching(id, cluster.attributes.as_deref())
    }

    fn matching(&self, id: &str, attributes: Option<&Attributes>) -> Vec<&Policy> {
        let mut policies =
            self.index.candidates(labels(attributes).chain([(selector::CLUSTER_ID, id)]));
        policies.retain(|policy| policy.matches(id, attributes));
        policies.sort_by_key(|policy| &policy.definition.name);
        policies
    }

    /// Whether this change of attributes changes the set of policies that select a cluster.
    pub(crate) fn selection_differs(
        &self,
        id: &str,
        before: Option<&Attributes>,
        after: &Attributes,
    ) -> bool {
        let old_labels: BTreeSet<_> = labels(before).collect();
        let new_labels: BTreeSet<_> = labels(Some(after)).collect();
        let changed_labels: BTreeSet<_> =
            old_labels.symmetric_difference(&new_labels).copied().collect();

        let mut affected_policies = self
            .iter()
            .filter(|policy| changed_labels.iter().any(|(key, _)| policy.selector.names(key)));
        affected_policies
            .any(|policy| policy.matches(id, before) != policy.matches(id, Some(after)))
    }

    pub(super) fn set(&mut self, policy: Policy) {
        self.remove(&policy.definition.name);
        let policy = Arc::new(policy);
        self.index.insert(&policy);
        self.by_name.insert(policy.definition.name.clone(), policy);
    }

    /// Returns whether the policy existed.
    fn remove(&mut self, name: &str) -> bool {
        let Some(policy) = self.by_name.remove(name) else { return false };
        self.index.remove(&policy);
        true
    }
}

impl AgentHandler<'_> {
    /// Returns whether the policy existed. The caller publishes the change.
    fn remove_policy(&mut self, name: &str, caller: &Principal) -> bool {
        let existed = self.management.policies.remove(name);
        if existed {
            self.events.record_change(self.entry, FleetEventKind::PolicyRemoved, name, caller);
        }
        existed
    }
}

/// The rejection for a policy that does not exist. It quotes `name` only if that is a valid name.
pub fn policy_unknown(name: &str) -> Rejection {
    let shown = if selector::is_label_value(name) { name } else { "" };
    rejection::with_subject(RejectionKind::PolicyUnknown, shown)
}

impl ReplicatedCommand for SetAccessPolicy {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_SET_POLICY);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("policy:{}", self.policy.as_ref().map_or("", |policy| &policy.name)))
    }

    fn role_changes(&self, before: &State, after: &State) -> Option<Vec<RoleChange>> {
        Some(of_policy(&self.policy.as_ref()?.name, before, after))
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        let policy = self.policy.as_ref()?;
        let AccessPolicy { selector, principals, roles, project, .. } = policy;
        let clusters = if selector.is_empty() { "all clusters" } else { selector };
        let scope =
            if project.is_empty() { String::new() } else { format!(" on project {project}") };
        // The end comes before the principals, because a long record is cut.
        let end = policy
            .end()
            .and_then(LogTime::to_proto)
            .and_then(|end| muster_text::format_time(end.seconds, 0));
        let until = end.map_or_default(|end| format!(" until {end}"));
        Some(format!(
            "[{}]{scope}{until} in {clusters} for {}",
            roles.join(", "),
            principals.join(", ")
        ))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.management.revision() != after.management.revision()
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        require_management(state)?;
        let policy = checked_policy(self, state, caller)?;

        // A file keeps its policy after the end, and applying it again must neither fail nor grant.
        if policy.has_ended(state.time) {
            if state.agent_handler().remove_policy(&policy.definition.name, caller) {
                state.agent_handler().publish_policies(self.keep_newer);
            }
            return Ok(());
        }

        let stored_policy = state.management.policies.get(&policy.definition.name);
        let stored_principals = stored_policy.map_or(&[][..], |it| &it.definition.principals);
        for added in
            policy.definition.principals.iter().filter(|it| !stored_principals.contains(it))
        {
            state.require_grantable(added, caller)?;
        }

        let policies = &mut state.management.policies;
        let stored_policy = policies.get(&policy.definition.name);
        if stored_policy.is_some_and(|stored| stored.definition == policy.definition) {
            return Ok(());
        }
        if stored_policy.is_none() && policies.by_name.len() >= limits::POLICIES_MAX {
            return Err(rejection::too_many("policies", limits::POLICIES_MAX));
        }

        let name = policy.definition.name.clone();
        policies.set(policy);
        state.events.record_change(state.entry(), FleetEventKind::PolicyChanged, &name, caller);
        state.agent_handler().publish_policies(self.keep_newer);
        Ok(())
    }
}

/// Checks the command, and returns its policy as it would be stored.
fn checked_policy(
    command: &SetAccessPolicy,
    state: &State,
    caller: &Principal,
) -> Result<Policy, Rejection> {
    let name = command.policy.as_ref().map_or("", |policy| &policy.name);
    let stored = state.management.policies.get(name);
    versions::check("policy", stored.map(|it| &it.definition), &command.if_version)?;

    let record = PolicyRecord {
        policy: command.policy.clone(),
        updated_by: caller.name().to_owned(),
        ..PolicyRecord::default()
    }
    .with_updated(state.time);
    let policy = Policy::new(record, NoteRule::of(state))?;
    selector::check_level(&policy.definition.selector, state)?;

    if policy.definition.end().is_some() {
        state.require(Feature::ExpiringAccess)?;
    }
    if policy.definition.is_declared {
        state.require(Feature::DeclaredEntries)?;
    }
    Ok(policy)
}

impl ReplicatedCommand for RemoveAccessPolicy {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_REMOVE_POLICY);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("policy:{}", self.name))
    }

    fn role_changes(&self, before: &State, after: &State) -> Option<Vec<RoleChange>> {
        Some(of_policy(&self.name, before, after))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        require_management(state)?;
        if !state.agent_handler().remove_policy(&self.name, caller) {
            return Err(policy_unknown(&self.name));
        }
        state.agent_handler().publish_policies(self.keep_newer);
        Ok(())
    }
}

impl ReplicatedCommand for EndPolicies {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    /// Each policy gets a record of its own.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        state.require(Feature::ExpiringAccess)?;
        for name in state.management.policies.ended(state.time) {
            let before = state.clone();
            state.agent_handler().remove_policy(&name, caller);
            // No operator has acted, so this does not confirm the policies after a restore.
            state.management.next_revision(state.time);

            let record = AuditRecord {
                principal: caller.name().to_owned(),
                rpc: "EndPolicy".to_owned(),
                resource: format!("policy:{name}"),
                count: 1,
                ..AuditRecord::default()
            };
            let changes = Some(of_policy(&name, &before, state));
            state.audit.record_roles(state.entry(), record, RecordPolicy::Always, changes);
        }
        Ok(())
    }
}

impl Management {
    /// Returns whether the new attributes change the set of policies that select the cluster. Such
    /// a change gives or removes roles, so the caller then needs the permission to change policies.
    pub(crate) fn check_policy_selection(
        &self,
        auth: &AuthState,
        caller: &Principal,
        id: &str,
        cluster: &Cluster,
        new: &Attributes,
    ) -> Result<bool, Rejection> {
        let selection_differs =
            self.policies.selection_differs(id, cluster.attributes.as_deref(), new);
        if selection_differs {
            auth.require_if_on(caller, &[Permission::ClusterModifyBindings])?;
        }
        Ok(selection_differs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(name: usize, selector: &str) -> Policy {
        Policy {
            definition: AccessPolicy { name: name.to_string(), ..AccessPolicy::default() },
            updated_by: String::new(),
            updated: LogTime::NEVER,
            selector: KeyedSelector::new(Selector::parse(selector).unwrap()),
            digest: Digest::default(),
        }
    }

    fn names<'a>(policies: impl IntoIterator<Item = &'a Policy>) -> Vec<&'a str> {
        policies.into_iter().map(|it| it.definition.name.as_str()).collect()
    }

    #[test]
    fn the_index_finds_the_same_policies_as_matching_all() {
        let terms =
            ["", "a", "!a", "a=1", "a!=1", "a in (1,2)", "a=", "region=eu", "cluster:id=lab"];
        let selectors = terms.iter().flat_map(|one| terms.map(|other| format!("{one},{other}")));
        let mut policies = Policies::default();
        for (number, selector) in selectors.enumerate() {
            // A replaced or removed policy leaves nothing behind.
            policies.set(policy(number, terms[number % terms.len()]));
            policies.set(policy(number, &selector));
            policies.set(policy(usize::MAX, &selector));
            assert!(policies.remove(&usize::MAX.to_string()));
        }

        let mut all_attributes = vec![None];
        for region in ["", "eu"] {
            for value in [None, Some(""), Some("1"), Some("2"), Some("9")] {
                let labels = value.iter().map(|it| ("a".to_owned(), (*it).to_owned())).collect();
                let region = region.into();
                all_attributes.push(Some(Attributes { region, labels, ..Attributes::default() }));
            }
        }
        for attributes in all_attributes.iter().map(Option::as_ref) {
            for id in ["lab", "web"] {
                let expected = names(policies.iter().filter(|it| it.matches(id, attributes)));
                assert_eq!(
                    names(policies.matching(id, attributes)),
                    expected,
                    "{id} {attributes:?}"
                );
            }
        }
    }
}
