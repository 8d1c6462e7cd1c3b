//! The replicas, the failures that their layout survives, and changes of the group.

use askama::Template;
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::{
    Expiry, FailureDomain, GroupHealth, GroupStatus, GroupStatusRequest, PromoteRequest,
    RemoveRequest, ReplicaStatus, Report, Role, TransferLeaderRequest,
};
use muster_state::rpcs;
use muster_text::{format_seconds, rounded_seconds};
use muster_views::group_health::findings::{NEWEST_DATA, is_single_point_of_failure};
use muster_views::upgrade::PendingUpgrade;
use muster_views::urgency;
use tonic::Status;

use super::Link;
use super::status_card::StatusCard;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::Form;
use crate::console::frame::Frame;
use crate::console::problem::present;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Tone, count, number, or_dash, sentence};

const PATH: &str = "/console/replicas";

#[derive(Template)]
#[template(path = "console/replicas.html")]
struct Replicas<'a> {
    frame: Frame<'a>,
    pending_upgrade: Option<String>,
    status_card: StatusCard,
    remarks: Vec<String>,
    has_unreachable: bool,
    rows: Vec<Row>,
    failures: Vec<Failure>,
    has_domains: bool,
    /// The name of a replica, and what expires there.
    expiries: Vec<(String, String)>,
}

struct Row {
    name: String,
    address: String,
    role: &'static str,
    place: String,
    state: Badge,
    reason: String,
    lag: String,
    version: String,
    actions: Vec<Link>,
}

/// Something that may fail, and whether the quorum survives it.
struct Failure {
    name: String,
    detail: String,
    outcome: Badge,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let mut group = fetch(context).await?;
    group.replicas.sort_by_key(urgency::of_replica);
    let health = present(group.health.clone())?;

    let leader = group.replicas.iter().find(|report| Some(&report.id) == health.leader.as_ref());
    let leader = leader.and_then(|report| report.status.as_ref());
    let rows: Vec<_> =
        group.replicas.iter().map(|report| Row::new(context, &health, leader, report)).collect();

    // The remarks omit the problems that a row or the status card shows already.
    let is_in_row = |text: &str| {
        rows.iter()
            .any(|row| !row.reason.is_empty() && text.split([' ', ':']).next() == Some(&row.name))
    };
    let problems = health.problems.iter().filter(|text| context.has_quorum && !is_in_row(text));
    let change = (!group.change.is_empty()).then(|| format!("In progress: {}", group.change));

    let expiries = group.replicas.iter().filter_map(|report| {
        let texts: Vec<String> = report.status.as_ref()?.expiries.iter().map(expiry_text).collect();
        (!texts.is_empty()).then(|| (report.name.clone(), texts.join(" ")))
    });
    let domains = health.failure_domains.iter().map(Failure::of_domain);
    Ok(context.show(&Replicas {
        frame: context.frame("Replicas", muster("replica list")),
        pending_upgrade: PendingUpgrade::of(&group).map(|upgrade| upgrade.text()),
        status_card: StatusCard::of_group(context, group.health.as_ref()),
        remarks: problems
            .chain(&health.notices)
            .map(|text| remark(text, &health))
            .chain(change)
            .collect(),
        has_unreachable: group.replicas.iter().any(|report| report.status.is_none()),
        rows,
        failures: std::iter::once(Failure::of_voter(&health)).chain(domains).collect(),
        has_domains: !health.failure_domains.is_empty(),
        expiries: expiries.collect(),
    }))
}

/// The console cannot move or recover a replica, so these findings come with their command.
fn remark(text: &str, health: &GroupHealth) -> String {
    match health.findings.iter().find(|finding| finding.text == text) {
        Some(finding) if is_single_point_of_failure(finding) || finding.kind == NEWEST_DATA => {
            format!("{text}. Command: {}", finding.command)
        }
        Some(_) | None => text.to_owned(),
    }
}

impl Row {
    fn new(
        context: &RequestContext,
        health: &GroupHealth,
        leader: Option<&ReplicaStatus>,
        report: &Report,
    ) -> Row {
        let status = report.status.as_ref();
        let member =
            leader.and_then(|leader| leader.members.iter().find(|member| member.id == report.id));
        // A new leader has the index 0 for a replica until that responds.
        let matched = member.and_then(|member| member.matched_index).filter(|index| *index > 0);
        let lag = leader.zip(matched);
        let lag = lag.map(|(leader, matched)| number(leader.last_index.saturating_sub(matched)));
        let is_learner = !report.voter && !report.observer_only;
        let waits = if is_learner { member.map(|member| &member.waits) } else { None };
        let reason =
            status.map_or(Some(&report.silence), |status| status.problems.first().or(waits));

        let is_follower =
            report.voter && status.is_some_and(|status| status.role() == Role::Follower);
        let is_removable = !report.voter || health.voters > 1;
        let link = |text, action: &str, rpc: rpcs::Rpc| {
            let url = url(&format!("{PATH}/{action}"), &[("id", &report.id)]);
            (context.has_quorum && context.may(rpc)).then_some(Link { text, url })
        };
        let mut actions = Vec::new();
        if is_follower {
            actions.push(link("Make leader", "transfer", rpcs::REPLICA_TRANSFER_LEADER));
        }
        if is_learner {
            actions.push(link("Promote", "promote", rpcs::MEMBERSHIP_PROMOTE));
        }
        if is_removable {
            actions.push(link("Remove", "remove", rpcs::MEMBERSHIP_REMOVE));
        }

        let place = [report.region.as_str(), report.zone.as_str()];
        let place: Vec<&str> = place.into_iter().filter(|part| !part.is_empty()).collect();
        Row {
            name: report.name.clone(),
            address: report.peer_address.clone(),
            role: match status.map(ReplicaStatus::role) {
                _ if is_learner => "Learner",
                _ if !report.voter => "Observer",
                Some(Role::Leader) => "Leader",
                Some(Role::Follower) => "Follower",
                Some(Role::Candidate) => "Candidate",
                Some(Role::Observer | Role::Unspecified) | None => "Voting replica",
            },
            place: or_dash(&place.join(" / ")),
            state: match status {
                None => Badge::new(Tone::Bad, "Unreachable"),
                Some(status) if status.draining => Badge::new(Tone::Idle, "Stopping"),
                Some(status) if status.unready => Badge::new(Tone::Warn, "Not ready"),
                Some(status) if !status.problems.is_empty() => Badge::new(Tone::Warn, "Degraded"),
                Some(_) => Badge::new(Tone::Good, "Healthy"),
            },
            reason: reason.map_or_default(|text| sentence(text)),
            lag: or_dash(&lag.unwrap_or_default()),
            version: or_dash(status.map_or("", |status| status.version.as_str())),
            actions: actions.into_iter().flatten().collect(),
        }
    }
}

impl Failure {
    fn of_voter(health: &GroupHealth) -> Failure {
        let tolerated = health.tolerated_failures();
        let further = if health.available < health.voters { "further " } else { "" };
        Failure {
            name: format!("Any {}", count(tolerated.max(1).into(), &format!("{further}replica"))),
            detail: format!(
                "The quorum is {} of {}.",
                health.quorum,
                count(health.voters.into(), "voting replica")
            ),
            outcome: outcome(tolerated > 0),
        }
    }

    fn of_domain(domain: &FailureDomain) -> Failure {
        Failure {
            name: format!("The {} {}", domain.kind, domain.name),
            detail: format!(
                "{} of {} in contact with a leader.",
                domain.available,
                count(domain.voters.into(), "voting replica")
            ),
            outcome: outcome(domain.survivable),
        }
    }
}

fn outcome(survives: bool) -> Badge {
    if survives { Badge::new(Tone::Good, "Survives") } else { Badge::new(Tone::Warn, "No quorum") }
}

fn expiry_text(expiry: &Expiry) -> String {
    let end = match u64::try_from(expiry.seconds_left).unwrap_or_default() {
        0 => "has expired".to_owned(),
        left => format!("expires in {}", format_seconds(rounded_seconds(left))),
    };
    sentence(&format!("{} {end}", expiry.what))
}

pub(in crate::console) async fn transfer(context: &RequestContext) -> Outcome {
    let (Report { id, name, .. }, _) = find(context).await?;
    let command = muster("replica transfer-leader").flag("--to", &id);
    Form::new(context, &format!("Make {name} the leader"), command, PATH)
        .effect(
            "Writes pause briefly during the leadership transfer. If the group prefers other \
             regions, leadership moves back later.",
        )
        .run("Transfer leadership", async {
            let request = TransferLeaderRequest { to: id.clone() };
            context
                .replica()
                .transfer_leader(request)
                .await
                .map(|_| format!("The leadership has moved to {name}."))
        })
        .await
}

pub(in crate::console) async fn promote(context: &RequestContext) -> Outcome {
    let (Report { id, name, .. }, health) = find(context).await?;
    Form::new(context, &format!("Promote {name}"), muster("replica promote").argument(&id), PATH)
        .effect(format!(
            "{name} becomes a voting replica. {}",
            quorum_text(health.voters.saturating_add(1))
        ))
        .run("Promote", async {
            let request = PromoteRequest { ids: vec![id.clone()], force: false };
            let promoted = MembershipClient::new(context.channel()).promote(request).await;
            promoted.map(|_| format!("{name} is a voting replica."))
        })
        .await
}

pub(in crate::console) async fn remove(context: &RequestContext) -> Outcome {
    let (Report { id, name, voter, .. }, health) = find(context).await?;
    let quorum = if voter {
        quorum_text(health.voters.saturating_sub(1))
    } else {
        "The replica does not vote, so the quorum stays the same.".to_owned()
    };
    Form::new(context, &format!("Remove {name}"), muster("replica remove").argument(&id), PATH)
        .effect(format!(
            "{name} leaves the group permanently. It can only join again with an empty data \
             directory."
        ))
        .effect(quorum)
        .effect("If that replica serves this page, open the console of another replica afterwards.")
        .confirm_name(&name)
        .run("Remove the replica", async {
            let request = RemoveRequest { ids: vec![id.clone()], force: false };
            let removed = MembershipClient::new(context.channel()).remove(request).await;
            removed.map(|_| format!("{name} is removed."))
        })
        .await
}

/// What a change to this number of voters means.
fn quorum_text(voters: u32) -> String {
    let quorum = voters / 2 + 1;
    let even = " An even number of voting replicas can require --force, which is available only on the \
         command line.";
    format!(
        "Afterwards the group has {}: the quorum is {quorum}, and {} may fail.{}",
        count(voters.into(), "voting replica"),
        voters.saturating_sub(quorum),
        if voters.is_multiple_of(2) { even } else { "" }
    )
}

async fn fetch(context: &RequestContext) -> Result<GroupStatus, Status> {
    Ok(context.replica().group(GroupStatusRequest {}).await?.into_inner())
}

/// The replica with the ID in the query. A name exists twice while a replica replaces itself.
async fn find(context: &RequestContext) -> Result<(Report, GroupHealth), Status> {
    let group = fetch(context).await?;
    let report = group.replicas.into_iter().find(|report| report.id == context.get("id"));
    let report =
        report.ok_or_else(|| Status::not_found("the group has no replica with this ID"))?;
    Ok((report, present(group.health)?))
}
