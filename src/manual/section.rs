//! A heading with its text and its subsections.

use std::collections::BTreeMap;
use std::ops::Range;

use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd};

use crate::Page;

#[derive(Clone, Debug)]
pub struct Section {
    pub page: Page,
    pub heading: String,
    /// The fragment of its URL, which is the same as on GitHub.
    pub anchor: String,
    pub(crate) level: HeadingLevel,
    /// The position in the page's Markdown.
    pub(crate) range: Range<usize>,
}

impl Page {
    /// In the order of their headings. The first section is the whole page.
    pub fn sections(self) -> Vec<Section> {
        let mut sections: Vec<Section> = Vec::new();
        let mut is_in_heading = false;
        for (event, range) in self.events() {
            match event {
                Event::Start(Tag::Heading { level, .. }) => {
                    for earlier in sections.iter_mut().filter(|earlier| earlier.level >= level) {
                        earlier.range.end = earlier.range.end.min(range.start);
                    }
                    let range = range.start..self.markdown.len();
                    let (heading, anchor) = (String::new(), String::new());
                    sections.push(Section { page: self, heading, anchor, level, range });
                    is_in_heading = true;
                }
                Event::End(TagEnd::Heading(_)) => is_in_heading = false,
                Event::Text(text) | Event::Code(text) if is_in_heading => {
                    if let Some(section) = sections.last_mut() {
                        section.heading.push_str(&text);
                    }
                }
                _ => {}
            }
        }

        assign_anchors(&mut sections);
        sections
    }

    pub(crate) fn events(self) -> impl Iterator<Item = (Event<'static>, Range<usize>)> {
        Parser::new_ext(self.markdown, Options::ENABLE_TABLES).into_offset_iter()
    }
}

/// A repeated heading gets a number, as on GitHub.
fn assign_anchors(sections: &mut [Section]) {
    let mut counts = BTreeMap::<String, usize>::new();
    for section in sections {
        let anchor = muster_text::heading_anchor(&section.heading);
        let count = counts.entry(anchor.clone()).or_default();
        section.anchor = if *count == 0 { anchor } else { format!("{anchor}-{count}") };
        *count += 1;
    }
}

impl Section {
    pub fn is_whole_page(&self) -> bool {
        self.level == HeadingLevel::H1
    }

    /// The sections directly below this one.
    pub fn subsections(&self) -> Vec<Section> {
        let mut below = self.page.sections();
        below.retain(|it| it.level > self.level && self.range.contains(&it.range.start));
        let highest = below.iter().map(|section| section.level).min();
        below.retain(|section| Some(section.level) == highest);
        below
    }

    /// The whole page is parsed, because links may be defined outside of the section.
    pub(crate) fn events(&self) -> impl Iterator<Item = (Event<'static>, Range<usize>)> {
        self.page.events().filter(|(_, range)| self.range.contains(&range.start))
    }

    /// Whether a block of HTML is a comment. Comments contain instructions for the tests of the manual.
    pub(crate) fn is_comment(&self, block: &Range<usize>) -> bool {
        let text = self.page.markdown.get(block.clone()).unwrap_or_default();
        text.trim_start().starts_with("<!--")
    }
}
