//! The choice of clusters by their IDs, or by their region, tier and labels.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::v1::{ClusterFilter, ListRequest};
use muster_state::fleet::tiers::PRODUCTION;
use muster_state::rpcs;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_state::selector::{REGION, TIER};
use muster_views::cluster::Cluster;
use tonic::Status;

use super::selector_entries::{SelectorEntries, split_ids};
use crate::console::field::Field;
use crate::console::request_context::RequestContext;

/// Further labels are only suggested while the user types.
const CHECKBOXES_MAX: usize = 24;
/// The hidden field with the selector from which the form has started.
const SHOWN_SELECTOR: &str = "shown-selector";

/// What the first page of clusters offers to choose from.
#[derive(Default)]
pub(in crate::console) struct KnownClusters {
    ids: Vec<String>,
    /// The values of each key.
    labels: BTreeMap<String, BTreeSet<String>>,
}

/// The fields that [`entered_selector`] reads.
pub(in crate::console) struct ChoiceFields {
    pub(in crate::console) ids: Field,
    pub(in crate::console) labels: Field,
    pub(in crate::console) selector: Field,
    pub(in crate::console) shown: Field,
    /// Whether the field `selector` has a value.
    pub(in crate::console) has_typed_terms: bool,
}

impl ChoiceFields {
    pub(in crate::console) fn all(self) -> [Field; 4] {
        [self.ids, self.labels, self.selector, self.shown]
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

    pub(in crate::console) fn fields(&self, selector: &str) -> ChoiceFields {
        let SelectorEntries { ids, checked, typed } = SelectorEntries::of(selector);
        let terms = [self.terms(TIER), self.terms(REGION), self.labels().collect()].concat();

        // A stored value without a box would be lost, such as one that no cluster has at present.
        let mut offered: Vec<&String> = terms.iter().take(CHECKBOXES_MAX).collect();
        for term in &checked {
            if !offered.contains(&term) {
                offered.push(term);
            }
        }
        let boxes = offered.into_iter().map(|term| (term.clone(), term.clone())).collect();

        ChoiceFields {
            ids: Field::new("clusters", "Clusters", &ids.join(", "))
                .hint("IDs of clusters, separated by commas. Leave this empty to choose by labels: labels never add clusters to these IDs.")
                .suggest(self.ids.clone()),
            labels: Field::new("label", "Tier, region and labels", &Vec::from_iter(checked).join(","))
                .hint("For each key that you check, a cluster must have one of the checked values.")
                .tags(boxes),
            selector: Field::new("selector", "Selector", &typed)
                .hint("Further conditions, such as region=eu,team!=data.")
                .suggest(terms),
            shown: Field::hidden(SHOWN_SELECTOR, selector),
            has_typed_terms: !typed.is_empty(),
        }
    }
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

/// A selector has many spellings. It keeps its own unless the user has changed one of its fields.
pub(in crate::console) fn entered_selector(context: &RequestContext) -> String {
    let entered = SelectorEntries {
        ids: split_ids(context.get("clusters")),
        checked: context.checked("label").into_iter().collect(),
        typed: context.get("selector").trim().to_owned(),
    };
    let shown = context.get(SHOWN_SELECTOR);
    if entered == SelectorEntries::of(shown) { shown.to_owned() } else { entered.to_selector() }
}

/// The objection to an edit that loses all clusters. A new object may be meant for future ones.
pub(in crate::console) async fn emptied_choice(context: &RequestContext) -> Option<&'static str> {
    let is_edit = context.was_sent(SHOWN_SELECTOR) && !context.get("version").is_empty();
    let shown = context.get(SHOWN_SELECTOR);
    let entered = entered_selector(context);
    if !is_edit || entered == shown || !context.may(rpcs::FLEET_LIST) {
        return None;
    }

    let is_emptied = !Box::pin(has_match(context, &entered)).await?
        && Box::pin(has_match(context, shown)).await?;
    is_emptied.then_some(
        "Nothing was saved, because the new choice matches no cluster. Correct it, or check “Save it anyway”.",
    )
}

/// `None` after a failure, such as an invalid selector, which the change itself then reports.
async fn has_match(context: &RequestContext, selector: &str) -> Option<bool> {
    let filter = ClusterFilter { selector: selector.to_owned(), ..ClusterFilter::default() };
    let request = ListRequest { filter: Some(filter), page_size: 1, ..ListRequest::default() };
    let listed = context.fleet().list(request).await.ok()?;
    Some(!listed.get_ref().clusters.is_empty())
}

/// An empty selector matches all clusters, which must not happen because a field was overlooked.
pub(in crate::console) fn check_scope(context: &RequestContext) -> Result<(), Status> {
    let is_empty = entered_selector(context).split(',').all(|term| term.trim().is_empty());
    if is_empty == is_for_all_clusters(context) {
        return Ok(());
    }
    Err(Status::invalid_argument("either choose some clusters, or check “All clusters”"))
}
