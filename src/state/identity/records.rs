//! Converts the state of the identity provider to snapshot records and back.
//!
//! Connectors, clients, codes and refresh tokens are written in the order of their keys. Loading
//! fails if a key is out of order or occurs twice.

use std::sync::Arc;

use muster_log::record::Kind;
use muster_log::{
    ClientRecords, CodeRecords, ConnectorRecords, EndedGrants, IdentityConfig, RefreshRecords,
    SigningKeysRecord,
};

use super::IdentityState;
use super::keys::{KeyUse, SigningKeys};
use crate::snapshot::{RecordChunks, StateLoadError, read_digest};

impl IdentityState {
    pub(crate) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let config = self.config.as_deref().cloned().map(Kind::IdentityConfig);
        let connectors = RecordChunks::of(self.connectors.iter().cloned())
            .map(|connectors| Kind::Connectors(ConnectorRecords { connectors }));
        let clients = RecordChunks::of(self.clients.iter().cloned())
            .map(|clients| Kind::Clients(ClientRecords { clients }));
        let keys = KeyUse::ALL
            .into_iter()
            .filter_map(|key_use| self.keys(key_use).record(key_use))
            .map(Kind::SigningKeys);
        let codes =
            RecordChunks::of(self.codes.records()).map(|codes| Kind::Codes(CodeRecords { codes }));
        let refreshes = RecordChunks::of(self.refresh_tokens.records())
            .map(|refreshes| Kind::Refreshes(RefreshRecords { refreshes }));
        let revocations = self.revoked_grants.records().map(Kind::EndedGrants);
        let sign_ins = self.sign_ins.records().map(Kind::SignIns);

        config
            .into_iter()
            .chain(connectors)
            .chain(clients)
            .chain(keys)
            .chain(codes)
            .chain(refreshes)
            .chain(revocations)
            .chain(sign_ins)
    }

    pub(crate) fn load_config(&mut self, config: IdentityConfig) {
        self.config = Some(Arc::new(config));
    }

    pub(crate) fn load_connectors(
        &mut self,
        records: ConnectorRecords,
    ) -> Result<(), StateLoadError> {
        for connector in records.connectors {
            if self.connectors.last_id().is_some_and(|last| last >= connector.id.as_str()) {
                return Err(StateLoadError::OrderWrong("connectors"));
            }
            self.connectors.set(connector);
        }
        Ok(())
    }

    pub(crate) fn load_clients(&mut self, records: ClientRecords) -> Result<(), StateLoadError> {
        for client in records.clients {
            if self.clients.last_id().is_some_and(|last| last >= client.id.as_str()) {
                return Err(StateLoadError::OrderWrong("clients"));
            }
            self.clients.set(client);
        }
        Ok(())
    }

    pub(crate) fn load_keys(&mut self, record: SigningKeysRecord) {
        let key_use = KeyUse::of_record(record.for_clusters);
        *self.keys_mut(key_use) = SigningKeys::from_record(record);
    }

    pub(crate) fn load_codes(&mut self, records: CodeRecords) -> Result<(), StateLoadError> {
        for code in records.codes {
            let digest = read_digest("digest of a code", &code.digest)?;
            if self.codes.last_digest().is_some_and(|last| *last >= digest) {
                return Err(StateLoadError::OrderWrong("codes"));
            }
            self.codes.set(digest, code);
        }
        Ok(())
    }

    pub(crate) fn load_refresh_tokens(
        &mut self,
        records: RefreshRecords,
    ) -> Result<(), StateLoadError> {
        for family in records.refreshes {
            if self.refresh_tokens.last_id().is_some_and(|last| last >= family.grant_id.as_str()) {
                return Err(StateLoadError::OrderWrong("refreshes"));
            }
            self.refresh_tokens.set(family);
        }
        Ok(())
    }

    pub(crate) fn load_revoked_grants(&mut self, records: &EndedGrants) {
        for ended in &records.ended {
            self.revoked_grants.insert(&ended.grant_id, ended.until());
        }
        // Sessions are stored in the same message as grants, so `grant_id` is a session ID here.
        for ended in &records.sessions {
            self.revoked_grants.insert_session(&ended.grant_id, ended.until());
        }
        for user in &records.users {
            self.revoked_grants.insert_user(&user.subject, user.revoked());
        }
    }
}
