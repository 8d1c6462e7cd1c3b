//! An independent model of the identity provider's configuration, part of REF-1: ids are unique,
//! and an update of a connector must have the next version.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::RejectionKind;
use muster_log::command::Kind;

/// The configuration according to the responses.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdentityModel {
    connectors: BTreeMap<String, i64>,
    clients: BTreeSet<String>,
    /// Number of updates, and of those rejected because of a concurrent one.
    pub(crate) updates: u64,
    pub(crate) conflicts: u64,
}

impl IdentityModel {
    /// The expected result of a command; `None` if it does not concern the identity provider.
    pub(crate) fn apply(&mut self, kind: &Kind) -> Option<Result<(), RejectionKind>> {
        let unless = |wrong: bool, why| if wrong { Err(why) } else { Ok(()) };
        Some(match kind {
            Kind::CreateConnector(it) => {
                let it = it.connector.as_ref()?;
                let is_taken = self.connectors.contains_key(&it.id);
                self.connectors.entry(it.id.clone()).or_insert(it.version);
                unless(is_taken, RejectionKind::IdentityIdTaken)
            }
            Kind::UpdateConnector(it) => {
                let it = it.connector.as_ref()?;
                match self.connectors.get_mut(&it.id) {
                    None => Err(RejectionKind::ConnectorUnknown),
                    Some(version) if it.version == *version + 1 => {
                        *version = it.version;
                        self.updates += 1;
                        Ok(())
                    }
                    Some(_) => {
                        self.conflicts += 1;
                        Err(RejectionKind::ConnectorVersionWrong)
                    }
                }
            }
            Kind::DeleteConnector(it) => {
                let is_there = self.connectors.remove(&it.id).is_some();
                unless(!is_there, RejectionKind::ConnectorUnknown)
            }
            Kind::CreateClient(it) => {
                let is_new = self.clients.insert(it.client.as_ref()?.id.clone());
                unless(!is_new, RejectionKind::IdentityIdTaken)
            }
            Kind::DeleteClient(it) => {
                unless(!self.clients.remove(&it.id), RejectionKind::ClientUnknown)
            }
            Kind::DeleteIdentity(_) => {
                self.connectors.clear();
                self.clients.clear();
                Ok(())
            }
            _ => return None,
        })
    }
}
