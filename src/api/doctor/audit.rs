//! Whether the audit log reaches back as far as its settings promise.

use std::time::Duration;

use muster_base::calendar::DAY_SECONDS;
use muster_proto::v1::DoctorFinding;
use muster_state::{LogTime, State, limits};

use super::{Facts, advice};

pub(super) fn retention(Facts { state, config, now, .. }: &Facts) -> Vec<DoctorFinding> {
    Vec::from_iter(short_retention(state, config.audit.file.is_some(), *now))
}

fn short_retention(state: &State, has_file: bool, now: LogTime) -> Option<DoctorFinding> {
    let audit = state.audit();
    // A log that is not full deletes only by age, such as after its limit was raised.
    if !audit.is_full() {
        return None;
    }

    let retention = audit.retention();
    let is_early = |time: LogTime| {
        time != LogTime::NEVER && time + Duration::from_secs(retention.seconds) > now
    };
    let deleted = state.audit_deletions();
    let (what, until) = if is_early(deleted.changes_until) {
        ("administrative changes", deleted.changes_until)
    } else if is_early(deleted.records_until) && !has_file {
        ("logins, reads and denials", deleted.records_until)
    } else {
        return None;
    };

    let kept_days = (now - until).as_secs() / DAY_SECONDS.unsigned_abs();
    Some(advice(
        &format!(
            "The audit log has all {what} of only the last {kept_days} of {} days, because it is limited \
             to {} records.",
            retention.seconds / DAY_SECONDS.unsigned_abs(),
            retention.records
        ),
        if retention.records < limits::AUDIT_RECORDS_MAX {
            "Raise --audit-records on all replicas, or send the log to a collector with --audit-file."
        } else {
            "Send the log to a collector with --audit-file."
        },
        "",
    ))
}
