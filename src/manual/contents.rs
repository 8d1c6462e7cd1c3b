//! The table of contents, which is read from the tables of the index.

use pulldown_cmark::{Event, Tag, TagEnd};

use crate::links::{Target, resolve};
use crate::{INDEX_PAGE, Page};

/// A heading of the index, with the pages in the first column of its table.
#[derive(Clone, Debug)]
pub struct Chapter {
    pub title: String,
    /// The title and the path of each.
    pub pages: Vec<(String, String)>,
}

pub fn contents() -> Vec<Chapter> {
    let Some(index) = Page::at(INDEX_PAGE) else { return Vec::new() };
    let mut chapters = Vec::new();
    for section in index.sections().into_iter().filter(|section| !section.is_whole_page()) {
        let mut pages = Vec::new();
        let mut events = section.events().map(|(event, _)| event);
        while events.any(|event| event == Event::Start(Tag::TableRow)) {
            let first_cell = events.by_ref().take_while(|it| *it != Event::End(TagEnd::TableCell));
            pages.extend(linked_page(index, first_cell));
        }
        drop(events);
        if !pages.is_empty() {
            chapters.push(Chapter { title: section.heading, pages });
        }
    }
    chapters
}

/// None if the cell has no link to a page of the manual.
fn linked_page<'a>(index: Page, cell: impl Iterator<Item = Event<'a>>) -> Option<(String, String)> {
    let mut title = String::new();
    let mut page = None;
    for event in cell {
        match event {
            Event::Start(Tag::Link { dest_url, .. }) => {
                if let Target::Manual { path, .. } = resolve(index, &dest_url) {
                    page = Some(path);
                }
            }
            Event::Text(text) | Event::Code(text) => title.push_str(&text),
            _ => {}
        }
    }
    Some((title, page?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_contents_have_every_page() {
        crate::load(muster_manual_files::FILES);
        let listed: Vec<_> =
            contents().into_iter().flat_map(|it| it.pages).map(|(_, path)| path).collect();
        for page in Page::all().filter(|page| page.path != INDEX_PAGE) {
            assert!(listed.iter().any(|path| path == page.path), "{}", page.path);
        }
        assert!(listed.iter().any(|path| path == crate::CHANGELOG_PAGE));
    }
}
