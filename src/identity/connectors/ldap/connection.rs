//! A connection to an LDAP server: binds and searches, with timeouts.

use std::time::Duration;

use ldap3::adapters::{Adapter, EntriesOnly, PagedResults};
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, SearchOptions, StdStream,
};

use super::super::error::ConnectorError;
use super::entry::LdapEntry;
use super::settings::{LdapSearch, LdapSettings};
use super::transport::{self, CloseReason};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit of a search, which the LDAP server enforces, in seconds.
const SEARCH_SECONDS_MAX: i32 = 10;
/// Entries per page: LDAP servers limit the size of a result.
const PAGE_SIZE: i32 = 100;

/// Result codes, RFC 4511, section 4.1.9.
const SIZE_LIMIT_EXCEEDED: u32 = 4;
const NO_SUCH_OBJECT: u32 = 32;
const CONSTRAINT_VIOLATION: u32 = 19;
const INVALID_CREDENTIALS: u32 = 49;
const INSUFFICIENT_ACCESS: u32 = 50;
const BUSY: u32 = 51;
const UNAVAILABLE: u32 = 52;
/// Result codes of a user's bind with a wrong password or a locked account: 389 DS returns
/// `unwillingToPerform` (53) for disabled accounts.
const REJECTED_PASSWORD_CODES: [u32; 3] = [INVALID_CREDENTIALS, CONSTRAINT_VIOLATION, 53];
/// `timeLimitExceeded`, `sizeLimitExceeded` and `adminLimitExceeded`.
const LIMIT_EXCEEDED_CODES: [u32; 3] = [3, SIZE_LIMIT_EXCEEDED, 11];

pub(super) struct LdapConnection {
    ldap: Ldap,
    close_reason: CloseReason,
}

impl LdapConnection {
    /// Connects without a bind.
    pub(super) async fn open(settings: &LdapSettings) -> Result<LdapConnection, ConnectorError> {
        let (stream, cut) = transport::open(settings).await?;
        let stream = stream.into_std().map_err(|error| ldap_error(&cut, error.into()))?;
        let options = LdapConnSettings::new().set_std_stream(StdStream::Unix(stream));
        let connected = LdapConnAsync::with_settings(options, "ldapi:///").await;
        let (connection, ldap) = connected.map_err(|error| ldap_error(&cut, error))?;
        tokio::spawn(async move {
            if let Err(error) = connection.drive().await {
                tracing::debug!(%error, "LDAP connection failed");
            }
        });
        Ok(LdapConnection { ldap, close_reason: cut })
    }

    /// Binds with `bindDN` and `bindPW`, for searches.
    pub(super) async fn bind_for_search(
        &mut self,
        settings: &LdapSettings,
    ) -> Result<(), ConnectorError> {
        let result = self.bind(&settings.bind_dn, &settings.bind_password).await?;
        if matches!(result.rc, INVALID_CREDENTIALS | CONSTRAINT_VIOLATION) {
            return Err(ConnectorError::InvalidConfig("bindDN or bindPW is wrong".to_owned()));
        }
        check_result(&result)
    }

    /// Checks a password with a bind. Neither argument may be empty: a bind with an empty password
    /// is anonymous and succeeds (RFC 4513, section 5.1.2).
    pub(super) async fn check_password(
        &mut self,
        dn: &str,
        password: &str,
    ) -> Result<bool, ConnectorError> {
        let result = self.bind(dn, password).await?;
        if REJECTED_PASSWORD_CODES.contains(&result.rc) {
            // The text often has a code for the reason, such as a locked account.
            tracing::info!(
                code = result.rc,
                reason = result.text,
                "LDAP bind of the user rejected"
            );
            return Ok(false);
        }
        check_result(&result).map(|()| true)
    }

    async fn bind(&mut self, dn: &str, password: &str) -> Result<LdapResult, ConnectorError> {
        let result = self.ldap.with_timeout(REQUEST_TIMEOUT).simple_bind(dn, password).await;
        result.map_err(|error| ldap_error(&self.close_reason, error))
    }

    /// Searches entries. Fails if there are more than `max`.
    pub(super) async fn search(
        &mut self,
        place: &LdapSearch,
        filter: &str,
        attributes: &[String],
        max: usize,
    ) -> Result<Vec<LdapEntry>, ConnectorError> {
        let (entries, result) = self.first_entries(place, filter, attributes, max + 1).await?;
        let result = result.ok_or(ConnectorError::InvalidResponse("too many entries found"))?;
        check_result(&result).map(|()| entries)
    }

    /// Searches up to `count` of the matching entries; fewer if the LDAP server has a lower limit.
    /// Also returns whether these are all.
    pub(super) async fn sample(
        &mut self,
        place: &LdapSearch,
        filter: &str,
        attributes: &[String],
        count: usize,
    ) -> Result<(Vec<LdapEntry>, bool), ConnectorError> {
        let (entries, result) = self.first_entries(place, filter, attributes, count).await?;
        match result {
            Some(result) if result.rc != SIZE_LIMIT_EXCEEDED => {
                check_result(&result).map(|()| (entries, true))
            }
            _ => Ok((entries, false)),
        }
    }

    /// Reads up to `count` entries, and the result of the search if there are fewer.
    async fn first_entries(
        &mut self,
        place: &LdapSearch,
        filter: &str,
        attributes: &[String],
        count: usize,
    ) -> Result<(Vec<LdapEntry>, Option<LdapResult>), ConnectorError> {
        let pages: Vec<Box<dyn Adapter<'_, String, Vec<String>>>> =
            vec![Box::new(EntriesOnly::new()), Box::new(PagedResults::new(PAGE_SIZE))];
        let options = SearchOptions::new().timelimit(SEARCH_SECONDS_MAX);
        let cut = &self.close_reason;
        let mut found = self
            .ldap
            .with_timeout(REQUEST_TIMEOUT)
            .with_search_options(options)
            .streaming_search_with(pages, &place.base_dn, place.scope, filter, attributes.to_vec())
            .await
            .map_err(|error| ldap_error(cut, error))?;
        let mut entries = Vec::new();
        while let Some(entry) = found.next().await.map_err(|error| ldap_error(cut, error))? {
            let entry = LdapEntry::new(entry.0);
            entries.push(entry.ok_or(ConnectorError::InvalidResponse("invalid LDAP entry"))?);
            if entries.len() == count {
                return Ok((entries, None));
            }
        }
        let result = found.finish().await;
        if !result.refs.is_empty() {
            tracing::info!("LDAP referrals are not followed");
        }
        Ok((entries, Some(result)))
    }

    /// Sends an unbind request.
    pub(super) async fn close(mut self) {
        if let Err(error) = self.ldap.with_timeout(REQUEST_TIMEOUT).unbind().await {
            tracing::debug!(%error, "LDAP unbind failed");
        }
    }
}

fn check_result(result: &LdapResult) -> Result<(), ConnectorError> {
    if result.rc == 0 {
        return Ok(());
    }
    tracing::warn!(code = result.rc, reason = result.text, "LDAP request failed");
    Err(match result.rc {
        BUSY | UNAVAILABLE => ConnectorError::Unavailable("the LDAP server is busy"),
        NO_SUCH_OBJECT => ConnectorError::InvalidConfig("unknown baseDN".to_owned()),
        INSUFFICIENT_ACCESS => {
            ConnectorError::InvalidConfig("access denied: set a bindDN that may search".to_owned())
        }
        code if LIMIT_EXCEEDED_CODES.contains(&code) => {
            ConnectorError::InvalidResponse("a limit of the LDAP server was exceeded")
        }
        code => {
            ConnectorError::InvalidConfig(format!("the LDAP server returned result code {code}"))
        }
    })
}

/// Converts an error of the ldap3 crate. If the relay closed the connection, its reason is
/// returned.
#[expect(clippy::needless_pass_by_value, reason = "the signature that `map_err` needs")]
fn ldap_error(cut: &CloseReason, error: LdapError) -> ConnectorError {
    if let Some(reason) = cut.get() {
        return reason.clone();
    }
    tracing::warn!(%error, "LDAP request failed");
    if matches!(error, LdapError::FilterParsing) {
        return ConnectorError::InvalidConfig("invalid LDAP filter".to_owned());
    }
    let is_timeout = matches!(error, LdapError::Timeout { .. });
    ConnectorError::Unavailable(if is_timeout { "timed out" } else { "connection failed" })
}
