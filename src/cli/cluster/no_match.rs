//! Says when a selector or a name matches nothing, and names the closest match.

use std::collections::BTreeSet;

use muster_proto::v1::{ClusterFilter, ListRequest};
use muster_state::selector::named_clusters::ClusterChoice;
use muster_state::selector::{CLUSTER_ID, REGION, Selector, TIER};
use muster_views::cluster::Cluster;
use muster_views::shell::quote;
pub(crate) use muster_views::similar::closest;
use muster_views::similar::region_in_other_case;

use super::ids::is_or_was_id;
use crate::client::connect::Server;
use crate::output::{self, Failure};

/// Such a selector is allowed, because its clusters may come later.
pub(crate) async fn warn_of_selector(server: &Server, selector: &str) {
    let ClusterChoice { ids, labels } = ClusterChoice::of(selector);
    warn_of_ids(server, &ids).await;
    warn_of_labels(server, &labels).await;
}

/// For a command that only reads: a typing error must not look like a fleet without problems.
pub(crate) async fn warn_of_filter(server: &Server, filter: &ClusterFilter) {
    warn_of_ids(server, &filter.ids).await;
    for region in &filter.regions {
        warn_of_value(server, REGION, region).await;
    }
    for tier in &filter.tiers {
        warn_of_value(server, TIER, tier).await;
    }
    warn_of_values_in(server, &filter.selector).await;
}

/// For a filter: an empty result for a mistyped ID would look like good news. A deleted cluster still has
/// its history.
pub(crate) async fn require_known_ids(server: &Server, ids: &[String]) -> Result<(), Failure> {
    for id in ids {
        if let Some(problem) = unknown_ids(server, std::slice::from_ref(id)).await.pop()
            && !is_or_was_id(server, id).await
        {
            return Err(Failure::new(problem).hint("muster cluster list"));
        }
    }
    Ok(())
}

pub(crate) async fn warn_of_ids(server: &Server, ids: &[String]) {
    for problem in unknown_ids(server, ids).await {
        output::write_stderr_line(&format!("warning: {problem}"));
    }
}

pub(crate) async fn warn_of_labels(server: &Server, selector: &str) {
    if selector.trim().is_empty() {
        return;
    }
    if !matches_none(server, selector).await {
        // One mistyped value in a list leaves out its clusters, although the others match.
        return warn_of_values_in(server, selector).await;
    }

    let mut warning = format!("warning: the selector {selector:?} matches no cluster");
    let all = list(server, ClusterFilter::default(), 0).await.unwrap_or_default();
    if let Some(id) = all.iter().map(|it| &it.id).find(|id| selector.ends_with(&format!("={id}"))) {
        // Any similar label would select more than this one cluster.
        warning.extend(["; to name a cluster, use --cluster ", &quote(id)]);
    } else if let Some(label) = closest_label(selector, &all) {
        warning.extend(["; the closest label is ", &label]);
    }
    output::write_stderr_line(&warning);
}

async fn warn_of_values_in(server: &Server, selector: &str) {
    let selector = Selector::parse(selector).unwrap_or_default();
    for (key, value) in selector.wanted_values() {
        if key != CLUSTER_ID {
            warn_of_value(server, key, value).await;
        }
    }
}

/// Warns if no cluster has this value of a label, or this region or tier.
pub(crate) async fn warn_of_value(server: &Server, key: &str, value: &str) {
    if value.is_empty() || !matches_none(server, &format!("{key}={value}")).await {
        return;
    }

    let all = list(server, ClusterFilter::default(), 0).await.unwrap_or_default();
    let known: BTreeSet<&str> = all.iter().filter_map(|cluster| cluster.label(key)).collect();
    let longer = known.iter().copied().find(|it| it.starts_with(value));
    let advice = match closest(value, known.iter().copied()).or(longer) {
        Some(similar) => format!("; the closest is {similar:?}"),
        None => ": compare it with muster cluster list".to_owned(),
    };
    output::write_stderr_line(&format!("warning: no cluster has the {key} {value:?}{advice}"));
}

/// For a region that clusters get later, and that may therefore be new.
pub(crate) async fn warn_of_region_case(server: &Server, region: &str) {
    if region.is_empty() {
        return;
    }
    let request = ListRequest { page_size: 1, ..ListRequest::default() };
    let Ok(page) = server.call(server.fleet().list(request)).await else { return };
    let known = page.counts.iter().map(|count| count.region.as_str());
    if let Some(problem) = region_in_other_case(region, known) {
        output::write_stderr_line(&format!("warning: {problem}"));
    }
}

/// A sentence for each of these IDs that is not registered.
pub(crate) async fn unknown_ids(server: &Server, ids: &[String]) -> Vec<String> {
    let mut problems = Vec::new();
    if ids.is_empty() {
        return problems;
    }
    let filter = ClusterFilter { ids: ids.to_vec(), ..ClusterFilter::default() };
    let Some(found) = list(server, filter, 0).await else { return problems };

    for id in ids.iter().filter(|id| found.iter().all(|cluster| cluster.id != **id)) {
        let all = list(server, ClusterFilter::default(), 0).await.unwrap_or_default();
        let similar = closest(id, all.iter().map(|it| &it.id))
            .map(|it| format!("; the closest ID is {it:?}"));
        problems.push(format!("no cluster is registered as {id:?}{}", similar.unwrap_or_default()));
    }
    problems
}

async fn matches_none(server: &Server, selector: &str) -> bool {
    let filter = ClusterFilter { selector: selector.to_owned(), ..ClusterFilter::default() };
    list(server, filter, 1).await.is_some_and(|clusters| clusters.is_empty())
}

/// The first page. None after a failure: the command itself reports an invalid selector or a missing
/// permission.
async fn list(server: &Server, filter: ClusterFilter, page_size: u32) -> Option<Vec<Cluster>> {
    let request = ListRequest { filter: Some(filter), page_size, ..ListRequest::default() };
    let page = server.call(server.fleet().list(request)).await.ok()?;
    Some(Cluster::all(page.clusters))
}

/// The failure for an unknown name, with the command for the most similar of the `known` ones.
pub(crate) fn unknown_name<'a>(
    failure: Failure,
    noun: &str,
    name: &str,
    known: impl Iterator<Item = &'a String>,
) -> Failure {
    match closest(name, known) {
        Some(closest) => failure.hint(format!("muster {noun} describe {}", quote(closest))),
        None => failure.hint(format!("muster {noun} list")),
    }
}

/// The label that most resembles the first term of the selector that no cluster has.
fn closest_label(selector: &str, clusters: &[Cluster]) -> Option<String> {
    let mut labels = BTreeSet::new();
    for cluster in clusters {
        let own = cluster.labels.iter().map(|(key, value)| (key.as_str(), value));
        let all = own.chain([("region", &cluster.region), ("tier", &cluster.tier)]);
        labels.extend(
            all.filter(|(_, value)| !value.is_empty()).map(|(key, value)| format!("{key}={value}")),
        );
    }

    let term = selector.split(',').map(str::trim).find(|term| !labels.contains(*term))?;
    let term = term.to_lowercase().replace(" in (", "=");
    let similarity = |label: &String| strsim::jaro_winkler(&term, &label.to_lowercase());
    labels.into_iter().max_by(|one, other| similarity(one).total_cmp(&similarity(other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mistyped_term_gets_the_suggestion() {
        let clusters = ["production", "dev"].map(|tier| Cluster {
            region: "eu".to_owned(),
            tier: tier.to_owned(),
            ..Cluster::default()
        });
        assert_eq!(closest_label("region=eu,tier=prod", &clusters).unwrap(), "tier=production");
        assert_eq!(closest_label("region in (EU)", &clusters).unwrap(), "region=eu");
    }
}
