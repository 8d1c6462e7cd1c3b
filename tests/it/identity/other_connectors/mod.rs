//! The connectors `keystone`, `atlassian-crowd` and `authproxy`.

mod authproxy;
mod crowd;
mod json_server;
mod keystone;
mod secrets;

use std::sync::Arc;

use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::SystemClock;
use muster_identity::connectors::{
    Connector, ConnectorError, ConnectorIdentity, ConnectorOptions, LoginRequirements,
};
use serde_json::Value;

fn with_groups() -> LoginRequirements {
    LoginRequirements { groups: true, offline_access: true, ..LoginRequirements::default() }
}

/// A connector with `config`, in which `more` replaces settings.
fn open(kind: &str, mut config: Value, more: &Value) -> Result<Connector, String> {
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let roots = TrustedRoots::load(&[]).unwrap();
    let options = ConnectorOptions { allow_mocks: false, roots, clock: Arc::new(SystemClock) };
    Connector::new(kind, &config, &options).map_err(|error| error.to_string())
}

/// The error of the check; empty if it passes.
async fn check_error(connector: &Connector) -> String {
    let mut report = connector.check(None, None).await;
    report.steps.pop().unwrap().error.map_or_default(|error| error.to_string())
}

async fn refresh(
    connector: &Connector,
    known: &ConnectorIdentity,
) -> Result<Option<ConnectorIdentity>, ConnectorError> {
    connector.refresh(known.clone(), with_groups()).await
}
