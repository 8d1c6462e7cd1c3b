//! Finds out whether Muster answers at a new issuer. Agents move the logins of their clusters there within
//! seconds, so a wrong address would end all of them.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_base::net::client_tls::ClientTlsOptions;
use muster_base::net::http_client::{HttpClient, read_body};
use muster_state::State;
use tonic::Status;
use tonic::codegen::http::{HeaderMap, Method};
use url::Url;

const TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

/// Refuses a new issuer at which Muster does not answer, if there are managed clusters.
pub(super) async fn require_answer(
    server: &ServerContext,
    state: &State,
    new: &str,
) -> Result<(), Status> {
    let current = super::connectors::issuer(state);
    let (Ok(current_url), Ok(new_url)) = (Url::parse(current), Url::parse(new)) else {
        return Ok(());
    };
    let has_managed_clusters = state.management().clusters().iter().next().is_some();
    if !has_managed_clusters || current_url.origin() == new_url.origin() {
        return Ok(());
    }

    // The provider serves only the path of its present issuer, but at any host.
    let mut url = new_url;
    let path = current_url.path().trim_end_matches('/');
    url.set_path(&format!("{path}/.well-known/openid-configuration"));
    let failure = match published_issuer(server, url).await {
        Ok(issuer) if issuer == current => return Ok(()),
        Ok(_) => "another server answers there".to_owned(),
        Err(reason) => reason,
    };
    Err(Status::failed_precondition(format!(
        "the issuer stays {current}, because Muster does not answer at {new} ({failure}), so the logins \
         of all managed clusters would end: skip this step, or run muster idp set-config --force if \
         only the clusters and users can reach that address"
    )))
}

async fn published_issuer(server: &ServerContext, url: Url) -> Result<String, String> {
    // The request has no secret, and the replicas need not trust the CA of their own certificate.
    let tls = ClientTlsOptions::with_roots(&server.connectors.roots);
    let client = HttpClient::new(&ClientTlsOptions { skip_verify: true, ..tls })?;
    let client = client.with_timeout(TIMEOUT);

    let sent = client.send(Method::GET, url, HeaderMap::new(), Vec::new()).await;
    let mut response = sent.map_err(|error| error.to_string())?;
    let body =
        read_body(&mut response, DOCUMENT_BYTES_MAX).await.map_err(|error| error.to_string())?;
    let document: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    Ok(document.get("issuer").and_then(|it| it.as_str()).unwrap_or_default().to_owned())
}
