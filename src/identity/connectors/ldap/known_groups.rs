//! Confirms that users still have their known groups, with a few searches for all of them together.
//!
//! A filter such as `(&(cn=ops)(member=ANN)(member=BOB))` matches only if the group has all these members. So no
//! list of members is read, and no limit of the server matters. What cannot be confirmed in this way is left to
//! the search for a single user.

use std::collections::{BTreeMap, BTreeSet};

use ldap3::ldap_escape;
use muster_text::case;

use super::super::error::ConnectorError;
use super::active_directory::{self, SID};
use super::connection::LdapConnection;
use super::entry::LdapEntry;
use super::groups::{DEPTH_MAX, escaped, is_membership};
use super::settings::{GroupSearch, UserMatcher, equality_conditions, requested_attributes};

/// Servers limit the size of a request, and the number of its results.
const FILTER_BYTES_TARGET: usize = 32 << 10;
const GROUPS_PER_SEARCH_MAX: usize = 50;
/// Several groups can have one name.
const FOUND_MAX: usize = 1000;
/// In Active Directory, the highest bit of the type marks a security group.
const SECURITY_GROUP: &str = "(groupType:1.2.840.113556.1.4.803:=2147483648)";

pub(super) struct Member<'a> {
    entry: &'a LdapEntry,
    unconfirmed: BTreeSet<&'a str>,
    /// The DNs of the confirmed groups, by name.
    confirmed: BTreeMap<&'a str, String>,
}

impl<'a> Member<'a> {
    pub(super) fn new(entry: &'a LdapEntry, groups: &'a [String]) -> Member<'a> {
        Member {
            entry,
            unconfirmed: groups.iter().map(String::as_str).collect(),
            confirmed: BTreeMap::new(),
        }
    }

    pub(super) fn confirmed_groups(&self) -> Vec<String> {
        self.confirmed.keys().map(|name| (*name).to_owned()).collect()
    }

    fn confirm(&mut self, name: &str, group: &LdapEntry) -> bool {
        let known = self.unconfirmed.take(name);
        self.confirmed.extend(known.map(|name| (name, group.dn.clone())));
        known.is_some()
    }
}

pub(super) struct Confirmation<'a> {
    connection: &'a mut LdapConnection,
    settings: &'a GroupSearch,
    only_security_groups: bool,
}

impl<'a> Confirmation<'a> {
    pub(super) fn new(
        connection: &'a mut LdapConnection,
        settings: &'a GroupSearch,
    ) -> Confirmation<'a> {
        Confirmation { connection, settings, only_security_groups: false }
    }

    pub(super) async fn run(&mut self, members: &mut [Member<'_>]) -> Result<(), ConnectorError> {
        // `tokenGroups` can be read only for one user at a time. It has the security groups, at any depth.
        let through_members = UserMatcher {
            user: "DN".to_owned(),
            group: "member".to_owned(),
            nested_group: "member".to_owned(),
        };
        for configured in &self.settings.matchers {
            self.only_security_groups = configured.uses_token_groups();
            let matcher = if self.only_security_groups { &through_members } else { configured };
            self.by_own_entries(members, matcher).await?;
            if !names_group_by_dn(matcher) {
                self.by_members(members, &matcher.group, |it| {
                    escaped(it.entry.values(&matcher.user))
                })
                .await?;
            }

            // A user in a group can have its parents.
            for _ in 1..DEPTH_MAX {
                let children = |member: &Member<'_>| escaped(member.confirmed.values());
                if matcher.nested_group.is_empty()
                    || !self.by_members(members, &matcher.nested_group, children).await?
                {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Confirms the groups that a user's own entry names, by `memberOf` or as the primary group.
    async fn by_own_entries(
        &mut self,
        members: &mut [Member<'_>],
        matcher: &UserMatcher,
    ) -> Result<(), ConnectorError> {
        let primary = |member: &Member<'_>| {
            if is_membership(matcher) {
                active_directory::primary_group(member.entry)
            } else {
                None
            }
        };
        if !names_group_by_dn(matcher) && members.iter().all(|member| primary(member).is_none()) {
            return Ok(());
        }

        let names = members.iter().flat_map(|member| &member.unconfirmed);
        for (name, group) in
            self.search(names.map(|name| (*name, BTreeSet::new())).collect()).await?
        {
            let sid = active_directory::escaped_sid(&group);
            for member in members.iter_mut().filter(|it| it.unconfirmed.contains(name.as_str())) {
                let mut listed = member.entry.values(&matcher.user).iter();
                let is_listed =
                    names_group_by_dn(matcher) && listed.any(|dn| case::is_same(dn, &group.dn));
                if is_listed || (sid.is_some() && sid == primary(member)) {
                    member.confirm(&name, &group);
                }
            }
        }
        Ok(())
    }

    /// Confirms each group whose `attribute` has one of the `values` of every member. Returns whether there was one.
    async fn by_members(
        &mut self,
        members: &mut [Member<'_>],
        attribute: &str,
        values: impl Fn(&Member<'_>) -> Vec<String>,
    ) -> Result<bool, ConnectorError> {
        let mut conditions = BTreeMap::<&str, BTreeSet<String>>::new();
        let mut asked = Vec::new();
        for member in members {
            let values = values(member);
            if values.is_empty() {
                continue;
            }
            for name in &member.unconfirmed {
                conditions
                    .entry(name)
                    .or_default()
                    .insert(format!("(|{})", equality_conditions(attribute, &values)));
            }
            asked.push(member);
        }

        let mut has_confirmed = false;
        for (name, group) in self.search(conditions).await? {
            for member in &mut asked {
                has_confirmed |= member.confirm(&name, &group);
            }
        }
        Ok(has_confirmed)
    }

    /// The groups that meet all conditions for their names.
    async fn search(
        &mut self,
        conditions: BTreeMap<&str, BTreeSet<String>>,
    ) -> Result<Vec<(String, LdapEntry)>, ConnectorError> {
        let GroupSearch { search, name_attribute, .. } = self.settings;
        let requested = requested_attributes([name_attribute, &SID.to_owned()].into_iter());
        let mut remaining = conditions.into_iter().peekable();
        let mut found = Vec::new();
        while remaining.peek().is_some() {
            let mut filter = String::new();
            let mut names = Vec::new();
            while filter.len() < FILTER_BYTES_TARGET
                && names.len() < GROUPS_PER_SEARCH_MAX
                && let Some((name, all)) = remaining.next()
            {
                filter.extend([
                    "(&(",
                    name_attribute,
                    "=",
                    &ldap_escape(name),
                    ")",
                    if self.only_security_groups { SECURITY_GROUP } else { "" },
                    &String::from_iter(all),
                    ")",
                ]);
                names.push(name);
            }

            let groups = match self
                .connection
                .search_up_to(search, &search.filter(&filter), &requested, FOUND_MAX)
                .await
            {
                Ok(groups) => groups.unwrap_or_default(),
                Err(error @ ConnectorError::Unavailable(_)) => return Err(error),
                // Some servers refuse such filters.
                Err(_) => Vec::new(),
            };
            for group in groups {
                // A group with a second name may have met the conditions for that one.
                if let [name] = group.values(name_attribute)
                    && names.contains(&name.as_str())
                {
                    found.push((name.clone(), group));
                }
            }
        }
        Ok(found)
    }
}

fn names_group_by_dn(matcher: &UserMatcher) -> bool {
    ["DN", "distinguishedName", "entryDN"].iter().any(|it| matcher.group.eq_ignore_ascii_case(it))
}
