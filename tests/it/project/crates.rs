//! What keeps builds short: the dependencies between the crates, and their features.

use std::collections::BTreeSet;
use std::process::Command;

/// One line for each package that cargo would build, with its features.
fn packages(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--prefix=none", "--format={p} [{f}]"])
        .args(selection)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty());
    lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_tests_of_one_crate_reuse_all_dependencies_of_the_workspace() {
    let (all, one) = (packages(&["--workspace"]), packages(&["--package=muster-workspace-hack"]));
    let missing: Vec<_> = all.difference(&one).filter(|line| !line.starts_with("muster")).collect();
    assert!(missing.is_empty(), "add to tests/workspace-hack/Cargo.toml: {missing:#?}");
}

/// Cargo compiles a crate twice if build scripts and the program need it with different features.
#[test]
fn build_scripts_and_the_program_share_their_dependencies() {
    let all = packages(&["--workspace"]);
    let mut seen = BTreeSet::new();
    let mut compiled_twice = Vec::new();
    for line in &all {
        let (package, _features) = line.split_once(" [").unwrap();
        if !seen.insert(package) {
            compiled_twice.push(package.split(' ').next().unwrap());
        }
    }
    // Nothing large depends on the second copy of this one.
    let accepted = ["winnow"];
    assert_eq!(
        compiled_twice, accepted,
        "give both the same features in tests/workspace-hack/Cargo.toml"
    );
}

#[test]
fn crates_do_not_depend_on_what_they_need_not_be_compiled_for() {
    for (package, other) in [
        ("muster-tools", "muster-actors "),
        ("muster-chaos", "muster-actors "),
        ("muster-fuzz", "muster-actors "),
        ("muster-actors", "muster-proto "),
        ("muster-proto", "muster-log "),
        ("muster-notifications", "muster-backup "),
    ] {
        let used = packages(&["--package", package]);
        assert!(!used.iter().any(|line| line.starts_with(other)), "{package} depends on {other}");
    }
}

#[test]
fn the_binary_does_not_enable_the_hooks_of_the_simulator() {
    let used = packages(&["--package=muster", "--edges=no-dev"]);
    let hooks = used.iter().find(|line| line.starts_with("muster-hooks ")).unwrap();
    assert!(hooks.ends_with("[]"), "{hooks}");
}

#[test]
fn the_tests_reuse_the_build_of_the_demo() {
    let tests = packages(&["--workspace"]);
    let demo = packages(&["--edges=normal,no-proc-macro"]);
    let compiled_again: Vec<_> = demo.difference(&tests).collect();
    assert!(compiled_again.is_empty(), "the tests select other features: {compiled_again:#?}");
}

#[test]
fn plain_cargo_test_selects_every_crate() {
    let all = packages(&["--workspace", "--depth=0"]);
    assert_eq!(packages(&["--depth=0"]), all, "add the crate to default-members in Cargo.toml");
}

#[test]
fn all_crates_of_the_shipped_binary_are_optimized() {
    let manifest: toml::Table = include_str!("../../../Cargo.toml").parse().unwrap();
    let overrides = |profile: &str| manifest["profile"][profile]["package"].as_table().unwrap();

    for (package, settings) in overrides("release") {
        assert_ne!(settings.get("opt-level"), Some(&0.into()), "{package} is not optimized");
    }
}
