//! Asks what is running at the addresses of a member.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::timeout;

use super::connection::{self, ConnectionError};
use super::hello::{InfoRequest, InfoResponse, NO_REPLICA, Reason};
use super::peer_connections::PeerConnections;
use super::{ExcludedProcess, Exclusion, Peers};
use crate::copies::{Admission, Phase, Responder};
use crate::types::{GroupMember, ReplicaId};

const RESPONDER_TIMEOUT: Duration = Duration::from_secs(2);
/// Four round trips to another continent, with a margin.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// For the status of a member on a local network.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// With [`RELAY_TIME`], this stays below the timeout of the client's request.
const STATUS_TIMEOUT_MAX: Duration = Duration::from_secs(7);
/// How much longer a status may take that passes through another peer.
const RELAY_TIME: Duration = Duration::from_secs(1);

/// Why a member has not reported its status.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NoStatus {
    #[error("{0}")]
    Unreachable(String),
    #[error("it has announced the new peer address {address}, which does not work: {error}")]
    NewAddress { address: String, error: String },
    #[error("its address belongs to a replica of another group")]
    OtherGroup,
    #[error("another replica uses its address")]
    OtherReplica,
    #[error("its data directory is empty, and it is waiting to join")]
    Empty,
    #[error("its data directory is outdated, as after a revert to a snapshot")]
    Outdated,
    #[error("its data directory is marked as a copy; see its log for what to do")]
    Copy,
    #[error("it is running, but does not report its status")]
    Starting,
}

/// A process that asks to join automatically.
#[derive(Clone, Copy, Debug)]
pub struct Newcomer<'a> {
    pub name: &'a str,
    /// The same in all requests of one process.
    pub nonce: &'a str,
    /// Where its request came from.
    pub source: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    Identity,
    Report,
    /// The report of this other member.
    RelayedReport(ReplicaId),
}

impl PeerConnections {
    /// Succeeds if the member answers on a new connection, at any of its addresses.
    pub(super) async fn probe(
        &self,
        member: &GroupMember,
        limit: Duration,
    ) -> Result<(), ConnectionError> {
        let probe = |address: String| async move { self.probe_at(member, &address, limit).await };
        let mut results: FuturesUnordered<_> =
            self.addresses(member).into_iter().map(probe).collect();

        let mut first_failure = None;
        while let Some(result) = results.next().await {
            let Err(error) = result else { return Ok(()) };
            first_failure.get_or_insert(error);
        }
        Err(first_failure.unwrap_or(ConnectionError::NoAddress))
    }

    pub(super) async fn probe_at(
        &self,
        member: &GroupMember,
        address: &str,
        limit: Duration,
    ) -> Result<(), ConnectionError> {
        let response = self.request_info(member, address, Wanted::Identity, limit).await?;
        if response.name != member.name {
            return Err(ConnectionError::Rejected(Reason::WrongReplica));
        }
        if !response.group.is_empty() && response.group != self.local.group.0.to_be_bytes() {
            return Err(ConnectionError::Rejected(Reason::OtherGroup));
        }
        Ok(())
    }

    async fn request_info(
        &self,
        member: &GroupMember,
        address: &str,
        wanted: Wanted,
        limit: Duration,
    ) -> Result<InfoResponse, ConnectionError> {
        let local = &self.local;
        let relay_to = match wanted {
            Wanted::RelayedReport(id) => Some(id.0),
            Wanted::Identity | Wanted::Report => None,
        };
        let request = InfoRequest {
            requester: local.name.clone(),
            report: wanted == Wanted::Report,
            member: Some(NO_REPLICA),
            process: Some(self.process_info()),
            dialled: address.to_owned(),
            relay_to,
        };
        let tls = local.tls.as_ref();
        let asked =
            connection::request_info(address, &local.resolver, &member.name, tls, &request, limit);
        timeout(limit, asked).await.unwrap_or(Err(ConnectionError::TimedOut))
    }

    /// A new connection and its request take three round trips, and one may be repeated.
    fn status_timeout(&self) -> Duration {
        (STATUS_TIMEOUT + 4 * self.local.events.round_trip()).min(STATUS_TIMEOUT_MAX)
    }

    /// The status of a member for a peer that cannot get it itself; empty if there is none.
    pub(super) async fn relay_status(&self, id: ReplicaId) -> Bytes {
        // The peer should not have to wait for a member that is known to be unreachable.
        let Some(member) = self.connected_members().into_iter().find(|it| it.id == id) else {
            return Bytes::new();
        };
        self.request_status(&member, self.status_timeout()).await.unwrap_or_default()
    }

    /// Asks all other connected peers for the status of the member.
    async fn request_relayed_status(&self, id: ReplicaId, limit: Duration) -> Option<Bytes> {
        let mut responses = FuturesUnordered::new();
        for relay in self.connected_members().into_iter().filter(|it| it.id != id) {
            for address in self.addresses(&relay) {
                let relay = relay.clone();
                responses.push(async move {
                    self.request_info(&relay, &address, Wanted::RelayedReport(id), limit).await
                });
            }
        }

        while let Some(response) = responses.next().await {
            if let Ok(response) = response
                && !response.relayed_report.is_empty()
            {
                return Some(response.relayed_report);
            }
        }
        None
    }

    /// Asks at all addresses at once, because a former address may be silent.
    async fn request_status(
        &self,
        member: &GroupMember,
        limit: Duration,
    ) -> Result<Bytes, NoStatus> {
        let ask = |address: String| async move {
            (self.request_info(member, &address, Wanted::Report, limit).await, address)
        };
        let mut responses: FuturesUnordered<_> =
            self.addresses(member).into_iter().map(ask).collect();

        let mut failures = Vec::new();
        let new_address = self.address_checks.unreached_address(member);
        while let Some((response, address)) = responses.next().await {
            let is_recorded = address == member.address;
            let status = match response {
                Ok(response) => self.status_in(response, member),
                Err(error) if new_address.as_ref() == Some(&address) => {
                    Err(NoStatus::NewAddress { address, error: error.to_string() })
                }
                Err(error) => Err(NoStatus::Unreachable(error.to_string())),
            };
            match status {
                Ok(_) | Err(NoStatus::Starting) => return status,
                Err(failure) => failures.push((failure, is_recorded)),
            }
        }

        // Any answer, and the failure of a new address, say more than a failed connection. Among those,
        // the recorded address says more than one that was only guessed.
        let telling = failures.into_iter().max_by_key(|(failure, is_recorded)| {
            (!matches!(failure, NoStatus::Unreachable(_)), *is_recorded)
        });
        let no_address = || NoStatus::Unreachable(ConnectionError::NoAddress.to_string());
        Err(telling.map_or_else(no_address, |(failure, _)| failure))
    }

    fn status_in(&self, response: InfoResponse, member: &GroupMember) -> Result<Bytes, NoStatus> {
        if response.group.is_empty() && response.name == member.name {
            return Err(NoStatus::Empty);
        }
        if response.group != self.local.group.0.to_be_bytes() {
            return Err(NoStatus::OtherGroup);
        }
        if let Some(process) = &response.process {
            if process.replica != member.id.0 {
                return Err(NoStatus::OtherReplica);
            }
            match process.phase() {
                Phase::OldData => return Err(NoStatus::Outdated),
                Phase::Copy => return Err(NoStatus::Copy),
                Phase::Starting | Phase::Running => {}
            }
        }
        if response.report.is_empty() {
            return Err(NoStatus::Starting);
        }
        Ok(response.report)
    }
}

impl Peers {
    /// Asks the member, and if it does not answer soon, also the other peers. So all replicas get the same
    /// statuses, whichever links are broken.
    pub(crate) async fn request_status(&self, member: &GroupMember) -> Result<Bytes, NoStatus> {
        let connections = &self.shared.connections;
        let limit = connections.status_timeout();
        let direct = connections.request_status(member, limit).shared();
        let relayed = async {
            // Usually the member has answered by then, and no other peer is asked.
            drop(timeout(limit / 2, direct.clone()).await);
            connections.request_relayed_status(member.id, limit / 2 + RELAY_TIME).await
        };

        tokio::select! {
            biased;
            Ok(report) = direct.clone() => Ok(report),
            Some(report) = relayed => Ok(report),
            // Only the direct request knows the cause.
            else => direct.await,
        }
    }

    /// Decides whether the newcomer may replace this member, and reports it if both are running.
    pub(crate) async fn judge_newcomer(
        &self,
        newcomer: Newcomer<'_>,
        member: &GroupMember,
        replace_after: Duration,
    ) -> Admission {
        let responder = self.responder(member).await;
        let inbound = &self.shared.inbound;
        let admission = inbound.judge_newcomer(newcomer.nonce, member.id, responder, replace_after);
        if admission == Admission::MemberResponds {
            let address = newcomer.source.to_owned();
            inbound.note_excluded(ExcludedProcess {
                replica: member.id,
                address,
                exclusion: Exclusion::DuplicateName,
            });
        }
        admission
    }

    async fn responder(&self, member: &GroupMember) -> Responder {
        if member.id == self.shared.connections.local.me {
            return Responder::Member;
        }
        match self.shared.connections.request_status(member, RESPONDER_TIMEOUT).await {
            Ok(_) | Err(NoStatus::Starting) => Responder::Member,
            Err(NoStatus::Empty | NoStatus::Outdated) => Responder::Newcomer,
            Err(_) => Responder::Nothing,
        }
    }
}
