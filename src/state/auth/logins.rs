//! The OIDC logins to this server that are in progress. They are replicated, so each step can reach
//! another replica:
//!
//! 1. `StartLogin` stores the login before the browser goes to the provider.
//! 2. `FinishLogin` stores the provider's response.
//! 3. `IssueUserToken` exchanges the finished login for a token, and deletes the login.

use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use muster_log::{
    DeleteExpiredLogins, GroupsClaim, LoginRecord, Rejection, RejectionKind, StartLogin,
};

use super::principal::Principal;
use super::unfinished_logins::UnfinishedLogins;
use crate::access::AccessRule;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::secret::{self, Digest};
use crate::time::LogTime;
use crate::{State, limits, owner, rejection};

/// Pending logins by the digest of their OIDC `state` parameter.
#[derive(Clone, Debug, Default)]
pub struct OidcLogins {
    pub(crate) by_digest: OrdMap<Digest, OidcLogin>,
    by_expiry: OrdSet<(LogTime, Digest)>,
    pub(crate) unfinished: UnfinishedLogins,
}

#[derive(Clone, Debug, PartialEq)]
pub struct OidcLogin {
    /// Digest of the nonce that the ID token must contain.
    pub nonce: Digest,
    /// Encrypted with the group's data key; empty if the issuer does not support PKCE.
    pub pkce_verifier_sealed: bytes::Bytes,
    /// The last instant at which the login is valid.
    pub expires: LogTime,
    /// The network address of the client. It is empty if unknown.
    pub address: Arc<str>,
    pub progress: LoginProgress,
}

#[derive(Clone, Debug, PartialEq)]
pub enum LoginProgress {
    /// Waiting for the provider's callback.
    Started,
    /// The provider has authenticated the user.
    SignedIn {
        /// `user:<email>`.
        subject: String,
        /// The groups at the provider; none if the stored ones stay.
        groups: Option<GroupsClaim>,
    },
    /// The provider rejected the login, its response was invalid, or the user's tokens were
    /// revoked.
    Failed,
}

impl OidcLogins {
    /// The pending login with this digest. Fails if the login is unknown or expired.
    pub fn find(&self, digest: &Digest, now: LogTime) -> Result<&OidcLogin, Rejection> {
        self.by_digest
            .get(digest)
            .filter(|login| now <= login.expires)
            .ok_or_else(|| rejection::new(RejectionKind::LoginUnknown))
    }

    /// Number of logins, including expired ones that are not deleted yet.
    pub fn len(&self) -> usize {
        self.by_digest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_digest.is_empty()
    }

    /// Whether `DeleteExpiredLogins` would delete anything at `now`.
    pub fn has_expired(&self, now: LogTime) -> bool {
        self.by_expiry.get_min().is_some_and(|(expires, _)| *expires < now)
    }

    /// The number of unfinished logins from this network address that have not expired.
    pub fn unfinished(&self, address: &str, now: LogTime) -> usize {
        self.unfinished.count(address, now)
    }

    fn insert(&mut self, digest: Digest, login: OidcLogin) {
        self.by_expiry.insert((login.expires, digest));
        if login.progress == LoginProgress::Started {
            self.unfinished.add(&login.address, login.expires, digest);
        }
        self.by_digest.insert(digest, login);
    }

    /// Finds room for one more login, and deletes the expired logins if the table is full. If it is
    /// still full then, returns the unfinished login that the caller must remove.
    fn find_room(&mut self, now: LogTime, can_replace: bool) -> Result<Option<Digest>, Rejection> {
        if self.len() >= limits::LOGINS_MAX {
            self.delete_expired(now);
        }
        if self.len() < limits::LOGINS_MAX {
            return Ok(None);
        }

        if can_replace && let Some(unfinished) = self.unfinished.replaceable() {
            return Ok(Some(unfinished));
        }
        Err(rejection::too_many("logins", limits::LOGINS_MAX))
    }

    fn delete_expired(&mut self, now: LogTime) {
        while let Some((expires, digest)) = self.by_expiry.get_min().copied()
            && expires < now
        {
            self.remove(&digest);
        }
    }

    pub(crate) fn remove(&mut self, digest: &Digest) {
        if let Some(login) = self.by_digest.remove(digest) {
            self.by_expiry.remove(&(login.expires, *digest));
            self.unfinished.remove(&login.address, login.expires, *digest);
        }
    }

    /// The users of the finished logins whose token is not issued yet.
    pub(crate) fn finished_subjects(&self) -> impl Iterator<Item = &str> {
        self.by_digest.values().filter_map(|login| match &login.progress {
            LoginProgress::SignedIn { subject, .. } => Some(subject.as_str()),
            LoginProgress::Started | LoginProgress::Failed => None,
        })
    }

    /// Fails the finished logins of a user whose token is not issued yet. Reads at most
    /// [`limits::LOGINS_MAX`] logins.
    pub(crate) fn fail_finished(&mut self, user: &str) {
        let finished = self.by_digest.iter().filter(|(_, login)| {
            matches!(&login.progress, LoginProgress::SignedIn { subject, .. } if subject == user)
        });
        let finished: Vec<Digest> = finished.map(|(digest, _)| *digest).collect();
        for digest in &finished {
            if let Some(login) = self.by_digest.get_mut(digest) {
                login.progress = LoginProgress::Failed;
            }
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = LoginRecord> {
        self.by_digest.iter().map(|(digest, login)| {
            let (subject, groups) = match &login.progress {
                LoginProgress::SignedIn { subject, groups } => (subject.clone(), groups.clone()),
                LoginProgress::Started | LoginProgress::Failed => (String::new(), None),
            };
            LoginRecord {
                digest: digest.to_vec().into(),
                nonce: String::new(),
                nonce_digest: login.nonce.to_vec().into(),
                pkce_verifier_sealed: login.pkce_verifier_sealed.clone(),
                expires_us: login.expires.as_micros(),
                finished: login.progress != LoginProgress::Started,
                subject,
                groups,
                address: login.address.as_ref().to_owned(),
            }
        })
    }

    pub(crate) fn load(&mut self, digest: Digest, record: LoginRecord) -> Result<(), Rejection> {
        let nonce = read_nonce(&record.nonce, &record.nonce_digest)?;
        let progress = match (record.finished, record.subject) {
            (false, _) => LoginProgress::Started,
            (true, subject) if subject.is_empty() => LoginProgress::Failed,
            (true, subject) => LoginProgress::SignedIn { subject, groups: record.groups },
        };
        let login = OidcLogin {
            nonce,
            pkce_verifier_sealed: record.pkce_verifier_sealed,
            expires: LogTime::from_micros(record.expires_us),
            address: Arc::from(record.address.as_str()),
            progress,
        };
        self.insert(digest, login);
        Ok(())
    }
}

/// The digest of a nonce. Older releases stored the nonce in plaintext.
fn read_nonce(plaintext: &str, digest: &[u8]) -> Result<Digest, Rejection> {
    if digest.is_empty() && !plaintext.is_empty() {
        return Ok(secret::nonce_digest(plaintext));
    }
    secret::read("nonce_digest", digest)
}

impl ReplicatedCommand for DeleteExpiredLogins {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("logins that are over".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.auth.logins.delete_expired(state.time);
        Ok(())
    }
}

/// Starts a login. This needs no authentication, so the number of logins is limited.
impl ReplicatedCommand for StartLogin {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        // A successful login issues a token, which is audited.
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        // From feature level 2, a new login replaces an unfinished one if the table is full. Below
        // that level, the new login is rejected, and no addresses are stored.
        let can_replace = state.has(Feature::ReplacedLogins);
        let now = state.time;
        let logins = &mut state.auth.logins;

        let digest = secret::read("login_digest", &self.login_digest)?;
        let nonce = read_nonce(&self.nonce, &self.nonce_digest)?;
        if self.pkce_verifier_sealed.len() > limits::ENCRYPTED_BYTES_MAX {
            return Err(rejection::with_subject(
                RejectionKind::FieldTooLong,
                "pkce_verifier_sealed",
            ));
        }

        let login_to_replace = logins.find_room(now, can_replace)?;
        if logins.by_digest.contains_key(&digest) {
            return Err(rejection::new(RejectionKind::TokenTaken));
        }

        if let Some(replaced) = login_to_replace {
            logins.remove(&replaced);
        }
        let address = if can_replace { self.address.as_str() } else { "" };
        let login = OidcLogin {
            nonce,
            pkce_verifier_sealed: self.pkce_verifier_sealed.clone(),
            expires: now + Duration::from_secs(self.ttl_seconds).min(limits::LOGIN_TIME_MAX),
            address: Arc::from(address),
            progress: LoginProgress::Started,
        };
        logins.insert(digest, login);
        Ok(())
    }
}
