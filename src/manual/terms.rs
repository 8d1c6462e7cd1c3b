//! Reduces a text to the terms by which the search compares it.

use std::sync::LazyLock;

use rust_stemmers::{Algorithm, Stemmer};

/// Nearly every section has these.
#[rustfmt::skip]
const COMMON_WORDS: &[&str] = &[
    "a", "able", "an", "and", "anymore", "are", "at", "be", "because", "been", "by", "can", "do", "does", "for", "from",
    "get", "gets", "got", "has", "have", "how", "i", "in", "is", "it", "keeps", "me", "my", "of", "on", "our", "s",
    "says", "shows", "since", "that", "the", "there", "this", "to", "very", "was", "we", "were", "what", "why", "with",
    "would",
];

/// Each word of a list counts as its first one, in any form.
const SYNONYMS: &[&[&str]] = &[
    &["login", "signin", "logon"],
    &["fail", "broken", "break", "error"],
    &["not", "no", "cannot", "cant", "never", "unable", "nobody"],
    &["replica", "server", "instance", "machine", "vm"],
    &["down", "dead", "died", "crash", "offline"],
    &["lost", "loss", "lose", "gone", "forgot"],
    &["leak", "stolen", "compromised", "exposed"],
    &["mistake", "accident", "accidentally"],
    &["majority", "quorum"],
    &["certificate", "cert", "tls", "ssl"],
    &["notification", "message", "slack", "pagerduty", "page"],
    &["directory", "ldap", "folder"],
    &["disk", "volume", "storage", "drive"],
    &["administrator", "admin"],
    &["license", "licence"],
    &["phone", "device"],
    &["user", "employee", "colleague", "people", "staff"],
    &["refuse", "reject", "deny", "denied"],
    &["delete", "remove", "wipe"],
    &["hang", "stuck", "frozen", "freeze"],
    &["slow", "latency", "sluggish"],
    &["lagging", "behind"],
    &["unreachable", "disconnected"],
    &["database", "postgres"],
    &["scim", "provisioning"],
    &["address", "ip"],
    &["many", "lots", "mass"],
];

/// Words that mean something else together.
const PHRASES: &[(&str, &str)] = &[
    ("n't", " not"),
    ("n’t", " not"),
    ("stopped working", "fails"),
    ("not work", "fail"),
    ("not report", "silent"),
    ("log in", "login"),
    ("logging in", "login"),
    ("sign in", "login"),
    ("sign-in", "login"),
    ("signing in", "login"),
    ("keeps changing", "flapping"),
    ("rolled back", "reverted"),
    ("encryption key", "data key"),
    ("out of space", "disk full"),
    ("out of memory", "crash"),
    ("ran out", "expired"),
    ("run out", "expired"),
    ("runs out", "expires"),
];

struct Terms {
    stemmer: Stemmer,
    /// The stem of each synonym, and the one that it counts as.
    synonyms: Vec<(String, String)>,
}

impl Terms {
    fn new() -> Terms {
        let stemmer = Stemmer::create(Algorithm::English);
        let stem = |word: &str| stemmer.stem(word).into_owned();
        let lists = SYNONYMS.iter().filter_map(|list| list.split_first());
        let synonyms = lists
            .flat_map(|(first, others)| others.iter().map(|other| (stem(other), stem(first))))
            .collect();
        Terms { stemmer, synonyms }
    }

    fn term(&self, word: &str) -> String {
        let stem = self.stemmer.stem(word);
        let synonym = self.synonyms.iter().find(|(other, _)| *other == stem);
        synonym.map_or_else(|| stem.to_string(), |(_, first)| first.clone())
    }
}

pub(crate) fn terms_of(text: &str) -> Vec<String> {
    static TERMS: LazyLock<Terms> = LazyLock::new(Terms::new);
    let text = text.to_lowercase().replace("can't", "cannot");
    let text = PHRASES.iter().fold(text, |text, (phrase, term)| text.replace(phrase, term));
    let words = text.split(|it: char| !it.is_alphanumeric() && it != '$');
    words
        .filter(|word| !word.is_empty() && !COMMON_WORDS.contains(word))
        .map(|word| TERMS.term(word))
        .collect()
}

#[derive(Default)]
pub(crate) struct Tokenizer;

impl bm25::Tokenizer for Tokenizer {
    fn tokenize(&self, text: &str) -> Vec<String> {
        terms_of(text)
    }
}
