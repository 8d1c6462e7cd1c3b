//! What only Active Directory has: security identifiers (SIDs), and names such as `EXAMPLE\ann`.

use ldap3::ldap_escape;

use super::super::error::ConnectorError;
use super::connection::LdapConnection;
use super::entry::LdapEntry;
use super::settings::{LdapSearch, LdapSettings, UserSearch};

pub(super) const SID: &str = "objectSid";
pub(super) const PRIMARY_GROUP: &str = "primaryGroupID";
/// The SIDs of all security groups of a user, including the primary and nested ones. Servers
/// compute it only if a single entry is read.
pub(super) const TOKEN_GROUPS: &str = "tokenGroups";
const ACCOUNT_NAME: &str = "sAMAccountName";
const PRINCIPAL_NAME: &str = "userPrincipalName";

/// Users with the same account name: a global catalog has one for each domain of the forest.
const NAMESAKES_MAX: usize = 100;

/// The SID of the user's primary group, escaped for a filter. Neither `member` nor `memberOf` has
/// this membership. The SID is the user's, with another last number.
pub(super) fn primary_group(user: &LdapEntry) -> Option<String> {
    let group: u32 = user.value(PRIMARY_GROUP)?.parse().ok()?;
    let mut sid = sid_bytes(user.value(SID)?)?;
    *sid.last_chunk_mut::<4>()? = group.to_le_bytes();
    Some(escape_bytes(&sid))
}

pub(super) fn escaped_sid(entry: &LdapEntry) -> Option<String> {
    Some(escape_bytes(&sid_bytes(entry.value(SID)?)?))
}

/// The SIDs in the user's `tokenGroups`, escaped for a filter.
pub(super) async fn token_groups(
    connection: &mut LdapConnection,
    user: &LdapEntry,
) -> Result<Vec<String>, ConnectorError> {
    let mut sids = Vec::new();
    if let Some(mut entry) = connection.read(&user.dn, TOKEN_GROUPS).await? {
        connection.read_all_values(&mut entry, TOKEN_GROUPS).await?;
        let found = entry.values(TOKEN_GROUPS).iter().filter_map(|sid| sid_bytes(sid));
        sids.extend(found.map(|sid| escape_bytes(&sid)));
    }
    // Every user has a primary group.
    if sids.is_empty() {
        let reason = "cannot read the user's tokenGroups, which only Active Directory has: add \
                      bindDN to the Windows Authorization Access Group";
        return Err(ConnectorError::InvalidConfig(reason.to_owned()));
    }
    Ok(sids)
}

/// A SID starts with the byte 1, unless its entry has converted it to hexadecimal digits.
fn sid_bytes(value: &str) -> Option<Vec<u8>> {
    if value.starts_with('\u{1}') { Some(value.into()) } else { hex::decode(value).ok() }
}

pub(super) fn escape_bytes(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\{byte:02x}")).collect::<Vec<_>>().concat()
}

/// The users that `login` names as `DOMAIN\name` or by the implicit principal name `name@DOMAIN`,
/// with the short or DNS name of their own domain.
pub(super) async fn find_by_domain_and_name(
    connection: &mut LdapConnection,
    settings: &LdapSettings,
    login: &str,
    attributes: &[String],
) -> Result<Vec<LdapEntry>, ConnectorError> {
    let users = &settings.users;
    let Some((domain, name)) = domain_and_name(users, login) else { return Ok(Vec::new()) };
    let Some(domain_dn) = domain_dn(connection, domain).await? else { return Ok(Vec::new()) };

    let filter = users.search.filter(&format!("({ACCOUNT_NAME}={})", ldap_escape(name)));
    let mut found = connection.search(&users.search, &filter, attributes, NAMESAKES_MAX).await?;
    found.retain(|user| is_in_domain(&user.dn, &domain_dn));
    Ok(found)
}

/// Splits `login` into the domain and the account name, if the login attributes allow its form.
fn domain_and_name<'a>(users: &UserSearch, login: &'a str) -> Option<(&'a str, &'a str)> {
    let allows = |name| users.login_attributes.iter().any(|it| it.eq_ignore_ascii_case(name));
    if !allows(ACCOUNT_NAME) {
        return None;
    }

    let (domain, name) = match login.split_once('\\') {
        Some(parts) => parts,
        None if allows(PRINCIPAL_NAME) => {
            let (name, domain) = login.split_once('@')?;
            (domain, name)
        }
        None => return None,
    };
    if domain.is_empty() || name.is_empty() {
        return None;
    }
    Some((domain, name))
}

/// The DN of a domain of the forest.
async fn domain_dn(
    connection: &mut LdapConnection,
    domain: &str,
) -> Result<Option<String>, ConnectorError> {
    const CONFIGURATION: &str = "configurationNamingContext";
    let root = connection.read("", CONFIGURATION).await?;
    let Some(configuration) = root.as_ref().and_then(|root| root.value(CONFIGURATION)) else {
        return Ok(None);
    };
    let partitions = LdapSearch::below(format!("CN=Partitions,{configuration}"));
    let domain = ldap_escape(domain);
    let filter = format!("(&(nETBIOSName=*)(|(nETBIOSName={domain})(dnsRoot={domain})))");
    let found = connection.search(&partitions, &filter, &["nCName".to_owned()], 2).await?;
    let [partition] = found.as_slice() else { return Ok(None) };
    Ok(partition.value("nCName").map(str::to_owned))
}

/// False for the entries of a child domain, whose DNs also end with `domain_dn`.
fn is_in_domain(dn: &str, domain_dn: &str) -> bool {
    let dn = dn.to_lowercase();
    let domain_dn = domain_dn.to_lowercase();
    let domain_parts = dn.rsplit(',').take_while(|part| part.starts_with("dc="));
    domain_parts.eq(domain_dn.rsplit(','))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_in_one_domain() {
        let (parent, child) = ("DC=example,DC=com", "DC=eu,DC=example,DC=com");
        assert!(is_in_domain("CN=Lee\\, Ann,OU=a,dc=Example,DC=com", parent));
        assert!(is_in_domain("CN=ann,DC=eu,DC=example,DC=com", child));
        assert!(!is_in_domain("CN=ann,DC=eu,DC=example,DC=com", parent));
        assert!(!is_in_domain("CN=ann,DC=example,DC=com", child));
    }

    #[test]
    fn the_primary_group_has_the_domain_of_the_user() {
        let of = |sid: &str, group: &str| {
            let values = [("objectsid", sid), ("primarygroupid", group)];
            primary_group(&LdapEntry::with_values(&values))
        };
        assert_eq!(of("01ff50040000", "513").unwrap(), r"\01\ff\01\02\00\00");
        assert_eq!(of("\u{1}aP\u{4}\0\0", "513").unwrap(), r"\01\61\01\02\00\00");
        assert_eq!(
            [of("01", "513"), of("none", "513"), of("01ff50040000", "-1")],
            [None, None, None]
        );
    }
}
