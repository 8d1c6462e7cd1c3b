//! Tests that cannot run on this machine.

use std::io::Write as _;
use std::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/skip");

/// Reports with `tests/skip` that the current test, or a part of it, does not run. Panics in CI.
pub(crate) fn skip(remedy: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let ran = Command::new(SCRIPT).args([test, remedy]).output().unwrap();
    let report = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{report}");

    // The test harness would capture `eprint!`, and show only "ok".
    std::io::stderr().write_all(&ran.stderr).unwrap();
}

#[test]
fn skipped_tests_are_listed_and_fail_in_ci() {
    let list = tempfile::NamedTempFile::new().unwrap();
    let skip = |test: &str, ci: &str| {
        let mut command = Command::new(SCRIPT);
        command.args([test, "install it"]).env("MUSTER_TEST_SKIPPED", list.path()).env("CI", ci);
        command.output().unwrap().status.code()
    };
    assert_eq!([skip("a", ""), skip("b", "true"), skip("c", "false")], [0, 1, 0].map(Some));
    assert_eq!(std::fs::read_to_string(list.path()).unwrap(), "a: install it\nc: install it\n");
}
