//! Access rules, which say who may send a command or call an RPC. `rpcs` has the rule of each RPC.

use muster_pachyderm::auth_v2::Permission as P;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRule {
    Open,
    /// Auth must be on, and the token valid.
    Token,
    /// A valid token; nothing while auth is off.
    TokenIfAuthOn,
    /// Auth must be on, and the caller needs this permission on the server.
    Permission(P),
    /// This permission on the server; nothing while auth is off.
    PermissionIfAuthOn(P),
    /// As `PermissionIfAuthOn`, but the role `fleetViewer` is sufficient, too. Pachyderm has no
    /// permission that only allows looking at the replicas.
    View(P),
    /// As `PermissionIfAuthOn`, but the role `onCall` is sufficient, too. Pachyderm has no permission
    /// that only allows acknowledging incidents and silencing clusters.
    Respond(P),
    /// Only components of the server itself.
    Internal,
}

/// For changes of clusters, and of what is known about them.
pub const FLEET_CHANGE: AccessRule = AccessRule::PermissionIfAuthOn(P::ClusterLicenseUpdateCluster);
/// For acknowledgements and silences, which change only who is notified.
pub const INCIDENT_RESPONSE: AccessRule = AccessRule::Respond(P::ClusterLicenseUpdateCluster);
