//! The license as the command line and the console read it from a response.

use muster_proto::v1::LicenseUse;
use prost_types::Timestamp;
use serde::Serialize;

use crate::json::{self, Released};

/// The fields mean the same as in [`LicenseUse`], and are serialized as in `muster cluster report -o json`.
#[derive(Clone, Debug, Serialize)]
pub struct License {
    #[serde(with = "json")]
    pub state: LicenseState,
    #[serde(with = "json")]
    pub expires: Option<Timestamp>,
    pub clusters: u64,
    pub max_clusters: Option<u64>,
    #[serde(skip)]
    pub unregistered: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LicenseState {
    None,
    /// This includes the grace period.
    Active,
    Expired,
    /// The state of a newer server.
    Other(String),
}

impl From<LicenseUse> for License {
    fn from(message: LicenseUse) -> License {
        let LicenseUse { state, expires, clusters, max_clusters, unregistered } = message;
        let state = match state.as_str() {
            "NONE" => LicenseState::None,
            "ACTIVE" => LicenseState::Active,
            "EXPIRED" => LicenseState::Expired,
            _ => LicenseState::Other(state),
        };
        License { state, expires, clusters, max_clusters, unregistered }
    }
}

impl LicenseState {
    pub fn name(&self) -> &str {
        match self {
            LicenseState::None => "NONE",
            LicenseState::Active => "ACTIVE",
            LicenseState::Expired => "EXPIRED",
            LicenseState::Other(name) => name,
        }
    }
}

impl Released for LicenseState {
    fn released(&self) -> impl Serialize {
        self.name()
    }
}
