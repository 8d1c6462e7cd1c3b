//! The table in `tests/requirements.md` defines the IDs that names of tests and comments cite.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex_lite::Regex;

const TABLE: &str = include_str!("../../requirements.md");

fn defined_ids() -> BTreeSet<String> {
    let ids = TABLE.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    ids.map(str::to_owned).collect()
}

#[test]
fn each_requirement_has_a_test() {
    let tested = ids_in_test_names(&sources());
    let untested: Vec<String> = defined_ids().difference(&tested).cloned().collect();
    assert!(untested.is_empty(), "no test has these IDs in its name: {untested:?}");
}

#[test]
fn each_cited_id_is_defined() {
    let sources = sources();
    let mut cited = ids_in_test_names(&sources);
    let in_comment = Regex::new(r"\bD-(\d\d)\b").unwrap();
    for line in sources.lines().filter(|line| line.contains("D-")) {
        cited.extend(in_comment.captures_iter(line).map(|it| format!("d{}", &it[1])));
    }
    let undefined: Vec<String> = cited.difference(&defined_ids()).cloned().collect();
    assert!(undefined.is_empty(), "tests/requirements.md lacks these IDs: {undefined:?}");
}

fn ids_in_test_names(sources: &str) -> BTreeSet<String> {
    let id = Regex::new(r"^(d|pitfall)\d\d$").unwrap();
    let names = sources.lines().filter_map(|line| line.split_once("fn ")?.1.split('(').next());
    let words: BTreeSet<&str> = names.flat_map(|name| name.split('_')).collect();
    words.into_iter().filter(|word| id.is_match(word)).map(str::to_owned).collect()
}

/// The text of all source files that have tests.
fn sources() -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    ["src", "cluster/src", "tests/it"].map(|folder| read_all(&root.join(folder))).concat()
}

fn read_all(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| read_all(&entry.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap_or_default(),
    }
}
