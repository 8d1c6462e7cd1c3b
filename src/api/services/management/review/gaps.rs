//! The clusters for which the report on access is missing or may be wrong.

use muster_proto::v1::{AccessGap, AccessGapKind as Kind, ListAccessResponse};
use muster_state::management::access_gaps::GapKind;
use prost_types::Timestamp;

use super::super::View;

/// The gaps leave room for rows in a message of 4 MiB.
const LISTED_MAX: usize = 10_000;
const DETAILED_MAX: usize = 1500;

/// Counts the clusters, and lists their gaps.
pub(super) fn add<'a>(
    view: &View<'_>,
    clusters: impl Iterator<Item = &'a str>,
    page: &mut ListAccessResponse,
) {
    let agents = view.state.agents();
    let mut read_times = Vec::new();
    for id in clusters {
        page.clusters += 1;
        read_times.extend(agents.access_reading(id).map(|it| it.read_at).filter(|time| *time > 0));
        let Some((kind, detail)) = agents.access_gap(id, view.now) else { continue };
        let kind = match kind {
            GapKind::Unmanaged => Kind::Unmanaged,
            GapKind::Stale => Kind::Stale,
            GapKind::Pending => Kind::Pending,
            GapKind::Partial => Kind::Partial,
        };
        add_one(page, id, kind, detail);
    }
    page.oldest_read_at =
        read_times.into_iter().min().map(|seconds| Timestamp { seconds, nanos: 0 });
}

pub(super) fn add_one(page: &mut ListAccessResponse, id: &str, kind: Kind, detail: String) {
    page.incomplete += 1;
    let detail = if page.gaps.len() < DETAILED_MAX { detail } else { String::new() };
    if page.gaps.len() < LISTED_MAX {
        page.gaps.push(AccessGap { cluster: id.to_owned(), kind: kind.into(), detail });
    }
}
