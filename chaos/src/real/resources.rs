//! The memory and the open files of the replicas, which must not keep growing.

use std::fs;
use std::time::Duration;

use super::replicas::Replicas;

#[derive(Clone, Copy, Debug)]
pub(super) struct ResourceUse {
    pub(super) resident_mib: u64,
    pub(super) open_files: usize,
    /// Faults restart the replicas, so a leak had only this long to show.
    pub(super) uptime: Duration,
}

/// For each replica of the group; `None` if it does not run.
pub(super) fn measure(replicas: &Replicas) -> Vec<Option<ResourceUse>> {
    let of_replica = |at| {
        let (pid, uptime) = replicas.process_and_uptime(at)?;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        let resident_kib: u64 = resident.split_whitespace().next()?.parse().ok()?;
        let open_files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count();
        Some(ResourceUse { resident_mib: resident_kib / 1024, open_files, uptime })
    };
    (0..replicas.len()).map(of_replica).collect()
}
