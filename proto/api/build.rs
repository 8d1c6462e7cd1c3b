use muster_proto_generate::{PACHYDERM, Result, TYPES, compile, config};

/// Messages with secrets. `lib.rs` implements `Debug` for them.
const SECRET: &[&str] = &[
    ".muster.v1.CreateConsoleLinkResponse",
    ".muster.v1.MintJoinTokenResponse",
    ".muster.v1.JoinRequest",
    ".muster.v1.EnrollRequest",
    ".muster.v1.EnrollClient",
    ".muster.v1.CreateEnrollmentTokenResponse",
    ".muster.v1.ReceiverCredentials",
    ".muster.v1.RotateClientSecretRequest",
    ".muster.v1.SetReceiverRequest",
    ".muster.v1.SetReceiverResponse",
];

fn main() -> Result {
    compile(&mut config(SECRET), &["muster/v1"], &[PACHYDERM, TYPES].concat())
}
