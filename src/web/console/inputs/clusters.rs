//! The choice of clusters by their region, tier and labels.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::v1::ListRequest;
use muster_state::monitoring::evaluation::PRODUCTION;
use muster_state::monitoring::selector::{REGION, TIER};
use tonic::Status;

use crate::console::field::Field;
use crate::console::request_context::RequestContext;

/// Further labels are only suggested while the user types.
const CHECKBOXES_MAX: usize = 24;
const SCOPES: [(&str, &str); 2] =
    [("selector", "Those that match the choices below"), ("all", "All clusters")];

/// The values of each key, among the first page of clusters.
#[derive(Default)]
pub(in crate::console) struct KnownLabels(BTreeMap<String, BTreeSet<String>>);

impl KnownLabels {
    /// A form also works without choices, so a failure is ignored.
    pub(in crate::console) async fn fetch(context: &RequestContext) -> KnownLabels {
        let mut known = KnownLabels::default();
        if !context.may("/muster.v1.Fleet/List") {
            return known;
        }
        let Ok(list) = context.fleet().list(ListRequest::default()).await else { return known };

        for cluster in list.into_inner().clusters {
            let attributes = [(REGION.to_owned(), cluster.region), (TIER.to_owned(), cluster.tier)];
            for (key, value) in attributes.into_iter().chain(cluster.labels) {
                if !value.is_empty() {
                    known.0.entry(key).or_default().insert(value);
                }
            }
        }
        known
    }

    pub(in crate::console) fn regions(&self) -> BTreeSet<String> {
        self.0.get(REGION).cloned().unwrap_or_default()
    }

    pub(in crate::console) fn tiers(&self) -> BTreeSet<String> {
        let mut tiers = self.0.get(TIER).cloned().unwrap_or_default();
        tiers.insert(PRODUCTION.to_owned());
        tiers
    }

    /// Each as `KEY=VALUE`, without regions and tiers.
    pub(in crate::console) fn labels(&self) -> impl Iterator<Item = String> {
        let keys = self.0.keys().filter(|key| ![TIER, REGION].contains(&key.as_str()));
        keys.flat_map(|key| self.terms(key))
    }

    fn terms(&self, key: &str) -> Vec<String> {
        self.0.get(key).into_iter().flatten().map(|value| format!("{key}={value}")).collect()
    }

    /// The fields that [`entered_selector`] reads.
    pub(in crate::console) fn selector_fields(&self, selector: &str) -> [Field; 2] {
        let terms = [self.terms(TIER), self.terms(REGION), self.labels().collect()].concat();
        let offered = terms.iter().take(CHECKBOXES_MAX).map(|term| (term.clone(), term.clone()));
        [
            Field::new("label", "Tier, region and labels", "")
                .hint("For each key that you check, a cluster must have one of the checked values.")
                .tags(offered.collect()),
            Field::new("selector", "Selector", selector)
                .hint("Further conditions, such as region=eu,team!=data.")
                .suggest(terms),
        ]
    }
}

/// `scope` is `all` or `selector`.
pub(in crate::console) fn scope_field(scope: &str) -> Field {
    Field::new("scope", "Clusters", scope).options(&SCOPES)
}

pub(in crate::console) fn entered_selector(context: &RequestContext) -> String {
    selector_of(&context.checked("label"), context.get("selector").trim())
}

/// An empty selector matches all clusters, which must not happen because a field was overlooked.
pub(in crate::console) fn check_scope(context: &RequestContext) -> Result<(), Status> {
    let is_empty = entered_selector(context).split(',').all(|term| term.trim().is_empty());
    if is_empty == (context.get("scope") == "all") {
        return Ok(());
    }
    Err(Status::invalid_argument("either enter a selector, or choose all clusters"))
}

fn selector_of(checked: &[String], typed: &str) -> String {
    let mut by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (key, value) in checked.iter().filter_map(|term| term.split_once('=')) {
        by_key.entry(key).or_default().push(value);
    }

    let mut terms = Vec::new();
    for (key, values) in by_key {
        terms.push(match values.as_slice() {
            [value] => format!("{key}={value}"),
            _ => format!("{key} in ({})", values.join(",")),
        });
    }
    if !typed.is_empty() {
        terms.push(typed.to_owned());
    }
    terms.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_one_key_are_alternatives() {
        let checked = ["region=eu", "tier=staging", "region=us"].map(str::to_owned);
        assert_eq!(selector_of(&checked, "!old"), "region in (eu,us),tier=staging,!old");
        assert_eq!(selector_of(&[], ""), "");
    }
}
