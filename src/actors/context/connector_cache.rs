//! Caches each opened connector until its configuration changes, because a connector keeps the
//! metadata of its identity provider.
//!
//! To *open* a connector is to build it from its stored, encrypted configuration.

use std::collections::BTreeMap;

use muster_base::secrets::data_key::DataKey;
use muster_identity::connectors::{
    Connector, ConnectorError, ConnectorIdentity, ConnectorOptions, drop_reserved_groups,
    parse_config, reserved_group_prefix,
};
use muster_identity::secrets;
use muster_log as log;
use muster_state::{identity as state, limits};
use parking_lot::Mutex;

pub struct ConnectorCache {
    options: ConnectorOptions,
    opened: Mutex<BTreeMap<String, (log::Connector, Connector)>>,
}

impl ConnectorCache {
    pub fn new(options: ConnectorOptions) -> ConnectorCache {
        ConnectorCache { options, opened: Mutex::default() }
    }

    /// The connector with the current configuration.
    pub fn open(
        &self,
        record: &log::Connector,
        key: &DataKey,
    ) -> Result<Connector, ConnectorError> {
        let mut opened = self.opened.lock();
        if let Some((cached, connector)) = opened.get(&record.id)
            && cached == record
        {
            return Ok(connector.clone());
        }

        let invalid = |reason: String| ConnectorError::InvalidConfig(reason);
        let config = secrets::decrypt_connector_config(record, key)
            .map_err(|error| invalid(error.to_string()))?;
        let connector = parse_config(&config)
            .and_then(|config| Connector::new(&record.r#type, &config, &self.options))
            .map_err(|error| invalid(error.to_string()))?;
        for warning in connector.warnings() {
            tracing::warn!(id = record.id, "connector: {warning}");
        }

        if opened.len() >= limits::CONNECTORS_MAX {
            // Nothing else removes deleted connectors. The remaining ones are opened again on demand.
            opened.clear();
        }
        opened.insert(record.id.clone(), (record.clone(), connector.clone()));
        Ok(connector)
    }
}

/// Drops the groups that the connector `id` asserts but that are reserved for others.
pub fn drop_groups_of_other_connectors(
    identity: &mut ConnectorIdentity,
    id: &str,
    stored: &state::connectors::ConnectorConfigs,
    key: &DataKey,
) {
    if identity.groups.is_empty() {
        return;
    }

    let mut own_prefix = String::new();
    let mut other_prefixes = Vec::new();
    for connector in stored.iter() {
        let config = secrets::decrypt_connector_config(connector, key)
            .ok()
            .and_then(|it| parse_config(&it).ok());
        let Some(config) = config else {
            // Logins with this connector fail until its configuration is set again.
            tracing::warn!(
                id = connector.id,
                "cannot decrypt the connector's configuration: set it again"
            );
            continue;
        };

        let prefix = reserved_group_prefix(&config);
        if connector.id == id { own_prefix = prefix } else { other_prefixes.push(prefix) }
    }

    drop_reserved_groups(&mut identity.groups, &own_prefix, &other_prefixes);
}
