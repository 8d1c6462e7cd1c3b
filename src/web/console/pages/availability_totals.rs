//! The availability of all clusters of a report, of each tier and of each region.

use std::collections::BTreeMap;

use muster_proto::v1::{ClusterReport, ReportResponse};
use muster_views::availability::total_up_ppm;

use super::availability_bar::percent_text;
use super::section::{Cell, Row, Section, column};
use crate::console::text::count_of;

/// `None` if the report has no cluster.
pub(super) fn section(report: &ReportResponse) -> Option<Section> {
    if report.clusters.is_empty() {
        return None;
    }

    let mut groups = vec![("All clusters".to_owned(), report.clusters.iter().collect::<Vec<_>>())];
    groups.extend(grouped(report, "Tier", |cluster| &cluster.tier));
    groups.extend(grouped(report, "Region", |cluster| &cluster.region));
    let row = |(name, clusters): (String, Vec<&ClusterReport>)| {
        let percent = total_up_ppm(&clusters, report.until).map_or_default(percent_text);
        Row { name, cells: vec![Cell::text(&percent), Cell::Text(count_of(&clusters, "cluster"))] }
    };

    Some(Section {
        title: "Totals",
        columns: vec![column("Group"), column("Availability"), column("Size")],
        rows: groups.into_iter().map(row).collect(),
        summary: "Each cluster counts by the time for which it was measured.".to_owned(),
        ..Section::default()
    })
}

/// The clusters by the value of an attribute, under titles such as `Region eu`.
pub(super) fn grouped<'a>(
    report: &'a ReportResponse,
    attribute: &str,
    value_of: fn(&ClusterReport) -> &String,
) -> BTreeMap<String, Vec<&'a ClusterReport>> {
    let mut groups = BTreeMap::<String, Vec<&ClusterReport>>::new();
    for cluster in &report.clusters {
        let title = match value_of(cluster).as_str() {
            "" => format!("Without a {}", attribute.to_lowercase()),
            value => format!("{attribute} {value}"),
        };
        groups.entry(title).or_default().push(cluster);
    }
    groups
}
