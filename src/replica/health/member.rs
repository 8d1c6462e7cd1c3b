//! What replicas tell each other about their health.

use std::collections::BTreeMap;

use bytes::Bytes;
use muster_cluster::group::GroupMemberStatus;
use muster_cluster::links::Contact;
use muster_cluster::types::ReplicaId;
use prost::Message as _;

use super::certificates::ExpiringCertificate;
use super::clocks::ClockReport;
use super::links::{ContactReport, LinkEnd};
use super::rule::Readiness;
use super::{HealthProblem, ProblemKind};

/// A digest of each setting that all voters should share, by its name. Zero means "not set".
pub type SharedSettings = BTreeMap<String, u32>;

/// The digest of a replica's state at a log entry.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StateDigest {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub sha256: Vec<u8>,
    /// The release that has computed it.
    #[prost(string, tag = "3")]
    pub version: String,
}

/// A member of the group, as far as this replica knows it.
#[derive(Clone, Debug, Default)]
pub struct MemberHealth {
    pub(super) id: ReplicaId,
    pub(super) name: String,
    pub(super) peer_address: String,
    pub(super) region: String,
    pub(super) is_voter: bool,
    /// It answers this replica's messages.
    pub(super) responds: bool,
    /// Without a recent health update, the following fields are empty.
    pub(super) has_reported: bool,
    pub(super) problems: Vec<HealthProblem>,
    pub(super) settings: SharedSettings,
    pub(super) digest: Option<StateDigest>,
    pub(super) api_port: u16,
    pub(super) contacts: Option<ContactReport>,
    pub(super) observations: Option<Observations>,
}

/// What only a comparison of all members turns into a problem or an incident.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Observations {
    #[prost(message, required, tag = "1")]
    pub(super) clock: ClockReport,
    #[prost(message, repeated, tag = "2")]
    pub(super) expiring: Vec<ExpiringCertificate>,
    /// Its own check gets through, or clients do.
    #[prost(bool, tag = "3")]
    pub(super) reaches_public_address: bool,
    /// The IDs of the receivers that it has told of a lost quorum.
    #[prost(uint64, repeated, tag = "4")]
    pub(super) alerted_receivers: Vec<u64>,
    /// Names the revision of its installation; empty if it was installed in another way.
    #[prost(string, tag = "5")]
    pub(super) bundle: String,
    /// It has not counted since its start.
    #[prost(bool, tag = "6")]
    pub(super) holds_rollout: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthUpdate {
    #[prost(message, repeated, tag = "1")]
    problems: Vec<ReportedProblem>,
    #[prost(btree_map = "string, fixed32", tag = "2")]
    settings: SharedSettings,
    #[prost(message, optional, tag = "3")]
    digest: Option<StateDigest>,
    #[prost(uint32, tag = "4")]
    api_port: u32,
    #[prost(message, optional, tag = "5")]
    observations: Option<Observations>,
    #[prost(message, optional, tag = "7")]
    contacts: Option<ContactReport>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ReportedProblem {
    #[prost(string, tag = "1")]
    label: String,
    #[prost(string, tag = "2")]
    object: String,
    #[prost(string, tag = "3")]
    text: String,
}

impl MemberHealth {
    /// A member before its health update is read.
    pub fn new(status: &GroupMemberStatus) -> MemberHealth {
        MemberHealth {
            id: status.member.id,
            name: status.member.name.clone(),
            peer_address: status.member.address.clone(),
            region: status.placement.region.clone(),
            is_voter: status.is_voter,
            responds: status.round_trip.is_some(),
            ..MemberHealth::default()
        }
    }

    /// Adds what a replica knows about itself at any time.
    #[must_use]
    pub fn with_report(
        self,
        problems: Vec<HealthProblem>,
        contacts: ContactReport,
    ) -> MemberHealth {
        MemberHealth {
            responds: true,
            has_reported: true,
            problems,
            contacts: Some(contacts),
            ..self
        }
    }

    pub(super) fn health_update(&self) -> Bytes {
        let problems = self.problems.iter().map(|problem| ReportedProblem {
            label: problem.kind.label().to_owned(),
            object: problem.object.clone(),
            text: problem.text.clone(),
        });
        let health_update = HealthUpdate {
            problems: problems.collect(),
            settings: self.settings.clone(),
            digest: self.digest.clone(),
            api_port: self.api_port.into(),
            observations: self.observations.clone(),
            contacts: self.contacts.clone(),
        };
        health_update.encode_to_vec().into()
    }

    /// Problems that only a newer release knows are left out.
    pub(super) fn read_health_update(&mut self, encoded: Bytes) {
        let Ok(health_update) = HealthUpdate::decode(encoded) else { return };
        self.has_reported = true;
        self.settings = health_update.settings;
        self.digest = health_update.digest;
        self.observations = health_update.observations;
        self.contacts = health_update.contacts;
        self.api_port = health_update.api_port.try_into().unwrap_or_default();
        for ReportedProblem { label, object, text } in health_update.problems {
            if let Some(kind) = ProblemKind::with_label(&label) {
                self.problems.push(HealthProblem { object, ..HealthProblem::new(kind, text) });
            }
        }
    }

    /// `None` if it has not judged the peer.
    pub(super) fn contact_with(&self, peer: ReplicaId) -> Option<Contact> {
        self.contacts.as_ref()?.contact_with(peer)
    }

    pub(super) fn link_end(&self) -> LinkEnd<'_> {
        LinkEnd { name: &self.name, peer_address: &self.peer_address }
    }

    pub fn has(&self, problem: &HealthProblem) -> bool {
        self.problems.iter().any(|own| own.is_same(problem))
    }

    pub fn reaches_public_address(&self) -> bool {
        self.observations.as_ref().is_some_and(|own| own.reaches_public_address)
    }

    /// Whether it has told this receiver of a lost quorum.
    pub fn has_alerted(&self, receiver: u64) -> bool {
        self.observations.as_ref().is_some_and(|own| own.alerted_receivers.contains(&receiver))
    }

    /// Whether it could report a lost quorum, and would do so before the replica with this name.
    pub fn alerts_before(&self, name: &str) -> bool {
        self.observations.is_some() && self.name.as_str() < name
    }

    pub(super) fn has_kind(&self, kind: ProblemKind) -> bool {
        self.problems.iter().any(|problem| problem.kind == kind)
    }

    /// Whether it can take over clients. A member that has not reported yet counts as healthy.
    pub(super) fn serves(&self) -> bool {
        let is_disabling = |problem: &HealthProblem| {
            matches!(
                problem.kind.rule().readiness,
                Readiness::Unready | Readiness::UnreadyIfAnyServes
            )
        };
        self.responds && !self.problems.iter().any(is_disabling)
    }

    /// Whether it has compared no state since its start, and could do that now.
    pub fn awaits_comparison(&self) -> bool {
        let is_behind = self.has_kind(ProblemKind::LogStuck) || self.has_kind(ProblemKind::Lagging);
        self.responds && self.has_reported && self.digest.is_none() && !is_behind
    }

    #[cfg(test)]
    pub(super) fn voter(name: &str, kinds: &[ProblemKind]) -> MemberHealth {
        MemberHealth {
            name: name.to_owned(),
            is_voter: true,
            responds: true,
            has_reported: true,
            problems: kinds.iter().map(|kind| HealthProblem::new(*kind, "text")).collect(),
            ..MemberHealth::default()
        }
    }
}

/// Whether more than half of the voters among the `members` meet a condition.
pub(super) fn most_voters(members: &[MemberHealth], meets: impl Fn(&MemberHealth) -> bool) -> bool {
    let voters = members.iter().filter(|member| member.is_voter);
    voters.clone().filter(|voter| meets(voter)).count() > voters.count() / 2
}
