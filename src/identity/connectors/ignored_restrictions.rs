//! Finds the unknown keys of a connector that were meant to restrict access: a restriction that is
//! misspelled, misplaced, or not supported by the type. Other unknown keys are only warned about, because
//! the files of Dex have some.

use muster_state::identity::connector_type::ConnectorType::{
    self, Bitbucket, Crowd, Gitea, Github, Gitlab, Google, Job, Keystone, Ldap, Microsoft,
    MockPassword, Oidc, Openshift, Saml,
};
use serde_json::{Map, Value, json};

use super::config_object::UnknownKey;

/// The types for which Muster itself shows the password form.
pub(super) const PASSWORD_TYPES: &[ConnectorType] = &[Ldap, Crowd, Keystone, MockPassword];

const FINDINGS_MAX: usize = 8;
/// Longer keys resemble no restriction.
const NAME_BYTES_MAX: usize = 64;

struct Restriction {
    /// Its name, followed by other words for it.
    names: &'static [&'static str],
    /// Empty for all types through which people sign in.
    types: &'static [ConnectorType],
    /// How it is written within `config`.
    form: &'static str,
    /// What to do with the other types. None if the key is no restriction there.
    otherwise: Option<&'static str>,
}

impl Restriction {
    fn is_supported_by(&self, kind: ConnectorType) -> bool {
        if self.types.is_empty() { kind != Job } else { self.types.contains(&kind) }
    }
}

const BY_CLAIMS: Option<&str> = Some("restrict a job with claims: {NAME: VALUE}");
const BY_GROUPS: Option<&str> = Some("write allowedGroups: [GROUP]");
const BY_PROVIDER: Option<&str> = Some(
    "require the second factor at the provider itself, or use the type oidc with requireAMR or \
     requireACR, or saml with requireAuthnContext, or ldap with requireTOTP",
);

#[rustfmt::skip]
const RESTRICTIONS: &[Restriction] = &[
    Restriction { names: &["allowedGroups", "requiredGroups", "allowedUsers", "allowedEmails", "allowedRoles", "requiredRoles", "groupWhitelist"], types: &[], form: "allowedGroups: [GROUP]", otherwise: BY_CLAIMS },
    Restriction { names: &["allowedEmailDomains", "allowedDomains", "emailDomains", "domains", "whitelistDomains", "restrictDomains"], types: &[], form: "allowedEmailDomains: [DOMAIN]", otherwise: BY_CLAIMS },
    Restriction { names: &["groupsFilter"], types: &[], form: "groupsFilter: PATTERN", otherwise: BY_CLAIMS },
    Restriction { names: &["groupPrefix"], types: &[], form: "groupPrefix: PREFIX", otherwise: None },
    Restriction { names: &["scimToken"], types: &[], form: "scimToken: TOKEN", otherwise: None },
    Restriction { names: &["followDirectory"], types: &[Ldap], form: "followDirectory: true", otherwise: Some("write scimToken: TOKEN") },
    Restriction { names: &["filter", "userFilter", "searchFilter"], types: &[Ldap], form: "userSearch: {filter: FILTER}", otherwise: None },
    Restriction { names: &["requireAMR", "amr", "amrValues", "requireMFA", "mfa"], types: &[Oidc], form: "requireAMR: [METHOD]", otherwise: BY_PROVIDER },
    Restriction { names: &["requireACR", "acr"], types: &[Oidc], form: "requireACR: [CLASS]", otherwise: BY_PROVIDER },
    Restriction { names: &["requireAuthnContext", "authnContext"], types: &[Saml], form: "requireAuthnContext: [CLASS]", otherwise: BY_PROVIDER },
    Restriction { names: &["requireTOTP", "totp", "enableTOTP", "totpRequired", "require2FA", "2fa", "requireMFA", "mfa"], types: PASSWORD_TYPES, form: "requireTOTP: true", otherwise: BY_PROVIDER },
    Restriction { names: &["filterGroups"], types: &[Saml], form: "filterGroups: true", otherwise: None },
    Restriction { names: &["ssoIssuer"], types: &[Saml], form: "ssoIssuer: ISSUER", otherwise: None },
    Restriction { names: &["hostedDomains", "hd"], types: &[Oidc, Google], form: "hostedDomains: [DOMAIN]", otherwise: Some("write allowedEmailDomains: [DOMAIN]") },
    Restriction { names: &["tenant", "tenantID"], types: &[Microsoft], form: "tenant: ID", otherwise: None },
    Restriction { names: &["onlySecurityGroups"], types: &[Microsoft], form: "onlySecurityGroups: true", otherwise: None },
    Restriction { names: &["useGroupsAsWhitelist"], types: &[Microsoft], form: "useGroupsAsWhitelist: true", otherwise: None },
    Restriction { names: &["groups"], types: &[Microsoft, Google, Gitlab, Openshift, Crowd, Job], form: "groups: [GROUP]", otherwise: BY_GROUPS },
    Restriction { names: &["orgs", "org", "organizations", "allowedOrgs"], types: &[Github, Gitea], form: "orgs: [{name: ORG}]", otherwise: BY_GROUPS },
    Restriction { names: &["teams"], types: &[Github, Gitea], form: "orgs: [{name: ORG, teams: [TEAM]}]", otherwise: BY_GROUPS },
    Restriction { names: &["teams"], types: &[Bitbucket], form: "teams: [TEAM]", otherwise: BY_GROUPS },
    Restriction { names: &["claims", "boundClaims", "requiredClaims"], types: &[Job], form: "claims: {NAME: VALUE}", otherwise: BY_GROUPS },
];

/// The claims of GitHub Actions, GitLab and Kubernetes begin with these words.
const CLAIM_WORDS: [&str; 28] = [
    "actor",
    "aud",
    "base",
    "branch",
    "check",
    "ci",
    "deployment",
    "enterprise",
    "environment",
    "event",
    "head",
    "job",
    "kubernetes",
    "namespace",
    "pipeline",
    "pod",
    "project",
    "ref",
    "repo",
    "repository",
    "run",
    "runner",
    "serviceaccount",
    "sha",
    "sub",
    "subject",
    "user",
    "workflow",
];

/// One sentence for each such key, with the correction.
pub(super) fn find(kind: ConnectorType, keys: &[UnknownKey]) -> Vec<String> {
    let mut findings = Vec::new();
    for key in keys {
        examine(kind, &key.path, &key.name, &key.value, &mut findings);
    }
    findings
}

/// The same for the keys beside `config` in a connector's file, which never reach the server.
pub fn restrictions_beside_config(type_name: &str, keys: &Map<String, Value>) -> Vec<String> {
    let mut findings = Vec::new();
    if let Some(kind) = ConnectorType::parse(type_name) {
        for (name, value) in keys {
            examine(kind, "", name, value, &mut findings);
        }
    }
    findings
}

/// One sentence for each restriction without a value, as a template leaves it if a variable is not set.
pub(super) fn without_value(kind: ConnectorType, config: &Value) -> Vec<String> {
    let mut findings = Vec::new();
    find_empty(kind, "", config, &mut findings);
    findings.truncate(FINDINGS_MAX);
    findings
}

fn find_empty(kind: ConnectorType, path: &str, object: &Value, findings: &mut Vec<String>) {
    let items = object.as_array().map_or(std::slice::from_ref(object), Vec::as_slice);
    for (name, value) in items.iter().filter_map(Value::as_object).flatten() {
        if name.len() > NAME_BYTES_MAX {
            continue;
        }
        let key = format!("{path}{name}");
        let mut supported = RESTRICTIONS.iter().filter(|it| it.is_supported_by(kind));
        let is_restriction =
            supported.any(|it| it.names.iter().any(|known| known.eq_ignore_ascii_case(name)));
        // The groups of a job are those that it gets.
        let restricts = is_restriction && !(kind == Job && name.eq_ignore_ascii_case("groups"));
        // An empty list of tokens accepts none.
        let is_empty =
            value.is_null() || (*value == json!([]) && !name.eq_ignore_ascii_case("scimToken"));
        if restricts && is_empty {
            findings.push(format!("{key:?} has no value: give it one, or remove it"));
        }
        find_empty(kind, &format!("{key}."), value, findings);
    }
}

fn examine(kind: ConnectorType, path: &str, name: &str, value: &Value, findings: &mut Vec<String>) {
    let restricts_nothing =
        [Value::Null, json!(""), json!([]), json!({}), json!(false)].contains(value);
    if restricts_nothing || name.len() > NAME_BYTES_MAX || findings.len() == FINDINGS_MAX {
        return;
    }

    let key = format!("{path}{name}");
    if let Some(correction) = correction(kind, path, name) {
        findings.push(format!("{key:?} would not restrict access: {correction}"));
        return;
    }

    // The keys below an unknown key have no effect either.
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    for (name, value) in items.iter().filter_map(Value::as_object).flatten() {
        examine(kind, &format!("{key}."), name, value, findings);
    }
}

fn correction(kind: ConnectorType, path: &str, name: &str) -> Option<String> {
    if kind == Job && is_claim(name) {
        return Some(format!(
            "indent it below claims, as in claims: {{{}: VALUE}}",
            name.escape_default()
        ));
    }

    let candidates = RESTRICTIONS.iter().filter_map(|restriction| {
        let distance = restriction.names.iter().filter_map(|it| distance(name, it)).min()?;
        Some((distance, restriction.is_supported_by(kind), restriction))
    });
    let (_, is_supported, restriction) =
        candidates.min_by_key(|(distance, is_supported, _)| (*distance, !is_supported))?;

    if is_supported {
        // Both searches of LDAP have a filter.
        let form = if path == "groupSearch." {
            restriction.form.replace("userSearch", "groupSearch")
        } else {
            restriction.form.to_owned()
        };
        return Some(format!("write {form} directly below config"));
    }
    // In a mapping of claims, a word such as `groups` names a claim.
    if !path.is_empty() && restriction.otherwise == BY_GROUPS {
        return None;
    }
    let alternative =
        if kind == Job { restriction.otherwise.and(BY_CLAIMS) } else { restriction.otherwise };
    Some(format!("this type of connector does not support it; {}", alternative?))
}

fn is_claim(name: &str) -> bool {
    let first_word = name.split(['_', '-', '.']).next().unwrap_or_default();
    name.starts_with('/') || CLAIM_WORDS.iter().any(|word| distance(first_word, word).is_some())
}

/// The number of typing errors, apart from case and separators; none if the names are unrelated.
pub(super) fn distance(written: &str, correct: &str) -> Option<usize> {
    let letters = |name: &str| name.replace(['_', '-', ' '], "").to_lowercase();
    let tolerated = match correct.len() {
        0..=2 => 0,
        3..=8 => 1,
        _ => 2,
    };
    let distance = strsim::osa_distance(&letters(written), &letters(correct));
    (distance <= tolerated).then_some(distance)
}

#[cfg(test)]
#[expect(clippy::string_slice, reason = "the names are ASCII")]
mod tests {
    use std::sync::Arc;

    use muster_base::net::client_tls::TrustedRoots;
    use muster_base::runtime::clock::SystemClock;

    use super::super::{Connector, ConnectorOptions};
    use super::*;

    /// A valid configuration of each type, with all of its nested objects.
    fn configurations() -> Vec<(&'static str, Value)> {
        let url = "https://idp.example";
        let client = |mut more: Value| {
            (more["clientID"], more["clientSecret"]) = ("id".into(), "secret".into());
            more
        };
        let users =
            json!({"baseDN": "dc=x", "username": "uid", "idAttr": "uid", "emailAttr": "mail"});
        let groups =
            json!({"baseDN": "dc=x", "nameAttr": "cn", "userAttr": "DN", "groupAttr": "member"});
        let mut all = vec![
            ("ldap", json!({"host": "ldap.example", "userSearch": users, "groupSearch": groups})),
            (
                "oidc",
                client(
                    json!({"issuer": url, "claimMapping": {}, "claimModifications": {}, "providerDiscoveryOverrides": {}}),
                ),
            ),
            ("saml", json!({"metadataURL": url, "usernameAttr": "name", "emailAttr": "email"})),
            (
                "oauth",
                client(
                    json!({"tokenURL": url, "authorizationURL": url, "userInfoURL": url, "claimMapping": {}}),
                ),
            ),
            ("openshift", client(json!({"issuer": url}))),
            ("atlassian-crowd", client(json!({"baseURL": url}))),
            (
                "keystone",
                json!({"keystoneHost": url, "domain": "d", "keystoneUsername": "u", "keystonePassword": "p"}),
            ),
            ("authproxy", json!({})),
            ("job", json!({"issuer": url, "audience": "a", "claims": {"sub": "s"}})),
        ];
        for kind in
            ["microsoft", "google", "github", "gitlab", "gitea", "bitbucket-cloud", "linkedin"]
        {
            all.push((kind, client(json!({}))));
        }
        all
    }

    /// Each way to drop, double, replace or swap a letter, or to add an underscore.
    fn misspellings(name: &str) -> Vec<String> {
        let mut all = Vec::new();
        for at in 0..name.len() {
            let (start, letter, end) = (&name[..at], &name[at..=at], &name[at + 1..]);
            all.extend(
                ["", &letter.repeat(2), "q", &format!("_{letter}")]
                    .map(|it| format!("{start}{it}{end}")),
            );
            if let Some(next) = end.get(..1).filter(|next| *next != letter) {
                all.push(format!("{start}{next}{letter}{}", &end[1..]));
            }
        }
        all.retain(|it| !it.eq_ignore_ascii_case(name) && it != "org");
        all
    }

    #[test]
    fn a_restriction_without_a_value_is_named() {
        let keys = |kind, config| {
            let findings = without_value(kind, &config);
            findings.iter().map(|it| it.split('"').nth(1).unwrap().to_owned()).collect::<Vec<_>>()
        };
        let oidc = json!({"AllowedGroups": null, "allowedEmailDomains": [], "claimMapping": {"groups": null}});
        assert_eq!(keys(Oidc, oidc), ["AllowedGroups", "allowedEmailDomains"]);
        assert_eq!(keys(Github, json!({"orgs": [{"name": "a", "teams": null}]})), ["orgs.teams"]);
        assert_eq!(keys(Ldap, json!({"userSearch": {"filter": null}})), ["userSearch.filter"]);
        assert_eq!(
            keys(Ldap, json!({"followDirectory": null, "bindDN": null})),
            ["followDirectory"]
        );
        assert_eq!(keys(Microsoft, json!({"groups": ["a"], "tenant": "t"})), [""; 0]);
    }

    #[test]
    fn no_misspelled_or_misplaced_restriction_is_dropped() {
        let roots = TrustedRoots::load(&[]).unwrap();
        let options = ConnectorOptions { allow_mocks: false, roots, clock: Arc::new(SystemClock) };
        for (type_name, valid) in configurations() {
            let kind = ConnectorType::parse(type_name).unwrap();
            let open = |config: &Value| Connector::new(type_name, config, &options);
            let mut harmless = valid.clone();
            harmless["comment"] = "text".into();
            let ignores_key = |connector: &Connector| {
                connector.faults().iter().any(|it| it.contains("would not restrict access"))
            };
            assert!(!ignores_key(&open(&harmless).expect(type_name)));

            // The key is read, is rejected, or is found. It is never merely unknown.
            let check = |config: Value, key: &str| {
                let Ok(connector) = open(&config) else { return };
                let is_unknown =
                    connector.warnings().iter().any(|it| it.ends_with(super::super::UNKNOWN_KEY));
                assert_eq!(is_unknown, ignores_key(&connector), "{type_name}: {key} in {config}");
            };
            let objects = valid.as_object().unwrap().iter().filter(|(_, it)| it.is_object());
            let parents: Vec<&str> =
                objects.map(|(key, _)| key.as_str()).chain(["options"]).collect();

            for restriction in RESTRICTIONS {
                let name = restriction.names[0];
                let is_supported = restriction.types.contains(&kind)
                    || (restriction.types.is_empty() && kind != Job);
                if !is_supported && restriction.otherwise.is_none() {
                    continue;
                }
                for key in misspellings(name) {
                    assert!(correction(kind, "", &key).is_some(), "{type_name}: {key}");
                }
                for key in [name, &name[1..]] {
                    let mut config = valid.clone();
                    config[key] = "value".into();
                    check(config, key);
                }
                for parent in parents.iter().filter(|_| is_supported) {
                    let mut config = valid.clone();
                    config[parent][name] = "value".into();
                    check(config, name);
                }
            }
        }
    }

    #[test]
    fn the_error_shows_the_corrected_form() {
        for (kind, key, form) in [
            (Job, "ref", "claims: {ref: VALUE}"),
            (Job, "/kubernetes.io/pod/name", "below claims"),
            (Oidc, "require_amr", "requireAMR: [METHOD]"),
            (Microsoft, "requireAMR", "at the provider itself"),
            (Github, "teams", "orgs: [{name: ORG, teams: [TEAM]}]"),
        ] {
            assert!(correction(kind, "", key).unwrap().contains(form), "{key}");
        }
    }
}
