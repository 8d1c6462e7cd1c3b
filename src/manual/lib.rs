//! The manual of this release. Replicas serve it and the command line prints it, so that an operator has the
//! runbooks of the running version during an outage. The Markdown in `docs/` is the only source.

mod contents;
mod html;
mod links;
mod search;
mod section;
mod tables;
mod terminal;
mod terms;

use std::sync::OnceLock;

pub use contents::{Chapter, contents};
pub use search::{Hit, search};
pub use section::Section;

/// The content of each file, by its path below `docs/`.
type Files = &'static [(&'static str, &'static [u8])];

static FILES: OnceLock<Files> = OnceLock::new();

/// The page with the conventions and the alerts. The procedures are in the directory of the same name.
pub const RUNBOOKS_PAGE: &str = "runbooks.md";

/// The page that lists all others.
pub const INDEX_PAGE: &str = "README.md";

/// The only page that is beside `docs/` in the repository, and not below it.
const CHANGELOG_PAGE: &str = "CHANGELOG.md";

/// The program passes the table of `muster-manual-files` when it starts. Until then, the manual is empty.
pub fn load(files: Files) {
    FILES.get_or_init(|| files);
}

fn files() -> Files {
    FILES.get().copied().unwrap_or_default()
}

/// A file below `docs/`, such as `images/etcd.svg`.
pub fn file(path: &str) -> Option<&'static [u8]> {
    files().iter().find(|(known, _)| *known == path).map(|(_, content)| *content)
}

#[derive(Clone, Copy, Debug)]
pub struct Page {
    /// Below `docs/`, such as `guides/backups.md`.
    pub path: &'static str,
    markdown: &'static str,
}

impl Page {
    pub fn all() -> impl Iterator<Item = Page> {
        let pages = files().iter().filter(|(path, _)| path.rsplit('.').next() == Some("md"));
        pages.filter_map(|(path, content)| {
            Some(Page { path, markdown: str::from_utf8(content).ok()? })
        })
    }

    pub fn at(path: &str) -> Option<Page> {
        Page::all().find(|page| page.path == path)
    }

    fn has_runbooks(self) -> bool {
        self.path == RUNBOOKS_PAGE || self.path.starts_with("runbooks/")
    }
}

/// All procedures and alerts, without the titles of their pages.
pub fn runbooks() -> Vec<Section> {
    let sections = Page::all().filter(|page| page.has_runbooks()).flat_map(Page::sections);
    sections.filter(|section| !section.is_whole_page()).collect()
}

/// Finds a runbook by its heading or its anchor, in any case. Another part of the manual is named
/// like `guides/backups` or `guides/backups#test-a-backup`.
pub fn find(name: &str) -> Option<Section> {
    let anchor = muster_text::heading_anchor(name);
    if let Some(runbook) = runbooks().into_iter().find(|section| section.anchor == anchor) {
        return Some(runbook);
    }

    let (path, anchor) = name.split_once('#').unwrap_or((name, ""));
    let page = Page::at(path).or_else(|| Page::at(&format!("{path}.md")))?;
    page.sections().into_iter().find(|section| anchor.is_empty() || section.anchor == anchor)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_runbook_is_found_by_its_heading_its_anchor_or_its_page() {
        load(muster_manual_files::FILES);
        for name in [
            "A node is dead",
            "a-node-is-dead",
            " A NODE IS DEAD",
            "runbooks/replicas#a-node-is-dead",
        ] {
            assert_eq!(find(name).unwrap().heading, "A node is dead", "{name}");
        }
        assert!(find("runbooks/recovery").unwrap().is_whole_page());
        assert!(find("a node").is_none() && find("runbooks/recovery#none").is_none());
    }

    #[test]
    fn no_two_runbooks_have_the_same_name() {
        load(muster_manual_files::FILES);
        let anchors: BTreeSet<String> = runbooks().into_iter().map(|it| it.anchor).collect();
        assert_eq!(anchors.len(), runbooks().len());
    }

    #[test]
    fn a_runbook_has_its_subsections_but_not_the_next_runbook_or_the_steps_of_tests() {
        load(muster_manual_files::FILES);
        let runbook = find("Undo a mistake").unwrap();
        for text in [runbook.to_html("/docs"), runbook.to_terminal("show")] {
            assert!(text.contains("muster backup create") && text.contains("Go back to a backup"));
            assert!(!text.contains("A majority was reverted") && !text.contains("<!--"), "{text}");
            assert!(!text.contains("do sleep 2"), "{text}");
        }
    }

    #[test]
    fn every_link_in_the_terminal_names_something_that_can_be_printed() {
        load(muster_manual_files::FILES);
        for runbook in runbooks() {
            let text = runbook.to_terminal("SHOW");
            for (_, name) in text.lines().filter_map(|line| line.split_once("SHOW ")) {
                assert!(find(name).is_some(), "{}: {name}", runbook.heading);
            }
        }
    }
}
