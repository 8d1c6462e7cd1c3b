//! Maps the claims of a provider to an identity, as configured.

use serde_json::{Map, Value};

use super::super::ConnectorIdentity;
use super::super::config_object::ConfigObject;
use super::super::error::{ConnectorConfigError, ConnectorError};
use super::modifications::GroupModifications;
use crate::oidc_client::{has_groups_overage, warn_groups_overage, warn_repeated_group};

/// Names of claims in one line of the log.
const LOGGED_CLAIMS_MAX: usize = 50;

#[derive(Debug)]
pub(super) struct ClaimMapping {
    user_id: Claim,
    username: Claim,
    preferred_username: Claim,
    email: Claim,
    groups: Claim,
    /// Whether `email` and `email_verified` are required.
    requires_email: bool,
    /// Whether an address without `email_verified` counts as verified.
    skips_email_verification: bool,
    /// Whether groups are read (`insecureEnableGroups`).
    reads_groups: bool,
    modifications: GroupModifications,
}

/// Names of a claim in order of precedence.
type Claim = Vec<String>;

impl ClaimMapping {
    pub(super) fn new(
        config: &mut ConfigObject<'_>,
        requires_email: bool,
    ) -> Result<ClaimMapping, ConnectorConfigError> {
        let overrides = config.boolean("overrideClaimMapping")?.unwrap_or_default();
        let mut mapping = config.object("claimMapping")?;
        let mut claim = |name: &str| -> Result<Claim, ConnectorConfigError> {
            Ok(match mapping.string(name)? {
                mapped if mapped.is_empty() => vec![name.to_owned()],
                mapped if overrides => vec![mapped],
                mapped => vec![name.to_owned(), mapped],
            })
        };
        let preferred_username = claim("preferred_username")?;
        let email = claim("email")?;
        let groups = claim("groups")?;
        mapping.warn_unknown_keys();

        let reads_groups = config.boolean("insecureEnableGroups")?.unwrap_or_default();
        let skips_email_verification =
            config.boolean("insecureSkipEmailVerified")?.unwrap_or_default()
                | config.boolean("trustAddresses")?.unwrap_or_default();
        Ok(ClaimMapping {
            user_id: vec![config.string_or("userIDKey", "sub")?],
            username: vec![config.string_or("userNameKey", "name")?],
            preferred_username,
            email,
            groups,
            requires_email,
            skips_email_verification,
            reads_groups,
            modifications: GroupModifications::new(config)?,
        })
    }

    pub(super) fn has_groups(&self) -> bool {
        self.reads_groups || self.modifications.adds_groups()
    }

    /// `known` is the identity before a refresh, whose ID token may lack the optional claims.
    pub(super) fn identity(
        &self,
        claims: &Map<String, Value>,
        known: Option<&ConnectorIdentity>,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let email = text(claims, &self.email);
        let verified = claims.get("email_verified").and_then(Value::as_bool);
        if self.requires_email {
            if email.is_none() {
                let remedy = "claimMapping.email, or getUserInfo if the ID token has few claims";
                return Err(missing(&self.email, remedy));
            }
            if verified.is_none() && !self.skips_email_verification {
                return Err(missing(&["email_verified"], "insecureSkipEmailVerified"));
            }
        }

        let user_id =
            text(claims, &self.user_id).ok_or_else(|| missing(&self.user_id, "userIDKey"))?;
        let preferred = text(claims, &self.preferred_username);
        let username = text(claims, &self.username).or(known.map(|it| it.username.as_str()));
        let username = username.or(preferred).or(email).unwrap_or(user_id);
        let preferred = preferred.or(known.map(|it| it.preferred_username.as_str()));
        let groups = self.claimed_groups(claims)?;

        Ok(ConnectorIdentity {
            user_id: user_id.to_owned(),
            username: username.to_owned(),
            preferred_username: preferred.unwrap_or_default().to_owned(),
            email: email.unwrap_or_default().to_owned(),
            email_verified: verified.unwrap_or(self.skips_email_verification),
            other_names: Vec::new(),
            directory_server: None,
            has_groups_overage: groups.is_none() && has_groups_overage(claims),
            groups: self.modifications.apply(&groups.unwrap_or_default(), claims),
            connector_data: None,
            authenticated_at: claims.get("auth_time").and_then(Value::as_u64),
            password_changed_us: 0,
        })
    }

    /// The groups if any claim may be missing; none if they are uncertain.
    pub(super) fn groups_of_incomplete(
        &self,
        claims: &Map<String, Value>,
    ) -> Result<Option<Vec<String>>, ConnectorError> {
        let groups = self.claimed_groups(claims)?;
        if self.modifications.adds_groups() {
            // A missing claim would result in the name of another group.
            return Ok(None);
        }
        Ok(groups.map(|groups| self.modifications.apply(&groups, claims)))
    }

    /// The names in the groups claim; none if it is missing.
    fn claimed_groups(
        &self,
        claims: &Map<String, Value>,
    ) -> Result<Option<Vec<String>>, ConnectorError> {
        if !self.reads_groups {
            return Ok(Some(Vec::new()));
        }
        let Some(claim) = find(claims, &self.groups) else {
            self.log_missing_groups(claims);
            return Ok(None);
        };

        let mut groups = group_names(claim)
            .ok_or(ConnectorError::InvalidResponse("groups must be a list of names"))?;
        groups.retain(|name| !name.is_empty());
        warn_repeated_group(&groups);
        Ok(Some(groups))
    }

    fn log_missing_groups(&self, claims: &Map<String, Value>) {
        if has_groups_overage(claims) {
            warn_groups_overage();
        } else {
            tracing::info!(
                expected = ?self.groups,
                received = ?claims.keys().take(LOGGED_CLAIMS_MAX).collect::<Vec<_>>(),
                "the provider sent no groups claim: if the user has groups, see \
                 claimMapping.groups and getUserInfo"
            );
        }
    }
}

/// The claim with exactly this name, or else the one within objects whose names are joined by dots.
/// Any of these names may itself contain dots, as URLs do.
pub(super) fn find_claim<'c>(claims: &'c Map<String, Value>, name: &str) -> Option<&'c Value> {
    claims.get(name).filter(|claim| !claim.is_null()).or_else(|| {
        claims.iter().find_map(|(outer, inner)| {
            find_claim(inner.as_object()?, name.strip_prefix(outer.as_str())?.strip_prefix('.')?)
        })
    })
}

fn find<'c>(claims: &'c Map<String, Value>, names: &[String]) -> Option<&'c Value> {
    names.iter().find_map(|name| find_claim(claims, name))
}

fn text<'c>(claims: &'c Map<String, Value>, names: &[String]) -> Option<&'c str> {
    find(claims, names)?.as_str().filter(|text| !text.is_empty())
}

/// Reads a list of strings or of objects with a `name`, or one string.
fn group_names(claim: &Value) -> Option<Vec<String>> {
    let name =
        |value: &Value| value.as_str().or_else(|| value.get("name")?.as_str()).map(str::to_owned);
    match claim.as_array() {
        Some(values) => values.iter().map(name).collect(),
        None => Some(vec![claim.as_str()?.to_owned()]),
    }
}

fn missing(claims: &[impl AsRef<str>], key: &str) -> ConnectorError {
    let claims: Vec<&str> = claims.iter().map(AsRef::as_ref).collect();
    let claims = claims.join(" or ");
    ConnectorError::InvalidConfig(format!("the claim {claims} is missing: see {key}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn reader(config: &Value) -> ClaimMapping {
        ClaimMapping::new(&mut ConfigObject::new(config).unwrap(), true).unwrap()
    }

    fn read(config: &Value, more: &Value) -> Result<ConnectorIdentity, ConnectorError> {
        let mut claims = json!({"sub": "1", "name": "Ann", "email": "a@b", "email_verified": true});
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        reader(config).identity(claims.as_object().unwrap(), None)
    }

    #[test]
    fn configured_claims_are_read() {
        let found =
            read(&json!({}), &json!({"groups": ["a"], "preferred_username": "ann"})).unwrap();
        assert_eq!((found.user_id.as_str(), found.username.as_str()), ("1", "Ann"));
        assert_eq!((found.preferred_username.as_str(), found.email.as_str()), ("ann", "a@b"));
        assert_eq!(found.groups.len(), 0, "groups are ignored by default");
        let keys = json!({"userIDKey": "oid", "userNameKey": "nick"});
        let found = read(&keys, &json!({"oid": "2", "nick": "An"})).unwrap();
        assert_eq!((found.user_id.as_str(), found.username.as_str()), ("2", "An"));
    }

    #[test]
    fn missing_claim_error_names_the_setting() {
        let refused = |more| read(&json!({}), &more).unwrap_err().to_string();
        assert!(refused(json!({"sub": null})).contains("claim sub is missing: see userIDKey"));
        assert!(refused(json!({"email": ""})).contains("see claimMapping.email"));
        let text = refused(json!({"email_verified": null}));
        assert!(text.contains("see insecureSkipEmailVerified"), "{text}");
    }

    #[test]
    fn missing_email_verified_is_accepted_only_if_configured() {
        let trusts = json!({"insecureSkipEmailVerified": true});
        let verified = |more| read(&trusts, &more).unwrap().email_verified;
        assert!(verified(json!({"email_verified": null})));
        assert!(!verified(json!({"email_verified": false})));
    }

    #[test]
    fn claim_mapping_is_a_fallback_or_an_override() {
        let claims = json!({"mail": "other"});
        let mut config = json!({"claimMapping": {"email": "mail"}});
        assert_eq!(read(&config, &claims).unwrap().email, "a@b");
        assert_eq!(read(&config, &json!({"email": null, "mail": "other"})).unwrap().email, "other");
        config["overrideClaimMapping"] = json!(true);
        assert_eq!(read(&config, &claims).unwrap().email, "other");
    }

    #[test]
    fn dots_are_parts_of_names_or_lead_into_objects() {
        let claims = json!({
            "https://a.example/roles": ["url"], "https://a.example/app": {"roles": ["in url"]},
            "access": {"roles": ["nested"], "my.client": {"roles": ["client"]}, "both": ["inner"]},
            "access.both": ["flat"], "list": [{"roles": ["x"]}],
        });
        let groups = |name: &str| {
            let config = json!({"insecureEnableGroups": true, "claimMapping": {"groups": name}});
            read(&config, &claims).unwrap().groups.join(",")
        };
        assert_eq!(groups("https://a.example/roles"), "url");
        assert_eq!(groups("https://a.example/app.roles"), "in url");
        assert_eq!(groups("access.roles"), "nested");
        assert_eq!(groups("access.my.client.roles"), "client");
        assert_eq!(groups("access.both"), "flat");
        for missing in ["access.", ".roles", "accessroles", "list.roles", "access.roles.x", "."] {
            assert_eq!(groups(missing), "", "{missing}");
        }
    }

    #[test]
    fn groups_are_strings_or_objects() {
        let config = json!({"insecureEnableGroups": true});
        let groups = |said: Value| read(&config, &json!({"groups": said})).map(|it| it.groups);
        assert_eq!(groups(json!(["a", {"name": "b"}])).unwrap(), ["a", "b"]);
        assert_eq!(groups(json!("one")).unwrap(), ["one"]);
        assert_eq!(groups(Value::Null).unwrap().len(), 0);
        for wrong in [json!([1]), json!({}), json!([{"id": "x"}])] {
            groups(wrong).unwrap_err();
        }
    }
}
