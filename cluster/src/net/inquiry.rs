//! Asks what is running at the addresses of a member.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

use super::connection::{self, ConnectionError};
use super::hello::{InfoRequest, InfoResponse, NO_REPLICA, Reason};
use super::peer_connections::PeerConnections;
use super::{ExcludedProcess, Exclusion, Peers};
use crate::copies::{Admission, Phase, Responder};
use crate::types::GroupMember;

const RESPONDER_TIMEOUT: Duration = Duration::from_secs(2);
/// Four round trips to another continent, with a margin.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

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
}

impl PeerConnections {
    /// Succeeds if the member answers on a new connection, at any of its addresses.
    pub(super) async fn probe(&self, member: &GroupMember) -> Result<(), ConnectionError> {
        let probe = |address: String| async move { self.probe_at(member, &address).await };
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
    ) -> Result<(), ConnectionError> {
        let response = self.request_info(member, address, Wanted::Identity, PROBE_TIMEOUT).await?;
        if response.name != member.name {
            return Err(ConnectionError::Rejected(Reason::WrongReplica));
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
        let request = InfoRequest {
            requester: local.name.clone(),
            report: wanted == Wanted::Report,
            member: Some(NO_REPLICA),
            process: Some(self.process_info()),
            dialled: address.to_owned(),
        };
        let tls = local.tls.as_ref();
        let asked =
            connection::request_info(address, &local.resolver, &member.name, tls, &request, limit);
        timeout(limit, asked).await.unwrap_or(Err(ConnectionError::TimedOut))
    }
}

impl Peers {
    /// Asks at all addresses at once, because a former address may be silent.
    pub(crate) async fn request_status(
        &self,
        member: &GroupMember,
        limit: Duration,
    ) -> Result<Bytes, NoStatus> {
        let connections = &self.shared.connections;
        let ask = |address: String| async move {
            (connections.request_info(member, &address, Wanted::Report, limit).await, address)
        };
        let mut responses: FuturesUnordered<_> =
            connections.addresses(member).into_iter().map(ask).collect();

        let mut failure = NoStatus::Unreachable(ConnectionError::NoAddress.to_string());
        let new_address = connections.address_checks.unreached_address(member);
        while let Some((response, address)) = responses.next().await {
            let status = match response {
                Ok(response) => self.status_in(response, member),
                Err(error) if new_address.as_ref() == Some(&address) => {
                    Err(NoStatus::NewAddress { address, error: error.to_string() })
                }
                Err(error) => Err(NoStatus::Unreachable(error.to_string())),
            };
            match status {
                Ok(_) | Err(NoStatus::Starting) => return status,
                // Any answer, and the failure of a new address, say more than a failed connection.
                Err(other) if matches!(failure, NoStatus::Unreachable(_)) => failure = other,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    fn status_in(&self, response: InfoResponse, member: &GroupMember) -> Result<Bytes, NoStatus> {
        if response.group.is_empty() && response.name == member.name {
            return Err(NoStatus::Empty);
        }
        if response.group != self.shared.connections.local.group.0.to_be_bytes() {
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
        match self.request_status(member, RESPONDER_TIMEOUT).await {
            Ok(_) | Err(NoStatus::Starting) => Responder::Member,
            Err(NoStatus::Empty | NoStatus::Outdated) => Responder::Newcomer,
            Err(_) => Responder::Nothing,
        }
    }
}
