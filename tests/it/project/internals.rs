//! The internal documents agree with the code.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use muster_state::level;
use regex_lite::Regex;

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

fn captures(pattern: &str, text: &str) -> BTreeSet<String> {
    Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
}

fn sources_in(folder: &Path) -> String {
    let mut text = String::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        text += &if path.is_dir() { sources_in(&path) } else { fs::read_to_string(path).unwrap() };
    }
    text
}

#[test]
fn the_table_of_actors_has_every_actor() {
    let sources = sources_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/actors"));
    let actors = captures(r#"(?m)^    const NAME: &'static str = "(\w+)";"#, &sources);

    let page = read("docs/internals/actors.md");
    let table = page.split("\n## ").find(|section| section.starts_with("Actors\n")).unwrap();
    assert_eq!(captures(r"(?m)^\| `(\w+)` \|", table), actors);
    assert!(actors.len() == 10 && page.contains("runs ten "), "correct the number of actors");
}

#[test]
fn the_documents_name_the_newest_feature_level() {
    let newest = BTreeSet::from([level::NEWEST.to_string()]);
    let consensus = read("docs/internals/consensus.md");
    for pattern in [
        r"\| feature level of the state \| 1 to (\d+) \|",
        r"\| data directory \| 1 to (\d+) \|",
        r#"\{"format":(\d+),"incarnation""#,
    ] {
        assert_eq!(captures(pattern, &consensus), newest, "{pattern}");
    }
}
