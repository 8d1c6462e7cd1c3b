//! A list of items of the interface, and its comparison with the released list.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

/// Items with their properties. As text, each item is a line such as `item: property property`.
#[derive(Debug, Default)]
pub(super) struct List(BTreeMap<String, BTreeSet<String>>);

/// Whether the tests write the lists of a new release.
pub(super) fn is_new_release() -> bool {
    std::env::var_os("MUSTER_TEST_NEW_RELEASE").is_some()
}

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/interface/{name}.txt"))
}

impl List {
    fn released(name: &str) -> List {
        List::parse(&fs::read_to_string(file(name)).unwrap())
    }

    fn parse(text: &str) -> List {
        let mut list = List::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (item, properties) = line.split_once(": ").unwrap_or((line, ""));
            list.add(item, properties.split_whitespace());
        }
        list
    }

    pub(super) fn add(&mut self, item: &str, properties: impl IntoIterator<Item: Into<String>>) {
        self.0.entry(item.to_owned()).or_default().extend(properties.into_iter().map(Into::into));
    }

    pub(super) fn items(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Describes each item and property of `released` that this list does not have.
    fn lacks(&self, released: &List) -> Vec<String> {
        let lacks = |(item, properties): (&String, &BTreeSet<String>)| {
            let Some(current) = self.0.get(item) else { return Some(format!("{item} is gone")) };
            let lost = words(properties.difference(current));
            (!lost.is_empty()).then(|| format!("{item} has lost {lost}; it has {}", words(current)))
        };
        released.0.iter().filter_map(lacks).collect()
    }

    /// Fails unless this list has all of the released list `name`. For a new release, it then
    /// replaces that list; `legend` becomes its first line.
    pub(super) fn assert_keeps(&self, name: &str, legend: &str) {
        let lacks = self.lacks(&List::released(name)).join("\n");
        assert!(lacks.is_empty(), "the released interface ({name}.txt) is broken:\n{lacks}");
        if is_new_release() {
            let text = format!("# {legend}\n# Generated at a release: see ../README.md.\n{self}");
            fs::write(file(name), text).unwrap();
        }
    }
}

impl fmt::Display for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(item, properties)| {
            let separator = if properties.is_empty() { "" } else { ": " };
            writeln!(f, "{item}{separator}{}", words(properties))
        })
    }
}

fn words<'a>(words: impl IntoIterator<Item = &'a String>) -> String {
    words.into_iter().map(String::as_str).collect::<Vec<_>>().join(" ")
}

#[test]
fn additions_are_compatible_and_removals_are_not() {
    let released = List::parse("# legend\nstatus\nstatus --output: -o value\n");
    let lacks = |current: &str| List::parse(current).lacks(&released);
    assert_eq!(released.to_string(), "status\nstatus --output: -o value\n");
    assert_eq!(lacks("status: st\nstatus --output: -o =json value\nversion"), [""; 0]);
    assert_eq!(lacks("status"), ["status --output is gone"]);
    assert_eq!(
        lacks("status\nstatus --output: -O value"),
        ["status --output has lost -o; it has -O value"]
    );
}
