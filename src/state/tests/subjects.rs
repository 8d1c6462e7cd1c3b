//! The subjects of the state use each other only in the order that the crate's header shows.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const KNOW_ALL: [&str; 6] = ["lib", "command", "snapshot", "parts", "earlier_levels", "tests"];

/// The fields of `State` that are not named after their subject.
const FIELDS: [(&str, &str); 5] = [
    ("licensing", "license"),
    ("receivers", "notifications"),
    ("directories", "directory"),
    ("server", "server_info"),
    ("idempotency_cache", "idempotency"),
];

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).unwrap()
}

fn order() -> Vec<String> {
    let header = read("lib.rs");
    let list = header.split("```").nth(1).unwrap().strip_prefix("text").unwrap();
    list.replace("//!", "").split_whitespace().map(str::to_owned).collect()
}

/// The code of a file or folder, without comments and unit tests.
fn code_of(path: PathBuf) -> String {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|it| code_of(it.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|it| it != "rs") {
        return String::new();
    }
    let text = read(path);
    let lines = text.lines().take_while(|line| *line != "#[cfg(test)]");
    lines.filter(|line| !line.trim().starts_with("//")).flat_map(|line| [line, "\n"]).collect()
}

fn subjects() -> BTreeMap<String, String> {
    let paths = fs::read_dir(ROOT).unwrap().map(|it| it.unwrap().path());
    let named = paths.map(|it| (it.file_stem().unwrap().to_str().unwrap().to_owned(), code_of(it)));
    named.filter(|(name, code)| !code.is_empty() && !KNOW_ALL.contains(&name.as_str())).collect()
}

fn first_word(text: &str) -> &str {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').next().unwrap()
}

fn blocks_of_state(code: &str) -> impl Iterator<Item = &str> {
    code.split("\nimpl State {").skip(1).map(|rest| rest.split("\n}").next().unwrap())
}

/// The subject of each module, and of each field and method of `State`.
fn owners(subjects: &BTreeMap<String, String>) -> BTreeMap<String, &str> {
    let parts = read("parts.rs");
    let mut owners = BTreeMap::from(FIELDS.map(|(field, subject)| (field.to_owned(), subject)));
    for (subject, code) in subjects {
        let methods = blocks_of_state(code).flat_map(|block| block.split(" fn ").skip(1));
        let lenders = parts.split(" fn ").skip(1).filter(|method| {
            let result = first_word(method.split_once("-> ").unwrap().1);
            code.contains(&format!("struct {result}<"))
        });
        for name in methods.chain(lenders).map(first_word).chain([subject.as_str()]) {
            owners.insert(name.to_owned(), subject);
        }
    }
    owners
}

/// The modules that the code imports, and the members of `State` that it uses.
fn used_names(code: &str) -> Vec<String> {
    let as_state: String = blocks_of_state(code).map(|it| it.replace("self", "state")).collect();
    let joined: String = code.lines().chain(as_state.lines()).map(str::trim).collect();

    let mut names = Vec::new();
    for prefix in ["crate::", "state.", "before.", "after."] {
        names.extend(joined.split(prefix).skip(1));
    }
    for prefix in ["crate::{", "let State {"] {
        let lists = joined.split(prefix).skip(1).map(|rest| rest.split('}').next().unwrap());
        names.extend(lists.flat_map(|list| list.split(',')).map(str::trim));
    }
    names.into_iter().map(|name| first_word(name).to_owned()).collect()
}

#[test]
fn each_subject_uses_only_earlier_ones() {
    let order = order();
    let subjects = subjects();
    let owners = owners(&subjects);
    let rank = |subject: &str| {
        let position = order.iter().position(|it| it == subject);
        position.unwrap_or_else(|| panic!("the header of lib.rs lacks {subject}"))
    };
    assert_eq!(order.len(), subjects.len(), "{:?}", subjects.keys());

    let mut violations = Vec::new();
    for (subject, code) in &subjects {
        for name in used_names(code) {
            if let Some(owner) = owners.get(&name)
                && rank(owner) > rank(subject)
            {
                violations.push(format!("{subject} uses {name} of {owner}"));
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn imports_fields_and_handlers_count_as_uses() {
    let subjects = subjects();
    let owners = owners(&subjects);
    for (code, subject) in [
        ("use crate::{State, people};", "people"),
        ("state\n    .receivers.len()", "notifications"),
        ("\nimpl State {\n    fn a(&mut self) { self.monitor(); }\n}", "monitoring"),
    ] {
        assert!(used_names(code).iter().any(|name| owners.get(name) == Some(&subject)), "{code}");
    }
}
