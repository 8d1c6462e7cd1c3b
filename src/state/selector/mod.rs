//! Label selectors in Kubernetes syntax, such as `team=data,env in (prod, test),!legacy`.
//!
//! Commas separate the *terms* of a selector, all of which must hold. A parsed term is a
//! *requirement*.

pub(crate) mod index;
pub(crate) mod keyed;
pub mod named_clusters;

use std::collections::BTreeSet;

use muster_log::Rejection;

use crate::level::Feature;
use crate::rejection::invalid;
use crate::{State, limits};

/// Keys of selectors for the attributes with these names, which no label can have.
pub const REGION: &str = "region";
pub const TIER: &str = "tier";
/// The key for a cluster's ID. It is no valid key of a label, so no label can imitate it, and a
/// release that does not know it refuses the selector instead of ignoring the term.
pub const CLUSTER_ID: &str = "cluster:id";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    pub(crate) requirements: Vec<Requirement>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Requirement {
    pub(crate) key: String,
    pub(crate) condition: Condition,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Exists,
    Absent,
    In(BTreeSet<String>),
    /// Also matches if the label is absent.
    NotIn(BTreeSet<String>),
}

impl Selector {
    /// As [`Selector::parse`], but without [`CLUSTER_ID`].
    pub(crate) fn parse_labels(text: &str) -> Result<Selector, Rejection> {
        let selector = Selector::parse(text)?;
        if selector.names_clusters() { Err(syntax_error()) } else { Ok(selector) }
    }

    /// Parses a selector; an empty one matches everything.
    pub fn parse(text: &str) -> Result<Selector, Rejection> {
        limits::check_text("selector", text, limits::SELECTOR_BYTES_MAX)?;
        let requirements = split_requirements(text).into_iter().map(str::trim);
        let requirements = requirements.filter(|part| !part.is_empty());
        let parsed = requirements.map(|part| Requirement::parse(part).ok_or_else(syntax_error));
        Ok(Selector { requirements: parsed.collect::<Result<_, _>>()? })
    }

    pub fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }

    pub fn names_clusters(&self) -> bool {
        self.requirements.iter().any(|requirement| requirement.key == CLUSTER_ID)
    }

    /// Each key with each value that `=` or `in` asks for.
    pub fn wanted_values(&self) -> Vec<(&str, &str)> {
        let mut wanted = Vec::new();
        for Requirement { key, condition } in &self.requirements {
            if let Condition::In(values) = condition {
                wanted.extend(values.iter().map(|value| (key.as_str(), value.as_str())));
            }
        }
        wanted
    }

    /// Whether a set of labels matches. `value` returns the value of a key, or `None` if the label
    /// is absent.
    pub fn matches<'a>(&self, value: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.requirements.iter().all(|requirement| {
            let value = value(&requirement.key);
            match &requirement.condition {
                Condition::Exists => value.is_some(),
                Condition::Absent => value.is_none(),
                Condition::In(values) => value.is_some_and(|value| values.contains(value)),
                Condition::NotIn(values) => !value.is_some_and(|value| values.contains(value)),
            }
        })
    }
}

impl Requirement {
    fn parse(text: &str) -> Option<Requirement> {
        let single_value = |value: &str| BTreeSet::from([value.trim().to_owned()]);
        let (key, condition) = if let Some(key) = text.strip_prefix('!') {
            (key, Condition::Absent)
        } else if let Some((key, value)) = text.split_once("!=") {
            (key, Condition::NotIn(single_value(value)))
        } else if let Some((key, value)) = text.split_once("==").or_else(|| text.split_once('=')) {
            (key, Condition::In(single_value(value)))
        } else if let Some((head, values)) = text.split_once('(') {
            let values = values.strip_suffix(')')?.split(',');
            let values = values.map(|value| value.trim().to_owned()).collect();
            let (key, operator) = head.trim().rsplit_once(char::is_whitespace)?;
            match operator {
                "in" => (key, Condition::In(values)),
                "notin" => (key, Condition::NotIn(values)),
                _ => return None,
            }
        } else {
            (text, Condition::Exists)
        };

        Requirement::checked(key, condition)
    }

    /// The requirement, if its key and its values are valid.
    fn checked(key: &str, condition: Condition) -> Option<Requirement> {
        let key = key.trim();
        if key == CLUSTER_ID {
            return Some(Requirement {
                key: key.to_owned(),
                condition: condition.with_decoded_ids()?,
            });
        }

        let are_valid = match &condition {
            Condition::Exists | Condition::Absent => true,
            Condition::In(values) | Condition::NotIn(values) => {
                values.iter().all(|value| is_label_value(value))
            }
        };
        if !is_label_key(key) || !are_valid {
            return None;
        }
        Some(Requirement { key: key.to_owned(), condition })
    }
}

impl Condition {
    /// Every cluster has an ID, so a condition without values would be a mistake that selects all
    /// or none.
    fn with_decoded_ids(self) -> Option<Condition> {
        let decode = |ids: BTreeSet<String>| {
            ids.iter().map(|id| named_clusters::decode(id)).collect::<Option<_>>()
        };
        match self {
            Condition::In(ids) => decode(ids).map(Condition::In),
            Condition::NotIn(ids) => decode(ids).map(Condition::NotIn),
            Condition::Exists | Condition::Absent => None,
        }
    }
}

fn syntax_error() -> Rejection {
    invalid("selector", "it must be like team=data,env in (prod, test),!legacy")
}

/// Fails as a release without [`Feature::NamedClusters`] does, unless the group has that feature.
pub(crate) fn check_level(text: &str, state: &State) -> Result<(), Rejection> {
    if state.has(Feature::NamedClusters) {
        return Ok(());
    }
    let names_clusters = Selector::parse(text).is_ok_and(|selector| selector.names_clusters());
    if names_clusters { Err(syntax_error()) } else { Ok(()) }
}

/// The selector without its terms about a key.
pub fn without_key(text: &str, key: &str) -> String {
    keep_terms(text, |term| !is_about(term, key))
}

/// The selector with only its terms about a key.
pub fn only_key(text: &str, key: &str) -> String {
    keep_terms(text, |term| is_about(term, key))
}

/// The terms of the `old` selector about keys on which the `new` one has no condition.
pub fn dropped_terms(old: &str, new: &str) -> String {
    keep_terms(old, |term| {
        Requirement::parse(term).is_some_and(|it| only_key(new, &it.key).is_empty())
    })
}

fn is_about(term: &str, key: &str) -> bool {
    Requirement::parse(term).is_some_and(|it| it.key == key)
}

fn keep_terms(text: &str, is_kept: impl Fn(&str) -> bool) -> String {
    let terms = split_requirements(text).into_iter().map(str::trim).filter(|term| !term.is_empty());
    terms.filter(|term| is_kept(term)).collect::<Vec<_>>().join(",")
}

/// Splits at commas outside of parentheses.
pub fn split_requirements(text: &str) -> Vec<&str> {
    let mut depth = 0_u32;
    text.split(move |character| {
        match character {
            '(' => depth = depth.saturating_add(1),
            ')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        character == ',' && depth == 0
    })
    .collect()
}

/// The keys of attributes, which labels must not have.
pub(crate) fn is_reserved(key: &str) -> bool {
    [REGION, TIER].contains(&key)
}

/// Whether a text can be the value of a label in Kubernetes: at most 63 letters, digits, `-`, `_`
/// and `.`, the first and last one a letter or digit. It can be empty.
pub fn is_label_value(text: &str) -> bool {
    let is_edge = |character: Option<char>| character.is_some_and(|it| it.is_ascii_alphanumeric());
    let is_inner = |it: char| it.is_ascii_alphanumeric() || ['-', '_', '.'].contains(&it);
    text.is_empty()
        || (text.len() <= 63
            && text.chars().all(is_inner)
            && is_edge(text.chars().next())
            && is_edge(text.chars().next_back()))
}

/// Whether a text can be the key of a label in Kubernetes: like a value, not empty, and optionally
/// with a DNS name and a slash before it.
pub fn is_label_key(text: &str) -> bool {
    // A key without a prefix is checked with a valid placeholder.
    let (prefix, name) = text.split_once('/').unwrap_or(("dns", text));
    let is_part = |part: &str| {
        let inner = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
        !part.is_empty()
            && part.chars().all(inner)
            && !part.starts_with('-')
            && !part.ends_with('-')
    };
    !name.is_empty()
        && is_label_value(name)
        && prefix.len() <= 253
        && prefix.split('.').all(is_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(selector: &str, labels: &[(&str, &'static str)]) -> bool {
        let value = |key: &str| labels.iter().find(|(known, _)| *known == key).map(|it| it.1);
        Selector::parse(selector).unwrap().matches(value)
    }

    #[test]
    fn selectors_match_as_in_kubernetes() {
        let labels = [("env", "prod"), ("team", "data"), ("example.com/part-of", "")];
        for selector in [
            "",
            "env=prod",
            "env == prod , team=data",
            "env in (test, prod),team notin (web)",
            "env,!legacy",
            "legacy!=yes",
            "example.com/part-of=",
        ] {
            assert!(matches(selector, &labels), "{selector}");
        }
        for selector in ["env=test", "!env", "legacy", "env notin (prod)", "team in (a,b)"] {
            assert!(!matches(selector, &labels), "{selector}");
        }
    }

    #[test]
    fn invalid_selectors_are_rejected() {
        for selector in ["env in prod", "env in (a", "=a", "a b", "a=b=c", "é=1", "-a=1", "x=a b"]
        {
            assert!(Selector::parse(selector).is_err(), "{selector}");
        }
        assert!(is_label_key("a.example.com/x") && !is_label_key("A.example/x"));
        assert!(!is_label_value(&"x".repeat(64)) && !is_label_value("a-"));
    }
}
