//! The data of an enterprise server.

use std::collections::BTreeMap;

use muster_pachyderm::auth_v2::{OidcConfig, RoleBinding, TokenInfo};
use muster_pachyderm::enterprise_v2::LicenseRecord;
use muster_pachyderm::identity_v2::{IdentityServerConfig, IdpConnector, OidcClient};
use muster_pachyderm::license_v2::AddClusterRequest;

use super::plan::Omission;

/// `Debug` of the messages omits their secrets.
#[derive(Debug, Default)]
pub(crate) struct ServerData {
    /// Empty if unknown.
    pub cluster_id: String,
    /// Empty if unknown.
    pub deployment_id: String,
    pub license: Option<LicenseRecord>,
    /// The ID of the server itself in `clusters`; `None` if it is not registered there.
    pub own_id: Option<String>,
    /// A secret is empty if it is unknown.
    pub clusters: Vec<AddClusterRequest>,
    /// The roles on the server; `None` while auth is off.
    pub roles: Option<RoleBinding>,
    pub tokens: Vec<TokenInfo>,
    /// The groups of each principal.
    pub groups: BTreeMap<String, Vec<String>>,
    pub login: Option<OidcConfig>,
    pub provider: Option<IdentityServerConfig>,
    pub clients: Vec<OidcClient>,
    pub connectors: Vec<IdpConnector>,
    /// What exists, but has no place in the other fields.
    pub omissions: Vec<Omission>,
}

impl ServerData {
    pub(crate) fn omit(&mut self, what: impl Into<String>, reason: impl Into<String>) {
        self.omissions.push(Omission {
            what: what.into(),
            reason: reason.into(),
            is_skipped: false,
        });
    }

    pub(crate) fn skip(&mut self, what: impl Into<String>, reason: impl Into<String>) {
        self.omissions.push(Omission {
            what: what.into(),
            reason: reason.into(),
            is_skipped: true,
        });
    }
}
