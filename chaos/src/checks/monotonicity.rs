//! MON-1: the term, commit index and incarnation of a replica never decrease, nor the commit and
//! applied index of a process. MON-2: log time never decreases. CLK-1: a single wrong clock does
//! not change log time. MON-3: no start finds a shorter log than a process has reported as stored.

use muster_cluster::copies::LogExtent;

use super::{Violation, require};
use crate::checks::log_model::LogModel;
use crate::simulation::network::NodeIndex;

/// Microseconds. Simulated clocks differ by hours.
const DAY: u64 = 86_400_000_000;

/// The highest values of one replica.
#[derive(Debug, Default)]
pub(crate) struct HighestValues {
    term: u64,
    incarnation: u64,
    /// On the disk, and in the current process.
    durable_commit: u64,
    commit: u64,
    /// What peers may have been told.
    stored: u64,
    applied: u64,
    time: u64,
}

impl HighestValues {
    pub(crate) fn check_start(
        &mut self,
        node: NodeIndex,
        incarnation: u64,
    ) -> Result<(), Violation> {
        let before = self.incarnation;
        require(incarnation > before, "MON-1", || {
            format!("replica {node} starts with incarnation {incarnation} after {before}")
        })?;
        self.incarnation = incarnation;
        self.commit = self.durable_commit;
        self.applied = 0;
        self.time = 0;
        Ok(())
    }

    pub(crate) fn check_sync(&mut self, node: NodeIndex, disk: &LogModel) -> Result<(), Violation> {
        let before = self.term;
        let now = disk.hard_state.term;
        require(now >= before, "MON-1", || {
            format!("the term on the disk of replica {node} decreases from {before} to {now}")
        })?;
        self.term = now;

        let before = self.durable_commit;
        let now = disk.hard_state.commit;
        require(now >= before, "MON-1", || {
            format!(
                "the commit index on the disk of replica {node} decreases from {before} to {now}"
            )
        })?;
        self.durable_commit = now;
        Ok(())
    }

    /// Peers would take a log that ends too early for an old disk, and keep the replica out.
    pub(crate) fn check_log_extent(
        &mut self,
        node: NodeIndex,
        log: LogExtent,
    ) -> Result<(), Violation> {
        let stored = self.stored;
        require(log.end >= stored, "MON-3", || {
            format!("the log of replica {node} ends at {}, but has stored {stored}", log.end)
        })?;
        self.stored = stored.max(log.stored);
        Ok(())
    }

    pub(crate) fn check_commit(&mut self, node: NodeIndex, index: u64) -> Result<(), Violation> {
        let before = self.commit;
        require(index >= before, "MON-1", || {
            format!("the commit index of replica {node} decreases from {before} to {index}")
        })?;
        self.commit = index;
        Ok(())
    }

    /// The process applied the entry at `index`, or a snapshot up to it.
    pub(crate) fn check_apply(
        &mut self,
        node: NodeIndex,
        index: u64,
        time: u64,
    ) -> Result<(), Violation> {
        require(index > self.applied, "MON-1", || {
            format!("replica {node} applies entry {index} after {}", self.applied)
        })?;
        require(time >= self.time, "MON-2", || {
            format!("log time decreases from {} to {time} at entry {index}", self.time)
        })?;
        self.applied = index;
        self.time = time;
        Ok(())
    }

    pub(crate) fn has_log_time(&self) -> bool {
        self.time > DAY
    }

    /// CLK-1: log time is at most a day ahead of the true time `now`.
    pub(crate) fn check_log_time(&self, now: u64) -> Result<(), Violation> {
        require(self.time <= now.saturating_add(DAY), "CLK-1", || {
            format!("log time is {} s ahead of the true time", (self.time - now) / 1_000_000)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decreasing_commit_indexes_are_detected() {
        let mut progress = HighestValues::default();
        let mut disk = LogModel::default();
        disk.hard_state.commit = 4;
        progress.check_sync(0, &disk).unwrap();
        progress.check_start(0, 1).unwrap();
        assert_eq!(progress.check_commit(0, 3).unwrap_err().id, "MON-1");
        progress.check_commit(0, 6).unwrap();
        assert_eq!(progress.check_commit(0, 5).unwrap_err().id, "MON-1");
        disk.hard_state.commit = 3;
        assert_eq!(progress.check_sync(0, &disk).unwrap_err().id, "MON-1");
    }
}
