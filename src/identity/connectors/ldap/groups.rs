//! Group search, including nested groups.

use std::collections::{BTreeMap, BTreeSet};

use ldap3::ldap_escape;

use super::super::error::ConnectorError;
use super::connection::LdapConnection;
use super::entry::LdapEntry;
use super::settings::{GroupSearch, equality_conditions, requested_attributes};

/// Groups of one user.
const GROUPS_MAX: usize = 1000;
/// Levels of nested groups.
const DEPTH_MAX: usize = 16;
/// Conditions of one search filter.
const CONDITIONS_MAX: usize = 50;

/// The names of all groups of a user, in alphabetical order.
pub(super) async fn search_groups(
    connection: &mut LdapConnection,
    settings: &GroupSearch,
    person: &LdapEntry,
) -> Result<Vec<String>, ConnectorError> {
    let mut names = BTreeSet::new();
    for matcher in &settings.matchers {
        // DNs of the groups that this matcher has found: stops at cycles, and distinguishes groups
        // with the same name.
        let mut known = BTreeSet::new();
        let mut next = search_groups_by_attribute(
            connection,
            settings,
            &matcher.group,
            person.values(&matcher.user),
        )
        .await?;
        for _ in 0..DEPTH_MAX {
            next.retain(|dn, _| known.insert(dn.clone()));
            names.extend(next.values().cloned());
            if names.len() > GROUPS_MAX {
                return Err(ConnectorError::InvalidResponse("too many groups"));
            }
            if next.is_empty() || matcher.nested_group.is_empty() {
                break;
            }
            let dns: Vec<String> = next.into_keys().collect();
            next = search_groups_by_attribute(connection, settings, &matcher.nested_group, &dns)
                .await?;
        }
    }
    Ok(names.into_iter().collect())
}

/// Searches groups that have one of `values` in `attribute`. Returns their names by DN.
async fn search_groups_by_attribute(
    connection: &mut LdapConnection,
    settings: &GroupSearch,
    attribute: &str,
    values: &[String],
) -> Result<BTreeMap<String, String>, ConnectorError> {
    let mut found = BTreeMap::new();
    let escaped: Vec<_> = values.iter().map(|value| ldap_escape(value.as_str())).collect();
    for some in escaped.chunks(CONDITIONS_MAX) {
        let filter = settings.search.filter(&equality_conditions(attribute, some));
        let requested = requested_attributes([&settings.name_attribute].into_iter());
        for group in connection.search(&settings.search, &filter, &requested, GROUPS_MAX).await? {
            let name = group.value(&settings.name_attribute).ok_or_else(|| {
                let reason =
                    format!("groups have no attribute {} (nameAttr)", settings.name_attribute);
                ConnectorError::InvalidConfig(reason)
            })?;
            found.insert(group.dn.clone(), name.to_owned());
        }
    }
    Ok(found)
}
