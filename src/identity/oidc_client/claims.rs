//! Derives the user from verified claims.

use std::collections::BTreeSet;

use muster_pachyderm::auth_v2::OidcConfig;
use serde_json::{Map, Value};

use super::error::OidcError;

#[derive(Clone, PartialEq, Eq)]
pub struct OidcUser {
    /// The e-mail address, unchanged: it identifies the user.
    pub email: String,
    /// Empty without a groups claim. Providers omit an empty list, and users can remove the scope
    /// from their request, so a missing claim must not keep the groups of an earlier login.
    pub groups: Vec<String>,
    /// The provider omitted the groups, because there are too many.
    pub has_groups_overage: bool,
    /// When the ID token expires, in seconds since the Unix epoch.
    pub expires_at: u64,
    /// When the ID token was issued; 0 if it does not say.
    pub issued_at: u64,
    /// When the provider gave the claims, in microseconds; 0 if the token does not say.
    pub claimed_us: u64,
    /// The claim `sub`.
    pub subject: String,
    /// The claim `sid`; empty if there is none.
    pub session_id: String,
}

impl std::fmt::Debug for OidcUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OidcUser")
    }
}

pub(crate) type Claims = Map<String, Value>;

/// Converts claims to the standard's types: some providers send booleans and times as strings.
pub(super) fn normalized(mut claims: Claims) -> Claims {
    if let Some(verified) = claims.get_mut("email_verified")
        && let Some(is_verified) =
            verified.as_str().and_then(|text| text.to_ascii_lowercase().parse().ok())
    {
        *verified = Value::Bool(is_verified);
    }
    for name in ["exp", "iat", "nbf", "auth_time"] {
        if let Some(time) = claims.get_mut(name) {
            *time = seconds(time).map_or(Value::Null, Value::from);
        }
    }
    claims
}

/// Reads a number or a string, and ignores fractions.
fn seconds(value: &Value) -> Option<u64> {
    let parse_integer = |text: &str| text.split('.').next()?.parse().ok();
    match value {
        Value::Number(number) => number.as_u64().or_else(|| parse_integer(&number.to_string())),
        Value::String(text) => parse_integer(text),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

/// A string claim that is not empty.
pub(super) fn string_claim<'c>(claims: &'c Claims, name: &str) -> Option<&'c str> {
    claims.get(name)?.as_str().filter(|text| !text.is_empty())
}

/// Whether the ID token lacks claims that the userinfo endpoint may have.
pub(super) fn needs_userinfo(claims: &Claims, configuration: &OidcConfig) -> bool {
    let requests_groups = configuration.scopes.iter().any(|scope| scope == "groups");
    string_claim(claims, "email").is_none() || requests_groups && groups_of(claims).is_none()
}

fn groups_of(claims: &Claims) -> Option<&Value> {
    claims.get("groups").filter(|groups| !groups.is_null())
}

/// Whether the provider omitted the groups because there are too many (groups overage). Entra ID
/// lists at most 200, else it sends a reference (`_claim_names`) or `hasgroups`.
pub(crate) fn has_groups_overage(claims: &Claims) -> bool {
    let elsewhere = claims.get("_claim_names").is_some_and(|names| names.get("groups").is_some());
    let has_groups = claims.get("hasgroups");
    elsewhere || has_groups.is_some_and(|it| it == &Value::Bool(true) || it == "true")
}

pub(crate) fn warn_groups_overage() {
    tracing::warn!(
        "user signed in without groups: too many for the provider's groups claim; in Entra ID, \
         restrict the claim to \"groups assigned to the application\""
    );
}

/// A name that occurs twice in a groups claim is the only sign that the provider's names are not
/// unique.
pub(crate) fn warn_repeated_group(groups: &[String]) {
    let mut seen = BTreeSet::new();
    if let Some(group) = groups.iter().find(|group| !seen.insert(*group)) {
        tracing::warn!(
            ?group,
            "several groups of the provider have the same name, and so the same roles: configure \
             the provider to send unique names, such as the full group path in Keycloak"
        );
    }
}

/// The user of an ID token and, if it lacks claims, of the userinfo.
pub(super) fn user_from_claims(
    claims: &Claims,
    userinfo: Option<&Claims>,
    configuration: &OidcConfig,
) -> Result<OidcUser, OidcError> {
    let email = checked_email(claims, userinfo, configuration)?;

    let groups = groups_of(claims).or_else(|| groups_of(userinfo?));
    let has_groups_overage = groups.is_none() && has_groups_overage(claims);
    if has_groups_overage {
        warn_groups_overage();
    }
    let groups = groups.map(group_names).transpose()?.unwrap_or_default();
    warn_repeated_group(&groups);

    let issued_at = claims.get("iat").and_then(Value::as_u64).unwrap_or(0);
    let claimed_us = claims.get("claims_time_us").and_then(Value::as_u64);
    Ok(OidcUser {
        email: email.to_owned(),
        groups,
        issued_at,
        claimed_us: claimed_us.unwrap_or(issued_at.saturating_mul(1_000_000)),
        subject: string_claim(claims, "sub").unwrap_or_default().to_owned(),
        session_id: string_claim(claims, "sid").unwrap_or_default().to_owned(),
        has_groups_overage,
        expires_at: claims.get("exp").and_then(Value::as_u64).unwrap_or(0),
    })
}

/// The user's address, which must be verified if the configuration requires that.
fn checked_email<'c>(
    claims: &'c Claims,
    userinfo: Option<&'c Claims>,
    configuration: &OidcConfig,
) -> Result<&'c str, OidcError> {
    // `email` and `email_verified` must come from the same source.
    let source = match userinfo {
        Some(userinfo) if string_claim(claims, "email").is_none() => userinfo,
        _ => claims,
    };
    let email = string_claim(source, "email");
    let email = email.ok_or(OidcError::InvalidClaims("email is missing"))?;

    let verified = source.get("email_verified").and_then(Value::as_bool);
    // Some providers never send the claim, so its absence counts only on request.
    if !verified.unwrap_or(!configuration.require_email_verified) {
        return Err(OidcError::EmailUnverified);
    }
    Ok(email)
}

/// A list of strings, or one string.
fn group_names(claim: &Value) -> Result<Vec<String>, OidcError> {
    const INVALID_GROUPS: OidcError = OidcError::InvalidClaims("groups must be a list of strings");
    let name = |value: &Value| value.as_str().map(str::to_owned).ok_or(INVALID_GROUPS);
    let mut names = match claim.as_array() {
        Some(values) => values.iter().map(name).collect::<Result<Vec<String>, _>>()?,
        None => vec![name(claim)?],
    };
    names.retain(|name| !name.is_empty());
    Ok(names)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(more: &Value) -> Claims {
        let mut all = json!({"iss": "https://i", "sub": "s", "aud": ["a"], "exp": 100, "iat": 1});
        all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        normalized(all.as_object().unwrap().clone())
    }

    fn info(more: &Value) -> Claims {
        normalized(more.as_object().unwrap().clone())
    }

    fn strict() -> OidcConfig {
        OidcConfig { require_email_verified: true, ..OidcConfig::default() }
    }

    #[test]
    fn email_is_required_and_keeps_its_case() {
        let found =
            user_from_claims(&claims(&json!({"email": "A@b.C"})), None, &OidcConfig::default());
        let found = found.unwrap();
        assert_eq!((found.email.as_str(), found.issued_at, found.expires_at), ("A@b.C", 1, 100));
        for none in [json!({}), json!({"email": ""})] {
            let error = user_from_claims(&claims(&none), None, &OidcConfig::default()).unwrap_err();
            assert!(matches!(error, OidcError::InvalidClaims(_)), "{error}");
        }
    }

    #[test]
    fn d37_missing_email_verified_counts_as_false() {
        for unsaid in [json!({"email": "a"}), json!({"email": "a", "email_verified": false})] {
            let error = user_from_claims(&claims(&unsaid), None, &strict()).unwrap_err();
            assert!(matches!(error, OidcError::EmailUnverified), "{error}");
        }
        for said in [json!(true), json!("true")] {
            user_from_claims(
                &claims(&json!({"email": "a", "email_verified": said})),
                None,
                &strict(),
            )
            .unwrap();
        }
    }

    #[test]
    fn email_verified_applies_only_to_the_same_source() {
        let token = claims(&json!({"email": "mine", "email_verified": false}));
        let info = info(&json!({"email": "other", "email_verified": true}));
        user_from_claims(&token, Some(&info), &strict()).unwrap_err();
        let token = claims(&json!({"email_verified": false}));
        assert_eq!(user_from_claims(&token, Some(&info), &strict()).unwrap().email, "other");
    }

    #[test]
    fn groups_claim_is_a_list_a_string_or_missing() {
        let groups = |said: Value| {
            let token = claims(&json!({"email": "a", "groups": said}));
            user_from_claims(&token, None, &OidcConfig::default()).map(|it| it.groups)
        };
        assert_eq!(groups(json!(["a", "", "b"])).unwrap(), ["a", "b"]);
        assert_eq!(groups(json!("one")).unwrap(), ["one"]);
        assert_eq!(groups(json!([])).unwrap().len(), 0);
        assert_eq!(groups(Value::Null).unwrap().len(), 0);
        for wrong in [json!({}), json!([1]), json!(true)] {
            groups(wrong).unwrap_err();
        }
    }

    #[test]
    fn d36_userinfo_is_needed_for_missing_email_or_groups() {
        let plain = OidcConfig::default();
        let asks = OidcConfig { scopes: vec!["groups".to_owned()], ..OidcConfig::default() };
        assert!(needs_userinfo(&claims(&json!({})), &plain));
        assert!(!needs_userinfo(&claims(&json!({"email": "a"})), &plain));
        assert!(needs_userinfo(&claims(&json!({"email": "a"})), &asks));
        assert!(!needs_userinfo(&claims(&json!({"email": "a", "groups": []})), &asks));
    }

    #[test]
    fn times_and_booleans_may_be_strings() {
        let odd = json!({"exp": "100", "iat": 1.5, "auth_time": "7", "nbf": {}, "amr": "pwd"});
        let read = claims(&odd);
        assert_eq!((&read["exp"], &read["iat"]), (&json!(100), &json!(1)));
        assert_eq!((&read["auth_time"], &read["nbf"]), (&json!(7), &Value::Null));
        assert_eq!(claims(&json!({"email_verified": "False"}))["email_verified"], json!(false));
    }

    #[test]
    fn groups_overage_is_detected() {
        for said in [
            json!({"_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": {}}}),
            json!({"hasgroups": true}),
            json!({"hasgroups": "true"}),
        ] {
            assert!(has_groups_overage(&claims(&said)), "{said}");
        }
        for said in [json!({}), json!({"_claim_names": {"x": "y"}}), json!({"hasgroups": false})] {
            assert!(!has_groups_overage(&claims(&said)), "{said}");
        }
    }
}
