//! An address that several entries have. Their users would be one principal, so none of them signs in.

use std::collections::BTreeMap;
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

/// Denies a user whose address is also that of another user.
pub(super) async fn require_own(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
    person: &LdapEntry,
) -> Result<(), ConnectorError> {
    let users = &settings.users;
    let attribute = users.address_attribute();
    let Some(value) = person.value(attribute) else { return Ok(()) };
    if attribute.eq_ignore_ascii_case("DN") {
        return Ok(());
    }

    let filter = users.search.filter(&equality_conditions(attribute, &[ldap_escape(value)]));
    let attributes = attributes(settings);
    let found = connection.search_up_to(&users.search, &filter, &attributes, ENTRIES_MAX).await?;
    let own = address_of_user(settings, person);
    let is_other = |entry: &LdapEntry| {
        // An entry that was just moved has another DN, but the same ID.
        let id = |entry: &LdapEntry| entry.value(&users.id_attribute).map(str::to_owned);
        id(entry) != id(person)
            && address_of_user(settings, entry).is_some_and(|it| Some(it) == own)
    };
    if found.is_none_or(|entries| entries.iter().any(is_other)) { Err(SHARED) } else { Ok(()) }
}

/// In lower case.
pub(super) async fn all(settings: &Arc<LdapSettings>) -> Result<Vec<String>, ConnectorError> {
    let users = &settings.users;
    let conditions = [presence_condition(users.address_attribute())];
    let read = ambiguous_names::read(settings, &users.search, &conditions, attributes(settings));
    let (entries, _) = read.await?;

    let mut counts = BTreeMap::<String, usize>::new();
    for address in entries.iter().filter_map(|entry| address_of_user(settings, entry)) {
        *counts.entry(address).or_default() += 1;
    }
    Ok(counts.into_iter().filter(|(_, count)| *count > 1).map(|(address, _)| address).collect())
}

/// None for an entry that cannot sign in, such as a contact or the disabled account of a leaver.
fn address_of_user(settings: &LdapSettings, entry: &LdapEntry) -> Option<String> {
    let users = &settings.users;
    let has_login = users.login_attributes.iter().any(|it| {
        // An attribute can be followed by a matching rule.
        entry.value(it.split(':').next().unwrap_or_default()).is_some()
    });
    account::check_enabled(entry, settings.clock.now().0).ok()?;
    users.address(entry).filter(|_| has_login).map(|address| address.to_lowercase())
}

fn attributes(settings: &LdapSettings) -> Vec<String> {
    let users = &settings.users;
    let mut attributes =
        requested_attributes([users.address_attribute(), &users.id_attribute].into_iter());
    attributes.extend(users.login_attributes.iter().cloned());
    attributes.extend(account::ATTRIBUTES.map(str::to_owned));
    attributes
}
