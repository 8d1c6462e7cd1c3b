//! Keys of gRPC metadata that the server and its clients share.

/// The caller's token.
pub const TOKEN: &str = "authn-token";
/// Warnings in a response: one value for each, in UTF-8.
pub const WARNINGS: &str = "muster-warning-bin";
/// With any value, the server accepts an issuer at which it does not answer.
pub const FORCE_ISSUER: &str = "muster-force-issuer";
/// The deployment ID of the cluster for which an OIDC client is created.
pub const DEPLOYMENT_ID: &str = "muster-deployment-id-bin";
