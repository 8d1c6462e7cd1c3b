//! `muster init` and `muster install` without root. `tests/hosts` follows the guide on three hosts.

use std::fs;
use std::process::Command;

use crate::support::cli::Cli;
use crate::support::process::{Process, tail};
use crate::support::replicas::muster;
use crate::support::s3_server::s3_environment;
use crate::support::{ports, wait};

const BUNDLE: &str = "installation/bundles/muster.tar";
const INSTALL: [&str; 4] = ["install", BUNDLE, "--to", "installation/server"];

fn serve_command(cli: &Cli) -> Command {
    let mut command = muster();
    command.args(["serve", "--config", "installation/server/muster.toml"]).current_dir(cli.home());
    for listener in ["grpc", "ops", "peer", "login", "identity"] {
        command.arg(format!("--{listener}-listen=127.0.0.1:{}", ports::free()));
    }
    command
}

fn serve(cli: &Cli) -> Process {
    let server = Process::spawn("server", &mut serve_command(cli), &cli.home().join("log"));
    cli.ok(&["status", "--wait", "90s"]);
    server
}

fn append(cli: &Cli, file: &str, line: &str) {
    let file = cli.home().join(file);
    fs::write(&file, fs::read_to_string(&file).unwrap() + line).unwrap();
}

#[test]
fn a_single_server_is_complete_and_no_bundle_damages_it() {
    let cli = Cli::new();
    let url = format!("https://localhost:{}", ports::free());
    cli.ok(&["init", "--url", &url]);
    assert!(cli.fails(&["init", "--url", &url]).contains("never overwritten"));
    let settings = fs::read_to_string(cli.home().join("installation/server/muster.toml")).unwrap();
    assert!(settings.contains("shutdown-wait = \"2m\""), "{settings}");
    let mut server = serve(&cli);
    assert!(cli.ok(&["whoami"]).contains("pach:root"));
    assert!(cli.ok(&["idp", "get-config"]).contains(&format!("{url}/dex")));

    let renewed =
        cli.ok(&["license", "issue", "--key=installation/authority.key", "--expires=2099-01-31"]);
    cli.ok_with(&["license", "activate"], &renewed);
    cli.ok(&["tls", "renew", "installation"]);
    assert!(cli.ok(&INSTALL).contains("needs no restart"));
    assert!(
        cli.fails(&[&INSTALL[..], &["--restore=latest"]].concat()).contains("nothing is restored")
    );

    append(&cli, "installation/keys/data-key", "changed");
    append(&cli, "installation/muster.toml", "log-levl = 'debug'\n");
    cli.ok(&["bundle", "installation"]);
    let mistyped = cli.run(&INSTALL);
    assert!(mistyped.code == 78 && mistyped.err.contains("log-levl"), "{mistyped:?}");
    append(&cli, "installation/server/muster.toml", "zone = 'west'\n");
    assert_eq!(cli.run(&INSTALL).err.matches("is kept").count(), 2);

    let other = Cli::new();
    other.ok(&["init", "--url", &url]);
    fs::copy(other.home().join(BUNDLE), cli.home().join(BUNDLE)).unwrap();
    assert!(cli.run(&INSTALL).err.contains("another installation"));

    server.kill();
    let _server = serve(&cli);
    assert!(cli.ok(&["license", "get-state"]).contains("2099"));
}

#[test]
fn a_single_server_creates_no_group_while_it_cannot_list_its_backups() {
    for destination in ["s3://backups/muster", "not-mounted/backups"] {
        let cli = Cli::new();
        let url = format!("https://localhost:{}", ports::free());
        cli.ok(&["init", "--url", &url, "--backup-to", destination]);

        let mut command = serve_command(&cli);
        command.envs(s3_environment(ports::free()));
        let log = cli.home().join("log");
        let _server = Process::spawn("server", &mut command, &log);
        wait::until("the reason", || tail(&log, usize::MAX).find("cannot list the backups"));
        assert!(!cli.home().join("installation/server/data/identity").exists());
    }
}

#[test]
fn an_older_bundle_says_what_it_undoes_and_a_clone_names_what_it_lacks() {
    let cli = Cli::new();
    cli.ok(&["init", "--url", &format!("https://localhost:{}", ports::free())]);
    fs::copy(cli.home().join(BUNDLE), cli.home().join("old.tar")).unwrap();
    let old_certificates: Vec<_> = fs::read_dir(cli.home().join("installation/tls/muster"))
        .unwrap()
        .map(|file| file.unwrap().path())
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect();
    append(&cli, "installation/muster.toml", "audit-records = 5000\n");
    fs::remove_dir_all(cli.home().join("installation/bundles")).unwrap();
    cli.ok(&["tls", "renew", "installation"]);
    assert_eq!(cli.run(&INSTALL).err, "");

    let older = cli.run(&["install", "old.tar", "--to", "installation/server"]);
    assert_eq!(older.code, 0, "{older:?}");
    assert!(older.err.contains("undoes audit-records = 5000, the file api.crt"), "{older:?}");

    // A clone has the current settings, but the certificates from before the renewal.
    cli.ok(&INSTALL);
    for (name, content) in old_certificates {
        fs::write(name, content).unwrap();
    }
    for _ in 0..2 {
        assert!(cli.run(&["bundle", "installation"]).err.contains("those of revision 1"));
    }
    assert!(cli.run(&INSTALL).err.contains("undoes the file api.crt"));

    fs::remove_dir_all(cli.home().join("installation/tls")).unwrap();
    assert!(cli.fails(&["bundle", "installation"]).contains("Git ignores"));
}

#[test]
fn a_mistake_in_the_arguments_leaves_nothing() {
    let cli = Cli::new();
    cli.ok(&["tls", "init", "--out=tls", "--replica=other"]);
    for (flags, text) in [
        ("--replica a.example,b.example,c.example", "--backup-to"),
        ("--replica a.example,b.example --backup-to /b", "an even number"),
        ("--replica m.a.example,m.b.example,m.c.example --backup-to /b", "its own name"),
        ("--connector tls/api-ca.crt", "not a valid connector"),
        ("--environment-file tls/api-ca.crt", "line 1 "),
        ("--admin-group user:ann", "name of a group"),
        ("--license tls/api-ca.crt", "would reject this license"),
        ("--tls-cert tls/other/api.crt --tls-key tls/other/api.key", "cannot serve m.example"),
    ] {
        let line = format!("init --url https://m.example {flags}");
        let ran = cli.run(&line.split(' ').collect::<Vec<_>>());
        assert!(ran.code != 0 && ran.err.contains(text), "{flags}: {ran:?}");
        assert!(!cli.home().join("installation").exists());
    }
}

#[test]
fn packing_brings_an_older_installation_up_to_date() {
    let cli = Cli::new();
    cli.ok(&[
        "init",
        "--url=https://localhost:8443",
        "--proxy=127.0.0.1",
        "--replica=a=127.0.0.2",
        "--backup-to=/var/backups/muster",
    ]);
    let folder = cli.home().join("installation");
    let git = |line: &str| {
        let ran = Command::new("git").args(line.split(' ')).current_dir(&folder).output().unwrap();
        String::from_utf8(ran.stdout).unwrap()
    };
    assert_eq!(cli.run(&["bundle", "installation"]).err, "");

    fs::write(folder.join(".gitignore"), "*.swp").unwrap();
    fs::write(folder.join("proxy/nginx.conf"), "upstream muster { server localhost:31660; }")
        .unwrap();
    git("init");
    git("add root-token");
    let warnings = cli.run(&["bundle", "installation"]).err;
    assert!(warnings.contains("rm -r --cached root-token`"), "{warnings}");
    assert!(warnings.contains("replace it with installation/proxy/nginx.conf.new"), "{warnings}");
    assert_eq!(git("check-ignore keys/data-key a.swp"), "keys/data-key\na.swp\n");
}

#[test]
fn packing_a_certificate_from_another_ca_names_the_procedure() {
    let cli = Cli::new();
    cli.ok(&["init", "--url=https://localhost:8443"]);
    assert!(!cli.run(&["tls", "renew", "installation"]).err.contains("cluster ca"));

    let new = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let tls = cli.home().join("installation/tls");
    fs::write(tls.join("public.crt"), new.cert.pem()).unwrap();
    fs::write(tls.join("public-ca.crt"), new.cert.pem()).unwrap();
    fs::write(tls.join("public.key"), new.signing_key.serialize_pem()).unwrap();
    assert!(cli.run(&["bundle", "installation"]).err.contains("Move the clusters to a new CA"));
}
