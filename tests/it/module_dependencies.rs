//! The dependencies between the modules of `src`, and names that a module must not use.

use std::collections::{BTreeMap, BTreeSet};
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
            "std::time",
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
    ("cluster/src", &["muster_proto", "muster::"], "consensus is independent of the application"),
    ("cluster/src", FORBIDDEN_READERS, "use muster-text to read files of users"),
    ("src", FORBIDDEN_READERS, "use muster-text to read files of users"),
    ("src/cli", &["raft::"], "the command line is independent of the storage"),
    ("proto/src", &["muster_cluster", "muster::state"], "messages have no dependencies"),
];

/// A new dependency is a design decision. `UPDATE_EXPECT=1` updates the list.
#[test]
fn modules_depend_only_on_the_listed_modules() {
    let mut dependencies: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in source_files("src") {
        let module = module_of(&file);
        let used = dependencies.entry(module.clone()).or_default();
        used.extend(code_lines(&file).iter().flat_map(|(_, line)| modules_in(line)));
        used.remove(&module);
    }
    dependencies.remove("lib");
    let mut list = String::new();
    for (module, used) in dependencies {
        let used: Vec<String> = used.into_iter().collect();
        let lines: Vec<String> = used.chunks(7).map(|names| names.join(" ")).collect();
        list.push_str(format!("{module}: {}", lines.join("\n    ")).trim_end());
        list.push('\n');
    }
    expect![[r#"
        activation:
        actors: activation address client_tls clock data_key dial entropy
            http_client state
        address:
        agent: activation address clock dial entropy heartbeat_metadata parse_error
        api: activation actors address clock connection_limits data_key dial
            entropy heartbeat_metadata oidc_client protobuf_struct provider rate_limits reencryption
            sign_in state
        audit: actors clock state
        backup: actors client_tls clock disaster_recovery
        cli: activation address agent audit backup clock config
            connection_limits data_key dial disaster_recovery entropy escape go_duration
            migration parse_error protobuf_struct redact serve server_certificate state
            telemetry
        client_tls: server_certificate
        clock:
        config: address api backup data_key go_duration parse_error rate_limits
            redact state telemetry
        connection_limits:
        data_key:
        dial: address outbound server_certificate
        disaster_recovery: actors clock entropy state
        entropy:
        escape:
        go_duration:
        heartbeat_metadata:
        http_client: client_tls outbound
        main: cli
        migration: activation actors client_tls clock data_key disaster_recovery entropy
            provider server_certificate sign_in state
        oidc_client: client_tls clock http_client state
        ops: actors clock connection_limits escape state
        outbound:
        parse_error:
        protobuf_struct:
        provider: actors client_tls clock data_key entropy go_duration oidc_client
            outbound protobuf_struct state
        rate_limits: state
        redact:
        reencryption: actors data_key provider sign_in state
        serve: activation actors api audit backup client_tls clock
            config connection_limits data_key dial entropy oidc_client ops
            provider rate_limits redact sign_in state telemetry web
        server_certificate:
        sign_in: actors clock data_key entropy oidc_client state
        state: escape
        telemetry: escape
        web: actors connection_limits entropy provider rate_limits sign_in
    "#]]
    .assert_eq(&list);
}

#[test]
fn modules_do_not_use_forbidden_names() {
    let mut found = Vec::new();
    for (folder, texts, reason) in FORBIDDEN {
        for file in source_files(folder) {
            for (number, line) in code_lines(&file) {
                for text in texts.iter().filter(|text| line.contains(**text)) {
                    found.push(format!("{}:{number}: `{text}`: {reason}", file.display()));
                }
            }
        }
    }
    assert!(found.is_empty(), "forbidden names:\n{}", found.join("\n"));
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
            if path.is_dir() && stem != "tests" {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "rs") && !stem.ends_with("tests") {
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

/// The numbered lines of a file without comments, up to its inline tests.
fn code_lines(file: &Path) -> Vec<(usize, String)> {
    let text = fs::read_to_string(file).unwrap();
    text.lines()
        .enumerate()
        .take_while(|(_, line)| !line.trim_start().starts_with("#[cfg(test)]"))
        .map(|(at, line)| (at + 1, line.split("//").next().unwrap_or_default().to_owned()))
        .collect()
}

/// The modules after `crate::` or `muster::` on a line, also within braces.
fn modules_in(line: &str) -> Vec<String> {
    let mut modules = Vec::new();
    for prefix in ["crate::", "muster::"] {
        for (at, _) in line.match_indices(prefix) {
            if line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == ':') {
                continue;
            }
            let rest = &line[at + prefix.len()..];
            let names: Vec<&str> = match rest.strip_prefix('{') {
                Some(list) => list.split('}').next().unwrap_or_default().split(',').collect(),
                None => vec![rest],
            };
            modules.extend(names.into_iter().map(|name| first_name(name.trim())));
        }
    }
    modules.retain(|name| name.starts_with(|c: char| c.is_ascii_lowercase()));
    modules
}

fn first_name(path: &str) -> String {
    path.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}
