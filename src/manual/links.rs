//! Where the links of a page lead.

use crate::{CHANGELOG_PAGE, Page, file};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target<'a> {
    /// The path is below `docs/`, and the anchor may be empty.
    Manual {
        path: String,
        anchor: &'a str,
    },
    Web(&'a str),
    /// A file of the repository that is not part of the manual, and so not of the binary.
    Repository,
}

pub(crate) fn resolve(page: Page, link: &str) -> Target<'_> {
    if link.contains("://") {
        return Target::Web(link);
    }
    let (relative, anchor) = link.split_once('#').unwrap_or((link, ""));
    if relative.is_empty() {
        return Target::Manual { path: page.path.to_owned(), anchor };
    }

    // Links are written for the repository, so this is a path from its root.
    let mut parts: Vec<&str> = Vec::new();
    if page.path != CHANGELOG_PAGE {
        parts.push("docs");
        parts.extend(page.path.split('/'));
        parts.pop();
    }
    for part in relative.split('/') {
        if part != ".." {
            parts.push(part);
        } else if parts.pop().is_none() {
            return Target::Repository;
        }
    }

    let path = match parts.as_slice() {
        ["docs", below @ ..] => below.join("/"),
        [CHANGELOG_PAGE] => CHANGELOG_PAGE.to_owned(),
        _ => return Target::Repository,
    };
    if file(&path).is_some() { Target::Manual { path, anchor } } else { Target::Repository }
}
