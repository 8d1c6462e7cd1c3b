//! A configured connector of any type, with its restrictions and timeouts.

use std::fmt;
use std::sync::Arc;

use muster_state::directory::scim::GroupNames;
use muster_state::identity::connector_type::ConnectorType;
use serde_json::Value;

use super::config_object::ConfigObject;
use super::directory::{AccountStatuses, DirectorySettings, KnownAccount, LookupScope};
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::faults::{self, MissingRestriction};
use super::ignored_restrictions::PASSWORD_TYPES;
use super::interface::{
    AssertionConnector, CheckRequest, IdentitySource, LoginMethod, PasswordConnector,
    RedirectConnector,
};
use super::job::JobConnector;
use super::restrictions::{GroupAffixes, Restrictions};
use super::{
    BrowserRequest, CheckReport, ConnectorCallback, ConnectorIdentity, ConnectorLoginRequest,
    ConnectorOptions, LoginRequirements, VerifiedAssertion, constructor, ignored_restrictions,
    limits, with_timeout,
};

/// For the rest of a login after the authentication, and for the difference between the clocks.
const MAX_AGE_TOLERANCE_SECONDS: u64 = 10 * 60;

/// A connector with a valid configuration. Cheap to clone. Caches the provider's metadata, so reuse
/// it.
#[derive(Clone)]
pub struct Connector(Arc<Inner>);

struct Inner {
    method: LoginMethod,
    second_factor: SecondFactor,
    restrictions: Restrictions,
    directory: DirectorySettings,
    warnings: Vec<String>,
    faults: Vec<String>,
    misspelled_keys: Vec<String>,
    unknown_keys: Vec<String>,
    /// Whether it has real users, whose addresses and groups another connector could also assert.
    shares_namespace: bool,
    id_source: String,
}

/// What a login must prove beyond the password.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SecondFactor {
    Unchecked,
    /// Muster asks for a one-time code.
    Totp,
    /// The identity provider must confirm a second factor.
    AtProvider,
}

impl SecondFactor {
    /// Must run before the connector takes its own settings from `config`.
    fn read(
        kind: ConnectorType,
        config: &mut ConfigObject<'_>,
    ) -> Result<SecondFactor, ConnectorConfigError> {
        if PASSWORD_TYPES.contains(&kind) && config.boolean("requireTOTP")? == Some(true) {
            return Ok(SecondFactor::Totp);
        }

        let is_set = |key| config.clone().strings(key).is_ok_and(|values| !values.is_empty());
        let is_confirmed = (kind == ConnectorType::Oidc
            && (is_set("requireAMR") || is_set("requireACR")))
            || (kind == ConnectorType::Saml && is_set("requireAuthnContext"));
        Ok(if is_confirmed { SecondFactor::AtProvider } else { SecondFactor::Unchecked })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl Connector {
    /// Validates `config` and creates the connector. Makes no network requests.
    pub fn new(
        kind: &str,
        config: &Value,
        options: &ConnectorOptions,
    ) -> Result<Connector, ConnectorConfigError> {
        let id_source = super::id_source(kind, config);
        let kind = ConnectorType::parse(kind)
            .ok_or_else(|| ConnectorConfigError::UnknownType(kind.to_owned()))?;
        let mut faults = ignored_restrictions::without_value(kind, config);
        faults.extend(faults::unexpanded_variables(config));
        let mut config = ConfigObject::new(config)?;

        // The settings for people mean nothing for jobs, and so count as unknown there.
        let mut empty = ConfigObject::new(&Value::Null)?;
        let for_people = if kind == ConnectorType::Job { &mut empty } else { &mut config };
        let restrictions = Restrictions::new(kind, for_people)?;
        let directory = DirectorySettings::new(kind, for_people)?;
        let second_factor = SecondFactor::read(kind, for_people)?;
        let method = constructor(kind)(&mut config, options)?;

        config.warn_unknown_keys();
        faults.extend(ignored_restrictions::find(kind, &config.unknown_keys()));
        faults.extend(method.source().fault().map(str::to_owned));
        faults.extend(open_to_everybody(&method, &restrictions));

        let connector = Connector(Arc::new(Inner {
            id_source,
            method,
            second_factor,
            restrictions,
            directory,
            warnings: config.warnings(),
            misspelled_keys: config.misspelled_keys(),
            unknown_keys: config.unknown_keys().into_iter().map(|it| it.path + &it.name).collect(),
            faults,
            shares_namespace: !matches!(
                kind,
                ConnectorType::Job | ConnectorType::MockCallback | ConnectorType::MockPassword
            ),
        }));
        if connector.0.restrictions.needs_groups() && !connector.source().has_groups() {
            let reason = "allowedGroups would deny every user, because the connector reads no \
                          groups: enable them as the guide for its type describes, or remove it";
            return Err(invalid_setting(reason));
        }
        Ok(connector)
    }

    /// Each with the keys that lead to it, such as `userSearch.filtr`.
    pub fn unknown_keys(&self) -> &[String] {
        &self.0.unknown_keys
    }

    pub fn warnings(&self) -> &[String] {
        &self.0.warnings
    }

    /// Its own faults. [`super::ConnectorSet`] adds those that it has beside other connectors.
    pub fn faults(&self) -> &[String] {
        &self.0.faults
    }

    /// Unlike a fault, such a key admits nobody else, so a stored connector keeps working.
    pub fn misspelled_keys(&self) -> &[String] {
        &self.0.misspelled_keys
    }

    pub(super) fn shares_namespace(&self) -> bool {
        self.0.shares_namespace
    }

    /// Whether it says which addresses it admits.
    pub(super) fn names_domains(&self) -> bool {
        !self.0.restrictions.allows_any_email() || self.0.restrictions.allows_any_account()
    }

    pub(super) fn lacks_group_prefix(&self) -> bool {
        self.source().has_groups() && !self.0.restrictions.has_group_prefix()
    }

    /// Changes if the connector may give people new IDs.
    pub fn id_source(&self) -> &str {
        &self.0.id_source
    }

    /// Whether it admits addresses that its provider calls unverified.
    pub fn trusts_addresses(&self) -> bool {
        self.0.restrictions.trusts_addresses()
    }

    /// The addresses that several users have at the provider, so that none of them can sign in.
    pub async fn shared_addresses(&self) -> Result<Vec<String>, ConnectorError> {
        self.source().shared_addresses().await
    }

    /// The redirect URI that is used, where `callback` is this server's. None for password
    /// connectors.
    pub fn effective_redirect_uri<'a>(&'a self, callback: &'a str) -> Option<&'a str> {
        match &self.0.method {
            LoginMethod::Password(_) | LoginMethod::Token(_) => None,
            LoginMethod::Redirect(connector) => Some(connector.effective_redirect_uri(callback)),
            LoginMethod::Assertion(it) => Some(it.required_redirect_uri().unwrap_or(callback)),
        }
    }

    /// The configured redirect URI, if it must be this server's.
    pub fn required_redirect_uri(&self) -> Option<&str> {
        match &self.0.method {
            LoginMethod::Password(_) | LoginMethod::Token(_) => None,
            LoginMethod::Redirect(connector) => connector.required_redirect_uri(),
            LoginMethod::Assertion(connector) => connector.required_redirect_uri(),
        }
    }

    /// Label of the user name field. None for redirect connectors.
    pub fn password_prompt(&self) -> Option<&str> {
        Some(self.password().ok()?.prompt())
    }

    /// Whether a login needs a one-time code after the password.
    pub fn requires_totp(&self) -> bool {
        self.0.second_factor == SecondFactor::Totp
    }

    pub fn requires_second_factor(&self) -> bool {
        self.0.second_factor != SecondFactor::Unchecked
    }

    /// Whether `allowedEmailDomains` admits this address.
    pub fn allows_email(&self, email: &str) -> bool {
        self.0.restrictions.allows_email(email)
    }

    /// Whether it admits any address, or a domain that `other` names too.
    pub fn shares_domain_with(&self, other: &Connector) -> bool {
        self.0.restrictions.shares_domain_with(&other.0.restrictions)
    }

    /// Whether both can give their users a group of the same name. A prefix belongs to its connector.
    pub fn shares_groups_with(&self, other: &Connector) -> bool {
        let have_groups = self.source().has_groups() && other.source().has_groups();
        have_groups && self.group_names().prefix == other.group_names().prefix
    }

    /// Tries the requests of a login that need no user's credentials, and searches the login name
    /// `user`. `callback` is this server's redirect URI, if it has an issuer.
    pub async fn check(&self, callback: Option<&str>, user: Option<&str>) -> CheckReport {
        let restrictions = &self.0.restrictions;
        let mut report = self.source().check(CheckRequest { callback, user, restrictions }).await;
        if let Some(found) = report.user.take() {
            report.user = report.record("apply the restrictions", self.restrict(found));
        }
        report
    }

    /// Whether [`Connector::check`] can search a user.
    pub fn can_search_users(&self) -> bool {
        self.source().can_search_users()
    }

    /// Checks user name and password. None if one of them is wrong.
    pub async fn check_password(
        &self,
        login: &str,
        password: &str,
        mut requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let restrictions = &self.0.restrictions;
        requirements.groups |= restrictions.needs_groups();
        let found = self.password()?.check_password(login, password, requirements, restrictions);
        found.await?.map(|identity| self.restrict(identity)).transpose()
    }

    /// The request that takes the browser to the identity provider. An assertion comes back with
    /// `relay_state`.
    pub async fn login_request(
        &self,
        mut request: ConnectorLoginRequest,
        relay_state: &str,
    ) -> Result<BrowserRequest, ConnectorError> {
        request.requirements.groups |= self.0.restrictions.needs_groups();
        if let Ok(connector) = self.assertion() {
            return with_timeout(connector.login_request(request, relay_state)).await;
        }
        with_timeout(self.redirect()?.login_url(request)).await.map(BrowserRequest::Redirect)
    }

    /// Whether the identity provider posts assertions to the callback.
    pub fn uses_assertions(&self) -> bool {
        self.assertion().is_ok()
    }

    /// Verifies the posted `response` to the login `state`. The caller must reject a second use,
    /// and apply [`Connector::restrict`].
    pub async fn verify_assertion(
        &self,
        callback: &str,
        state: &str,
        response: &str,
    ) -> Result<VerifiedAssertion, ConnectorError> {
        let mut verified =
            with_timeout(self.assertion()?.verify(callback, state, response)).await?;
        // The limit of stored groups counts those that the user gets.
        verified.identity.groups.retain(|group| self.0.restrictions.keeps_group(group));
        Ok(VerifiedAssertion { identity: limits::fit(verified.identity)?, ..verified })
    }

    /// Applies the restrictions and limits to an identity as the identity provider has sent it.
    pub fn restrict(
        &self,
        identity: ConnectorIdentity,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        limits::fit(self.0.restrictions.apply(identity)?)
    }

    /// The groups that a user would get from this version of a connector, who has got `groups` from the `old`
    /// one. None if its restrictions deny the user.
    pub fn groups_after_change(
        &self,
        old: &Connector,
        email: &str,
        groups: &[String],
    ) -> Option<Vec<String>> {
        self.0.restrictions.groups_after_change(&old.0.restrictions, email, groups)
    }

    /// Whether the identity provider has ignored the `max_age` of a login. Only assertions are
    /// rejected for that: with `oidc`, the application gets the provider's `auth_time` and decides.
    pub fn is_stale(&self, identity: &ConnectorIdentity, max_age: u64, now: u64) -> bool {
        let age = identity.authenticated_at.map_or(0, |time| now.saturating_sub(time));
        self.uses_assertions() && age > max_age.saturating_add(MAX_AGE_TOLERANCE_SECONDS)
    }

    /// Where a login leads that has started at the portal of this connector's identity provider.
    pub async fn portal_application(&self, response: &str) -> Option<String> {
        let connector = self.assertion().ok()?;
        with_timeout(async { Ok(connector.portal_application(response).await) }).await.ok()?
    }

    /// This server's SAML metadata.
    pub fn metadata(&self, callback: &str) -> Option<String> {
        Some(self.assertion().ok()?.metadata(callback))
    }

    /// Handles the callback and returns the identity of the user.
    pub async fn handle_callback(
        &self,
        response: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        self.restrict(self.identify(response).await?)
    }

    /// As [`Connector::handle_callback`], but the caller must apply [`Connector::restrict`].
    pub async fn identify(
        &self,
        mut response: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        response.requirements.groups |= self.0.restrictions.needs_groups();
        with_timeout(self.redirect()?.handle_callback(response)).await
    }

    /// Refreshes the identity. None if the identity provider no longer knows the user, and
    /// [`ConnectorError::Denied`] if the user may no longer log in.
    pub async fn refresh(
        &self,
        known: ConnectorIdentity,
        mut requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let restrictions = &self.0.restrictions;
        requirements.groups |= restrictions.needs_groups();
        let known = restrictions.remove_prefix(known);
        let found = with_timeout(self.source().refresh(known, requirements)).await?;
        found.map(|identity| self.restrict(identity)).transpose()
    }

    /// None if people sign in through it.
    pub fn for_jobs(&self) -> Option<&JobConnector> {
        match &self.0.method {
            LoginMethod::Token(connector) => Some(connector),
            LoginMethod::Password(_) | LoginMethod::Redirect(_) | LoginMethod::Assertion(_) => None,
        }
    }

    pub fn directory(&self) -> &DirectorySettings {
        &self.0.directory
    }

    /// Whether [`Connector::look_up`] works.
    pub fn can_look_up(&self) -> bool {
        self.source().as_directory().is_some()
    }

    /// What a login of each account would find now. Unlike a refresh, it ignores the password.
    pub async fn look_up(
        &self,
        mut accounts: Vec<KnownAccount>,
        scope: LookupScope,
    ) -> Result<AccountStatuses, ConnectorError> {
        let affixes = self.0.restrictions.all_affixes();
        for group in accounts.iter_mut().flat_map(|account| &mut account.groups) {
            *group = affixes.remove(group).to_owned();
        }
        let directory = self.source().as_directory().ok_or_else(|| unsupported("LDAP"))?;
        self.directory().wait_for_turn().await;
        let mut statuses = directory.look_up(accounts, scope).await?;
        for (status, _) in &mut statuses.accounts {
            *status = self.0.restrictions.apply_to_status(status.clone());
        }
        Ok(statuses)
    }

    /// Whether users need one of the `allowedGroups`.
    pub fn admits_by_group(&self) -> bool {
        self.0.restrictions.needs_groups()
    }

    /// How logins name the groups that SCIM sends.
    pub fn group_names(&self) -> GroupNames {
        let GroupAffixes { prefix, suffix } = self.0.restrictions.all_affixes();
        GroupNames { prefix, suffix, login_names: self.directory().scim_groups.clone() }
    }

    fn source(&self) -> &dyn IdentitySource {
        self.0.method.source()
    }

    fn password(&self) -> Result<&dyn PasswordConnector, ConnectorError> {
        match &self.0.method {
            LoginMethod::Password(connector) => Ok(&**connector),
            LoginMethod::Redirect(_) | LoginMethod::Assertion(_) | LoginMethod::Token(_) => {
                Err(unsupported("password"))
            }
        }
    }

    fn redirect(&self) -> Result<&dyn RedirectConnector, ConnectorError> {
        match &self.0.method {
            LoginMethod::Redirect(connector) => Ok(&**connector),
            LoginMethod::Password(_) | LoginMethod::Assertion(_) | LoginMethod::Token(_) => {
                Err(unsupported("redirect"))
            }
        }
    }

    fn assertion(&self) -> Result<&dyn AssertionConnector, ConnectorError> {
        match &self.0.method {
            LoginMethod::Assertion(connector) => Ok(&**connector),
            LoginMethod::Password(_) | LoginMethod::Redirect(_) | LoginMethod::Token(_) => {
                Err(unsupported("SAML"))
            }
        }
    }
}

fn open_to_everybody(method: &LoginMethod, restrictions: &Restrictions) -> Option<String> {
    let LoginMethod::Redirect(connector) = method else { return None };
    let has_other = !restrictions.allows_any_email() || restrictions.needs_groups();
    let (who, setting) = match connector.missing_restriction()? {
        _ if restrictions.allows_any_account() => return None,
        MissingRestriction::Any(_) if has_other => return None,
        MissingRestriction::Any(setting) => ("every account of this public service", setting),
        MissingRestriction::Only(setting) => ("accounts outside your organization", setting),
    };
    Some(format!("{who} could sign in: set {setting}, or allowAnyAccount: true to admit them"))
}

fn unsupported(method: &str) -> ConnectorError {
    ConnectorError::InvalidConfig(format!("the connector does not support {method} logins"))
}
