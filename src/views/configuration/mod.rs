//! The entries of the files of `muster apply`: one module for each section. The command line reads and
//! prints them, and the server compares them with its state.

mod client;
mod cluster;
mod connector;
mod duration;
mod maintenance;
mod policy;
mod receiver;
mod secret;

use std::collections::BTreeSet;

use muster_log::Rejection;
use muster_replica::CallError;
use muster_state::State;
use muster_state::selector::named_clusters::ClusterChoice;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Status;

pub use self::client::Client;
pub use self::cluster::{Cluster, UnlistedLabels};
pub use self::connector::Connector;
pub use self::duration::Duration;
pub use self::maintenance::Maintenance;
pub use self::policy::Policy;
pub use self::receiver::{Receiver, Url};
pub use self::secret::{HIDDEN, NOT_STORED, Secret};

pub const SECTIONS: [&str; 7] = [
    Cluster::SECTION,
    Policy::SECTION,
    Receiver::SECTION,
    Maintenance::SECTION,
    RoleBinding::SECTION,
    Connector::SECTION,
    Client::SECTION,
];

/// An unset variable in a template makes an empty selector.
const EMPTY_SELECTOR: &str = "it is empty: give labels, or write all: true for the whole fleet";

pub trait Kind: DeserializeOwned + Serialize + JsonSchema + PartialEq {
    const SECTION: &'static str;
    const NOUN: &'static str;
    /// An entry is a list instead of a map.
    const IS_LIST: bool = false;
    /// Whether an entry can refer to a [`Secret`].
    const HAS_SECRETS: bool = false;
    /// Without these, an entry grants more. So an unset variable in a template must not leave them out.
    const NARROWING_FIELDS: &'static [&'static str] = &[];

    fn title(name: &str) -> String {
        format!("{} {name}", Self::NOUN)
    }

    /// The key under which the state remembers that a file declares an entry.
    fn declaration_key(name: &str) -> String {
        format!("{}:{name}", Self::NOUN)
    }

    /// Not for policies and silences, which store that themselves.
    fn is_declared(state: &State, name: &str) -> bool {
        state.management().declared().contains(&Self::declaration_key(name))
    }
}

/// For the description of an entry.
pub fn in_files_text(is_declared: bool) -> &'static str {
    if is_declared { "yes, so muster apply undoes other changes" } else { "no" }
}

/// All roles of a principal, such as `clusterAdmin` and `licenseAdmin`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
pub struct RoleBinding(pub BTreeSet<String>);

impl Kind for RoleBinding {
    const SECTION: &'static str = "role_bindings";
    const NOUN: &'static str = "role binding";
    const IS_LIST: bool = true;
}

/// Why an entry cannot be planned.
#[derive(Debug)]
pub enum EntryProblem {
    /// The field, which may be empty, and what is wrong with it.
    Field(String, String),
    Server(Box<Status>),
}

impl EntryProblem {
    pub fn new(field: &str, text: impl Into<String>) -> EntryProblem {
        EntryProblem::Field(field.to_owned(), text.into())
    }
}

impl From<Status> for EntryProblem {
    fn from(status: Status) -> EntryProblem {
        EntryProblem::Server(Box::new(status))
    }
}

impl From<Rejection> for EntryProblem {
    fn from(rejection: Rejection) -> EntryProblem {
        Status::from(CallError::Rejected(rejection)).into()
    }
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
    Ok(ClusterChoice { ids: clusters.unwrap_or_default(), labels }.to_selector())
}

/// An entry must say which clusters it is for, in exactly one way.
fn check_choice(all: bool, selector: Option<&str>, has_ids: bool) -> Result<(), EntryProblem> {
    if selector.is_some_and(|it| it.split(',').all(|term| term.trim().is_empty())) {
        return Err(EntryProblem::new("selector", EMPTY_SELECTOR));
    }
    match (all, selector.is_some() || has_ids) {
        (true, true) => Err(EntryProblem::new("all", "remove it, or remove selector and clusters")),
        (false, false) => Err(EntryProblem::new(
            "selector",
            "it is missing: give it, or `clusters`, or `all: true` for the whole fleet",
        )),
        (true, false) | (false, true) => Ok(()),
    }
}
