//! A selector as the fields of a form hold it: IDs, checked boxes, and the terms that no box can express.

use std::collections::{BTreeMap, BTreeSet};

use muster_state::selector::named_clusters::ClusterChoice;
use muster_state::selector::{CLUSTER_ID, Selector, split_requirements};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SelectorEntries {
    pub(super) ids: Vec<String>,
    /// Each as `KEY=VALUE`. The values of one key are alternatives.
    pub(super) checked: BTreeSet<String>,
    pub(super) typed: String,
}

impl SelectorEntries {
    pub(super) fn of(selector: &str) -> SelectorEntries {
        let mut choice = ClusterChoice::of(selector);
        // An ID that the field for IDs would split stays in the selector.
        if split_ids(&choice.ids.join(",")) != choice.ids {
            choice = ClusterChoice { ids: Vec::new(), labels: selector.to_owned() };
        }

        let mut checked = BTreeSet::new();
        let mut checked_keys = BTreeSet::new();
        let mut typed = Vec::new();
        for term in split_requirements(&choice.labels).into_iter().map(str::trim) {
            let parsed = Selector::parse(term).unwrap_or_default();
            let wanted = parsed.wanted_values();
            // A second term about a key narrows the selection, whereas more boxes would widen it.
            if let Some(&(key, _)) = wanted.first()
                && key != CLUSTER_ID
                && checked_keys.insert(key.to_owned())
            {
                checked.extend(wanted.iter().map(|(_, value)| format!("{key}={value}")));
            } else if !term.is_empty() {
                typed.push(term);
            }
        }

        let typed = typed.join(",");
        SelectorEntries { ids: choice.ids, checked, typed }
    }

    pub(super) fn to_selector(&self) -> String {
        let mut by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (key, value) in self.checked.iter().filter_map(|term| term.split_once('=')) {
            by_key.entry(key).or_default().push(value);
        }

        let mut terms = Vec::new();
        for (key, values) in by_key {
            terms.push(match values.as_slice() {
                [value] => format!("{key}={value}"),
                _ => format!("{key} in ({})", values.join(",")),
            });
        }
        if !self.typed.is_empty() {
            terms.push(self.typed.clone());
        }
        ClusterChoice { ids: self.ids.clone(), labels: terms.join(",") }.to_selector()
    }
}

pub(super) fn split_ids(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMS: [&str; 11] = [
        "",
        "tier=a",
        "tier == b",
        "tier in (b, a)",
        "tier!=a",
        "tier notin (b,c)",
        "team=",
        "team",
        "!team",
        "cluster:id in (x,y)",
        "cluster:id=x%2Cy",
    ];

    fn selectors() -> Vec<String> {
        let mut selectors = Vec::new();
        for first in TERMS {
            for second in TERMS {
                selectors.extend(TERMS.map(|third| format!("{first},{second}, {third}")));
            }
        }
        selectors
    }

    /// The selected ones among clusters with every combination of an ID, a tier and a team.
    fn selected(selector: &str) -> BTreeSet<[Option<&'static str>; 3]> {
        let selector = Selector::parse(selector).unwrap();
        let mut clusters = BTreeSet::new();
        for id in ["x", "x,y", "z"] {
            for tier in [None, Some("a"), Some("b"), Some("c")] {
                clusters.extend([None, Some(""), Some("t")].map(|team| [Some(id), tier, team]));
            }
        }
        clusters.retain(|&[id, tier, team]| {
            selector.matches(|key| match key {
                CLUSTER_ID => id,
                "tier" => tier,
                _ => team,
            })
        });
        clusters
    }

    #[test]
    fn the_fields_select_the_same_clusters_as_their_selector() {
        for selector in selectors() {
            let shown = SelectorEntries::of(&selector).to_selector();
            assert_eq!(selected(&shown), selected(&selector), "{selector} became {shown}");
        }
    }

    #[test]
    fn a_second_checked_value_loses_no_cluster() {
        for selector in selectors() {
            let mut entries = SelectorEntries::of(&selector);
            if entries.checked.iter().any(|term| term.starts_with("tier=")) {
                entries.checked.insert("tier=c".to_owned());
                let widened = selected(&entries.to_selector());
                assert!(widened.is_superset(&selected(&selector)), "{selector}");
            }
        }
    }

    #[test]
    fn wanted_values_are_boxes_and_the_rest_is_text() {
        let entries = SelectorEntries::of("!old, region in (us, eu),cluster:id in (a,b),tier=test");
        assert_eq!(entries.ids, ["a", "b"]);
        assert_eq!(Vec::from_iter(entries.checked), ["region=eu", "region=us", "tier=test"]);
        assert_eq!(entries.typed, "!old");
    }
}
