//! The checks of `muster doctor` and of the console's checklist. They only read: advice is neither an
//! incident nor a part of the group's health.

mod access;
mod alerts;
mod availability;

use std::collections::BTreeMap;

use muster_actors::context::ServerContext;
use muster_config::Config;
use muster_proto::v1::{DoctorCheck, DoctorFinding, DoctorResponse, GroupStatus};
use muster_replica::health::PublicAddress;
use muster_replica::{Call, CallError};
use muster_state::{LogTime, State, rpcs};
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
    public_address: PublicAddress,
    members_by_bundle: BTreeMap<String, Vec<String>>,
}

struct Check {
    name: &'static str,
    goal: &'static str,
    find: fn(&Facts) -> Vec<DoctorFinding>,
}

#[rustfmt::skip]
const CHECKS: &[Check] = &[
    Check { name: "license", goal: "There is a valid license", find: access::license },
    Check { name: "auth", goal: "Auth is active", find: access::auth },
    Check { name: "tls", goal: "Connections are encrypted", find: access::tls },
    Check { name: "login", goal: "A login for users is set up", find: access::login },
    Check { name: "administrators", goal: "Somebody besides root is an administrator", find: access::administrators },
    Check { name: "agents", goal: "Every enrolled cluster has an agent", find: access::agents },
    Check { name: "enrollments", goal: "No agent is known to lack a token for enrolling again", find: access::enrollments },
    Check { name: "directories", goal: "No followed directory is known to miss a leaver", find: access::directories },
    Check { name: "voters", goal: "The group has at least three voters", find: availability::voters },
    Check { name: "zones", goal: "The voters are not known to share one zone", find: availability::zones },
    Check { name: "bundles", goal: "No host has another bundle than the others", find: availability::bundles },
    Check { name: "addresses", goal: "No managed cluster depends on one replica", find: availability::addresses },
    Check { name: "public_address", goal: "No part of a public address is known to fail", find: availability::public_address },
    Check { name: "backups", goal: "All replicas see a recent backup", find: availability::backups },
    Check { name: "receivers", goal: "Problems of Muster reach somebody", find: alerts::receivers },
    Check { name: "watchdog", goal: "A stop of all replicas reaches somebody", find: alerts::watchdog },
    Check { name: "losses", goal: "The loss of each cluster reaches somebody", find: alerts::losses },
    Check { name: "tiers", goal: "No tier only resembles production", find: alerts::tiers },
    Check { name: "problems", goal: "No problem is open", find: alerts::problems },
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
    let facts = Facts {
        server,
        config: &server.config,
        state,
        now,
        group,
        single_addresses,
        public_address: server.replica.public_address(),
        members_by_bundle: server.replica.members_by_bundle(),
    };
    let checks =
        admission.search(call, move |_| CHECKS.iter().map(|check| check.run(&facts)).collect());
    Ok(DoctorResponse { checks: checks.await? })
}

impl Check {
    fn run(&self, facts: &Facts) -> DoctorCheck {
        let mut findings = (self.find)(facts);
        findings.truncate(FINDINGS_MAX);
        DoctorCheck { name: self.name.to_owned(), goal: self.goal.to_owned(), findings }
    }
}

fn advice(text: &str, remedy: &str, command: &str) -> DoctorFinding {
    DoctorFinding {
        severity: "advice".to_owned(),
        text: text.to_owned(),
        remedy: remedy.to_owned(),
        command: command.to_owned(),
    }
}

/// Such as `12 clusters: a, b, … and 2 more`.
fn clusters(ids: &[String]) -> String {
    clusters_text(ids.len().try_into().unwrap_or(u64::MAX), ids, 0)
}
