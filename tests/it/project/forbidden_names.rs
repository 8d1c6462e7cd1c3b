//! Names that a part of the source must not use, where the dependencies of its crate allow them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use expect_test::expect;

/// Functions that read text in one encoding only or without a size limit, or quote keys in their
/// errors.
const FORBIDDEN_READERS: &[&str] = &[
    "read_to_string",
    "pem_slice_iter",
    "from_pem_slice",
    "pem_file_iter",
    "from_pem_file(",
    "parse_x509_pem",
];

/// The ways to write a command to the log.
const WRITES: &[&str] = &["Proposer", ".propose"];

/// Folders, texts that their code must not contain, and the reason.
const FORBIDDEN: &[(&str, &[&str], &str)] = &[
    (
        "src/state",
        &[
            "muster_cluster",
            "tokio::",
            "async ",
            "std::fs",
            "std::net",
            "Instant",
            "SystemTime",
            "UNIX_EPOCH",
            "std::env",
            "rand::",
            "tracing::",
            "f64",
            "f32",
        ],
        "the state must depend only on the log",
    ),
    (
        "cluster/src/core",
        &["tokio::", "async ", "std::fs", "std::net", "Instant::now", "std::env", "rand::rng("],
        "the core must depend only on its inputs, so that a simulation can be replayed",
    ),
    (
        "cluster/src",
        &["muster_proto", "muster_log", "muster_state"],
        "consensus is independent of the application",
    ),
    ("cluster/src", FORBIDDEN_READERS, "use muster-text to read files of users"),
    ("src", FORBIDDEN_READERS, "use muster-text to read files of users"),
    ("src", &["actix_web::test", "actix_http::test"], "these helpers are only for tests"),
    ("src/cli", &["raft::"], "the command line is independent of the storage"),
    ("src/tools", &["raft::"], "the command line is independent of the storage"),
    ("src/api", WRITES, "send a message to an actor"),
    ("src/actors/context", WRITES, "send a message to an actor"),
    ("src/login", WRITES, "send a message to an actor"),
    ("src/serve", WRITES, "send a message to an actor"),
    ("src/web", WRITES, "send a message to an actor"),
    ("proto/log", &["Instant", "SystemTime", "UNIX_EPOCH"], "log time must not read a clock"),
    ("proto", &["muster_cluster", "muster_state"], "messages have no dependencies"),
];

#[test]
fn modules_do_not_use_forbidden_names() {
    let files = checked_files().into_iter();
    let found: Vec<String> = files.flat_map(|file| forbidden_names(&file, &read(&file))).collect();
    assert!(found.is_empty(), "forbidden names:\n{}", found.join("\n"));
}

#[test]
fn only_the_state_knows_features_up_to_the_floor() {
    let levels = read(&root().join("src/state/level.rs"));
    let newer = levels.split(&format!("// Level {}\n", muster_state::level::FLOOR + 1)).nth(1);
    let newer = newer.and_then(|text| text.split("\n}").next()).unwrap_or_default();
    let usage = regex_lite::Regex::new(r"\bFeature::(\w+)").unwrap();

    let mut found = Vec::new();
    for file in checked_files().iter().filter(|file| !file.starts_with(root().join("src/state"))) {
        for name in usage.captures_iter(&read(file)) {
            if !newer.contains(&format!("    {},", &name[1])) {
                found.push(format!("{}: {}", file.display(), &name[0]));
            }
        }
    }
    assert!(found.is_empty(), "every serving replica has these features:\n{}", found.join("\n"));
}

#[test]
fn a_forbidden_name_is_found_in_the_state_machine_and_the_core() {
    for (file, function) in
        [("src/state/lib.rs", "pub fn apply("), ("cluster/src/core/mod.rs", "pub fn step(")]
    {
        let file = root().join(file);
        assert!(checked_files().contains(&file), "{}", file.display());
        let source = read(&file);
        let body = source.find(function).unwrap();
        let body = body + source[body..].find("{\n").unwrap() + 2;
        for (code, name) in [
            ("tokio::task::yield_now();", "tokio::"),
            ("let _ = (\"http://a\", std::env::args());", "std::env"),
            ("use std::{\n    cmp,\n    fs::{self, File},\n};", "std::fs"),
        ] {
            let mutant = format!("{}{code}\n{}", &source[..body], &source[body..]);
            let found = forbidden_names(&file, &mutant);
            assert!(found.len() == 1 && found[0].contains(name), "{code}: {found:?}");
        }
    }
}

#[test]
fn only_comments_and_test_items_are_skipped() {
    let source = "\
#[cfg(test)]
#[path = \"a.rs\"]
mod tests;
use a::{b, c::{d, e}}; // comment
impl A {
    #[cfg(test)]
    fn test_only(
    ) {
        if a {
        }
    }
    fn product() {}
}
#[cfg(test)]
mod tests {
    fn test() {
    }
}
fn last() {}
";
    let lines = code_lines(source);
    let lines: Vec<_> = lines.iter().map(|(number, line)| (*number, line.trim())).collect();
    let expected = [
        (4, "use a::b a::c::d a::c::e"),
        (5, "impl A {"),
        (12, "fn product() {}"),
        (13, "}"),
        (19, "fn last() {}"),
    ];
    assert_eq!(lines, expected);
}

/// A task or thread that outlives a request must be started by the supervisor, or its end stays
/// unnoticed. `UPDATE_EXPECT=1` adds one that is short-lived, or that holds a guard.
#[test]
fn only_the_listed_files_start_tasks_and_threads_themselves() {
    let calls = ["tokio::spawn(", "task::spawn(", "thread::spawn(", "thread::Builder", "JoinSet"];
    let mut list = String::new();
    for file in
        source_files("src").iter().filter(|file| !["cli", "tools"].contains(&&*module_of(file)))
    {
        let lines = code_lines(&read(file));
        if lines.iter().any(|(_, line)| calls.iter().any(|call| line.contains(call))) {
            list.extend([file.strip_prefix(root()).unwrap().to_str().unwrap(), "\n"]);
        }
    }
    expect![[r#"
        src/actors/audit_sink.rs
        src/actors/context/mailbox.rs
        src/actors/heartbeat/mod.rs
        src/actors/notifier/delivery.rs
        src/actors/notifier/mod.rs
        src/agent/probes/url.rs
        src/api/stream.rs
        src/base/net/bench_connection.rs
        src/base/runtime/supervisor/mod.rs
        src/base/runtime/telemetry/log_writer.rs
        src/identity/connectors/ldap/ambiguous_names.rs
        src/identity/connectors/ldap/connection.rs
        src/identity/connectors/ldap/mod.rs
        src/identity/connectors/ldap/transport.rs
        src/serve/membership_log.rs
        src/web/workers.rs
    "#]]
    .assert_eq(&list);
}

fn checked_files() -> BTreeSet<PathBuf> {
    FORBIDDEN.iter().flat_map(|(folder, ..)| source_files(folder)).collect()
}

/// The forbidden names in `source`, which is the content of `file`.
fn forbidden_names(file: &Path, source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let lines = code_lines(source);
    let rules = FORBIDDEN.iter().filter(|(folder, ..)| file.starts_with(root().join(folder)));
    for (_, texts, reason) in rules {
        for (number, line) in &lines {
            for text in texts.iter().filter(|text| line.contains(**text)) {
                found.push(format!("{}:{number}: `{text}`: {reason}", file.display()));
            }
        }
    }
    found
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap()
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// The source files below a folder of the repository, except for those of tests.
fn source_files(folder: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![root().join(folder)];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(&next).unwrap_or_else(|e| panic!("{}: {e}", next.display())) {
            let path = entry.unwrap().path();
            let stem = path.file_stem().unwrap().to_string_lossy().into_owned();
            if stem == "tests" || stem.ends_with("_tests") {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "rs") {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// The top-level module of a file in `src`.
fn module_of(file: &Path) -> String {
    let path = file.strip_prefix(root().join("src")).unwrap();
    let first = path.components().next().unwrap().as_os_str().to_string_lossy();
    first.trim_end_matches(".rs").to_owned()
}

/// The numbered lines of formatted code, without comments and without the items for tests. A `use`
/// is one line with all its paths in full.
fn code_lines(source: &str) -> Vec<(usize, String)> {
    let mut lines = (1..).zip(source.lines().map(without_comment));
    let mut code = Vec::new();
    while let Some((number, line)) = lines.next() {
        let mut rest = lines.by_ref().map(|(_, line)| line);
        if let Some(indent) = line.strip_suffix("#[cfg(test)]") {
            let is_item = |line: &&str| !line.is_empty() && !line.trim_start().starts_with("#[");
            if !rest.find(is_item).unwrap().ends_with([';', ',', '}']) {
                let is_end = |line: &str| ["}", "};", "},", "];", ");"].contains(&line);
                let end = rest.find(|line| line.strip_prefix(indent).is_some_and(is_end));
                assert!(end.is_some(), "the item for tests in line {number} has no end");
            }
        } else if let Some(start) = use_tree(line) {
            let mut tree = start.to_owned();
            while !tree.ends_with(';') {
                tree.push_str(rest.next().unwrap().trim());
            }
            code.push((number, format!("use {}", full_paths(&tree).join(" "))));
        } else {
            code.push((number, line.to_owned()));
        }
    }
    code
}

/// A comment follows white space; the slashes of a URL do not.
fn without_comment(line: &str) -> &str {
    if line.starts_with("//") { "" } else { line.split(" //").next().unwrap().trim_end() }
}

/// What follows `use`, if the line starts such a declaration.
fn use_tree(line: &str) -> Option<&str> {
    let (before, tree) = line.trim_start().split_once("use ")?;
    let is_public = before == "pub " || before.starts_with("pub(") && before.ends_with(") ");
    let is_path = tree.split(' ').next()?.contains("::");
    (is_path && (before.is_empty() || is_public)).then_some(tree)
}

/// `a::b` and `a::c` for `a::{b, c};`.
fn full_paths(tree: &str) -> Vec<String> {
    let (mut paths, mut prefixes) = (Vec::new(), Vec::new());
    for part in tree.split_inclusive(['{', '}', ',', ';']) {
        let (name, separator) = part.trim_start().split_at(part.trim_start().len() - 1);
        if separator == "{" {
            prefixes.push(name);
        } else if !name.is_empty() {
            paths.push(prefixes.concat() + name);
        }
        if separator == "}" {
            prefixes.pop();
        }
    }
    paths
}
