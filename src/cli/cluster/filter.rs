//! Arguments that select clusters.

use std::time::Duration;

use clap::{Args, ValueEnum};
use muster_proto::v1::{ClusterFilter, ClusterState};
use muster_text::go_duration;
use muster_views::cluster::Cluster;
use muster_views::fleet::STATES;

use crate::arguments::labels::{self, LabelFlag};
use crate::arguments::literal;

// Not doc comments: clap would print them as descriptions of the commands.

// Filters that `cluster update` has, too, where `--region` and `--tier` are new values.
#[derive(Debug, Default, Args)]
pub(crate) struct HealthFilter {
    /// Only clusters in these states, such as `down,unknown`.
    #[arg(long, value_name = "STATE", value_delimiter = ',', ignore_case = true)]
    state: Vec<StateName>,
    /// Only clusters in any state but healthy.
    #[arg(long, conflicts_with = "state")]
    unhealthy: bool,
    /// Only clusters with these labels, in Kubernetes syntax: `team=data,env in (prod, test),!old`.
    /// The keys `region` and `tier` are the attributes.
    #[arg(short = 'l', long, default_value = "", hide_default_value = true)]
    selector: String,
    /// Only clusters of this version of Pachyderm, or of all versions that start with it, such as
    /// `2.11`.
    #[arg(long, value_name = "VERSION", default_value = "", hide_default_value = true)]
    cluster_version: String,
    /// Only clusters whose ID, address or deployment ID contains this text, regardless of case.
    #[arg(long, default_value = "", hide_default_value = true, value_parser = literal::text)]
    text: String,
    /// Only clusters without a heartbeat for at least this time, such as `2h`.
    #[arg(long, value_name = "DURATION", value_parser = go_duration::parse)]
    silent_for: Option<Duration>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct Filter {
    /// Only clusters in these regions.
    #[arg(long, value_delimiter = ',')]
    region: Vec<String>,
    /// Only clusters of these tiers.
    #[arg(long, value_delimiter = ',')]
    tier: Vec<String>,
    #[command(flatten)]
    labels: LabelFlag,
    #[command(flatten)]
    health: HealthFilter,
}

// Filters that the command applies itself to a list of clusters.
#[derive(Debug, Default, Args)]
pub(crate) struct Selection {
    /// Only clusters whose ID starts with this text.
    #[arg(long, default_value = "", hide_default_value = true, value_parser = literal::text)]
    pub(crate) prefix: String,
    /// Only clusters that never sent a heartbeat. For all whose heartbeats are missing, use `--state unknown`.
    #[arg(long)]
    silent: bool,
    /// Only clusters that an agent manages; with `--managed=false`, only the others.
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    managed: Option<bool>,
    /// Only clusters that have not fetched the current license.
    #[arg(long)]
    license_pending: bool,
}

impl Selection {
    /// Whether it asks for more than the prefix of the ID.
    pub(crate) fn needs_details(&self) -> bool {
        self.silent || self.license_pending || self.managed.is_some()
    }

    /// Whether it leaves out nothing but clusters without an agent.
    pub(crate) fn admits_all_managed(&self) -> bool {
        self.prefix.is_empty()
            && !self.silent
            && !self.license_pending
            && self.managed != Some(false)
    }

    pub(crate) fn admits(&self, cluster: &Cluster) -> bool {
        cluster.id.starts_with(&self.prefix)
            && (!self.silent || cluster.last_heartbeat.is_none())
            && self.managed.is_none_or(|managed| cluster.managed == managed)
            && (!self.license_pending || cluster.license_pending)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum StateName {
    /// Users cannot work.
    Down,
    /// No heartbeats arrive.
    Unknown,
    /// Heartbeats arrive, and report no problem.
    Up,
    /// Three or more heartbeats are missing.
    Lost,
    /// Two heartbeats are missing.
    Missing,
    /// One heartbeat is missing.
    Late,
    /// Sends heartbeats again.
    Recovering,
    /// Never sent a heartbeat.
    Pending,
    /// No heartbeat is missing.
    Healthy,
}

impl StateName {
    fn to_message(self) -> ClusterState {
        match self {
            StateName::Down => ClusterState::Down,
            StateName::Unknown => ClusterState::Unknown,
            StateName::Up => ClusterState::Up,
            StateName::Lost => ClusterState::Lost,
            StateName::Missing => ClusterState::Missing,
            StateName::Late => ClusterState::Late,
            StateName::Recovering => ClusterState::Recovering,
            StateName::Pending => ClusterState::Pending,
            StateName::Healthy => ClusterState::Healthy,
        }
    }
}

impl HealthFilter {
    pub(crate) fn to_message(&self) -> ClusterFilter {
        let mut states: Vec<_> = self.state.iter().map(|state| state.to_message()).collect();
        if self.unhealthy {
            states.extend(STATES.into_iter().filter(|it| *it != ClusterState::Healthy));
        }
        ClusterFilter {
            states: states.into_iter().map(i32::from).collect(),
            selector: self.selector.clone(),
            version: self.cluster_version.clone(),
            text: self.text.clone(),
            silent_for: self.silent_for.and_then(|it| it.try_into().ok()),
            ..ClusterFilter::default()
        }
    }
}

impl Filter {
    pub(crate) fn to_message(&self) -> ClusterFilter {
        ClusterFilter {
            regions: self.region.clone(),
            tiers: self.tier.clone(),
            selector: labels::selector(&self.labels.conditions(), Some(&self.health.selector), "")
                .unwrap_or_default(),
            ..self.health.to_message()
        }
    }
}
