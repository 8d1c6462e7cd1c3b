//! Commands against real replicas that no transcript in `pachctl.rs` covers.

use std::fs;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::ports;
use crate::support::replicas::Replicas;

#[test]
fn a_license_is_activated_repeatedly_and_from_reformatted_codes() {
    let replicas = Replicas::start(1);
    let cli = Cli::connected(&replicas.pachd_address(0));
    let code = code();
    let lines: Vec<&str> =
        code.as_bytes().chunks(76).map(|line| str::from_utf8(line).unwrap()).collect();
    for input in [
        code.clone(),
        format!("\u{feff}{code}\n"),
        format!("\n  {code} \n\n"),
        format!("{}\n", lines.join("\n")),
        lines.join("\r\n  "),
    ] {
        cli.ok_with(&["license", "activate"], &input);
        assert!(cli.ok(&["license", "get-state"]).contains(&format!("License: {code}\n")));
        assert!(cli.ok(&["enterprise", "get-state"]).contains("state: ACTIVE\n"));
    }
    cli.ok_with(&["license", "activate", "--no-register"], &code);
    assert!(cli.ok(&["enterprise", "get-state"]).contains("state: ACTIVE\n"));
    assert!(cli.ok(&["cluster", "describe", "localhost"]).contains("grpc://localhost:1653"));
}

#[test]
fn printed_configuration_has_no_secrets() {
    let cli = Cli::new();
    fs::write(cli.home().join("muster.toml"), "tick = \"200ms\"\n").unwrap();
    let mut arguments = vec!["serve", "--print-config", "--insecure", "--data", "d"];
    arguments.extend(["--config", "muster.toml", "--bootstrap-token", "a-secret-bootstrap-token"]);
    let shown = cli.ok(&arguments);
    assert!(shown.contains("200ms"), "{shown}");
    assert!(!shown.contains("a-secret-bootstrap-token"), "{shown}");
}

#[test]
fn the_help_of_serve_has_no_client_flags_among_its_settings() {
    let help = Cli::new().ok(&["serve", "--help"]);
    let (settings, others) = help.split_once("Options of client commands:").unwrap();
    for flag in ["--verbose", "--rpc-timeout", "--staleness"] {
        assert!(!settings.contains(flag) && others.contains(flag), "{flag}");
    }
    assert!(settings.contains("--log-level"));
}

#[test]
fn an_unreachable_replica_is_reported_with_a_hint() {
    let ran =
        Cli::connected(&format!("grpc://127.0.0.1:{}", ports::free())).run(&["replica", "list"]);
    assert_eq!(ran.code, 8, "{ran:?}");
    assert!(ran.err.contains("--address A,B,C"), "{ran:?}");
}

#[test]
fn flags_and_settings_have_the_same_duration_syntax() {
    let replicas = Replicas::start(1);
    let cli = Cli::connected(&replicas.pachd_address(0));
    for (duration, is_valid) in [
        ("7d", true),
        ("1d12h", true),
        ("1.5d", true),
        ("999999d", true),
        ("7", false),
        ("1y", false),
    ] {
        for command in [
            &["cluster", "events", "--since"][..],
            &["cluster", "list", "--staleness"],
            &["replica", "list", "--rpc-timeout"],
            &["serve", "--check-config", "--insecure", "--data", "d", "--audit-age"],
        ] {
            let ran = cli.run(&[command, &[duration]].concat());
            assert_eq!(ran.code == 0, is_valid, "{command:?} {duration}: {ran:?}");
        }
    }
}
