//! `muster cluster update`.

use std::time::Duration;

use clap::Args;
use muster_base::calendar::Zone;
use muster_proto::v1::MaintenanceWindow;
use muster_proto::v1::{ListRequest, SetAttributesRequest};
use muster_state::selector::{REGION, TIER};
use muster_system::saturating_cast;
use muster_text::{format_duration, go_duration};
use muster_views::cluster::Cluster;
use prost_types::Timestamp;

use super::change::{ChangeOptions, targets};
use super::filter::HealthFilter;
use super::fleet_failure;
use super::ids::split_ids;
use super::list::fetch_page;
use crate::client::connect::{Invocation, Server};
use crate::format::changes::{Settings, changes};
use crate::output::{self, Failure};
use crate::silence;

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// IDs of the clusters. Instead, a filter can select them.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    #[command(flatten)]
    changes: Changes,
    /// With `--mute`: end the silence after this time, such as `7d`. Default: never.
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
    /// Set a label, and keep the others. Can be repeated. `muster cluster label` also removes labels.
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = muster_views::label::parse)]
    label: Vec<(String, String)>,
    /// Expected time between two heartbeats, such as `30m`; 0: learned from the heartbeats.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    interval: Option<Duration>,
    /// Silence the clusters without a maintenance, so that their downtime still counts. This replaces the
    /// end and the reason of an earlier `--mute`; `muster silence update` keeps them.
    #[arg(long, conflicts_with = "unmute")]
    mute: bool,
    /// End the silence that `--mute` has started.
    #[arg(long)]
    unmute: bool,
}

impl Changes {
    /// Other commands select clusters with these flags. So beside a filter and another change, such
    /// as `--state down --tier test --mute`, the user has probably meant a filter too.
    fn likely_filter(&self) -> Option<String> {
        if !self.mute && !self.unmute && self.interval.is_none() {
            return None;
        }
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

        let Changes { region, tier, label, interval, mute, unmute } = self.changes;
        let request = SetAttributesRequest {
            filter: Some(filter),
            region,
            tier,
            interval: interval.and_then(|it| it.try_into().ok()),
            set_labels: label.into_iter().collect(),
            muted: (mute || unmute).then_some(mute),
            ..SetAttributesRequest::default()
        };
        let with_muting = async || {
            let mut request = request.clone();
            if let Some(duration) = self.duration {
                request.muted_until = Some(after(server_time(&server, &request).await?, duration));
            }
            request.mute_reason = self.reason.clone().unwrap_or_default();
            Ok(request)
        };

        let zone = invocation.environment.time_zone().unwrap_or_default();
        show_changes(&server, &with_muting().await?, zone).await;
        self.options.change(&server, with_muting).await
    }
}

/// Clusters whose old and new values are shown.
const DESCRIBED_MAX: u32 = 10;

pub(crate) async fn show_changes(server: &Server, request: &SetAttributesRequest, zone: Zone) {
    let list = ListRequest {
        filter: request.filter.clone(),
        page_size: DESCRIBED_MAX,
        ..ListRequest::default()
    };
    // The change itself reports an invalid filter or a missing permission.
    let Ok(page) = fetch_page(server, list).await else { return };
    let mut clusters = Cluster::all(page.clusters);
    // Only its ID selects Muster's own registration.
    if request.filter.as_ref().is_none_or(|filter| filter.ids.is_empty()) {
        clusters.retain(|cluster| !cluster.is_own_registration());
    }

    let mut caller = String::new();
    if request.muted.is_some() {
        caller = silence::fetch(server, "").await.unwrap_or_default().caller;
    }

    for cluster in clusters {
        let is_of_colleague =
            |it: &&MaintenanceWindow| is_mute(it) && !it.author.is_empty() && it.author != caller;
        if request.muted == Some(false) {
            for other in cluster.silences.iter().filter(is_of_colleague) {
                let (id, author) = (&cluster.id, &other.author);
                output::write_stderr_line(&format!(
                    "warning: this also ends the silence of {id} by {author}"
                ));
            }
        }

        // A new mute replaces only that of the same author.
        let old =
            with_only_mute(cluster, |it| request.muted != Some(true) || !is_of_colleague(&it));
        let lines = changes(
            &settings(&old, request, zone),
            &settings(&changed(&old, request), request, zone),
        );
        for line in lines.lines() {
            output::write_stderr_line(&format!("{}: {line}", old.id));
        }
    }
}

/// A silence with a name can mute the cluster too, but an update of the cluster does not change that one.
pub(crate) fn with_only_own_mute(cluster: Cluster) -> Cluster {
    with_only_mute(cluster, |_| true)
}

fn with_only_mute(cluster: Cluster, is_meant: impl Fn(&MaintenanceWindow) -> bool) -> Cluster {
    if cluster.silences.iter().all(|it| it.maintenance != Some(false)) {
        return cluster;
    }
    let meant = cluster.silences.iter().find(|it| is_mute(it) && is_meant(it)).cloned();
    let muted = meant.is_some();
    let meant = meant.unwrap_or_default();
    Cluster { muted, muted_until: meant.end, mute_reason: meant.reason, ..cluster }
}

/// Whether `--mute` has started the silence.
fn is_mute(silence: &MaintenanceWindow) -> bool {
    silence.maintenance == Some(false) && silence.name.is_empty()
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
    if let Some(muted) = request.muted {
        cluster.muted = muted;
        cluster.muted_until = request.muted_until;
        cluster.mute_reason.clone_from(&request.mute_reason);
    }
    cluster
}

fn settings(cluster: &Cluster, request: &SetAttributesRequest, zone: Zone) -> Settings {
    let interval =
        match cluster.interval.filter(|_| request.interval.is_some()).map(|it| it.as_secs()) {
            None => String::new(),
            Some(0) => "learned".to_owned(),
            Some(seconds) => format_duration(seconds.saturating_mul(1000)),
        };
    let silence = match cluster.muted_until {
        _ if !cluster.muted => String::new(),
        Some(end) => format!("until {}", zone.describe(end.seconds)),
        None => "without an end".to_owned(),
    };
    vec![
        ("region", cluster.region.clone()),
        ("tier", cluster.tier.clone()),
        ("labels", cluster.label_pairs().join(",")),
        ("interval", interval),
        ("silence", silence),
        ("reason", cluster.mute_reason.clone()),
    ]
}

/// From a dry run, which needs no other permission than the change itself.
async fn server_time(
    server: &Server,
    request: &SetAttributesRequest,
) -> Result<Timestamp, Failure> {
    let request = SetAttributesRequest { dry_run: true, ..request.clone() };
    let response = server.call(server.fleet().set_attributes(request)).await;
    let response =
        response.map_err(|status| fleet_failure(server, "cannot change clusters of", &status))?;
    Ok(response.time.unwrap_or_default())
}

pub(crate) fn after(time: Timestamp, duration: Duration) -> Timestamp {
    let seconds = saturating_cast::<i64>(duration.as_secs());
    let nanos = i32::try_from(duration.subsec_nanos()).unwrap_or(0);
    let mut end = Timestamp {
        seconds: time.seconds.saturating_add(seconds),
        nanos: time.nanos.saturating_add(nanos),
    };
    end.normalize();
    end
}
