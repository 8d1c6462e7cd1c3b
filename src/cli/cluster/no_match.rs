//! Says when a selector or a name matches nothing, and names the closest match.

use std::collections::BTreeSet;

use muster_proto::v1::{ClusterFilter, FleetCluster, ListRequest};
use muster_state::selector::named_clusters::ClusterChoice;
use muster_views::shell::quote;
pub(crate) use muster_views::similar::closest;

use crate::client::connect::Server;
use crate::output::{self, Failure};

/// Such a selector is allowed, because its clusters may come later.
pub(crate) async fn warn_of_selector(server: &Server, selector: &str) {
    let ClusterChoice { ids, labels } = ClusterChoice::of(selector);
    for problem in unknown_ids(server, &ids).await {
        output::write_stderr_line(&format!("warning: {problem}"));
    }
    warn_of_labels(server, &labels).await;
}

pub(crate) async fn warn_of_labels(server: &Server, selector: &str) {
    if selector.trim().is_empty() {
        return;
    }
    let list = async |selector: &str, page_size| {
        let filter = ClusterFilter { selector: selector.to_owned(), ..ClusterFilter::default() };
        let request = ListRequest { filter: Some(filter), page_size, ..ListRequest::default() };
        server.call(server.fleet().list(request)).await.map(|page| page.clusters)
    };
    // The command itself reports an invalid selector or a missing permission.
    if !list(selector, 1).await.is_ok_and(|clusters| clusters.is_empty()) {
        return;
    }

    let mut warning = format!("warning: the selector {selector:?} matches no cluster");
    let all = list("", 0).await.unwrap_or_default();
    if let Some(id) = all.iter().map(|it| &it.id).find(|id| selector.ends_with(&format!("={id}"))) {
        // Any similar label would select more than this one cluster.
        warning.extend(["; to name a cluster, use --cluster ", &quote(id)]);
    } else if let Some(label) = closest_label(selector, &all) {
        warning.extend(["; the closest label is ", &label]);
    }
    output::write_stderr_line(&warning);
}

/// A sentence for each of these IDs that is not registered.
pub(crate) async fn unknown_ids(server: &Server, ids: &[String]) -> Vec<String> {
    let mut problems = Vec::new();
    if ids.is_empty() {
        return problems;
    }
    let list = async |ids: &[String]| {
        let filter = ClusterFilter { ids: ids.to_vec(), ..ClusterFilter::default() };
        let request = ListRequest { filter: Some(filter), ..ListRequest::default() };
        server.call(server.fleet().list(request)).await.map(|page| page.clusters)
    };
    let Ok(found) = list(ids).await else { return problems };

    for id in ids.iter().filter(|id| found.iter().all(|cluster| cluster.id != **id)) {
        let all = list(&[]).await.unwrap_or_default();
        let similar = closest(id, all.iter().map(|it| &it.id))
            .map(|it| format!("; the closest ID is {it:?}"));
        problems.push(format!("no cluster is registered as {id:?}{}", similar.unwrap_or_default()));
    }
    problems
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
fn closest_label(selector: &str, clusters: &[FleetCluster]) -> Option<String> {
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
        let clusters = ["production", "dev"].map(|tier| FleetCluster {
            region: "eu".to_owned(),
            tier: tier.to_owned(),
            ..FleetCluster::default()
        });
        assert_eq!(closest_label("region=eu,tier=prod", &clusters).unwrap(), "tier=production");
        assert_eq!(closest_label("region in (EU)", &clusters).unwrap(), "region=eu");
    }
}
