//! Finds the sections that contain the words of a query.

use std::cmp::Reverse;
use std::sync::OnceLock;

use pulldown_cmark::{Event, TagEnd};

use crate::{CHANGELOG_PAGE, Page, Section};

/// Anybody can search without a login, so a query has a small cost. Further words are ignored.
const WORDS_MAX: usize = 8;
const HITS_MAX: usize = 20;
const EXCERPT_WORDS: usize = 36;
/// A word in a heading counts like this many in the text.
const HEADING_WEIGHT: usize = 6;
/// A long section must not win only by repeating a word.
const REPETITIONS_MAX: usize = 4;
/// These pages mention nearly every word, so the guides come before them.
const SECONDARY_PAGES: [&str; 3] = ["reference/api.md", "reference/cli.md", CHANGELOG_PAGE];

/// Nearly every section has these, so they would only favor long ones.
#[rustfmt::skip]
const COMMON_WORDS: [&str; 24] = [
    "a", "an", "and", "are", "be", "can", "do", "does", "for", "has", "have", "how", "i", "in", "is", "it",
    "my", "no", "not", "of", "on", "the", "to", "what",
];
/// At the edges of a word, these belong to the sentence. Others, such as `$` and `-`, may be part of a name.
const PUNCTUATION: [char; 13] = ['"', '\'', '`', '“', '”', '.', ',', ':', ';', '?', '!', '(', ')'];

#[derive(Clone, Debug)]
pub struct Hit {
    pub section: &'static Section,
    pub page_title: &'static str,
    /// The text around the first match.
    pub excerpt: String,
}

/// A section with its own text, which excludes its subsections.
struct Entry {
    section: Section,
    page_title: String,
    text: String,
    lowercase_heading: String,
    /// The words of a heading such as `MusterNoLeader` or `no_leader`, in lower case.
    name_words: String,
    lowercase_text: String,
}

/// The best hits first. Those are the `runbooks` with these headings, which the caller knows to answer
/// the query, and then the sections that have the most of its words.
pub fn search(query: &str, runbooks: &[&str]) -> Vec<Hit> {
    static ENTRIES: OnceLock<Vec<Entry>> = OnceLock::new();
    let entries = ENTRIES.get_or_init(|| Page::all().flat_map(entries_of).collect());

    let query = query.to_lowercase();
    let stems = stems_of(&query);
    let mut found: Vec<_> =
        entries.iter().filter_map(|it| Some((it.rank(&stems, runbooks)?, it))).collect();
    found.sort_by_key(|(rank, _)| Reverse(*rank));

    let hit = |entry: &'static Entry| Hit {
        section: &entry.section,
        page_title: &entry.page_title,
        excerpt: entry.excerpt(&stems),
    };
    found.into_iter().take(HITS_MAX).map(|(_, entry)| hit(entry)).collect()
}

fn stems_of(query: &str) -> Vec<&str> {
    let words = query.split_whitespace().map(|word| word.trim_matches(PUNCTUATION));
    let words = words.map(|word| word.strip_suffix("'s").unwrap_or(word));
    let telling = words.filter(|word| !word.is_empty() && !COMMON_WORDS.contains(word));
    telling.take(WORDS_MAX).map(stem).collect()
}

/// Lets `ports` find `port`, and `sizing` find `sizes`.
fn stem(word: &str) -> &str {
    let stems = ["ing", "ed", "s"].into_iter().filter_map(|ending| word.strip_suffix(ending));
    stems.into_iter().find(|stem| stem.len() >= 3).unwrap_or(word)
}

fn entries_of(page: Page) -> Vec<Entry> {
    let sections = page.sections();
    let mut texts = vec![String::new(); sections.len()];
    for (event, range) in page.events() {
        let started = sections.partition_point(|section| section.range.start <= range.start);
        let Some(text) = texts.get_mut(started.saturating_sub(1)) else { continue };
        match event {
            Event::Text(part) | Event::Code(part) => text.push_str(&part),
            Event::End(TagEnd::Heading(_)) => text.clear(),
            Event::SoftBreak | Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::TableCell) => {
                text.push(' ');
            }
            _ => {}
        }
    }

    let page_title = sections.first().map_or_default(|first| first.heading.clone());
    let entry = |(section, text): (Section, String)| Entry {
        lowercase_heading: section.heading.to_lowercase(),
        name_words: name_words(&section.heading),
        lowercase_text: format!("{page_title} {text}").to_lowercase(),
        page_title: page_title.clone(),
        section,
        text,
    };
    sections.into_iter().zip(texts).map(entry).collect()
}

fn name_words(heading: &str) -> String {
    let mut words = String::new();
    for letter in heading.strip_prefix("Muster").unwrap_or(heading).chars() {
        if letter.is_uppercase() || letter == '_' {
            words.push(' ');
        }
        if letter != '_' {
            words.extend(letter.to_lowercase());
        }
    }
    words
}

/// A greater rank is better, and earlier fields decide first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The position among the runbooks that the caller has named.
    as_runbook: Option<Reverse<usize>>,
    /// The query has just the words of a runbook's name, in any order.
    is_named_runbook: bool,
    words: usize,
    /// A query such as `restore backup` asks for the procedure whose heading has the same verb.
    is_asked_procedure: bool,
    is_primary: bool,
    score: usize,
}

impl Entry {
    /// None if the entry has none of the words, and is none of the `runbooks`.
    fn rank(&self, stems: &[&str], runbooks: &[&str]) -> Option<Rank> {
        let is_named =
            |heading: &&str| self.section.page.has_runbooks() && self.section.heading == *heading;
        let as_runbook = runbooks.iter().position(is_named).map(Reverse);
        let is_primary = !SECONDARY_PAGES.contains(&self.section.page.path);
        let verb = self.lowercase_heading.split_whitespace().next().map(stem);
        let is_asked_procedure = self.section.page.has_runbooks() && verb == stems.first().copied();

        let is_named_runbook = self.section.page.has_runbooks() && self.has_name(stems);

        let mut rank = Rank {
            as_runbook,
            is_named_runbook,
            words: 0,
            is_asked_procedure,
            is_primary,
            score: 0,
        };
        for stem in stems {
            let score = HEADING_WEIGHT * occurrences(&self.lowercase_heading, stem)
                + occurrences(&self.lowercase_text, stem);
            rank.words += usize::from(score > 0);
            rank.score += score;
        }
        (rank.words > 0 || is_named_runbook || as_runbook.is_some()).then_some(rank)
    }

    fn has_name(&self, stems: &[&str]) -> bool {
        let own = stems_of(&self.name_words);
        let has_words = own.len() == stems.len() && own.iter().all(|it| stems.contains(it));
        !stems.is_empty() && (has_words || stems == [stem(&self.lowercase_heading)])
    }

    fn excerpt(&self, stems: &[&str]) -> String {
        let words: Vec<&str> = self.text.split_whitespace().collect();
        let matches =
            |word: &&str| stems.iter().any(|it| occurrences(&word.to_lowercase(), it) > 0);
        let start = words.iter().position(matches).unwrap_or(0).saturating_sub(EXCERPT_WORDS / 3);

        let shown: Vec<&str> = words.iter().copied().skip(start).take(EXCERPT_WORDS).collect();
        let before = if start > 0 { "… " } else { "" };
        let after = if start + shown.len() < words.len() { " …" } else { "" };
        format!("{before}{}{after}", shown.join(" "))
    }
}

/// Counts only the starts of words, so that `port` does not find `report`.
fn occurrences(text: &str, stem: &str) -> usize {
    let starts_word = |(position, _): &(usize, &str)| {
        !text.get(..*position).unwrap_or_default().ends_with(char::is_alphanumeric)
    };
    text.match_indices(stem).filter(starts_word).take(REPETITIONS_MAX).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_questions_have_their_page_among_the_first_hits() {
        crate::load(muster_manual_files::FILES);
        for (query, page) in [
            ("ports firewall", "reference/deployment.md"),
            ("sizing", "adoption.md"),
            ("air gap", "adoption.md"),
            ("Read-only access", "guides/console.md"),
            ("silence", "guides/silences.md"),
            ("lost majority", "runbooks/recovery.md"),
            ("disk_full", "runbooks/problems.md"),
            ("the license has expired", "runbooks.md"),
        ] {
            let pages: Vec<_> =
                search(query, &[]).iter().take(3).map(|it| it.section.page.path).collect();
            assert!(pages.contains(&page), "{query}: {pages:?}");
        }
    }

    #[test]
    fn a_task_finds_its_runbook_first() {
        crate::load(muster_manual_files::FILES);
        for query in ["restore backup", "How do I restore a backup?"] {
            let hits = search(query, &[]);
            assert_eq!(hits.first().unwrap().section.heading, "Restore a group", "{query}");
        }
    }

    #[test]
    fn punctuation_and_common_words_do_not_count() {
        assert_eq!(
            stems_of("what is \"no quorum\"? the license's --flag"),
            ["quorum", "license", "--flag"]
        );
    }

    #[test]
    fn hidden_commands_and_empty_queries_find_nothing() {
        crate::load(muster_manual_files::FILES);
        assert!(search("$MANUAL", &[]).is_empty());
        assert!(search("  ", &[]).is_empty());
    }
}
