//! Locks of users, and their confirmations by clusters.

use std::collections::BTreeMap;

use muster_log as log;
use muster_log::{LockUser, UnlockUser};
use muster_proto::v1::{
    ClusterLock, DescribeLockRequest, DescribeLockResponse, ListLocksRequest, ListLocksResponse,
    LockState, LockStatus, LockUserRequest, LockUserResponse, UnlockUserRequest,
    UnlockUserResponse, UserLock,
};
use muster_replica::{Call, CallError};
use muster_state::auth::principal::USER_PREFIX;
use muster_state::fleet::Cluster;
use muster_state::level::Feature;
use muster_state::management::locks::{check_user, was_locked};
use muster_state::monitoring::status::Status as Health;
use muster_state::{LogTime, State};
use tonic::Status;

use super::{ManagementService, View};

const PAGE_MAX: usize = 500;
/// Clusters of each state in a description.
const LISTED_MAX: usize = 1000;

/// A name without a prefix is that of a user.
pub(super) fn with_prefix(name: &str) -> String {
    if name.contains(':') { name.to_owned() } else { format!("{USER_PREFIX}{name}") }
}

pub(super) async fn lock(
    service: &ManagementService,
    call: Call,
    _: State,
    request: LockUserRequest,
) -> Result<LockUserResponse, Status> {
    let command = LockUser { user: with_prefix(&request.user), reason: request.reason };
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
    })
}

pub(super) async fn unlock(
    service: &ManagementService,
    call: Call,
    state: State,
    request: UnlockUserRequest,
) -> Result<UnlockUserResponse, Status> {
    let user = with_prefix(&request.user);
    let was_locked = state.management().locks().is_locked(&user)
        || (state.has(Feature::Accounts) && state.management().has_lost_lock(&user));
    service.server.session.send(call, UnlockUser { user }).await?;
    Ok(UnlockUserResponse { was_locked })
}

pub(super) fn lock_message(lock: &log::UserLock) -> UserLock {
    UserLock {
        user: lock.user.clone(),
        reason: lock.reason.clone(),
        locked_by: lock.locked_by.clone(),
        locked_at: LogTime(lock.locked_us).to_proto(),
        unlocked_at: LogTime(lock.unlocked_us).to_proto(),
        id_tokens_expire_at: LogTime(lock.id_tokens_until_us).to_proto(),
        id_tokens_ended: lock.id_tokens_ended_us > 0,
        accounts: lock
            .accounts
            .iter()
            .map(|id| format!("{}:{}", id.connector_id, id.user_id))
            .collect(),
        other_names: lock.spellings.clone(),
    }
}

/// Why a managed cluster is not expected to confirm a lock soon.
fn obstacle(cluster: &Cluster, report: &log::SyncReport) -> Option<String> {
    if cluster.health.status >= Health::Late {
        return Some(format!("the cluster is {}", cluster.health.status.name()));
    }
    let mut problems = cluster.report.iter().map(|it| &it.problem).chain([&report.problem]);
    problems.find(|it| !it.is_empty()).cloned()
}

/// The revisions of locks that the clusters have confirmed, from which the counts of any lock follow.
#[derive(Default)]
struct Confirmations {
    /// In order.
    reachable: Vec<u64>,
    /// In order.
    unreachable: Vec<u64>,
    unmanaged: u64,
}

impl Confirmations {
    fn of(view: &View<'_>) -> Confirmations {
        let mut all = Confirmations::default();
        for (id, cluster) in view.members() {
            match view.report(id) {
                None => all.unmanaged += 1,
                Some(it) if obstacle(cluster, it).is_some() => all.unreachable.push(it.locks),
                Some(it) => all.reachable.push(it.locks),
            }
        }
        all.reachable.sort_unstable();
        all.unreachable.sort_unstable();
        all
    }

    fn status(&self, lock: &log::UserLock) -> LockStatus {
        let count = |clusters: usize| u64::try_from(clusters).unwrap_or(u64::MAX);
        let behind = |revisions: &[u64]| revisions.partition_point(|it| *it < lock.revision);
        let (pending, unreachable) = (behind(&self.reachable), behind(&self.unreachable));
        LockStatus {
            lock: Some(lock_message(lock)),
            confirmed: count(self.reachable.len() + self.unreachable.len() - pending - unreachable),
            pending: count(pending),
            unreachable: count(unreachable),
            unmanaged: self.unmanaged,
        }
    }
}

pub(super) fn describe(
    view: &View<'_>,
    request: &DescribeLockRequest,
) -> Result<DescribeLockResponse, Status> {
    let user = with_prefix(&request.user);
    check_user(&user).map_err(CallError::Rejected)?;
    let lock = view.state.management().locks().get(&user).filter(|lock| was_locked(lock));
    let lock = lock.ok_or_else(|| Status::not_found("this user has no lock"))?;
    let mut by_state: BTreeMap<LockState, Vec<ClusterLock>> = BTreeMap::new();
    for (id, cluster) in view.members() {
        let (state, reason) = match view.report(id) {
            None => (LockState::Unmanaged, None),
            Some(report) if report.locks >= lock.revision => (LockState::Confirmed, None),
            Some(report) => match obstacle(cluster, report) {
                None => (LockState::Pending, None),
                reason => (LockState::Unreachable, reason),
            },
        };
        let listed = by_state.entry(state).or_default();
        if listed.len() < LISTED_MAX {
            let reason = reason.unwrap_or_default();
            listed.push(ClusterLock { id: id.to_owned(), state: state.into(), reason });
        }
    }
    Ok(DescribeLockResponse {
        status: Some(Confirmations::of(view).status(lock)),
        clusters: by_state.into_values().flatten().collect(),
        time: view.now.to_proto(),
    })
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
    let confirmations =
        if page.is_empty() { Confirmations::default() } else { Confirmations::of(view) };
    let lost = request.page_token.is_empty().then(|| view.state.management().lost_locks());
    Ok(ListLocksResponse {
        lost: lost.into_iter().flatten().take(PAGE_MAX).map(str::to_owned).collect(),
        locks: page.into_iter().map(|it| confirmations.status(it)).collect(),
        next_page_token: next_page_token.unwrap_or_default(),
        time: view.now.to_proto(),
    })
}
