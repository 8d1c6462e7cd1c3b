//! The flags that choose the clusters of a silence by their labels.

use clap::Args;
use muster_state::selector::{REGION, only_key};

use crate::arguments::labels::{self, AttributeFlags};

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`.
    #[arg(short = 'l', long, value_parser = labels_of_clusters)]
    selector: Option<String>,
    /// All clusters of the fleet, also those that are registered later.
    #[arg(long, conflicts_with_all = ["selector", "region", "tier", "label"])]
    all: bool,
    #[command(flatten)]
    attributes: AttributeFlags,
}

impl Selection {
    /// `None` without any flag. Each flag by itself keeps the other part of the `stored` selector,
    /// except for labels that name a region.
    pub(super) fn selector(&self, stored: &str) -> Option<String> {
        if self.all {
            return Some(String::new());
        }
        let given = match &self.selector {
            Some(labels) if !self.attributes.has_region() => {
                Some(with_stored_regions(labels, stored))
            }
            given => given.clone(),
        };
        labels::selector(&self.attributes.conditions(), given.as_deref(), stored)
    }
}

/// An unset variable must not silence the whole fleet.
fn labels_of_clusters(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() {
        return Err("it is empty: give labels, or --all for the whole fleet");
    }
    Ok(text.to_owned())
}

fn with_stored_regions(labels: &str, stored: &str) -> String {
    let regions = only_key(stored, REGION);
    if regions.is_empty() || !only_key(labels, REGION).is_empty() {
        return labels.to_owned();
    }
    format!("{regions},{labels}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_labels_keep_the_stored_regions() {
        for (labels, stored, expected) in [
            ("team=pay", "region in (eu,us),team=web", "region in (eu,us),team=pay"),
            ("team=pay", "team=web", "team=pay"),
            ("region=us", "region=eu,team=web", "region=us"),
        ] {
            let selection = Selection {
                selector: Some(labels.to_owned()),
                all: false,
                attributes: AttributeFlags::default(),
            };
            assert_eq!(selection.selector(stored).unwrap(), expected);
        }
    }
}
