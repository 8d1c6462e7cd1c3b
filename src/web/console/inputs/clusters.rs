//! The choice of clusters by their IDs, or by their region, tier and labels.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::v1::ListRequest;
use muster_state::fleet::tiers::PRODUCTION;
use muster_state::rpcs;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_state::selector::{REGION, TIER};
use muster_views::cluster::Cluster;
use tonic::Status;

use crate::console::field::Field;
use crate::console::request_context::RequestContext;

/// Further labels are only suggested while the user types.
const CHECKBOXES_MAX: usize = 24;

/// What the first page of clusters offers to choose from.
#[derive(Default)]
pub(in crate::console) struct KnownClusters {
    ids: Vec<String>,
    /// The values of each key.
    labels: BTreeMap<String, BTreeSet<String>>,
}

/// The fields that [`entered_choice`] reads.
pub(in crate::console) struct ChoiceFields {
    pub(in crate::console) ids: Field,
    pub(in crate::console) labels: Field,
    pub(in crate::console) selector: Field,
}

impl ChoiceFields {
    pub(in crate::console) fn all(self) -> [Field; 3] {
        [self.ids, self.labels, self.selector]
    }
}

impl KnownClusters {
    /// A form also works without choices, so a failure is ignored.
    pub(in crate::console) async fn fetch(context: &RequestContext) -> KnownClusters {
        let mut known = KnownClusters::default();
        if !context.may(rpcs::FLEET_LIST) {
            return known;
        }
        let Ok(list) = context.fleet().list(ListRequest::default()).await else { return known };

        for cluster in Cluster::all(list.into_inner().clusters) {
            known.ids.push(cluster.id.clone());
            let attributes = [(REGION.to_owned(), cluster.region), (TIER.to_owned(), cluster.tier)];
            for (key, value) in attributes.into_iter().chain(cluster.labels) {
                if !value.is_empty() {
                    known.labels.entry(key).or_default().insert(value);
                }
            }
        }
        known
    }

    pub(in crate::console) fn regions(&self) -> BTreeSet<String> {
        self.labels.get(REGION).cloned().unwrap_or_default()
    }

    pub(in crate::console) fn tiers(&self) -> BTreeSet<String> {
        let mut tiers = self.labels.get(TIER).cloned().unwrap_or_default();
        tiers.insert(PRODUCTION.to_owned());
        tiers
    }

    /// Each as `KEY=VALUE`, without regions and tiers.
    pub(in crate::console) fn labels(&self) -> impl Iterator<Item = String> {
        let keys = self.labels.keys().filter(|key| ![TIER, REGION].contains(&key.as_str()));
        keys.flat_map(|key| self.terms(key))
    }

    fn terms(&self, key: &str) -> Vec<String> {
        self.labels.get(key).into_iter().flatten().map(|value| format!("{key}={value}")).collect()
    }

    pub(in crate::console) fn fields(&self, choice: &ClusterChoice) -> ChoiceFields {
        let terms = [self.terms(TIER), self.terms(REGION), self.labels().collect()].concat();
        let offered = terms.iter().take(CHECKBOXES_MAX).map(|term| (term.clone(), term.clone()));
        ChoiceFields {
            ids: Field::new("clusters", "Clusters", &choice.ids.join(", "))
                .hint("Their IDs, separated by commas. Leave this empty to choose by labels: labels never add clusters to these IDs.")
                .suggest(self.ids.clone()),
            labels: Field::new("label", "Tier, region and labels", "")
                .hint("For each key that you check, a cluster must have one of the checked values.")
                .tags(offered.collect()),
            selector: Field::new("selector", "Selector", &choice.labels)
                .hint("Further conditions, such as region=eu,team!=data.")
                .suggest(terms),
        }
    }
}

/// How a form shows a stored selector. An ID that the field `clusters` would split stays in the selector.
pub(in crate::console) fn shown_choice(selector: &str) -> ClusterChoice {
    let choice = ClusterChoice::of(selector);
    if split_ids(&choice.ids.join(",")) == choice.ids {
        return choice;
    }
    ClusterChoice { ids: Vec::new(), labels: selector.to_owned() }
}

/// Such as `shop, till with tier=production`.
pub(in crate::console) fn clusters_text(selector: &str) -> String {
    let ClusterChoice { ids, labels } = ClusterChoice::of(selector);
    match (ids.is_empty(), labels.is_empty()) {
        (true, true) => "all clusters".to_owned(),
        (true, false) => labels,
        (false, true) => ids.join(", "),
        (false, false) => format!("{} with {labels}", ids.join(", ")),
    }
}

/// The checkbox that [`check_scope`] reads.
pub(in crate::console) fn all_clusters_field(is_checked: bool) -> Field {
    let option = ("all".to_owned(), "All clusters".to_owned());
    Field::new("scope", "", if is_checked { "all" } else { "" }).tags(vec![option])
}

pub(in crate::console) fn is_for_all_clusters(context: &RequestContext) -> bool {
    context.checked("scope") == ["all"]
}

pub(in crate::console) fn entered_choice(context: &RequestContext) -> ClusterChoice {
    ClusterChoice {
        ids: split_ids(context.get("clusters")),
        labels: selector_of(&context.checked("label"), context.get("selector").trim()),
    }
}

/// An empty selector matches all clusters, which must not happen because a field was overlooked.
pub(in crate::console) fn check_scope(context: &RequestContext) -> Result<(), Status> {
    let ClusterChoice { ids, labels } = entered_choice(context);
    let is_empty = ids.is_empty() && labels.split(',').all(|term| term.trim().is_empty());
    if is_empty == is_for_all_clusters(context) {
        return Ok(());
    }
    Err(Status::invalid_argument("either choose some clusters, or check “All clusters”"))
}

fn split_ids(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned).collect()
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
    fn an_id_with_a_comma_is_not_split_by_editing() {
        assert_eq!(shown_choice("cluster:id in (a,b),x=y").ids, ["a", "b"]);
        assert_eq!(shown_choice("cluster:id=a%2Cb").labels, "cluster:id=a%2Cb");
    }

    #[test]
    fn values_of_one_key_are_alternatives() {
        let checked = ["region=eu", "tier=staging", "region=us"].map(str::to_owned);
        assert_eq!(selector_of(&checked, "!old"), "region in (eu,us),tier=staging,!old");
        assert_eq!(selector_of(&[], ""), "");
    }
}
