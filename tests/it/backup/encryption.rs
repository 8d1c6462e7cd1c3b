//! Backups that are encrypted as a whole.

use std::fs;

use super::scheduled::{
    FAILURES, WRITTEN, damage, list, logged, register_cluster, restore_and_send_heartbeat, setup,
};
use crate::support::cli::Cli;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// Writes the key files `old` and `new`, and returns their paths.
fn keys(cli: &Cli) -> [String; 2] {
    ["old", "new"].map(|name| {
        let path = cli.home().join(name);
        fs::write(&path, format!("{}\n", name.repeat(11))).unwrap();
        path.to_str().unwrap().to_owned()
    })
}

/// Restarts the replica with these key files, and waits for the next backup.
fn next_backup(replicas: &mut Replicas, keys: &str) -> String {
    replicas.kill(0);
    let count = logged(replicas, WRITTEN).len();
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.env("MUSTER_BACKUP_KEY_FILE", keys));
    wait::until("a backup", || logged(replicas, WRITTEN).get(count).cloned())
}

#[tokio::test]
async fn backups_stay_readable_when_keys_are_introduced_and_rotated() {
    let cli = Cli::new();
    let ([old, new], folder) = (keys(&cli), cli.home().join("backups"));
    let (to, both) = (folder.to_str().unwrap(), format!("{new},{old}"));
    let mut replicas = Replicas::start_with(1, setup("@every 1s", to, &["--backup-keep=0"]));
    let secret = register_cluster(&replicas).await;
    let [plain, first, second] = ["", &old, &both].map(|keys| next_backup(&mut replicas, keys));
    replicas.wait_ready();
    let address = replicas.pachd_address(0);
    let manual =
        cli.ok(&["backup", "run", "--to", to, "--address", &address, "--backup-key-file", &new]);
    let without_key = cli.run(&["backup", "run", "--to=elsewhere", "--address", &address]);
    assert_eq!(without_key.code, 2);
    assert!(without_key.err.contains("would not be encrypted"), "{without_key:?}");
    replicas.kill(0);
    assert!(!replicas.log_text(0).contains("cannot verify"));

    let shows_cluster = |name: &str| {
        String::from_utf8_lossy(&fs::read(folder.join(name)).unwrap()).contains("grpc://a:30650")
    };
    assert_eq!(
        [&plain, &first, &second, manual.trim()].map(shows_cluster),
        [true, false, false, false]
    );
    let verify = |name: &str, keys: &[&str]| {
        let keys = keys.iter().flat_map(|key| ["--backup-key-file", key]);
        cli.run(
            &["backup", "verify", name, "--from", to].into_iter().chain(keys).collect::<Vec<_>>(),
        )
    };
    assert_eq!(verify("--all", &[&new, &old]).code, 0);
    assert_eq!(verify(&second, &[&new]).code, 0);
    for keys in [&[][..], &[new.as_str()]] {
        let ran = verify(&first, keys);
        assert!(ran.code == 1 && ran.out.contains("is encrypted with the backup key"), "{ran:?}");
    }
    damage(&folder.join(&first));
    assert_eq!(verify(&first, &[&old]).code, 71);

    let with_key = Cli::with_environment(vec![("MUSTER_BACKUP_KEY_FILE".to_owned(), new)]);
    restore_and_send_heartbeat(&with_key, to, &second, &secret).await;
}

#[test]
fn a_backup_with_another_key_is_neither_marked_nor_deleted() {
    let cli = Cli::new();
    let ([old, new], folder) = (keys(&cli), cli.home().join("backups"));
    let to = folder.to_str().unwrap();
    let mut replicas = Replicas::prepare(1, setup("0 0 29 2 *", to, &["--backup-keep=1"]));
    let mut command = replicas.command(0);
    replicas.launch_command(0, command.env("MUSTER_BACKUP_KEY_FILE", old));
    let first = wait::until("a backup", || logged(&replicas, WRITTEN).pop());
    let second = next_backup(&mut replicas, &new);
    replicas.wait_log_line(0, &["cannot verify the previous backup", "add that key"]);
    assert_eq!(replicas.metric(0, FAILURES), Some(0));
    assert_eq!(list(&cli, to), [first, second.clone()]);

    damage(&folder.join(&second));
    next_backup(&mut replicas, &new);
    assert!(folder.join(format!("{second}.damaged")).exists());
}

#[tokio::test]
async fn a_server_with_a_key_restores_an_unencrypted_backup_only_by_its_name() {
    let cli = Cli::new();
    let ([key, _], folder) = (keys(&cli), cli.home().join("backups"));
    let to = folder.to_str().unwrap();
    let mut replicas = Replicas::start_with(1, setup("@every 1s", to, &["--backup-keep=0"]));
    let secret = register_cluster(&replicas).await;
    next_backup(&mut replicas, "");
    replicas.kill(0);

    let flags = ["--restore=latest", "--restore-from", to, "--backup-key-file", &key];
    let mut refused = Replicas::prepare(1, Setup::with_flags(&flags));
    refused.launch(0);
    wait::until("the refusal", || refused.log_text(0).find("is not encrypted"));

    let with_key = Cli::with_environment(vec![("MUSTER_BACKUP_KEY_FILE".to_owned(), key)]);
    restore_and_send_heartbeat(&with_key, to, list(&cli, to).last().unwrap(), &secret).await;
}
