//! Requests the status of the members over the peer connections. The status is opaque here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;

use super::Group;
use crate::copies::Admission;
use crate::net::{Newcomer, NoStatus};
use crate::state_machine::StateMachine;
use crate::types::{GroupMember, ReplicaId};

#[derive(Clone, Debug)]
pub struct PeerStatus {
    pub member: GroupMember,
    pub status: Result<Bytes, NoStatus>,
}

impl<M: StateMachine> Group<M> {
    /// Sets the function that returns the status of this replica to peers. Only the first call has
    /// an effect. The status is limited to 12 KiB.
    pub fn set_status_report(&self, report: impl Fn(&Group<M>) -> Bytes + Send + Sync + 'static) {
        let inner = Arc::downgrade(&self.inner);
        let report = move || {
            let inner = inner.upgrade();
            inner.map_or_else(Bytes::new, |inner| report(&Group { inner }))
        };
        let _already_set = self.inner.shared.status_report.set(Box::new(report));
    }

    /// Whether the newcomer may join, given the members that have its name. The caller must have
    /// confirmed the quorum, because all members look silent to an isolated replica.
    pub async fn judge_newcomer(
        &self,
        newcomer: Newcomer<'_>,
        replace_after: Duration,
    ) -> Admission {
        for member in self.record().member_addresses() {
            if member.name != newcomer.name {
                continue;
            }
            let admission = self.inner.peers.judge_newcomer(newcomer, &member, replace_after).await;
            if admission != Admission::Admitted {
                return admission;
            }
        }
        Admission::Admitted
    }

    /// Whether a peer has connected to this replica at the address in its settings. If other regions have
    /// voters, the peer must be in another region, because a name may work only within its own.
    pub fn is_own_address_confirmed(&self) -> bool {
        let record = self.record();
        let own_region = record.region(self.inner.shared.me);
        let is_remote =
            |id: ReplicaId| !record.region(id).is_empty() && record.region(id) != own_region;

        let witnesses = self.inner.peers.address_witnesses();
        if record.voters().any(|voter| is_remote(voter.member.id)) {
            return witnesses.into_iter().any(is_remote);
        }
        !witnesses.is_empty()
    }

    /// Requests the status of all other members. That takes longer on slow links, but at most 8 seconds.
    pub async fn request_peer_status(&self) -> Vec<PeerStatus> {
        let me = self.inner.shared.me;
        let mut requests = JoinSet::new();
        for member in self.record().member_addresses() {
            if member.id == me {
                continue;
            }
            let peers = self.inner.peers.clone();
            requests.spawn(async move {
                let report = peers.request_status(&member).await;
                PeerStatus { member, status: report }
            });
        }
        let mut all = requests.join_all().await;
        all.sort_by(|one, other| one.member.name.cmp(&other.member.name));
        all
    }
}
