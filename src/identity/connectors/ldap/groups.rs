//! Group search, including primary and nested groups. Every group comes from a search with the base
//! DN, scope and filter of `groupSearch`.

use std::collections::{BTreeMap, BTreeSet};

use ldap3::ldap_escape;

use super::super::error::ConnectorError;
use super::super::restrictions::Restrictions;
use super::active_directory::{self, SID};
use super::connection::LdapConnection;
use super::entry::LdapEntry;
use super::settings::{GroupSearch, UserMatcher, equality_conditions, requested_attributes};

/// Groups that a user gets: they must fit into a grant.
const KEPT_GROUPS_MAX: usize = 1000;
/// Groups that are read for one user, before `groupsFilter` and `allowedGroups` apply.
const FOUND_GROUPS_MAX: usize = 10_000;
const TOO_MANY_FOUND: ConnectorError = ConnectorError::InvalidResponse(
    "the user is in more than 10,000 groups: restrict them with groupSearch.filter",
);
/// Levels of nested groups.
pub(super) const DEPTH_MAX: usize = 16;
/// Conditions of one search filter.
const CONDITIONS_MAX: usize = 50;
/// The same for SIDs, which are short and indexed. Windows allows a user 1,015 groups.
const SID_CONDITIONS_MAX: usize = 1024;

const MEMBER_OF: &str = "memberOf";
/// With this matching rule, Active Directory also finds the groups that contain a member's groups.
const MEMBER_IN_CHAIN: &str = "member:1.2.840.113556.1.4.1941:";

/// Groups by DN.
type Groups = BTreeMap<String, LdapEntry>;

/// The names of all groups of a user, in alphabetical order.
pub(super) async fn search_groups(
    connection: &mut LdapConnection,
    settings: &GroupSearch,
    person: &LdapEntry,
) -> Result<Vec<String>, ConnectorError> {
    let mut names = BTreeSet::new();
    for matcher in &settings.matchers {
        // A directory that hides `memberOf` from the search account must not lose nested groups.
        let uses_member_of = matcher.nested_group.eq_ignore_ascii_case("member")
            && person.value(SID).is_some()
            && connection.has_attribute(&person.dn, MEMBER_OF).await?;
        let mut search = MatcherSearch {
            connection: &mut *connection,
            settings,
            matcher,
            person,
            uses_member_of,
        };
        names.extend(search.names().await?);
    }
    Ok(names.into_iter().collect())
}

/// Fails if the restrictions leave too many of the groups.
pub(super) fn check_count(
    groups: &[String],
    restrictions: &Restrictions,
) -> Result<(), ConnectorError> {
    let count = groups.iter().filter(|group| restrictions.keeps_group(group)).count();
    if count <= KEPT_GROUPS_MAX {
        return Ok(());
    }
    Err(ConnectorError::InvalidConfig(format!(
        "the user is in {count} groups, but at most {KEPT_GROUPS_MAX} are allowed: restrict them \
         with groupSearch.filter, groupsFilter or allowedGroups"
    )))
}

struct MatcherSearch<'a> {
    connection: &'a mut LdapConnection,
    settings: &'a GroupSearch,
    matcher: &'a UserMatcher,
    person: &'a LdapEntry,
    /// Whether the parents of a group are read from its `memberOf`. In Active Directory this finds
    /// the same groups as a search for `member`, which is slow with Samba.
    uses_member_of: bool,
}

impl MatcherSearch<'_> {
    async fn names(&mut self) -> Result<Vec<String>, ConnectorError> {
        // By DN: stops at cycles, and distinguishes groups with the same name.
        let mut names = BTreeMap::new();
        let mut level = self.direct_groups().await?;
        level.extend(self.primary_groups().await?);
        for _ in 0..DEPTH_MAX {
            level.retain(|dn, _| !names.contains_key(dn));
            for (dn, group) in &level {
                names.insert(dn.clone(), self.name_of(group)?);
            }
            if names.len() > FOUND_GROUPS_MAX {
                return Err(TOO_MANY_FOUND);
            }
            if level.is_empty() || self.matcher.nested_group.is_empty() {
                break;
            }
            level = self.parents(level).await?;
        }
        Ok(names.into_values().collect())
    }

    async fn direct_groups(&mut self) -> Result<Groups, ConnectorError> {
        let matcher = self.matcher;
        let mut person = self.person.clone();
        if matcher.uses_token_groups() {
            let sids = active_directory::token_groups(self.connection, &person).await?;
            return self.find(&matcher.group, &sids).await;
        }
        self.connection.read_all_values(&mut person, &matcher.user).await?;
        self.find(&matcher.group, &escaped(person.values(&matcher.user))).await
    }

    async fn primary_groups(&mut self) -> Result<Groups, ConnectorError> {
        let is_chain = self.matcher.group.eq_ignore_ascii_case(MEMBER_IN_CHAIN);
        let sid = if is_membership(self.matcher) {
            active_directory::primary_group(self.person)
        } else {
            None
        };
        let mut found = self.find(SID, sid.as_slice()).await?;
        if is_chain {
            let dns = escaped(found.keys());
            found.extend(self.find(MEMBER_IN_CHAIN, &dns).await?);
        }
        Ok(found)
    }

    async fn parents(&mut self, groups: Groups) -> Result<Groups, ConnectorError> {
        if !self.uses_member_of {
            let matcher = self.matcher;
            let dns = escaped(groups.keys());
            return self.find(&matcher.nested_group, &dns).await;
        }
        let mut dns = BTreeSet::new();
        for mut group in groups.into_values() {
            self.connection.read_all_values(&mut group, MEMBER_OF).await?;
            dns.extend(escaped(group.values(MEMBER_OF)));
        }
        self.find("DN", &Vec::from_iter(dns)).await
    }

    /// Searches the groups that have one of the escaped `values` in `attribute`.
    async fn find(&mut self, attribute: &str, values: &[String]) -> Result<Groups, ConnectorError> {
        // A filter needs a real attribute. In OpenLDAP, `distinguishedName` would match members.
        let attribute = match (attribute.eq_ignore_ascii_case("DN"), self.person.value(SID)) {
            (true, Some(_)) => "distinguishedName",
            (true, None) => "entryDN",
            (false, _) => attribute,
        };
        let is_sid = attribute.eq_ignore_ascii_case(SID);
        let GroupSearch { search, name_attribute, .. } = self.settings;
        let mut requested = requested_attributes([name_attribute].into_iter());
        requested.extend(self.uses_member_of.then(|| MEMBER_OF.to_owned()));
        let mut found = Groups::new();
        for some in values.chunks(if is_sid { SID_CONDITIONS_MAX } else { CONDITIONS_MAX }) {
            let filter = search.filter(&equality_conditions(attribute, some));
            let groups =
                self.connection.search_up_to(search, &filter, &requested, FOUND_GROUPS_MAX);
            for group in groups.await?.ok_or(TOO_MANY_FOUND)? {
                found.insert(group.dn.clone(), group);
            }
        }
        Ok(found)
    }

    fn name_of(&self, group: &LdapEntry) -> Result<String, ConnectorError> {
        let attribute = &self.settings.name_attribute;
        group.value(attribute).map(str::to_owned).ok_or_else(|| {
            let reason = format!("groups have no attribute {attribute} (nameAttr)");
            ConnectorError::InvalidConfig(reason)
        })
    }
}

/// Whether the matcher is about Active Directory's memberships, to which the primary group belongs.
pub(super) fn is_membership(UserMatcher { user, group, .. }: &UserMatcher) -> bool {
    let is_own_dn = ["DN", "distinguishedName"].iter().any(|it| user.eq_ignore_ascii_case(it));
    let lists_members = [MEMBER_IN_CHAIN, "member"].iter().any(|it| group.eq_ignore_ascii_case(it));
    user.eq_ignore_ascii_case(MEMBER_OF) || (is_own_dn && lists_members)
}

pub(super) fn escaped<'a>(values: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    values.into_iter().map(|value| ldap_escape(value.as_str()).into_owned()).collect()
}
