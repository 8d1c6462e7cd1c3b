//! A section as text for a terminal: its Markdown without comments, and with its links at the end.

use std::fmt::Write as _;

use pulldown_cmark::{Event, Tag};

use crate::links::{Target, resolve};
use crate::{Page, Section};

impl Section {
    /// `command` prints another section if it is followed by a name for [`crate::find`].
    pub fn to_terminal(&self, command: &str) -> String {
        let source = |range| self.page.markdown.get(range).unwrap_or_default();
        let mut text = String::new();
        let mut copied_until = self.range.start;
        let mut references = Vec::new();

        for (event, range) in self.events() {
            if event == Event::Start(Tag::HtmlBlock) && self.is_comment(&range) {
                text.push_str(source(copied_until..range.start));
                copied_until = range.end;
            } else if let Event::Start(Tag::Link { dest_url, .. }) = event
                && let Some((label, _)) = source(range.start + 1..range.end).split_once(']')
            {
                text.push_str(source(copied_until..range.start));
                text.push_str(label);
                copied_until = range.end;

                let Some(reference) = self.reference_to(&dest_url, command) else { continue };
                if !references.contains(&reference) {
                    references.push(reference.clone());
                }
                let number = references.iter().take_while(|known| **known != reference).count() + 1;
                let _ = write!(text, " [{number}]");
            }
        }
        text.push_str(source(copied_until..self.range.end));

        // A removed comment leaves two empty lines.
        let mut text = text.replace("\n\n\n", "\n\n").trim_end().to_owned() + "\n";
        if !references.is_empty() {
            text.push('\n');
        }
        for (number, reference) in (1..).zip(references) {
            let _ = writeln!(text, "[{number}] {reference}");
        }
        text
    }

    fn reference_to(&self, link: &str, command: &str) -> Option<String> {
        match resolve(self.page, link) {
            Target::Manual { path, anchor } => {
                let page = Page::at(&path)?;
                let page_name = path.trim_end_matches(".md");
                Some(match anchor {
                    "" => format!("{command} {page_name}"),
                    _ if page.has_runbooks() => format!("{command} {anchor}"),
                    _ => format!("{command} {page_name}#{anchor}"),
                })
            }
            Target::Web(url) => Some(url.to_owned()),
            Target::Repository => None,
        }
    }
}
