//! `muster data-key …`: the key that stored secrets are encrypted with.

use clap::Subcommand;
use muster_proto::v1::{ReencryptSecretsRequest, ReencryptedSecrets};
use serde::Serialize;

use super::output::Failure;
use crate::client::connect::Invocation;
use crate::client::remote::{Remote, request_failure};

/// Manage the key that encrypts stored secrets.
#[derive(Debug, Subcommand)]
pub(crate) enum DataKey {
    /// Re-encrypt all stored secrets with the current data key. Restart every replica with that key
    /// first; afterwards the previous key can be removed. The replica that receives the request
    /// becomes the leader. The command can be repeated at any time.
    Reencrypt(Remote),
}

pub(crate) async fn run(command: DataKey, invocation: &Invocation) -> Result<(), Failure> {
    let DataKey::Reencrypt(remote) = command;
    let server = remote.connect(invocation).await?;
    let response =
        server.call(server.membership().reencrypt_secrets(ReencryptSecretsRequest {})).await;
    let done = response
        .map_err(|status| request_failure(&server, "cannot re-encrypt the secrets of", &status))?;
    remote.output.print(|| result_text(&done), || result_json(&done))
}

fn result_text(done: &ReencryptedSecrets) -> String {
    let mut text = match done.reencrypted.len() {
        0 => "no secret had to be re-encrypted\n".to_owned(),
        1 => "re-encrypted 1 secret with the current data key:\n".to_owned(),
        count => format!("re-encrypted {count} secrets with the current data key:\n"),
    };
    for name in &done.reencrypted {
        text.extend(["  ", name, "\n"]);
    }
    if !done.left.is_empty() {
        text.push_str("not re-encrypted:\n");
    }
    for left in &done.left {
        text.extend(["  ", &left.secret, ": ", &left.reason, "\n"]);
    }
    text
}

#[derive(Serialize)]
struct ReencryptedJson<'a> {
    reencrypted: &'a [String],
    left: Vec<SecretLeftJson<'a>>,
}

#[derive(Serialize)]
struct SecretLeftJson<'a> {
    secret: &'a str,
    reason: &'a str,
}

fn result_json(done: &ReencryptedSecrets) -> ReencryptedJson<'_> {
    let left = done.left.iter().map(|it| SecretLeftJson { secret: &it.secret, reason: &it.reason });
    ReencryptedJson { reencrypted: &done.reencrypted, left: left.collect() }
}
