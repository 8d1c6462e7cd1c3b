//! The users and groups in the access reports of clusters.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::v1::AccessFacts;

use super::DirectoryView;
use crate::auth::principal::GROUP_PREFIX;
use crate::auth::user_name::UserName;

/// What directories need from the reports of clusters. Groups have no prefix.
#[derive(Clone, Debug, Default)]
pub struct Reported {
    /// The groups with roles of each user who has signed in at a cluster.
    users: BTreeMap<UserName, BTreeSet<String>>,
    groups_with_roles: BTreeSet<String>,
    /// A managed cluster has sent no report.
    pub lacks_cluster: bool,
}

impl Reported {
    pub fn of_cluster(facts: &AccessFacts) -> Reported {
        let group_name =
            |principal: &String| principal.strip_prefix(GROUP_PREFIX).map(str::to_owned);
        let entries = facts.bindings.iter().flat_map(|binding| &binding.entries);
        let mut reported = Reported {
            groups_with_roles: entries.filter_map(|entry| group_name(&entry.principal)).collect(),
            ..Reported::default()
        };

        for member in &facts.members {
            let Some(user) = UserName::of_principal(&member.principal) else { continue };
            let groups = reported.users.entry(user).or_default();
            if facts.has_exact_groups {
                groups.extend(member.groups.iter().filter_map(group_name));
            }
        }
        reported
    }

    pub fn users(&self) -> impl Iterator<Item = &UserName> {
        self.users.keys()
    }

    pub(super) fn groups_of(&self, user: &UserName) -> impl Iterator<Item = &String> {
        self.users.get(user).into_iter().flatten()
    }

    pub fn add(&mut self, other: &Reported) {
        self.groups_with_roles.extend(other.groups_with_roles.iter().cloned());
        for (user, groups) in &other.users {
            self.users.entry(user.clone()).or_default().extend(groups.iter().cloned());
        }
    }
}

impl<'a> DirectoryView<'a> {
    /// The groups that have a role at Muster, in a policy or in a cluster.
    pub(super) fn groups_with_roles(self, reported: &'a Reported) -> BTreeSet<&'a str> {
        let policies = self.management.policies().iter();
        let in_policies = policies.flat_map(|it| &it.definition.principals).map(String::as_str);
        let bindings = self.auth.bindings().iter().flat_map(|(_, binding)| binding.keys());
        let principals = in_policies.chain(bindings.map(AsRef::as_ref));

        let groups = principals.filter_map(|principal| principal.strip_prefix(GROUP_PREFIX));
        groups.chain(reported.groups_with_roles.iter().map(String::as_str)).collect()
    }
}
