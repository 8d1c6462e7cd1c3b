//! LDAP connector: a user search finds the entry of the login name, and a bind with its DN checks
//! the password. Each login uses its own connection.

mod account;
mod account_status;
mod active_directory;
mod ambiguous_names;
mod check;
mod connection;
mod entry;
mod groups;
mod known_groups;
mod messages;
mod results;
mod servers;
mod settings;
mod shared_addresses;
mod tls_errors;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_state::limits;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::Instrument as _;

use self::connection::LdapConnection;
use self::entry::LdapEntry;
pub use self::messages::{MessageDecoder, MessageError};
use self::settings::LdapSettings;
use super::config_object::ConfigObject;
use super::directory::SearchableDirectory;
use super::error::{ConnectorConfigError, ConnectorError};
use super::interface::{CheckRequest, IdentitySource, LoginMethod, PasswordConnector};
use super::restrictions::Restrictions;
use super::{CheckReport, ConnectorIdentity, ConnectorOptions, LoginRequirements};

/// For a whole login or refresh.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);
const CREDENTIAL_BYTES_MAX: usize = 1024;

struct LdapConnector {
    settings: Arc<LdapSettings>,
    /// When a login last started the search for ambiguous names.
    names_compared: Mutex<Option<Instant>>,
    last_full_check: Mutex<Option<check::FullCheck>>,
}

pub(super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let settings = Arc::new(LdapSettings::new(config, options)?);
    let connector = LdapConnector {
        settings,
        names_compared: Mutex::default(),
        last_full_check: Mutex::default(),
    };
    Ok(LoginMethod::Password(Box::new(connector)))
}

#[async_trait]
impl PasswordConnector for LdapConnector {
    fn prompt(&self) -> &str {
        &self.settings.prompt
    }

    async fn check_password(
        &self,
        login: &str,
        password: &str,
        requirements: LoginRequirements,
        restrictions: &Restrictions,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        if !is_valid_credential(login) || !is_valid_credential(password) {
            return Ok(None);
        }

        let settings = Arc::clone(&self.settings);
        let login = login.to_owned();
        let password = password.to_owned();
        let checked = run_with_timeout(async move {
            let (server, mut connection) = servers::connect(&settings).await?;
            let found = authenticate(&mut connection, &settings, &login, &password).await;
            let Ok(Some(person)) = found else {
                connection.close().await;
                return found.map(|_| None);
            };
            connection.bind_for_search(&settings).await?;
            let identity =
                load_identity(connection, &settings, &person, login, "", requirements).await?;
            Ok(Some(ConnectorIdentity { directory_server: Some(server.name), ..identity }))
        });
        let Some(identity) = checked.await? else { return Ok(None) };

        groups::check_count(&identity.groups, restrictions)?;
        self.log_ambiguous_names(restrictions);
        Ok(Some(identity))
    }
}

#[async_trait]
impl IdentitySource for LdapConnector {
    fn has_groups(&self) -> bool {
        self.settings.groups.is_some()
    }

    /// Refreshes the identity with a new user search. There is no password for a bind, so the
    /// entry must show that the account is still usable and has the password of the login.
    async fn refresh(
        &self,
        known: ConnectorIdentity,
        requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let settings = Arc::clone(&self.settings);
        run_with_timeout(async move {
            let Some(login) = known.connector_data.clone() else { return Ok(None) };
            let (server, mut connection) = servers::connect(&settings).await?;
            let Some(person) = find_user(&mut connection, &settings, &login).await? else {
                connection.close().await;
                return Ok(None);
            };
            account::check_usable(&person, settings.clock.now().0)?;
            account::check_same_password(&person, &known)?;

            let mut identity_now =
                load_identity(connection, &settings, &person, login, &known.email, requirements)
                    .await?;
            identity_now.directory_server = Some(server.name);
            // This server of the directory may lag behind the server that handled the login.
            identity_now.password_changed_us =
                identity_now.password_changed_us.max(known.password_changed_us);

            // The login name may belong to another user now.
            if identity_now.user_id != known.user_id {
                return Ok(None);
            }
            Ok(Some(identity_now))
        })
        .await
    }

    async fn check(&self, request: CheckRequest<'_>) -> CheckReport {
        self.report(request.user, request.restrictions).await
    }

    async fn shared_addresses(&self) -> Result<Vec<String>, ConnectorError> {
        shared_addresses::all(&self.settings).await
    }

    fn can_search_users(&self) -> bool {
        true
    }

    fn as_directory(&self) -> Option<&dyn SearchableDirectory> {
        Some(self)
    }
}

/// Runs in its own task, because the ldap3 crate panics on invalid responses.
async fn run_with_timeout<T: Send + 'static>(
    work: impl Future<Output = Result<T, ConnectorError>> + Send + 'static,
) -> Result<T, ConnectorError> {
    match tokio::spawn(tokio::time::timeout(LOGIN_TIMEOUT, work).in_current_span()).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(ConnectorError::Unavailable("timed out")),
        Err(_) => Err(ConnectorError::InvalidResponse("invalid LDAP message")),
    }
}

/// Rejects empty passwords in particular: with them, LDAP servers accept a bind as anonymous.
fn is_valid_credential(text: &str) -> bool {
    !text.is_empty() && text.len() <= CREDENTIAL_BYTES_MAX && !text.contains('\0')
}

/// The entry of the user. None if the login name or the password is wrong.
async fn authenticate(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
    login: &str,
    password: &str,
) -> Result<Option<LdapEntry>, ConnectorError> {
    let Some(person) = find_user(connection, settings, login).await? else {
        // Without the login name, which may be a password in the wrong field.
        tracing::info!("LDAP user rejected: no entry found for the login name in userSearch");
        // An unknown user takes as long as a wrong password, so that response times do not reveal
        // user names.
        let unknown_dn = format!("cn=nobody,{}", settings.users.search.base_dn);
        drop(connection.bind_as_user(&unknown_dn, password).await);
        return Ok(None);
    };

    let result = connection.bind_as_user(&person.dn, password).await?;
    if !results::check_user_bind(&person.dn, &result)? {
        return Ok(None);
    }
    account::check_after_bind(&person, settings.clock.now().0)?;
    Ok(Some(person))
}

/// Searches the entry of the user with this login name.
async fn find_user(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
    login: &str,
) -> Result<Option<LdapEntry>, ConnectorError> {
    let users = &settings.users;
    let mut attributes = users.attributes(settings.groups.as_ref());
    attributes.extend(users.login_attributes.iter().cloned());
    attributes.extend(account::ATTRIBUTES.map(str::to_owned));

    // A second entry means that the name is ambiguous.
    let mut found = connection.search(&users.search, &users.filter(login), &attributes, 2).await?;
    if found.is_empty() {
        found = active_directory::find_by_domain_and_name(connection, settings, login, &attributes)
            .await?;
    }

    match (found.pop(), found.pop()) {
        (Some(_), Some(_)) => {
            Err(ConnectorError::InvalidResponse("several users have this login name"))
        }
        (Some(entry), None) if entry.dn.is_empty() => {
            Err(ConnectorError::InvalidResponse("the entry has no DN"))
        }
        (entry, _) => Ok(entry),
    }
}

async fn load_identity(
    mut connection: LdapConnection,
    settings: &LdapSettings,
    person: &LdapEntry,
    login: String,
    known_address: &str,
    requirements: LoginRequirements,
) -> Result<ConnectorIdentity, ConnectorError> {
    let users = &settings.users;
    let missing = |attribute: &str| {
        let dn = muster_text::escape::escape_line(&person.dn);
        ConnectorError::InvalidConfig(format!("the user's entry has no {attribute}: {dn}"))
    };

    // A name is only shown, so its absence denies nobody.
    let name = |attribute: &str| match attribute {
        "" => String::new(),
        _ => person.value(attribute).unwrap_or(&login).to_owned(),
    };

    let user_id = person.value(&users.id_attribute).ok_or_else(|| missing(&users.id_attribute))?;
    let user_id = user_id.to_owned();
    let username = name(&users.name_attribute);
    let preferred_username = name(&users.preferred_name_attribute);
    let email = users
        .address_keeping(person, known_address)
        .ok_or_else(|| missing(users.address_attribute()))?;
    shared_addresses::require_own(&mut connection, settings, person, &email).await?;
    let groups = match &settings.groups {
        Some(groups) if requirements.groups => {
            groups::search_groups(&mut connection, groups, person).await?
        }
        _ => Vec::new(),
    };
    connection.close().await;

    let attributes = users.login_attributes.iter().chain([&users.email_attribute]);
    let names = attributes.flat_map(|attribute| person.values(attribute));
    Ok(ConnectorIdentity {
        user_id,
        username,
        preferred_username,
        email,
        email_verified: true,
        groups,
        connector_data: Some(login),
        authenticated_at: None,
        password_changed_us: account::password_changed_us(person),
        other_names: names.take(limits::ACCOUNT_NAMES_MAX).cloned().collect(),
        directory_server: None,
        has_groups_overage: false,
    })
}
