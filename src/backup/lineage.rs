//! Which groups continue each other, and so which backup is the latest.
//!
//! A restored group is a new group, but its ID is derived from its predecessor's ID. So the names
//! of the backups show the succession, without a further file and without reading one. The 16 hex
//! digits in a name are:
//!
//! | digits | meaning |
//! | --- | --- |
//! | 8 | the *family*: equal in a group and in all that were restored from it |
//! | 2 | the *generation*: starts at random, and increases with each restore |
//! | 3 | a digest of the name of the restored backup |
//! | 3 | random |
//!
//! Between a group's newest scheduled backup and its other ones, the highest Raft log index wins, even if
//! another backup has a later date.

use std::collections::{BTreeMap, BTreeSet};

use muster_base::secrets::entropy;
use muster_cluster::types::GroupId;
use sha2::{Digest as _, Sha256};

use super::name::{BackupKind, BackupName, whole_seconds};
use super::store::StoredBackup;

/// How far the time in a name may be after the time of writing, as clocks differ.
const CLOCK_SKEW_SECONDS_MAX: i64 = 300;

/// What the ID of a restored group is derived from.
#[derive(Clone, Copy, Debug)]
pub struct Predecessor {
    /// The last known group of the family.
    group: u64,
    backup: Option<BackupName>,
}

impl Predecessor {
    /// No predecessor. This also applies to a migration, whose snapshot belongs to no group.
    pub(super) const NONE: Predecessor = Predecessor { group: 0, backup: None };

    pub fn group(group: GroupId) -> Predecessor {
        Predecessor { group: BackupName::new(group, 0, BackupKind::Scheduled).group, backup: None }
    }

    /// For a restore of `name`, which is one of `backups`.
    pub fn backup(name: BackupName, backups: &[StoredBackup]) -> Predecessor {
        let groups = backups.iter().map(|it| it.name.group);
        let group = groups.fold(name.group, |last, it| if succeeds(it, last) { it } else { last });
        Predecessor { group, backup: Some(name) }
    }

    pub(super) fn is_none(self) -> bool {
        self.group == Predecessor::NONE.group
    }

    pub(super) fn successor(self) -> GroupId {
        let random = u128::from_be_bytes(entropy::bytes());
        if self.is_none() {
            return GroupId(random);
        }
        let generation = u64::from(generation(self.group).wrapping_add(1));
        let start = u128::from(family(self.group) << 32 | generation << 24) << 64;
        GroupId(match self.backup {
            Some(name) => start | u128::from(digest(name)) << 76 | random >> 52,
            None => start | random >> 40,
        })
    }
}

fn family(group: u64) -> u64 {
    group >> 32
}

fn generation(group: u64) -> u8 {
    let [_, _, _, _, generation, ..] = group.to_be_bytes();
    generation
}

fn digest(name: BackupName) -> u64 {
    let [first, second, ..]: [u8; 32] = Sha256::digest(name.to_string()).into();
    u64::from(u16::from_be_bytes([first, second]) >> 4)
}

/// Generations wrap around, like serial numbers in RFC 1982.
fn succeeds(group: u64, other: u64) -> bool {
    family(group) == family(other)
        && (1..128).contains(&generation(group).wrapping_sub(generation(other)))
}

/// Whether `group` was restored from the group of this backup, or from a successor of it.
pub fn precedes(name: BackupName, group: GroupId) -> bool {
    succeeds(Predecessor::group(group).group, name.group)
}

pub fn is_related(one: BackupName, other: BackupName) -> bool {
    family(one.group) == family(other.group)
}

/// Whether the name has a time long after the backup was written, because a clock was wrong.
pub fn is_dated_ahead(backup: &StoredBackup) -> bool {
    backup.name.seconds > whole_seconds(backup.written).saturating_add(CLOCK_SKEW_SECONDS_MAX)
}

/// The time in the name is preferred, as it survives a copy of the file.
fn seconds(backup: &StoredBackup) -> i64 {
    if is_dated_ahead(backup) { whole_seconds(backup.written) } else { backup.name.seconds }
}

fn order(backup: &StoredBackup) -> (i64, BackupKind, i64) {
    (seconds(backup), backup.name.kind, backup.name.seconds)
}

/// The first and the last backup of a group.
#[derive(Clone, Copy)]
struct Span<'a> {
    first: &'a StoredBackup,
    last: &'a StoredBackup,
}

impl Span<'_> {
    fn group(self) -> u64 {
        self.first.name.group
    }

    /// A group that wrote backups after the start of its successor was copied, not replaced. The
    /// first backup of a schedule is dated back, so its name alone does not show that.
    fn replaces(self, other: Span<'_>) -> bool {
        let has_ended =
            seconds(other.last) <= seconds(self.first) || other.last.written <= self.first.written;
        succeeds(self.group(), other.group()) && has_ended
    }

    fn was_restored_beside(self, other: Span<'_>) -> bool {
        succeeds(self.group(), other.group()) && !self.replaces(other)
    }
}

/// The groups in the order of their first backups.
fn spans(backups: &[StoredBackup]) -> Vec<Span<'_>> {
    let mut sorted: Vec<&StoredBackup> = backups.iter().collect();
    sorted.sort_by_key(|it| order(it));

    let mut by_group = BTreeMap::new();
    for backup in sorted {
        let span =
            by_group.entry(backup.name.group).or_insert(Span { first: backup, last: backup });
        span.last = backup;
    }
    let mut spans: Vec<Span<'_>> = by_group.into_values().collect();
    spans.sort_by_key(|span| (seconds(span.first), span.first.written));
    spans
}

/// The newest backup of each group that no other one has replaced, oldest first. Only if there is
/// exactly one is there a latest backup, which [`most_advanced`] then finds. A restore first applies
/// [`without_copies`].
pub fn latest(backups: &[StoredBackup]) -> Vec<BackupName> {
    let spans = spans(backups);
    let is_replaced = |span: &&Span<'_>| spans.iter().any(|other| other.replaces(**span));
    let mut newest: Vec<&StoredBackup> =
        spans.iter().filter(|span| !is_replaced(span)).map(|span| span.last).collect();
    newest.sort_by_key(|it| order(it));
    newest.into_iter().map(|it| it.name).collect()
}

/// Leaves out the damaged backups, and those of test copies: groups that ran beside a related group, and whose newest
/// backup shows that they were neither confirmed nor reached by a cluster. `may_be_copy` reads that
/// from a backup, and is called only for groups that ran at the same time.
pub async fn without_copies<F: Future<Output = bool>>(
    backups: &[StoredBackup],
    may_be_copy: impl Fn(BackupName) -> F,
) -> Vec<StoredBackup> {
    let mut kept = backups.to_vec();
    kept.retain(|backup| !backup.is_damaged);
    let mut checked = BTreeSet::new();
    // Without one copy, the group beside it may no longer be suspect.
    while let Some(newest) = suspects(&kept).into_iter().find(|it| !checked.contains(&it.group)) {
        checked.insert(newest.group);
        if may_be_copy(newest).await {
            kept.retain(|backup| backup.name.group != newest.group);
        }
    }
    kept
}

/// The newest backups of the groups that ran beside a related one. The restored sides come first,
/// because they are the copies if neither side was confirmed.
fn suspects(backups: &[StoredBackup]) -> Vec<BackupName> {
    let spans = spans(backups);
    let mut restored = Vec::new();
    let mut originals = Vec::new();
    for span in &spans {
        for other in spans.iter().filter(|other| span.was_restored_beside(**other)) {
            restored.push(span.last.name);
            originals.push(other.last.name);
        }
    }
    [restored, originals].concat()
}

/// The backups of `group` and of its relatives, newest first.
pub fn newest_of_family(group: GroupId, backups: &[StoredBackup]) -> Vec<BackupName> {
    let own = family(Predecessor::group(group).group);
    let mut related: Vec<_> = backups.iter().filter(|it| family(it.name.group) == own).collect();
    related.sort_by_key(|it| order(it));
    related.into_iter().rev().map(|it| it.name).collect()
}

/// The groups that seem to have replaced `group`, which a backup at `now` would disprove.
pub fn apparent_successors(group: GroupId, backups: &[StoredBackup], now: i64) -> Vec<u64> {
    let spans = spans(backups);
    let Some(own) = spans.iter().find(|span| span.first.name.belongs_to(group)) else {
        return Vec::new();
    };
    let successors = spans.iter().filter(|span| span.replaces(*own) && seconds(span.first) < now);
    successors.map(|span| span.group()).collect()
}

/// The backup with the highest log index in the group of `newest`. Times only choose the candidates:
/// a scheduled backup can be written long after the time in its name, and any clock can be wrong.
/// `read_index` is called only if there are several, and returns none for one that it cannot read.
pub async fn most_advanced<F: Future<Output = Option<u64>>>(
    newest: BackupName,
    backups: &[StoredBackup],
    read_index: impl Fn(BackupName) -> F,
) -> BackupName {
    let candidates = most_advanced_candidates(newest.group, backups);
    let last_written = candidates.iter().map(|backup| backup.written).max();

    let mut ranked = Vec::new();
    for backup in &candidates {
        let index = match backup.name.kind {
            BackupKind::Manual(index) | BackupKind::Change(index) => Some(index),
            BackupKind::Scheduled if candidates.len() == 1 => None,
            BackupKind::Scheduled => read_index(backup.name).await,
        };
        // A damaged backup that may be the latest one must be reported, not skipped.
        let may_be_latest = backup.name == newest || Some(backup.written) == last_written;
        ranked.push((index.or(may_be_latest.then_some(u64::MAX)), order(backup), backup.name));
    }
    ranked.into_iter().max().map_or(newest, |(.., name)| name)
}

/// The backups of a group that may have its highest log index.
fn most_advanced_candidates(group: u64, backups: &[StoredBackup]) -> Vec<&StoredBackup> {
    let group_backups = backups.iter().filter(|backup| backup.name.group == group);
    let (scheduled, indexed): (Vec<&StoredBackup>, Vec<&StoredBackup>) =
        group_backups.partition(|backup| backup.name.kind == BackupKind::Scheduled);
    let candidates = [
        scheduled.iter().copied().max_by_key(|backup| backup.name),
        scheduled.iter().copied().max_by_key(|backup| order(backup)),
        indexed.into_iter().max_by_key(|backup| (backup.name.kind.index(), order(backup))),
    ];
    let mut candidates: Vec<&StoredBackup> = candidates.into_iter().flatten().collect();
    candidates.dedup_by_key(|backup| backup.name);
    candidates
}

/// The newest backup of a group that was restored from `name`.
pub fn continuation(name: BackupName, backups: &[StoredBackup]) -> Option<BackupName> {
    let source = digest(name);
    let is_restored = |group: u64| succeeds(group, name.group) && (group >> 12) & 0xfff == source;
    let later = backups.iter().filter(|it| is_restored(it.name.group));
    later.max_by_key(|it| order(it)).map(|it| it.name)
}

#[cfg(test)]
mod tests {
    use muster_cluster::types::Timestamp;

    use super::*;

    /// The generation is about to wrap around.
    const FIRST: GroupId = GroupId(0x1234_5678_ff00_0000 << 64);
    const HOUR: i64 = 3600;

    fn stored(group: GroupId, named: i64, written: i64) -> StoredBackup {
        let name = BackupName::new(group, named * HOUR, BackupKind::Scheduled);
        let written = Timestamp(u64::try_from(written * HOUR).unwrap() * 1_000_000);
        StoredBackup { name, bytes: 1, written, is_damaged: false }
    }

    fn restored_from(at: usize, backups: &[StoredBackup]) -> GroupId {
        Predecessor::backup(backups[at].name, backups).successor()
    }

    #[test]
    fn a_restored_group_replaces_its_predecessors() {
        assert_eq!(latest(&[]), []);
        let mut backups = vec![stored(FIRST, 2, 2), stored(FIRST, 10, 10)];
        assert_eq!(latest(&backups), [backups[1].name]);
        // Its first backup is dated back to the last scheduled time.
        backups.push(stored(restored_from(1, &backups), 2, 11));
        assert_eq!(latest(&backups), [backups[2].name]);
        backups.push(stored(restored_from(0, &backups), 2, 12));
        assert_eq!(latest(&backups), [backups[3].name]);
    }

    #[test]
    fn unrelated_groups_and_copies_have_no_common_latest_backup() {
        let unrelated = [stored(FIRST, 1, 1), stored(GroupId(7 << 100), 2, 2)];
        assert_eq!(latest(&unrelated), [unrelated[0].name, unrelated[1].name]);
        let copy = || Predecessor::group(FIRST).successor();
        let continued = [stored(FIRST, 1, 1), stored(copy(), 2, 2), stored(FIRST, 3, 3)];
        assert_eq!(latest(&continued), [continued[1].name, continued[2].name]);
        let twice = [stored(FIRST, 1, 1), stored(copy(), 2, 2), stored(copy(), 3, 3)];
        assert_eq!(latest(&twice), [twice[1].name, twice[2].name]);
    }

    /// The latest backups if the groups in `unconfirmed` were never confirmed or reached.
    async fn latest_without(unconfirmed: &[GroupId], backups: &[StoredBackup]) -> Vec<BackupName> {
        let may_be_copy = |name: BackupName| {
            std::future::ready(unconfirmed.iter().any(|it| name.belongs_to(*it)))
        };
        latest(&without_copies(backups, may_be_copy).await)
    }

    #[tokio::test]
    async fn an_unconfirmed_copy_counts_only_until_its_original_writes_again() {
        let mut backups = vec![stored(FIRST, 1, 1)];
        let copy = restored_from(0, &backups);
        backups.push(stored(copy, 1, 2));
        assert_eq!(latest_without(&[copy], &backups).await, [backups[1].name]);
        assert_eq!(apparent_successors(FIRST, &backups, 2 * HOUR), [backups[1].name.group]);

        backups.extend([stored(FIRST, 3, 3), stored(copy, 4, 4)]);
        assert_eq!(apparent_successors(FIRST, &backups, 5 * HOUR), [0; 0]);
        assert_eq!(latest_without(&[copy], &backups).await, [backups[2].name]);
        assert_eq!(latest_without(&[], &backups).await, [backups[2].name, backups[3].name]);

        // Production is lost and restored, while the copy goes on writing.
        let real = restored_from(2, &backups);
        backups.extend([stored(real, 5, 5), stored(copy, 6, 6)]);
        assert_eq!(latest_without(&[copy, real], &backups).await, [backups[4].name]);
    }

    #[tokio::test]
    async fn an_abandoned_restore_yields_to_the_one_that_clusters_reach() {
        let mut backups = vec![stored(FIRST, 1, 1)];
        let abandoned = restored_from(0, &backups);
        backups.push(stored(abandoned, 2, 2));
        let real = restored_from(1, &backups);
        backups.extend([stored(real, 3, 3), stored(abandoned, 4, 4)]);
        assert_eq!(latest_without(&[abandoned], &backups).await, [backups[2].name]);
    }

    #[test]
    fn a_backup_from_a_wrong_clock_counts_from_the_time_of_writing() {
        let backups = [stored(FIRST, 1, 1), stored(FIRST, 1000, 2), stored(FIRST, 3, 3)];
        assert_eq!(latest(&backups[..2]), [backups[1].name]);
        assert_eq!(latest(&backups), [backups[2].name]);
        assert_eq!(backups.each_ref().map(is_dated_ahead), [false, true, false]);
        // Copied in another order.
        let copies = [stored(FIRST, 1, 9), stored(FIRST, 2, 8)];
        assert_eq!(latest(&copies), [copies[1].name]);
    }

    #[tokio::test]
    async fn the_index_decides_within_a_group_whatever_the_clocks_say() {
        // When the scheduled backup was written, its index, and the latest backup.
        for (written, index, expected) in
            [(1, Some(9), 0), (9, Some(5), 1), (9, None, 0), (1, None, 1)]
        {
            let mut backups = [stored(FIRST, 1, written), stored(FIRST, 2, 2), stored(FIRST, 3, 3)];
            (backups[1].name.kind, backups[2].name.kind) =
                (BackupKind::Manual(7), BackupKind::Manual(6));
            let found = most_advanced(latest(&backups)[0], &backups, |_| std::future::ready(index));
            assert_eq!(found.await, backups[expected].name);
        }
    }

    #[test]
    fn migrated_groups_are_unrelated() {
        let [one, other] =
            [1, 2].map(|at| stored(Predecessor::group(GroupId(0)).successor(), at, at));
        assert!(!is_related(one.name, other.name));
    }

    #[test]
    fn only_the_restored_backup_has_a_continuation() {
        let mut backups = vec![stored(FIRST, 1, 1), stored(FIRST, 2, 2)];
        assert_eq!(continuation(backups[1].name, &backups), None);
        let second = restored_from(1, &backups);
        backups.extend([stored(second, 3, 3), stored(second, 4, 4)]);
        let found = [0, 1, 2].map(|at| continuation(backups[at].name, &backups));
        assert_eq!(found, [None, Some(backups[3].name), None]);
    }
}
