//! `muster cluster describe`.

use clap::Args;
use muster_proto::v1::{
    DescribeRequest, DescribeResponse, FleetCluster, HeartbeatRecord, HeartbeatResult, ListRequest,
};
use muster_views::condition::notification_text;
use muster_views::fleet::{
    NO_PROBES, csv_table, further_flags, interval_text, marked_labels, marked_region,
    probe_outcome_name, state_name,
};
use prost_types::Timestamp;
use serde::Serialize;
use tonic::Code;

use super::condition::{condition_lines, next_step_lines};
use super::event::{self, EventJson, event_json};
use super::format::{FleetFormat, yaml};
use super::json::{ClusterJson, cluster_json, time_json};
use super::list::fetch_page;
use super::{fleet_failure, management, no_match};
use crate::arguments::name::ClusterId;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::format::go_format;
use crate::format::relative_time::{ago, in_future, whole_seconds};
use crate::format::table::{or_dash, properties, table};
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Describe {
    #[command(flatten)]
    id: ClusterId,
    #[command(flatten)]
    connection: Connection,
    /// Output format. `name` and `csv` have only the fields of `muster cluster list`.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: FleetFormat,
}

impl Describe {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        let request = DescribeRequest { id: self.id.get().to_owned() };
        let response = match server.call(server.fleet().describe(request)).await {
            Ok(response) => response,
            Err(status) if status.code() == Code::NotFound => {
                return Err(self.unknown_cluster(&server).await?);
            }
            Err(status) => {
                return Err(fleet_failure(&server, "cannot describe a cluster of", &status));
            }
        };
        let cluster = response.cluster.clone().unwrap_or_default();
        output::data(&match self.output {
            FleetFormat::Table | FleetFormat::Wide => format_description(&cluster, &response),
            FleetFormat::Json => output::json_text(description_json(&cluster, &response)),
            FleetFormat::Yaml => yaml(&description_json(&cluster, &response))?,
            FleetFormat::Name => output::lines([&cluster.id]),
            FleetFormat::Csv => csv_table(&[cluster]),
        })
    }

    /// The failure, which names the first cluster whose ID starts with the given text, or resembles it.
    async fn unknown_cluster(&self, server: &Server) -> Result<Failure, Failure> {
        let request = ListRequest {
            id_prefix: self.id.get().to_owned(),
            page_size: 1,
            ..ListRequest::default()
        };
        let response = fetch_page(server, request).await?;
        let failure = Failure::new(format!("no cluster is registered as {:?}", self.id.get()));
        if let Some(similar) = response.clusters.first() {
            return Ok(failure.hint(format!("muster cluster describe {}", similar.id)));
        }

        let all = fetch_page(server, ListRequest::default()).await?.clusters;
        Ok(no_match::unknown_name(failure, "cluster", self.id.get(), all.iter().map(|it| &it.id)))
    }
}

fn format_description(cluster: &FleetCluster, response: &DescribeResponse) -> String {
    let now = response.time.as_ref();
    let mut summary = vec![("id", cluster.id.clone())];
    summary.extend(condition_lines(cluster, response.time));
    summary.extend(next_step_lines(cluster));
    summary.extend(
        cluster.incident.as_ref().map(|it| ("incident", format!("{} ({})", it.id, it.severity))),
    );
    summary.push(("an outage is", notification_text(response)));
    summary.retain(|(_, value)| !value.is_empty());
    let lines = [
        summary,
        health_lines(cluster, now),
        property_lines(cluster, now),
        management::lines(cluster, now),
    ];
    let mut text = properties(&lines.concat());

    text.extend(["\n", &probes_table(cluster)]);
    if let Some(drift) = management::drift_table(cluster, now) {
        text.extend(["\n", &drift]);
    }
    if !response.heartbeats.is_empty() {
        let rows: Vec<_> =
            response.heartbeats.iter().map(|record| heartbeat_row(record, now)).collect();
        text.extend(["\n", &table(["EXPECTED OR RECEIVED", "AGE", "HEARTBEAT"], &rows)]);
    }
    if !response.events.is_empty() {
        let rows: Vec<_> = response.events.iter().map(event::row).collect();
        text.extend(["\n", &table(event::COLUMNS, &rows)]);
    }
    text
}

fn probes_table(cluster: &FleetCluster) -> String {
    if cluster.probes.is_empty() {
        return properties(&[("probes", NO_PROBES.to_owned())]);
    }
    let rows = cluster.probes.iter().map(|probe| {
        [&probe.name, probe_outcome_name(probe.outcome()), &probe.detail].map(or_dash)
    });
    table(["PROBE", "RESULT", "DETAIL"], &rows.collect::<Vec<_>>())
}

fn heartbeat_row(record: &HeartbeatRecord, now: Option<&Timestamp>) -> [String; 3] {
    let time = record.time.as_ref();
    [whole_seconds(time), ago(time, now), result_name(record).to_owned()]
}

fn health_lines(cluster: &FleetCluster, now: Option<&Timestamp>) -> Vec<(&'static str, String)> {
    let with_age = |time: &Option<Timestamp>| match time {
        None => "never".to_owned(),
        time => {
            format!("{} ({})", go_format::rfc3339_or_nil(time.as_ref()), ago(time.as_ref(), now))
        }
    };

    // The state also counts heartbeats that arrive, and report a problem.
    let state = state_name(cluster.state());
    let (state, missed_label) = if cluster.component.is_empty() {
        (format!("{state}: {}", cluster.reason), "missed heartbeats")
    } else {
        (format!("{state}, by the number of failed heartbeats"), "failed heartbeats")
    };
    vec![
        ("state", state),
        ("state since", with_age(&cluster.state_since)),
        (missed_label, cluster.missed.to_string()),
        ("next state", or_dash(&next_state_text(cluster, now))),
        ("last heartbeat", with_age(&cluster.last_heartbeat)),
        ("interval", or_dash(&interval_text(cluster))),
        ("remarks", or_dash(&further_flags(cluster).collect::<Vec<_>>().join(", "))),
        ("maintenance", or_dash(&maintenance_text(cluster, now))),
        ("muted", muting_text(cluster, now)),
    ]
}

fn next_state_text(cluster: &FleetCluster, now: Option<&Timestamp>) -> String {
    let Some(time) = &cluster.next_state_at else { return String::new() };
    let state = state_name(cluster.next_state());
    let condition = if cluster.agent_problem.is_empty() {
        "no heartbeat arrives"
    } else {
        "the problem persists"
    };
    format!(
        "{state} at {} ({}) if {condition}",
        whole_seconds(Some(time)),
        in_future(Some(time), now)
    )
}

fn maintenance_text(cluster: &FleetCluster, now: Option<&Timestamp>) -> String {
    let Some(until) = &cluster.maintenance_until else { return String::new() };
    let end = format!("until {} ({})", whole_seconds(Some(until)), in_future(Some(until), now));
    let parts = [end.as_str(), &cluster.maintenance_name, &cluster.maintenance_reason];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

fn muting_text(cluster: &FleetCluster, now: Option<&Timestamp>) -> String {
    let end = match cluster.muted_until.as_ref() {
        _ if !cluster.muted => return "-".to_owned(),
        None => "without an end".to_owned(),
        until => format!("until {} ({})", whole_seconds(until), in_future(until, now)),
    };
    if cluster.mute_reason.is_empty() { end } else { format!("{end}: {}", cluster.mute_reason) }
}

fn property_lines(cluster: &FleetCluster, now: Option<&Timestamp>) -> Vec<(&'static str, String)> {
    let created = cluster.created_at.as_ref();
    vec![
        ("region", or_dash(&marked_region(cluster))),
        ("tier", or_dash(&cluster.tier)),
        ("labels", or_dash(&marked_labels(&cluster.labels, &cluster.reported_labels))),
        ("address", cluster.address.clone()),
        ("user address", or_dash(&cluster.user_address)),
        ("deployment id", or_dash(&cluster.cluster_deployment_id)),
        ("enterprise server", if cluster.enterprise_server { "yes" } else { "no" }.to_owned()),
        ("version", or_dash(&cluster.version)),
        ("auth", if cluster.auth_enabled { "on" } else { "off" }.to_owned()),
        ("client id", or_dash(&cluster.client_id)),
        ("registered", format!("{} ({})", go_format::rfc3339_or_nil(created), ago(created, now))),
    ]
}

fn result_name(record: &HeartbeatRecord) -> &'static str {
    match record.result() {
        HeartbeatResult::Unspecified => "-",
        HeartbeatResult::Received => "received",
        HeartbeatResult::Late => "late",
        HeartbeatResult::Missed => "missed",
        HeartbeatResult::Excused => "excused",
    }
}

#[derive(Serialize)]
struct ProbeJson<'a> {
    name: &'a str,
    result: &'static str,
    detail: &'a str,
}

#[derive(Serialize)]
struct HeartbeatJson {
    time: Option<String>,
    result: &'static str,
}

#[derive(Serialize)]
struct DescriptionJson<'a> {
    #[serde(flatten)]
    cluster: ClusterJson<'a>,
    outage_severity: &'a str,
    outage_receivers: &'a [String],
    probes: Vec<ProbeJson<'a>>,
    heartbeats: Vec<HeartbeatJson>,
    events: Vec<EventJson<'a>>,
}

/// The fields of the cluster, its heartbeats and its events.
fn description_json<'a>(
    cluster: &'a FleetCluster,
    response: &'a DescribeResponse,
) -> DescriptionJson<'a> {
    let heartbeats = response
        .heartbeats
        .iter()
        .map(|it| HeartbeatJson { time: time_json(it.time.as_ref()), result: result_name(it) });
    let probes = cluster.probes.iter().map(|probe| {
        let result = probe_outcome_name(probe.outcome());
        ProbeJson { name: &probe.name, result, detail: &probe.detail }
    });
    DescriptionJson {
        cluster: cluster_json(cluster),
        outage_severity: &response.outage_severity,
        outage_receivers: &response.outage_receivers,
        probes: probes.collect(),
        heartbeats: heartbeats.collect(),
        events: response.events.iter().map(event_json).collect(),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::super::event::tests::event;
    use super::super::json::tests::{NOW, ago, late};
    use super::*;

    #[test]
    fn a_description_has_the_health_and_all_properties() {
        let heartbeat = |seconds, result: HeartbeatResult| HeartbeatRecord {
            time: ago(seconds),
            result: result.into(),
        };
        let response = DescribeResponse {
            heartbeats: vec![
                heartbeat(1260, HeartbeatResult::Missed),
                heartbeat(4860, HeartbeatResult::Received),
            ],
            events: vec![event("ClusterLate", "cluster payroll LATE: one heartbeat is missing")],
            time: Some(NOW),
            ..DescribeResponse::default()
        };
        expect![[r#"
            id:                payroll
            liveness:          , silenced for another 2h00m
            state:             LATE: 1 heartbeat is missing
            state since:       2021-05-21T19:34:00Z (6m00s ago)
            missed heartbeats: 1
            next state:        MISSING at 2021-05-21T20:34:00Z (in 54m00s) if no heartbeat arrives
            last heartbeat:    2021-05-21T18:19:00Z (1h21m ago)
            interval:          1h00m (learned)
            remarks:           in maintenance
            maintenance:       until 2021-05-21T21:40:00Z (in 2h00m)
            muted:             -
            region:            eu
            tier:              production
            labels:            env=prod,team=data
            address:           grpc://payroll:30650
            user address:      -
            deployment id:     -
            enterprise server: no
            version:           2.11.6
            auth:              off
            client id:         -
            registered:        2021-05-20T18:40:00Z (1d ago)
            managed:           no

            probes: not checked: this needs an agent of release 0.7.0 or later, and a finalized upgrade of Muster

            EXPECTED OR RECEIVED  AGE         HEARTBEAT
            2021-05-21T19:19:00Z  21m00s ago  missed
            2021-05-21T18:19:00Z  1h21m ago   received

            TIME                  TYPE         NOTIFICATION  EVENT
            2021-05-21T19:34:00Z  ClusterLate  -             cluster payroll LATE: one heartbeat is missing
        "#]].assert_eq(&format_description(&late("payroll"), &response));
        let value = output::to_json(description_json(&late("payroll"), &response));
        assert_eq!(value["id"], "payroll");
        assert_eq!(value["heartbeats"][0]["result"], "missed");
        assert_eq!(value["events"][0]["type"], "ClusterLate");
    }
}
