//! Configuration of an LDAP connector, with Dex's keys.

use std::sync::Arc;

use ldap3::{Scope, ldap_escape, parse_filter};
use muster_base::net::client_tls::{ClientTlsOptions, TrustedRoots};
use muster_base::runtime::clock::Clock;
use muster_text::case;
use rustls::ClientConfig;

use super::super::config_object::ConfigObject;
use super::super::error::{ConnectorConfigError, invalid_setting};
use super::super::{ConnectorOptions, DEFAULT_PROMPT};
use super::active_directory::{PRIMARY_GROUP, SID, TOKEN_GROUPS};
use super::entry::LdapEntry;
use super::servers::Servers;

pub(super) struct LdapSettings {
    pub(super) servers: Servers,
    pub(super) encryption: Encryption,
    /// False with `insecureSkipVerify`.
    pub(super) verifies_certificate: bool,
    /// Empty for anonymous searches.
    pub(super) bind_dn: String,
    pub(super) bind_password: String,
    pub(super) prompt: String,
    pub(super) users: UserSearch,
    pub(super) groups: Option<GroupSearch>,
    pub(super) clock: Arc<dyn Clock>,
}

pub(super) enum Encryption {
    Disabled,
    StartTls(Arc<ClientConfig>),
    Tls(Arc<ClientConfig>),
}

#[derive(Clone)]
pub(super) struct LdapSearch {
    pub(super) base_dn: String,
    pub(super) scope: Scope,
    /// Additional filter, in parentheses; or empty.
    filter: String,
}

/// The user search and the attributes of users.
pub(super) struct UserSearch {
    pub(super) search: LdapSearch,
    /// Attributes that may contain the login name.
    pub(super) login_attributes: Vec<String>,
    pub(super) id_attribute: String,
    pub(super) name_attribute: String,
    pub(super) preferred_name_attribute: String,
    pub(super) email_attribute: String,
    /// If set, the e-mail address is the user name with this domain.
    pub(super) email_suffix: String,
}

pub(super) struct GroupSearch {
    pub(super) search: LdapSearch,
    pub(super) matchers: Vec<UserMatcher>,
    pub(super) name_attribute: String,
}

/// A user is a member of a group if the user's attribute `user` equals the group's attribute
/// `group`.
pub(super) struct UserMatcher {
    pub(super) user: String,
    pub(super) group: String,
    /// Attribute for members of groups that are groups; empty if nested groups are not searched.
    pub(super) nested_group: String,
}

impl LdapSettings {
    pub(super) fn new(
        config: &mut ConfigObject<'_>,
        options: &ConnectorOptions,
    ) -> Result<LdapSettings, ConnectorConfigError> {
        let hosts = config.strings("host")?;
        let plain = config.boolean("insecureNoSSL")?.unwrap_or_default();
        let start_tls = config.boolean("startTLS")?.unwrap_or_default();
        let skip_verify = config.boolean("insecureSkipVerify")?.unwrap_or_default();
        let tls = Arc::new(tls_config(config, options, skip_verify)?);
        let (encryption, default_port) = match (plain, start_tls) {
            (true, _) => (Encryption::Disabled, 389),
            (false, true) => (Encryption::StartTls(tls), 389),
            (false, false) => (Encryption::Tls(tls), 636),
        };
        if plain {
            config.warn("insecureNoSSL sends passwords in plain text: remove it, or set startTLS");
        }

        let settings = LdapSettings {
            servers: Servers::new(&hosts, default_port)?,
            encryption,
            verifies_certificate: !skip_verify,
            bind_dn: config.string("bindDN")?,
            bind_password: config.string("bindPW")?,
            prompt: config.string_or("usernamePrompt", DEFAULT_PROMPT)?,
            users: UserSearch::new(config.object("userSearch")?)?,
            groups: GroupSearch::new(config.object("groupSearch")?)?,
            clock: Arc::clone(&options.clock),
        };

        let mut kerberos = config.object("kerberos")?;
        if kerberos.boolean("enabled")?.unwrap_or_default() {
            return Err(invalid_setting("kerberos is not supported"));
        }
        if settings.bind_password.is_empty() != settings.bind_dn.is_empty() {
            return Err(invalid_setting("set both bindDN and bindPW, or neither"));
        }
        Ok(settings)
    }
}

impl UserSearch {
    fn new(mut config: ConfigObject<'_>) -> Result<UserSearch, ConnectorConfigError> {
        let login_attributes = config.strings("username")?;
        let search = LdapSearch::new(&mut config, "userSearch")?;
        if search.base_dn.is_empty()
            || login_attributes.is_empty()
            || login_attributes.iter().any(String::is_empty)
        {
            return Err(invalid_setting("userSearch.baseDN and userSearch.username are required"));
        }

        let email_suffix = config.string("emailSuffix")?;
        let default_email = if email_suffix.is_empty() { "mail" } else { "" };
        let users = UserSearch {
            search,
            login_attributes,
            id_attribute: config.string_or("idAttr", "uid")?,
            name_attribute: config.string("nameAttr")?,
            preferred_name_attribute: config.string("preferredUsernameAttr")?,
            email_attribute: config.string_or("emailAttr", default_email)?,
            email_suffix,
        };
        config.warn_unknown_keys();

        if !users.email_suffix.is_empty() && !users.is_address_from_unique_attribute() {
            config.warn(
                "userSearch.emailSuffix is added to nameAttr, so users with the same name are one \
                 principal: set nameAttr to the login name, or use emailAttr instead",
            );
        }
        for attribute in &users.login_attributes {
            check_attribute_name("userSearch.username", attribute)?;
        }
        Ok(users)
    }

    /// Whether the e-mail address is made from the ID or from a login name.
    fn is_address_from_unique_attribute(&self) -> bool {
        let source = self.address_attribute();
        let is_source = |attribute: &String| attribute.eq_ignore_ascii_case(source);
        is_source(&self.id_attribute) || self.login_attributes.iter().any(is_source)
    }

    /// The attribute from which the e-mail address is made.
    pub(super) fn address_attribute(&self) -> &String {
        if self.email_suffix.is_empty() {
            &self.email_attribute
        } else if self.name_attribute.is_empty() {
            &self.id_attribute
        } else {
            &self.name_attribute
        }
    }

    /// The first e-mail address of a user; none if the entry lacks its attribute.
    pub(super) fn address(&self, user: &LdapEntry) -> Option<String> {
        self.addresses(user).next()
    }

    /// LDAP promises no order of values, so a user keeps the `known` address while the entry has it.
    pub(super) fn address_keeping(&self, user: &LdapEntry, known: &str) -> Option<String> {
        self.addresses(user).find(|it| case::is_same(it, known)).or_else(|| self.address(user))
    }

    pub(super) fn addresses(&self, user: &LdapEntry) -> impl Iterator<Item = String> {
        let values = user.values(self.address_attribute()).iter().filter(|value| !value.is_empty());
        values.map(|value| match self.email_suffix.as_str() {
            "" => value.clone(),
            suffix => format!("{value}@{suffix}"),
        })
    }

    /// Filter for the user with this login name.
    pub(super) fn filter(&self, login: &str) -> String {
        let values = [ldap_escape(login)];
        let conditions: String =
            self.login_attributes.iter().map(|it| equality_conditions(it, &values)).collect();
        self.search.filter(&conditions)
    }

    pub(super) fn attributes(&self, groups: Option<&GroupSearch>) -> Vec<String> {
        let user_attributes = [
            &self.id_attribute,
            &self.name_attribute,
            &self.preferred_name_attribute,
            &self.email_attribute,
        ];
        let matchers = groups.into_iter().flat_map(|groups| &groups.matchers);
        let matcher_attributes = matchers.filter(|it| !it.uses_token_groups()).map(|it| &it.user);
        let primary_group_attributes = if groups.is_some() {
            vec![SID.to_owned(), PRIMARY_GROUP.to_owned()]
        } else {
            Vec::new()
        };
        requested_attributes(
            user_attributes.into_iter().chain(matcher_attributes).chain(&primary_group_attributes),
        )
    }
}

impl GroupSearch {
    fn new(mut config: ConfigObject<'_>) -> Result<Option<GroupSearch>, ConnectorConfigError> {
        let search = LdapSearch::new(&mut config, "groupSearch")?;
        let matchers = UserMatcher::read_all(&mut config)?;
        let name = config.string("nameAttr")?;
        config.warn_unknown_keys();
        if search.base_dn.is_empty() {
            return Ok(None);
        }

        if name.is_empty() || matchers.iter().any(|it| it.user.is_empty() || it.group.is_empty()) {
            let reason =
                "groupSearch requires nameAttr, and userAttr and groupAttr for each matcher";
            return Err(invalid_setting(reason));
        }
        for matcher in &matchers {
            check_attribute_name("groupSearch.userMatchers.groupAttr", &matcher.group)?;
            if !matcher.nested_group.is_empty() {
                check_attribute_name(
                    "groupSearch.userMatchers.recursionGroupAttr",
                    &matcher.nested_group,
                )?;
            }
        }
        Ok(Some(GroupSearch { search, matchers, name_attribute: name }))
    }
}

impl UserMatcher {
    fn new(config: &mut ConfigObject<'_>) -> Result<UserMatcher, ConnectorConfigError> {
        Ok(UserMatcher {
            user: config.string("userAttr")?,
            group: config.string("groupAttr")?,
            nested_group: config.string("recursionGroupAttr")?,
        })
    }

    fn read_all(config: &mut ConfigObject<'_>) -> Result<Vec<UserMatcher>, ConnectorConfigError> {
        let mut matchers = Vec::new();
        for mut matcher in config.objects("userMatchers")? {
            matchers.push(UserMatcher::new(&mut matcher)?);
            matcher.warn_unknown_keys();
        }

        // A single matcher may also be set without a list.
        let single_matcher = UserMatcher::new(config)?;
        if matchers.is_empty() {
            matchers.push(single_matcher);
        }
        Ok(matchers)
    }

    pub(super) fn uses_token_groups(&self) -> bool {
        self.user.eq_ignore_ascii_case(TOKEN_GROUPS)
    }
}

impl LdapSearch {
    fn new(config: &mut ConfigObject<'_>, name: &str) -> Result<LdapSearch, ConnectorConfigError> {
        let mut filter = config.string("filter")?;
        if !filter.is_empty() && !filter.starts_with('(') {
            filter = format!("({filter})");
        }
        if !filter.is_empty() && parse_filter(&filter).is_err() {
            return Err(invalid_setting(format!("{name}.filter must be an LDAP filter")));
        }

        let scope = match config.string("scope")?.as_str() {
            "" | "sub" => Scope::Subtree,
            "one" => Scope::OneLevel,
            _ => return Err(invalid_setting(format!("{name}.scope must be sub or one"))),
        };

        let base = config.string("baseDN")?;
        if !base.is_empty() && !base.split(',').all(|part| part.contains('=')) {
            config.warn(format!(
                "{name}.baseDN must be a distinguished name such as ou=people,dc=example"
            ));
        }
        Ok(LdapSearch { base_dn: base, scope, filter })
    }

    /// Searches only this entry.
    pub(super) fn at(base_dn: String) -> LdapSearch {
        LdapSearch { base_dn, scope: Scope::Base, filter: String::new() }
    }

    /// Searches the children of this entry.
    pub(super) fn below(base_dn: String) -> LdapSearch {
        LdapSearch { base_dn, scope: Scope::OneLevel, filter: String::new() }
    }

    /// Combines the additional filter with one of the conditions in `either`.
    pub(super) fn filter(&self, either: &str) -> String {
        format!("(&{}(|{either}))", self.filter)
    }
}

/// One condition for each value. The values must be escaped.
pub(super) fn equality_conditions(attribute: &str, values: &[impl AsRef<str>]) -> String {
    let conditions = values.iter().map(|value| format!("({attribute}={})", value.as_ref()));
    conditions.collect::<Vec<_>>().concat()
}

/// Attributes to request, without duplicates. Never empty, which would request all attributes.
pub(super) fn requested_attributes<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut names: Vec<String> =
        names.filter(|name| !name.is_empty()).map(|name| name.to_ascii_lowercase()).collect();
    names.push("objectclass".to_owned());
    names.sort();
    names.dedup();
    names
}

/// The condition that an entry has an attribute, which may be given with a matching rule.
pub(super) fn presence_condition(attribute: &str) -> String {
    let name = attribute.split(':').next().unwrap_or_default();
    // Every entry has a DN and a class.
    format!("({}=*)", if name.eq_ignore_ascii_case("DN") { "objectClass" } else { name })
}

/// A `rootCA` replaces all other CA certificates.
fn tls_config(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
    skip_verify: bool,
) -> Result<ClientConfig, ConnectorConfigError> {
    let path = config.pem("rootCA")?;
    let data = config.pem("rootCAData")?;
    let roots = if data.is_empty() { path } else { data };
    let roots =
        if roots.is_empty() { Ok(options.roots.clone()) } else { TrustedRoots::from_pem(&roots) };
    let certificate = config.pem("clientCert")?;
    let key = config.pem("clientKey")?;

    let trust = ClientTlsOptions {
        roots: roots.map_err(|reason| invalid_setting(format!("rootCA: {reason}")))?,
        skip_verify,
        client_certificate: if certificate.is_empty() { None } else { Some((certificate, key)) },
    };
    trust
        .client_config()
        .map_err(|reason| invalid_setting(format!("clientCert or clientKey: {reason}")))
}

/// Rejects names that could change the filters that they are used in.
fn check_attribute_name(key: &str, name: &str) -> Result<(), ConnectorConfigError> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || "-.;:".contains(c);
    if name.chars().all(is_name) {
        return Ok(());
    }
    Err(invalid_setting(format!("{key} must be an attribute name")))
}
