//! The command that checks and stores heartbeats.

use std::sync::Arc;

use muster_log::{
    Beat, BeatOutcome, FleetEvent, FleetEventKind, HeartbeatsRecorded, RecordHeartbeats, Rejection,
    RejectionKind, reply,
};

use super::Fleet;
use crate::access::AccessRule;
use crate::access::AccessRule::Open;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::license::StoredLicense;
use crate::monitoring::attributes::check_report;
use crate::names::check_visible;
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{State, limits, rejection, secret};

/// Records each heartbeat with a valid ID and secret; the reply contains the license as of this
/// entry. Without a license nothing is recorded.
impl ReplicatedCommand for RecordHeartbeats {
    /// Each heartbeat has its own credentials: ID and secret.
    const ACCESS: AccessRule = Open;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        if self.beats.len() > limits::HEARTBEATS_PER_COMMAND_MAX {
            let limit = u64::try_from(limits::HEARTBEATS_PER_COMMAND_MAX).unwrap_or(u64::MAX);
            return Err(rejection::limit_exceeded(RejectionKind::CommandTooLarge, limit));
        }

        let resolves = state.has(Feature::ResolvedUnknownClusters);
        let has_owners = state.has(Feature::CompletedActivations);
        let has_conditions = state.has(Feature::Conditions);
        let State { fleet, licensing, quarantine, identity, management, time, .. } = state;
        let mut record = |heartbeat: &Beat| {
            let outcome = record_heartbeat(fleet, licensing, *time, heartbeat);
            if outcome == BeatOutcome::IdOrSecretInvalid {
                let known = quarantine.len();
                if quarantine.record_unknown(&heartbeat.id, *time) {
                    // The sender is not authenticated.
                    if quarantine.len() > known && check_visible("id", &heartbeat.id).is_ok() {
                        fleet.monitoring.record_event(FleetEvent {
                            kind: FleetEventKind::UnknownClusterHeartbeat.into(),
                            subject: heartbeat.id.clone(),
                            ..FleetEvent::default()
                        });
                    }
                    return BeatOutcome::Quarantined;
                }
                fleet.record_rejected_secret(heartbeat, *time);
            }
            if outcome == BeatOutcome::Recorded && resolves {
                quarantine.resolve(&heartbeat.id);
            }
            if outcome == BeatOutcome::Recorded && has_owners {
                identity.clients.record_heartbeat(&heartbeat.client_id, &heartbeat.id, *time);
                management.record_heartbeat(heartbeat, has_conditions.then_some(*time));
            }
            outcome
        };
        let outcomes = self.beats.iter().map(|heartbeat| record(heartbeat).into()).collect();
        let license = licensing.record().map(|license| license.as_ref().clone());
        Ok(reply::Kind::HeartbeatsRecorded(HeartbeatsRecorded { outcomes, license }))
    }
}

/// Checks first ID and secret, then the license, and records the heartbeat.
pub fn record_heartbeat(
    fleet: &mut Fleet,
    licensing: &StoredLicense,
    now: LogTime,
    heartbeat: &Beat,
) -> BeatOutcome {
    let Ok(secret) = secret::read("secret_digest", &heartbeat.secret_digest) else {
        return BeatOutcome::FieldInvalid;
    };
    fleet.store_heartbeat(heartbeat, &secret, licensing.record().is_some(), now)
}

pub fn check_heartbeat(heartbeat: &Beat) -> Result<(), Rejection> {
    limits::check_text("version", &heartbeat.version, limits::VERSION_BYTES_MAX)?;
    limits::check_text("client_id", &heartbeat.client_id, limits::TEXT_BYTES_MAX)?;
    heartbeat.report.as_ref().map_or(Ok(()), check_report)
}

impl Fleet {
    /// Checks first ID and secret, then the fields and the license, and stores the heartbeat. The
    /// cluster is usually looked up only once, because that is the largest cost in a large fleet.
    fn store_heartbeat(
        &mut self,
        heartbeat: &Beat,
        secret: &Digest,
        has_license: bool,
        now: LogTime,
    ) -> BeatOutcome {
        let Some(mut cluster) = self.clusters.get_mut(heartbeat.id.as_str()) else {
            return BeatOutcome::IdOrSecretInvalid;
        };
        if !cluster.accepts_secret(secret, now) {
            return BeatOutcome::IdOrSecretInvalid;
        }
        if check_heartbeat(heartbeat).is_err() {
            return BeatOutcome::FieldInvalid;
        }
        if !has_license {
            return BeatOutcome::LicenseAbsent;
        }

        self.monitoring.report_heartbeat(&self.counts, now);
        if self.monitoring.has_gap(cluster, now) {
            self.record_gap(&heartbeat.id, now);
            let Some(changed) = self.clusters.get_mut(heartbeat.id.as_str()) else {
                return BeatOutcome::IdOrSecretInvalid;
            };
            cluster = changed;
        }

        let cluster = Arc::make_mut(cluster);
        cluster.use_secret(secret, self.has_agent_secrets && heartbeat.report.is_some(), now);
        let merged =
            self.has_agent_secrets.then(|| self.monitoring.merge_senders(cluster, heartbeat, now));
        let heartbeat = merged.as_deref().unwrap_or(heartbeat);
        let change = self.monitoring.observe_heartbeat(cluster, heartbeat, now);
        cluster.set_version_and_client(&heartbeat.version, &heartbeat.client_id);
        cluster.auth_enabled = heartbeat.auth_enabled;
        cluster.last_heartbeat = now;
        self.monitoring.report_heard(cluster.region());
        if let Some(change) = change {
            self.finish_heartbeat(&heartbeat.id, *change);
        }
        BeatOutcome::Recorded
    }
}
