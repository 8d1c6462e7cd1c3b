//! Says what an answer from the audit log lacks.

use muster_proto::v1::{AuditGaps, ListAuditResponse};
use prost_types::Timestamp;

/// The next full minute. People read times without seconds, and a log that is complete after 12:00:55 is not
/// complete after 12:00.
fn next_minute(time: Timestamp) -> Timestamp {
    Timestamp { seconds: time.seconds - time.seconds.rem_euclid(60) + 60, nanos: 0 }
}

/// Why a list may lack records, if it reaches back into deleted ones. `last_page` must still have its
/// records, and `since` is the start of the period.
pub fn gap_of_list(
    last_page: &ListAuditResponse,
    since: Option<Timestamp>,
    format: &dyn Fn(Timestamp) -> String,
) -> Option<String> {
    let gaps = last_page.gaps?;
    let deleted_until = gaps.deleted_until?;

    // Without a period, the question reaches as far back as the answer.
    let oldest = if last_page.next_page_token > 0 { last_page.records.last() } else { None };
    let start = since.or_else(|| oldest?.time);
    if start.is_some_and(|start| {
        (start.seconds, start.nanos) > (deleted_until.seconds, deleted_until.nanos)
    }) {
        return None;
    }
    Some(format!(
        "The audit log is complete only from {}, because its retention has deleted earlier records. {}",
        format(next_minute(deleted_until)),
        kept_changes(&gaps, format)
    ))
}

/// A sentence about what is still kept from before the log is complete.
fn kept_changes(gaps: &AuditGaps, format: &dyn Fn(Timestamp) -> String) -> String {
    match gaps.changes_deleted_until {
        None => "All administrative changes are still kept.".to_owned(),
        Some(time) if Some(time) == gaps.deleted_until => {
            format!(
                "Administrative changes up to {} may be missing too.",
                format(next_minute(time))
            )
        }
        Some(time) => format!(
            "All administrative changes from {} on are still kept.",
            format(next_minute(time))
        ),
    }
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::AuditRecord;

    use super::*;

    #[test]
    fn only_a_list_that_reaches_into_deleted_records_has_a_gap() {
        let at = |seconds| Some(Timestamp { seconds, nanos: 0 });
        let gap = |since, next_page_token| {
            let page = ListAuditResponse {
                records: vec![AuditRecord { time: at(70), ..AuditRecord::default() }],
                next_page_token,
                gaps: Some(AuditGaps {
                    deleted_until: at(65),
                    changes_deleted_until: at(10),
                    unchained_until: at(68),
                }),
                ..ListAuditResponse::default()
            };
            gap_of_list(&page, since, &|time| time.seconds.to_string())
        };

        let text = "The audit log is complete only from 120, because its retention has deleted earlier \
                    records. All administrative changes from 60 on are still kept.";
        assert_eq!(gap(at(40), 5).as_deref(), Some(text));
        assert_eq!(gap(None, 0).as_deref(), Some(text));
        assert_eq!(gap(at(66), 0), None);
        assert_eq!(gap(None, 5), None, "the newest page");
    }
}
