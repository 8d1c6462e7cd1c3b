//! The kinds of entries in a file: one module for each section.

mod client;
mod cluster;
mod connector;
mod context;
mod maintenance;
mod policy;
mod receiver;
mod role_binding;

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

pub(super) use self::client::Client;
pub(super) use self::cluster::Cluster;
pub(super) use self::connector::Connector;
pub(super) use self::context::Context;
pub(super) use self::maintenance::Maintenance;
pub(super) use self::policy::Policy;
pub(super) use self::receiver::Receiver;
pub(super) use self::role_binding::RoleBinding;
use super::plan::Outcome;
use super::problem::{EntryProblem, Problems, SourceLocation};
use super::secret::Directory;
use crate::client::connect::Server;
use crate::client::remote::request_failure;
use crate::output::Failure;

pub(super) const SECTIONS: [&str; 7] = [
    Cluster::SECTION,
    Policy::SECTION,
    Receiver::SECTION,
    Maintenance::SECTION,
    RoleBinding::SECTION,
    Connector::SECTION,
    Client::SECTION,
];

pub(super) trait Kind: DeserializeOwned + Serialize + PartialEq {
    const SECTION: &'static str;
    const NOUN: &'static str;
    /// The server's limit, which it checks only for each entry alone.
    const COUNT_MAX: usize;
    /// An entry is a list instead of a map.
    const IS_LIST: bool = false;
    /// Whether the files create and delete the entries, instead of only changing existing ones.
    const IS_OWNED_BY_FILES: bool = true;
    /// Without these, an entry grants more. So an unset variable in a template must not leave them out.
    const NARROWING_FIELDS: &'static [&'static str] = &[];

    /// An entry as the server returns it, possibly with secrets.
    type Stored;

    async fn list(server: &Server) -> Result<BTreeMap<String, Self::Stored>, Status>;

    /// At least the stored entries that a plan for these entries needs.
    async fn list_for(
        server: &Server,
        _entries: &BTreeMap<String, (Self, SourceLocation)>,
    ) -> Result<BTreeMap<String, Self::Stored>, Status> {
        Self::list(server).await
    }

    /// The entry that changes nothing. It has no secrets.
    fn exported(stored: &Self::Stored) -> Self;

    /// Checks the entry and compares it, without changing anything.
    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, Self::Stored>,
    ) -> Result<Outcome, EntryProblem>;

    /// Reports what the server would refuse only after some of the entries.
    fn check_together(
        _entries: &BTreeMap<String, (Self, SourceLocation)>,
        _stored: &BTreeMap<String, Self::Stored>,
        _problems: &mut Problems,
    ) {
    }

    /// What `--prune` does with an entry that no file has.
    async fn prune(
        context: &Context<'_>,
        name: &str,
        stored: &Self::Stored,
    ) -> Result<Outcome, Status>;

    /// Whether an export can leave it out.
    fn is_blank(&self) -> bool {
        false
    }

    fn title(name: &str) -> String {
        format!("{} {name}", Self::NOUN)
    }
}

/// What an entry refers to.
pub(super) struct Target<'a, S> {
    pub(super) name: &'a str,
    pub(super) directory: &'a Directory,
    /// None if the entry is new.
    pub(super) stored: Option<&'a S>,
}

pub(super) fn read_failure<K: Kind>(server: &Server, status: &Status) -> Failure {
    request_failure(server, &format!("cannot get the {} of", K::SECTION.replace('_', " ")), status)
}

/// Somebody has created such an entry for the work that is going on, such as a role for the person on call.
fn spare_temporary_entry() -> Outcome {
    Outcome::Skip("it was created outside the files, and ends by itself".to_owned())
}

/// For fields that an export leaves out.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The selector of an entry with the keys `clusters` and `selector`.
fn selector_of(clusters: Option<Vec<String>>, labels: String) -> Result<String, EntryProblem> {
    // A template that yields no ID must not select all clusters.
    if clusters.as_ref().is_some_and(Vec::is_empty) {
        return Err(EntryProblem::new(
            "clusters",
            "it is empty: name a cluster, or remove the key",
        ));
    }
    Ok(muster_state::selector::named_clusters::ClusterChoice {
        ids: clusters.unwrap_or_default(),
        labels,
    }
    .to_selector())
}
