//! All IO of a managing agent. A request that fails may have had its effect.

use async_trait::async_trait;
use muster_pachyderm::auth_v2::OidcConfig;
use muster_pachyderm::enterprise_v2::{ActivateRequest, GetStateResponse};
use muster_types::v1::{SubmitSecretsRequest, SyncRequest, SyncResponse};
use tonic::Status;

use super::{Binding, ManagementRecord};

/// Muster.
#[async_trait]
pub trait Server: Send + Sync {
    async fn sync(&self, request: SyncRequest) -> Result<SyncResponse, Status>;
    async fn submit_secrets(&self, request: SubmitSecretsRequest) -> Result<(), Status>;
}

/// pachd, as its administrator. An empty `project` is the cluster.
#[async_trait]
pub trait Cluster: Send + Sync {
    async fn deployment_id(&self) -> Result<String, Status>;
    /// Fails if pachd cannot use its database, whether or not it accepts the token.
    async fn check_database(&self) -> Result<(), Status>;
    /// Everyone who has signed in.
    async fn users(&self) -> Result<Vec<String>, Status>;
    /// Returns whether there were any, which early versions do not tell.
    async fn revoke_tokens(&self, user: &str) -> Result<bool, Status>;
    async fn groups(&self, user: &str) -> Result<Vec<String>, Status>;
    async fn set_groups(&self, user: &str, groups: Vec<String>) -> Result<(), Status>;
    async fn binding(&self, project: &str) -> Result<Binding, Status>;
    async fn set_roles(
        &self,
        project: &str,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status>;
    async fn login_config(&self) -> Result<OidcConfig, Status>;
    /// Begins a login that nobody finishes. For that, pachd fetches its issuer's discovery document.
    async fn start_login(&self) -> Result<(), Status>;
    async fn set_login_config(&self, config: OidcConfig) -> Result<(), Status>;
    /// None from 2.12 on, which needs no license.
    async fn license(&self) -> Result<Option<GetStateResponse>, Status>;
    async fn register(&self, request: ActivateRequest) -> Result<(), Status>;
    async fn send_heartbeat(&self) -> Result<(), Status>;
}

#[async_trait]
pub trait RecordStore: Send + Sync {
    /// Replaces the record atomically and durably.
    async fn save(&self, record: &ManagementRecord) -> Result<(), Status>;
}
