//! Locks of users, and their confirmations by clusters.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{self as log, LockUser, ReleaseFromLock, UnlockUser};
use muster_proto::v1::{
    ClusterLock, DescribeLockRequest, DescribeLockResponse, ListLocksRequest, ListLocksResponse,
    LockState, LockStatus, LockUserRequest, LockUserResponse, ProbeOutcome, ReleaseFromLockRequest,
    ReleaseFromLockResponse, UnlockUserRequest, UnlockUserResponse, UserLock,
};
use muster_replica::{Call, CallError};
use muster_state::auth::user_name::{UserName, check_user};
use muster_state::directory::findings::is_absent;
use muster_state::fleet::Cluster;
use muster_state::fleet::health::status::Status as Health;
use muster_state::identity::accounts::AccountRef;
use muster_state::management::locks::was_locked;
use muster_state::rejection::invalid;
use muster_state::{LogTime, State};
use muster_views::shell::quote;
use tonic::Status;

use super::enrollment::token_message;
use super::{ManagementService, View, remaining_access, review};
use crate::{guards, repetition};

const PAGE_MAX: usize = 500;
/// Clusters of each state in a description.
const LISTED_MAX: usize = 1000;

/// A name without a prefix means a user.
pub(super) fn with_prefix(name: &str) -> String {
    if name.contains(':') { name.to_owned() } else { UserName::of_address(name).into_principal() }
}

pub(super) async fn lock(
    service: &ManagementService,
    call: Call,
    state: State,
    request: LockUserRequest,
) -> Result<LockUserResponse, Status> {
    let command = LockUser { user: with_prefix(&request.user), reason: request.reason };
    let was_last_administrator = guards::is_last_administrator(&state, &command.user);
    let ending_tokens = state.people().enrollment_tokens_of(&command.user);
    let ended_enrollment_tokens = ending_tokens.into_iter().map(token_message).collect();
    let log::LockApplied {
        lock,
        was_locked,
        tokens,
        refresh_tokens,
        sessions,
        is_known,
        has_withdrawn_keys,
    } = service.server.session.send(call, command).await?;
    let lock = lock.as_ref().map(lock_message);
    Ok(LockUserResponse {
        lock,
        was_locked,
        tokens,
        refresh_tokens,
        sessions,
        known: is_known,
        keys_withdrawn: has_withdrawn_keys,
        ended_enrollment_tokens,
        was_last_administrator,
    })
}

pub(super) async fn unlock(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: UnlockUserRequest,
) -> Result<UnlockUserResponse, Status> {
    if let Some(response) = repetition::first_response(&mut call, &state, &request) {
        return Ok(response);
    }
    let user = with_prefix(&request.user);
    let lock = state.people().locks_to_end(&user).first().map(|lock| lock.user.clone());
    let was_locked = lock.is_some() || state.management().has_orphaned_lock(&user);
    if !was_locked && let Some(lock) = state.people().applying_lock(&user) {
        return Err(refused_by_other_lock(&state, &user, lock));
    }
    let response = UnlockUserResponse { was_locked, lock: lock.unwrap_or_default() };
    let call = repetition::with_response(call, &response);
    service.server.session.send(call, UnlockUser { user }).await?;
    Ok(response)
}

fn refused_by_other_lock(state: &State, user: &str, lock: &log::UserLock) -> Status {
    let mut text =
        format!("the account of this address is locked as {}: unlock that user", lock.user);
    text.extend(["; if this is another person, run muster user release ", &quote(user)]);
    if !state.management().locks().is_locked(user) {
        text.extend([" --account ACCOUNT, with one of: ", &lock_message(lock).accounts.join(", ")]);
    }
    Status::failed_precondition(text)
}

pub(super) async fn release(
    service: &ManagementService,
    call: Call,
    state: State,
    request: ReleaseFromLockRequest,
) -> Result<ReleaseFromLockResponse, Status> {
    let user = with_prefix(&request.user);
    let lock = state.people().applying_lock(&user).cloned();
    if request.account.is_empty() && !request.force {
        let address = user.clone();
        service.search(&call, state, move |view| require_no_roles(view, address)).await?;
        if lock.is_none() {
            return Err(CallError::Rejected(invalid("user", "no lock refuses this address")).into());
        }
    }
    let before = lock.unwrap_or_default();
    service.server.session.send(call, ReleaseFromLock { user, account: request.account }).await?;

    let after = service.server.reader.local();
    let locks = after.management().locks();
    let by_account = before.accounts.iter().flat_map(|id| locks.of_account(AccountRef::of_id(id)));
    let lock = locks.of_address(&before.user).chain(by_account).next().map(lock_message);
    Ok(ReleaseFromLockResponse { lock })
}

/// Pachyderm binds roles to the address, so its next owner would get them.
fn require_no_roles(view: &View<'_>, user: String) -> Result<(), Status> {
    let roles = remaining_access::roles_of(view, vec![user])?.items;
    let Some(first) = roles.first() else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "the next owner of the address would get its roles, such as {}: withdraw them with \
         WithdrawRoles, or set force",
        first.description
    )))
}

pub(super) fn lock_message(lock: &log::UserLock) -> UserLock {
    UserLock {
        user: lock.user.clone(),
        reason: lock.reason.clone(),
        locked_by: lock.locked_by.clone(),
        locked_at: lock.locked().to_proto(),
        unlocked_at: lock.unlocked().to_proto(),
        id_tokens_expire_at: lock.id_tokens_until().to_proto(),
        id_tokens_ended: lock.id_tokens_ended_us > 0,
        accounts: lock.accounts.iter().map(|id| AccountRef::of_id(id).name()).collect(),
        other_names: lock.spellings.clone(),
        matched_nobody: lock.has_no_match,
    }
}

/// How far a managed cluster has applied and enforces the locks.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LockEnforcement {
    /// The revision up to which an agent has applied the locks. It never decreases.
    applied: u64,
    /// Whether the applied locks are in force now.
    is_enforcing: bool,
    /// Why the cluster is not expected to confirm a lock soon.
    obstacle: Option<String>,
}

impl LockEnforcement {
    fn of(view: &View<'_>, id: &str, cluster: &Cluster) -> Option<LockEnforcement> {
        let conditions = view.state.agents().conditions(id, view.now)?;
        let health = cluster.health.status;
        let failure = conditions.lock_obstacle().map(str::to_owned);
        // A failed probe shows that the agent and pachd both respond, so a lock can still arrive.
        let mut probes = cluster.report.iter().flat_map(|report| &report.probes);
        let has_failed_probe = probes.any(|probe| probe.outcome == i32::from(ProbeOutcome::Failed))
            && !view.state.evaluator().is_absent(cluster, view.now);
        let silence = (health >= Health::Late && !has_failed_probe)
            .then(|| format!("the cluster is {}", health.name()));
        Some(LockEnforcement {
            applied: view.state.management().clusters().report(id)?.locks,
            is_enforcing: !view.state.agents().are_locks_bypassed(id, view.now),
            obstacle: failure.or(silence),
        })
    }
}

/// An unlock needs no enforcement.
fn lock_state(enforcement: Option<&LockEnforcement>, lock: &log::UserLock) -> LockState {
    let Some(enforcement) = enforcement else { return LockState::Unmanaged };
    if enforcement.applied >= lock.revision && (enforcement.is_enforcing || lock.is_unlocked) {
        LockState::Confirmed
    } else if enforcement.obstacle.is_some() {
        LockState::Unreachable
    } else {
        LockState::Pending
    }
}

fn count(status: &mut LockStatus, state: LockState, clusters: u64) {
    match state {
        LockState::Confirmed => status.confirmed += clusters,
        LockState::Pending => status.pending += clusters,
        LockState::Unreachable => status.unreachable += clusters,
        LockState::Unmanaged | LockState::Unspecified => status.unmanaged += clusters,
    }
}

/// The active or ended lock of a user.
pub(super) fn find<'a>(view: &View<'a>, name: &str) -> Result<&'a log::UserLock, Status> {
    let user = with_prefix(name);
    check_user(&user).map_err(CallError::Rejected)?;
    let locks = view.state.management().locks();
    let lock = view.state.people().applying_lock(&user).or_else(|| locks.get(&user));
    lock.filter(|lock| was_locked(lock)).ok_or_else(|| Status::not_found("this user has no lock"))
}

pub(super) fn describe(
    view: &View<'_>,
    request: &DescribeLockRequest,
) -> Result<DescribeLockResponse, Status> {
    let lock = find(view, &request.user)?;

    let mut status = LockStatus { lock: Some(lock_message(lock)), ..LockStatus::default() };
    let mut by_state: BTreeMap<LockState, Vec<ClusterLock>> = BTreeMap::new();
    for (id, cluster) in view.members() {
        let enforcement = LockEnforcement::of(view, id, cluster);
        let state = lock_state(enforcement.as_ref(), lock);
        let reason = if state == LockState::Unreachable {
            enforcement.and_then(|enforcement| enforcement.obstacle)
        } else {
            None
        };
        count(&mut status, state, 1);
        let listed = by_state.entry(state).or_default();
        if listed.len() < LISTED_MAX {
            let reason = reason.unwrap_or_default();
            let confirmed_at = view
                .state
                .agents()
                .lock_confirmed_at(id, lock.revision)
                .and_then(LogTime::to_proto);
            listed.push(ClusterLock {
                id: id.to_owned(),
                state: state.into(),
                reason,
                confirmed_at,
            });
        }
    }

    let accounts = lock
        .accounts
        .iter()
        .filter_map(|id| view.state.accounts().stored_account(AccountRef::of_id(id)));
    let absent = accounts.filter(|account| is_absent(account));
    Ok(DescribeLockResponse {
        status: Some(status),
        clusters: by_state.into_values().flatten().collect(),
        ends_no_access: lock.has_no_match
            && !lock.is_unlocked
            && !review::has_used_cluster(view, &lock.user),
        released_at: view
            .state
            .management()
            .offboardings()
            .active(&lock.user)
            .and_then(|it| it.begun().to_proto()),
        time: view.now.to_proto(),
        absent_from: absent.map(|it| AccountRef::of_row(it).connector.to_owned()).collect(),
    })
}

/// Most clusters have the same enforcement, so each lock is compared with only a few entries.
fn count_by_enforcement(view: &View<'_>) -> BTreeMap<Option<LockEnforcement>, u64> {
    let mut clusters_by_enforcement: BTreeMap<Option<LockEnforcement>, u64> = BTreeMap::new();
    for (id, cluster) in view.members() {
        *clusters_by_enforcement.entry(LockEnforcement::of(view, id, cluster)).or_default() += 1;
    }
    clusters_by_enforcement
}

#[expect(clippy::unnecessary_wraps, reason = "all reads of the service have one signature")]
pub(super) fn list(
    view: &View<'_>,
    request: &ListLocksRequest,
) -> Result<ListLocksResponse, Status> {
    let locks = view.search.scan(view.state.management().locks().iter_after(&request.page_token));
    let mut locks =
        locks.filter(|it| (request.include_unlocked && was_locked(it)) || !it.is_unlocked);
    let page: Vec<&log::UserLock> = locks.by_ref().take(PAGE_MAX).collect();
    let next_page_token = locks.next().and(page.last()).map(|it| it.user.clone());

    let clusters_by_enforcement =
        if page.is_empty() { BTreeMap::new() } else { count_by_enforcement(view) };
    let status = |lock| {
        let mut status = LockStatus { lock: Some(lock_message(lock)), ..LockStatus::default() };
        for (enforcement, clusters) in &clusters_by_enforcement {
            count(&mut status, lock_state(enforcement.as_ref(), lock), *clusters);
        }
        status
    };

    let is_first_page = request.page_token.is_empty();
    let orphaned = view.state.management().orphaned_locks().map(|(_, user)| user);
    let orphaned: BTreeSet<&str> = orphaned.take_while(|_| is_first_page).collect();
    Ok(ListLocksResponse {
        lost: orphaned.into_iter().take(PAGE_MAX).map(str::to_owned).collect(),
        locks: page.into_iter().map(status).collect(),
        next_page_token: next_page_token.unwrap_or_default(),
        time: view.now.to_proto(),
    })
}
