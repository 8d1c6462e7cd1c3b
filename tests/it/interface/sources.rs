//! The source code of the product, for the few items that neither definitions nor a running replica
//! show. Nothing depends on the file in which an item is.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex_lite::Regex;

/// Folders and modules that are not part of the product.
const EXCLUDED: [&str; 3] = ["target", "chaos", "tests"];

/// The text of each Rust file, without its unit tests.
pub(super) static SOURCES: LazyLock<Vec<String>> =
    LazyLock::new(|| read(Path::new(env!("CARGO_MANIFEST_DIR"))));

fn read(folder: &Path) -> Vec<String> {
    let mut sources = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_stem().unwrap().to_string_lossy();
        if name.starts_with('.') || name.ends_with("_tests") || EXCLUDED.contains(&&*name) {
            continue;
        }
        if path.is_dir() {
            sources.extend(read(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            sources.push(text.split("mod tests {").next().unwrap().to_owned());
        }
    }
    sources
}

/// The first group of each match of `pattern`.
pub(super) fn captures<'a>(
    pattern: &str,
    texts: impl IntoIterator<Item = &'a String>,
) -> Vec<String> {
    let pattern = Regex::new(pattern).unwrap();
    let found = texts.into_iter().flat_map(|text| pattern.captures_iter(text));
    found.map(|groups| groups[1].to_owned()).collect()
}
