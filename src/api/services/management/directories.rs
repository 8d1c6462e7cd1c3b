//! The directories that Muster follows, and the removals that their brakes hold.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_actors::directory::FollowedConnector;
use muster_actors::directory::gaps::{problem_of, wording};
use muster_identity::issuer::Issuer;
use muster_log::{Absence, Account, DecideRemovals, Finding, ScimKind};
use muster_login::scim;
use muster_proto::v1::{
    DecideRemovalsRequest, DecideRemovalsResponse, Directory, DirectoryGap, HeldReason,
    ListDirectoriesRequest, ListDirectoriesResponse, Removal, Removals,
};
use muster_replica::Call;
use muster_state::directory::brake::Review;
use muster_state::directory::coverage::{Gap, GapKind};
use muster_state::directory::decisions::version;
use muster_state::directory::findings::{ends_access, is_absent, reason};
use muster_state::directory::reason::{Reason, part_of};
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::addresses::current_address;
use muster_state::{LogTime, State};
use prost::Message as _;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::users::count;
use super::{ManagementService, View};

/// Together these keep a response below 4 MiB.
const LIST_BYTES_MAX: usize = 1 << 20;
const SUBJECTS_BYTES_MAX: usize = 256 << 10;
const UNMATCHED_MAX: usize = 10_000;
const REASONS_MAX: usize = 1000;

/// The leader looks for due removals twice a second.
const DUE_WAIT_MAX: Duration = Duration::from_secs(2);
const DUE_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn list(
    service: &ManagementService,
    call: Call,
    state: State,
    request: ListDirectoriesRequest,
) -> Result<ListDirectoriesResponse, Status> {
    let is_one = !request.connector.is_empty();
    let followed = if is_one {
        service.server.followed_connector(&state, &request.connector).into_iter().collect()
    } else {
        service.server.followed_connectors(&state)
    };
    if is_one && followed.is_empty() {
        return Err(Status::not_found(
            "no connector with this ID follows an LDAP directory or has a scimToken",
        ));
    }

    let server = service.server;
    let work = move |view: &View<'_>| {
        let mut directories: Vec<_> =
            followed.iter().map(|it| directory(server, view, it)).collect();
        if !is_one {
            directories.iter_mut().for_each(drop_lists);
        }
        Ok(ListDirectoriesResponse { directories, time: view.now.to_proto() })
    };
    service.search(&call, state, work).await
}

fn drop_lists(directory: &mut Directory) {
    directory.unmatched.clear();
    directory.held_reasons.clear();
    for gap in &mut directory.gaps {
        gap.subjects.clear();
    }
    for removals in directory.held.iter_mut().chain(&mut directory.removed) {
        removals.listed.clear();
    }
}

fn directory(server: &ServerContext, view: &View<'_>, followed: &FollowedConnector) -> Directory {
    let id = &followed.record.id;
    let settings = followed.connector.directory();
    let accounts: Vec<&Account> = view.search.scan(view.state.accounts().accounts_at(id)).collect();
    let gaps = followed.gaps(server, view.state);

    let review = followed.review(server, view.state);
    let held =
        review.held.iter().filter_map(|it| removal_at(view.state, id, &it.finding, it.since));
    let held_version = version(review.held.iter().map(|removal| &removal.finding));
    let mut removed: Vec<Removal> = accounts.iter().copied().filter_map(last_removal).collect();
    removed.sort_by_key(|removal| Reverse(removal.time.map(|time| time.seconds)));

    let source = if settings.is_polled {
        ldap_facts(view.state, id)
    } else {
        scim_facts(view.state, id, &gaps)
    };
    Directory {
        connector: id.clone(),
        accounts: count(accounts.iter().filter(|account| !is_absent(account))),
        max_removal_percent: settings.removal_percent_max.into(),
        held: Some(limited(held)),
        held_version: if review.held.is_empty() { String::new() } else { held_version },
        held_reasons: held_reasons(&review),
        removed: Some(limited(removed)),
        gaps: gaps.into_iter().map(gap_message).collect(),
        ..source
    }
}

fn held_reasons(review: &Review) -> Vec<HeldReason> {
    let mut by_reason: BTreeMap<Reason, Vec<Finding>> = BTreeMap::new();
    for removal in &review.held {
        for reason in Reason::all_of(&removal.finding) {
            let part = part_of(&removal.finding, &[reason.clone()].into());
            by_reason.entry(reason).or_default().push(part);
        }
    }

    let summary = |(held, parts): (Reason, Vec<Finding>)| HeldReason {
        name: held.name(),
        text: parts.first().map_or_default(reason),
        users: count(parts.iter()),
        version: version(&parts),
    };
    let mut reasons: Vec<HeldReason> = by_reason.into_iter().map(summary).collect();
    reasons.sort_by_key(|reason| Reverse(reason.users));
    reasons.truncate(REASONS_MAX);
    reasons
}

fn gap_message(mut gap: Gap) -> DirectoryGap {
    let wording = wording(&gap);
    let mut bytes = 0;
    gap.subjects.retain(|subject| {
        bytes += subject.len();
        bytes <= SUBJECTS_BYTES_MAX
    });
    DirectoryGap {
        kind: wording.name.to_owned(),
        is_incident: problem_of(gap.kind).is_some(),
        text: wording.text,
        remedy: wording.remedy.to_owned(),
        total: gap.total,
        subjects: gap.subjects,
    }
}

fn ldap_facts(state: &State, id: &str) -> Directory {
    let status = state.directory_view().directory_status(id);
    Directory {
        users_checked_at: status.users_checked().to_proto(),
        groups_checked_at: status.groups_checked().to_proto(),
        error: status.error,
        server: status.server.unwrap_or_default().name,
        ..Directory::default()
    }
}

fn scim_facts(state: &State, id: &str, gaps: &[Gap]) -> Directory {
    let table = state.directory_view().scim_table(id);
    let issuer = state.identity().config().and_then(|config| Issuer::new(&config.issuer));
    let unmatched = gaps.iter().find(|gap| gap.kind == GapKind::UnmatchedAccounts);
    let addresses = unmatched.iter().flat_map(|gap| &gap.subjects);

    Directory {
        scim_url: issuer.map_or_else(|| format!("ISSUER/scim/{id}"), |it| scim::base_url(&it, id)),
        last_request_at: state.directory_view().directory_status(id).scim_request().to_proto(),
        scim_users: count(table.all(ScimKind::User)),
        scim_groups: count(table.all(ScimKind::Group)),
        unmatched_total: unmatched.map_or(0, |gap| gap.total),
        unmatched: addresses.take(UNMATCHED_MAX).cloned().collect(),
        ..Directory::default()
    }
}

fn address_of(account: &Account) -> String {
    current_address(account).map_or_default(|address| address.email.clone())
}

fn removal(account: &Account, finding: &Finding, time: LogTime) -> Removal {
    Removal {
        address: address_of(account),
        user_id: finding.user_id.clone(),
        reason: reason(finding),
        locks: finding.absence() != Absence::None,
        time: time.to_proto(),
        reason_names: Reason::all_of(finding).iter().map(Reason::name).collect(),
    }
}

pub(crate) fn removal_at(
    state: &State,
    connector: &str,
    finding: &Finding,
    time: LogTime,
) -> Option<Removal> {
    let account =
        state.accounts().stored_account(AccountRef { connector, user_id: &finding.user_id })?;
    Some(removal(account, finding, time))
}

pub(super) fn last_removal(account: &Account) -> Option<Removal> {
    let past = account.last_removal.as_ref()?;
    Some(removal(account, past.finding.as_ref()?, past.removed()))
}

pub(super) fn pending_removal(state: &State, account: &Account) -> Option<Removal> {
    let finding = state.directory_view().pending_finding(AccountRef::of_row(account));
    if ends_access(&finding) { Some(removal(account, &finding, LogTime::NEVER)) } else { None }
}

pub(crate) fn limited(all: impl IntoIterator<Item = Removal>) -> Removals {
    let mut removals = Removals::default();
    let mut bytes = 0;
    for removal in all {
        removals.total += 1;
        bytes += removal.encoded_len();
        if bytes <= LIST_BYTES_MAX {
            removals.listed.push(removal);
        }
    }
    removals
}

pub(super) async fn decide(
    service: &ManagementService,
    call: Call,
    state: State,
    request: DecideRemovalsRequest,
) -> Result<DecideRemovalsResponse, Status> {
    let mut reason = None;
    if !request.reason.is_empty() {
        let named = Reason::named(&request.reason);
        reason = Some(named.ok_or_else(|| Status::invalid_argument("unknown removal reason"))?);
    }
    Box::pin(wait_for_due_removals(service, &call, state, &request.connector)).await?;

    let command = DecideRemovals {
        reason: reason.as_ref().map(Reason::to_message),
        connector_id: request.connector,
        version: request.version,
        approves: request.approve,
    };
    service.server.directory.send(call, command).await?;
    Ok(DecideRemovalsResponse {})
}

/// A decision is refused unless it covers exactly the pending removals, but the operator has seen only the
/// held ones. So it waits until the leader has carried out the others, such as a leaver of the last second.
async fn wait_for_due_removals(
    service: &ManagementService,
    call: &Call,
    mut state: State,
    connector: &str,
) -> Result<(), Status> {
    let server = service.server;
    let Some(followed) = server.followed_connector(&state, connector) else { return Ok(()) };

    let until = Instant::now() + DUE_WAIT_MAX;
    while Instant::now() < until {
        let followed = followed.clone();
        let has_due =
            move |view: &View<'_>| Ok(!followed.review(server, view.state).due.is_empty());
        if !service.search(call, state, has_due).await? {
            break;
        }
        sleep(DUE_POLL_INTERVAL).await;
        state = server.reader.local();
    }
    Ok(())
}
