//! Detects which faults this machine can inject. The report lists the missing capabilities.

use std::path::{Path, PathBuf};

use super::cgroups;
use super::environment::{Environment, path_text};
use super::faults::FaultKind;
use super::subprocess::run_program;

/// Paths in Debian, by architecture.
const FAKETIME: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib/faketime/libfaketime.so.1",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Capability {
    Signals,
    /// A network namespace per replica.
    Namespaces,
    /// Packet filters (nftables) in the namespaces.
    PacketFilters,
    /// Packet queues (NFQUEUE) that delay packets.
    PacketQueues,
    /// A file system per replica.
    Disks,
    /// Limits of CPU time (control groups).
    CpuLimit,
    /// Suspended processes (control groups).
    Freezer,
    /// Limits of disk writes (control groups).
    DiskLimit,
    /// Wrong wall clocks (libfaketime).
    Clock,
    /// The commands for snapshots.
    Restore,
    /// A group that is large enough for membership changes.
    MembershipChange,
}

/// The missing capabilities with the reason.
#[derive(Clone, Debug, Default)]
pub(super) struct Capabilities {
    pub(super) missing: Vec<(Capability, String)>,
    pub(super) faketime: Option<PathBuf>,
}

impl Capabilities {
    pub(super) fn detect(stage: &Environment, binary: &Path) -> Capabilities {
        let mut found = Capabilities::default();
        let mut needs = |ability, tried: Result<(), String>| {
            if let Err(why) = tried {
                found.missing.push((ability, why));
            }
        };

        needs(Capability::Namespaces, stage.without_namespaces.clone().map_or(Ok(()), Err));
        let filters = stage.run_in_namespace(0, &["nft", "list", "ruleset"]);
        needs(Capability::PacketFilters, filters.map(drop));
        needs(Capability::PacketQueues, check_packet_queues(stage));
        needs(Capability::Disks, stage.without_disks.clone().map_or(Ok(()), Err));

        needs(Capability::CpuLimit, cgroups::check_controller("cpu", &stage.name));
        needs(Capability::Freezer, cgroups::check_controller("freezer", &stage.name));
        let throttle = match stage.device(0) {
            Some(_) => cgroups::check_controller("blkio", &stage.name),
            None => Err("no separate disks".into()),
        };
        needs(Capability::DiskLimit, throttle);

        let library = FAKETIME.iter().map(PathBuf::from).find(|path| path.exists());
        let absent = || "libfaketime is not installed: chaos/real/install".to_owned();
        needs(Capability::Clock, library.as_ref().map(drop).ok_or_else(absent));

        let restore = run_program(&[&path_text(binary), "snapshot", "verify", "--help"]).map(drop);
        let absent = |_| "the binary does not support `snapshot verify`".to_owned();
        needs(Capability::Restore, restore.map_err(absent));

        let fits = matches!(stage.initial_replicas, 3 | 5);
        let why = || "membership changes require 3 or 5 replicas".to_owned();
        needs(Capability::MembershipChange, fits.then_some(()).ok_or_else(why));

        found.faketime = library;
        found
    }

    /// Returns the faults to inject, all or those in `only`, and those that this machine does not
    /// support. It is an error if `only` contains an unsupported fault.
    pub(super) fn select_faults(
        &self,
        only: &[FaultKind],
    ) -> Result<(Vec<FaultKind>, Vec<FaultKind>), String> {
        let lacks = |kind: &FaultKind| {
            self.missing.iter().find(|(ability, _)| *ability == kind.required_capability())
        };
        let refuse = |kind: &FaultKind| {
            lacks(kind).map(|(ability, why)| format!("{} ({ability:?}: {why})", kind.description()))
        };
        let refused: Vec<String> = only.iter().filter_map(refuse).collect();
        if !refused.is_empty() {
            let refused = refused.join("; ");
            return Err(format!(
                "--only contains faults that this machine does not support: {refused}"
            ));
        }
        let wanted = |kind: &FaultKind| only.is_empty() || only.contains(kind);
        Ok(FaultKind::ALL.into_iter().filter(wanted).partition(|kind| lacks(kind).is_none()))
    }
}

fn check_packet_queues(stage: &Environment) -> Result<(), String> {
    if !cfg!(target_os = "linux") {
        return Err("packet queues require Linux".into());
    }
    let rule = ["-p", "tcp", "--dport", "1", "-j", "NFQUEUE", "--queue-num", "9", "--queue-bypass"];
    for verb in ["-A", "-D"] {
        let mut line = vec!["iptables", verb, "INPUT"];
        line.extend(rule);
        stage.run_in_namespace(0, &line)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_faults_must_be_supported() {
        let missing = vec![(Capability::Clock, "no library".to_owned())];
        let abilities = Capabilities { missing, faketime: None };
        let (done, skipped) = abilities.select_faults(&[]).unwrap();
        assert_eq!(skipped, [FaultKind::ClockStep]);
        assert_eq!(done.len() + 1, FaultKind::ALL.len());

        let (done, skipped) =
            abilities.select_faults(&[FaultKind::Loss, FaultKind::KillAll]).unwrap();
        assert_eq!((done, skipped), (vec![FaultKind::KillAll, FaultKind::Loss], vec![]));

        for only in [&[FaultKind::ClockStep][..], &[FaultKind::KillAll, FaultKind::ClockStep]] {
            let refused = abilities.select_faults(only).unwrap_err();
            assert!(refused.contains("wall clocks") && refused.contains("no library"), "{refused}");
        }
    }
}
