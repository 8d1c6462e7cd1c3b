//! Requests to a service's API with a user's access token, and lists with several pages.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::super::ConnectorError;
use super::super::rest::{RATE_LIMITED, RestClient, RestRequest, RestResponse, endpoint};

/// Pages of one list. A longer one is an error, because a part of the groups would be wrong.
pub(super) const PAGES_MAX: usize = 100;
/// Parallel requests of one login: more would trigger rate limits.
const PARALLEL_REQUESTS_MAX: usize = 8;

pub(super) const TOO_MANY_PAGES: ConnectorError =
    ConnectorError::InvalidResponse("a list from the identity provider has too many pages");
/// The access token has expired or was revoked.
pub(super) const TOKEN_REJECTED: ConnectorError =
    ConnectorError::Denied("the identity provider rejects the user's access token");
pub(super) const ACCOUNT_BLOCKED: ConnectorError =
    ConnectorError::Denied("the account is blocked at the identity provider");

pub(super) struct Api<'a> {
    pub(super) http: &'a RestClient,
    pub(super) token: &'a str,
}

/// A page with the next URL in its body, as Microsoft Graph and Bitbucket send it.
#[derive(Deserialize)]
struct Page<T> {
    #[serde(alias = "value")]
    values: Vec<T>,
    #[serde(alias = "@odata.nextLink")]
    next: Option<String>,
}

impl Api<'_> {
    /// Like [`RestClient::send`], and [`TOKEN_REJECTED`] for status 401.
    pub(super) async fn send(&self, request: RestRequest) -> Result<RestResponse, ConnectorError> {
        let response = self.http.send(request.bearer(self.token)).await?;
        match response.status {
            401 => Err(TOKEN_REJECTED),
            // GitHub's secondary rate limits may have no header.
            403 if message(&response).is_some_and(|it| it.contains("rate limit")) => {
                Err(RATE_LIMITED)
            }
            _ => Ok(response),
        }
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, url: Url) -> Result<T, ConnectorError> {
        self.send(RestRequest::get(url)).await?.json()
    }

    /// None if the user cannot see the resource.
    pub(super) async fn get_if_visible<T: DeserializeOwned>(
        &self,
        url: Url,
    ) -> Result<Option<T>, ConnectorError> {
        let response = self.send(RestRequest::get(url)).await?;
        if matches!(response.status, 403 | 404) { Ok(None) } else { response.json().map(Some) }
    }

    /// Reads the user's own account. Status 403 means that it is blocked only if the service gives
    /// a message: a firewall in front of it does not.
    pub(super) async fn account<T: DeserializeOwned>(
        &self,
        request: RestRequest,
    ) -> Result<T, ConnectorError> {
        let response = self.send(request).await?;
        if response.status == 403
            && let Some(reason) = message(&response)
        {
            tracing::info!(
                reason,
                "the identity provider denied the request for the user's own account"
            );
            return Err(ACCOUNT_BLOCKED);
        }
        response.json()
    }

    /// All items of a list whose pages name the next one, in the body or in the header `Link`.
    pub(super) async fn linked_pages<T: DeserializeOwned + Send>(
        &self,
        first: Url,
        request: impl Fn(Url) -> RestRequest + Send + Sync,
    ) -> Result<Vec<T>, ConnectorError> {
        let mut items = Vec::new();
        let mut url = first.clone();
        for _ in 0..PAGES_MAX {
            let response = self.send(request(url)).await?;
            let page: Page<T> = if response.value().is_array() {
                Page { values: response.json()?, next: response.header("link").and_then(next_link) }
            } else {
                response.json()?
            };
            items.extend(page.values);
            let Some(next) = page.next else { return Ok(items) };
            // The request contains the token.
            url = first.join(&next).ok().filter(|next| next.origin() == first.origin()).ok_or(
                ConnectorError::InvalidResponse("the next page of a list is on another server"),
            )?;
        }
        Err(TOO_MANY_PAGES)
    }

    /// All items of a list with the parameter `page`. Reads up to an empty page, because servers
    /// may limit the size of pages.
    pub(super) async fn numbered_pages<T: DeserializeOwned + Send>(
        &self,
        list: &Url,
    ) -> Result<Vec<T>, ConnectorError> {
        let mut items = Vec::new();
        for number in 1..=PAGES_MAX {
            let url = endpoint(list, &[], &[("page", &number.to_string())]);
            let page: Vec<T> = self.get(url).await?;
            if page.is_empty() {
                return Ok(items);
            }
            items.extend(page);
        }
        Err(TOO_MANY_PAGES)
    }
}

/// The results in the order of the requests.
pub(super) async fn in_parallel<T>(
    requests: Vec<impl Future<Output = Result<T, ConnectorError>>>,
) -> Result<Vec<T>, ConnectorError> {
    stream::iter(requests).buffered(PARALLEL_REQUESTS_MAX).try_collect().await
}

fn message(response: &RestResponse) -> Option<String> {
    response.value().get("message").and_then(Value::as_str).map(str::to_owned)
}

/// The target with the relation `next` (RFC 8288).
fn next_link(header: &str) -> Option<String> {
    let mut links = header.split('<').filter_map(|link| link.split_once('>'));
    let next = links.find(|(_, parameters)| parameters.contains("rel=\"next\""));
    next.map(|(target, _)| target.to_owned())
}
