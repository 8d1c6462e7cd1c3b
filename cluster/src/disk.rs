//! Free space and health of the disk that holds the data folder.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use crate::stall::TRANSFER_TIMEOUT;

const MIB: u64 = 1024 * 1024;

/// What the log can grow by until it is compacted, with a reserve for the compaction itself.
const LOG_BYTES: u64 = 192 * MIB;
/// The warning comes at this part of the disk, or at [`WARNING_BYTES`] if that is more.
const WARNING_PERCENT: u64 = 10;
const WARNING_BYTES: u64 = 1024 * MIB;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpaceState {
    Sufficient,
    /// There is still time to free some space: nothing is rejected.
    Warning,
    /// The space for the log and the next snapshot is at risk. A leader rejects commands that let
    /// the state grow; heartbeats, deletes and compaction continue.
    Low,
}

/// The health of a replica's disk, as reported to the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskHealth {
    #[default]
    Healthy,
    /// Free space is [`DiskSpaceState::Low`].
    Low,
    /// There is no space for any command.
    Full,
    /// A write has taken longer than [`crate::stall::TRANSFER_TIMEOUT`].
    Stalled,
    /// A value of a newer release.
    Unknown,
}

impl DiskHealth {
    /// `stalled` is the duration of the oldest pending write. Low space takes precedence, because
    /// the state must not grow then.
    pub fn new(stalled: Duration, low: bool, full: bool) -> Self {
        if full {
            Self::Full
        } else if low {
            Self::Low
        } else if stalled > TRANSFER_TIMEOUT {
            Self::Stalled
        } else {
            Self::Healthy
        }
    }

    /// Whether commands that let the state grow are rejected.
    pub fn is_low(self) -> bool {
        matches!(self, Self::Low | Self::Full)
    }

    /// The value in peer messages and records; never 0.
    pub fn to_number(self) -> u32 {
        match self {
            Self::Healthy => 1,
            Self::Low => 2,
            Self::Full => 3,
            Self::Stalled => 4,
            Self::Unknown => 5,
        }
    }

    pub fn from_number(number: u32) -> Self {
        match number {
            1 => Self::Healthy,
            2 => Self::Low,
            3 => Self::Full,
            4 => Self::Stalled,
            _ => Self::Unknown,
        }
    }
}

impl fmt::Display for DiskHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Healthy => "is healthy",
            Self::Low => "is low on free space: free some space",
            Self::Full => "is full: free some space",
            Self::Stalled => "does not complete writes",
            Self::Unknown => "has a problem that this release does not know",
        })
    }
}

/// Disk space in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free space for this process.
    pub available: u64,
    pub total: u64,
}

/// With less free space no command is accepted: a failed log write stops the replica, and
/// compaction needs space as well.
const MIN_FREE_BYTES: u64 = 64 * MIB;

impl DiskSpace {
    /// Free space without the margin: a state ends only if this is above its threshold.
    fn available_without_margin(self) -> u64 {
        self.available - self.available / 11
    }
}

/// Monitors the disk of one folder. A state is left only when free space exceeds the threshold by
/// 10 %, to avoid repeated changes near the threshold.
#[derive(Clone, Debug)]
pub struct DiskSpaceMonitor {
    folder: PathBuf,
    snapshot_bytes: u64,
    state: DiskSpaceState,
    is_full: bool,
}

impl DiskSpaceMonitor {
    pub fn new(folder: &Path) -> DiskSpaceMonitor {
        let state = DiskSpaceState::Sufficient;
        DiskSpaceMonitor { folder: folder.to_owned(), snapshot_bytes: 0, state, is_full: false }
    }

    /// Sets the size of the newest snapshot.
    pub fn set_snapshot_bytes(&mut self, bytes: u64) {
        self.snapshot_bytes = bytes;
    }

    /// Reads the free space. This is a system call: an interval of some seconds suffices.
    pub fn check(&mut self) -> io::Result<(DiskSpaceState, DiskSpace)> {
        let stats = fs4::statvfs(&self.folder)?;
        let space = DiskSpace { available: stats.available_space(), total: stats.total_space() };
        Ok((self.update(space), space))
    }

    pub fn state(&self) -> DiskSpaceState {
        self.state
    }

    pub fn is_full(&self) -> bool {
        self.is_full
    }

    pub fn update(&mut self, space: DiskSpace) -> DiskSpaceState {
        let entered = self.state_for(space.available, space.total);
        let margin = space.available_without_margin();
        self.is_full = (if self.is_full { margin } else { space.available }) < MIN_FREE_BYTES;
        let with_margin = self.state_for(margin, space.total).min(self.state);
        self.state = entered.max(with_margin);
        self.state
    }

    fn state_for(&self, available: u64, total: u64) -> DiskSpaceState {
        // The fixed sizes must not make a small, empty disk look full.
        let fixed = |bytes: u64| bytes.min(total / 4);
        // The log grows by half a snapshot before the next one is written, which may be larger.
        let needed = fixed(LOG_BYTES) + 2 * self.snapshot_bytes;
        let comfortable = (total / 100 * WARNING_PERCENT).max(fixed(WARNING_BYTES)).max(2 * needed);

        if available < needed {
            DiskSpaceState::Low
        } else if available < comfortable {
            DiskSpaceState::Warning
        } else {
            DiskSpaceState::Sufficient
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * MIB;

    fn watch() -> DiskSpaceMonitor {
        DiskSpaceMonitor::new(Path::new("."))
    }

    fn state(available: u64, total: u64) -> DiskSpaceState {
        watch().update(DiskSpace { available, total })
    }

    #[test]
    fn the_warning_is_early_and_the_refusal_late() {
        assert_eq!(state(11 * GIB, 100 * GIB), DiskSpaceState::Sufficient);
        assert_eq!(state(9 * GIB, 100 * GIB), DiskSpaceState::Warning);
        assert_eq!(state(200 * MIB, 100 * GIB), DiskSpaceState::Warning);
        assert_eq!(state(190 * MIB, 100 * GIB), DiskSpaceState::Low);
        assert_eq!(state(1000 * MIB, 8 * GIB), DiskSpaceState::Warning);
    }

    #[test]
    fn a_large_snapshot_needs_more_space() {
        let mut watch = watch();
        watch.set_snapshot_bytes(GIB);
        let mut judge = |available| watch.update(DiskSpace { available, total: 10 * GIB });
        assert_eq!(judge(5 * GIB), DiskSpaceState::Sufficient);
        assert_eq!(judge(4 * GIB), DiskSpaceState::Warning);
        assert_eq!(judge(2 * GIB), DiskSpaceState::Low);
    }

    #[test]
    fn an_empty_small_disk_is_not_low() {
        assert_eq!(state(400 * MIB, 400 * MIB), DiskSpaceState::Sufficient);
        assert_eq!(state(90 * MIB, 400 * MIB), DiskSpaceState::Low);
        assert_eq!(state(0, 0), DiskSpaceState::Sufficient);
    }

    #[test]
    fn a_state_is_left_only_above_the_threshold_plus_margin() {
        let mut watch = watch();
        let total = 8 * GIB;
        let mut judge =
            |available: u64| watch.update(DiskSpace { available: available * MIB, total });
        assert_eq!(judge(2000), DiskSpaceState::Sufficient);
        assert_eq!(judge(191), DiskSpaceState::Low);
        assert_eq!(judge(200), DiskSpaceState::Low, "within the margin");
        assert_eq!(judge(220), DiskSpaceState::Warning);
        assert_eq!(judge(1030), DiskSpaceState::Warning, "within the margin");
        assert_eq!(judge(1200), DiskSpaceState::Sufficient);
        assert_eq!(judge(200), DiskSpaceState::Warning, "no margin in this direction");
        assert_eq!(judge(8000), DiskSpaceState::Sufficient);
    }

    #[test]
    fn a_disk_stays_full_within_the_margin() {
        let mut watch = watch();
        for (available, is_full) in [(65, false), (63, true), (69, true), (71, false), (65, false)]
        {
            watch.update(DiskSpace { available: available * MIB, total: 8 * GIB });
            assert_eq!(watch.is_full(), is_full, "{available} MiB");
        }
    }

    #[test]
    fn existing_folders_can_be_checked_and_missing_ones_fail() {
        let folder = tempfile::tempdir().unwrap();
        let mut watch = DiskSpaceMonitor::new(folder.path());
        let (state, space) = watch.check().unwrap();
        assert_eq!(watch.state(), state);
        assert!(space.available <= space.total);
        let missing = folder.path().join("missing");
        DiskSpaceMonitor::new(&missing).check().unwrap_err();
    }
}
