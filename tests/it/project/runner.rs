//! `tests/runner`: time limits, repetitions and the report.

use std::fs;
use std::process::Command;

use crate::support::replicas::NEVER_REPEAT;

const FAILS_ONCE: &str = "test -e tried || { touch tried; echo port in use; exit 1; }";

/// Returns the exit code and the report.
fn run(options: &[&str], script: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let ran = Command::new("python3")
        .args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/runner"), "script"])
        .args(options)
        .args(["example", "sh", "-c", script])
        .current_dir(folder.path())
        .env("MUSTER_TEST_REPORT", folder.path())
        .output()
        .unwrap();

    let mut parts = vec![ran.status.code().unwrap().to_string()];
    for section in ["flaky", "failed"] {
        if let Ok(text) = fs::read_to_string(folder.path().join(section)) {
            parts.push(format!("{section}: {text}"));
        }
    }
    parts.join(" ")
}

#[test]
fn a_test_that_passes_the_second_time_is_listed_as_flaky() {
    assert_eq!(run(&["--may-repeat"], "true"), "0");
    assert_eq!(run(&["--may-repeat"], FAILS_ONCE), "0 flaky: example\n    port in use\n");
    assert_eq!(run(&["--may-repeat"], "echo wrong; false"), "1 failed: example\n    wrong\n");
}

#[test]
fn a_check_of_consistency_is_not_repeated() {
    assert_eq!(run(&[], FAILS_ONCE), "1 failed: example\n    port in use\n");
    let report = run(&["--may-repeat"], &format!("echo {NEVER_REPEAT}; {FAILS_ONCE}"));
    assert!(report.starts_with("1 failed: example"), "{report}");
}

#[test]
fn a_test_that_hangs_is_stopped() {
    let report = run(&["--limit=1"], "exec sleep 500");
    assert_eq!(report, "1 failed: example\n    stopped at the time limit of 1 s\n");
}

#[test]
fn the_report_has_the_panic_instead_of_the_logs_after_it() {
    let script =
        "echo \"thread 'a' panicked at a.rs:1\"; echo why; echo ---- log of r0; seq 99; false";
    assert_eq!(run(&[], script), "1 failed: example\n    thread 'a' panicked at a.rs:1\n    why\n");
}

/// Runs `tests/changed` in a repository in which these files are new.
fn suites_for(paths: &[&str]) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let script = r#"git init -q && git -c user.name=a -c user.email=a@b.example commit -qm a --allow-empty
        for path; do mkdir -p "$(dirname "$path")" && touch "$path"; done
        "$0""#;
    let ran = Command::new("sh")
        .args(["-ec", script, concat!(env!("CARGO_MANIFEST_DIR"), "/tests/changed")])
        .args(paths)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .current_dir(folder.path())
        .output()
        .unwrap();
    assert!(ran.status.success(), "{ran:?}");
    String::from_utf8(ran.stdout).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn changed_paths_select_their_suites() {
    assert_eq!(suites_for(&[]), [""; 0]);
    assert_eq!(suites_for(&["tests/manual/a page", "tests/site/run"]), ["manual", "site"]);
    let suites = ["integration", "servers", "slow", "unit-long"];
    assert_eq!(suites_for(&["src/backup/new.rs"]), suites);
}

#[test]
fn the_rules_for_changed_paths_name_existing_suites_and_paths() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let listed = Command::new(root.join("tests/run")).arg("--list").output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();

    let rules = include_str!("../../changed.txt").lines().filter(|line| !line.starts_with('#'));
    for (patterns, suites) in rules.filter_map(|line| line.split_once(": ")) {
        for suite in suites.split(' ') {
            assert!(listed.contains(&format!("\n{suite} ")), "there is no suite {suite}");
        }
        for path in patterns.split(' ').filter(|pattern| !pattern.contains('*')) {
            assert!(root.join(path).exists(), "there is no {path}");
        }
    }
}
