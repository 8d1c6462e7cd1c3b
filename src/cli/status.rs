//! `muster status`: the group, its license and the fleet on one screen.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use muster_base::net::error_reason::ErrorReason;
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_pachyderm::enterprise_v2::GetStateRequest;
use muster_proto::v1::{
    ClusterState, GroupHealth, GroupStatus, GroupStatusRequest, HealthEffect, HealthFinding,
    HealthLevel, ListIncidentsRequest, SummaryRequest, SummaryResponse,
};
use muster_text::escape::escape;
use muster_text::{format_seconds, go_duration, rounded_seconds};
use muster_views::cluster::Cluster;
use muster_views::condition::{LIVENESSES, count_where};
use muster_views::fleet::{STATES, liveness_name, silenced_clusters, state_name};
use muster_views::group_health::findings::{including_outside_failures, is_cut_off, quorum_text};
use muster_views::incident::{IncidentList, Topic};
use muster_views::upgrade::PendingUpgrade;
use serde::Serialize;
use tonic::{Code, Status};

use super::cluster::condition::liveness_problems;
use super::cluster::overview::{ManagementOverview, OverviewJson};
use super::incident::summary::incident_problems;
use super::output::{self, Exit, Failure};
use super::replica::health::{
    SurvivesJson, health_of, level_name, require_healthy, survives_json, survives_text,
};
use crate::client::connect::{Invocation, Server, with_timeout};
use crate::client::group_wait::wait_for_group;
use crate::client::remote::{Format, Remote, request_failure};
use crate::format::table::properties;

/// For the summary of the fleet, so that the command responds within a few seconds.
pub const FLEET_TIMEOUT: Duration = Duration::from_secs(3);
/// Without a quorum, the fleet of an older state is shown with its age. Replicas have a lower limit.
pub const STALENESS_MAX: Duration = Duration::from_hours(1);
/// Incidents that a problem names.
const SHOWN_MAX: u8 = 3;

/// Print the state of the group, its license and the fleet. Clusters that do not work and open
/// incidents follow, and each problem comes with a command to try next. The exit code is 0 if the group is
/// healthy, 7 if it is degraded and 8 if it is down. If your roles allow you to see only some of this
/// information, that part is printed, and the exit code is not 0.
#[derive(Debug, Args)]
pub(crate) struct ShowStatus {
    /// First wait until the replicas are healthy, for at most this time. A failing connector, directory
    /// or public address then does not change the exit code.
    #[arg(
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        default_missing_value = "5m",
        value_parser = go_duration::parse
    )]
    wait: Option<Duration>,
    /// The exit code is also 7 if the group has fewer voters.
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    voters: u64,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Serialize)]
struct WithoutGroupJson<'a> {
    clusters: FleetJson<'a>,
    open_incidents: Option<&'a IncidentList>,
}

#[derive(Serialize)]
struct WithManagementJson<'a> {
    #[serde(flatten)]
    status: StatusJson<'a>,
    management: Option<OverviewJson<'a>>,
}

impl ShowStatus {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let observed = self.observe(invocation).await;
        let (mut server, group) =
            observed.map_err(|failure| failure.exit_if_unreached(Exit::Down))?;
        if matches!(self.remote.output, Format::Table) {
            server.announce();
        }
        server.warn_of_slow_address();
        let group = match group {
            Ok(group) => group,
            Err(status) => return self.show_without_group(&server, &status).await,
        };
        let of_replicas = health_of(&group);
        let health = including_outside_failures(of_replicas.clone());
        if health.level() == HealthLevel::Down {
            server.allow_staleness(STALENESS_MAX);
        }

        let timeout = fleet_timeout(&group);
        let (fleet, incidents, management) = tokio::join!(
            fetch_fleet(&server, timeout),
            fetch_incidents(&server, timeout),
            ManagementOverview::fetch(&server)
        );
        // A failure of both requests is reported below.
        if let (Ok(_), Err(status)) = (&fleet, &incidents) {
            let failure = request_failure(&server, "cannot list the incidents of", status);
            output::write_stderr_line(&format!("warning: {}", failure.summary()));
        }
        let license = match health.license_seconds_left {
            None => fetch_license_seconds_left(&server).await,
            left => left,
        };

        let summary = fleet.as_ref().ok();
        let incidents = incidents.as_ref().ok();
        let management = management.as_ref();
        self.remote.output.print(
            || {
                let problems = management.map_or_default(ManagementOverview::problems);
                format_status(&group, &health, license, summary, incidents)
                    + &problems_text(&problems)
            },
            || WithManagementJson {
                status: status_json(&group, &health, license, summary, incidents),
                management: management.map(ManagementOverview::json),
            },
        )?;

        self.check_group(if self.wait.is_some() { &of_replicas } else { &health })?;
        match fleet {
            Ok(_) => Ok(()),
            // A new group is healthy before anybody has activated it.
            Err(status) if ErrorReason::of(&status) == Some(ErrorReason::AuthInactive) => Ok(()),
            Err(status) => {
                Err(request_failure(&server, "cannot get the state of the fleet from", &status))
            }
        }
    }

    fn check_group(&self, health: &GroupHealth) -> Result<(), Failure> {
        require_healthy(health)?;
        if !self.has_voters(health) {
            let what = format!("the group has {} of {} voters", health.voters, self.voters);
            return Err(Failure::new(what).hint("muster replica list").exit(Exit::Degraded));
        }
        Ok(())
    }

    fn has_voters(&self, health: &GroupHealth) -> bool {
        u64::from(health.voters) >= self.voters
    }

    /// Prints the fleet for a caller who may see only that. Always fails, as the health is unknown.
    async fn show_without_group(&self, server: &Server, status: &Status) -> Result<(), Failure> {
        let failure = request_failure(server, "cannot get the status of the group of", status);
        if status.code() != Code::PermissionDenied {
            return Err(failure.exit_if_unreached(Exit::Down));
        }

        let (fleet, incidents) = tokio::join!(
            fetch_fleet(server, FLEET_TIMEOUT),
            fetch_incidents(server, FLEET_TIMEOUT)
        );
        if let Ok(fleet) = &fleet {
            let incidents = incidents.as_ref().ok();
            self.remote.output.print(
                || {
                    let lines = [("group", "unknown".to_owned()), ("clusters", fleet_text(fleet))];
                    let problems = problems(&GroupHealth::default(), Some(fleet), incidents);
                    properties(&lines) + &problems_text(&problems)
                },
                || {
                    let clusters = fleet_json(fleet);
                    WithoutGroupJson { clusters, open_incidents: incidents }
                },
            )?;
        }
        Err(failure.ask_for_role("fleetViewer"))
    }

    async fn observe(
        &self,
        invocation: &Invocation,
    ) -> Result<(Server, Result<GroupStatus, Status>), Failure> {
        let Some(limit) = self.wait else {
            let server = self.remote.connect(invocation).await?;
            let group = server.call(server.replica().group(GroupStatusRequest {})).await;
            return Ok((server, group));
        };
        let is_healthy = |group: &GroupStatus| {
            let health = health_of(group);
            health.level() == HealthLevel::Healthy && self.has_voters(&health)
        };
        let waited = wait_for_group(&self.remote.connection, invocation, limit, is_healthy).await;
        waited.map(|(server, group)| (server, Ok(group)))
    }
}

/// At a follower, a read takes two round trips between replicas, and the request itself a third one.
fn fleet_timeout(group: &GroupStatus) -> Duration {
    let members =
        group.replicas.iter().flat_map(|replica| &replica.status).flat_map(|it| &it.members);
    let longest = members.filter_map(|member| member.round_trip_us).max().unwrap_or(0);
    FLEET_TIMEOUT + 3 * Duration::from_micros(longest)
}

pub async fn fetch_fleet(server: &Server, timeout: Duration) -> Result<SummaryResponse, Status> {
    let mut client = server.fleet();
    server.call(with_timeout(timeout, client.summary(SummaryRequest {}))).await
}

/// The first open incidents of each alert and severity.
pub async fn fetch_incidents(server: &Server, timeout: Duration) -> Result<IncidentList, Status> {
    let mut client = server.incident();
    let request = ListIncidentsRequest {
        limit_per_alert: SHOWN_MAX.into(),
        ..ListIncidentsRequest::default()
    };
    // `Server::call` would print the age of a stale response, which the summary prints already.
    with_timeout(timeout, client.list(request)).await.map(|response| response.into_inner().into())
}

/// For a license that was activated a moment ago, which the replicas do not report yet.
async fn fetch_license_seconds_left(server: &Server) -> Option<i64> {
    let mut client = server.enterprise();
    let state = with_timeout(FLEET_TIMEOUT, client.get_state(GetStateRequest {}));
    let expires = server.call(state).await.ok()?.info?.expires?;
    Some(expires.seconds.saturating_sub(clock::to_message(SystemClock.now()).seconds))
}

pub fn format_status(
    group: &GroupStatus,
    health: &GroupHealth,
    license_seconds_left: Option<i64>,
    fleet: Option<&SummaryResponse>,
    incidents: Option<&IncidentList>,
) -> String {
    let mut lines = vec![
        ("group", group_text(group, health)),
        ("survives", survives_text(health)),
        ("license", license_text(license_seconds_left)),
        ("clusters", fleet.map_or_else(|| "unknown".to_owned(), fleet_text)),
    ];
    if let Some(upgrade) = PendingUpgrade::of(group) {
        lines.push(("upgrade", upgrade.text()));
    }
    if !group.restart_lease_holder.is_empty() {
        let holder = escape(&group.restart_lease_holder);
        lines.push(("restarts", format!("{holder} holds the restart lease")));
    }
    properties(&lines) + &problems_text(&problems(health, fleet, incidents))
}

fn problems_text(problems: &[StatusProblem]) -> String {
    let mut text = String::new();
    for problem in problems {
        text.extend(["\n", &problem.text, "\n"]);
        if !problem.command.is_empty() {
            text.extend(["  try: ", &problem.command, "\n"]);
        }
    }
    text
}

fn group_text(group: &GroupStatus, health: &GroupHealth) -> String {
    let leader = group.replicas.iter().find(|it| Some(&it.id) == health.leader.as_ref());
    let doubt = if is_cut_off(health) {
        " as seen by this replica; the other replicas may still be serving"
    } else {
        ""
    };
    format!(
        "{}, {}, {}{doubt}",
        level_name(health).to_uppercase(),
        quorum_text(health, "voter"),
        leader.map_or_else(|| "no leader".to_owned(), |leader| format!("leader {}", leader.name)),
    )
}

fn license_text(seconds_left: Option<i64>) -> String {
    match seconds_left {
        None => "NONE".to_owned(),
        Some(left) if left <= 0 => "EXPIRED".to_owned(),
        Some(left) => {
            let left = format_seconds(rounded_seconds(left.unsigned_abs()));
            format!("ACTIVE, expires in {left}")
        }
    }
}

/// The number of clusters in a state, in all regions and tiers.
fn count(fleet: &SummaryResponse, state: ClusterState) -> u64 {
    fleet.counts.iter().filter(|it| it.state() == state).map(|it| it.clusters).sum()
}

fn counts_by_liveness(fleet: &SummaryResponse) -> [(u64, String); 3] {
    LIVENESSES.map(|(liveness, _)| {
        let clusters = count_where(&fleet.liveness_counts, |it| it.liveness() == liveness);
        (clusters, liveness_name(liveness).to_owned())
    })
}

fn fleet_text(fleet: &SummaryResponse) -> String {
    let silenced = silenced_clusters(fleet);

    let parts: Vec<String> = counts_by_liveness(fleet)
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, state)| format!("{count} {state}"))
        .collect();
    if parts.is_empty() {
        return fleet.total.to_string();
    }
    let text = format!("{}: {}", fleet.total, parts.join(", "));
    match silenced {
        0 => text,
        clusters => format!("{text}; {clusters} of the {} silenced", fleet.total),
    }
}

pub(crate) struct StatusProblem {
    pub(crate) text: String,
    /// The command that shows more, or solves it; may be empty.
    pub(crate) command: String,
}

fn problems(
    health: &GroupHealth,
    fleet: Option<&SummaryResponse>,
    incidents: Option<&IncidentList>,
) -> Vec<StatusProblem> {
    // Findings with the same command share a paragraph.
    let mut problems = Vec::<StatusProblem>::new();
    let mut findings: Vec<_> = health.findings.iter().collect();
    let of_incidents = incidents.cloned().map(|mut response| {
        response.counts.retain(|it| fleet.is_none() || Topic::of_alert(&it.alert) != Topic::Outage);
        incident_problems(&response, &mut findings)
    });
    findings.sort_by_key(|finding| finding.effect() == HealthEffect::Notice);
    for HealthFinding { text, command, .. } in findings {
        match problems.iter_mut().find(|problem| problem.command == *command) {
            Some(problem) => problem.text.extend(["\n", text]),
            None => problems.push(StatusProblem { text: text.clone(), command: command.clone() }),
        }
    }

    problems.extend(fleet.into_iter().flat_map(liveness_problems));
    problems.extend(of_incidents.unwrap_or_default());
    problems
}

#[derive(Serialize)]
struct FleetJson<'a> {
    by_liveness: Option<BTreeMap<String, u64>>,
    total: u64,
    by_state: BTreeMap<String, u64>,
    in_maintenance: u64,
    suppressed: u64,
    disrupted_regions: Vec<&'a String>,
    problems: Vec<Cluster>,
}

fn fleet_json(fleet: &SummaryResponse) -> FleetJson<'_> {
    let by_state: BTreeMap<String, u64> = STATES
        .into_iter()
        .map(|state| (state_name(state).to_lowercase(), count(fleet, state)))
        .collect();
    let by_liveness: BTreeMap<String, u64> =
        counts_by_liveness(fleet).into_iter().map(|(clusters, name)| (name, clusters)).collect();
    FleetJson {
        by_liveness: (!fleet.liveness_counts.is_empty()).then_some(by_liveness),
        total: fleet.total,
        by_state,
        in_maintenance: fleet.in_maintenance,
        suppressed: fleet.suppressed,
        disrupted_regions: fleet.disruptions.iter().map(|it| &it.region).collect(),
        problems: Cluster::all(fleet.problems.clone()),
    }
}

#[derive(Serialize)]
pub struct StatusJson<'a> {
    group: &'a str,
    health: &'static str,
    problems: &'a [String],
    notices: &'a [String],
    leader: Option<&'a str>,
    voters: u32,
    responding: u32,
    can_lose: u32,
    survives: SurvivesJson,
    license_seconds_left: Option<i64>,
    clusters: Option<FleetJson<'a>>,
    open_incidents: Option<&'a IncidentList>,
    restart_lease_holder: Option<&'a String>,
    pending_upgrade: Option<UpgradeJson>,
}

pub fn status_json<'a>(
    group: &'a GroupStatus,
    health: &'a GroupHealth,
    license_seconds_left: Option<i64>,
    fleet: Option<&'a SummaryResponse>,
    incidents: Option<&'a IncidentList>,
) -> StatusJson<'a> {
    StatusJson {
        group: &group.group,
        health: level_name(health),
        problems: &health.problems,
        notices: &health.notices,
        leader: health.leader.as_deref(),
        voters: health.voters,
        responding: health.responding,
        can_lose: health.tolerated_failures(),
        survives: survives_json(health),
        license_seconds_left,
        clusters: fleet.map(fleet_json),
        open_incidents: incidents,
        restart_lease_holder: (!group.restart_lease_holder.is_empty())
            .then_some(&group.restart_lease_holder),
        pending_upgrade: PendingUpgrade::of(group).as_ref().map(upgrade_json),
    }
}

#[derive(Serialize)]
struct UpgradeJson {
    feature_level: u32,
    target_feature_level: u32,
    deferred: bool,
    finalizes_at: Option<String>,
    obstacles: Vec<String>,
}

fn upgrade_json(upgrade: &PendingUpgrade) -> UpgradeJson {
    UpgradeJson {
        feature_level: upgrade.current_level,
        target_feature_level: upgrade.target_level,
        deferred: upgrade.deferred_since.is_some(),
        finalizes_at: upgrade.finalizes_at.map(|time| muster_views::fleet::rfc3339(Some(time))),
        obstacles: upgrade.obstacles.clone(),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use muster_proto::v1::{
        ClusterCount, Expiry, FleetIncident, IncidentCount, Liveness, LivenessCount,
    };
    use serde_json::Value;

    use super::super::replica::health::tests::{group, report};
    use super::*;
    use crate::cluster::examples::{NOW, ago, late, lost};

    fn fleet() -> SummaryResponse {
        let count = |state: ClusterState, region: &str, clusters| ClusterCount {
            state: state.into(),
            region: region.to_owned(),
            clusters,
            ..ClusterCount::default()
        };
        let alive = |liveness: Liveness, clusters| LivenessCount {
            liveness: liveness.into(),
            clusters,
            ..LivenessCount::default()
        };
        SummaryResponse {
            total: 10_000,
            liveness_counts: vec![alive(Liveness::Unknown, 4), alive(Liveness::Up, 9_996)],
            counts: vec![
                count(ClusterState::Healthy, "eu", 9_000),
                count(ClusterState::Healthy, "us", 995),
                count(ClusterState::Late, "eu", 1),
                count(ClusterState::Lost, "us", 4),
            ],
            problems: vec![lost("lab"), lost("web"), lost("x"), lost("y"), late("payroll")],
            silenced_clusters: Some(40),
            time: Some(NOW),
            ..SummaryResponse::default()
        }
    }

    #[test]
    fn problems_have_the_next_command() {
        let mut leader = report("a", Some("a"));
        let expiry = Expiry {
            what: "the license".to_owned(),
            seconds_left: 212 * 86_400,
            warning_seconds: 0,
        };
        leader.status.as_mut().unwrap().expiries = vec![expiry];
        let group = group(vec![leader, report("b", Some("a")), report("c", None)]);
        let (health, fleet) = (health_of(&group), fleet());
        expect![[r#"
            group:    DEGRADED, 2 of 3 voters respond, can lose 0, leader a
            survives: no further failure of a voter
            license:  ACTIVE, expires in 212 days
            clusters: 10000: 4 unknown, 9996 up; 40 of the 10000 silenced

            c does not respond: no connection
              try: muster replica describe
        "#]]
        .assert_eq(&format_status(
            &group,
            &health,
            health.license_seconds_left,
            Some(&fleet),
            None,
        ));
        let value = output::to_json(status_json(&group, &health, None, Some(&fleet), None));
        assert_eq!(value["health"], "degraded");
        assert_eq!(value["clusters"]["by_state"]["healthy"], 9_995);
        assert_eq!(value["clusters"]["problems"][0]["id"], "lab");
    }

    #[test]
    fn incidents_about_outages_are_left_to_the_summary() {
        let mut incidents =
            muster_proto::v1::ListIncidentsResponse { time: Some(NOW), ..Default::default() };
        for (id, severity, alert, subject, total) in [
            (7, "critical", "MusterClusterUnknown", "payroll", 1),
            (8, "warning", "MusterNotificationsFailing", "pager", 1),
            (0, "warning", "MusterClusterUnknown", "lab", 2),
        ] {
            incidents.incidents.push(FleetIncident {
                id,
                severity: severity.to_owned(),
                alert: alert.to_owned(),
                subject: subject.to_owned(),
                message: format!("receiver {subject} fails"),
                opened_at: ago(10_140),
                ..FleetIncident::default()
            });
            let (alert, severity) = (alert.to_owned(), severity.to_owned());
            incidents.counts.push(IncidentCount { alert, severity, incidents: total });
        }
        let group = group(vec![report("a", Some("a"))]);
        let fleet = fleet();
        expect![[r#"
            group:    HEALTHY, 1 of 1 voter respond, can lose 0, leader a
            survives: no failure of a voter
            license:  NONE
            clusters: 10000: 4 unknown, 9996 up; 40 of the 10000 silenced

            warning: receiver pager fails (2h49m)
              try: muster incident describe 8
        "#]]
        .assert_eq(&format_status(
            &group,
            &health_of(&group),
            None,
            Some(&fleet),
            Some(&incidents.clone().into()),
        ));
    }

    #[test]
    fn a_healthy_group_has_no_problems() {
        let group = group(vec![report("a", Some("a"))]);
        let health = health_of(&group);
        expect![[r#"
            group:    HEALTHY, 1 of 1 voter respond, can lose 0, leader a
            survives: no failure of a voter
            license:  NONE
            clusters: 0
        "#]]
        .assert_eq(&format_status(
            &group,
            &health,
            None,
            Some(&SummaryResponse::default()),
            Some(&IncidentList::default()),
        ));
        assert_eq!(
            output::to_json(status_json(&group, &health, None, None, None))["clusters"],
            Value::Null
        );
    }
}
