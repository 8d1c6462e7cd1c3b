//! A selector whose cost depends on the number of a cluster's labels, however many terms it has.

use std::collections::{BTreeMap, BTreeSet};

use crate::selector::{Condition, Requirement, Selector, is_reserved};

#[derive(Debug)]
pub(crate) struct KeyedSelector {
    rules: BTreeMap<String, Rule>,
    /// The number of rules that require their label.
    required: usize,
}

/// All terms about one key.
#[derive(Debug, Default)]
struct Rule {
    is_required: bool,
    /// None = any value.
    allowed: Option<BTreeSet<String>>,
    excluded: BTreeSet<String>,
}

impl KeyedSelector {
    pub(crate) fn new(selector: Selector) -> KeyedSelector {
        let mut rules = BTreeMap::<String, Rule>::new();
        for Requirement { key, condition } in selector.requirements {
            let rule = rules.entry(key).or_default();
            match condition {
                Condition::Exists => rule.is_required = true,
                Condition::Absent => rule.allowed = Some(BTreeSet::new()),
                Condition::In(values) => {
                    let so_far = rule.allowed.as_ref().unwrap_or(&values);
                    rule.allowed = Some(so_far.intersection(&values).cloned().collect());
                    rule.is_required = true;
                }
                Condition::NotIn(values) => rule.excluded.extend(values),
            }
        }
        KeyedSelector { required: rules.values().filter(|rule| rule.is_required).count(), rules }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub(crate) fn names(&self, key: &str) -> bool {
        self.rules.contains_key(key)
    }

    /// A key that every matching cluster has, with the values that it can have. A region or a tier is
    /// the last choice, because many clusters share it.
    pub(crate) fn required_label(&self) -> Option<(&str, &BTreeSet<String>)> {
        let required = self.rules.iter().filter(|(_, rule)| rule.is_required);
        let listed =
            required.filter_map(|(key, rule)| Some((key.as_str(), rule.allowed.as_ref()?)));
        listed.min_by_key(|(key, _)| is_reserved(key))
    }

    /// Each key must occur only once in `labels`.
    pub(crate) fn matches<'a>(&self, labels: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
        let ruled_labels = labels.filter_map(|(key, value)| Some((self.rules.get(key)?, value)));

        let mut required_found = 0;
        // Once each rule has found its label, the remaining labels need not be read.
        for (rule, value) in ruled_labels.take(self.rules.len()) {
            let is_allowed = rule.allowed.as_ref().is_none_or(|allowed| allowed.contains(value));
            if !is_allowed || rule.excluded.contains(value) {
                return false;
            }
            required_found += usize::from(rule.is_required);
        }
        required_found == self.required
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_combination_of_terms_matches_as_in_the_plain_selector() {
        let terms = ["a=1", "!a", "a", "a in (1, 2)", "a!=2", "a notin (1, 3)", "b=1", "!b"];
        let all_labels: [&[(&str, &str)]; 5] = [
            &[],
            &[("a", "1")],
            &[("a", "2"), ("b", "1")],
            &[("a", "3"), ("c", "1")],
            &[("b", "2")],
        ];
        for bits in 0..1 << terms.len() {
            let chosen = (0..).zip(terms).filter(|(at, _)| bits >> at & 1 == 1);
            let text = chosen.map(|(_, term)| term).collect::<Vec<_>>().join(",");
            let plain = Selector::parse(&text).unwrap();
            let keyed = KeyedSelector::new(plain.clone());
            for labels in all_labels {
                let value =
                    |key: &str| labels.iter().find(|label| label.0 == key).map(|label| label.1);
                assert_eq!(
                    keyed.matches(labels.iter().copied()),
                    plain.matches(value),
                    "{text} {labels:?}"
                );
            }
        }
    }
}
