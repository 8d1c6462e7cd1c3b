//! Texts and JSON about one event.

use muster_proto::v1::FleetEvent;
use muster_views::fleet::event_outcome;
pub(super) use muster_views::fleet::{
    EVENT_CSV_COLUMNS as CSV_COLUMNS, event_csv_line as csv_line,
};
use serde::Serialize;

use super::format::FleetFormat;
use crate::format::go_format::time_json;
use crate::format::relative_time::whole_seconds;
use crate::format::table::Table;

/// `format` is that of one of the tables.
pub(super) fn table(events: &[FleetEvent], format: FleetFormat) -> Table<&FleetEvent> {
    let mut table = Table::of(events)
        .column("TIME", |it| whole_seconds(it.time.as_ref()))
        .column("TYPE", |it| &it.r#type)
        .column("OUTCOME", event_outcome);
    if format == FleetFormat::Wide {
        table = table
            .column("ID", |it| &it.id)
            .column("SUBJECT", |it| &it.subject)
            .column("REGION", |it| &it.region)
            .column("PRINCIPAL", |it| &it.principal);
    }
    table.column("EVENT", |it| &it.message)
}

#[derive(Serialize)]
pub struct EventJson<'a> {
    id: &'a str,
    time: Option<String>,
    r#type: &'a str,
    subject: &'a str,
    region: &'a str,
    tier: &'a str,
    previous: &'a str,
    current: &'a str,
    principal: &'a str,
    severity: &'a str,
    suppressed: &'a str,
    count: u64,
    message: &'a str,
    index: u64,
    incident: Option<u64>,
}

pub fn event_json(event: &FleetEvent) -> EventJson<'_> {
    EventJson {
        id: &event.id,
        time: time_json(event.time.as_ref()),
        r#type: &event.r#type,
        subject: &event.subject,
        region: &event.region,
        tier: &event.tier,
        previous: &event.previous,
        current: &event.current,
        principal: &event.principal,
        severity: &event.severity,
        suppressed: &event.suppressed,
        count: event.count,
        message: &event.message,
        index: event.index,
        incident: (event.incident != 0).then_some(event.incident),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use expect_test::expect;

    use super::super::examples::ago;
    use super::*;
    use crate::output;

    pub(in crate::cluster) fn event(kind: &str, message: &str) -> FleetEvent {
        FleetEvent {
            id: "01F66XKZ000000000000000007".to_owned(),
            time: ago(360),
            r#type: kind.to_owned(),
            subject: "payroll".to_owned(),
            message: message.to_owned(),
            index: 9,
            ..FleetEvent::default()
        }
    }

    #[test]
    fn events_state_their_outcome() {
        let late = event("ClusterUnknown", "cluster payroll is unknown: one heartbeat is missing");
        let warning = FleetEvent {
            severity: "warning".to_owned(),
            ..event("ClusterUnknown", "cluster payroll is unknown: two heartbeats are missing")
        };
        let suppressed = FleetEvent {
            severity: String::new(),
            suppressed: "maintenance".to_owned(),
            ..warning.clone()
        };
        expect![[r#"
            TIME                  TYPE            OUTCOME                 EVENT
            2021-05-21T19:34:00Z  ClusterUnknown  -                       cluster payroll is unknown: one heartbeat is missing
            2021-05-21T19:34:00Z  ClusterUnknown  warning                 cluster payroll is unknown: two heartbeats are missing
            2021-05-21T19:34:00Z  ClusterUnknown  not notified: silenced  cluster payroll is unknown: two heartbeats are missing
        "#]].assert_eq(&table(&[late.clone(), warning, suppressed], FleetFormat::Table).text());
        expect![[r#"
            {
              "count": 0,
              "current": "",
              "id": "01F66XKZ000000000000000007",
              "incident": null,
              "index": 9,
              "message": "cluster payroll is unknown: one heartbeat is missing",
              "previous": "",
              "principal": "",
              "region": "",
              "severity": "",
              "subject": "payroll",
              "suppressed": "",
              "tier": "",
              "time": "2021-05-21T19:34:00Z",
              "type": "ClusterUnknown"
            }
        "#]]
        .assert_eq(&format!("{:#}\n", output::to_json(event_json(&late))));
    }
}
