//! Finds entries that become the same principal: users with one e-mail address, and groups with one
//! name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_text::shorten;
use tokio::time::Instant;

use super::super::restrictions::Restrictions;
use super::super::{ConnectorError, with_timeout};
use super::entry::LdapEntry;
use super::settings::{LdapSearch, LdapSettings, presence_condition, requested_attributes};
use super::{LdapConnector, run_with_timeout, servers};

/// Users or groups that are compared: a few seconds for a directory.
const ENTRIES_MAX: usize = 10_000;
/// Ambiguous names of users or of groups that get their own warning.
const LISTED_MAX: usize = 3;
/// Characters of a name or DN in a warning.
const SHOWN_CHARS_MAX: usize = 120;
/// The time between two comparisons for the log. Each comparison reads many entries.
const LOG_INTERVAL: Duration = Duration::from_hours(24);

/// Entries, and whether these are all.
type Found = Result<(Vec<LdapEntry>, bool), ConnectorError>;

impl LdapConnector {
    /// Logs the warnings in the background, unless that was done recently.
    pub(super) fn log_ambiguous_names(&self, restrictions: &Restrictions) {
        let mut compared = self.names_compared.lock();
        if compared.is_some_and(|last| last.elapsed() < LOG_INTERVAL) {
            return;
        }
        *compared = Some(Instant::now());
        let settings = Arc::clone(&self.settings);
        let restrictions = restrictions.clone();
        tokio::spawn(async move {
            for warning in warnings(&settings, &restrictions).await {
                let host = settings.servers.list.first().map(|server| server.host.as_str());
                tracing::warn!(host, "connector: {warning}");
            }
        });
    }
}

pub(super) async fn warnings(
    settings: &Arc<LdapSettings>,
    restrictions: &Restrictions,
) -> Vec<String> {
    let (users, groups) =
        tokio::join!(user_warnings(settings), group_warnings(settings, restrictions));
    [users, groups].concat()
}

async fn user_warnings(settings: &Arc<LdapSettings>) -> Vec<String> {
    let users = &settings.users;
    let conditions: Vec<String> =
        users.login_attributes.iter().map(|it| presence_condition(it)).collect();
    let attributes = requested_attributes([users.address_attribute()].into_iter());
    let found = read(settings, &users.search, &conditions, attributes).await;
    let remedy = if users.email_suffix.is_empty() {
        "set userSearch.emailAttr to a unique attribute, such as userPrincipalName"
    } else {
        "with emailSuffix, set userSearch.nameAttr to the login name"
    };
    describe("users", found, |user| users.address(user), remedy)
}

async fn group_warnings(settings: &Arc<LdapSettings>, restrictions: &Restrictions) -> Vec<String> {
    let Some(groups) = &settings.groups else { return Vec::new() };
    let mut conditions: Vec<String> =
        groups.matchers.iter().map(|it| presence_condition(&it.group)).collect();
    // In Active Directory, a group without members lacks their attribute.
    conditions.push("(objectClass=group)".to_owned());
    let attributes = requested_attributes([&groups.name_attribute].into_iter());
    let found = read(settings, &groups.search, &conditions, attributes).await;
    let name = |group: &LdapEntry| {
        let name = group.value(&groups.name_attribute)?;
        restrictions.keeps_group(name).then(|| name.to_owned())
    };
    let remedy = "set groupSearch.nameAttr to a unique attribute, such as sAMAccountName, or \
                  restrict the search";
    describe("groups", found, name, remedy)
}

/// Reads the entries that match one of the conditions, with a new connection.
pub(super) async fn read(
    settings: &Arc<LdapSettings>,
    search: &LdapSearch,
    conditions: &[String],
    attributes: Vec<String>,
) -> Found {
    let settings = Arc::clone(settings);
    let search = search.clone();
    let filter = search.filter(&conditions.concat());
    run_with_timeout(with_timeout(async move {
        let (_, mut connection) = servers::connect(&settings).await?;
        let found = connection.sample(&search, &filter, &attributes, ENTRIES_MAX).await;
        connection.close().await;
        found
    }))
    .await
}

fn describe(
    kind: &str,
    found: Found,
    name_of: impl Fn(&LdapEntry) -> Option<String>,
    remedy: &str,
) -> Vec<String> {
    let (entries, is_complete) = match found {
        Ok(found) => found,
        Err(error) => return vec![format!("cannot check that {kind} have unique names: {error}")],
    };

    let mut by_name: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for entry in &entries {
        if let Some(name) = name_of(entry) {
            by_name.entry(name).or_default().push(&entry.dn);
        }
    }

    let mut ambiguous = by_name.iter().filter_map(|(name, dns)| {
        let [first, second, ..] = dns.as_slice() else { return None };
        let [name, first, second] = [name.as_str(), first, second].map(quoted);
        Some(format!(
            "{} {kind} are the same principal {name}, such as {first} and {second}: {remedy}",
            dns.len()
        ))
    });

    let mut warnings: Vec<String> = ambiguous.by_ref().take(LISTED_MAX).collect();
    let unlisted = ambiguous.count();
    if unlisted > 0 {
        warnings.push(format!("further names of {kind} that are not unique: {unlisted}"));
    }
    if !is_complete {
        let count = entries.len();
        warnings.push(format!("only the first {count} {kind} were checked for unique names"));
    }
    warnings
}

/// Text of the directory, shortened and with escaped control characters.
fn quoted(text: &str) -> String {
    format!("{:?}", shorten::first_chars(text, SHOWN_CHARS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_limited_and_escaped() {
        let long = "b".repeat(5000);
        let names = ["a\nx", &long, "c", "d", "e"].repeat(2);
        let entries = names.iter().chain(&["unique"]);
        let entries = entries.map(|name| LdapEntry::with_values(&[("cn", name)])).collect();
        let name = |entry: &LdapEntry| entry.value("cn").map(str::to_owned);
        let warnings = describe("groups", Ok((entries, false)), name, "remedy");
        let [escaped, shortened, _, more, incomplete] = warnings.as_slice() else {
            panic!("{warnings:?}")
        };
        assert!(escaped.starts_with(r#"2 groups are the same principal "a\nx", "#), "{escaped}");
        assert!(shortened.len() < 300, "{shortened}");
        assert_eq!(more, "further names of groups that are not unique: 2");
        assert_eq!(incomplete, "only the first 11 groups were checked for unique names");
    }
}
