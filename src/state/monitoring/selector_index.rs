//! Matches many selectors at once. The time depends on the number of labels, not on the length of
//! the selectors, so long selectors cannot hold up the log while clusters are evaluated.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::monitoring::selector::{Condition, Requirement, Selector};

/// A set of selectors, with one bit for the position of each.
type Mask = u128;

pub(super) const SELECTORS_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct SelectorIndex {
    keys: BTreeMap<String, KeyIndex>,
    /// For each selector, the number of keys that must be present.
    required_keys: Vec<usize>,
}

/// The selectors with a condition for one key.
#[derive(Debug, Default)]
struct KeyIndex {
    requiring: Mask,
    /// They reject each value that does not list them as `allowing`.
    restricting: Mask,
    values: BTreeMap<String, ValueIndex>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ValueIndex {
    allowing: Mask,
    denying: Mask,
}

impl SelectorIndex {
    /// Of at most [`SELECTORS_MAX`] selectors.
    pub(super) fn new<'a>(selectors: impl Iterator<Item = &'a Selector>) -> SelectorIndex {
        let mut index = SelectorIndex::default();
        for selector in selectors.take(SELECTORS_MAX) {
            index.add(selector);
        }
        index
    }

    fn add(&mut self, selector: &Selector) {
        let bit: Mask = 1 << self.required_keys.len();
        let mut required = BTreeSet::new();
        // A selector may restrict a key several times.
        let mut allowed: BTreeMap<&String, BTreeSet<String>> = BTreeMap::new();
        for Requirement { key, condition } in &selector.requirements {
            let index = self.keys.entry(key.clone()).or_default();
            match condition {
                Condition::Exists => {}
                Condition::Absent => allowed.entry(key).or_default().clear(),
                Condition::In(values) => {
                    let allowed = allowed.entry(key).or_insert_with(|| values.clone());
                    allowed.retain(|value| values.contains(value));
                }
                Condition::NotIn(values) => {
                    for value in values {
                        index.values.entry(value.clone()).or_default().denying |= bit;
                    }
                }
            }
            if matches!(condition, Condition::Exists | Condition::In(_)) {
                index.requiring |= bit;
                required.insert(key);
            }
        }
        for (key, values) in allowed {
            let index = self.keys.entry(key.clone()).or_default();
            index.restricting |= bit;
            for value in values {
                index.values.entry(value).or_default().allowing |= bit;
            }
        }
        self.required_keys.push(required.len());
    }

    /// Whether each selector matches the labels, whose keys must be distinct.
    pub(super) fn matches<'a>(
        &self,
        labels: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> impl Iterator<Item = bool> {
        let (mut rejecting, mut requiring): (Mask, Vec<Mask>) = (0, Vec::new());
        for (key, value) in labels {
            let Some(key) = self.keys.get(key) else { continue };
            let value = key.values.get(value).copied().unwrap_or_default();
            rejecting |= (key.restricting & !value.allowing) | value.denying;
            requiring.push(key.requiring);
        }
        self.required_keys.iter().enumerate().map(move |(position, required)| {
            let has = |mask: Mask| (mask >> position) & 1 == 1;
            !has(rejecting) && requiring.iter().filter(|mask| has(**mask)).count() == *required
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_agrees_with_each_selector() {
        let parts =
            ["", "a", "!a", "a=1", "a=2", "a!=1", "a in (1,2)", "a notin (2,3)", "a=", "b", "b!=1"];
        let texts = parts.iter().flat_map(|one| parts.map(|other| format!("{one},{other}")));
        let selectors: Vec<Selector> = texts.map(|it| Selector::parse(&it).unwrap()).collect();
        let index = SelectorIndex::new(selectors.iter());
        let values = [None, Some(""), Some("1"), Some("2"), Some("9")];
        for (a, b) in values.into_iter().flat_map(|a| values.map(|b| (a, b))) {
            let labels = [("a", a), ("b", b), ("c", Some("1"))];
            let labels: BTreeMap<_, _> =
                labels.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
            let expected = selectors.iter().map(|it| it.matches(|key| labels.get(key).copied()));
            let found = index.matches(labels.iter().map(|(key, value)| (*key, *value)));
            assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{labels:?}");
        }
    }
}
