//! Where the links of a page lead.

use crate::{Page, file};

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

    let mut parts: Vec<&str> = page.path.split('/').collect();
    parts.pop();
    for part in relative.split('/') {
        if part != ".." {
            parts.push(part);
        } else if parts.pop().is_none() {
            return Target::Repository;
        }
    }

    let path = parts.join("/");
    if file(&path).is_some() { Target::Manual { path, anchor } } else { Target::Repository }
}
