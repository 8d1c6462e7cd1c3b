//! The tables of an answer about the past. Each resource has its own, because the two times leave no room for its
//! name in each row.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::v1::AccessRow;
use muster_text::escape::escape_line;
use muster_views::review::{MUSTER, source_text};
use prost_types::Timestamp;

use crate::format::relative_time::whole_seconds;
use crate::format::table::Table;

struct Line<'a> {
    principal: &'a str,
    role: &'a str,
    reason: String,
    from: Timestamp,
    until: Option<Timestamp>,
}

/// The times of `rows` are whole seconds.
pub(super) fn tables(rows: &[AccessRow]) -> String {
    let mut resources = BTreeMap::<_, Vec<&AccessRow>>::new();
    for row in rows {
        resources.entry((&row.cluster, &row.resource)).or_default().push(row);
    }
    let sections = resources.into_iter().map(|((cluster, resource), rows)| {
        let lines = lines(&rows);
        let table = Table::of(&lines)
            .column("PRINCIPAL", |it| it.principal)
            .column("ROLE", |it| it.role)
            .column("GIVEN BY", |it| &it.reason)
            .column("FROM", |it| whole_seconds(Some(&it.from)))
            .column("UNTIL", |it| until_text(it.until));
        format!("{}:\n{}", escape_line(&place_text(cluster, resource)), table.text())
    });
    sections.collect::<Vec<_>>().join("\n")
}

/// Rows that follow each other become one line, if the table would show no other difference.
fn lines<'a>(rows: &[&'a AccessRow]) -> Vec<Line<'a>> {
    let listed: BTreeSet<&str> = rows.iter().map(|row| row.principal.as_str()).collect();
    let line = |row: &&'a AccessRow| Line {
        principal: &row.principal,
        role: &row.role,
        reason: match row.through.as_str() {
            "" => source_text(row),
            group if listed.contains(group) => group.to_owned(),
            group => format!("{group}, {}", source_text(row)),
        },
        from: row.held_from.unwrap_or_default(),
        until: row.held_until,
    };
    let mut lines: Vec<Line<'a>> = rows.iter().map(line).collect();
    lines.sort_by_key(|it| (it.principal, it.role, it.from.seconds));
    lines.dedup_by(|next, last| {
        let continues = (next.principal, next.role, &next.reason)
            == (last.principal, last.role, &last.reason)
            && last.until.is_some_and(|end| next.from.seconds == end.seconds + 1);
        if continues {
            last.until = next.until;
        }
        continues
    });
    lines
}

fn place_text(cluster: &str, resource: &str) -> String {
    match (cluster, resource) {
        (MUSTER, _) => "At Muster".to_owned(),
        (_, "cluster") => format!("In the whole cluster {cluster}"),
        _ => format!("On {resource} in {cluster}"),
    }
}

pub(super) fn until_text(until: Option<Timestamp>) -> String {
    until.map_or("now".to_owned(), |end| whole_seconds(Some(&end)))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_member_has_one_line_for_each_unbroken_time() {
        let at = |seconds| Timestamp { seconds, nanos: 0 };
        let row = |principal: &str, through: &str, from, until: Option<i64>| AccessRow {
            principal: principal.to_owned(),
            through: through.to_owned(),
            role: "repoReader".to_owned(),
            cluster: "payroll".to_owned(),
            resource: "project salaries".to_owned(),
            source: "person".to_owned(),
            held_from: Some(at(from)),
            held_until: until.map(at),
            ..AccessRow::default()
        };
        let rows = [
            row("group:hr", "", 0, None),
            row("user:ann", "group:hr", 21, Some(30)),
            row("user:ann", "group:hr", 40, None),
            row("user:ann", "group:hr", 10, Some(20)),
        ];
        expect![[r#"
            On project salaries in payroll:
            PRINCIPAL  ROLE        GIVEN BY        FROM                  UNTIL
            group:hr   repoReader  a direct grant  1970-01-01T00:00:00Z  now
            user:ann   repoReader  group:hr        1970-01-01T00:00:10Z  1970-01-01T00:00:30Z
            user:ann   repoReader  group:hr        1970-01-01T00:00:40Z  now
        "#]]
        .assert_eq(&tables(&rows));
    }
}
