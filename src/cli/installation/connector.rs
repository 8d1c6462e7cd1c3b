//! Reads the first connector of an installation.

use std::path::Path;
use std::sync::Arc;

use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::SystemClock;
use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_identity::connectors::ConnectorOptions;
use muster_identity::connectors::ConnectorSet;
use muster_identity::validation;
use serde_json::{Value, json};

use super::files;
use super::site::PublicUrl;
use crate::connector::stored;
use crate::output::{self, Failure};

/// Checks it as the server will, because a mistake would keep the new group from starting.
pub(super) fn read(file: &Path, url: &PublicUrl, needs_groups: bool) -> Result<Value, Failure> {
    let name = muster_text::file_name(file);
    let invalid =
        |reason: String| Failure::new(format!("{name} is not a valid connector")).cause(reason);
    let document = muster_config::read(&files::read(file)?).map_err(invalid)?;
    let connector = stored::read(document).map_err(invalid)?;

    let roots = TrustedRoots::load(&[]).map_err(invalid)?;
    let options = ConnectorOptions { allow_mocks: false, roots, clock: Arc::new(SystemClock) };
    let key = DataKey::from_text(&hex::encode(entropy::bytes::<32>()));
    let checked = validation::check_connector(connector.clone(), &options, key.as_ref());
    let checked = checked.map_err(|error| invalid(error.to_string()))?;
    checked
        .require_no_faults(&ConnectorSet::default())
        .map_err(|error| invalid(error.to_string()))?;
    for warning in checked.warnings(&format!("{}/dex", url.origin)) {
        output::write_stderr_line(&format!("warning: {name}: {warning}"));
    }

    let config = validation::config_text(&connector).unwrap_or_default();
    let has_groups = config.to_lowercase().contains(r#""insecureenablegroups":true"#);
    if needs_groups && connector.r#type == "oidc" && !has_groups {
        return Err(Failure::new(
            "--admin-group would have no effect, because logins have no groups",
        )
        .hint(format!("set insecureEnableGroups: true in {name}")));
    }

    Ok(json!({
        "id": connector.id,
        "name": connector.name,
        "type": connector.r#type,
        "jsonConfig": config,
    }))
}
