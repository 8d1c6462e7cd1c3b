use muster_proto_generate::{Result, TYPES, compile, config};

/// Messages with secrets. `lib.rs` implements `Debug` for them.
const SECRET: &[&str] = &[
    ".muster.v1.SyncRequest",
    ".muster.v1.SubmitSecretsRequest",
    ".muster.v1.SubmitAccessRequest",
];

fn main() -> Result {
    compile(&mut config(SECRET), TYPES, &[])
}
