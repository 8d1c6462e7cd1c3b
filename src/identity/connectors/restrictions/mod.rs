//! Restricts the e-mail addresses and groups that a connector may assert. All connectors share one
//! namespace for them, so without restrictions the operator of one identity provider could log in
//! as an administrator of another.

mod domain;

use muster_log::Absence;
use muster_state::identity::connector_type::ConnectorType;
use regex_lite::Regex;
use serde_json::Value;

use self::domain::{AllowedDomain, domain_of};
use super::ConnectorIdentity;
use super::config_object::ConfigObject;
use super::directory::AccountStatus;
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::job::is_job_address;

/// Setting with the prefix of groups that no other connector may assert.
const GROUP_PREFIX: &str = "groupPrefix";

pub const INHERITED_ROLES: &str = "the e-mail address still has the roles of its previous owner";
/// The one denial that users can repair themselves.
pub const UNVERIFIED: &str = "the identity provider has not verified the e-mail address";

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub(super) struct Restrictions {
    /// Allowed domains of e-mail addresses; empty for any.
    domains: Vec<AllowedDomain>,
    /// Whether the provider controls its addresses, whatever it says about their verification.
    trusts_addresses: bool,
    /// Whether the connector is meant to admit accounts that no restriction names.
    allows_any_account: bool,
    /// Added to the name of each group.
    group_prefix: String,
    /// Whether `groupPrefix` is given. An empty one says that groups are shared on purpose.
    has_group_prefix: bool,
    /// Selects groups by their name at the identity provider.
    groups_filter: Option<Regex>,
    /// If not empty, users without any of these are rejected.
    allowed_groups: Vec<String>,
    /// Whether the groups that are not in `allowed_groups` are dropped.
    drops_other_groups: bool,
    /// What an `oidc` connector has added to the names at the identity provider.
    affixes: GroupAffixes,
}

/// What is added to the names of groups, as with the setting `modifyGroupNames`.
#[derive(Clone, Debug, Default)]
pub struct GroupAffixes {
    pub prefix: String,
    pub suffix: String,
}

impl GroupAffixes {
    /// Reads the setting from `claimModifications`.
    pub(super) fn new(
        modifications: &mut ConfigObject<'_>,
    ) -> Result<GroupAffixes, ConnectorConfigError> {
        let mut names = modifications.object("modifyGroupNames")?;
        Ok(GroupAffixes { prefix: names.string("prefix")?, suffix: names.string("suffix")? })
    }

    pub(super) fn add(&self, group: &str) -> String {
        format!("{}{group}{}", self.prefix, self.suffix)
    }

    pub(super) fn remove<'g>(&self, group: &'g str) -> &'g str {
        let name = group.strip_prefix(&self.prefix).and_then(|it| it.strip_suffix(&self.suffix));
        name.unwrap_or(group)
    }
}

impl Restrictions {
    pub(super) fn new(
        kind: ConnectorType,
        config: &mut ConfigObject<'_>,
    ) -> Result<Restrictions, ConnectorConfigError> {
        let domains = allowed_domains(config)?;
        let allowed_groups = config.strings("allowedGroups")?;
        // Read from a copy, so that the setting stays unknown for types that do not support it.
        let mut modifications = config.clone().object("claimModifications")?;
        if !allowed_groups.is_empty() && !modifications.objects("newGroupFromClaims")?.is_empty() {
            config.warn(
                "unlike in Dex, allowedGroups also applies to the groups of newGroupFromClaims: \
                 list those that users need",
            );
        }

        // As in Dex, a SAML connector drops the other groups only with `filterGroups`.
        let is_filter =
            kind != ConnectorType::Saml || config.boolean("filterGroups")? == Some(true);
        let group_prefix = config.optional_string(GROUP_PREFIX)?;
        Ok(Restrictions {
            domains,
            drops_other_groups: is_filter && !allowed_groups.is_empty(),
            // OpenShift has user names instead, which its users cannot choose.
            trusts_addresses: config.boolean("trustAddresses")? == Some(true)
                || kind == ConnectorType::Openshift,
            allows_any_account: config.boolean("allowAnyAccount")? == Some(true),
            has_group_prefix: group_prefix.is_some(),
            group_prefix: group_prefix.unwrap_or_default(),
            groups_filter: groups_filter(config)?,
            allowed_groups,
            affixes: GroupAffixes::new(&mut modifications)?,
        })
    }

    /// Whether groups are required, even if the application does not request them.
    pub(super) fn needs_groups(&self) -> bool {
        !self.allowed_groups.is_empty()
    }

    pub(super) fn allows_any_email(&self) -> bool {
        self.domains.is_empty()
    }

    pub(super) fn allows_any_account(&self) -> bool {
        self.allows_any_account
    }

    pub(super) fn trusts_addresses(&self) -> bool {
        self.trusts_addresses
    }

    pub(super) fn has_group_prefix(&self) -> bool {
        self.has_group_prefix || !self.affixes.prefix.is_empty() || !self.affixes.suffix.is_empty()
    }

    /// Whether users get the group with this name at the identity provider.
    pub(super) fn keeps_group(&self, group: &str) -> bool {
        self.groups_filter.as_ref().is_none_or(|filter| filter.is_match(group))
            && (!self.drops_other_groups || self.is_allowed(group))
    }

    fn is_allowed(&self, group: &str) -> bool {
        self.allowed_groups.iter().any(|it| it == group)
    }

    /// Checks an identity, filters its groups and adds the prefix.
    pub(super) fn apply(
        &self,
        mut identity: ConnectorIdentity,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        if is_job_address(&identity.email) {
            return Err(ConnectorError::Denied(
                "the domain of the e-mail address is reserved for jobs",
            ));
        }
        identity.email_verified |= self.trusts_addresses;
        // Without an address, a user is nobody to Muster and the clusters.
        if !identity.email_verified && !identity.email.is_empty() {
            return Err(ConnectorError::Denied(UNVERIFIED));
        }
        if !self.allows_email(&identity.email) {
            return Err(ConnectorError::Denied(
                "the e-mail address is in none of the connector's allowedEmailDomains",
            ));
        }
        let Some(groups) = self.granted_groups(std::mem::take(&mut identity.groups)) else {
            return Err(ConnectorError::Denied("the user is in none of the allowedGroups"));
        };
        Ok(ConnectorIdentity { groups, ..identity })
    }

    pub(super) fn groups_after_change(
        &self,
        old: &Restrictions,
        email: &str,
        groups: &[String],
    ) -> Option<Vec<String>> {
        let GroupAffixes { prefix, suffix } = old.all_affixes();
        let at_provider = groups.iter().map(|group| {
            let name = group.strip_prefix(&prefix).and_then(|name| name.strip_suffix(&suffix));
            format!("{}{}{}", self.affixes.prefix, name.unwrap_or(group), self.affixes.suffix)
        });
        if !self.allows_email(email) {
            return None;
        }
        self.granted_groups(at_provider.collect())
    }

    /// Applies the restrictions to what a directory says between logins.
    pub(super) fn apply_to_status(&self, status: AccountStatus) -> AccountStatus {
        match status {
            AccountStatus::Present { email, .. }
                if is_job_address(&email) || !self.allows_email(&email) =>
            {
                AccountStatus::Absent(Absence::NoAllowedDomain)
            }
            AccountStatus::Present { email, groups: Some(groups) } => {
                match self.granted_groups(groups) {
                    None => AccountStatus::Absent(Absence::NoAllowedGroup),
                    groups => AccountStatus::Present { email, groups },
                }
            }
            AccountStatus::Present { .. }
            | AccountStatus::Absent(_)
            | AccountStatus::Unknown(_) => status,
        }
    }

    pub(super) fn shares_domain_with(&self, other: &Restrictions) -> bool {
        self.allows_any_email() || self.domains.iter().any(|it| other.domains.contains(it))
    }

    pub(super) fn allows_email(&self, email: &str) -> bool {
        self.allows_any_email()
            || domain_of(email)
                .is_some_and(|domain| self.domains.iter().any(|it| it.matches(&domain)))
    }

    /// None if these groups do not admit the user.
    fn granted_groups(&self, mut groups: Vec<String>) -> Option<Vec<String>> {
        groups.retain(|group| self.keeps_group(self.affixes.remove(group)));
        let is_admitted = groups.iter().any(|group| self.is_allowed(self.affixes.remove(group)));
        if self.needs_groups() && !is_admitted {
            return None;
        }

        for group in &mut groups {
            group.insert_str(0, &self.group_prefix);
        }
        Some(groups)
    }

    pub(super) fn all_affixes(&self) -> GroupAffixes {
        let GroupAffixes { prefix, suffix } = self.affixes.clone();
        GroupAffixes { prefix: format!("{}{prefix}", self.group_prefix), suffix }
    }

    /// Removes the prefix from the groups of an earlier login.
    pub(super) fn remove_prefix(&self, mut known: ConnectorIdentity) -> ConnectorIdentity {
        for group in &mut known.groups {
            // Groups without the prefix are from before it was configured.
            if let Some(name) = group.strip_prefix(&self.group_prefix) {
                *group = name.to_owned();
            }
        }
        known
    }
}

fn allowed_domains(
    config: &mut ConfigObject<'_>,
) -> Result<Vec<AllowedDomain>, ConnectorConfigError> {
    let domains = config.strings("allowedEmailDomains")?;
    let domains = domains.iter().map(|text| AllowedDomain::parse(text));
    domains.collect::<Option<Vec<_>>>().ok_or_else(|| {
        invalid_setting(
            "allowedEmailDomains must hold domains such as example.com or *.example.com; \
             to admit all, set allowAnyAccount: true instead",
        )
    })
}

/// The setting `groupsFilter`; none if it is absent or empty.
pub(super) fn groups_filter(
    config: &mut ConfigObject<'_>,
) -> Result<Option<Regex>, ConnectorConfigError> {
    let pattern = config.string("groupsFilter")?;
    if pattern.is_empty() {
        return Ok(None);
    }
    let filter = Regex::new(&pattern).map(Some);
    filter.map_err(|_| invalid_setting("groupsFilter must be a regular expression"))
}

/// The `groupPrefix` of a connector's configuration, or empty.
pub fn reserved_group_prefix(config: &Value) -> String {
    let prefix = ConfigObject::new(config).and_then(|mut object| object.string(GROUP_PREFIX));
    prefix.unwrap_or_default()
}

/// Drops groups of other connectors: a group belongs to the connector with the longest matching
/// prefix. `own` is the prefix of the asserting connector, `others` are the remaining ones.
pub fn drop_reserved_groups(groups: &mut Vec<String>, own: &str, others: &[String]) {
    let count_before = groups.len();
    groups.retain(|group| {
        !others.iter().any(|other| other.len() > own.len() && group.starts_with(other.as_str()))
    });
    let dropped = count_before - groups.len();
    if dropped > 0 {
        tracing::warn!(
            dropped,
            "groups ignored: their names begin with another connector's groupPrefix"
        );
    }
}

#[cfg(test)]
mod tests;
