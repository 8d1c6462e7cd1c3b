//! `muster cluster describe`.

use clap::Args;
use muster_proto::v1::{
    DescribeRequest, DescribeResponse, HeartbeatRecord, HeartbeatResult, ListRequest,
};
use muster_views::cluster::{Cluster, Flag};
use muster_views::cluster_csv;
use muster_views::condition::notification_text;
use muster_views::configuration::in_files_text;
use muster_views::fleet::{NO_PROBES, probe_outcome_name};
use muster_views::label::marked_labels;
use prost_types::Timestamp;
use serde::Serialize;
use tonic::Code;

use super::condition::{condition_lines, next_step_lines};
use super::event::{self, EventJson, event_json};
use super::format::{FleetFormat, yaml};
use super::list::fetch_page;
use super::{fleet_failure, management, no_match};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::format::go_format::{self, time_json};
use crate::format::relative_time::{ago, in_future, whole_seconds};
use crate::format::table::{Table, or_dash, properties};
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// ID of the cluster.
    id: String,
    #[command(flatten)]
    connection: Connection,
    /// Output format. `name` and `csv` have only the fields of `muster cluster list`.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: FleetFormat,
}

impl Describe {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        let request = DescribeRequest { id: self.id.clone() };
        let response = match server.call(server.fleet().describe(request)).await {
            Ok(response) => response,
            Err(status) if status.code() == Code::NotFound => {
                return Err(self.unknown_cluster(&server).await?);
            }
            Err(status) => {
                return Err(fleet_failure(&server, "cannot describe a cluster of", &status));
            }
        };
        let cluster = Cluster::from(response.cluster.clone().unwrap_or_default());
        output::data(&match self.output {
            FleetFormat::Table | FleetFormat::Wide => format_description(&cluster, &response),
            FleetFormat::Json => output::json_text(description_json(&cluster, &response)),
            FleetFormat::Yaml => yaml(&description_json(&cluster, &response))?,
            FleetFormat::Name => output::lines([&cluster.id]),
            FleetFormat::Csv => cluster_csv::header() + &cluster_csv::rows([&cluster]),
        })
    }

    /// The failure, which names the first cluster whose ID starts with the given text, or resembles it.
    async fn unknown_cluster(&self, server: &Server) -> Result<Failure, Failure> {
        let request =
            ListRequest { id_prefix: self.id.clone(), page_size: 1, ..ListRequest::default() };
        let response = fetch_page(server, request).await?;
        let failure = Failure::new(format!("no cluster is registered as {:?}", self.id));
        if let Some(similar) = response.clusters.first() {
            return Ok(failure.hint(format!("muster cluster describe {}", similar.id)));
        }

        let all = fetch_page(server, ListRequest::default()).await?.clusters;
        Ok(no_match::unknown_name(failure, "cluster", &self.id, all.iter().map(|it| &it.id)))
    }
}

fn format_description(cluster: &Cluster, response: &DescribeResponse) -> String {
    let now = response.time.as_ref();
    let mut summary = vec![("id", cluster.id.clone())];
    summary.extend(condition_lines(cluster, response.time));
    summary.extend(next_step_lines(cluster));
    summary.extend(
        cluster.incident.as_ref().map(|it| ("incident", format!("{} ({})", it.id, it.severity))),
    );
    summary.push(("an outage is", notification_text(cluster, response)));
    summary.retain(|(_, value)| !value.is_empty());
    let lines = [
        summary,
        health_lines(cluster, now),
        property_lines(cluster, now),
        management::lines(cluster, now),
    ];
    let heartbeats = Table::of(&response.heartbeats)
        .column("EXPECTED OR RECEIVED", |it| whole_seconds(it.time.as_ref()))
        .column("AGE", |it| ago(it.time.as_ref(), now))
        .column("HEARTBEAT", result_name);
    let probes = Table::of(&cluster.probes)
        .column("PROBE", |it| &it.name)
        .column("RESULT", |it| probe_outcome_name(it.outcome()))
        .column("DETAIL", |it| &it.detail);
    [
        properties(&lines.concat()) + "\n",
        probes.text_or(&format!("probes: {NO_PROBES}")),
        management::drift_table(cluster, now).section(""),
        heartbeats.section(""),
        event::table(&response.events, FleetFormat::Table).section(""),
    ]
    .concat()
}

fn health_lines(cluster: &Cluster, now: Option<&Timestamp>) -> Vec<(&'static str, String)> {
    let with_age = |time: &Option<Timestamp>| match time {
        None => "never".to_owned(),
        time => {
            format!("{} ({})", go_format::rfc3339_or_nil(time.as_ref()), ago(time.as_ref(), now))
        }
    };

    vec![
        ("last heartbeat", with_age(&cluster.last_heartbeat)),
        ("interval", or_dash(&cluster.interval_text().unwrap_or_default())),
        (
            "remarks",
            or_dash(&cluster.further_flags().map(Flag::text).collect::<Vec<_>>().join(", ")),
        ),
        ("silenced", or_dash(&silences_text(cluster, now))),
    ]
}

fn silences_text(cluster: &Cluster, now: Option<&Timestamp>) -> String {
    let until = |end: Option<&Timestamp>| match end {
        None => "without an end".to_owned(),
        Some(_) => format!("until {} ({})", whole_seconds(end), in_future(end, now)),
    };
    let with_details = |parts: &[&str]| {
        parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
    };

    let mut silences = Vec::new();
    if let Some(end) = &cluster.maintenance_until {
        let end = format!("{}, as maintenance", until(Some(end)));
        silences.push(with_details(&[
            &end,
            &cluster.maintenance_name,
            &cluster.maintenance_reason,
        ]));
    }
    if cluster.muted {
        silences.push(with_details(&[&until(cluster.muted_until.as_ref()), &cluster.mute_reason]));
    }
    silences.join("; ")
}

fn property_lines(cluster: &Cluster, now: Option<&Timestamp>) -> Vec<(&'static str, String)> {
    let created = cluster.created_at.as_ref();
    vec![
        ("region", or_dash(&cluster.marked_region())),
        ("tier", or_dash(&cluster.tier)),
        ("labels", or_dash(&marked_labels(&cluster.labels, &cluster.reported_labels))),
        ("in files", in_files_text(cluster.declared).to_owned()),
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
    cluster: &'a Cluster,
    outage_severity: &'a str,
    outage_receivers: &'a [String],
    probes: Vec<ProbeJson<'a>>,
    heartbeats: Vec<HeartbeatJson>,
    events: Vec<EventJson<'a>>,
}

/// The fields of the cluster, its heartbeats and its events.
fn description_json<'a>(
    cluster: &'a Cluster,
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
        cluster,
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
    use super::super::examples::{NOW, ago, late};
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
            events: vec![event(
                "ClusterUnknown",
                "cluster payroll is unknown: one heartbeat is missing",
            )],
            time: Some(NOW),
            ..DescribeResponse::default()
        };
        expect![[r#"
            id:                payroll
            liveness:          silenced for another 2h
            last heartbeat:    2021-05-21T18:19:00Z (1h21m ago)
            interval:          1h (learned)
            remarks:           -
            silenced:          until 2021-05-21T21:40:00Z (in 2h), as maintenance
            region:            eu
            tier:              production
            labels:            env=prod,team=data
            in files:          no
            address:           grpc://payroll:30650
            user address:      -
            deployment id:     -
            enterprise server: no
            version:           2.11.6
            auth:              off
            client id:         -
            registered:        2021-05-20T18:40:00Z (25h ago)
            managed:           no

            probes: not checked: no agent has reported any

            EXPECTED OR RECEIVED  AGE        HEARTBEAT
            2021-05-21T19:19:00Z  21m ago    missed
            2021-05-21T18:19:00Z  1h21m ago  received

            TIME                  TYPE            OUTCOME  EVENT
            2021-05-21T19:34:00Z  ClusterUnknown  -        cluster payroll is unknown: one heartbeat is missing
        "#]].assert_eq(&format_description(&late("payroll").into(), &response));
        let value = output::to_json(description_json(&late("payroll").into(), &response));
        assert_eq!(value["id"], "payroll");
        assert_eq!(value["heartbeats"][0]["result"], "missed");
        assert_eq!(value["events"][0]["type"], "ClusterUnknown");
    }
}
