//! How access follows the directory of a connector: the settings, and the questions to a directory.

use async_trait::async_trait;
use muster_log::Absence;
use muster_state::identity::connector_type::ConnectorType;
use muster_state::secret::{Digest, is_same, token_digest};

use super::config_object::ConfigObject;
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};

const REMOVAL_PERCENT_DEFAULT: u8 = 20;
const TOKEN_CHARS_ADVISED: usize = 32;

pub struct DirectorySettings {
    /// The leader asks the directory periodically.
    pub is_polled: bool,
    pub removal_percent_max: u8,
    /// There are several during a rotation.
    scim_tokens: Vec<Digest>,
}

impl DirectorySettings {
    pub(super) fn new(
        kind: ConnectorType,
        config: &mut ConfigObject<'_>,
    ) -> Result<DirectorySettings, ConnectorConfigError> {
        let percent = config.percent("maxRemovalPercent")?;
        let settings = DirectorySettings {
            is_polled: config.boolean("followDirectory")?.unwrap_or_default(),
            removal_percent_max: percent.unwrap_or(REMOVAL_PERCENT_DEFAULT),
            scim_tokens: scim_tokens(config)?,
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
}

fn scim_tokens(config: &mut ConfigObject<'_>) -> Result<Vec<Digest>, ConnectorConfigError> {
    let mut digests = Vec::new();
    for token in config.strings("scimToken")? {
        let token = token.trim();
        if token.is_empty() {
            config.warn("scimToken is empty, so no request can use it");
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
#[derive(Clone, Debug)]
pub struct KnownAccount {
    pub user_id: String,
    pub email: String,
    /// Login names and aliases. Accounts from earlier releases have none.
    pub other_names: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Whether users exist and are enabled. One search answers that for many of them.
    Users,
    /// Also their groups, which takes at least one search for each user.
    Groups,
}

/// What the directory says about one account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    Absent(Absence),
    Present {
        email: String,
        groups: Option<Vec<String>>,
    },
    /// The groups of this user cannot be read, but other users' groups may still be readable.
    Unknown(ConnectorError),
}

/// A directory that can be asked about users without their credentials.
#[async_trait]
pub(super) trait SearchableDirectory: Send + Sync {
    /// One standing for each account, in their order. The caller applies the restrictions.
    async fn look_up(
        &self,
        accounts: Vec<KnownAccount>,
        question: Question,
    ) -> Result<Vec<Standing>, ConnectorError>;
}
