//! When the heartbeats of each cluster arrived.
//!
//! Most heartbeats change nothing else. Readers share the state, so a change copies the node that
//! it touches. These times therefore have a table of their own, whose nodes are plain numbers, and
//! such a heartbeat copies neither its cluster nor a part of the map of clusters.

use std::num::NonZeroU32;
use std::time::Duration;

use imbl::Vector;
use muster_system::saturating_cast;

use super::Cluster;
use crate::time::LogTime;

/// Number of stored gaps between heartbeats.
pub(crate) const GAPS: usize = 8;

/// The last heartbeats of one cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Arrivals {
    /// `NEVER` before the first heartbeat.
    pub(crate) last: LogTime,
    /// Times between the last heartbeats, newest first; zero = none.
    gaps: [ShortGap; GAPS],
}

impl Arrivals {
    /// A heartbeat whose predecessors are not known.
    pub(crate) fn only(last: LogTime) -> Arrivals {
        Arrivals { last, ..Arrivals::default() }
    }

    pub(crate) fn load(last: LogTime, gaps_ms: &[u32]) -> Arrivals {
        let mut arrivals = Arrivals::only(last);
        for (gap, stored) in arrivals.gaps.iter_mut().zip(gaps_ms) {
            *gap = ShortGap::new(*stored);
        }
        arrivals
    }

    /// The arrivals after another heartbeat at `now`.
    pub(crate) fn followed_by(mut self, now: LogTime) -> Arrivals {
        self.gaps.rotate_right(1);
        self.gaps[0] = ShortGap::new(gap_ms(now - self.last));
        self.last = now;
        self
    }

    /// Milliseconds between the last heartbeats, newest first.
    pub(crate) fn gaps_ms(self) -> impl Iterator<Item = u32> {
        self.gaps.into_iter().map(ShortGap::milliseconds).take_while(|gap| *gap > 0)
    }

    /// Milliseconds between the last heartbeats, shortest first; zero = none.
    pub(crate) fn sorted_gaps_ms(self) -> [u32; GAPS] {
        let mut sorted = self.gaps.map(ShortGap::milliseconds);
        sorted.sort_unstable();
        sorted
    }
}

/// Never zero, which stands for no gap.
pub(crate) fn gap_ms(gap: Duration) -> u32 {
    saturating_cast::<u32>(gap.as_millis()).max(1)
}

/// A duration in only two bytes, because there can be a million clusters. The low 11 bits are the
/// leading bits of the milliseconds, and the high bits are their shift. The error is below 0.1 %.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ShortGap(u16);

impl ShortGap {
    fn new(milliseconds: u32) -> ShortGap {
        let shift = milliseconds.bit_width().saturating_sub(11);
        ShortGap(saturating_cast::<u16>((milliseconds >> shift) | (shift << 11)))
    }

    fn milliseconds(self) -> u32 {
        u32::from(self.0 & 0x7ff) << (self.0 >> 11)
    }
}

/// The position of a cluster in the [`ArrivalTable`], counted from 1. It differs between replicas,
/// so it is not stored, and no rule may depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ArrivalRow(NonZeroU32);

impl ArrivalRow {
    /// The row of a deleted cluster, which has sent heartbeats. No table is that long.
    pub(crate) const DELETED: ArrivalRow = ArrivalRow(NonZeroU32::MAX);

    fn at(index: usize) -> ArrivalRow {
        ArrivalRow(NonZeroU32::MIN.saturating_add(saturating_cast::<u32>(index)))
    }

    fn index(self) -> usize {
        saturating_cast::<usize>(self.0.get() - 1)
    }
}

/// Has a row for each registered cluster that has sent a heartbeat.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArrivalTable {
    rows: Vector<Arrivals>,
    /// The rows of deleted clusters, which new ones get first.
    unused: Vector<ArrivalRow>,
}

impl ArrivalTable {
    pub(crate) fn of(&self, cluster: &Cluster) -> Arrivals {
        let stored = cluster.arrival_row.and_then(|row| self.rows.get(row.index()));
        stored.copied().unwrap_or_default()
    }

    /// The last heartbeat that shows that the cluster is available.
    pub(crate) fn last_seen(&self, cluster: &Cluster) -> LogTime {
        match cluster.health.available_until() {
            LogTime::NEVER => self.of(cluster).last,
            time => time,
        }
    }

    /// Stores the arrivals of a cluster, which gets its row with its first heartbeat.
    pub(crate) fn store(&mut self, cluster: &mut Cluster, arrivals: Arrivals) {
        if arrivals.last == LogTime::NEVER {
            return;
        }
        let row = *cluster.arrival_row.get_or_insert_with(|| self.take_unused_row());
        self.replace(row, arrivals);
    }

    pub(crate) fn replace(&mut self, row: ArrivalRow, arrivals: Arrivals) {
        if let Some(stored) = self.rows.get_mut(row.index()) {
            *stored = arrivals;
        }
    }

    fn take_unused_row(&mut self) -> ArrivalRow {
        if let Some(row) = self.unused.pop_back() {
            return row;
        }
        self.rows.push_back(Arrivals::default());
        ArrivalRow::at(self.rows.len() - 1)
    }

    /// Frees the row of a deleted cluster.
    pub(crate) fn remove(&mut self, cluster: &Cluster) {
        self.unused.extend(cluster.arrival_row);
    }

    /// Whether each row is either unused or belongs to exactly one of these clusters.
    pub(crate) fn is_consistent<'a>(&self, clusters: impl Iterator<Item = &'a Cluster>) -> bool {
        let used = clusters.filter_map(|cluster| cluster.arrival_row);
        let rows = used.chain(self.unused.iter().copied());
        let mut indexes: Vec<usize> = rows.map(ArrivalRow::index).collect();
        indexes.sort_unstable();
        indexes.into_iter().eq(0..self.rows.len())
    }
}

#[cfg(test)]
mod tests {
    use muster_log::AddCluster;

    use super::*;

    #[test]
    fn short_gaps_are_almost_exact() {
        for milliseconds in [1, 2047, 2048, 3_600_123, u32::MAX] {
            let short = ShortGap::new(milliseconds);
            assert!(milliseconds - short.milliseconds() <= milliseconds / 1000);
            assert_eq!(ShortGap::new(short.milliseconds()), short, "the same after a snapshot");
        }
    }

    #[test]
    fn a_new_cluster_gets_the_row_of_a_deleted_one_but_not_its_times() {
        let at = LogTime::from_seconds;
        let [mut deleted, mut kept, mut new] =
            [(); 3].map(|()| Cluster::new(&AddCluster::default(), [0; 32], at(1)));
        let mut table = ArrivalTable::default();
        table.store(&mut deleted, Arrivals::only(at(2)).followed_by(at(3)));
        table.store(&mut kept, Arrivals::only(at(4)));
        let copy = table.clone();

        table.remove(&deleted);
        assert_eq!(table.of(&new), Arrivals::default());
        table.store(&mut new, Arrivals::only(at(5)));

        assert_eq!(new.arrival_row, deleted.arrival_row);
        assert_eq!(table.of(&new), Arrivals::only(at(5)));
        assert_eq!(table.of(&kept).last, at(4));
        assert_eq!(copy.of(&deleted).last, at(3));
        assert!(table.is_consistent([&kept, &new].into_iter()));
        assert!(!table.is_consistent([&kept, &new, &deleted].into_iter()));
    }

    /// With the count of its pointer, a cluster fills a block of 128 bytes. The next size is 160.
    #[test]
    fn a_cluster_and_its_arrivals_are_small() {
        assert!(size_of::<Cluster>() <= 120);
        assert!(size_of::<Arrivals>() <= 24);
    }
}
