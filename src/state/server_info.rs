use muster_log::{ConfigureServer, Rejection, RejectionKind, ServerConfigured};

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::rpcs::Rpc;
use crate::{State, limits, owner, rejection};

/// The group's public identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerInfo {
    /// Generated at the first start; empty before.
    pub cluster_id: String,
    /// ID of the installation; may be empty.
    pub deployment_id: String,
}

/// Stores the cluster ID once. A deployment ID that is not empty replaces the stored one.
impl ReplicatedCommand for ConfigureServer {
    type Owner = owner::License;
    type Reply = ServerConfigured;

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<ServerConfigured, Rejection> {
        let server = &mut state.server;
        limits::check_text("cluster_id", &self.cluster_id, limits::TEXT_BYTES_MAX)?;
        limits::check_text("deployment_id", &self.deployment_id, limits::TEXT_BYTES_MAX)?;
        if server.cluster_id.is_empty() && self.cluster_id.is_empty() {
            return Err(rejection::with_subject(RejectionKind::FieldEmpty, "cluster_id"));
        }

        if server.cluster_id.is_empty() {
            server.cluster_id.clone_from(&self.cluster_id);
        }
        if !self.deployment_id.is_empty() {
            server.deployment_id.clone_from(&self.deployment_id);
        }
        Ok(ServerConfigured {
            cluster_id: server.cluster_id.clone(),
            deployment_id: server.deployment_id.clone(),
        })
    }
}
