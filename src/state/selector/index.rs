//! Matches many selectors at once. The time depends on the number of labels, not on the length of
//! the selectors, so long selectors cannot hold up the log while clusters are evaluated.
//!
//! Each selector has one bit. For each label of a cluster, the index gives the selectors that reject
//! the value and the selectors that require the key. A selector matches if it rejects no label and
//! finds all its required keys.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;

use crate::selector::{Condition, Requirement, Selector};

/// A set of selectors, with one bit for the position of each.
type Mask = u128;

pub(crate) const SELECTORS_MAX: usize = 128;

/// Selectors, each with a value. Changing one takes time only for its own length. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct SelectorIndex<T: Clone> {
    keys: OrdMap<String, KeyIndex>,
    /// By position: the number of keys that must be present, and the value.
    selectors: OrdMap<usize, (usize, T)>,
}

/// The selectors with a condition for one key.
#[derive(Clone, Debug, Default)]
struct KeyIndex {
    /// The selectors that match only if the key is present.
    requiring: Mask,
    /// The selectors that reject each value unless they are `allowing` it.
    restricting: Mask,
    values: OrdMap<String, ValueIndex>,
}

/// The selectors that list one value of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ValueIndex {
    allowing: Mask,
    denying: Mask,
}

impl KeyIndex {
    /// Changes the masks of a value. A value that no selector lists is not stored.
    fn change_value(&mut self, value: &str, change: impl FnOnce(&mut ValueIndex)) {
        let mut masks = self.values.remove(value).unwrap_or_default();
        change(&mut masks);
        if masks != ValueIndex::default() {
            self.values.insert(value.to_owned(), masks);
        }
    }
}

/// All conditions of one selector for one key.
#[derive(Default)]
struct KeyConditions<'a> {
    is_required: bool,
    /// `None` = any value.
    allowed: Option<BTreeSet<&'a String>>,
    denied: BTreeSet<&'a String>,
}

fn conditions(selector: &Selector) -> BTreeMap<&String, KeyConditions<'_>> {
    let mut keys: BTreeMap<_, KeyConditions<'_>> = BTreeMap::new();
    for Requirement { key, condition } in &selector.requirements {
        let key = keys.entry(key).or_default();
        key.is_required |= matches!(condition, Condition::Exists | Condition::In(_));
        match condition {
            Condition::Exists => {}
            Condition::Absent => key.allowed = Some(BTreeSet::new()),
            Condition::In(values) => {
                let allowed = key.allowed.get_or_insert_with(|| values.iter().collect());
                allowed.retain(|value| values.contains(*value));
            }
            Condition::NotIn(values) => key.denied.extend(values),
        }
    }
    keys
}

impl<T: Copy> SelectorIndex<T> {
    /// Returns the position of the selector; none if there are [`SELECTORS_MAX`] already.
    pub(crate) fn insert(&mut self, selector: &Selector, value: T) -> Option<usize> {
        let position = (0..SELECTORS_MAX).find(|it| !self.selectors.contains_key(it))?;
        let required = self.toggle(selector, position);
        self.selectors.insert(position, (required, value));
        Some(position)
    }

    pub(crate) fn remove(&mut self, selector: &Selector, position: usize) {
        self.toggle(selector, position);
        self.selectors.remove(&position);
    }

    /// Sets or clears the bits of a selector. Returns the number of keys that it requires.
    fn toggle(&mut self, selector: &Selector, position: usize) -> usize {
        let bit: Mask = 1 << position;
        let conditions = conditions(selector);
        for (key, KeyConditions { is_required, allowed, denied }) in &conditions {
            let mut index = self.keys.remove(*key).unwrap_or_default();
            if *is_required {
                index.requiring ^= bit;
            }
            if let Some(allowed) = allowed {
                index.restricting ^= bit;
                for value in allowed {
                    index.change_value(value, |masks| masks.allowing ^= bit);
                }
            }
            for value in denied {
                index.change_value(value, |masks| masks.denying ^= bit);
            }

            let is_used = index.requiring | index.restricting != 0 || !index.values.is_empty();
            if is_used {
                self.keys.insert((*key).clone(), index);
            }
        }
        conditions.values().filter(|it| it.is_required).count()
    }

    /// The values of the selectors that match the labels, whose keys must be distinct.
    pub(crate) fn matching<'a>(
        &self,
        labels: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> impl Iterator<Item = T> {
        let mut rejecting: Mask = 0;
        let mut requiring: Vec<Mask> = Vec::new();
        for (key, value) in labels {
            let Some(key) = self.keys.get(key) else { continue };
            let value = key.values.get(value).copied().unwrap_or_default();
            rejecting |= (key.restricting & !value.allowing) | value.denying;
            requiring.push(key.requiring);
        }

        self.selectors.iter().filter_map(move |(position, (required, value))| {
            let has = |mask: Mask| (mask >> position) & 1 == 1;
            let is_complete = || requiring.iter().filter(|mask| has(**mask)).count() == *required;
            (!has(rejecting) && is_complete()).then_some(*value)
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
        let mut index = SelectorIndex::default();
        for (number, selector) in selectors.iter().enumerate() {
            // A removed selector leaves nothing at its position.
            let removed = &selectors[(number * 7 + 3) % selectors.len()];
            let position = index.insert(removed, usize::MAX).unwrap();
            index.remove(removed, position);
            assert_eq!(index.insert(selector, number), Some(position));
        }
        let values = [None, Some(""), Some("1"), Some("2"), Some("9")];
        for (a, b) in values.into_iter().flat_map(|a| values.map(|b| (a, b))) {
            let labels = [("a", a), ("b", b), ("c", Some("1"))];
            let labels: BTreeMap<_, _> =
                labels.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
            let value = |key: &str| labels.get(key).copied();
            let expected = (0..selectors.len()).filter(|it| selectors[*it].matches(value));
            let found = index.matching(labels.iter().map(|(key, value)| (*key, *value)));
            assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{labels:?}");
        }
        for (position, selector) in selectors.iter().enumerate() {
            index.remove(selector, position);
        }
        assert!(index.keys.is_empty());
    }
}
