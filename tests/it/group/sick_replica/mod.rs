//! Each problem is given to a follower, to the leader and to all replicas. The test judges what users
//! and the operator get.

mod faults;
mod installation;

use self::faults::Fault;
use self::installation::Installation;
use self::installation::Service::{self, Alarm, Backup, Heartbeat, Login};
use crate::support::wait;

const EVERYTHING: &[Service] = &[Heartbeat, Login, Alarm, Backup];

struct Case {
    fault: Fault,
    label: &'static str,
    /// Whether the only sick replica stays ready.
    is_ready: bool,
    /// A part of the message that the receiver gets about the replica `r0`.
    told: &'static str,
    /// What still works if all replicas are sick.
    remaining: &'static [Service],
    /// A part of the incident if all replicas are sick; `None` if that is no problem.
    common_incident: Option<&'static str>,
}

async fn check(case: &Case) {
    let Some(mut group) = Installation::start(case.fault).await else { return };

    group.offer_leadership(1);
    group.sicken(0).await;
    if case.fault.shows_only_in_a_leader() {
        group.require(EVERYTHING).await;
        group.offer_leadership(0);
        group.require(EVERYTHING).await;
    }
    group.wait_for_problem(0, case.label);
    group.wait_for_message(case.told);
    group.wait_for_readiness([case.is_ready, true, true]);
    group.require(EVERYTHING).await;
    if case.fault == Fault::AlteredState {
        group.require_refusals(0).await;
    }

    group.offer_leadership(0);
    group.require(EVERYTHING).await;
    wait::until("the sick leader to yield", || (group.settled_leader() != 0).then_some(()));

    group.sicken(1).await;
    group.sicken(2).await;
    group.require(case.remaining).await;
    group.wait_for_incident(case.common_incident);
    if case.fault == Fault::NoRouteToProvider {
        group.require_healthy_replicas();
    }
    // A state that a majority has overruled stays out of service.
    group.wait_for_readiness([case.fault != Fault::AlteredState, true, true]);
    group.settled_leader();
}

macro_rules! cases {
    ($($name:ident: $case:expr;)+) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            Box::pin(check(&$case)).await;
        }
    )+};
}

cases! {
    low_disk: Case {
        fault: Fault::LowDisk,
        label: "disk_low",
        is_ready: true,
        told: "replica r0: little free disk space: free some space",
        remaining: &[Heartbeat, Alarm, Backup],
        common_incident: Some("all replicas: disk_space"),
    };
    slow_disk: Case {
        fault: Fault::SlowDisk,
        label: "disk_slow",
        is_ready: false,
        told: "replica r0: the disk needs more than half a second",
        remaining: &[Heartbeat, Login],
        common_incident: Some("all replicas: disk_speed"),
    };
    wrong_clock: Case {
        fault: Fault::WrongClock,
        label: "clock_off",
        is_ready: true,
        told: "replica r0: the machine's clock is",
        remaining: &[Heartbeat, Alarm, Backup],
        common_incident: Some("r0: clock_off"),
    };
    wrong_data_key: Case {
        fault: Fault::WrongKey,
        label: "secrets_closed",
        is_ready: false,
        told: "replica r0: stored secrets cannot be decrypted",
        remaining: &[Backup],
        common_incident: Some("all replicas: data_key"),
    };
    unreachable_receiver: Case {
        fault: Fault::NoRouteToReceiver,
        label: "receiver_unreachable",
        is_ready: true,
        told: "replica r0: cannot reach the receiver ops",
        remaining: &[Heartbeat, Login, Backup],
        common_incident: Some("receiver ops misses notifications"),
    };
    unreachable_identity_provider: Case {
        fault: Fault::NoRouteToProvider,
        label: "connector_failing",
        is_ready: false,
        told: "replica r0: logins through the connector company fail",
        remaining: EVERYTHING,
        common_incident: Some("nobody can sign in through the connector company"),
    };
    unwritable_backups: Case {
        fault: Fault::NoBackupMount,
        label: "backups_unwritable",
        is_ready: true,
        told: "replica r0: it cannot write backups",
        remaining: &[Heartbeat, Login, Alarm],
        common_incident: Some("cannot write a backup"),
    };
    missing_backup_settings: Case {
        fault: Fault::NoBackupSettings,
        label: "backups_unscheduled",
        is_ready: true,
        told: "replica r0: these settings differ from those of other voters: backup-schedule",
        remaining: &[Heartbeat, Login, Alarm],
        common_incident: None,
    };
    expired_certificate: Case {
        fault: Fault::ExpiredCertificate,
        label: "certificate_expired",
        is_ready: false,
        told: "certificate of replica r0 has expired, at 20",
        remaining: EVERYTHING,
        // The certificates share one incident only if the leader learns of them at the same time.
        common_incident: Some("expired"),
    };
    altered_state: Case {
        fault: Fault::AlteredState,
        label: "state_differs",
        is_ready: false,
        told: "replica r0: its state differs from that of the majority",
        remaining: EVERYTHING,
        common_incident: Some("all replicas: states_disagree"),
    };
}
