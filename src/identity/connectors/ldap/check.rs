//! Checks the servers, the search account, the searches and the attributes of an LDAP connector.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::super::restrictions::Restrictions;
use super::super::{CheckReport, ConnectorError, ConnectorIdentity, LoginRequirements};
use super::connection::LdapConnection;
use super::entry::LdapEntry;
use super::servers::{Failure, Server};
use super::settings::{
    GroupSearch, LdapSearch, LdapSettings, UserMatcher, presence_condition, requested_attributes,
};
use super::{
    LdapConnector, account, active_directory, ambiguous_names, find_user, groups,
    is_valid_credential, load_identity, run_with_timeout,
};

/// How many users and groups are read. Single entries, such as service accounts, may lack
/// attributes.
const SAMPLE_SIZE: usize = 100;
/// Between two checks of one connector that read many entries. Health probes repeat the check.
const FULL_CHECK_INTERVAL: Duration = Duration::from_hours(24);

const HIDDEN_STATE: &str = "the search account cannot read userAccountControl of this user, so disabling the user would \
     not revoke their access";

/// A successful check of the searches and of unique names.
#[derive(Clone)]
pub(super) struct FullCheck {
    at: Instant,
    warnings: Vec<String>,
}

/// What is checked after the bind.
enum Subject {
    User(String),
    Searches,
    Access,
}

impl LdapConnector {
    pub(super) async fn report(
        &self,
        user: Option<&str>,
        restrictions: &Restrictions,
    ) -> CheckReport {
        let recent = self.last_full_check.lock().clone();
        let recent = recent.filter(|it| it.at.elapsed() < FULL_CHECK_INTERVAL);
        let subject = match (user, &recent) {
            (Some(login), _) => Subject::User(login.to_owned()),
            (None, None) => Subject::Searches,
            (None, Some(_)) => Subject::Access,
        };

        let mut report = self.check_subject(subject, restrictions.clone()).await;
        if report.steps.iter().any(|step| step.error.is_some()) {
            return report;
        }

        if let Some(recent) = recent {
            report.warnings.extend(recent.warnings);
            return report;
        }
        let warnings = ambiguous_names::warnings(&self.settings, restrictions).await;
        report.warnings.extend_from_slice(&warnings);
        if user.is_none() {
            *self.last_full_check.lock() = Some(FullCheck { at: Instant::now(), warnings });
        }
        report
    }

    async fn check_subject(&self, subject: Subject, restrictions: Restrictions) -> CheckReport {
        let settings = Arc::clone(&self.settings);
        let checked = run_with_timeout(async move {
            let mut report = CheckReport::default();
            run_checks(&settings, subject, &restrictions, &mut report).await;
            Ok(report)
        });
        checked.await.unwrap_or_else(|error| {
            let mut report = CheckReport::default();
            report.record::<()>("query the directory", Err(error));
            report
        })
    }
}

async fn run_checks(
    settings: &LdapSettings,
    subject: Subject,
    restrictions: &Restrictions,
    report: &mut CheckReport,
) -> Option<()> {
    let mut connection = check_servers(settings, report).await?;
    let users_dn = &settings.users.search.base_dn;

    match subject {
        Subject::User(login) => {
            let action = format!("find the user {login} in {users_dn}");
            let found = load_user(connection, settings, login, restrictions, report).await;
            report.user = report.record(action, found);
            return Some(());
        }
        Subject::Searches => {
            if check_searches(&mut connection, settings, report).await.is_none() {
                let access =
                    check_access(&mut connection, settings, &mut CheckReport::default()).await;
                report.may_logins_work = access.is_some();
            }
        }
        Subject::Access => check_access(&mut connection, settings, report).await?,
    }

    connection.close().await;
    Some(())
}

async fn check_searches(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
    report: &mut CheckReport,
) -> Option<()> {
    let action = format!("search users in {}", settings.users.search.base_dn);
    report.record(action, check_users(connection, settings).await)?;
    if let Some(groups) = &settings.groups {
        let action = format!("search groups in {}", groups.search.base_dn);
        report.record(action, check_groups(connection, groups).await)?;
    }
    Some(())
}

/// The cheap check of what every login needs: the base entries, and one readable user.
async fn check_access(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
    report: &mut CheckReport,
) -> Option<()> {
    let users_dn = &settings.users.search.base_dn;
    let groups_dn = settings.groups.as_ref().map(|groups| &groups.search.base_dn);
    for dn in [Some(users_dn), groups_dn].into_iter().flatten() {
        let base = LdapSearch::at(dn.clone());
        let found = connection.search(&base, "(objectClass=*)", &["objectClass".into()], 1).await;
        report.record(format!("read {dn}"), found)?;
    }
    report.record(format!("read a user in {users_dn}"), read_any_user(connection, settings).await)
}

async fn read_any_user(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
) -> Result<(), ConnectorError> {
    let users = &settings.users;
    for login in &users.login_attributes {
        let filter = users.search.filter(&presence_condition(login));
        let attributes = std::slice::from_ref(login);
        let (found, _) = connection.sample(&users.search, &filter, attributes, 1).await?;
        if !found.is_empty() {
            return Ok(());
        }
    }
    Err(ConnectorError::InvalidConfig("the search account cannot read any user".to_owned()))
}

/// Tries all servers. The report gets the steps of the first server that works, or else of the
/// first server that responds. The failures of the remaining servers become warnings.
async fn check_servers(
    settings: &LdapSettings,
    report: &mut CheckReport,
) -> Option<LdapConnection> {
    let servers = &settings.servers.list;
    let attempts: Vec<_> = servers.iter().map(|server| server.connect(settings)).collect();
    let mut results: Vec<(&Server, _)> = servers.iter().zip(join_all(attempts).await).collect();

    // Servers that work come first, then servers that respond with an error.
    results.sort_by_key(|(_, result)| result.as_ref().err().map(|it| !it.has_response()));
    let connections = results.iter().filter_map(|(_, result)| result.as_ref().ok());
    report.certificate_expires_at = connections.filter_map(|it| it.certificate_expires_at).min();

    let mut results = results.into_iter();
    let (server, result) = results.next()?;
    for (other, result) in results {
        match result {
            Ok(connection) => connection.close().await,
            Err(failure) => {
                report
                    .warnings
                    .push(format!("the server {other} does not work: {}", failure.error()));
            }
        }
    }

    record_connection(settings, server, result, report)
}

/// Records the connection and the bind as two steps.
fn record_connection(
    settings: &LdapSettings,
    server: &Server,
    result: Result<LdapConnection, Failure>,
    report: &mut CheckReport,
) -> Option<LdapConnection> {
    let (connected, bound) = match result {
        Ok(connection) => (Ok(()), Ok(connection)),
        Err(Failure::Bind(error)) => (Ok(()), Err(error)),
        Err(Failure::Connect(error)) => (Err(error.clone()), Err(error)),
    };
    report.record(format!("connect to {server}"), connected)?;

    let action = match settings.bind_dn.as_str() {
        "" => "bind anonymously".to_owned(),
        dn => format!("bind as {dn}"),
    };
    report.record(action, bound)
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

    let matchers = settings.groups.as_ref().map_or(&[][..], |groups| groups.matchers.as_slice());
    if matchers.iter().any(UserMatcher::uses_token_groups) {
        // Without a filter for users, the sample also has groups.
        let user = found.iter().find(|it| it.value(active_directory::PRIMARY_GROUP).is_some());
        if let Some(user) = user.or(found.first()) {
            active_directory::token_groups(connection, user).await?;
        }
    }

    require_attribute(&found, "idAttr", &users.id_attribute)?;
    let key = if users.email_suffix.is_empty() { "emailAttr" } else { "nameAttr" };
    require_attribute(&found, key, users.address_attribute())?;
    for matcher in matchers.iter().filter(|matcher| !matcher.uses_token_groups()) {
        require_attribute(&found, "userAttr", &matcher.user)?;
    }
    Ok(())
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
    restrictions: &Restrictions,
    report: &mut CheckReport,
) -> Result<ConnectorIdentity, ConnectorError> {
    const UNKNOWN: ConnectorError = ConnectorError::Denied("no entry has this login name");
    if !is_valid_credential(&login) {
        return Err(UNKNOWN);
    }
    let entry = find_user(&mut connection, settings, &login).await?.ok_or(UNKNOWN)?;
    if account::hides_state(&entry) {
        report.warnings.push(HIDDEN_STATE.to_owned());
    }
    account::check_usable(&entry, settings.clock.now().0)?;
    let requirements = LoginRequirements { groups: true, ..LoginRequirements::default() };
    let identity = load_identity(connection, settings, &entry, login, "", requirements).await?;
    groups::check_count(&identity.groups, restrictions).map(|()| identity)
}

/// The first entries that have the attribute `present`. Fails if there are none.
async fn entries_with(
    connection: &mut LdapConnection,
    search: &LdapSearch,
    present: &str,
    attributes: &[String],
) -> Result<Vec<LdapEntry>, ConnectorError> {
    let filter = search.filter(&presence_condition(present));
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
    let reason = format!("none of the sampled entries has the attribute {attribute} ({key})");
    Err(ConnectorError::InvalidConfig(reason))
}
