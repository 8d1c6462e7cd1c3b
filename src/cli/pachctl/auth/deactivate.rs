//! Deactivates auth.

use std::io::{self, BufRead as _, Read as _};
use std::time::Duration;

use muster_pachyderm::auth_v2::DeactivateRequest;
use muster_pachyderm::enterprise_v2::HeartbeatRequest;
use muster_pachyderm::identity_v2::{
    DeleteAllRequest, ListIdpConnectorsRequest, ListOidcClientsRequest,
};
use tonic::Status;

use super::login_setup::current_login;
use super::{if_implemented, write_notice};
use crate::client::config::ContextKind;
use crate::client::connect::{Invocation, Server};
use crate::client::failures::{failure_without_code, is_auth_inactive};
use crate::output::{self, Failure};

/// Limits the input that is read for a confirmation.
const CONFIRMATION_BYTES_MAX: u64 = 1 << 20;

/// IDs of clients, and of connectors, in the question.
const IDS_MAX: usize = 10;

/// The deactivation does not depend on the enterprise server.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);

/// Requires a confirmation, then deactivates auth and deletes its data.
pub(super) async fn run(which: ContextKind, invocation: &Invocation) -> Result<(), Failure> {
    let server = Server::open(invocation, which).await?;
    if server.has_context() {
        server.announce();
    }
    write_provider_warning(&server).await;
    confirm()?;

    let login = current_login(&server).await.ok().flatten();
    let is_member = which == ContextKind::Active && login.is_some_and(|it| !it.localhost_issuer);
    // From a heartbeat before and one after, Muster learns that this cluster had its OIDC client
    // and has released it, so that the next activation gets it again.
    let heartbeat = async || {
        if is_member {
            let mut enterprise = server.enterprise();
            let sent = server.call(enterprise.heartbeat(HeartbeatRequest {}));
            drop(tokio::time::timeout(HEARTBEAT_TIMEOUT, sent).await);
        }
    };

    heartbeat().await;
    let provider = server.call(server.identity().delete_all(DeleteAllRequest {})).await;
    if_implemented(provider).map_err(|status| failure_without_code(&status))?;
    let response = server.call(server.auth().deactivate(DeactivateRequest {})).await;
    response.map_err(|status| failure_without_code(&status))?;
    server.confirm("Deactivated auth");
    heartbeat().await;
    Ok(())
}

/// pachctl's question is only about "this cluster", but other clusters depend on its provider.
async fn write_provider_warning(server: &Server) {
    let content = match provider_content(server).await {
        Ok(content) if content.is_empty() => return,
        Ok(content) => content.join(" and "),
        Err(status) if is_auth_inactive(&status) => return,
        Err(_) => "all its OIDC clients and connectors".to_owned(),
    };
    write_notice(&format!(
        "warning: this also deletes the identity provider of {}, with {content}. Nobody \
         can then log in at any cluster or application that uses it.",
        server.name()
    ));
}

/// Such as `2 OIDC clients (a, b)` and `1 connector (ldap)`.
async fn provider_content(server: &Server) -> Result<Vec<String>, Status> {
    let clients = server.call(server.identity().list_oidc_clients(ListOidcClientsRequest {})).await;
    let clients = if_implemented(clients)?.unwrap_or_default().clients;
    let request = ListIdpConnectorsRequest {};
    let connectors = server.call(server.identity().list_idp_connectors(request)).await;
    let connectors = if_implemented(connectors)?.unwrap_or_default().connectors;

    let clients: Vec<_> = clients.into_iter().map(|it| it.id).collect();
    let connectors: Vec<_> = connectors.into_iter().map(|it| it.id).collect();
    let lists = [list("OIDC client", &clients), list("connector", &connectors)];
    Ok(lists.into_iter().flatten().collect())
}

fn list(noun: &str, ids: &[String]) -> Option<String> {
    let shown: Vec<_> = ids.iter().take(IDS_MAX).map(String::as_str).collect();
    let plural = if ids.len() > 1 { "s" } else { "" };
    let more = if ids.len() > IDS_MAX { ", ..." } else { "" };
    (!ids.is_empty()).then(|| format!("{} {noun}{plural} ({}{more})", ids.len(), shown.join(", ")))
}

fn confirm() -> Result<(), Failure> {
    output::data(
        "Are you sure you want to delete ALL auth information (ACLs, tokens, and admins) in this \
         cluster, and expose ALL data? yN\n",
    )?;
    let mut line = String::new();
    let read = io::stdin().lock().take(CONFIRMATION_BYTES_MAX).read_line(&mut line);
    read.map_err(|error| Failure::pachctl(error.to_string()))?;
    // Without a newline the input is incomplete.
    if !line.ends_with('\n') {
        return Err(Failure::pachctl("EOF"));
    }
    if !line.starts_with(['y', 'Y']) {
        return Err(Failure::pachctl("operation aborted"));
    }
    Ok(())
}
