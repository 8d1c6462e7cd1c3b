use muster_proto_generate::{PACHYDERM, Result, compile, config};

/// Messages with secrets. `lib.rs` implements `Debug` for them.
const SECRET: &[&str] = &[
    ".license_v2.ActivateRequest",
    ".license_v2.GetActivationCodeResponse",
    ".license_v2.AddClusterRequest",
    ".license_v2.AddClusterResponse",
    ".license_v2.UpdateClusterRequest",
    ".license_v2.HeartbeatRequest",
    ".enterprise_v2.LicenseRecord",
    ".enterprise_v2.EnterpriseConfig",
    ".enterprise_v2.ActivateRequest",
    ".enterprise_v2.GetStateResponse",
    ".enterprise_v2.GetActivationCodeResponse",
    ".identity_v2.IDPConnector",
    ".identity_v2.OIDCClient",
    ".auth_v2.ActivateRequest",
    ".auth_v2.ActivateResponse",
    ".auth_v2.RotateRootTokenRequest",
    ".auth_v2.RotateRootTokenResponse",
    ".auth_v2.OIDCConfig",
    ".auth_v2.TokenInfo",
    ".auth_v2.AuthenticateRequest",
    ".auth_v2.AuthenticateResponse",
    ".auth_v2.SessionInfo",
    ".auth_v2.GetOIDCLoginResponse",
    ".auth_v2.GetRobotTokenResponse",
    ".auth_v2.RevokeAuthTokenRequest",
];

fn main() -> Result {
    compile(config(SECRET).include_file("all.rs"), PACHYDERM, &[])
}
