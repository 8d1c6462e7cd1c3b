//! The addresses that a client has learnt from its group, and their file.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::Discovery;
use crate::net::address::Address;

/// Limits the connections that a server can make its clients open.
const REPLICAS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownReplicas {
    /// The ID of the enterprise server. An address is used only while it answers with this one.
    pub server_id: String,
    /// By the ID of the replica.
    addresses: BTreeMap<String, String>,
}

impl KnownReplicas {
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    pub fn addresses(&self) -> Vec<Address> {
        let texts = self.addresses.values().take(REPLICAS_MAX);
        texts.filter_map(|text| text.parse().ok()).collect()
    }

    /// Takes over what the server at `asked` has answered.
    pub(super) fn learn(
        &mut self,
        asked: &Address,
        server_id: &str,
        discovery: Option<&Discovery>,
    ) {
        if server_id.is_empty() {
            return;
        }
        if server_id != self.server_id {
            *self = KnownReplicas::default();
        }
        let Some(discovery) = discovery else { return };

        // A replica without a quorum may have an old list, so it only adds to the known one.
        if discovery.has_quorum {
            self.addresses.clear();
        }
        server_id.clone_into(&mut self.server_id);
        let scheme = if asked.is_secured() { "grpcs" } else { "grpc" };
        for (id, authority) in discovery.replicas.iter().take(REPLICAS_MAX) {
            let Ok(address) = format!("{scheme}://{authority}").parse::<Address>() else {
                continue;
            };
            // The loopback address of another machine would lead to this one.
            if asked.is_local() || !address.is_local() {
                self.addresses.entry(id.clone()).or_insert(address.to_string());
            }
        }
    }
}

/// A file with what was learnt through some given addresses. Clients also work without it.
#[derive(Clone, Debug)]
pub struct ReplicaCache(PathBuf);

impl ReplicaCache {
    pub fn new(folder: &Path, given: &[Address]) -> ReplicaCache {
        let given: Vec<String> = given.iter().map(Address::to_string).collect();
        ReplicaCache(folder.join(hex::encode(Sha256::digest(given.join(",")))))
    }

    pub fn read(&self) -> Option<KnownReplicas> {
        serde_json::from_str(&muster_text::read(&self.0).ok()?).ok()
    }

    pub(super) fn write(&self, replicas: &KnownReplicas) -> io::Result<()> {
        let folder = self.0.parent().ok_or(io::ErrorKind::NotFound)?;
        fs::create_dir_all(folder)?;

        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(&serde_json::to_vec(replicas)?)?;
        file.persist(&self.0)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learn(known: &mut KnownReplicas, id: &str, has_quorum: bool, hosts: &[&str]) -> String {
        let replicas = hosts.iter().map(|host| ((*host).to_owned(), format!("{host}:1"))).collect();
        let discovery = Discovery { has_quorum, replicas, ..Discovery::default() };
        known.learn(&"grpcs://muster.example".parse().unwrap(), id, Some(&discovery));
        known.addresses().iter().map(Address::to_string).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_a_quorum_or_another_server_removes_addresses() {
        let mut known = KnownReplicas::default();
        assert_eq!(learn(&mut known, "one", true, &["a"]), "grpcs://a:1");
        assert_eq!(learn(&mut known, "one", false, &["b"]), "grpcs://a:1 grpcs://b:1");
        assert_eq!(learn(&mut known, "one", true, &["b"]), "grpcs://b:1");
        assert_eq!(learn(&mut known, "two", false, &["c"]), "grpcs://c:1");
    }

    #[test]
    fn a_server_cannot_name_the_clients_machine_or_another_scheme() {
        let hosts = ["localhost", "127.0.0.1", "[::1]", "0.0.0.0", "grpc://a", "unix:///a"];
        assert_eq!(learn(&mut KnownReplicas::default(), "one", true, &hosts), "");
    }
}
