//! The checks of `muster doctor` and of the console's checklist. They only read: a finding is neither an
//! incident nor a part of the group's health.

mod access;
pub(crate) mod alerts;
mod audit;
mod availability;
mod joins;

use std::collections::BTreeMap;

use muster_actors::context::ServerContext;
use muster_backup::BackupName;
use muster_config::Config;
use muster_identity::lockouts::Lockout;
use muster_proto::v1::{DoctorCheck, DoctorFinding, DoctorResponse, GroupStatus};
use muster_replica::health::PublicAddress;
use muster_replica::{Call, CallError};
use muster_state::{LogTime, State, rpcs};
use muster_system::saturating_cast;
use muster_views::effects::clusters_text;
use tonic::Status;

use crate::middleware::admission::RequestAdmission;

/// Of one check. Further ones appear as these end.
const FINDINGS_MAX: usize = 20;

/// All that the checks look at.
struct Facts {
    server: &'static ServerContext,
    config: &'static Config,
    state: State,
    now: LogTime,
    group: GroupStatus,
    /// The addresses in use that lead to a single replica.
    single_addresses: Vec<String>,
    /// The hosts of the replicas whose API certificates lack their own host.
    hosts_without_certificate: Vec<String>,
    public_address: PublicAddress,
    members_by_bundle: BTreeMap<String, Vec<String>>,
    /// The newest backup of each other group that competes for `latest` in this group's destination.
    other_backups: Vec<BackupName>,
    shared_addresses: Vec<Lockout>,
}

struct Check {
    name: &'static str,
    subject: &'static str,
    passed_text: &'static str,
    /// A value of the JSON output, which must not be reworded.
    goal: &'static str,
    find: fn(&Facts) -> Vec<DoctorFinding>,
}

const CHECKS: &[Check] = &[
    Check {
        name: "license",
        subject: "License",
        passed_text: "The license is valid",
        goal: "There is a valid license",
        find: access::license,
    },
    Check {
        name: "auth",
        subject: "Authentication",
        passed_text: "Auth is active",
        goal: "Auth is active",
        find: access::auth,
    },
    Check {
        name: "tls",
        subject: "TLS",
        passed_text: "Connections are encrypted",
        goal: "Connections are encrypted",
        find: access::tls,
    },
    Check {
        name: "login",
        subject: "Sign-in",
        passed_text: "Sign-in is set up for users",
        goal: "A login for users is set up",
        find: access::login,
    },
    Check {
        name: "restrictions",
        subject: "Sign-in restrictions",
        passed_text: "No connector, account or client is refused for its settings",
        goal: "No connector has a restriction without effect",
        find: access::restrictions,
    },
    Check {
        name: "totp",
        subject: "One-time codes",
        passed_text: "No connector leads around a required code",
        goal: "No connector admits users without the code that another one requires",
        find: access::totp,
    },
    Check {
        name: "administrators",
        subject: "Administrators",
        passed_text: "There is an administrator besides root",
        goal: "Somebody besides root is an administrator",
        find: access::administrators,
    },
    Check {
        name: "agents",
        subject: "Agents",
        passed_text: "Every enrolled cluster has an agent",
        goal: "Every enrolled cluster has an agent",
        find: access::agents,
    },
    Check {
        name: "enrollments",
        subject: "Enrollment tokens",
        passed_text: "No missing or expired token was found",
        goal: "No agent is known to lack a token for enrolling again",
        find: access::enrollments,
    },
    Check {
        name: "user_addresses",
        subject: "Addresses for users",
        passed_text: "No invalid or local address was found",
        goal: "No cluster has a user address that is invalid, or local to each user's machine",
        find: access::user_addresses,
    },
    Check {
        name: "directories",
        subject: "Directory synchronization",
        passed_text: "No problem was found",
        goal: "No followed directory is known to miss a leaver",
        find: access::directories,
    },
    Check {
        name: "address_locks",
        subject: "Automatic locks",
        passed_text: "None needs a review",
        goal: "No lock by a directory rests only on an address",
        find: access::address_locks,
    },
    Check {
        name: "reused_addresses",
        subject: "Reused addresses",
        passed_text: "Nobody waits for one",
        goal: "Nobody is denied because of the roles of an address's previous owner",
        find: access::reused_addresses,
    },
    Check {
        name: "voters",
        subject: "Number of replicas",
        passed_text: "At least three replicas vote",
        goal: "The group has at least three voters",
        find: joins::voters,
    },
    Check {
        name: "host_certificates",
        subject: "Certificates of the hosts",
        passed_text: "No certificate was found that lacks its host's address",
        goal: "No replica is known to have a certificate without the address of its host",
        find: joins::host_certificates,
    },
    Check {
        name: "zones",
        subject: "Zones",
        passed_text: "The replicas are in several zones, or declare none",
        goal: "The voters are not known to share one zone",
        find: availability::zones,
    },
    Check {
        name: "failure_domains",
        subject: "Replica placement",
        passed_text: "No single point of failure was found",
        goal: "The quorum is not known to depend on one node or zone",
        find: availability::failure_domains,
    },
    Check {
        name: "regions",
        subject: "Regions",
        passed_text: "No imbalance or disagreement between regions was found",
        goal: "Of several regions, none is needed for the quorum, and all have the same variables",
        find: availability::regions,
    },
    Check {
        name: "region_names",
        subject: "Names of regions",
        passed_text: "No two regions differ only in case",
        goal: "No two regions differ only in case",
        find: availability::region_names,
    },
    Check {
        name: "bundles",
        subject: "Installation bundles",
        passed_text: "No difference between hosts was found",
        goal: "No host has another bundle than the others",
        find: availability::bundles,
    },
    Check {
        name: "upgrade",
        subject: "Upgrade",
        passed_text: "No finalization is overdue",
        goal: "No upgrade has waited a week for its finalization",
        find: availability::upgrade,
    },
    Check {
        name: "addresses",
        subject: "Server address of clusters",
        passed_text: "No managed cluster depends on a single replica",
        goal: "No managed cluster depends on one replica",
        find: availability::addresses,
    },
    Check {
        name: "public_address",
        subject: "Public address",
        passed_text: "No failure was found",
        goal: "No part of a public address is known to fail",
        find: availability::public_address,
    },
    Check {
        name: "backups",
        subject: "Backups",
        passed_text: "No responding replica reports a failed, missing or damaged backup",
        goal: "All replicas see a recent backup",
        find: availability::backups,
    },
    Check {
        name: "backup_groups",
        subject: "Backups of other groups",
        passed_text: "None was found in the destination",
        goal: "No second group is known to write to the backup destination",
        find: availability::backup_groups,
    },
    Check {
        name: "audit",
        subject: "Audit log",
        passed_text: "No limit shortens its retention",
        goal: "The audit log is kept for its whole retention time",
        find: audit::retention,
    },
    Check {
        name: "receivers",
        subject: "Alerts about Muster",
        passed_text: "They are sent to a receiver",
        goal: "Problems of Muster reach somebody",
        find: alerts::receivers,
    },
    Check {
        name: "watchdog",
        subject: "Watchdog",
        passed_text: "A complete outage of Muster would be reported",
        goal: "A stop of all replicas reaches somebody",
        find: alerts::watchdog,
    },
    Check {
        name: "losses",
        subject: "Alerts about clusters",
        passed_text: "Every cluster has a receiver",
        goal: "The loss of each cluster reaches somebody",
        find: alerts::losses,
    },
    Check {
        name: "tiers",
        subject: "Tier names",
        passed_text: "No misspelling of the tier production was found",
        goal: "No tier only resembles production",
        find: alerts::tiers,
    },
    Check {
        name: "matches",
        subject: "Clusters of receivers and policies",
        passed_text: "None is missing or unknown",
        goal: "Every receiver and policy matches a cluster, and names only registered ones",
        find: alerts::matches,
    },
    Check {
        name: "problems",
        subject: "Open problems",
        passed_text: "There are none",
        goal: "No problem is open",
        find: alerts::problems,
    },
];

pub(crate) async fn examine(
    admission: &RequestAdmission,
    call: &Call,
    group: GroupStatus,
) -> Result<DoctorResponse, Status> {
    let server = admission.server;
    let state = server.reader.local();
    let now = server.now();
    state.check_access(Some(&call.caller), rpcs::FLEET_READ, now).map_err(CallError::Rejected)?;

    let single_addresses = availability::single_addresses(&state, &group).await;
    let other_backups = availability::other_backups(server).await;
    let hosts_without_certificate = joins::hosts_without_certificate(&server.config, &group).await;
    let shared_addresses = access::shared_addresses(server, &state).await;
    let facts = Facts {
        shared_addresses,
        hosts_without_certificate,
        other_backups,
        server,
        config: &server.config,
        state,
        now,
        group,
        single_addresses,
        public_address: server.replica.public_address(),
        members_by_bundle: server.replica.members_by_bundle(),
    };
    let run_all = move |_: &_| CHECKS.iter().map(|check| check.run(&facts)).collect();
    let checks: Vec<DoctorCheck> = Box::pin(admission.search(call, run_all)).await?;
    Ok(DoctorResponse { checks })
}

impl Check {
    fn run(&self, facts: &Facts) -> DoctorCheck {
        let mut findings = (self.find)(facts);
        findings.truncate(FINDINGS_MAX);
        DoctorCheck {
            name: self.name.to_owned(),
            subject: self.subject.to_owned(),
            passed_text: self.passed_text.to_owned(),
            goal: self.goal.to_owned(),
            findings,
        }
    }
}

/// An improvement, or a choice that may be deliberate. It fails `muster doctor` only with `--strict`.
fn advice(text: &str, remedy: &str, command: &str) -> DoctorFinding {
    with_severity("advice", text, remedy, command)
}

/// Something does not work, is unsafe, or would not survive an ordinary failure.
fn warning(text: &str, remedy: &str, command: &str) -> DoctorFinding {
    with_severity("warning", text, remedy, command)
}

fn critical(text: &str, remedy: &str, command: &str) -> DoctorFinding {
    with_severity("critical", text, remedy, command)
}

fn with_severity(severity: &str, text: &str, remedy: &str, command: &str) -> DoctorFinding {
    DoctorFinding {
        severity: severity.to_owned(),
        text: text.to_owned(),
        remedy: remedy.to_owned(),
        command: command.to_owned(),
    }
}

/// Such as `12 clusters: a, b, … and 2 more`.
fn clusters(ids: &[String]) -> String {
    clusters_text(saturating_cast(ids.len()), ids, 0)
}
