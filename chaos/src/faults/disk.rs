//! Disk faults: errors, corruption, missing files, full and hanging disks.

use muster_cluster::core::RaftRole;
use muster_cluster::disk::DiskSpace;

use crate::faults::injection::FaultEnd;
use crate::random::SeededRng;
use crate::simulation::disk::{Disk, DiskFault};
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::network::NodeIndex;
use crate::simulation::replica::EMPTY_DISK;
use crate::simulation::simulator::{Event, ProcessEvent, Simulation};

/// Of 1000 starts in a simulation with corruption, how many lack a file.
const MISSING_PERMILLE: u64 = 30;

/// Free space of a full disk, bytes: rejects everything, growing commands (twice), or nothing.
const FREE_BYTES: [u64; 4] = [0, 40 << 20, 150 << 20, 8 << 30];

impl Simulation {
    /// Lets the next write or sync fail.
    pub(super) fn inject_disk_error(&mut self, node: NodeIndex) {
        let rng = &mut self.rng.disk_faults;
        let fault_rng = SeededRng::stream(rng.below(u64::MAX), "disk in trouble");
        let Some(replica) = self.replicas.get(node) else { return };
        match rng.below(3) {
            0 => replica.disk.inject(DiskFault::SyncError, fault_rng),
            1 => replica.disk.inject(DiskFault::WriteError, fault_rng),
            _ => replica.folder.fail_next_sync(),
        }
    }

    /// Corrupts acknowledged data. Only fewer than half of the replicas are corrupted, because data
    /// that no quorum has is lost.
    pub(crate) fn corrupt_disk(&mut self, node: NodeIndex) {
        let Some(replica) = self.replicas.get(node) else { return };
        if !self.may_corrupt(node) {
            return;
        }

        let rng = &mut self.rng.disk_faults;
        let fault_rng = SeededRng::stream(rng.below(u64::MAX), "rot");
        let rotten = match rng.below(8) {
            0 => {
                replica.disk.inject(DiskFault::MisdirectedWrite, fault_rng);
                true
            }
            1 | 2 => replica.folder.corrupt_file(rng),
            _ => (0..rng.between(1, 3)).fold(false, |any, _| replica.disk.corrupt(rng) || any),
        };
        if let Some(replica) = self.replicas.get_mut(node) {
            replica.may_be_corrupt = rotten;
        }
    }

    fn may_corrupt(&self, node: NodeIndex) -> bool {
        let rotten = self.replicas.iter().filter(|replica| replica.may_be_corrupt).count();
        let sound = self.replicas.get(node).is_some_and(|replica| !replica.may_be_corrupt);
        sound && (rotten + 1) * 2 <= self.replicas.len()
    }

    /// Sometimes deletes a file before a start: the log, its watermark file or a snapshot. A
    /// replica without a watermark must start without data loss.
    pub(crate) fn maybe_delete_file(&mut self, node: NodeIndex) {
        let strikes =
            self.plan.faults.corruption.is_some() && !self.faults_ended && self.may_corrupt(node);
        let rng = &mut self.rng.files;
        if !strikes || !rng.permille(MISSING_PERMILLE) {
            return;
        }

        let Some(replica) = self.replicas.get_mut(node) else { return };
        let what = match rng.below(3) {
            0 => {
                replica.watermark.delete();
                "fence"
            }
            // Without a valid watermark a lost log looks like a new replica.
            1 if Disk::default().open_log(&replica.watermark.copy()).is_err() => {
                replica.disk.delete();
                replica.may_be_corrupt = true;
                "log"
            }
            _ => {
                replica.may_be_corrupt = replica.folder.delete_file(rng);
                "snapshot, if any,"
            }
        };
        self.print_trace(|| format!("the {what} of {node} is missing"));
    }

    pub(super) fn fill_disk_temporarily(&mut self, node: NodeIndex, lasting: Micros) {
        let available = self.rng.disk_faults.pick(&FREE_BYTES).unwrap_or(0);
        self.set_free_space(node, available);
        self.events.schedule_after(lasting, Event::EndFault(FaultEnd::DiskFull(node)));
    }

    /// Sets the free space of a disk, bytes.
    pub(crate) fn set_free_space(&mut self, node: NodeIndex, available: u64) {
        let Some(replica) = self.replicas.get_mut(node) else { return };
        replica.free_space = DiskSpace { available, ..EMPTY_DISK };
        replica.disk.set_full(available == 0);
        replica.folder.set_full(available == 0);
        let after = self.rng.disk_faults.between(0, SECONDS);
        self.schedule_process_event(node, after, ProcessEvent::CheckDiskSpace);
    }

    /// Lets writes hang for longer than the limits of production, in 70 % of the cases at the
    /// leader.
    pub(crate) fn hang_disk(&mut self, node: NodeIndex) {
        let leads = |node: &NodeIndex| {
            let process = self.replicas.get(*node).and_then(|replica| replica.process.as_ref());
            process.is_some_and(|process| process.leadership.role == RaftRole::Leader)
        };
        let leader = self.nodes().find(leads);
        let rng = &mut self.rng.disk_faults;
        let node = match leader {
            Some(leader) if rng.permille(700) => leader,
            _ => node,
        };
        let lasting = rng.pick(&[2, 8, 40]).unwrap_or(8) * SECONDS;
        let until = self.now() + lasting + self.rng.disk_faults.between(0, SECONDS);
        if let Some(replica) = self.replicas.get_mut(node) {
            replica.stalled_until = until;
        }
    }

    pub(crate) fn request_snapshot(&mut self, node: NodeIndex) {
        let after = self.rng.disk_faults.between(0, MILLIS);
        self.schedule_process_event(node, after, ProcessEvent::RequestSnapshot);
    }
}
