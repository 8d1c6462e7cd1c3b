//! A connection to an LDAP server: binds and searches, with timeouts.

use std::net::IpAddr;
use std::time::Duration;

use ldap3::adapters::{Adapter, EntriesOnly, PagedResults};
use ldap3::controls::RawControl;
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, SearchOptions, StdStream,
};

use super::super::error::ConnectorError;
use super::entry::LdapEntry;
use super::results::{
    self, BindKind, NO_SUCH_OBJECT, PASSWORD_POLICY_CONTROL, SIZE_LIMIT_EXCEEDED,
};
use super::servers::Server;
use super::settings::{LdapSearch, LdapSettings, presence_condition};
use super::transport::{self, CloseReason, Transport};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// For the bind of the search account, which shows whether a server works.
const SEARCH_BIND_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit of a search, which the LDAP server enforces, in seconds.
const SEARCH_SECONDS_MAX: i32 = 10;
/// Entries per page: LDAP servers limit the size of a result.
const PAGE_SIZE: i32 = 100;

const TOO_MANY_ENTRIES: ConnectorError = ConnectorError::InvalidResponse("too many entries found");
/// An entry that a search has just found is no longer at its DN.
pub(super) const ENTRY_GONE: ConnectorError =
    ConnectorError::InvalidResponse("an entry was moved or deleted while it was read: try again");

pub(super) struct LdapConnection {
    ldap: Ldap,
    close_reason: CloseReason,
    search_bind: BindKind,
    /// In seconds since the Unix epoch. None unless the server's certificate is verified.
    pub(super) certificate_expires_at: Option<u64>,
}

impl LdapConnection {
    /// Connects without a bind.
    pub(super) async fn open(
        settings: &LdapSettings,
        server: &Server,
        address: IpAddr,
    ) -> Result<LdapConnection, ConnectorError> {
        let Transport { socket, close_reason, certificate_expires_at } =
            transport::open(&settings.encryption, server, address).await?;
        let socket = socket.into_std().map_err(|error| ldap_error(&close_reason, error.into()))?;
        let options = LdapConnSettings::new().set_std_stream(StdStream::Unix(socket));
        let connected = LdapConnAsync::with_settings(options, "ldapi:///").await;
        let (connection, ldap) = connected.map_err(|error| ldap_error(&close_reason, error))?;

        tokio::spawn(async move {
            if let Err(error) = connection.drive().await {
                tracing::debug!(%error, "LDAP connection failed");
            }
        });

        Ok(LdapConnection {
            ldap,
            close_reason,
            search_bind: if settings.bind_dn.is_empty() {
                BindKind::Anonymous
            } else {
                BindKind::Account
            },
            certificate_expires_at: if settings.verifies_certificate {
                certificate_expires_at
            } else {
                None
            },
        })
    }

    /// Binds with `bindDN` and `bindPW`, for searches.
    pub(super) async fn bind_for_search(
        &mut self,
        settings: &LdapSettings,
    ) -> Result<(), ConnectorError> {
        let result = self.bind(&settings.bind_dn, &settings.bind_password, SEARCH_BIND_TIMEOUT);
        results::check_search_bind(&result.await?, self.search_bind)
    }

    /// Binds as a user. Neither argument may be empty: a bind with an empty password is anonymous
    /// and succeeds (RFC 4513, section 5.1.2).
    pub(super) async fn bind_as_user(
        &mut self,
        dn: &str,
        password: &str,
    ) -> Result<LdapResult, ConnectorError> {
        self.bind(dn, password, REQUEST_TIMEOUT).await
    }

    async fn bind(
        &mut self,
        dn: &str,
        password: &str,
        timeout: Duration,
    ) -> Result<LdapResult, ConnectorError> {
        let policy = RawControl { ctype: PASSWORD_POLICY_CONTROL.into(), crit: false, val: None };
        let ldap = self.ldap.with_timeout(timeout).with_controls(policy);
        let result = ldap.simple_bind(dn, password).await;
        result.map_err(|error| ldap_error(&self.close_reason, error))
    }

    /// Reads one attribute of an entry that is known to exist. Fails with [`ENTRY_GONE`] otherwise.
    pub(super) async fn read(
        &mut self,
        dn: &str,
        attribute: &str,
    ) -> Result<Option<LdapEntry>, ConnectorError> {
        self.read_matching(dn, "(objectClass=*)", attribute).await
    }

    /// Whether an entry has an attribute that the search account may read.
    pub(super) async fn has_attribute(
        &mut self,
        dn: &str,
        attribute: &str,
    ) -> Result<bool, ConnectorError> {
        let filter = presence_condition(attribute);
        Ok(self.read_matching(dn, &filter, "objectClass").await?.is_some())
    }

    /// Reads one attribute of an entry, if the entry matches the filter.
    async fn read_matching(
        &mut self,
        dn: &str,
        filter: &str,
        attribute: &str,
    ) -> Result<Option<LdapEntry>, ConnectorError> {
        let place = LdapSearch::at(dn.to_owned());
        let attributes = [attribute.to_owned()];
        let (mut entries, result) = self.first_entries(&place, filter, &attributes, 2).await?;
        let result = result.ok_or(TOO_MANY_ENTRIES)?;

        // The DN is not from the settings, so the usual advice about `baseDN` would mislead.
        if result.rc == NO_SUCH_OBJECT {
            return Err(ENTRY_GONE);
        }
        results::check(&result, self.search_bind)?;
        Ok(entries.pop())
    }

    /// Adds the values of an attribute that the server has left out of `entry`. The limit on the
    /// bytes of a connection also limits them.
    pub(super) async fn read_all_values(
        &mut self,
        entry: &mut LdapEntry,
        attribute: &str,
    ) -> Result<(), ConnectorError> {
        while let Some(start) = entry.next_range(attribute) {
            let next = self.read(&entry.dn, &format!("{attribute};range={start}-*")).await?;
            let next = next.filter(|next| next.next_range(attribute).is_none_or(|it| it > start));
            let next = next.ok_or(ConnectorError::InvalidResponse("invalid range of values"))?;
            entry.append_range(attribute, &next);
        }
        Ok(())
    }

    /// Searches entries. Fails if there are more than `max`.
    pub(super) async fn search(
        &mut self,
        place: &LdapSearch,
        filter: &str,
        attributes: &[String],
        max: usize,
    ) -> Result<Vec<LdapEntry>, ConnectorError> {
        let found = self.search_up_to(place, filter, attributes, max).await?;
        found.ok_or(TOO_MANY_ENTRIES)
    }

    /// Searches entries. None if there are more than `max`.
    pub(super) async fn search_up_to(
        &mut self,
        place: &LdapSearch,
        filter: &str,
        attributes: &[String],
        max: usize,
    ) -> Result<Option<Vec<LdapEntry>>, ConnectorError> {
        let (entries, result) = self.first_entries(place, filter, attributes, max + 1).await?;
        let Some(result) = result else { return Ok(None) };
        results::check(&result, self.search_bind)?;
        Ok(Some(entries))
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
                results::check(&result, self.search_bind).map(|()| (entries, true))
            }
            _ => Ok((entries, false)),
        }
    }

    /// Up to two of the matching entries, without their attributes. The server ends the search there,
    /// so this is cheap enough to repeat.
    pub(super) async fn first_two(
        &mut self,
        place: &LdapSearch,
        filter: &str,
    ) -> Result<Vec<LdapEntry>, ConnectorError> {
        let options = SearchOptions::new().timelimit(SEARCH_SECONDS_MAX).sizelimit(2);
        let ldap = self.ldap.with_timeout(REQUEST_TIMEOUT).with_search_options(options);
        let found = ldap.search(&place.base_dn, place.scope, filter, ["1.1"]).await;
        let ldap3::SearchResult(entries, result) =
            found.map_err(|error| ldap_error(&self.close_reason, error))?;

        if result.rc != SIZE_LIMIT_EXCEEDED {
            results::check(&result, self.search_bind)?;
        }
        Ok(entries.into_iter().filter_map(|entry| LdapEntry::new(entry.0)).collect())
    }

    /// Reads up to `count` entries, and the result of the search if there are fewer. References to
    /// other servers are ignored: Active Directory has some below the root of every domain.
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
        let close_reason = &self.close_reason;
        let mut found = self
            .ldap
            .with_timeout(REQUEST_TIMEOUT)
            .with_search_options(options)
            .streaming_search_with(pages, &place.base_dn, place.scope, filter, attributes.to_vec())
            .await
            .map_err(|error| ldap_error(close_reason, error))?;

        let mut entries = Vec::new();
        while let Some(entry) =
            found.next().await.map_err(|error| ldap_error(close_reason, error))?
        {
            let entry = LdapEntry::new(entry.0);
            entries.push(entry.ok_or(ConnectorError::InvalidResponse("invalid LDAP entry"))?);
            if entries.len() == count {
                return Ok((entries, None));
            }
        }
        Ok((entries, Some(found.finish().await)))
    }

    /// Sends an unbind request.
    pub(super) async fn close(mut self) {
        if let Err(error) = self.ldap.with_timeout(REQUEST_TIMEOUT).unbind().await {
            tracing::debug!(%error, "LDAP unbind failed");
        }
    }
}

/// Converts an error of the ldap3 crate. If the relay closed the connection, its reason is
/// returned.
#[expect(clippy::needless_pass_by_value, reason = "the signature that `map_err` needs")]
fn ldap_error(close_reason: &CloseReason, error: LdapError) -> ConnectorError {
    if let Some(reason) = close_reason.get() {
        return reason.clone();
    }
    if matches!(error, LdapError::Timeout { .. }) {
        return ConnectorError::Unavailable("timed out");
    }
    tracing::warn!(%error, "LDAP request failed");
    if matches!(error, LdapError::FilterParsing) {
        return ConnectorError::InvalidConfig("invalid LDAP filter".to_owned());
    }
    ConnectorError::Unavailable("connection failed")
}
