//! The clusters for which the report on access is missing or may be wrong.

use muster_log::AccessReading;
use muster_proto::v1::{AccessFacts, AccessGap, AccessGapKind as Kind, ListAccessResponse};
use prost_types::Timestamp;

use super::super::View;

const LISTED_MAX: usize = 10_000;
/// The gaps leave room for rows in a message of 4 MiB.
const LISTED_BYTES_MAX: usize = 1 << 20;

/// Counts the clusters, and lists their gaps.
pub(super) fn add<'a>(
    view: &View<'_>,
    clusters: impl Iterator<Item = &'a str>,
    page: &mut ListAccessResponse,
) {
    let mut bytes = 0;
    let mut read_times = Vec::new();
    for id in clusters {
        page.clusters += 1;
        read_times.extend(reading(view, id).map(|it| it.read_at).filter(|time| *time > 0));
        let Some((kind, detail)) = gap(view, id) else { continue };

        page.incomplete += 1;
        bytes += id.len() + detail.len();
        if page.gaps.len() < LISTED_MAX && bytes < LISTED_BYTES_MAX {
            page.gaps.push(AccessGap { cluster: id.to_owned(), kind: kind.into(), detail });
        }
    }
    page.oldest_read_at =
        read_times.into_iter().min().map(|seconds| Timestamp { seconds, nanos: 0 });
}

const OLD_AGENT: &str = "its agent is too old: upgrade it";

fn reading<'a>(view: &View<'a>, id: &str) -> Option<&'a AccessReading> {
    view.report(id)?.observation.as_ref()?.access.as_ref()
}

fn gap(view: &View<'_>, id: &str) -> Option<(Kind, String)> {
    if let Some(gap) = outdated_report(view, id) {
        return Some(gap);
    }
    incomplete_report(view.state.management().access_reports().get(id)?.completeness())
}

pub(super) fn outdated_report(view: &View<'_>, id: &str) -> Option<(Kind, String)> {
    let Some(conditions) = view.state.agents().conditions(id, view.now) else {
        return Some((Kind::Unmanaged, "it has no agent".to_owned()));
    };
    if let Some(failure) = conditions.basic_failure() {
        return Some((Kind::Stale, failure.to_owned()));
    }
    let Some(reading) = reading(view, id) else {
        return Some((Kind::Stale, OLD_AGENT.to_owned()));
    };
    if !reading.problem.is_empty() {
        return Some((Kind::Stale, reading.problem.clone()));
    }

    let management = view.state.management();
    let is_answered = management.clusters().get(id)?.access_request == reading.request;
    let report = management.access_reports().get(id);
    if !is_answered || report.is_none_or(|report| report.digest() != reading.digest) {
        return Some((Kind::Pending, "its agent has not answered yet".to_owned()));
    }
    // Such an agent answers the request, but ignores the withdrawal. Delete this in 0.14.0.
    if !management.clusters().get(id)?.withdrawals.is_empty() {
        return Some((Kind::Stale, format!("roles wait for their removal, but {OLD_AGENT}")));
    }
    None
}

pub(super) fn incomplete_report(facts: &AccessFacts) -> Option<(Kind, String)> {
    let AccessFacts { omission, has_exact_groups, .. } = facts;
    if !omission.is_empty() {
        return Some((Kind::Partial, omission.clone()));
    }
    if !has_exact_groups {
        return Some((Kind::Stale, OLD_AGENT.to_owned()));
    }
    None
}
