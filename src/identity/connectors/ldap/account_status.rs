//! Asks whether known accounts are still in the directory. It never lists all users or the members
//! of a group, so no limit of the server can make anybody seem absent.

use std::slice;
use std::sync::Arc;

use async_trait::async_trait;
use ldap3::ldap_escape;
use muster_log::Absence;
use muster_text::case;

use super::super::directory::{
    AccountStatus, AccountStatuses, EntryFacts, KnownAccount, LookupScope, SearchableDirectory,
};
use super::super::error::ConnectorError;
use super::active_directory::{SID, escape_bytes};
use super::connection::{ENTRY_GONE, LdapConnection};
use super::entry::LdapEntry;
use super::known_groups::{Confirmation, Member};
use super::settings::{GroupSearch, LdapSearch, LdapSettings, UserSearch, presence_condition};
use super::{LdapConnector, account, groups, run_with_timeout, servers};

const ACCOUNTS_PER_SEARCH: usize = 50;
/// Several entries can have one address.
const ENTRIES_PER_SEARCH_MAX: usize = 1000;
/// The size of a GUID. A shorter ID of hexadecimal digits is text.
const BINARY_ID_BYTES_MIN: usize = 16;

/// IDs that neither a rename nor a move changes.
const STABLE_IDS: [&str; 5] = ["entryUUID", "objectGUID", SID, "nsUniqueId", "ipaUniqueID"];

const NO_USERS: &str =
    "the search account cannot see any user: check its permissions and userSearch";
const NO_MEMBERS: &str =
    "the search account cannot see the members of any group: check its permissions and groupSearch";

#[async_trait]
impl SearchableDirectory for LdapConnector {
    async fn look_up(
        &self,
        accounts: Vec<KnownAccount>,
        scope: LookupScope,
    ) -> Result<AccountStatuses, ConnectorError> {
        let settings = Arc::clone(&self.settings);
        run_with_timeout(async move {
            let groups = match scope {
                LookupScope::Users => None,
                LookupScope::KnownGroups | LookupScope::Groups => settings.groups.as_ref(),
            };
            let (server, connection) = servers::connect_in_order(&settings).await?;
            let mut lookup = Lookup { connection, settings: &settings, groups };

            let statuses = match groups {
                Some(groups) if scope == LookupScope::KnownGroups => {
                    lookup.confirm_groups(&accounts, groups).await
                }
                Some(_) | None => lookup.run(&accounts).await,
            };
            lookup.connection.close().await;
            Ok(AccountStatuses { server, accounts: statuses? })
        })
        .await
    }
}

struct Lookup<'a> {
    connection: LdapConnection,
    settings: &'a LdapSettings,
    groups: Option<&'a GroupSearch>,
}

impl Lookup<'_> {
    async fn run(
        &mut self,
        accounts: &[KnownAccount],
    ) -> Result<Vec<(AccountStatus, EntryFacts)>, ConnectorError> {
        let mut statuses = Vec::new();
        for some in accounts.chunks(ACCOUNTS_PER_SEARCH) {
            let entries = self.find_entries(some).await?;
            for account in some {
                let mut status = self.status(account, &entries).await?;
                // Moving or deleting a user is routine work, and must not fail the round.
                if status.0 == AccountStatus::Unknown(ENTRY_GONE) {
                    let current = self.find_entries(slice::from_ref(account)).await?;
                    status = self.status(account, &current).await?;
                }
                statuses.push(status);
            }
        }

        // A search without the permission to read succeeds, and finds nothing.
        if statuses.iter().all(|(status, _)| *status == AccountStatus::Absent(Absence::NotFound)) {
            self.check_sees_users().await?;
        }
        if let Some(groups) = self.groups
            && !statuses.iter().any(|(status, _)| shows_memberships(status))
        {
            self.check_sees_members(groups).await?;
        }
        Ok(statuses)
    }

    async fn confirm_groups(
        &mut self,
        accounts: &[KnownAccount],
        settings: &GroupSearch,
    ) -> Result<Vec<(AccountStatus, EntryFacts)>, ConnectorError> {
        let users = &self.settings.users;
        let mut statuses = Vec::new();
        for some in accounts.chunks(ACCOUNTS_PER_SEARCH) {
            let entries = self.find_entries(some).await?;
            let own: Vec<_> = some.iter().map(|it| entries_of(users, it, &entries)).collect();
            let found = some.iter().zip(&own).filter(|(_, own)| own.len() == 1);
            let mut members: Vec<_> = found
                .flat_map(|(it, own)| own.iter().map(|entry| Member::new(entry, &it.groups)))
                .collect();
            Confirmation::new(&mut self.connection, settings).run(&mut members).await?;

            let mut members = members.iter();
            for (account, own) in some.iter().zip(&own) {
                let member = if own.len() == 1 { members.next() } else { None };
                let groups = member.map(Member::confirmed_groups);
                statuses.push((
                    AccountStatus::Present { email: account.email.clone(), groups },
                    EntryFacts::default(),
                ));
            }
        }
        Ok(statuses)
    }

    /// Searches by ID, and then by address, because a rename or a move changes some kinds of IDs.
    async fn find_entries(
        &mut self,
        accounts: &[KnownAccount],
    ) -> Result<Vec<LdapEntry>, ConnectorError> {
        let users = &self.settings.users;
        let by_id: String =
            accounts.iter().map(|it| id_condition(&users.id_attribute, &it.user_id)).collect();
        let mut entries = self.search_users(&by_id).await?;

        let missing = accounts.iter().filter(|it| entries_of(users, it, &entries).is_empty());
        let by_address: String = missing.map(|it| address_condition(users, &it.email)).collect();
        if !by_address.is_empty() {
            entries.extend(self.search_users(&by_address).await?);
        }
        Ok(entries)
    }

    async fn search_users(&mut self, either: &str) -> Result<Vec<LdapEntry>, ConnectorError> {
        let users = &self.settings.users;
        let mut attributes = users.attributes(self.groups);
        attributes.extend(users.login_attributes.iter().cloned());
        attributes.extend(account::ATTRIBUTES.map(str::to_owned));
        let filter = users.search.filter(either);
        let entries = self
            .connection
            .search(&users.search, &filter, &attributes, ENTRIES_PER_SEARCH_MAX)
            .await?;

        // An entry without an ID and an address may belong to any of the accounts.
        let is_nameless = |entry: &LdapEntry| {
            entry.value(&users.id_attribute).is_none() && users.address(entry).is_none()
        };
        if entries.iter().any(is_nameless) {
            let reason = "the search account may search idAttr and emailAttr, but not read them";
            return Err(ConnectorError::InvalidConfig(reason.to_owned()));
        }
        Ok(entries)
    }

    async fn status(
        &mut self,
        account: &KnownAccount,
        entries: &[LdapEntry],
    ) -> Result<(AccountStatus, EntryFacts), ConnectorError> {
        let users = &self.settings.users;
        let now = self.settings.clock.now().0;
        let own = entries_of(users, account, entries);
        let enabled = own.iter().find(|entry| account::absence(entry, now) == Absence::None);
        let Some(entry) = enabled.or(own.first()) else {
            return Ok((self.status_without_entry(account).await, EntryFacts::default()));
        };

        let id = if has_stable_ids(users) { entry.value(&users.id_attribute) } else { None };
        let facts = EntryFacts {
            stable_id: id.map(str::to_owned),
            dn: entry.dn.clone(),
            changed: account::changed(entry),
            hides_state: account::hides_state(entry),
        };
        let absence = account::absence(entry, now);
        if absence != Absence::None {
            return Ok((AccountStatus::Absent(absence), facts));
        }
        Ok((self.present(account, entry).await?, facts))
    }

    /// A proxy that joins several directories answers a search with success even if one of them is down.
    /// Only a request for the entry itself then fails, as it does for one that Muster may not read.
    async fn status_without_entry(&mut self, account: &KnownAccount) -> AccountStatus {
        if !account.dn.is_empty()
            && let Err(error) = self.connection.read(&account.dn, "objectClass").await
            && error != ENTRY_GONE
        {
            return AccountStatus::Unknown(error);
        }
        AccountStatus::Absent(Absence::NotFound)
    }

    async fn present(
        &mut self,
        account: &KnownAccount,
        entry: &LdapEntry,
    ) -> Result<AccountStatus, ConnectorError> {
        let users = &self.settings.users;
        let email =
            users.address_keeping(entry, &account.email).unwrap_or_else(|| account.email.clone());
        let Some(search) = self.groups else {
            return Ok(AccountStatus::Present { email, groups: None });
        };
        match groups::search_groups(&mut self.connection, search, entry).await {
            Ok(groups) => Ok(AccountStatus::Present { email, groups: Some(groups) }),
            Err(error @ ConnectorError::Unavailable(_)) => Err(error),
            Err(error) => Ok(AccountStatus::Unknown(error)),
        }
    }

    async fn check_sees_users(&mut self) -> Result<(), ConnectorError> {
        let users = &self.settings.users;
        // The search account may still see its own entry.
        let visible = self.sample(&users.search, users.address_attribute()).await?;
        if visible.iter().any(|entry| !case::is_same(&entry.dn, &self.settings.bind_dn)) {
            return Ok(());
        }
        Err(ConnectorError::InvalidResponse(NO_USERS))
    }

    async fn check_sees_members(&mut self, groups: &GroupSearch) -> Result<(), ConnectorError> {
        let users = &self.settings.users.search;
        for matcher in &groups.matchers {
            let sees_groups = !self.sample(&groups.search, &matcher.group).await?.is_empty();
            let sees_users =
                matcher.uses_token_groups() || !self.sample(users, &matcher.user).await?.is_empty();
            if sees_groups && sees_users {
                return Ok(());
            }
        }
        Err(ConnectorError::InvalidResponse(NO_MEMBERS))
    }

    /// Up to two entries that have the attribute.
    async fn sample(
        &mut self,
        place: &LdapSearch,
        attribute: &str,
    ) -> Result<Vec<LdapEntry>, ConnectorError> {
        let filter = place.filter(&presence_condition(attribute));
        self.connection.first_two(place, &filter).await
    }
}

/// One group shows nothing, because Active Directory's primary group is found without memberships.
fn shows_memberships(status: &AccountStatus) -> bool {
    matches!(status, AccountStatus::Present { groups: Some(groups), .. } if groups.len() > 1)
}

fn entries_of<'e>(
    users: &UserSearch,
    account: &KnownAccount,
    entries: &'e [LdapEntry],
) -> Vec<&'e LdapEntry> {
    let has_id = |entry: &&LdapEntry| entry.values(&users.id_attribute).contains(&account.user_id);
    let by_id: Vec<&LdapEntry> = entries.iter().filter(has_id).collect();
    if !by_id.is_empty() {
        return by_id;
    }
    entries.iter().filter(|entry| has_changed_id(users, account, entry)).collect()
}

/// Whether an entry with another ID belongs to the user of the account.
fn has_changed_id(users: &UserSearch, account: &KnownAccount, entry: &LdapEntry) -> bool {
    if entry.values(&users.id_attribute).iter().any(|id| case::is_same(id, &account.user_id)) {
        return true;
    }
    // Further addresses of an entry do not count, because a colleague often inherits a leaver's mail.
    if !users.address(entry).is_some_and(|address| case::is_same(&address, &account.email)) {
        return false;
    }
    if !has_stable_ids(users) || account.other_names.is_empty() {
        return true;
    }

    // An import or another `idAttr` leaves the login name. The next owner of the address has another.
    let mut names = users.login_attributes.iter().flat_map(|attribute| entry.values(attribute));
    names.any(|name| {
        account.other_names.iter().chain([&account.email]).any(|known| case::is_same(known, name))
    })
}

fn has_stable_ids(users: &UserSearch) -> bool {
    STABLE_IDS.iter().any(|id| users.id_attribute.eq_ignore_ascii_case(id))
}

fn id_condition(attribute: &str, id: &str) -> String {
    let text = ldap_escape(id);
    if attribute.eq_ignore_ascii_case("DN") {
        return format!("(entryDN={text})(distinguishedName={text})");
    }

    // A login has stored a binary ID as hexadecimal digits.
    let bytes = hex::decode(id).unwrap_or_default();
    if bytes.len() < BINARY_ID_BYTES_MIN {
        return format!("({attribute}={text})");
    }
    let binary = format!("({attribute}={})", escape_bytes(&bytes));
    if ["objectGUID", SID].iter().any(|known| attribute.eq_ignore_ascii_case(known)) {
        return binary;
    }
    format!("{binary}({attribute}={text})")
}

fn address_condition(users: &UserSearch, email: &str) -> String {
    let value = email.strip_suffix(&format!("@{}", users.email_suffix)).unwrap_or(email);
    format!("({}={})", users.address_attribute(), ldap_escape(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_searched_as_the_directory_stores_it() {
        let digits = "ff".repeat(16);
        let bytes = r"\ff".repeat(16);
        assert_eq!(id_condition("uid", "a(*)"), r"(uid=a\28\2a\29)");
        assert_eq!(id_condition("uid", "abba"), "(uid=abba)");
        assert_eq!(id_condition("objectguid", &digits), format!("(objectguid={bytes})"));
        assert_eq!(id_condition("guid", &digits), format!("(guid={bytes})(guid={digits})"));
        assert_eq!(id_condition("DN", "cn=a"), "(entryDN=cn=a)(distinguishedName=cn=a)");
    }
}
