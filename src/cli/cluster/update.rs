//! `muster cluster update`.

use std::time::Duration;

use clap::Args;
use muster_proto::v1::{ListRequest, SetAttributesRequest};
use muster_state::selector::{REGION, TIER};
use muster_text::{format_duration, go_duration};
use muster_views::cluster::Cluster;

use super::change::{ChangeOptions, targets};
use super::filter::HealthFilter;
use super::ids::split_ids;
use super::list::fetch_page;
use crate::client::connect::{Invocation, Server};
use crate::format::changes::{Settings, changes};
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// IDs of the clusters. Instead, a filter can select them.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    options: ChangeOptions,
    // The last one, as clap continues its heading.
    #[command(flatten, next_help_heading = "Filter")]
    filter: HealthFilter,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Changes {
    /// Region of the clusters; empty: none.
    #[arg(long)]
    region: Option<String>,
    /// Tier of the clusters; empty: none. An outage is critical in the tier `production`, and without a tier.
    #[arg(long)]
    tier: Option<String>,
    /// Set a label, and keep the others. Can be repeated. `muster cluster label` also removes labels.
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = muster_views::label::parse)]
    label: Vec<(String, String)>,
    /// Expected time between two heartbeats, such as `30m`; 0: learned from the heartbeats.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    interval: Option<Duration>,
}

impl Changes {
    /// Other commands select clusters with these flags. So beside a filter and another change, such
    /// as `--state down --tier test --interval 1h`, the user has probably meant a filter too.
    fn likely_filter(&self) -> Option<String> {
        self.interval?;
        let (flag, key, value) = if let Some(tier) = &self.tier {
            ("--tier", TIER, tier)
        } else if let Some(region) = &self.region {
            ("--region", REGION, region)
        } else {
            let (key, value) = self.label.first()?;
            ("--label", key.as_str(), value)
        };
        Some(format!(
            "{flag} gives these clusters the {key} {value:?}. To select clusters by it instead, \
             use --selector {key}={value}"
        ))
    }
}

impl Update {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let mut filter = targets(self.ids, self.filter.to_message())?;
        let server = self.options.remote.connect_for_plan(invocation).await?;
        split_ids(&server, &mut filter.ids).await;
        if filter.ids.is_empty()
            && let Some(doubt) = self.changes.likely_filter()
        {
            self.options.require_consent(&doubt)?;
        }

        let Changes { region, tier, label, interval } = self.changes;
        let request = SetAttributesRequest {
            filter: Some(filter),
            region,
            tier,
            interval: interval.and_then(|it| it.try_into().ok()),
            set_labels: label.into_iter().collect(),
            ..SetAttributesRequest::default()
        };
        show_changes(&server, &request).await;
        self.options.change(&server, request).await
    }
}

/// Clusters whose old and new values are shown.
const DESCRIBED_MAX: u32 = 10;

pub(crate) async fn show_changes(server: &Server, request: &SetAttributesRequest) {
    let list = ListRequest {
        filter: request.filter.clone(),
        page_size: DESCRIBED_MAX,
        ..ListRequest::default()
    };
    // The change itself reports an invalid filter or a missing permission.
    let Ok(page) = fetch_page(server, list).await else { return };
    for old in Cluster::all(page.clusters) {
        let lines = changes(&settings(&old, request), &settings(&changed(&old, request), request));
        for line in lines.lines() {
            output::write_stderr_line(&format!("{}: {line}", old.id));
        }
    }
}

fn changed(cluster: &Cluster, request: &SetAttributesRequest) -> Cluster {
    let mut cluster = cluster.clone();
    cluster.region = request.region.clone().unwrap_or(cluster.region);
    cluster.tier = request.tier.clone().unwrap_or(cluster.tier);
    cluster.interval = request.interval.and_then(|it| it.try_into().ok()).or(cluster.interval);
    cluster.labels.extend(request.set_labels.clone());
    cluster.labels.retain(|key, _| {
        !request.remove_labels.contains(key) || cluster.reported_labels.contains(key)
    });
    cluster
}

fn settings(cluster: &Cluster, request: &SetAttributesRequest) -> Settings {
    let interval =
        match cluster.interval.filter(|_| request.interval.is_some()).map(|it| it.as_secs()) {
            None => String::new(),
            Some(0) => "learned".to_owned(),
            Some(seconds) => format_duration(seconds.saturating_mul(1000)),
        };
    vec![
        ("region", cluster.region.clone()),
        ("tier", cluster.tier.clone()),
        ("labels", cluster.label_pairs().join(",")),
        ("interval", interval),
    ]
}
