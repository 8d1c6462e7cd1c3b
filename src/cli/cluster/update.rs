//! `muster cluster update`.

use std::time::Duration;

use clap::Args;
use muster_proto::v1::SetAttributesRequest;
use muster_state::selector::{REGION, TIER};
use muster_text::go_duration;

use super::change::{ChangeOptions, targets};
use super::filter::HealthFilter;
use super::ids::split_ids;
use crate::client::connect::Invocation;
use crate::output::Failure;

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
        self.options.change(&server, request).await
    }
}
