//! `muster fleet set`.

use std::time::Duration;

use clap::Args;
use muster_proto::muster::v1::SetAttributesRequest;
use muster_text::go_duration;

use super::change::{ChangeOptions, targets};
use super::filter::HealthFilter;
use crate::client::connect::Invocation;
use crate::output::Failure;

#[derive(Debug, Args)]
pub(crate) struct Set {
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
    /// Tier of the clusters; empty: none. A lost cluster of the tier `production` is critical.
    #[arg(long)]
    tier: Option<String>,
    /// Expected time between two heartbeats, such as `30m`; 0: learned from the heartbeats.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    interval: Option<Duration>,
    /// Never notify about problems of the clusters.
    #[arg(long, conflicts_with = "unmute")]
    mute: bool,
    /// Notify about problems again.
    #[arg(long)]
    unmute: bool,
}

impl Set {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let Changes { region, tier, interval, mute, unmute } = self.changes;
        let request = SetAttributesRequest {
            filter: Some(targets(self.ids, self.filter.to_message())?),
            region,
            tier,
            interval: interval.and_then(|it| it.try_into().ok()),
            muted: (mute || unmute).then_some(mute),
            ..SetAttributesRequest::default()
        };
        let server = self.options.remote.connect(invocation).await?;
        self.options.change(&server, request).await
    }
}
