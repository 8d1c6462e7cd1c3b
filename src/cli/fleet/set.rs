//! `muster cluster update`.

use std::time::Duration;

use clap::Args;
use muster_proto::v1::SetAttributesRequest;
use muster_text::go_duration;
use prost_types::Timestamp;

use super::change::{ChangeOptions, targets};
use super::filter::HealthFilter;
use super::fleet_failure;
use crate::client::connect::{Invocation, Server};
use crate::output::Failure;

#[derive(Debug, Args)]
pub(crate) struct Set {
    /// IDs of the clusters. Instead, a filter can select them.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    #[command(flatten)]
    changes: Changes,
    /// With `--mute`: end the muting after this time, such as `7d`. Default: never.
    #[arg(
        long = "for",
        value_name = "DURATION",
        requires = "mute",
        conflicts_with = "unmute",
        value_parser = go_duration::parse
    )]
    duration: Option<Duration>,
    /// With `--mute`: a reason for other operators.
    #[arg(long, value_name = "TEXT", requires = "mute", conflicts_with = "unmute")]
    reason: Option<String>,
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
    /// Open no incidents for problems of the clusters; their events are still recorded. Replaces
    /// the end and the reason of an earlier muting.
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
        let server = self.options.remote.connect_for_plan(invocation).await?;
        let with_muting = async || {
            let mut request = request.clone();
            if self.duration.is_some() || self.reason.is_some() {
                let now = server_time(&server, &request, "mute with --for or --reason").await?;
                request.muted_until = self.duration.map(|duration| after(now, duration));
                request.mute_reason = self.reason.clone().unwrap_or_default();
            }
            Ok(request)
        };
        self.options.change(&server, with_muting).await
    }
}

/// Fails for an older release, which would ignore the fields that `action` needs.
pub(super) async fn server_time(
    server: &Server,
    request: &SetAttributesRequest,
    action: &str,
) -> Result<Timestamp, Failure> {
    let request = SetAttributesRequest { dry_run: true, ..request.clone() };
    let response = server.call(server.fleet().set_attributes(request)).await;
    let response =
        response.map_err(|status| fleet_failure(server, "cannot change clusters of", &status))?;
    response.time.ok_or_else(|| older_release(server, action))
}

pub(super) fn older_release(server: &Server, action: &str) -> Failure {
    let address = &server.address;
    Failure::new(format!("the replica {address} runs an older release, which cannot {action}"))
        .hint("upgrade all replicas")
}

pub(super) fn after(time: Timestamp, duration: Duration) -> Timestamp {
    let seconds = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    let nanos = i32::try_from(duration.subsec_nanos()).unwrap_or(0);
    let mut end = Timestamp {
        seconds: time.seconds.saturating_add(seconds),
        nanos: time.nanos.saturating_add(nanos),
    };
    end.normalize();
    end
}
