//! The checks of `muster doctor` and of the console's checklist. They only read: advice is neither an
//! incident nor a part of the group's health.

mod access;
pub(crate) mod alerts;
mod availability;

use std::collections::BTreeMap;

use muster_actors::context::ServerContext;
use muster_base::release::Release;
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
    /// Every new check needs this, so that an upgrade does not fail the scripts that run `doctor`.
    added_in: Option<Release>,
    goal: &'static str,
    find: fn(&Facts) -> Vec<DoctorFinding>,
}

#[rustfmt::skip]
const CHECKS: &[Check] = &[
    Check { name: "license", added_in: None, goal: "There is a valid license", find: access::license },
    Check { name: "auth", added_in: None, goal: "Auth is active", find: access::auth },
    Check { name: "tls", added_in: None, goal: "Connections are encrypted", find: access::tls },
    Check { name: "login", added_in: None, goal: "A login for users is set up", find: access::login },
    Check { name: "restrictions", added_in: Some(Release::V0_7), goal: "No connector has a restriction without effect", find: access::restrictions },
    Check { name: "administrators", added_in: None, goal: "Somebody besides root is an administrator", find: access::administrators },
    Check { name: "agents", added_in: None, goal: "Every enrolled cluster has an agent", find: access::agents },
    Check { name: "enrollments", added_in: Some(Release::V0_6), goal: "No agent is known to lack a token for enrolling again", find: access::enrollments },
    Check { name: "directories", added_in: Some(Release::V0_6), goal: "No followed directory is known to miss a leaver", find: access::directories },
    Check { name: "address_locks", added_in: Some(Release::V0_7), goal: "No lock by a directory rests only on an address", find: access::address_locks },
    Check { name: "voters", added_in: None, goal: "The group has at least three voters", find: availability::voters },
    Check { name: "zones", added_in: None, goal: "The voters are not known to share one zone", find: availability::zones },
    Check { name: "failure_domains", added_in: Some(Release::V0_7), goal: "The quorum is not known to depend on one node or zone", find: availability::failure_domains },
    Check { name: "bundles", added_in: Some(Release::V0_6), goal: "No host has another bundle than the others", find: availability::bundles },
    Check { name: "upgrade", added_in: Some(Release::V0_7), goal: "No upgrade has waited a week for its finalization", find: availability::upgrade },
    Check { name: "addresses", added_in: None, goal: "No managed cluster depends on one replica", find: availability::addresses },
    Check { name: "public_address", added_in: Some(Release::V0_6), goal: "No part of a public address is known to fail", find: availability::public_address },
    Check { name: "backups", added_in: None, goal: "All replicas see a recent backup", find: availability::backups },
    Check { name: "receivers", added_in: None, goal: "Problems of Muster reach somebody", find: alerts::receivers },
    Check { name: "watchdog", added_in: Some(Release::V0_6), goal: "A stop of all replicas reaches somebody", find: alerts::watchdog },
    Check { name: "losses", added_in: None, goal: "The loss of each cluster reaches somebody", find: alerts::losses },
    Check { name: "tiers", added_in: None, goal: "No tier only resembles production", find: alerts::tiers },
    Check { name: "problems", added_in: None, goal: "No problem is open", find: alerts::problems },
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
    let run_all = move |_: &_| CHECKS.iter().map(|check| check.run(&facts)).collect();
    let mut checks: Vec<DoctorCheck> = admission.search(call, run_all).await?;
    if call.is_client_before(Release::V0_7) {
        omit_later_advice(&mut checks, call);
    }
    Ok(DoctorResponse { checks })
}

/// Command lines before 0.7.0 fail for any finding, so they get only the advice of their own release.
fn omit_later_advice(checks: &mut [DoctorCheck], call: &Call) {
    let is_later = |added_in: Option<Release>| added_in.is_some_and(|it| call.is_client_before(it));
    // The checks themselves stay, because those command lines reject an unknown name in `--ignore`.
    for check in checks {
        check.findings.retain(|finding| !is_later(Release::parse(&finding.added_in)));
    }
}

impl Check {
    fn run(&self, facts: &Facts) -> DoctorCheck {
        let mut findings = (self.find)(facts);
        findings.truncate(FINDINGS_MAX);
        if let Some(release) = self.added_in {
            for finding in &mut findings {
                finding.added_in = release.to_string();
            }
        }
        DoctorCheck { name: self.name.to_owned(), goal: self.goal.to_owned(), findings }
    }
}

fn advice(text: &str, remedy: &str, command: &str) -> DoctorFinding {
    DoctorFinding {
        severity: "advice".to_owned(),
        text: text.to_owned(),
        remedy: remedy.to_owned(),
        command: command.to_owned(),
        added_in: String::new(),
    }
}

/// Such as `12 clusters: a, b, … and 2 more`.
fn clusters(ids: &[String]) -> String {
    clusters_text(ids.len().try_into().unwrap_or(u64::MAX), ids, 0)
}
