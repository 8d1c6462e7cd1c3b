//! The state of an account, from the attributes of Active Directory, OpenLDAP's password policy,
//! 389 Directory Server, Kerberos and `shadowAccount`. Attributes that are missing or invalid do not
//! restrict the account. Times are microseconds since the Unix epoch.

use muster_log::Absence;
use muster_state::LogTime;
use time::{Date, Month, UtcOffset};

use super::super::{ConnectorError, ConnectorIdentity};
use super::entry::LdapEntry;

/// Most of them are operational attributes, which servers return only if they are requested.
pub(super) const ATTRIBUTES: [&str; 19] = [
    "objectGUID",
    "userAccountControl",
    "msDS-UserAccountDisabled",
    "msDS-UserPasswordExpired",
    "modifyTimestamp",
    "msDS-User-Account-Control-Computed",
    "accountExpires",
    "lockoutTime",
    "pwdLastSet",
    "pwdAccountLockedTime",
    "pwdStartTime",
    "pwdEndTime",
    "pwdChangedTime",
    "nsAccountLock",
    "accountUnlockTime",
    "pwdUpdateTime",
    "krbPrincipalExpiration",
    "krbLastPwdChange",
    "shadowExpire",
];

/// Flags of `userAccountControl` and `msDS-User-Account-Control-Computed`.
const DISABLED: i64 = 0x2;
const LOCKED_OUT: i64 = 0x10;
const PASSWORD_NEVER_EXPIRES: i64 = 0x1_0000;
const PASSWORD_EXPIRED: i64 = 0x80_0000;

const SECOND: u64 = 1_000_000;
const DAY: u64 = 24 * 60 * 60 * SECOND;
/// From the year 1601, where the times of Windows start, to the Unix epoch.
const WINDOWS_EPOCH: u64 = 11_644_473_600 * SECOND;

const EXPIRED: &str = "the account has expired";

/// For a user with the correct password: servers do not enforce every state at a bind.
pub(super) fn check_after_bind(user: &LdapEntry, now: u64) -> Result<(), ConnectorError> {
    match check_enabled(user, now) {
        Err(ConnectorError::Denied(EXPIRED)) => Err(ConnectorError::AccountExpired),
        other => other,
    }
}

/// Denies accounts that are disabled or expired.
pub(super) fn check_enabled(user: &LdapEntry, now: u64) -> Result<(), ConnectorError> {
    if is_disabled(user, now) {
        return Err(denied(user, "the account is disabled"));
    }
    if is_expired(user, now) {
        return Err(denied(user, EXPIRED));
    }
    Ok(())
}

/// Whether the user has left. A lockout for wrong passwords does not count: anybody can cause one.
pub(super) fn absence(user: &LdapEntry, now: u64) -> Absence {
    // OpenLDAP's administrators disable an account with a lock in the year 0.
    let is_locked_for_good = generalized_time(user, "pwdAccountLockedTime") == Some(0);
    if is_disabled(user, now) || is_locked_for_good {
        return Absence::Disabled;
    }
    if is_expired(user, now) { Absence::Expired } else { Absence::None }
}

/// Every user of Active Directory has `userAccountControl`, so only a permission can hide it. Its
/// Lightweight Directory Services have other attributes instead.
pub(super) fn hides_state(user: &LdapEntry) -> bool {
    let has = |attribute| user.value(attribute).is_some();
    has("objectGUID") && !has("userAccountControl") && !has("msDS-UserPasswordExpired")
}

pub(super) fn changed(user: &LdapEntry) -> Option<LogTime> {
    generalized_time(user, "modifyTimestamp").map(LogTime::from_micros)
}

fn is_true(user: &LdapEntry, attribute: &str) -> bool {
    user.value(attribute).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

fn is_disabled(user: &LdapEntry, now: u64) -> bool {
    number(user, "userAccountControl").is_some_and(|flags| flags & DISABLED != 0)
        || is_true(user, "nsAccountLock")
        || is_true(user, "msDS-UserAccountDisabled")
        || generalized_time(user, "pwdStartTime").is_some_and(|start| now < start)
}

fn is_expired(user: &LdapEntry, now: u64) -> bool {
    let ends = [
        windows_time(user, "accountExpires"),
        generalized_time(user, "pwdEndTime"),
        generalized_time(user, "krbPrincipalExpiration"),
        positive(user, "shadowExpire").map(|days| days.saturating_mul(DAY)),
    ];
    ends.into_iter().flatten().any(|end| end <= now)
}

/// Also denies accounts whose bind would fail. After a successful bind this does not apply: the
/// entry may still have shown a lock that was over.
pub(super) fn check_usable(user: &LdapEntry, now: u64) -> Result<(), ConnectorError> {
    check_enabled(user, now)?;
    let computed = number(user, "msDS-User-Account-Control-Computed");
    // `lockoutTime` stays after the lockout is over, so it counts only without the computed flags.
    if computed.map_or(positive(user, "lockoutTime").is_some(), |flags| flags & LOCKED_OUT != 0)
        || generalized_time(user, "pwdAccountLockedTime").is_some_and(|start| start <= now)
        || generalized_time(user, "accountUnlockTime").is_some_and(|end| now < end)
    {
        return Err(denied(user, "the account is locked"));
    }
    let can_expire = number(user, "userAccountControl").unwrap_or(0) & PASSWORD_NEVER_EXPIRES == 0;
    let is_reset = can_expire && number(user, "pwdLastSet") == Some(0);
    if computed.map_or(is_reset, |flags| flags & PASSWORD_EXPIRED != 0) {
        return Err(denied(user, "the password must be changed"));
    }
    Ok(())
}

/// The last change of the password; 0 if unknown.
pub(super) fn password_changed_us(user: &LdapEntry) -> u64 {
    let times = ["pwdChangedTime", "pwdUpdateTime", "krbLastPwdChange"];
    let times = times.into_iter().filter_map(|name| generalized_time(user, name));
    times.chain(windows_time(user, "pwdLastSet")).max().unwrap_or(0)
}

/// Denies a user whose password was changed since the login that returned `known`.
pub(super) fn check_same_password(
    user: &LdapEntry,
    known: &ConnectorIdentity,
) -> Result<(), ConnectorError> {
    let changed = password_changed_us(user);
    let is_changed = match known.password_changed_us {
        // Less exact: this compares the clocks of two machines, in whole seconds.
        0 => known.authenticated_at.is_some_and(|login| changed / SECOND >= login),
        at_login => changed > at_login || number(user, "pwdLastSet") == Some(0),
    };
    if is_changed { Err(denied(user, "the password was changed after the login")) } else { Ok(()) }
}

fn denied(user: &LdapEntry, reason: &'static str) -> ConnectorError {
    tracing::info!(dn = ?user.dn, "LDAP user rejected: {reason}");
    ConnectorError::Denied(reason)
}

fn number(user: &LdapEntry, attribute: &str) -> Option<i64> {
    user.value(attribute)?.parse().ok()
}

/// A number for which 0 and -1 mean that it is not set.
fn positive(user: &LdapEntry, attribute: &str) -> Option<u64> {
    u64::try_from(number(user, attribute)?).ok().filter(|it| *it > 0)
}

/// Reads a time in units of 100 ns since the year 1601.
fn windows_time(user: &LdapEntry, attribute: &str) -> Option<u64> {
    Some((positive(user, attribute)? / 10).saturating_sub(WINDOWS_EPOCH))
}

/// Reads a time such as `20300131120000Z` (RFC 4517, section 3.3.13), without its fraction. Times
/// before the Unix epoch, such as the time that marks a permanent lock, are 0.
fn generalized_time(user: &LdapEntry, attribute: &str) -> Option<u64> {
    let text = user.value(attribute)?;
    let (local, zone) = text.split_at_checked(text.find(['Z', '+', '-'])?)?;
    let digits = local.split(['.', ',']).next()?;
    let pair = |text: &str, at: usize| text.get(at..at + 2)?.parse::<u8>().ok();
    let month = Month::try_from(pair(digits, 4)?).ok()?;
    let date = Date::from_calendar_date(digits.get(..4)?.parse().ok()?, month, pair(digits, 6)?);
    // Minutes and seconds are optional, and there are leap seconds.
    let minute = pair(digits, 10).unwrap_or(0);
    let second = pair(digits, 12).unwrap_or(0).min(59);
    let local = date.ok()?.with_hms(pair(digits, 8)?, minute, second).ok()?;
    let [hours, minutes] = [1, 3].map(|at| i32::from(pair(zone, at).unwrap_or(0)));
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    let offset = UtcOffset::from_whole_seconds(sign * (hours * 60 + minutes) * 60).ok()?;
    Some(u64::try_from(local.assume_offset(offset).unix_timestamp()).unwrap_or(0) * SECOND)
}

#[cfg(test)]
mod tests {
    use super::super::super::mock::mock_identity;
    use super::*;

    /// The same instant in all formats.
    const NOW: u64 = 1_900_000_000;
    const NOW_GENERALIZED: &str = "20300317174640Z";
    const NOW_WINDOWS: &str = "135444736000000000";
    const COMPUTED: &str = "msDS-User-Account-Control-Computed";

    fn entry(values: &[(&str, &str)]) -> LdapEntry {
        assert!(values.iter().all(|(name, _)| ATTRIBUTES.contains(name)), "{values:?}");
        LdapEntry::with_values(values)
    }

    fn denial(values: &[(&str, &str)], now: u64) -> String {
        let checked = check_usable(&entry(values), now * SECOND);
        checked.err().map_or_default(|error| error.to_string())
    }

    #[test]
    fn restrictions_start_and_end_at_their_time() {
        for (name, value, before, after) in [
            ("accountExpires", NOW_WINDOWS, "", "expired"),
            ("pwdEndTime", NOW_GENERALIZED, "", "expired"),
            ("pwdEndTime", "20300317191640.5+0130", "", "expired"),
            ("krbPrincipalExpiration", "20300317124640-05", "", "expired"),
            ("pwdAccountLockedTime", NOW_GENERALIZED, "", "locked"),
            ("pwdStartTime", NOW_GENERALIZED, "disabled", ""),
            ("accountUnlockTime", NOW_GENERALIZED, "locked", ""),
        ] {
            for (now, expected) in [(NOW - 1, before), (NOW, after)] {
                let found = denial(&[(name, value)], now);
                assert_eq!(found.rsplit(' ').next(), Some(expected), "{name} {value} at {now}");
            }
        }
    }

    #[test]
    fn unusable_accounts_are_denied() {
        for (name, value, reason) in [
            ("userAccountControl", "514", "disabled"),
            ("nsAccountLock", "TRUE", "disabled"),
            ("accountExpires", "1", "expired"),
            ("shadowExpire", "21990", "expired"),
            ("pwdEndTime", "2030031717Z", "expired"),
            ("pwdAccountLockedTime", "000001010000Z", "locked"),
            ("lockoutTime", NOW_WINDOWS, "locked"),
            (COMPUTED, "16", "locked"),
            (COMPUTED, "8388608", "must be changed"),
            ("pwdLastSet", "0", "must be changed"),
        ] {
            assert!(denial(&[(name, value)], NOW).ends_with(reason), "{name} {value}");
        }
    }

    #[test]
    fn only_an_administrator_makes_a_user_absent() {
        for (name, value, expected) in [
            ("pwdAccountLockedTime", "000001010000Z", Absence::Disabled),
            ("accountExpires", "1", Absence::Expired),
            ("pwdAccountLockedTime", NOW_GENERALIZED, Absence::None),
            (COMPUTED, "16", Absence::None),
            ("pwdLastSet", "0", Absence::None),
        ] {
            assert_eq!(absence(&entry(&[(name, value)]), NOW * SECOND), expected, "{name} {value}");
        }
    }

    #[test]
    fn other_values_restrict_nothing() {
        for values in [
            &[("userAccountControl", "512"), ("accountExpires", "0"), ("lockoutTime", "0")][..],
            &[("accountExpires", "9223372036854775807"), ("nsAccountLock", "false")],
            &[("lockoutTime", NOW_WINDOWS), (COMPUTED, "0")],
            &[("userAccountControl", "66048"), ("pwdLastSet", "0")],
            &[("shadowExpire", "-1")],
            &[("shadowExpire", "0")],
            &[("shadowExpire", "21991")],
            &[("shadowExpire", "9223372036854775807"), ("pwdEndTime", "99991231235960Z")],
            &[("accountExpires", "never"), ("pwdEndTime", "2é0Z"), ("pwdStartTime", "Z")],
        ] {
            assert_eq!(denial(values, NOW), "", "{values:?}");
        }
    }

    #[test]
    fn a_password_change_is_found_with_or_without_the_previous_one() {
        let is_same = |user: &LdapEntry, changed: u64, login: u64| {
            let known = ConnectorIdentity {
                password_changed_us: changed * SECOND,
                authenticated_at: Some(login),
                ..mock_identity(&[])
            };
            check_same_password(user, &known).is_ok()
        };
        for value in [
            ("pwdLastSet", NOW_WINDOWS),
            ("pwdChangedTime", NOW_GENERALIZED),
            ("pwdUpdateTime", NOW_GENERALIZED),
            ("krbLastPwdChange", NOW_GENERALIZED),
        ] {
            let user = entry(&[value]);
            assert!(is_same(&user, NOW, NOW - 60), "the directory's clock may be ahead");
            assert!(!is_same(&user, NOW - 1, NOW + 60), "or behind");
            assert!(is_same(&user, NOW + 1, NOW + 1), "a copy of the directory may lag");
            assert!(is_same(&user, 0, NOW + 1) && !is_same(&user, 0, NOW), "{value:?}");
        }
        assert!(is_same(&entry(&[]), 0, NOW));
        assert!(!is_same(&entry(&[("pwdLastSet", "0")]), NOW, NOW));
    }
}
