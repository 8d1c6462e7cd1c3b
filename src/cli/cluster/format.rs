//! The output formats of `muster fleet`, and clusters in each of them.

use crate::format::table::yes_or_no;
use clap::ValueEnum;
use muster_proto::v1::ListResponse;
use muster_views::cluster::{Cluster, Flag, SilenceEnd};
use muster_views::fleet::liveness_name;
use muster_views::label::marked_labels;
use muster_views::{cluster_csv, condition};
use prost_types::Timestamp;
use serde::Serialize;

use crate::format::go_format::time_json;
use crate::format::relative_time::{ago, in_future};
use crate::format::table::{GrowingTable, Table};
use crate::output::{self, Exit, Failure};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum FleetFormat {
    /// Human-readable.
    Table,
    /// A table with more columns.
    Wide,
    /// Machine-readable.
    Json,
    /// The same fields as JSON.
    Yaml,
    /// Only the IDs, one per line.
    Name,
    /// For spreadsheets.
    Csv,
}

/// Formats a list page by page, so that a large fleet is never in memory as a whole.
pub(super) struct ListFormatter {
    format: FleetFormat,
    table: GrowingTable,
    is_first_page: bool,
    has_headers: bool,
    /// The clusters so far.
    count: usize,
}

#[derive(Serialize)]
struct ListEndJson {
    total: u64,
    index: u64,
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clusters: Option<[(); 0]>,
}

impl ListFormatter {
    pub(super) fn new(format: FleetFormat, has_headers: bool) -> ListFormatter {
        let table =
            if has_headers { GrowingTable::default() } else { GrowingTable::without_header() };
        ListFormatter { format, table, is_first_page: true, has_headers, count: 0 }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn page(
        &mut self,
        clusters: &[Cluster],
        now: Option<&Timestamp>,
    ) -> Result<String, Failure> {
        let is_first_page = std::mem::replace(&mut self.is_first_page, false);
        let before = self.count;
        self.count += clusters.len();

        Ok(match self.format {
            FleetFormat::Table | FleetFormat::Wide => {
                self.table.append(&table(clusters, self.format, now))
            }
            FleetFormat::Json => json_page(clusters, before),
            FleetFormat::Yaml if clusters.is_empty() => String::new(),
            FleetFormat::Yaml => yaml_page(clusters, before)?,
            FleetFormat::Name => output::lines(clusters.iter().map(|cluster| &cluster.id)),
            FleetFormat::Csv if is_first_page && self.has_headers => {
                cluster_csv::header() + &cluster_csv::rows(clusters)
            }
            FleetFormat::Csv => cluster_csv::rows(clusters),
        })
    }

    /// The text after the clusters. `response` is the last page.
    pub(super) fn end(self, response: &ListResponse) -> Result<String, Failure> {
        let fields = ListEndJson {
            total: response.total,
            index: response.index,
            time: time_json(response.time.as_ref()),
            clusters: (self.count == 0).then_some([]),
        };
        Ok(match self.format {
            FleetFormat::Table | FleetFormat::Wide if !self.has_headers => String::new(),
            FleetFormat::Table | FleetFormat::Wide => {
                format!("{} of {} clusters\n", self.count, response.total)
            }
            FleetFormat::Json if self.count == 0 => output::json_text(fields),
            FleetFormat::Json => output::json_text(fields).replacen('{', "\n  ],", 1),
            FleetFormat::Yaml => yaml(&fields)?,
            FleetFormat::Name | FleetFormat::Csv => String::new(),
        })
    }
}

/// Continues the JSON list after `before` clusters. The first cluster opens the document.
fn json_page(clusters: &[Cluster], before: usize) -> String {
    let mut text = String::new();
    for (position, cluster) in (before..).zip(clusters) {
        let start = if position == 0 { "{\n  \"clusters\": [" } else { "," };
        let item = format!("\n{:#}", output::to_json(cluster));
        text.extend([start, &item.replace('\n', "\n    ")]);
    }
    text
}

#[derive(Serialize)]
struct PageJson<'a> {
    clusters: &'a [Cluster],
}

/// Continues the YAML list after `before` clusters. The key precedes only the first cluster.
fn yaml_page(clusters: &[Cluster], before: usize) -> Result<String, Failure> {
    let text = yaml(&PageJson { clusters })?;
    Ok(match text.split_once('\n') {
        Some((_key, items)) if before > 0 => items.to_owned(),
        _ => text,
    })
}

pub(super) fn yaml(value: &impl Serialize) -> Result<String, Failure> {
    serde_saphyr::to_string(&output::to_json(value)).map_err(|error| {
        Failure::new("cannot format the output as YAML").caused_by(&error).exit(Exit::Internal)
    })
}

/// One YAML document per value, for output that does not end.
pub(super) fn yaml_documents(
    values: impl Iterator<Item = impl Serialize>,
) -> Result<String, Failure> {
    values.map(|value| Ok(format!("---\n{}", yaml(&value)?))).collect()
}

/// `format` is that of one of the tables.
pub(super) fn table<'a>(
    clusters: impl IntoIterator<Item = &'a Cluster>,
    format: FleetFormat,
    now: Option<&Timestamp>,
) -> Table<&'a Cluster> {
    let is_wide = format == FleetFormat::Wide;
    let mut table = Table::of(clusters)
        .column("ID", |it| &it.id)
        .column("STATE", |it| liveness_name(it.liveness))
        .column("LAST BEAT", |it| ago(it.last_heartbeat.as_ref(), now))
        .column("REGION", |it| if is_wide { it.marked_region() } else { it.region.clone() })
        .column("VERSION", |it| &it.version)
        .column("TIER", |it| &it.tier);
    if is_wide {
        table = table
            .column("LABELS", |it| marked_labels(&it.labels, &it.reported_labels))
            .optional("INTERVAL", Cluster::interval_text)
            .optional("SILENCE", |it| match it.silence_end()? {
                SilenceEnd::At(end) => Some(format!("ends {}", in_future(Some(&end), now))),
                SilenceEnd::Never => Some("has no end".to_owned()),
            })
            .column("AUTH", |it| if it.auth_enabled { "on" } else { "off" })
            .column("MANAGED", |it| yes_or_no(it.managed))
            .column("ADDRESS", |it| &it.address)
            .column("IN FILES", |it| yes_or_no(it.declared));
    }
    table.column("REASON", |it| reason(it, now))
}

/// The duration and the cause of an outage, and the flags.
fn reason(cluster: &Cluster, now: Option<&Timestamp>) -> String {
    if !cluster.has_outage() {
        return cluster.remarks(Flag::text);
    }
    let condition = condition::describe(cluster, now.copied());
    let flags = cluster.further_flags().map(Flag::text).collect::<Vec<_>>().join(", ");
    let parts = [condition.line(), condition.cause, flags];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use muster_proto::v1::{FleetCluster, Liveness};
    use serde_json::Value;

    use super::super::examples::{NOW, healthy, late, lost};
    use super::*;

    fn clusters() -> Vec<Cluster> {
        let new = FleetCluster { id: "=new".to_owned(), ..FleetCluster::default() };
        let mut clusters = Cluster::all([lost("lab"), late("payroll"), healthy("web"), new]);
        for cluster in &mut clusters {
            cluster.liveness = if cluster.id == "web" { Liveness::Up } else { Liveness::Unknown };
        }
        clusters
    }

    #[expect(clippy::needless_pass_by_value, reason = "keeps the callers short")]
    fn check(format: FleetFormat, expected: Expect) {
        let response =
            ListResponse { total: 7, index: 9, time: Some(NOW), ..ListResponse::default() };
        let clusters = clusters();
        // The output of all clusters as JSON is long.
        let shown = if format == FleetFormat::Yaml || format == FleetFormat::Json {
            &clusters[1..2]
        } else {
            &clusters
        };
        expected.assert_eq(&format_pages(format, &[shown], &response));
    }

    fn format_pages(format: FleetFormat, pages: &[&[Cluster]], last: &ListResponse) -> String {
        let mut formatter = ListFormatter::new(format, true);
        let pages = pages.iter().map(|page| formatter.page(page, last.time.as_ref()).unwrap());
        pages.collect::<String>() + &formatter.end(last).unwrap()
    }

    #[test]
    fn pages_form_one_document() {
        let (all, last) = (clusters(), ListResponse::default());
        for format in [FleetFormat::Json, FleetFormat::Yaml, FleetFormat::Name, FleetFormat::Csv] {
            let in_pages = format_pages(format, &[&[], &all[..1], &[], &all[1..]], &last);
            assert_eq!(in_pages, format_pages(format, &[&all], &last));
        }
        for shown in [&all[..], &[]] {
            let json: Value =
                serde_json::from_str(&format_pages(FleetFormat::Json, &[shown], &last)).unwrap();
            assert_eq!(json["clusters"].as_array().unwrap().len(), shown.len());
            let yaml = format_pages(FleetFormat::Yaml, &[shown], &last);
            assert_eq!(serde_saphyr::from_str::<Value>(&yaml).unwrap(), json);
        }
    }

    #[test]
    fn tables_have_ages_relative_to_the_servers_time() {
        check(
            FleetFormat::Table,
            expect![[r#"
                ID       STATE    LAST BEAT  REGION  VERSION  TIER        REASON
                lab      unknown  6h04m ago  -       2.11.6   -           unknown: no heartbeat
                payroll  unknown  1h21m ago  eu      2.11.6   production  unknown: no heartbeat, silenced for another 2h
                web      up       10m ago    -       2.11.6   -           -
                =new     unknown  -          -       -        -           unknown: no heartbeat since the registration
                4 of 7 clusters
            "#]],
        );
        check(
            FleetFormat::Wide,
            expect![[r#"
                ID       STATE    LAST BEAT  REGION  VERSION  TIER        LABELS              INTERVAL      SILENCE     AUTH  MANAGED  ADDRESS               IN FILES  REASON
                lab      unknown  6h04m ago  -       2.11.6   -           -                   1h (default)  -           off   no       grpc://lab:30650      no        unknown: no heartbeat
                payroll  unknown  1h21m ago  eu      2.11.6   production  env=prod,team=data  1h (learned)  ends in 2h  off   no       grpc://payroll:30650  no        unknown: no heartbeat, silenced for another 2h
                web      up       10m ago    -       2.11.6   -           -                   1h (default)  -           off   no       grpc://web:30650      no        -
                =new     unknown  -          -       -        -           -                   -             -           off   no       -                     no        unknown: no heartbeat since the registration
                4 of 7 clusters
            "#]],
        );
    }

    #[test]
    fn the_reason_names_what_the_state_does_not_show() {
        let reason = |message: FleetCluster| reason(&message.into(), Some(&NOW));
        assert_eq!(reason(healthy("a")), "");
        assert_eq!(reason(FleetCluster { muted: true, ..healthy("a") }), "silenced");
        assert_eq!(reason(FleetCluster { restarting: true, ..healthy("a") }), "restarting");
        let muted = FleetCluster { muted: true, suppressed: true, ..lost("a") };
        assert_eq!(reason(muted), "5 heartbeats are missing, silenced, no incident");

        let problem = "the agent runs, but reports: pachd is down";
        let reported = FleetCluster {
            reason: problem.to_owned(),
            agent_problem: "pachd is down".to_owned(),
            ..healthy("a")
        };
        assert_eq!(reason(reported), problem);
    }

    #[test]
    fn json_has_all_fields() {
        check(
            FleetFormat::Json,
            expect![[r#"
                {
                  "clusters": [
                    {
                      "address": "grpc://payroll:30650",
                      "agent_problem": "",
                      "auth_enabled": false,
                      "client_id": "",
                      "cluster_deployment_id": "",
                      "component": "",
                      "created_at": "2021-05-20T18:40:00Z",
                      "declared": false,
                      "enterprise_server": false,
                      "flapping": false,
                      "id": "payroll",
                      "interval_ms": 3600000,
                      "interval_source": "learned",
                      "labels": {
                        "env": "prod",
                        "team": "data"
                      },
                      "last_heartbeat": "2021-05-21T18:19:00Z",
                      "license_pending": false,
                      "liveness": "unknown",
                      "liveness_since": null,
                      "maintenance_name": "",
                      "maintenance_reason": "",
                      "maintenance_until": "2021-05-21T21:40:00Z",
                      "managed": false,
                      "management": null,
                      "missed": 1,
                      "mute_reason": "",
                      "muted": false,
                      "muted_until": null,
                      "next_state": "MISSING",
                      "next_state_at": "2021-05-21T20:34:00Z",
                      "reason": "1 heartbeat is missing",
                      "region": "eu",
                      "region_reported": false,
                      "reported_labels": [],
                      "restarting": false,
                      "secret_rejected": false,
                      "state": "LATE",
                      "state_since": "2021-05-21T19:34:00Z",
                      "suppressed": false,
                      "tier": "production",
                      "unobserved": false,
                      "user_address": "",
                      "version": "2.11.6"
                    }
                  ],
                  "index": 9,
                  "time": "2021-05-21T19:40:00Z",
                  "total": 7
                }
            "#]],
        );
    }

    #[test]
    fn yaml_has_all_fields() {
        check(
            FleetFormat::Yaml,
            expect![[r#"
                clusters:
                - address: grpc://payroll:30650
                  agent_problem: ""
                  auth_enabled: false
                  client_id: ""
                  cluster_deployment_id: ""
                  component: ""
                  created_at: "2021-05-20T18:40:00Z"
                  declared: false
                  enterprise_server: false
                  flapping: false
                  id: payroll
                  interval_ms: 3600000
                  interval_source: learned
                  labels:
                    env: prod
                    team: data
                  last_heartbeat: "2021-05-21T18:19:00Z"
                  license_pending: false
                  liveness: unknown
                  liveness_since: null
                  maintenance_name: ""
                  maintenance_reason: ""
                  maintenance_until: "2021-05-21T21:40:00Z"
                  managed: false
                  management: null
                  missed: 1
                  mute_reason: ""
                  muted: false
                  muted_until: null
                  next_state: MISSING
                  next_state_at: "2021-05-21T20:34:00Z"
                  reason: 1 heartbeat is missing
                  region: eu
                  region_reported: false
                  reported_labels: []
                  restarting: false
                  secret_rejected: false
                  state: LATE
                  state_since: "2021-05-21T19:34:00Z"
                  suppressed: false
                  tier: production
                  unobserved: false
                  user_address: ""
                  version: "2.11.6"
                index: 9
                time: "2021-05-21T19:40:00Z"
                total: 7
            "#]],
        );
    }

    #[test]
    fn names_and_csv_are_for_other_programs() {
        check(
            FleetFormat::Name,
            expect![[r#"
            lab
            payroll
            web
            =new
        "#]],
        );
        check(
            FleetFormat::Csv,
            expect![[r#"
                id,state,state_since,missed,last_heartbeat,next_state,next_state_at,region,tier,labels,version,auth_enabled,address,interval_ms,interval_source,maintenance_until,muted,reason,managed,from_agent_ignored_by_policies,liveness
                lab,LOST,2021-05-21T16:51:00Z,5,2021-05-21T13:36:00Z,,,,,,2.11.6,false,grpc://lab:30650,3600000,default,,false,5 heartbeats are missing,false,,unknown
                payroll,LATE,2021-05-21T19:34:00Z,1,2021-05-21T18:19:00Z,MISSING,2021-05-21T20:34:00Z,eu,production,"env=prod,team=data",2.11.6,false,grpc://payroll:30650,3600000,learned,2021-05-21T21:40:00Z,false,"1 heartbeat is missing, in maintenance",false,,unknown
                web,HEALTHY,2021-05-20T18:40:00Z,0,2021-05-21T19:30:00Z,LATE,2021-05-21T20:45:00Z,,,,2.11.6,false,grpc://web:30650,3600000,default,,false,,false,,up
                '=new,,,0,,,,,,,,false,,,default,,false,,false,,unknown
            "#]],
        );
    }
}
