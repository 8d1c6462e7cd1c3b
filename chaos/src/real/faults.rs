use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::time::sleep;

use super::capabilities::Capability;
use super::environment::{PORTS, path_text};
use super::replicas::{Replicas, set_clock};
use super::restore::check_restore;
use super::subprocess::{run_ignoring_errors, run_program};
use super::{membership, volumes};
use crate::random::SeededRng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum FaultKind {
    KillLeader,
    KillFollower,
    KillAll,
    StopLeader,
    StopFollower,
    FreezeLeader,
    StarveLeader,
    IsolateLeader,
    IsolateFollower,
    MuteLeader,
    DeafLeader,
    DeafFollower,
    Loss,
    Delay,
    DiskFullLeader,
    DiskFullFollower,
    ReadOnlyLeader,
    SlowDiskLeader,
    ClockStep,
    HandOver,
    RollingRestart,
    SnapshotWhileDown,
    RestoreUnderFaults,
    GrowAndShrink,
    Replace,
    WipeReplica,
    CopyBesideOriginal,
}

/// Time limit for an election, a restart or a membership change.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(40);

impl FaultKind {
    pub(super) const ALL: [FaultKind; 27] = [
        FaultKind::KillLeader,
        FaultKind::KillFollower,
        FaultKind::KillAll,
        FaultKind::StopLeader,
        FaultKind::StopFollower,
        FaultKind::FreezeLeader,
        FaultKind::StarveLeader,
        FaultKind::IsolateLeader,
        FaultKind::IsolateFollower,
        FaultKind::MuteLeader,
        FaultKind::DeafLeader,
        FaultKind::DeafFollower,
        FaultKind::Loss,
        FaultKind::Delay,
        FaultKind::DiskFullLeader,
        FaultKind::DiskFullFollower,
        FaultKind::ReadOnlyLeader,
        FaultKind::SlowDiskLeader,
        FaultKind::ClockStep,
        FaultKind::HandOver,
        FaultKind::RollingRestart,
        FaultKind::SnapshotWhileDown,
        FaultKind::RestoreUnderFaults,
        FaultKind::GrowAndShrink,
        FaultKind::Replace,
        FaultKind::WipeReplica,
        FaultKind::CopyBesideOriginal,
    ];

    pub(super) fn description(self) -> &'static str {
        match self {
            FaultKind::KillLeader => "leader: SIGKILL",
            FaultKind::KillFollower => "follower: SIGKILL",
            FaultKind::KillAll => "all replicas: SIGKILL",
            FaultKind::StopLeader => "leader: SIGSTOP for 1 to 4 s",
            FaultKind::StopFollower => "follower: SIGSTOP for 1 to 4 s",
            FaultKind::FreezeLeader => "leader: suspended by its control group",
            FaultKind::StarveLeader => "leader: 10 % of a CPU",
            FaultKind::IsolateLeader => "leader: isolated from all peers",
            FaultKind::IsolateFollower => "follower: isolated from all peers",
            FaultKind::MuteLeader => "leader: outgoing peer traffic dropped",
            FaultKind::DeafLeader => "leader: incoming peer traffic dropped",
            FaultKind::DeafFollower => "follower: incoming peer traffic dropped",
            FaultKind::Loss => "all peers: 10 to 30 % packet loss",
            FaultKind::Delay => "all peers: packets delayed and reordered",
            FaultKind::DiskFullLeader => "leader: disk full",
            FaultKind::DiskFullFollower => "follower: disk full",
            FaultKind::ReadOnlyLeader => "leader: disk read-only",
            FaultKind::SlowDiskLeader => "leader: 20 disk writes a second",
            FaultKind::ClockStep => "wall clocks changed by up to an hour",
            FaultKind::HandOver => "leadership transfer",
            FaultKind::RollingRestart => "rolling restart by SIGTERM",
            FaultKind::SnapshotWhileDown => "snapshots saved with one replica down",
            FaultKind::RestoreUnderFaults => "snapshot restored with one replica down",
            FaultKind::GrowAndShrink => "two replicas added and removed, with another fault",
            FaultKind::Replace => "voter replaced twice, with another fault",
            FaultKind::WipeReplica => "replica with a wiped disk replaced, with packet loss",
            FaultKind::CopyBesideOriginal => "copies of two replicas started, one original killed",
        }
    }

    pub(super) fn required_capability(self) -> Capability {
        match self {
            FaultKind::IsolateLeader
            | FaultKind::IsolateFollower
            | FaultKind::MuteLeader
            | FaultKind::DeafLeader
            | FaultKind::DeafFollower
            | FaultKind::Loss => Capability::PacketFilters,
            FaultKind::Delay => Capability::PacketQueues,
            FaultKind::DiskFullLeader | FaultKind::DiskFullFollower | FaultKind::ReadOnlyLeader => {
                Capability::Disks
            }
            FaultKind::SlowDiskLeader => Capability::DiskLimit,
            FaultKind::StarveLeader => Capability::CpuLimit,
            FaultKind::FreezeLeader => Capability::Freezer,
            FaultKind::ClockStep => Capability::Clock,
            FaultKind::RestoreUnderFaults => Capability::Restore,
            FaultKind::GrowAndShrink | FaultKind::Replace | FaultKind::WipeReplica => {
                Capability::MembershipChange
            }
            FaultKind::KillLeader
            | FaultKind::KillFollower
            | FaultKind::KillAll
            | FaultKind::StopLeader
            | FaultKind::StopFollower
            | FaultKind::HandOver
            | FaultKind::RollingRestart
            | FaultKind::SnapshotWhileDown
            | FaultKind::CopyBesideOriginal => Capability::Signals,
        }
    }

    fn targets_leader(self) -> bool {
        matches!(
            self,
            FaultKind::KillLeader
                | FaultKind::StopLeader
                | FaultKind::FreezeLeader
                | FaultKind::StarveLeader
                | FaultKind::IsolateLeader
                | FaultKind::MuteLeader
                | FaultKind::DeafLeader
                | FaultKind::DiskFullLeader
                | FaultKind::ReadOnlyLeader
                | FaultKind::SlowDiskLeader
                | FaultKind::HandOver
                | FaultKind::CopyBesideOriginal
        )
    }

    /// Whether replicas may exit because of this fault.
    pub(super) fn may_stop_replicas(self) -> bool {
        matches!(
            self,
            FaultKind::DiskFullLeader | FaultKind::DiskFullFollower | FaultKind::ReadOnlyLeader
        )
    }
}

pub(super) struct ActiveFault {
    kind: FaultKind,
    pub(super) target: usize,
    delay_processes: Vec<Child>,
}

pub(super) async fn select_target(
    kind: FaultKind,
    rng: &mut SeededRng,
    replicas: &mut Replicas,
) -> Result<ActiveFault, String> {
    let leader = replicas.await_leader(RECOVERY_TIMEOUT).await?;
    let others: Vec<usize> = (0..replicas.len()).filter(|at| *at != leader).collect();
    let victim = if kind.targets_leader() { leader } else { rng.pick(&others).unwrap_or(leader) };
    Ok(ActiveFault { kind, target: victim, delay_processes: Vec::new() })
}

impl ActiveFault {
    pub(super) async fn start(
        &mut self,
        rng: &mut SeededRng,
        replicas: &mut Replicas,
    ) -> Result<(), String> {
        let victim = self.target;
        match self.kind {
            FaultKind::KillLeader | FaultKind::KillFollower => replicas.kill(victim),
            FaultKind::KillAll => (0..replicas.len()).for_each(|at| replicas.kill(at)),
            FaultKind::StopLeader | FaultKind::StopFollower => replicas.signal(victim, "STOP")?,
            FaultKind::FreezeLeader => with_cgroup(replicas, victim, |group| group.freeze(true))?,
            FaultKind::StarveLeader => with_cgroup(replicas, victim, |group| group.limit_cpu(10))?,
            FaultKind::IsolateLeader | FaultKind::IsolateFollower => {
                add_packet_filter(replicas, victim, &["input", "output"], "drop")?;
            }
            FaultKind::MuteLeader => add_packet_filter(replicas, victim, &["output"], "drop")?,
            FaultKind::DeafLeader | FaultKind::DeafFollower => {
                add_packet_filter(replicas, victim, &["input"], "drop")?;
            }
            FaultKind::Loss => {
                let percent = rng.between(10, 30);
                let rule = format!("numgen random mod 100 < {percent} drop");
                for at in 0..replicas.len() {
                    add_packet_filter(replicas, at, &["input"], &rule)?;
                }
            }
            FaultKind::Delay => self.delay_packets(rng, replicas)?,
            FaultKind::DiskFullLeader | FaultKind::DiskFullFollower => {
                fill_disk(&replicas.environment.disk(victim))?;
            }
            FaultKind::ReadOnlyLeader => {
                let disk = path_text(&replicas.environment.disk(victim));
                run_program(&["mount", "-o", "remount,ro", &disk])
                    .map(drop)
                    .or_else(|_| abort_file_system(&disk))?;
            }
            FaultKind::SlowDiskLeader => limit_disk_writes(replicas, victim, 20)?,
            FaultKind::ClockStep => {
                for at in 0..replicas.len() {
                    let hour = i64::try_from(rng.below(7200)).unwrap_or(0) - 3600;
                    set_clock(&replicas.environment, at, hour)?;
                }
            }
            FaultKind::HandOver => replicas.transfer_leadership(victim).await?,
            FaultKind::RollingRestart => {
                for at in 0..replicas.len() {
                    let status = replicas.terminate(at).await?;
                    if !status.success() {
                        return Err(format!("r{at} exited with {status} after SIGTERM"));
                    }
                    replicas.start(at)?;
                    replicas.await_catch_up(1000, RECOVERY_TIMEOUT).await?;
                }
            }
            FaultKind::SnapshotWhileDown => {
                replicas.kill(victim);
                for at in (0..replicas.len()).filter(|at| *at != victim) {
                    save_snapshot(replicas, at).await?;
                }
            }
            FaultKind::RestoreUnderFaults => {
                replicas.kill(victim);
                let at = replicas.await_leader(RECOVERY_TIMEOUT).await?;
                check_restore(replicas, at).await?;
            }
            FaultKind::GrowAndShrink => membership::add_and_remove_voters(rng, replicas).await?,
            FaultKind::Replace => membership::replace_voter(rng, replicas).await?,
            FaultKind::WipeReplica => {
                // The leader may be wiped, too.
                let at = rng.index(replicas.len());
                membership::wipe_and_replace(rng, replicas, at).await?;
            }
            FaultKind::CopyBesideOriginal => volumes::start_copies(replicas, victim).await?,
        }
        Ok(())
    }

    /// Minimum and maximum duration, milliseconds.
    pub(super) fn duration_ms(&self) -> (u64, u64) {
        match self.kind {
            FaultKind::HandOver
            | FaultKind::RollingRestart
            | FaultKind::GrowAndShrink
            | FaultKind::Replace
            | FaultKind::WipeReplica => (300, 500),
            FaultKind::KillAll => (100, 500),
            FaultKind::KillLeader
            | FaultKind::KillFollower
            | FaultKind::SnapshotWhileDown
            | FaultKind::RestoreUnderFaults => (1500, 2500),
            FaultKind::StopLeader | FaultKind::StopFollower | FaultKind::FreezeLeader => {
                (1000, 4000)
            }
            _ => (2500, 5000),
        }
    }

    /// Ends the fault. Replicas that exited are restarted by the caller.
    pub(super) fn end(&mut self, replicas: &mut Replicas) -> Result<(), String> {
        let victim = self.target;
        match self.kind {
            FaultKind::StopLeader | FaultKind::StopFollower => replicas.signal(victim, "CONT")?,
            FaultKind::FreezeLeader => with_cgroup(replicas, victim, |group| group.freeze(false))?,
            FaultKind::StarveLeader => with_cgroup(replicas, victim, |group| group.limit_cpu(0))?,
            FaultKind::IsolateLeader
            | FaultKind::IsolateFollower
            | FaultKind::MuteLeader
            | FaultKind::DeafLeader
            | FaultKind::DeafFollower
            | FaultKind::Loss => {
                for at in 0..replicas.len() {
                    remove_packet_filter(replicas, at);
                }
            }
            FaultKind::Delay => self.stop_delaying_packets(replicas),
            FaultKind::DiskFullLeader | FaultKind::DiskFullFollower => {
                let disk = replicas.environment.disk(victim);
                std::fs::remove_file(disk.join("filler")).map_err(|error| error.to_string())?;
                // Otherwise the file would reappear if the disk loses its unsynced changes soon
                // after.
                let synced = run_program(&["sync", "--file-system", &path_text(&disk)]);
                synced.map_err(|error| error.to_string())?;
            }
            FaultKind::ReadOnlyLeader => {
                let disk = path_text(&replicas.environment.disk(victim));
                // After a forced abort the file system must be mounted again, which requires its
                // replica to stop.
                if run_program(&["mount", "-o", "remount,rw", &disk]).is_err() {
                    replicas.kill(victim);
                    remount(&replicas.environment.folder.join(format!("r{victim}.img")), &disk)?;
                }
            }
            FaultKind::SlowDiskLeader => limit_disk_writes(replicas, victim, 0)?,
            FaultKind::ClockStep => {
                for at in 0..replicas.len() {
                    set_clock(&replicas.environment, at, 0)?;
                }
            }
            FaultKind::CopyBesideOriginal => volumes::remove_copies(replicas)?,
            FaultKind::KillLeader
            | FaultKind::KillFollower
            | FaultKind::KillAll
            | FaultKind::HandOver
            | FaultKind::RollingRestart
            | FaultKind::SnapshotWhileDown
            | FaultKind::RestoreUnderFaults
            | FaultKind::GrowAndShrink
            | FaultKind::Replace
            | FaultKind::WipeReplica => {}
        }
        Ok(())
    }

    fn delay_packets(&mut self, rng: &mut SeededRng, replicas: &Replicas) -> Result<(), String> {
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let delay = rng.between(5, 40);
        let spread = rng.between(5, 60);
        let lost = rng.below(20);

        for at in 0..replicas.len() {
            let mut line = replicas.environment.enter_replica_namespace(at);
            line.push(path_text(&program));
            line.push("delay".into());
            // The next run finds left-over processes by this argument.
            line.extend(["--of".into(), format!("{}/", path_text(&replicas.environment.folder))]);
            for (flag, value) in [
                ("--delay-ms", delay),
                ("--spread-ms", spread),
                ("--lost-permille", lost),
                ("--seed", rng.below(u64::MAX)),
            ] {
                line.extend([flag.to_owned(), value.to_string()]);
            }

            let Some((first, rest)) = line.split_first() else { continue };
            let spawned =
                Command::new(first).args(rest).process_group(0).stdin(Stdio::null()).spawn();
            self.delay_processes.push(spawned.map_err(|error| error.to_string())?);
            change_queue_rule(replicas, at, "-A")?;
        }
        Ok(())
    }

    fn stop_delaying_packets(&mut self, replicas: &Replicas) {
        for at in 0..replicas.len() {
            while change_queue_rule(replicas, at, "-D").is_ok() {}
        }
        for mut daemon in self.delay_processes.drain(..) {
            let _dead = daemon.kill();
            let _reaped = daemon.wait();
        }
    }
}

async fn save_snapshot(replicas: &Replicas, at: usize) -> Result<(), String> {
    // If the leader is down, saving fails until another one is elected.
    let mut last = String::new();
    for _ in 0..50 {
        match replicas.save_snapshot(at).await {
            Ok(_) => return Ok(()),
            Err(error) => last = error,
        }
        sleep(Duration::from_millis(100)).await;
    }
    Err(format!("r{at} cannot save a snapshot: {last}"))
}

fn with_cgroup(
    replicas: &Replicas,
    at: usize,
    act: impl Fn(&super::cgroups::Cgroup) -> Result<(), super::subprocess::ProgramError>,
) -> Result<(), String> {
    let Some(group) = replicas.cgroup(at) else { return Ok(()) };
    act(group).map_err(|error| error.to_string())
}

/// Adds a packet filter for the traffic between a replica and its peers, not for clients.
pub(super) fn add_packet_filter(
    replicas: &Replicas,
    at: usize,
    hooks: &[&str],
    verdict: &str,
) -> Result<(), String> {
    let port = PORTS[2];
    let mut rules = String::from("table ip chaos {\n");
    for hook in hooks {
        let chain = format!(
            "chain {hook} {{ type filter hook {hook} priority 0; tcp dport {port} {verdict}; \
             tcp sport {port} {verdict}; }}\n"
        );
        rules.push_str(&chain);
    }
    rules.push_str("}\n");
    let file = replicas.environment.folder.join(format!("r{at}.nft"));
    std::fs::write(&file, rules).map_err(|error| error.to_string())?;
    replicas.environment.run_in_namespace(at, &["nft", "-f", &path_text(&file)]).map(drop)
}

pub(super) fn remove_packet_filter(replicas: &Replicas, at: usize) {
    let _none =
        replicas.environment.run_in_namespace(at, &["nft", "delete", "table", "ip", "chaos"]);
}

/// Adds or deletes the rule that queues packets between peers.
fn change_queue_rule(replicas: &Replicas, at: usize, verb: &str) -> Result<(), String> {
    let port = PORTS[2].to_string();
    for side in ["--dport", "--sport"] {
        let line = [
            "iptables",
            verb,
            "INPUT",
            "-p",
            "tcp",
            side,
            &port,
            "-j",
            "NFQUEUE",
            "--queue-num",
            "7",
            "--queue-bypass",
        ];
        replicas.environment.run_in_namespace(at, &line)?;
    }
    Ok(())
}

fn fill_disk(disk: &Path) -> Result<(), String> {
    let filler = disk.join("filler");
    let free = run_program(&["stat", "-f", "-c", "%a %S", &path_text(disk)])
        .map_err(|error| error.to_string())?;
    let mut numbers = free.split(' ').filter_map(|number| number.parse::<u64>().ok());
    let blocks = numbers.next().unwrap_or(0);
    let size = numbers.next().unwrap_or(0);
    let bytes = (blocks * size).to_string();
    // Metadata needs some of the free space, so the rest is written in small blocks.
    let filler = path_text(&filler);
    if run_program(&["fallocate", "-l", &bytes, &filler]).is_err() {
        let most = (blocks * size / 100 * 99).to_string();
        run_program(&["fallocate", "-l", &most, &filler]).map_err(|error| error.to_string())?;
        run_ignoring_errors(&[
            "dd",
            "if=/dev/zero",
            &format!("of={filler}"),
            "bs=64k",
            "oflag=append",
            "conv=notrunc",
        ]);
    }
    Ok(())
}

/// A disk with open files cannot be remounted read-only, but its file system can be aborted.
fn abort_file_system(disk: &str) -> Result<(), String> {
    run_program(&["mount", "-o", "remount,abort", disk])
        .map(drop)
        .map_err(|error| error.to_string())
}

fn remount(image: &Path, disk: &str) -> Result<(), String> {
    let image = path_text(image);
    let say = |line: &[&str]| run_program(line).map(drop).map_err(|error| error.to_string());
    say(&["umount", disk])?;
    // Replays the journal, as after a power cut.
    let _errors = run_program(&["fsck.ext4", "-p", &image]);
    say(&["mount", "-o", "loop", &image, disk])
}

fn limit_disk_writes(replicas: &Replicas, at: usize, writes: u32) -> Result<(), String> {
    let Some(device) = replicas.environment.device(at) else { return Ok(()) };
    with_cgroup(replicas, at, |group| group.limit_writes(&device, writes))
}
