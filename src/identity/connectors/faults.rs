//! Settings with which a connector would admit more people than it names.
//!
//! A connector with a fault is not stored. One that an earlier release has stored still opens, so that it
//! can be read and corrected, but it admits nobody.

use muster_text::variable;
use serde_json::Value;
use url::Url;

use super::Connector;

/// Anybody can get an account at these hosts.
const PUBLIC_HOSTS: [&str; 18] = [
    "accounts.google.com",
    "api.login.yahoo.com",
    "appleid.apple.com",
    "auth.atlassian.com",
    "bitbucket.org",
    "codeberg.org",
    "discord.com",
    "gitea.com",
    "github.com",
    "gitlab.com",
    "huggingface.co",
    "id.twitch.tv",
    "login.live.com",
    "login.salesforce.com",
    "orcid.org",
    "slack.com",
    "www.facebook.com",
    "www.linkedin.com",
];
const MICROSOFT_HOST: &str = "login.microsoftonline.com";
/// The last one is the ID of the tenant of all personal accounts.
const MICROSOFT_SHARED_TENANTS: [&str; 4] =
    ["common", "organizations", "consumers", "9188040d-6c67-4c5b-b112-36a304b66dad"];

/// What a connector to a public provider lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingRestriction {
    /// This setting, for which `allowedEmailDomains` or `allowedGroups` can stand in.
    Any(&'static str),
    /// Exactly this setting, because private accounts can have the addresses of an organization.
    Only(&'static str),
}

impl MissingRestriction {
    /// For a generic connector whose provider is at this URL.
    pub(super) fn at(url: &Url) -> Option<MissingRestriction> {
        let host = url.host_str()?;
        let tenant = url.path_segments()?.next().unwrap_or_default().to_ascii_lowercase();
        let is_public = PUBLIC_HOSTS.contains(&host)
            || (host == MICROSOFT_HOST && MICROSOFT_SHARED_TENANTS.contains(&tenant.as_str()));
        is_public.then_some(MissingRestriction::Any("allowedEmailDomains"))
    }
}

pub(super) fn unexpanded_variables(config: &Value) -> Vec<String> {
    let is_variable = |value: &Value| value.as_str().is_some_and(variable::is_unexpanded);
    let settings = config.as_object().into_iter().flatten();
    let found = settings.filter(|(_, value)| {
        is_variable(value) || value.as_array().is_some_and(|items| items.iter().any(is_variable))
    });
    found.map(|(key, _)| format!("{key:?} {}", variable::UNEXPANDED)).collect()
}

/// All connectors of a server, by their IDs. They share one namespace of addresses and groups.
#[derive(Clone, Debug, Default)]
pub struct ConnectorSet(Vec<(String, Connector)>);

impl FromIterator<(String, Connector)> for ConnectorSet {
    fn from_iter<I: IntoIterator<Item = (String, Connector)>>(connectors: I) -> ConnectorSet {
        ConnectorSet(connectors.into_iter().collect())
    }
}

impl ConnectorSet {
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Connector)> {
        self.0.iter().map(|(id, connector)| (id.as_str(), connector))
    }

    /// Why a connector admits nobody beside the others of this set. Each fault ends with its repair.
    pub fn faults_of(&self, id: &str, connector: &Connector) -> Vec<String> {
        let mut faults = connector.faults().to_vec();
        if !connector.shares_namespace() {
            return faults;
        }

        let others = || self.iter().filter(|(other, it)| *other != id && it.shares_namespace());
        if let Some((other, _)) = others().next()
            && !connector.names_domains()
        {
            faults.push(format!(
                "its provider could sign in as any user of the connector {other}: set \
                 allowedEmailDomains to the domains of its own users"
            ));
        }
        if let Some((other, _)) = others().find(|(_, it)| it.lacks_group_prefix())
            && connector.lacks_group_prefix()
        {
            faults.push(format!(
                "its groups would get the roles of those of the connector {other}: set groupPrefix \
                 at one of the two, or groupPrefix: \"\" if both have the same groups"
            ));
        }
        // The same domain and the same prefix are a move between two providers.
        let is_copy = |it: &Connector| {
            connector.shares_groups_with(it)
                && !connector.shares_domain_with(it)
                && !it.shares_domain_with(connector)
        };
        if let Some((other, _)) = others().find(|(_, it)| is_copy(it))
            && !connector.group_names().prefix.is_empty()
        {
            faults.push(format!(
                "the connector {other} has the same groupPrefix: choose another one"
            ));
        }
        faults
    }

    /// The faults of a new or changed connector, and those that it would cause at the others.
    pub fn faults_after(&self, id: &str, connector: &Connector) -> Vec<String> {
        let others = self.0.iter().filter(|(other, _)| other != id).cloned();
        let after: ConnectorSet = others.chain([(id.to_owned(), connector.clone())]).collect();

        let mut faults = after.faults_of(id, connector);
        for (other, stored) in self.iter().filter(|(other, _)| *other != id) {
            if faults.is_empty() && self.faults_of(other, stored).is_empty() {
                let caused = after.faults_of(other, stored).into_iter();
                faults.extend(
                    caused.map(|it| format!("first update the connector {other}, as {it}")),
                );
            }
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use muster_base::net::client_tls::TrustedRoots;
    use muster_base::runtime::clock::SystemClock;
    use serde_json::json;

    use super::*;
    use crate::connectors::ConnectorOptions;

    fn open(kind: &str, more: &Value) -> Connector {
        let mut config = json!({"clientID": "muster", "clientSecret": "s"});
        if kind == "oidc" {
            config["issuer"] = json!("https://id.example");
        }
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let roots = TrustedRoots::load(&[]).unwrap();
        let options = ConnectorOptions { allow_mocks: true, roots, clock: Arc::new(SystemClock) };
        Connector::new(kind, &config, &options).unwrap()
    }

    #[test]
    fn only_an_unknown_key_that_resembles_a_known_one_is_misspelled() {
        let config = json!({"getUserInfos": true, "claimMapping": {"emial": "e"}, "theme": "dark"});
        let expected = [
            "\"claimMapping.emial\" is unknown: write email, or remove it",
            "\"getUserInfos\" is unknown: write getUserInfo, or remove it",
        ];
        assert_eq!(open("oidc", &config).misspelled_keys(), expected);
    }

    #[test]
    fn a_connector_that_admits_more_than_it_names_has_a_fault() {
        let domains = json!(["corp.example"]);
        let github_job = |claims: Value, allows_forks: bool| {
            json!({
                "issuer": "https://token.actions.githubusercontent.com", "audience": "muster",
                "claims": claims, "allowForks": allows_forks,
            })
        };
        let branch = json!({"sub": "repo:corp/exports:ref:refs/heads/main"});
        for (kind, more, fault) in [
            ("oidc", json!({}), ""),
            ("oidc", json!({"allowedEmailDomains": []}), "has no value"),
            ("oidc", json!({"allowedGroups": null}), "has no value"),
            ("oidc", json!({"alowedGroups": ["a"]}), "would not restrict"),
            ("oidc", json!({"domains": domains}), "would not restrict"),
            ("oidc", json!({"clientSecret": "${SECRET}"}), "name of a variable"),
            ("oidc", json!({"scimToken": ["$TOKEN"]}), "name of a variable"),
            ("oidc", json!({"issuer": "https://gitlab.com"}), "set allowedEmailDomains"),
            ("oidc", json!({"issuer": "https://gitlab.com", "allowedEmailDomains": domains}), ""),
            ("oidc", json!({"issuer": "https://accounts.google.com"}), "set hostedDomains"),
            (
                "oidc",
                json!({"issuer": "https://accounts.google.com", "hostedDomains": domains}),
                "",
            ),
            ("oidc", json!({"issuer": "https://login.microsoftonline.com/common/v2.0"}), "every"),
            ("oidc", json!({"issuer": "https://login.microsoftonline.com/1234/v2.0"}), ""),
            ("github", json!({}), "set orgs"),
            ("github", json!({"orgs": [{"name": "corp"}]}), ""),
            ("github", json!({"allowedEmailDomains": domains}), ""),
            ("github", json!({"allowAnyAccount": true}), ""),
            ("google", json!({"allowedEmailDomains": domains}), "set hostedDomains"),
            ("google", json!({"hostedDomains": domains}), ""),
            ("microsoft", json!({"allowedEmailDomains": domains}), "set tenant"),
            ("microsoft", json!({"tenant": "organizations"}), "set tenant"),
            ("microsoft", json!({"tenant": "organizations", "allowedEmailDomains": domains}), ""),
            ("microsoft", json!({"tenant": "corp.example"}), "set groupNameFormat"),
            ("microsoft", json!({"tenant": "corp.example", "groupNameFormat": "id"}), ""),
            ("microsoft", json!({"tenant": "corp.example", "groupNameFormat": "name"}), ""),
            ("authproxy", json!({}), "set emailHeader"),
            ("authproxy", json!({"emailHeader": "X-Email"}), "set proxySecret"),
            ("authproxy", json!({"emailHeader": "X-Email", "proxySecret": "0123456789abcdef"}), ""),
            ("github", json!({"hostName": "git.example"}), "verifies no addresses"),
            (
                "github",
                json!({"hostName": "git.example", "trustAddresses": true, "org": "corp"}),
                "",
            ),
            ("job", github_job(branch.clone(), false), "fork"),
            ("job", github_job(branch, true), ""),
            ("job", github_job(json!({"repository_id": 1, "event_name": "push"}), false), ""),
        ] {
            let faults = open(kind, &more).faults().join("; ");
            assert_eq!(faults.is_empty(), fault.is_empty(), "{kind} {more}: {faults}");
            assert!(faults.contains(fault), "{kind} {more}: {faults}");
        }
    }

    #[test]
    fn several_connectors_need_their_domains_and_prefixes() {
        let bare = json!({});
        let named = json!({"allowedEmailDomains": ["a.example"], "insecureEnableGroups": true});
        let with_prefix = |prefix: &str| {
            let mut config = named.clone();
            config["groupPrefix"] = json!(prefix);
            config
        };
        let mut of_partner = with_prefix("p:");
        of_partner["allowedEmailDomains"] = json!(["b.example"]);
        for (first, second, fault) in [
            (&named, &bare, "its provider could sign in as any user of the connector first"),
            (&bare, &with_prefix("partner:"), "first update the connector first"),
            (&named, &named, "set groupPrefix"),
            (&named, &with_prefix("partner:"), ""),
            (&named, &with_prefix(""), ""),
            (&with_prefix("p:"), &with_prefix("p:"), ""),
            (&with_prefix("p:"), &of_partner, "has the same groupPrefix"),
        ] {
            let stored = ConnectorSet::from_iter([("first".to_owned(), open("oidc", first))]);
            assert!(stored.faults_after("first", &open("oidc", second)).is_empty());
            let faults = stored.faults_after("second", &open("oidc", second)).join("; ");
            assert_eq!(faults.is_empty(), fault.is_empty(), "{first} {second}: {faults}");
            assert!(faults.contains(fault), "{first} {second}: {faults}");
        }
    }
}
