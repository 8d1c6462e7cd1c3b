//! How access follows the directory of a connector: the settings, and the questions to a directory.

use std::time::Duration;

use async_trait::async_trait;
use muster_log::{Absence, DirectoryServer};
use muster_state::LogTime;
use muster_state::directory::findings::is_absent;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::addresses::current_address;
use muster_state::identity::connector_type::ConnectorType;
use muster_state::secret::{Digest, is_same, token_digest};
use muster_text::variable;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::config_object::{ConfigObject, check_required};
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};

const REMOVAL_PERCENT_DEFAULT: u8 = 20;
const TOKEN_CHARS_ADVISED: usize = 32;

pub struct DirectorySettings {
    /// The leader asks the directory periodically.
    pub is_polled: bool,
    /// Nobody has asked for that with `followDirectory`.
    pub is_polled_by_default: bool,
    pub removal_percent_max: u8,
    /// There are several during a rotation.
    scim_tokens: Vec<Digest>,
    /// The name of a SCIM group, and the name that logins give it.
    pub(super) scim_groups: Vec<(String, String)>,
    /// The least time between two connections of the rounds.
    bind_interval: Duration,
    next_bind: Mutex<Instant>,
}

impl DirectorySettings {
    pub(super) fn new(
        kind: ConnectorType,
        config: &mut ConfigObject<'_>,
    ) -> Result<DirectorySettings, ConnectorConfigError> {
        let percent = config.small_number("maxRemovalPercent")?;
        let binds_per_second = config.small_number("maxBindsPerSecond")?.unwrap_or_default();

        let follows = config.boolean("followDirectory")?;
        let scim_tokens = scim_tokens(config)?;
        let is_polled_by_default =
            follows.is_none() && kind == ConnectorType::Ldap && scim_tokens.is_empty();

        let settings = DirectorySettings {
            is_polled: follows.unwrap_or(is_polled_by_default),
            is_polled_by_default,
            removal_percent_max: percent.unwrap_or(REMOVAL_PERCENT_DEFAULT),
            scim_tokens,
            scim_groups: scim_groups(config)?,
            bind_interval: (Duration::from_secs(1).checked_div(binds_per_second.into()))
                .unwrap_or_default(),
            next_bind: Mutex::new(Instant::now()),
        };

        if settings.is_polled && kind != ConnectorType::Ldap {
            return Err(invalid_setting(
                "followDirectory needs the type ldap: use scimToken instead",
            ));
        }
        if settings.is_polled && settings.has_scim() {
            let reason =
                "set followDirectory or scimToken, because each would undo the other's locks";
            return Err(invalid_setting(reason));
        }
        Ok(settings)
    }

    pub fn has_scim(&self) -> bool {
        !self.scim_tokens.is_empty()
    }

    pub fn is_followed(&self) -> bool {
        self.is_polled || self.has_scim()
    }

    pub fn accepts_scim_token(&self, token: &str) -> bool {
        let given = token_digest(token);
        self.scim_tokens.iter().any(|stored| is_same(stored, &given))
    }

    /// Waits until `maxBindsPerSecond` allows another connection.
    pub(super) async fn wait_for_turn(&self) {
        let turn = {
            let mut next_bind = self.next_bind.lock();
            let turn = Instant::now().max(*next_bind);
            *next_bind = turn + self.bind_interval;
            turn
        };
        sleep_until(turn).await;
    }
}

fn scim_groups(
    config: &mut ConfigObject<'_>,
) -> Result<Vec<(String, String)>, ConnectorConfigError> {
    let mut pairs = Vec::new();
    for mut group in config.objects("scimGroups")? {
        let name = group.string("name")?;
        let login_name = group.string("loginName")?;
        check_required("scimGroups.name", &name)?;
        check_required("scimGroups.loginName", &login_name)?;
        group.warn_unknown_keys();
        pairs.push((name, login_name));
    }
    Ok(pairs)
}

fn scim_tokens(config: &mut ConfigObject<'_>) -> Result<Vec<Digest>, ConnectorConfigError> {
    let mut digests = Vec::new();
    for token in config.strings("scimToken")? {
        let token = token.trim();
        if token.is_empty() {
            config.warn("scimToken is empty, so no request can use it");
            continue;
        }
        // Anybody could guess it. The connector reports that as a fault.
        if variable::is_unexpanded(token) {
            continue;
        }
        if token.len() < TOKEN_CHARS_ADVISED {
            config.warn("scimToken is short enough to be guessed: use openssl rand -hex 32");
        }
        digests.push(token_digest(token));
    }
    Ok(digests)
}

/// A user as the last login has identified them.
#[derive(Clone, Debug, Default)]
pub struct KnownAccount {
    pub user_id: String,
    pub email: String,
    /// Login names and aliases. Accounts from earlier releases have none.
    pub other_names: Vec<String>,
    pub groups: Vec<String>,
    /// Where a poll has last seen the entry. Empty if the user is already known to be absent.
    pub dn: String,
}

impl KnownAccount {
    pub fn of(account: &muster_log::Account) -> KnownAccount {
        let own_id = AccountRef::of_row(account).user_id;
        KnownAccount {
            other_names: account.other_names.clone(),
            groups: account.groups.clone(),
            dn: if is_absent(account) { String::new() } else { account.entry_dn.clone() },
            user_id: if account.entry_id.is_empty() { own_id } else { &account.entry_id }
                .to_owned(),
            email: current_address(account).map_or_default(|address| address.email.clone()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupScope {
    /// Whether users exist and are enabled. One search answers that for many of them.
    Users,
    /// Also those of their known groups that a few searches can confirm. A missing group proves nothing.
    KnownGroups,
    /// Also all their groups, which takes at least one search for each user.
    Groups,
}

/// What the directory says about one account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountStatus {
    Absent(Absence),
    Present {
        email: String,
        groups: Option<Vec<String>>,
    },
    /// The entry or the groups of this user cannot be read, which says nothing about other users.
    Unknown(ConnectorError),
}

/// What the entry of an account tells besides its status. The default stands for no entry.
#[derive(Clone, Debug, Default)]
pub struct EntryFacts {
    /// Its ID, if `idAttr` is one that never changes.
    pub stable_id: Option<String>,
    pub dn: String,
    /// When the server has last changed it.
    pub changed: Option<LogTime>,
    /// The search account cannot see whether it is disabled.
    pub hides_state: bool,
}

/// The answers of one server, in the order of the accounts.
#[derive(Clone, Debug)]
pub struct AccountStatuses {
    pub server: DirectoryServer,
    pub accounts: Vec<(AccountStatus, EntryFacts)>,
}

/// A directory that can be asked about users without their credentials.
#[async_trait]
pub(super) trait SearchableDirectory: Send + Sync {
    /// The caller applies the restrictions.
    async fn look_up(
        &self,
        accounts: Vec<KnownAccount>,
        scope: LookupScope,
    ) -> Result<AccountStatuses, ConnectorError>;
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ldap_is_polled_unless_it_opts_out_or_has_scim() {
        for (kind, config, is_polled, is_followed) in [
            (ConnectorType::Ldap, json!({}), true, true),
            (ConnectorType::Ldap, json!({"followDirectory": true}), true, true),
            (ConnectorType::Ldap, json!({"followDirectory": false}), false, false),
            (ConnectorType::Ldap, json!({"scimToken": "t"}), false, true),
            (ConnectorType::Ldap, json!({"scimToken": ""}), true, true),
            (ConnectorType::Oidc, json!({}), false, false),
        ] {
            let settings =
                DirectorySettings::new(kind, &mut ConfigObject::new(&config).unwrap()).unwrap();
            assert_eq!(
                (settings.is_polled, settings.is_followed()),
                (is_polled, is_followed),
                "{config}"
            );
        }
    }
}
