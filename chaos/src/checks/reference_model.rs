//! REF-1: responses to commands on licenses and clusters equal those of a small independent model.

use std::collections::BTreeMap;

use bytes::Bytes;
use muster_log::command::Kind;
use muster_log::{BeatOutcome, Command, License, RejectionKind, Reply, reply};
use prost::Message as _;

use crate::checks::identity_model::IdentityModel;
use crate::checks::{Violation, require};

/// The current secret of a cluster, and the previous one while it is still valid.
#[derive(Clone, Debug, Default)]
struct Secrets {
    current: Bytes,
    previous: Option<Bytes>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ReferenceModel {
    license: Option<License>,
    clusters: BTreeMap<String, Secrets>,
    /// Id and secret of the cluster entry of this server, which does not count towards the license
    /// limit.
    own_cluster: Option<(String, Bytes)>,
    stored_responses: BTreeMap<String, Bytes>,
    pub(crate) identity_model: IdentityModel,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ResponseSummary {
    Done,
    Activated,
    EnterpriseState,
    Heartbeats(Vec<BeatOutcome>),
    Rejected(RejectionKind),
}

impl ReferenceModel {
    /// Checks the response to `command`, applied at log time `now`, microseconds.
    pub(crate) fn check(
        &mut self,
        command: Command,
        now: u64,
        answer: &Bytes,
    ) -> Result<(), Violation> {
        if let Some(first) = self.stored_responses.get(&command.request_id) {
            return require(first == answer, "REF-1", || {
                format!("the retry of {} received a different response", command.request_id)
            });
        }
        // `authorization` checks the commands that only concern auth.
        let Some(expected) = self.apply(&command, now) else { return Ok(()) };
        let found = summarize(answer);
        require(found.as_ref() == Some(&expected), "REF-1", || {
            format!("the response to {command:?} is {found:?} instead of {expected:?}")
        })?;
        if !command.request_id.is_empty() && !matches!(found, Some(ResponseSummary::Rejected(_))) {
            self.stored_responses.insert(command.request_id, answer.clone());
        }
        Ok(())
    }

    fn apply(&mut self, command: &Command, now: u64) -> Option<ResponseSummary> {
        Some(match command.kind.as_ref()? {
            Kind::ActivateLicense(it) => {
                self.license.clone_from(&it.license);
                ResponseSummary::Activated
            }
            Kind::RemoveLicenseAndClusters(_) => {
                self.license = None;
                self.clusters.clear();
                ResponseSummary::Done
            }
            Kind::AddCluster(it) => {
                let max = self.license.as_ref().and_then(|license| license.max_clusters);
                let own =
                    self.own_cluster.as_ref().is_some_and(|(id, _)| self.clusters.contains_key(id));
                let counted = self.clusters.len() as u64 - u64::from(own);
                let full = max.is_some_and(|max| counted >= max);

                if !self.has_valid_license(now) {
                    ResponseSummary::Rejected(RejectionKind::LicenseNotActive)
                } else if self.clusters.contains_key(&it.id) {
                    ResponseSummary::Rejected(RejectionKind::ClusterIdTaken)
                } else if full {
                    ResponseSummary::Rejected(RejectionKind::LicensedClustersExhausted)
                } else {
                    let secrets = Secrets { current: it.secret_digest.clone(), previous: None };
                    self.clusters.insert(it.id.clone(), secrets);
                    ResponseSummary::Done
                }
            }
            Kind::UpdateCluster(it) => match self.clusters.get_mut(&it.id) {
                None => ResponseSummary::Rejected(RejectionKind::ClusterUnknown),
                Some(secrets) => {
                    let changes = !it.secret_digest.is_empty();
                    if changes && secrets.current != it.secret_digest {
                        let before = secrets.current.clone();
                        *secrets =
                            Secrets { current: it.secret_digest.clone(), previous: Some(before) };
                    }
                    ResponseSummary::Done
                }
            },
            Kind::DeleteCluster(it) => {
                self.clusters.remove(&it.id);
                ResponseSummary::Done
            }
            Kind::RecordHeartbeats(it) => ResponseSummary::Heartbeats(
                it.beats.iter().map(|beat| self.heartbeat(&beat.id, &beat.secret_digest)).collect(),
            ),
            Kind::ActivateEnterprise(it) => {
                let heartbeat = it.beat.as_ref()?;
                match self.heartbeat(&heartbeat.id, &heartbeat.secret_digest) {
                    BeatOutcome::Recorded => {
                        self.own_cluster =
                            Some((heartbeat.id.clone(), heartbeat.secret_digest.clone()));
                        ResponseSummary::Done
                    }
                    BeatOutcome::LicenseAbsent => {
                        ResponseSummary::Rejected(RejectionKind::LicenseAbsent)
                    }
                    _ => ResponseSummary::Rejected(RejectionKind::IdOrSecretInvalid),
                }
            }
            Kind::HeartbeatEnterprise(_) => match self.own_cluster.clone() {
                None => ResponseSummary::Rejected(RejectionKind::EnterpriseNotActivated),
                Some((id, secret)) => match self.heartbeat(&id, &secret) {
                    BeatOutcome::LicenseAbsent => {
                        ResponseSummary::Rejected(RejectionKind::LicenseAbsent)
                    }
                    _ => ResponseSummary::EnterpriseState,
                },
            },
            kind => match self.identity_model.apply(kind)? {
                Ok(()) => ResponseSummary::Done,
                Err(no) => ResponseSummary::Rejected(no),
            },
        })
    }

    fn heartbeat(&mut self, id: &str, shown: &Bytes) -> BeatOutcome {
        let has_license = self.license.is_some();
        let Some(secrets) = self.clusters.get_mut(id) else {
            return BeatOutcome::IdOrSecretInvalid;
        };
        if secrets.current != *shown && secrets.previous.as_ref() != Some(shown) {
            return BeatOutcome::IdOrSecretInvalid;
        }
        if !has_license {
            return BeatOutcome::LicenseAbsent;
        }
        if secrets.current == *shown {
            secrets.previous = None;
        }
        BeatOutcome::Recorded
    }

    fn has_valid_license(&self, now: u64) -> bool {
        let expires = self.license.as_ref().and_then(|license| license.expires);
        let seconds = expires.and_then(|expires| u64::try_from(expires.seconds).ok());
        seconds.is_some_and(|seconds| now <= seconds.saturating_mul(1_000_000))
    }
}

fn summarize(answer: &Bytes) -> Option<ResponseSummary> {
    Some(match Reply::decode(answer.clone()).ok()?.kind? {
        reply::Kind::Done(_) | reply::Kind::ClientCreated(_) => ResponseSummary::Done,
        reply::Kind::LicenseActivated(_) => ResponseSummary::Activated,
        reply::Kind::EnterpriseState(_) => ResponseSummary::EnterpriseState,
        reply::Kind::HeartbeatsRecorded(it) => ResponseSummary::Heartbeats(it.outcomes().collect()),
        reply::Kind::Rejected(it) => ResponseSummary::Rejected(it.kind()),
        _ => return None,
    })
}
