//! An address that several entries have. Their users would be one principal, so none of them signs in.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ldap3::ldap_escape;

use super::connection::LdapConnection;
use super::entry::LdapEntry;
use super::settings::{
    LdapSettings, equality_conditions, presence_condition, requested_attributes,
};
use super::{account, ambiguous_names};
use crate::connectors::ConnectorError;

/// More entries with one address are refused without a look at them.
const ENTRIES_MAX: usize = 20;

const SHARED: ConnectorError =
    ConnectorError::Denied("another entry of the directory has the same e-mail address");

/// Denies a user whose address another user has too. The order of a user's addresses promises nothing, so
/// each of them may be the one with which that user signs in.
pub(super) async fn require_own(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
    person: &LdapEntry,
    address: &str,
) -> Result<(), ConnectorError> {
    let users = &settings.users;
    let attribute = users.address_attribute();
    let value = address.strip_suffix(&format!("@{}", users.email_suffix)).unwrap_or(address);
    if attribute.eq_ignore_ascii_case("DN") {
        return Ok(());
    }

    let filter = users.search.filter(&equality_conditions(attribute, &[ldap_escape(value)]));
    let attributes = attributes(settings);
    let found = connection.search_up_to(&users.search, &filter, &attributes, ENTRIES_MAX).await?;
    let own = address.to_lowercase();
    let is_other = |entry: &LdapEntry| {
        // An entry that was just moved has another DN, but the same ID.
        let id = |entry: &LdapEntry| entry.value(&users.id_attribute).map(str::to_owned);
        id(entry) != id(person) && addresses_of_user(settings, entry).contains(&own)
    };
    if found.is_none_or(|entries| entries.iter().any(is_other)) { Err(SHARED) } else { Ok(()) }
}

/// In lower case.
pub(super) async fn all(settings: &Arc<LdapSettings>) -> Result<Vec<String>, ConnectorError> {
    let users = &settings.users;
    let conditions = [presence_condition(users.address_attribute())];
    let read = ambiguous_names::read(settings, &users.search, &conditions, attributes(settings));
    let (entries, _) = read.await?;

    let all: Vec<Vec<String>> =
        entries.iter().map(|entry| addresses_of_user(settings, entry)).collect();
    let mut counts = BTreeMap::<&String, usize>::new();
    for address in all.iter().flatten() {
        *counts.entry(address).or_default() += 1;
    }
    let firsts = all.iter().filter_map(|addresses| addresses.first());
    let shared: BTreeSet<&String> =
        firsts.filter(|it| counts.get(it).is_some_and(|count| *count > 1)).collect();
    Ok(shared.into_iter().cloned().collect())
}

/// Empty for an entry that cannot sign in, such as a contact or the disabled account of a leaver.
fn addresses_of_user(settings: &LdapSettings, entry: &LdapEntry) -> Vec<String> {
    let users = &settings.users;
    let has_login = users.login_attributes.iter().any(|it| {
        // An attribute can be followed by a matching rule.
        entry.value(it.split(':').next().unwrap_or_default()).is_some()
    });
    if !has_login || account::check_enabled(entry, settings.clock.now().0).is_err() {
        return Vec::new();
    }
    users.addresses(entry).map(|address| address.to_lowercase()).collect()
}

fn attributes(settings: &LdapSettings) -> Vec<String> {
    let users = &settings.users;
    let mut attributes =
        requested_attributes([users.address_attribute(), &users.id_attribute].into_iter());
    attributes.extend(users.login_attributes.iter().cloned());
    attributes.extend(account::ATTRIBUTES.map(str::to_owned));
    attributes
}
