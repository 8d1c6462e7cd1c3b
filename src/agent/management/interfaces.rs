//! All IO of a managing agent. A request that fails may have had its effect.

use async_trait::async_trait;
use muster_pachyderm::auth_v2::{OidcConfig, TokenInfo};
use muster_pachyderm::enterprise_v2::{ActivateRequest, GetStateResponse};
use muster_types::v1::{SubmitAccessRequest, SubmitSecretsRequest, SyncRequest, SyncResponse};
use tonic::Status;

use super::{Binding, ManagementRecord};

/// The requests to Muster.
#[async_trait]
pub trait Server: Send + Sync {
    /// Sends the agent's report, and returns what is new for the cluster.
    async fn sync(&self, request: SyncRequest) -> Result<SyncResponse, Status>;
    /// Sends the new secrets of a rotation.
    async fn submit_secrets(&self, request: SubmitSecretsRequest) -> Result<(), Status>;
}

/// The requests to pachd, which the agent sends as an administrator. An empty `project` stands for
/// the whole cluster.
#[async_trait]
pub trait Cluster: Send + Sync {
    async fn deployment_id(&self) -> Result<String, Status>;
    /// Fails if pachd cannot use its database, whether or not it accepts the token.
    async fn check_database(&self) -> Result<(), Status>;
    /// Everyone who has signed in.
    async fn users(&self) -> Result<Vec<String>, Status>;
    /// Returns whether the user had any tokens. With early versions of pachd, this is always `false`.
    async fn revoke_tokens(&self, user: &str) -> Result<bool, Status>;
    async fn groups(&self, user: &str) -> Result<Vec<String>, Status>;
    async fn set_groups(&self, user: &str, groups: Vec<String>) -> Result<(), Status>;
    async fn binding(&self, project: &str) -> Result<Binding, Status>;
    /// Replaces all roles that the principal has on the project.
    async fn set_roles(
        &self,
        project: &str,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status>;
    async fn login_config(&self) -> Result<OidcConfig, Status>;
    async fn set_login_config(&self, config: OidcConfig) -> Result<(), Status>;
    /// Returns `None` for pachd 2.12 and later, which need no license.
    async fn license(&self) -> Result<Option<GetStateResponse>, Status>;
    /// Gives pachd its license server, with the ID and the secret for heartbeats.
    async fn register(&self, request: ActivateRequest) -> Result<(), Status>;
    /// Makes pachd send a heartbeat to its license server.
    async fn send_heartbeat(&self) -> Result<(), Status>;
}

/// A resource as its project and its repo. Both are empty for the cluster.
pub type ResourcePath = (String, String);

/// The further requests to pachd for the report on access, and for withdrawals.
#[async_trait]
pub trait ClusterAccess: Cluster {
    /// Fails while pachd is paused.
    async fn check_is_running(&self) -> Result<(), Status>;
    async fn projects(&self) -> Result<Vec<ResourcePath>, Status>;
    async fn repos(&self) -> Result<Vec<ResourcePath>, Status>;
    /// The project is empty before version 2.5.
    async fn binding_at(&self, path: &ResourcePath) -> Result<Binding, Status>;
    async fn set_roles_at(
        &self,
        path: &ResourcePath,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status>;
    async fn robot_tokens(&self) -> Result<Vec<TokenInfo>, Status>;
}

#[async_trait]
pub trait AccessReceiver: Send + Sync {
    /// Sends Muster one part of the report on access.
    async fn submit_access(&self, request: SubmitAccessRequest) -> Result<(), Status>;
}

#[async_trait]
pub trait RecordStore: Send + Sync {
    /// Replaces the record atomically and durably.
    async fn save(&self, record: &ManagementRecord) -> Result<(), Status>;
}
