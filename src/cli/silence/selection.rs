//! The flags that choose the clusters of a silence by their labels.

use clap::Args;
use muster_state::selector::{REGION, is_label_value, only_key, without_key};

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Labels of the clusters, in Kubernetes syntax, such as `team=data`; empty: all clusters.
    #[arg(short = 'l', long)]
    selector: Option<String>,
    /// Regions of the clusters, such as `eu,us`.
    #[arg(long, value_delimiter = ',', value_parser = parse_region)]
    region: Vec<String>,
}

impl Selection {
    /// `None` without either flag. Each flag by itself keeps the other part of the `stored` selector,
    /// except for labels that name a region, or are empty and so select all clusters.
    pub(super) fn selector(&self, stored: &str) -> Option<String> {
        match &self.selector {
            Some(labels) if self.region.is_empty() => Some(with_stored_regions(labels, stored)),
            Some(labels) => Some(selector(Some(labels), &self.region)),
            None if self.region.is_empty() => None,
            None => Some(selector(Some(&without_key(stored, REGION)), &self.region)),
        }
    }
}

fn with_stored_regions(labels: &str, stored: &str) -> String {
    let regions = only_key(stored, REGION);
    if regions.is_empty() || labels.trim().is_empty() || !only_key(labels, REGION).is_empty() {
        return labels.to_owned();
    }
    format!("{regions},{labels}")
}

/// A region becomes a part of a selector, so it must not contain the syntax of one.
fn parse_region(text: &str) -> Result<String, &'static str> {
    let region = text.trim();
    if region.is_empty() || !is_label_value(region) {
        return Err("must be the name of a region, such as eu-west");
    }
    Ok(region.to_owned())
}

/// The selector for both conditions.
fn selector(selector: Option<&str>, regions: &[String]) -> String {
    let region = match regions {
        [] => None,
        [region] => Some(format!("region={region}")),
        regions => Some(format!("region in ({})", regions.join(","))),
    };
    let parts = region.as_deref().into_iter().chain(selector).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join(",")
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
            ("", "region=eu", ""),
        ] {
            let selection = Selection { selector: Some(labels.to_owned()), region: Vec::new() };
            assert_eq!(selection.selector(stored).unwrap(), expected);
        }
    }

    #[test]
    fn regions_are_part_of_the_selector() {
        let [eu, us] = ["eu", " us"].map(|text| parse_region(text).unwrap());
        assert_eq!(selector(Some("a=b"), std::slice::from_ref(&eu)), "region=eu,a=b");
        assert_eq!(selector(None, &[eu, us]), "region in (eu,us)");
        assert_eq!(selector(Some(""), &[]), "");
        for text in ["", "eu)", "team=data", "!eu"] {
            assert!(parse_region(text).is_err(), "{text}");
        }
    }
}
