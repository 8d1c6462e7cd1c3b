//! Leader placement and timeouts of a group.

use std::time::Duration;

use clap::Args;
use muster_proto::v1::{
    GroupStatus, LeaderPreference, RaftTimeouts, Report, SetLeaderPreferenceRequest,
    SetTimeoutsRequest,
};
use muster_system::saturating_cast;
use muster_text::escape::escape;
use muster_text::{format_duration, go_duration};
use serde::Serialize;
use tonic::Status;

use super::fetch_group;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Remote, request_failure};
use crate::output::Failure;

#[derive(Debug, Args)]
pub(crate) struct Prefer {
    /// Regions, the most preferred one first.
    #[arg(value_name = "REGION,…", value_delimiter = ',', required_unless_present = "none")]
    regions: Vec<String>,
    /// Remove the preference: leadership stays where it is.
    #[arg(long, conflicts_with_all = ["regions", "interval"])]
    none: bool,
    /// Move leadership at most once in this time.
    #[arg(long, value_name = "SPAN", default_value = "5m", value_parser = parse_interval)]
    interval: Duration,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(crate) struct Timeouts {
    /// Start an election after this time without a leader, from 100ms to 7s.
    #[arg(long, value_name = "SPAN", value_parser = parse_timeout, requires = "heartbeat")]
    election: Option<Duration>,
    /// The interval of the leader's heartbeats, from 10ms to 1s and at most a third of --election.
    #[arg(long, value_name = "SPAN", value_parser = parse_timeout, requires = "election")]
    heartbeat: Option<Duration>,
    /// Derive both from the round-trip times, which is the default.
    #[arg(long, conflicts_with_all = ["election", "heartbeat"])]
    auto: bool,
    #[command(flatten)]
    remote: Remote,
}

fn parse_at_least(text: &str, least: Duration) -> Result<Duration, String> {
    let span = go_duration::parse(text)?;
    if span < least {
        return Err(format!("must be at least {least:?}"));
    }
    Ok(span)
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    parse_at_least(text, Duration::from_secs(1))
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_at_least(text, Duration::from_millis(1))
}

pub(super) fn configure_failure(server: &Server, status: &Status) -> Failure {
    request_failure(server, "cannot configure the group of", status)
}

impl Prefer {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let group = fetch_group(&server).await?;

        let mut regions: Vec<String> = Vec::new();
        for region in self.regions.iter().map(|region| region.trim()) {
            check_region(&group, region)?;
            if !regions.iter().any(|earlier| earlier == region) {
                regions.push(region.to_owned());
            }
        }

        let interval_seconds = if self.none { 0 } else { self.interval.as_secs() };
        let preference = LeaderPreference { regions, interval_seconds };
        let request = SetLeaderPreferenceRequest { preference: Some(preference.clone()) };
        let response = server.call(server.membership().set_leader_preference(request)).await;
        response.map_err(|status| configure_failure(&server, &status))?;
        self.remote.output.print(
            || format!("preferred regions: {}\n", preference_text(&preference)),
            || preference_json(&preference),
        )
    }
}

/// A region without any replica is probably misspelt.
fn check_region(group: &GroupStatus, region: &str) -> Result<(), Failure> {
    let mut known: Vec<&str> = group.replicas.iter().map(|it| it.region.as_str()).collect();
    known.retain(|known| !known.is_empty());
    known.sort_unstable();
    known.dedup();
    if known.contains(&region) {
        return Ok(());
    }
    Err(Failure::new(format!("no replica is in the region {region:?}")).hint(if known.is_empty() {
        "start the replicas with --region".to_owned()
    } else {
        format!("one of: {}", known.join(", "))
    }))
}

pub(super) fn preference_text(preference: &LeaderPreference) -> String {
    if preference.regions.is_empty() {
        return "none".to_owned();
    }
    let interval = format_duration(preference.interval_seconds.saturating_mul(1000));
    let regions = preference.regions.join(", ");
    format!("{}; leadership moves at most once in {interval}", escape(&regions))
}

#[derive(Serialize)]
pub(super) struct PreferenceJson<'a> {
    regions: &'a [String],
    interval_seconds: u64,
}

pub(super) fn preference_json(preference: &LeaderPreference) -> PreferenceJson<'_> {
    PreferenceJson { regions: &preference.regions, interval_seconds: preference.interval_seconds }
}

impl Timeouts {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let group = fetch_group(&server).await?;
        if !self.auto && self.election.is_none() {
            return self.remote.output.print(
                || format!("{}\n{}", timeouts_text(&group), round_trip_lines(&group)),
                || timeouts_json(&group),
            );
        }

        let millis =
            |span: Option<Duration>| saturating_cast::<u64>(span.unwrap_or_default().as_millis());
        let timeouts = RaftTimeouts {
            election_ms: millis(self.election),
            heartbeat_ms: millis(self.heartbeat),
        };
        let request = SetTimeoutsRequest { timeouts: Some(timeouts) };
        let response = server.call(server.membership().set_timeouts(request)).await;
        response.map_err(|status| configure_failure(&server, &status))?;

        let done = if self.auto {
            "timeouts are derived from the round-trip times"
        } else {
            "timeouts fixed"
        };
        super::membership::print_result(&self.remote, done, &[])
    }
}

/// The longest timeouts of the voters, whose settings may differ.
fn timeouts(group: &GroupStatus) -> Option<RaftTimeouts> {
    let voters = group.replicas.iter().filter(|it| it.voter);
    voters.filter_map(|it| it.status.as_ref()?.timeouts).max_by_key(|it| it.election_ms)
}

pub(super) fn timeouts_text(group: &GroupStatus) -> String {
    let Some(RaftTimeouts { election_ms, heartbeat_ms }) = timeouts(group) else {
        return "unknown".to_owned();
    };
    let source = if group.fixed_timeouts { "fixed" } else { "automatic" };
    format!("election {election_ms}ms, heartbeat {heartbeat_ms}ms ({source})")
}

#[derive(Serialize)]
pub(super) struct TimeoutsJson {
    election_ms: Option<u64>,
    heartbeat_ms: Option<u64>,
    fixed: bool,
}

pub(super) fn timeouts_json(group: &GroupStatus) -> TimeoutsJson {
    let timeouts = timeouts(group);
    TimeoutsJson {
        election_ms: timeouts.map(|it| it.election_ms),
        heartbeat_ms: timeouts.map(|it| it.heartbeat_ms),
        fixed: group.fixed_timeouts,
    }
}

pub(super) fn format_round_trip(micros: u64) -> String {
    match micros {
        0..9_950 => format!("{}.{}ms", (micros + 50) / 1000, (micros + 50) % 1000 / 100),
        _ => format!("{}ms", micros.saturating_add(500) / 1000),
    }
}

/// The round-trip times from one replica to those that respond to it, such as `b 0.3ms, c 81ms`.
pub(super) fn round_trips_text(report: &Report) -> String {
    let members = report.status.iter().flat_map(|status| &status.members);
    let mut times: Vec<String> = members
        .filter_map(|it| Some(format!("{} {}", it.name, format_round_trip(it.round_trip_us?))))
        .collect();
    times.sort();
    crate::format::table::or_dash(&times.join(", "))
}

fn round_trip_lines(group: &GroupStatus) -> String {
    let line = |it: &Report| format!("round trips from {}: {}\n", it.name, round_trips_text(it));
    group.replicas.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_round_trips_have_a_decimal() {
        let shown = [0, 249, 960, 9_949, 9_950, 150_600].map(format_round_trip);
        assert_eq!(shown, ["0.0ms", "0.2ms", "1.0ms", "9.9ms", "10ms", "151ms"]);
    }
}
