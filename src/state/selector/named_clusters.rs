//! The clusters that a policy or a receiver names by their IDs.
//!
//! They are stored as a term of the selector, such as `cluster:id in (a,b)`. A separate field would be
//! dropped by an older client that exports and applies the policy, which would then select all clusters.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::selector::{CLUSTER_ID, Condition, Requirement, Selector, split_requirements};

/// A selector as people enter it. A cluster must have one of the IDs, if there are any, and match the labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterChoice {
    pub ids: Vec<String>,
    pub labels: String,
}

impl ClusterChoice {
    pub fn of(selector: &str) -> ClusterChoice {
        let mut terms = split_requirements(selector);
        let found = terms.iter().enumerate().find_map(|(at, term)| Some((at, listed_ids(term)?)));
        let Some((position, ids)) = found else {
            return ClusterChoice { ids: Vec::new(), labels: selector.to_owned() };
        };
        terms.remove(position);
        ClusterChoice { ids, labels: terms.join(",").trim().to_owned() }
    }

    pub fn to_selector(&self) -> String {
        let ids: BTreeSet<String> = self.ids.iter().map(|id| encode(id)).collect();
        let term = match Vec::from_iter(ids).as_slice() {
            [] => return self.labels.clone(),
            [id] => format!("{CLUSTER_ID}={id}"),
            ids => format!("{CLUSTER_ID} in ({})", ids.join(",")),
        };
        if self.labels.is_empty() { term } else { format!("{term},{}", self.labels) }
    }
}

fn listed_ids(term: &str) -> Option<Vec<String>> {
    match Selector::parse(term).ok()?.requirements.pop()? {
        Requirement { key, condition: Condition::In(ids) } if key == CLUSTER_ID => {
            Some(Vec::from_iter(ids))
        }
        Requirement { .. } => None,
    }
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)
}

/// An ID may contain the syntax of selectors, so other bytes are escaped as in a URL.
fn encode(id: &str) -> String {
    let mut text = String::new();
    for byte in id.bytes() {
        if is_plain(byte) {
            text.push(char::from(byte));
        } else {
            let _ = write!(text, "%{byte:02X}");
        }
    }
    text
}

pub(crate) fn decode(text: &str) -> Option<String> {
    let mut id = Vec::new();
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let digits = [bytes.next()?, bytes.next()?];
            id.push(u8::from_str_radix(str::from_utf8(&digits).ok()?, 16).ok()?);
        } else if is_plain(byte) {
            id.push(byte);
        } else {
            return None;
        }
    }
    String::from_utf8(id).ok().filter(|id| !id.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_id_selects_exactly_its_cluster() {
        let ids = ["a", "a,b", "a) x", "!a=%41", "Ü b"];
        for id in ids {
            let choice =
                ClusterChoice { ids: vec![id.to_owned()], labels: "team in (x,y)".to_owned() };
            assert_eq!(ClusterChoice::of(&choice.to_selector()), choice);

            let selector = Selector::parse(&choice.to_selector()).unwrap();
            let is_selected = |other: &&str| {
                selector.matches(|key| Some(if key == CLUSTER_ID { other } else { "x" }))
            };
            assert_eq!(ids.into_iter().filter(is_selected).collect::<Vec<_>>(), [id]);
        }
    }

    #[test]
    fn a_term_without_an_id_is_refused() {
        for text in
            ["cluster:id", "!cluster:id", "cluster:id=", "cluster:id in ()", "cluster:id=%4"]
        {
            assert!(Selector::parse(text).is_err(), "{text}");
        }
    }
}
