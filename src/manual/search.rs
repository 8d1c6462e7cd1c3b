//! Finds the sections that contain the words of a query.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use bm25::{Embedder, EmbedderBuilder, Scorer};
use pulldown_cmark::{Event, Tag, TagEnd};

use crate::terms::{Tokenizer, terms_of};
use crate::{CHANGELOG_PAGE, Page, Section};

/// Anybody can search without a login, so a query has a small cost. Further words are ignored.
const WORDS_MAX: usize = 16;
const HITS_MAX: usize = 20;
const EXCERPT_WORDS: usize = 36;
/// A heading or a symptom counts like so many repetitions in the text.
const HEADING_WEIGHT: usize = 4;
/// The usual number of terms in a section.
const SECTION_TERMS: f32 = 120.0;
/// These pages mention nearly every word, so they come last.
const LAST_PAGES: [&str; 3] = ["reference/api.md", "reference/cli.md", CHANGELOG_PAGE];
/// Its first table leads from symptoms to runbooks.
const SYMPTOMS_PAGE: &str = "runbooks.md";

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
}

struct Index {
    entries: Vec<Entry>,
    embedder: Embedder<u32, Tokenizer>,
    /// By the positions of the entries.
    scorer: Scorer<usize>,
}

/// The best hits first. Those are the `runbooks` with these headings, which the caller knows to answer
/// the query, then a runbook that has the query as its name, and then the best matches.
pub fn search(query: &str, runbooks: &[&str]) -> Vec<Hit> {
    static INDEX: OnceLock<Index> = OnceLock::new();
    let Index { entries, embedder, scorer } = INDEX.get_or_init(Index::new);

    let query = Vec::from_iter(query.split_whitespace().take(WORDS_MAX)).join(" ");
    let ordered = terms_of(&query);
    let verb = ordered.first();
    let terms: BTreeSet<String> = ordered.iter().cloned().collect();
    let matches = scorer.matches(&embedder.embed(&query)).into_iter();
    let mut scored: Vec<(&Entry, f32)> = matches
        .filter_map(|it| entries.get(it.id).map(|entry| (entry, it.score * entry.weight(verb))))
        .collect();
    scored.sort_by(|(one, score), (other, other_score)| {
        other_score.total_cmp(score).then(one.place().cmp(&other.place()))
    });
    scored.sort_by_cached_key(|(entry, _)| {
        (!entry.is_runbook_named(&query, &terms), LAST_PAGES.contains(&entry.section.page.path))
    });

    let known = runbooks.iter().filter_map(|heading| {
        entries.iter().find(|it| it.section.page.has_runbooks() && it.section.heading == *heading)
    });
    let mut seen = BTreeSet::new();
    let found = known
        .chain(scored.into_iter().map(|(entry, _)| entry))
        .filter(|entry| seen.insert(entry.place()));
    let hit = |entry: &'static Entry| Hit {
        section: &entry.section,
        page_title: &entry.page_title,
        excerpt: entry.excerpt(&terms),
    };
    found.take(HITS_MAX).map(hit).collect()
}

impl Index {
    fn new() -> Index {
        let entries: Vec<Entry> = Page::all().flat_map(entries_of).collect();
        let symptoms = symptoms();
        let embedder = EmbedderBuilder::<u32, Tokenizer>::with_avgdl(SECTION_TERMS).build();
        let mut scorer = Scorer::new();
        for (position, Entry { section, page_title, text }) in entries.iter().enumerate() {
            let symptom = symptoms
                .get(&format!("{}#{}", section.page.path, section.anchor))
                .map_or("", String::as_str);
            let names =
                format!("{} {symptom} ", name_words(&section.heading)).repeat(HEADING_WEIGHT);
            scorer.upsert(
                &position,
                embedder.embed(&format!("{names} {} {page_title} {text}", section.heading)),
            );
        }
        Index { entries, embedder, scorer }
    }
}

/// The rows of the table of symptoms, by the targets of their links.
fn symptoms() -> BTreeMap<String, String> {
    let mut symptoms = BTreeMap::<String, String>::new();
    let mut row = None;
    for (event, _) in Page::at(SYMPTOMS_PAGE).into_iter().flat_map(Page::events) {
        match (event, &mut row) {
            (Event::Start(Tag::TableRow), _) => row = Some(String::new()),
            (Event::Text(part) | Event::Code(part), Some(row)) => row.extend([&part, " "]),
            (Event::Start(Tag::Link { dest_url, .. }), Some(row)) => {
                symptoms.entry(dest_url.to_string()).or_default().push_str(row);
            }
            (Event::End(TagEnd::Table), _) => break,
            _ => {}
        }
    }
    symptoms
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
    let entry = |(section, text)| Entry { page_title: page_title.clone(), section, text };
    sections.into_iter().zip(texts).map(entry).collect()
}

/// The words of a heading, also of one such as `MusterNoLeader`.
fn name_words(heading: &str) -> String {
    let Some(name) = heading.strip_prefix("Muster").filter(|name| !name.contains(' ')) else {
        return heading.to_owned();
    };
    name.chars()
        .flat_map(|letter| letter.is_uppercase().then_some(' ').into_iter().chain([letter]))
        .collect()
}

impl Entry {
    fn place(&self) -> (&str, &str) {
        (self.section.page.path, &self.section.anchor)
    }

    /// Most searches are for help with a symptom.
    fn weight(&self, verb: Option<&String>) -> f32 {
        let Page { path, .. } = self.section.page;
        if self.section.page.has_runbooks() && !self.section.is_whole_page() {
            // `restore backup` asks for the procedure whose heading starts with the same word.
            if terms_of(&self.section.heading).first() == verb { 1.8 } else { 1.3 }
        } else if path.starts_with("reference/") || path.starts_with("internals/") {
            0.8
        } else {
            1.0
        }
    }

    /// Whether the query has just the words of a runbook's name, in any order.
    fn is_runbook_named(&self, query: &str, terms: &BTreeSet<String>) -> bool {
        let heading = &self.section.heading;
        self.section.page.has_runbooks()
            && (heading.eq_ignore_ascii_case(query)
                || BTreeSet::from_iter(terms_of(&name_words(heading))) == *terms)
    }

    fn excerpt(&self, terms: &BTreeSet<String>) -> String {
        let words: Vec<&str> = self.text.split_whitespace().collect();
        let matches = |word: &&str| terms_of(word).iter().any(|term| terms.contains(term));
        let start = words.iter().position(matches).unwrap_or(0).saturating_sub(EXCERPT_WORDS / 3);

        let shown: Vec<&str> = words.iter().copied().skip(start).take(EXCERPT_WORDS).collect();
        let before = if start > 0 { "… " } else { "" };
        let after = if start + shown.len() < words.len() { " …" } else { "" };
        format!("{before}{}{after}", shown.join(" "))
    }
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

    /// The symptoms of a file that find none of their runbooks among the first five hits.
    fn misses(symptoms: &str) -> Vec<String> {
        crate::load(muster_manual_files::FILES);
        let mut misses = Vec::new();
        for (symptom, runbooks) in symptoms.lines().filter_map(|line| line.split_once(" => ")) {
            let hits = search(symptom, &[]);
            let first: Vec<&str> =
                hits.iter().take(5).map(|hit| hit.section.heading.as_str()).collect();
            if !runbooks.split(" | ").any(|heading| first.contains(&heading)) {
                misses.push(format!("{symptom}: {first:?}"));
            }
        }
        misses
    }

    #[test]
    fn symptoms_in_other_words_find_their_runbooks() {
        let tuned = misses(include_str!("symptoms/tuned.txt"));
        assert!(tuned.is_empty(), "{tuned:#?}");
        let untuned = misses(include_str!("symptoms/untuned.txt"));
        assert!(untuned.is_empty(), "{untuned:#?}");
    }

    #[test]
    fn spellings_of_one_meaning_have_the_same_terms() {
        assert_eq!(terms_of("Users can't log in!"), terms_of("a user cannot sign in"));
    }

    #[test]
    fn hidden_commands_and_empty_queries_find_nothing() {
        crate::load(muster_manual_files::FILES);
        assert!(search("$MANUAL", &[]).is_empty());
        assert!(search("  ", &[]).is_empty());
    }
}
