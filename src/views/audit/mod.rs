//! Records of the audit log as sentences and as CSV.

mod actions;
mod gaps;
mod sentence;

use muster_proto::v1::AuditRecord;
use muster_text::csv;

pub use self::actions::{has_equivalent, is_read, matches_method};
pub use self::gaps::gap_of_list;
pub use self::sentence::{change_text, sentence};
use crate::fleet::rfc3339;

const CSV_COLUMNS: [&str; 11] = [
    "sequence",
    "time",
    "principal",
    "peer",
    "rpc",
    "resource",
    "outcome",
    "refusal",
    "request_id",
    "count",
    "change",
];

pub fn csv_header() -> String {
    csv::line(CSV_COLUMNS)
}

pub fn csv_line(record: &AuditRecord) -> String {
    csv::line([
        record.sequence.to_string().as_str(),
        rfc3339(record.time).as_str(),
        record.principal.as_str(),
        record.peer.as_str(),
        record.rpc.as_str(),
        record.resource.as_str(),
        if record.refusal.is_empty() { "ok" } else { "refused" },
        record.refusal.as_str(),
        record.request_id.as_str(),
        record.count.to_string().as_str(),
        change_text(record).unwrap_or_default().as_str(),
    ])
}
