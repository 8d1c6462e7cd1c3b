//! Release builds of the server contain no hooks, even if the simulator is built in the same
//! workspace.
#![expect(clippy::unwrap_used, reason = "a failed test panics")]

use std::fs;
use std::path::Path;
use std::process::Command;

/// Whether this crate, built with the simulator's feature and this value of `-C debug-assertions`,
/// passes a static assertion that hooks are disabled.
#[expect(clippy::disallowed_methods, reason = "cargo sets RUSTC")]
fn compiles_without_hooks(debug_assertions: &str) -> bool {
    let folder = std::env::temp_dir().join(format!("muster-hooks-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for name in ["mutants.rs", "points.rs"] {
        fs::copy(sources.join(name), folder.join(name)).unwrap();
    }
    let claimed = fs::read_to_string(sources.join("lib.rs")).unwrap()
        + "\nconst _: () = assert!(!LIVE, \"a hook can be set\");\n";
    let file = folder.join("lib.rs");
    fs::write(&file, claimed).unwrap();
    let status = Command::new(std::env::var("RUSTC").unwrap_or_else(|_| "rustc".into()))
        .args(["--edition=2024", "--crate-type=rlib", "--crate-name=muster_hooks"])
        .args(["--cfg", "feature=\"simulated\"", "--emit=metadata", "--out-dir"])
        .arg(&folder)
        .args(["-C", &format!("debug-assertions={debug_assertions}")])
        .arg(&file)
        .output()
        .unwrap();
    fs::remove_dir_all(&folder).unwrap();
    status.status.success()
}

#[test]
fn hooks_require_debug_assertions() {
    assert!(compiles_without_hooks("off"));
    assert!(!compiles_without_hooks("on"), "the assertion must be able to fail");
}

#[test]
fn the_release_profile_has_no_debug_assertions_and_the_simulator_enables_hooks() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |file: &str| fs::read_to_string(root.join(file)).unwrap();
    let manifest = read("Cargo.toml");
    let profile = |name: &str| {
        let rest = manifest.split(&format!("[profile.{name}]")).nth(1).unwrap();
        rest.split("\n[").next().unwrap().to_owned()
    };
    assert!(!profile("release").contains("debug-assertions"));
    assert!(read("chaos/Cargo.toml").contains("features = [\"simulated\"]"));
    assert!(read("deploy/static/build").contains("--release"));
}
