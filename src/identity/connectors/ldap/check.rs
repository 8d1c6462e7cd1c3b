//! Checks the connection, the search account, the searches and the attributes of an LDAP connector.

use std::sync::Arc;

use super::super::restrictions::Restrictions;
use super::super::{CheckReport, ConnectorError, ConnectorIdentity, LoginRequirements};
use super::connection::LdapConnection;
use super::entry::LdapEntry;
use super::settings::{GroupSearch, LdapSearch, LdapSettings, requested_attributes};
use super::{
    account, ambiguous_names, find_user, is_valid_credential, load_identity, run_with_timeout,
};

/// How many users and groups are read. Single entries may lack attributes, such as those of service
/// accounts.
const SAMPLE_SIZE: usize = 100;

pub(super) async fn report(
    settings: &Arc<LdapSettings>,
    user: Option<&str>,
    restrictions: &Restrictions,
) -> CheckReport {
    let (shared, user) = (Arc::clone(settings), user.map(str::to_owned));
    let checked = run_with_timeout(async move {
        let mut report = CheckReport::default();
        run_checks(&shared, user, &mut report).await;
        Ok(report)
    });
    let mut report = checked.await.unwrap_or_else(|error| {
        let mut report = CheckReport::default();
        report.record::<()>(format!("query {}", address(settings)), Err(error));
        report
    });
    if report.steps.iter().all(|step| step.error.is_none()) {
        report.warnings = ambiguous_names::warnings(settings, restrictions).await;
    }
    report
}

async fn run_checks(
    settings: &LdapSettings,
    user: Option<String>,
    report: &mut CheckReport,
) -> Option<()> {
    let opened = LdapConnection::open(settings).await;
    let mut connection = report.record(format!("connect to {}", address(settings)), opened)?;
    let action = match settings.bind_dn.as_str() {
        "" => "bind anonymously".to_owned(),
        dn => format!("bind as {dn}"),
    };
    report.record(action, connection.bind_for_search(settings).await)?;
    let users_dn = &settings.users.search.base_dn;
    if let Some(login) = user {
        let action = format!("find the user {login} in {users_dn}");
        report.user = report.record(action, load_user(connection, settings, login).await);
        return Some(());
    }
    let action = format!("search users in {users_dn}");
    report.record(action, check_users(&mut connection, settings).await)?;
    if let Some(groups) = &settings.groups {
        let action = format!("search groups in {}", groups.search.base_dn);
        report.record(action, check_groups(&mut connection, groups).await)?;
    }
    connection.close().await;
    Some(())
}

async fn check_users(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
) -> Result<(), ConnectorError> {
    let users = &settings.users;
    let attributes = users.attributes(settings.groups.as_ref());
    let mut found = Vec::new();
    for login in &users.login_attributes {
        found.extend(entries_with(connection, &users.search, login, &attributes).await?);
    }
    let own = [
        ("idAttr", &users.id_attribute),
        ("emailAttr", &users.email_attribute),
        ("nameAttr", &users.name_attribute),
        ("preferredUsernameAttr", &users.preferred_name_attribute),
    ];
    let matchers = settings.groups.iter().flat_map(|groups| &groups.matchers);
    own.into_iter()
        .filter(|(key, _)| *key != "emailAttr" || users.email_suffix.is_empty())
        .chain(matchers.map(|matcher| ("userAttr", &matcher.user)))
        .try_for_each(|(key, attribute)| require_attribute(&found, key, attribute))
}

async fn check_groups(
    connection: &mut LdapConnection,
    groups: &GroupSearch,
) -> Result<(), ConnectorError> {
    let attributes = requested_attributes([&groups.name_attribute].into_iter());
    for matcher in &groups.matchers {
        let found = entries_with(connection, &groups.search, &matcher.group, &attributes).await?;
        require_attribute(&found, "nameAttr", &groups.name_attribute)?;
    }
    Ok(())
}

async fn load_user(
    mut connection: LdapConnection,
    settings: &LdapSettings,
    login: String,
) -> Result<ConnectorIdentity, ConnectorError> {
    const UNKNOWN: ConnectorError = ConnectorError::Denied("no entry has this login name");
    if !is_valid_credential(&login) {
        return Err(UNKNOWN);
    }
    let entry = find_user(&mut connection, settings, &login).await?.ok_or(UNKNOWN)?;
    account::check_usable(&entry, settings.clock.now().0)?;
    let requirements = LoginRequirements { groups: true, ..LoginRequirements::default() };
    load_identity(connection, settings, &entry, login, requirements).await
}

/// The first entries that have the attribute `present`. Fails if there are none.
async fn entries_with(
    connection: &mut LdapConnection,
    search: &LdapSearch,
    present: &str,
    attributes: &[String],
) -> Result<Vec<LdapEntry>, ConnectorError> {
    let filter = search.filter(&format!("({present}=*)"));
    let (found, _) = connection.sample(search, &filter, attributes, SAMPLE_SIZE).await?;
    if found.is_empty() {
        return Err(ConnectorError::InvalidConfig(format!("no readable entry matches {filter}")));
    }
    Ok(found)
}

/// Requires that some entry has the attribute of the setting `key`, if that is set.
fn require_attribute(
    found: &[LdapEntry],
    key: &str,
    attribute: &str,
) -> Result<(), ConnectorError> {
    if attribute.is_empty() || found.iter().any(|entry| entry.value(attribute).is_some()) {
        return Ok(());
    }
    let reason = format!("none of the first entries has the attribute {attribute} ({key})");
    Err(ConnectorError::InvalidConfig(reason))
}

fn address(settings: &LdapSettings) -> String {
    let LdapSettings { host, port, .. } = settings;
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
