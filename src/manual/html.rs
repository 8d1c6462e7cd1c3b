//! A section as HTML.

use pulldown_cmark::{CowStr, Event, HeadingLevel, Tag, TagEnd};

use crate::Section;
use crate::links::{Target, resolve};
use crate::tables::with_labels;

impl Section {
    /// `base` is the URL at which `docs/` is served. A link to any other file of the repository
    /// becomes plain text, so that no link is dead.
    pub fn to_html(&self, base: &str) -> String {
        let sections = self.page.sections();
        let mut events = Vec::new();
        let mut comment = 0..0;
        let mut is_in_omitted_link = false;

        for (mut event, range) in self.events() {
            if event == Event::Start(Tag::HtmlBlock) && self.is_comment(&range) {
                comment = range.clone();
            }
            if comment.contains(&range.start) {
                continue;
            }

            if let Event::Start(Tag::Heading { id, level, .. }) = &mut event {
                let section = sections.iter().find(|section| section.range.start == range.start);
                *id = section.map(|section| CowStr::from(section.anchor.clone()));
                *level = self.level_in_page(*level);
            } else if let Event::End(TagEnd::Heading(level)) = &mut event {
                *level = self.level_in_page(*level);
            } else if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) =
                &mut event
            {
                let Some(url) = self.url_of(dest_url, base) else {
                    is_in_omitted_link = true;
                    continue;
                };
                *dest_url = url.into();
            } else if is_in_omitted_link
                && matches!(event, Event::End(TagEnd::Link | TagEnd::Image))
            {
                is_in_omitted_link = false;
                continue;
            }
            events.push(event);
        }

        let mut html = String::new();
        pulldown_cmark::html::push_html(&mut html, with_labels(events).into_iter());
        html
    }

    /// The section's own heading is the title of its page.
    #[expect(
        clippy::as_conversions,
        reason = "the library has no other conversion of a level to a number"
    )]
    fn level_in_page(&self, level: HeadingLevel) -> HeadingLevel {
        let depth = (level as usize).saturating_sub(self.level as usize);
        HeadingLevel::try_from(depth + 1).unwrap_or(level)
    }

    fn url_of(&self, link: &str, base: &str) -> Option<String> {
        match resolve(self.page, link) {
            Target::Manual { path, anchor: "" } => Some(format!("{base}/{path}")),
            Target::Manual { path, anchor } => Some(format!("{base}/{path}#{anchor}")),
            Target::Web(url) => Some(url.to_owned()),
            Target::Repository => None,
        }
    }
}
