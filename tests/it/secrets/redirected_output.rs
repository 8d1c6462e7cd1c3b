//! Secrets that commands print into a file.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use crate::support::auth::{root_cli, start_setup_with_auth};
use crate::support::identity_admin::setup_with_data_key;
use crate::support::replicas::muster;

#[tokio::test(flavor = "multi_thread")]
async fn only_a_file_that_gets_a_secret_becomes_private() {
    let (_key, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let cli = root_cli(&replicas, 0);
    cli.ok_with(&["idp", "create-client"], "{id: a, name: A}");
    cli.ok_with(
        &["idp", "create-connector"],
        "{id: a, name: A, type: mockCallback, config: {a: b}}",
    );

    let path = cli.home().join("out");
    for (line, mode) in [
        ("auth get-robot-token ci", 0o600),
        ("license add-cluster --id a --address grpc://a:1", 0o600),
        ("license get-state", 0o600),
        ("connector describe a", 0o600),
        ("idp get-client a -o json", 0o600),
        ("config get context test", 0o600),
        ("cluster list", 0o644),
    ] {
        let file = File::create(&path).unwrap();
        file.set_permissions(Permissions::from_mode(0o644)).unwrap();
        let mut command = muster();
        command.args(line.split(' ')).env("PACH_CONFIG", cli.config_file()).env("HOME", cli.home());
        let ran = command.stdout(file).output().unwrap();
        assert!(ran.status.success(), "{line}: {ran:?}");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode, "{line}");
    }
}
