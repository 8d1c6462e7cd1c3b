//! A new group that was told to activate auth serves no client before it has done so.

use std::fs;

use tonic::Code;

use crate::support::auth::{ROOT_TOKEN, TOKEN_ABSENT, environment, root_cli};
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

#[tokio::test]
async fn a_new_group_is_closed_until_the_file_of_the_root_token_is_filled() {
    let secrets = tempfile::tempdir().unwrap();
    let file = secrets.path().join("root-token");
    fs::write(&file, "").unwrap();
    let mut env = environment(&[]);
    env.retain(|(name, _)| name != "AUTH_ROOT_TOKEN");
    let flags = vec![format!("--variable-file=AUTH_ROOT_TOKEN={}", file.display())];
    let mut replicas = Replicas::prepare(1, Setup { flags, env, ..Setup::default() });
    replicas.launch(0);

    wait::until("the reason in the probe", || {
        let response = http::get(replicas.replica(0).ops, "/readyz")?;
        assert_eq!(response.status, 503);
        response.body.contains("until auth is activated").then_some(())
    });
    let client = replicas.client(0);
    let refusal = client.add("early", "grpc://early:30650").await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable, "{refusal}");

    fs::write(&file, ROOT_TOKEN).unwrap();
    replicas.wait_ready();
    let refusal = client.add("early", "grpc://early:30650").await.unwrap_err();
    assert_eq!(refusal.message(), TOKEN_ABSENT);
    assert!(root_cli(&replicas, 0).ok(&["whoami"]).contains("pach:root"));
}
