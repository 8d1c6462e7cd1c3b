//! Connectors to upstream identity providers.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::{Connector, Rejection, RejectionKind};

use super::connector_type::ConnectorType;
use crate::{limits, rejection};

#[derive(Clone, Debug, Default)]
pub struct ConnectorConfigs {
    pub(crate) by_id: OrdMap<Arc<str>, Arc<Connector>>,
}

impl ConnectorConfigs {
    pub fn get(&self, id: &str) -> Option<&Connector> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    /// All connectors, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = &Connector> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// The connectors through which people sign in, ordered by ID.
    pub fn for_people(&self) -> impl Iterator<Item = &Connector> {
        self.iter().filter(|connector| !is_for_jobs(connector))
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// As [`ConnectorConfigs::get`]. Fails if there is no connector with this ID.
    pub fn require(&self, id: &str) -> Result<&Connector, Rejection> {
        self.get(id).ok_or_else(|| rejection::with_subject(RejectionKind::ConnectorUnknown, id))
    }

    /// The connector for an update with this version (optimistic locking). Fails if there is no
    /// connector with this ID, or `version` is not the next one.
    pub fn require_version(&self, id: &str, version: i64) -> Result<&Connector, Rejection> {
        let current = self.require(id)?;
        let next = next_version(current);
        if version != next {
            return Err(Rejection {
                given_version: version,
                next_version: next,
                ..rejection::new(RejectionKind::ConnectorVersionWrong)
            });
        }
        Ok(current)
    }

    /// Returns a new set of exactly the given connectors. An unchanged connector keeps its version,
    /// and a changed one gets the next version.
    pub(crate) fn replaced_by(&self, given: &[Connector]) -> Result<ConnectorConfigs, Rejection> {
        let mut next = ConnectorConfigs::default();
        for connector in given {
            check(connector)?;
            if next.get(&connector.id).is_some() {
                return Err(rejection::with_subject(RejectionKind::IdentityIdTaken, &connector.id));
            }
            check_capacity(&next)?;

            let version = match self.get(&connector.id) {
                Some(current) if has_same_settings(current, connector) => current.version,
                Some(current) => next_version(current),
                None => connector.version,
            };
            next.set(Connector { version, ..connector.clone() });
        }
        Ok(next)
    }

    pub(crate) fn set(&mut self, connector: Connector) {
        self.by_id.insert(Arc::from(connector.id.as_str()), Arc::new(connector));
    }

    pub(super) fn last_id(&self) -> Option<&str> {
        self.by_id.get_max().map(|(id, _)| id.as_ref())
    }
}

pub fn is_for_jobs(connector: &Connector) -> bool {
    ConnectorType::parse(&connector.r#type) == Some(ConnectorType::Job)
}

fn next_version(connector: &Connector) -> i64 {
    connector.version.wrapping_add(1)
}

fn has_same_settings(one: &Connector, other: &Connector) -> bool {
    one.name == other.name && one.r#type == other.r#type && one.config_sealed == other.config_sealed
}

pub fn check(connector: &Connector) -> Result<(), Rejection> {
    for (field, text) in
        [("id", &connector.id), ("name", &connector.name), ("type", &connector.r#type)]
    {
        if text.is_empty() {
            return Err(rejection::with_subject(RejectionKind::FieldEmpty, field));
        }
        limits::check_text(field, text, limits::TEXT_BYTES_MAX)?;
    }
    limits::check_encrypted("config", &connector.config_sealed, limits::CONNECTOR_CONFIG_BYTES_MAX)
}

pub(crate) fn check_capacity(connectors: &ConnectorConfigs) -> Result<(), Rejection> {
    if connectors.len() < limits::CONNECTORS_MAX {
        return Ok(());
    }
    Err(rejection::too_many("connectors", limits::CONNECTORS_MAX))
}
