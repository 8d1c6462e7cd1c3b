//! Groups from the Directory API of Google Workspace, named by their addresses.

use std::collections::{BTreeMap, BTreeSet};

use reqwest::Url;
use serde::Deserialize;
use serde_json::Value;

use super::super::api::{PAGES_MAX, TOO_MANY_PAGES, in_parallel};
use super::super::flag;
use super::service_account::ServiceAccount;
use crate::connectors::config_object::ConfigObject;
use crate::connectors::error::invalid_setting;
use crate::connectors::rest::{RATE_LIMITED, RestClient, RestRequest, RestResponse, endpoint};
use crate::connectors::{
    CheckReport, ConnectorConfigError, ConnectorError, ConnectorOptions, with_timeout,
};

/// Groups of one user with their parents. Each costs a request, and the default quota is 2,400
/// requests a minute.
const TRANSITIVE_GROUPS_MAX: usize = 1000;
const ANY_DOMAIN: &str = "*";

pub(super) struct Directory {
    groups_url: Url,
    account: ServiceAccount,
    /// The administrator to act for, by domain in lower case.
    admins: BTreeMap<String, String>,
    is_transitive: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Page {
    groups: Vec<Group>,
    next_page_token: String,
}

#[derive(Deserialize)]
struct Group {
    email: String,
}

impl Directory {
    /// None if the connector reads no groups.
    pub(super) fn new(
        config: &mut ConfigObject<'_>,
        options: &ConnectorOptions,
        token_url: &Url,
        api: &Url,
    ) -> Result<Option<Directory>, ConnectorConfigError> {
        let admins = admins_by_domain(config)?;
        let is_transitive = flag(config, "fetchTransitiveGroupMembership")?;
        // Dex's key also takes the content. A path is not read: users who may create connectors
        // could read this machine's files.
        let from_dex = config.string("serviceAccountFilePath")?;
        let key = config.string_or("serviceAccount", &from_dex)?;
        if key.is_empty() && admins.is_empty() {
            return Ok(None);
        }
        if key.is_empty() || admins.is_empty() {
            return Err(invalid_setting(
                "serviceAccount and domainToAdminEmail must be set together",
            ));
        }

        let account = ServiceAccount::parse(&key, token_url, &options.clock).ok_or_else(|| {
            invalid_setting(
                "serviceAccount must be the content of a JSON key file or base64 of it, not a \
                 file path",
            )
        })?;
        let groups_url = endpoint(api, &["admin", "directory", "v1", "groups"], &[]);
        Ok(Some(Directory { groups_url, account, admins, is_transitive }))
    }

    pub(super) async fn groups(
        &self,
        http: &RestClient,
        user: &str,
    ) -> Result<Vec<String>, ConnectorError> {
        let foreign = ConnectorError::Denied("the user's domain is not in domainToAdminEmail");
        let admin = self.admin_of(user).ok_or(foreign)?;

        let mut seen = BTreeSet::new();
        let mut members = vec![user.to_owned()];
        while !members.is_empty() {
            let mut requests = Vec::new();
            for member in &members {
                requests.push(self.parents(http, self.admin_of(member).unwrap_or(admin), member));
            }
            let parents = in_parallel(requests).await?;
            members = parents.into_iter().flatten().filter(|it| seen.insert(it.clone())).collect();

            if !self.is_transitive {
                break;
            }
            if seen.len() > TRANSITIVE_GROUPS_MAX {
                return Err(ConnectorError::InvalidResponse(
                    "the user is in too many nested groups",
                ));
            }
        }
        Ok(seen.into_iter().collect())
    }

    pub(super) async fn check(&self, http: &RestClient, report: &mut CheckReport) -> Option<()> {
        let admins: BTreeSet<&String> = self.admins.values().collect();
        for admin in admins {
            let page = with_timeout(self.page(http, admin, admin, "")).await;
            report.record(format!("read groups as {admin}"), page.map(drop))?;
        }
        Some(())
    }

    /// Whether the settings say that the domain of `member` belongs to the organization.
    fn names_domain_of(&self, admin: &str, member: &str) -> bool {
        let domain = lowercase_domain(member);
        domain == lowercase_domain(admin) || domain.is_some_and(|it| self.admins.contains_key(&it))
    }

    fn admin_of(&self, member: &str) -> Option<&str> {
        let domain_admin = lowercase_domain(member).and_then(|domain| self.admins.get(&domain));
        domain_admin.or_else(|| self.admins.get(ANY_DOMAIN)).map(String::as_str)
    }

    /// The groups that directly contain a user or a group.
    async fn parents(
        &self,
        http: &RestClient,
        admin: &str,
        member: &str,
    ) -> Result<Vec<String>, ConnectorError> {
        let mut groups = Vec::new();
        let mut page_token = String::new();
        for _ in 0..PAGES_MAX {
            let page = self.page(http, admin, member, &page_token).await?;
            groups.extend(page.groups.into_iter().map(|group| group.email));
            if page.next_page_token.is_empty() {
                return Ok(groups);
            }
            page_token = page.next_page_token;
        }
        Err(TOO_MANY_PAGES)
    }

    async fn page(
        &self,
        http: &RestClient,
        admin: &str,
        member: &str,
        page_token: &str,
    ) -> Result<Page, ConnectorError> {
        let mut query = vec![("userKey", member), ("maxResults", "200")];
        if !page_token.is_empty() {
            query.push(("pageToken", page_token));
        }

        let token = self.account.token(http, admin).await?;
        let request = RestRequest::get(endpoint(&self.groups_url, &[], &query)).bearer(&token);
        let response = http.send(request).await?;
        if response.is_success() {
            return response.json();
        }
        self.handle_error(&response, admin, member)
    }

    /// Interprets an error response. A member from another organization gets an empty page.
    fn handle_error(
        &self,
        response: &RestResponse,
        admin: &str,
        member: &str,
    ) -> Result<Page, ConnectorError> {
        let body = response.value();
        let reason = body.pointer("/error/errors/0/reason").and_then(Value::as_str);
        let message = body.pointer("/error/message").and_then(Value::as_str).unwrap_or_default();
        let invalid = |reason: &str| Err(ConnectorError::InvalidConfig(reason.to_owned()));

        match (response.status, reason.unwrap_or_default()) {
            (404, "notFound")
                if member == admin
                    || (message.starts_with("Domain not found")
                        && self.names_domain_of(admin, member)) =>
            {
                invalid("the directory does not know the domain or the user in domainToAdminEmail")
            }
            // The address is not in this organization.
            (404, "notFound") => Ok(Page::default()),
            (
                403,
                "userRateLimitExceeded"
                | "rateLimitExceeded"
                | "quotaExceeded"
                | "dailyLimitExceeded",
            ) => Err(RATE_LIMITED),
            (403, "accessNotConfigured") => {
                invalid("enable the Admin SDK API in the project of the service account")
            }
            (403, "forbidden") => {
                invalid("the user in domainToAdminEmail may not read these groups")
            }
            (401, _) => {
                self.account.forget_token(admin);
                Err(response.unexpected())
            }
            _ => Err(response.unexpected()),
        }
    }
}

fn admins_by_domain(
    config: &mut ConfigObject<'_>,
) -> Result<BTreeMap<String, String>, ConnectorConfigError> {
    let mut admins = BTreeMap::new();
    for (domain, admin) in config.string_map("domainToAdminEmail")? {
        admins.insert(domain.to_lowercase(), admin);
    }
    let default_admin = config.string("adminEmail")?;
    if !default_admin.is_empty() {
        admins.insert(ANY_DOMAIN.to_owned(), default_admin);
    }
    Ok(admins)
}

fn lowercase_domain(address: &str) -> Option<String> {
    address.rsplit_once('@').map(|(_, domain)| domain.to_lowercase())
}
