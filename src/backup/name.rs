//! The names of backups, such as `muster-20300131T020000Z-0123abcd0123abcd.snap`.

use std::fmt;

use muster_cluster::types::{GroupId, Timestamp};
use muster_system::saturating_cast;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

const TIME: &[BorrowedFormatItem<'_>] =
    format_description!("[year][month][day]T[hour][minute][second]Z");

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupKind {
    Scheduled,
    /// By `muster backup run`, with the log index of its snapshot. Retention does not apply to it.
    Manual(u64),
    /// After an administrative change, with the log index of its snapshot. The next ones replace it.
    Change(u64),
}

impl BackupKind {
    /// The log index of the snapshot, if the name has it.
    pub fn index(self) -> Option<u64> {
        match self {
            BackupKind::Scheduled => None,
            BackupKind::Manual(index) | BackupKind::Change(index) => Some(index),
        }
    }
}

/// Ordered by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupName {
    /// When it was written, in seconds since the Unix epoch.
    pub seconds: i64,
    /// The first half of the group's ID.
    pub group: u64,
    pub kind: BackupKind,
}

impl BackupName {
    pub fn new(group: GroupId, seconds: i64, kind: BackupKind) -> BackupName {
        BackupName { seconds, group: short_id(group), kind }
    }

    pub fn manual(group: GroupId, time: Timestamp, index: u64) -> BackupName {
        BackupName::new(group, whole_seconds(time), BackupKind::Manual(index))
    }

    /// `None` for the names of other files.
    pub fn parse(text: &str) -> Option<BackupName> {
        let mut parts = text.strip_prefix("muster-")?.strip_suffix(".snap")?.splitn(3, '-');
        let time = PrimitiveDateTime::parse(parts.next()?, TIME).ok()?;
        let group = u64::from_str_radix(parts.next()?, 16).ok()?;
        let kind = match parts.next() {
            None => BackupKind::Scheduled,
            Some(rest) => match rest.split_once('-')? {
                ("manual", index) => BackupKind::Manual(index.parse().ok()?),
                ("change", index) => BackupKind::Change(index.parse().ok()?),
                _ => return None,
            },
        };
        let name = BackupName { seconds: time.assume_utc().unix_timestamp(), group, kind };
        (name.to_string() == text).then_some(name)
    }

    pub fn belongs_to(&self, group: GroupId) -> bool {
        self.group == short_id(group)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = OffsetDateTime::from_unix_timestamp(self.seconds).ok();
        let time = time.and_then(|time| time.format(TIME).ok()).unwrap_or_default();
        write!(f, "muster-{time}-{:016x}", self.group)?;
        match self.kind {
            BackupKind::Scheduled => f.write_str(".snap"),
            BackupKind::Manual(index) => write!(f, "-manual-{index}.snap"),
            BackupKind::Change(index) => write!(f, "-change-{index}.snap"),
        }
    }
}

fn short_id(group: GroupId) -> u64 {
    u64::try_from(group.0 >> 64).unwrap_or_default()
}

pub fn whole_seconds(time: Timestamp) -> i64 {
    saturating_cast::<i64>(time.0 / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_backups_are_parsed() {
        let group = GroupId(0xab << 64 | 7);
        for (kind, text) in [
            (BackupKind::Scheduled, "muster-20300131T020000Z-00000000000000ab.snap"),
            (BackupKind::Manual(9), "muster-20300131T020000Z-00000000000000ab-manual-9.snap"),
            (BackupKind::Change(9), "muster-20300131T020000Z-00000000000000ab-change-9.snap"),
        ] {
            let name = BackupName::new(group, 1_896_055_200, kind);
            assert_eq!(name.to_string(), text);
            assert_eq!(BackupName::parse(text), Some(name));
        }
        for text in [
            "notes.txt",
            "muster-20300131T020000Z-ab.snap",
            "muster-20301331T020000Z-00000000000000ab.snap",
            "muster-20300131T020000Z-00000000000000ab-copy.snap",
            "muster-20300131T020000Z-00000000000000ab.snap.damaged",
        ] {
            assert_eq!(BackupName::parse(text), None, "{text}");
        }
    }
}
