//! The links of the manual resolve, and so do the files and functions that it names.

use std::fs;
use std::path::{Path, PathBuf};

use regex_lite::Regex;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn pages() -> Vec<PathBuf> {
    let (mut pages, mut directories) = (Vec::new(), vec![PathBuf::from(ROOT)]);
    while let Some(directory) = directories.pop() {
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let name = path.file_name().unwrap().to_str().unwrap();
            if path.is_dir()
                && !name.starts_with('.')
                && !["target", "node_modules"].contains(&name)
            {
                directories.push(path);
            } else if path.extension().is_some_and(|it| it == "md") {
                pages.push(path);
            }
        }
    }
    assert!(pages.len() > 20, "{pages:?}");
    pages
}

/// The anchors of the headings, as GitHub numbers them.
fn anchors(page: &Path) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    let mut anchors = Vec::new();
    for line in fs::read_to_string(page).unwrap().lines().filter(|line| line.starts_with('#')) {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let name = title.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "");
        let earlier = names.iter().filter(|it| **it == name).count();
        anchors.push(if earlier == 0 { name.clone() } else { format!("{name}-{earlier}") });
        names.push(name);
    }
    anchors
}

#[test]
fn links_and_anchors_resolve() {
    let link = Regex::new(r"\]\(([^):#\s]*)(?:#([^)\s]+))?\)").unwrap();
    let mut broken = Vec::new();
    for page in pages() {
        for found in link.captures_iter(&fs::read_to_string(&page).unwrap()) {
            let target =
                if found[1].is_empty() { page.clone() } else { page.with_file_name(&found[1]) };
            let has = |anchor: &str| anchors(&target).iter().any(|it| it == anchor);
            if !target.exists() || found.get(2).is_some_and(|anchor| !has(anchor.as_str())) {
                broken.push(format!("{}: {}", page.display(), &found[0]));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn named_files_and_functions_exist() {
    let path =
        Regex::new(r"`((?:src|cluster|proto|tests/it)/[\w/.-]*)(?:::(?:\w+::)*(\w+))?`").unwrap();
    let mut missing = Vec::new();
    for page in pages() {
        for found in path.captures_iter(&fs::read_to_string(&page).unwrap()) {
            let file = Path::new(ROOT).join(&found[1]);
            let file = if file.exists() { file } else { page.with_file_name(&found[1]) };
            let has = |name: &str| fs::read_to_string(&file).unwrap().contains(&format!(" {name}"));
            if !file.exists() || found.get(2).is_some_and(|name| !has(name.as_str())) {
                missing.push(format!("{}: {}", page.display(), &found[0]));
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}
