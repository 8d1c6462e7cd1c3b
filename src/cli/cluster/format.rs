//! The output formats of `muster fleet`, and clusters in each of them.

use clap::ValueEnum;
use muster_proto::v1::{FleetCluster, ListResponse, Liveness};
use muster_views::condition;
use muster_views::fleet::{csv_rows, csv_table};
use muster_views::fleet::{
    further_flags, interval_text, is_managed, marked_labels, marked_region, remarks, state_name,
};
use prost_types::Timestamp;
use serde::Serialize;

use super::json::{ClusterJson, cluster_json, time_json};
use crate::format::relative_time::{ago, in_future};
use crate::format::table::{GrowingTable, or_dash};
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

pub(super) const COLUMNS: [&str; 9] =
    ["ID", "STATE", "MISSED", "LAST BEAT", "DUE", "REGION", "VERSION", "TIER", "REASON"];

pub(super) const WIDE_COLUMNS: [&str; 15] = [
    "ID",
    "STATE",
    "MISSED",
    "LAST BEAT",
    "DUE",
    "REGION",
    "VERSION",
    "TIER",
    "LABELS",
    "INTERVAL",
    "MAINTENANCE",
    "AUTH",
    "MANAGED",
    "ADDRESS",
    "REASON",
];

/// Formats a list page by page, so that a large fleet is never in memory as a whole.
pub(super) struct ListFormatter {
    format: FleetFormat,
    table: GrowingTable<9>,
    wide_table: GrowingTable<15>,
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
    pub(super) fn new(format: FleetFormat) -> ListFormatter {
        let table = GrowingTable::new(COLUMNS);
        let wide_table = GrowingTable::new(WIDE_COLUMNS);
        ListFormatter {
            format,
            table,
            wide_table,
            is_first_page: true,
            has_headers: true,
            count: 0,
        }
    }

    pub(super) fn omit_headers(&mut self) {
        self.has_headers = false;
        self.table.omit_header();
        self.wide_table.omit_header();
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn page(
        &mut self,
        clusters: &[FleetCluster],
        now: Option<&Timestamp>,
    ) -> Result<String, Failure> {
        let is_first_page = std::mem::replace(&mut self.is_first_page, false);
        let before = self.count;
        self.count += clusters.len();

        Ok(match self.format {
            FleetFormat::Table => {
                self.table.append(&clusters.iter().map(|it| row(it, now)).collect::<Vec<_>>())
            }
            FleetFormat::Wide => {
                let rows: Vec<_> = clusters.iter().map(|it| wide_row(it, now)).collect();
                self.wide_table.append(&rows)
            }
            FleetFormat::Json => json_page(clusters, before),
            FleetFormat::Yaml if clusters.is_empty() => String::new(),
            FleetFormat::Yaml => yaml_page(clusters, before)?,
            FleetFormat::Name => output::lines(clusters.iter().map(|cluster| &cluster.id)),
            FleetFormat::Csv if is_first_page && self.has_headers => csv_table(clusters),
            FleetFormat::Csv => csv_rows(clusters),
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
                let own = if response.own_registration.is_some() {
                    " (the total includes localhost, which is Muster itself)"
                } else {
                    ""
                };
                format!("{} of {} clusters{own}\n", self.count, response.total)
            }
            FleetFormat::Json if self.count == 0 => output::json_text(fields),
            FleetFormat::Json => output::json_text(fields).replacen('{', "\n  ],", 1),
            FleetFormat::Yaml => yaml(&fields)?,
            FleetFormat::Name | FleetFormat::Csv => String::new(),
        })
    }
}

/// Continues the JSON list after `before` clusters. The first cluster opens the document.
fn json_page(clusters: &[FleetCluster], before: usize) -> String {
    let mut text = String::new();
    for (position, cluster) in (before..).zip(clusters) {
        let start = if position == 0 { "{\n  \"clusters\": [" } else { "," };
        let item = format!("\n{:#}", output::to_json(cluster_json(cluster)));
        text.extend([start, &item.replace('\n', "\n    ")]);
    }
    text
}

#[derive(Serialize)]
struct PageJson<'a> {
    clusters: Vec<ClusterJson<'a>>,
}

/// Continues the YAML list after `before` clusters. The key precedes only the first cluster.
fn yaml_page(clusters: &[FleetCluster], before: usize) -> Result<String, Failure> {
    let items = clusters.iter().map(cluster_json).collect();
    let text = yaml(&PageJson { clusters: items })?;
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

pub(super) fn row(cluster: &FleetCluster, now: Option<&Timestamp>) -> [String; 9] {
    [
        cluster.id.clone(),
        or_dash(state_name(cluster.state())),
        cluster.missed.to_string(),
        ago(cluster.last_heartbeat.as_ref(), now),
        match cluster.next_state_at.as_ref() {
            None => "-".to_owned(),
            at => format!("{} {}", state_name(cluster.next_state()), in_future(at, now)),
        },
        or_dash(&cluster.region),
        or_dash(&cluster.version),
        or_dash(&cluster.tier),
        or_dash(&reason(cluster, now)),
    ]
}

/// The state only counts failed heartbeats, so the reason starts with the cluster's condition.
fn reason(cluster: &FleetCluster, now: Option<&Timestamp>) -> String {
    if matches!(cluster.liveness(), Liveness::Up | Liveness::Unspecified) && !cluster.recovered {
        return remarks(cluster);
    }
    let condition = condition::describe(cluster, now.copied());
    let is_news = |flag: &&str| condition.silence.is_none() || *flag != "muted";
    let flags = further_flags(cluster).filter(is_news).collect::<Vec<_>>().join(", ");
    let parts = [condition.line(), condition.cause, flags];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ")
}

pub(super) fn wide_row(cluster: &FleetCluster, now: Option<&Timestamp>) -> [String; 15] {
    let [id, state, missed, last_heartbeat, due, _, version, tier, reason] = row(cluster, now);
    [
        id,
        state,
        missed,
        last_heartbeat,
        due,
        or_dash(&marked_region(cluster)),
        version,
        tier,
        or_dash(&marked_labels(&cluster.labels, &cluster.reported_labels)),
        or_dash(&interval_text(cluster)),
        match &cluster.maintenance_until {
            None => "-".to_owned(),
            until => format!("ends {}", in_future(until.as_ref(), now)),
        },
        if cluster.auth_enabled { "on" } else { "off" }.to_owned(),
        if is_managed(cluster) { "yes" } else { "no" }.to_owned(),
        cluster.address.clone(),
        reason,
    ]
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::Value;

    use super::super::json::tests::{NOW, healthy, late, lost};
    use super::*;

    fn clusters() -> Vec<FleetCluster> {
        let new = FleetCluster { id: "=new".to_owned(), ..FleetCluster::default() };
        vec![lost("lab"), late("payroll"), healthy("web"), new]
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

    fn format_pages(format: FleetFormat, pages: &[&[FleetCluster]], last: &ListResponse) -> String {
        let mut formatter = ListFormatter::new(format);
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
                ID       STATE    MISSED  LAST BEAT   DUE                REGION  VERSION  TIER        REASON
                lab      LOST     5       6h04m ago   -                  -       2.11.6   -           5 heartbeats are missing
                payroll  LATE     1       1h21m ago   MISSING in 54m00s  eu      2.11.6   production  1 heartbeat is missing, in maintenance
                web      HEALTHY  0       10m00s ago  LATE in 1h05m      -       2.11.6   -           -
                =new     -        0       -           -                  -       -        -           -
                4 of 7 clusters
            "#]],
        );
        check(
            FleetFormat::Wide,
            expect![[r#"
                ID       STATE    MISSED  LAST BEAT   DUE                REGION  VERSION  TIER        LABELS              INTERVAL         MAINTENANCE    AUTH  MANAGED  ADDRESS               REASON
                lab      LOST     5       6h04m ago   -                  -       2.11.6   -           -                   1h00m (default)  -              off   no       grpc://lab:30650      5 heartbeats are missing
                payroll  LATE     1       1h21m ago   MISSING in 54m00s  eu      2.11.6   production  env=prod,team=data  1h00m (learned)  ends in 2h00m  off   no       grpc://payroll:30650  1 heartbeat is missing, in maintenance
                web      HEALTHY  0       10m00s ago  LATE in 1h05m      -       2.11.6   -           -                   1h00m (default)  -              off   no       grpc://web:30650      -
                =new     -        0       -           -                  -       -        -           -                   -                -              off   no                             -
                4 of 7 clusters
            "#]],
        );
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
                      "liveness": "",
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
                  liveness: ""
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
                id,state,state_since,missed,last_heartbeat,next_state,next_state_at,region,tier,labels,version,auth_enabled,address,interval_ms,interval_source,maintenance_until,muted,reason,managed,from_agent_ignored_by_policies
                lab,LOST,2021-05-21T16:51:00Z,5,2021-05-21T13:36:00Z,,,,,,2.11.6,false,grpc://lab:30650,3600000,default,,false,5 heartbeats are missing,false,
                payroll,LATE,2021-05-21T19:34:00Z,1,2021-05-21T18:19:00Z,MISSING,2021-05-21T20:34:00Z,eu,production,"env=prod,team=data",2.11.6,false,grpc://payroll:30650,3600000,learned,2021-05-21T21:40:00Z,false,"1 heartbeat is missing, in maintenance",false,
                web,HEALTHY,2021-05-20T18:40:00Z,0,2021-05-21T19:30:00Z,LATE,2021-05-21T20:45:00Z,,,,2.11.6,false,grpc://web:30650,3600000,default,,false,,false,
                '=new,,,0,,,,,,,,false,,,default,,false,,false,
            "#]],
        );
    }
}
