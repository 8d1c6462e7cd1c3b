//! Bootstraps a group from a fixed list of initial members, exactly once. Members of a running
//! group continue to respond (see the listener in `net`), so late replicas and those that lost
//! their disk learn about it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

mod protocol;
mod settings;
#[cfg(test)]
mod tests;

pub use protocol::BootstrapRejection;
pub(crate) use settings::replica_id;
pub use settings::{
    BootstrapRecord, BootstrapSettings, BootstrapSettingsError, DiskId, SettingsMismatch,
    TokenDigest,
};

use self::protocol::{BootstrapAction, BootstrapState, PeerState};
use crate::folder::{DataFolder, FolderError, Identity, Lineage};
use crate::members::JoinInfo;
use crate::net::connection::{self, ConnectionError};
use crate::net::frame::FrameKind;
use crate::net::{PeerTls, hello};
use crate::types::{GroupMember, Timestamp};
use muster_system::tcp::CachingResolver;

const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of a request, and of an incoming connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of incoming connections; further ones are closed and retried by the peer.
const CONNECTIONS_MAX: usize = 64;
const LOGGED_REASONS_MAX: usize = 256;

pub struct BootstrapOptions<'a> {
    /// The data folder, new or with an identity.
    pub folder: &'a mut DataFolder,
    pub plan: BootstrapSettings,
    pub listener: &'a TcpListener,
    pub tls: Option<PeerTls>,
    pub now: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrappedReplica {
    pub identity: Identity,
    /// The initial members, all voters, with their current addresses.
    pub initial_voters: Vec<GroupMember>,
    /// The known members: the initial ones, or for a joined replica those in its join info.
    pub members: Vec<GroupMember>,
}

/// Why a replica cannot start. A restart with the same data folder and settings fails too.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error("{0}; correct the settings, or mount the right data directory")]
    SettingsMismatch(#[from] SettingsMismatch),
    #[error(transparent)]
    Rejected(#[from] BootstrapRejection),
}

/// Restarts an initial member of a group; `None` for a new folder. `listed` contains the current
/// addresses by name, including this replica; it may have changed or be empty.
///
/// # Errors
/// If the folder belongs to another replica, or its group was bootstrapped with another `token`.
pub fn resume(
    folder: &DataFolder,
    me: &str,
    listed: &BTreeMap<String, String>,
    token: Option<TokenDigest>,
) -> Result<Option<BootstrappedReplica>, BootstrapError> {
    let Some(identity) = folder.identity().cloned() else { return Ok(None) };
    folder.check_identity(identity.group, replica_id(identity.group, me), me)?;

    let Some(record) = folder.bootstrap_record() else { return Ok(None) };
    let had_token = !record.has_token(TokenDigest::of(""));
    if had_token && token.is_some_and(|token| !record.has_token(token)) {
        return Err(SettingsMismatch::Token.into());
    }

    let lists_peers = listed.keys().any(|name| name != me);
    if let Err(mismatch) = record.check_names(listed)
        && lists_peers
    {
        tracing::warn!(reason = %mismatch, "ignoring --initial-cluster: the data directory takes precedence");
    }

    let initial_voters = record.initial_voters(identity.group, listed);
    Ok(Some(BootstrappedReplica { identity, members: initial_voters.clone(), initial_voters }))
}

/// Returns immediately if the folder has an identity or there is no other initial member; else
/// waits, without a timeout, until all initial members have stored the bootstrap record.
pub async fn run(options: BootstrapOptions<'_>) -> Result<BootstrappedReplica, BootstrapError> {
    let BootstrapOptions { folder, plan, listener, tls, now } = options;
    if let Some(started) = resume(folder, &plan.me, &plan.members, Some(plan.token))? {
        return Ok(started);
    }
    if let Some(record) = folder.bootstrap_record() {
        record.check(&plan)?;
    }

    let disk = match folder.disk_id() {
        Some(disk) => disk,
        None => folder.set_disk_id(DiskId(rand::random()))?,
    };
    let mut candidate = BootstrapState::new(plan, disk, folder.bootstrap_record().cloned());
    let (state_sender, local_state) = watch::channel(candidate.peer_state());
    let record = tokio::select! {
        record = query_until_started(&mut candidate, folder, tls.clone(), &state_sender) => record?,
        never = serve_peers(listener, tls, &local_state) => never,
    };

    let group = record.group();
    let plan = candidate.plan();
    let identity = Identity {
        group,
        replica: replica_id(group, &plan.me),
        name: plan.me.clone(),
        created: now,
        lineage: Lineage::default(),
    };
    folder.set_identity(identity.clone())?;
    tracing::info!(%group, replica = %identity.replica, name = identity.name, "bootstrapped the group");
    metrics::gauge!("muster_bootstrap_missing_peers").set(0.0);

    let initial_voters = plan.members_of(group);
    Ok(BootstrappedReplica { identity, members: initial_voters.clone(), initial_voters })
}

/// Initializes a new folder for a replica that has joined with [`crate::group::Group::join`]. Does
/// nothing if the folder has the same identity; fails if it has another one.
pub fn join(
    folder: &mut DataFolder,
    join_info: &JoinInfo,
    lineage: Lineage,
    now: Timestamp,
) -> Result<BootstrappedReplica, FolderError> {
    let identity = Identity {
        group: join_info.group,
        replica: join_info.replica,
        name: join_info.name.clone(),
        created: now,
        lineage,
    };
    folder.set_joined_identity(identity, join_info)?;
    tracing::info!(
        group = %join_info.group,
        replica = %join_info.replica,
        name = join_info.name,
        "joining the group"
    );
    joined(folder).ok_or_else(|| folder.other_identity(join_info))
}

/// The result of [`join`], for later starts; `None` for a new folder and for an initial member.
pub fn joined(folder: &DataFolder) -> Option<BootstrappedReplica> {
    let identity = folder.identity()?.clone();
    let JoinInfo { initial_voters, members, .. } = folder.join_info()?.clone();
    Some(BootstrappedReplica { identity, initial_voters, members })
}

async fn query_until_started(
    candidate: &mut BootstrapState,
    folder: &mut DataFolder,
    tls: Option<PeerTls>,
    state_sender: &watch::Sender<PeerState>,
) -> Result<BootstrapRecord, BootstrapError> {
    let resolver = CachingResolver::default();
    let mut logged = BTreeSet::new();
    loop {
        match candidate.next_action()? {
            BootstrapAction::Start(record) => return Ok(record),
            BootstrapAction::StoreRecord(record) => {
                folder.store_bootstrap_record(candidate.disk(), record.clone())?;
                candidate.record_stored(record);
                state_sender.send_replace(candidate.peer_state());
                continue;
            }
            BootstrapAction::Wait => {}
        }

        for (name, response) in query_peers(candidate.plan(), tls.as_ref(), &resolver).await {
            match response {
                Ok(response) => candidate.handle_response(&name, response),
                Err(reason) => candidate.handle_failure(&name, reason),
            }
        }
        report_missing_conditions(candidate, &mut logged);

        if matches!(candidate.next_action()?, BootstrapAction::Wait) {
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }
}

/// Counts what prevents the bootstrap, and logs it if one of the reasons is not in `logged` yet.
fn report_missing_conditions(candidate: &BootstrapState, logged: &mut BTreeSet<String>) {
    let obstacles: Vec<_> = candidate.missing_conditions().collect();
    #[expect(clippy::cast_precision_loss, reason = "a handful")]
    metrics::gauge!("muster_bootstrap_missing_peers").set(obstacles.len() as f64);

    let is_new = obstacles.iter().any(|obstacle| !logged.contains(obstacle));
    if is_new && logged.len() < LOGGED_REASONS_MAX {
        tracing::warn!(reason = obstacles.join("; "), "cannot bootstrap the group yet, retrying");
        logged.extend(obstacles);
    }
}

/// Queries all peers once. Returns the results by the name that each peer should have.
async fn query_peers(
    plan: &BootstrapSettings,
    tls: Option<&PeerTls>,
    resolver: &CachingResolver,
) -> BTreeMap<String, Result<PeerState, String>> {
    let mut requests = JoinSet::new();
    for (name, address) in plan.others() {
        let name = name.to_owned();
        let address = address.to_owned();
        let tls = tls.cloned();
        let resolver = resolver.clone();
        let request = hello::InfoRequest {
            requester: plan.me.clone(),
            report: false,
            member: None,
            process: None,
            dialled: String::new(),
            relay_to: None,
        };
        requests.spawn(async move {
            let response = connection::request_info(
                &address,
                &resolver,
                &name,
                tls.as_ref(),
                &request,
                REQUEST_TIMEOUT,
            )
            .await;
            (name, response)
        });
    }

    let mut responses = BTreeMap::new();
    while let Some(finished) = requests.join_next().await {
        let Ok((name, response)) = finished else { continue };
        let response = response
            .map_err(|error| error.to_string())
            .and_then(|response| PeerState::try_from(response).map_err(|error| error.to_string()));
        responses.insert(name, response);
    }
    responses
}

async fn serve_peers(
    listener: &TcpListener,
    tls: Option<PeerTls>,
    local_state: &watch::Receiver<PeerState>,
) -> ! {
    let tls = Arc::new(tls);
    let mut connections = JoinSet::new();
    let mut logged = BTreeSet::new();
    loop {
        let accepted = listener.accept().await;
        while let Some(ended) = connections.try_join_next() {
            // With TLS, this side knows more about the cause than the peer.
            if let Ok(Err(error @ ConnectionError::Tls(_))) = ended
                && logged.len() < LOGGED_REASONS_MAX
                && logged.insert(error.to_string())
            {
                tracing::warn!(%error, "connection to the peer port failed");
            }
        }

        match accepted {
            Ok((stream, _)) if connections.len() < CONNECTIONS_MAX => {
                let tls = Arc::clone(&tls);
                let local_state = local_state.clone();
                connections.spawn(async move {
                    let responded = serve_peer(stream, tls.as_ref().as_ref(), &local_state);
                    let responded = tokio::time::timeout(REQUEST_TIMEOUT, responded).await;
                    responded.unwrap_or(Err(ConnectionError::TimedOut))
                });
            }
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                tokio::time::sleep(ROUND_INTERVAL).await;
            }
        }
    }
}

async fn serve_peer(
    stream: TcpStream,
    tls: Option<&PeerTls>,
    local_state: &watch::Receiver<PeerState>,
) -> Result<(), ConnectionError> {
    let (mut channel, _) = connection::accept(stream, tls).await?;
    if connection::receive(&mut channel).await?.kind != FrameKind::InfoRequest {
        // A running member has sent a hello, and will retry after the rejection.
        let rejection = hello::HelloRejection { reason: hello::Reason::NotBootstrapped as i32 };
        return connection::send(&mut channel, FrameKind::Rejection, &rejection).await;
    }
    let response: hello::InfoResponse = local_state.borrow().clone().into();
    connection::send(&mut channel, FrameKind::InfoResponse, &response).await
}
