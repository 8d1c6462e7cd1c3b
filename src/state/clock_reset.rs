//! Sets a state's time back. Within a group log time is monotonic; this is for restoring a state
//! whose time a wrong clock has moved far ahead.
//!
//! The state is written to snapshot records, the times in each record are corrected, and the
//! records are loaded again. Most times are either that of a *past* event, which must not be later
//! than the new time, or an *expiry*, which keeps its remaining time.

use muster_log::record::Kind;
use muster_log::{
    AccessChange, AccessHistoryPart, AccessHistoryState, ClusterHealth, ClusterRecord,
    DeletedClusterRecord, Downtime, Incident, ManagementRecords, MonitoringRecord, ReceiverRecord,
    Record, SilenceRecord, UnrecordedTime,
};

use crate::management::history::{PAUSE_MAX, blocks};
use crate::snapshot::StateLoadError;
use crate::{LogTime, State};

impl State {
    /// The same state at the earlier time `now`. Events later than `now` are set to `now`. What has
    /// not expired keeps its remaining time; what expired only because of the wrong clock is valid
    /// again. Authorization codes, refresh tokens, unfinished logins and signing keys are deleted;
    /// the server generates new keys. Fails if an invariant is broken.
    pub fn with_clock_at(mut self, now: LogTime) -> Result<State, StateLoadError> {
        if now >= self.time {
            return Ok(self);
        }
        self.auth.delete_logins();
        self.identity.delete_keys_and_sessions();
        self.directories.forget_times();
        let reset = ClockReset { old: self.time, now };
        State::from_records(self.records().map(|record| reset.record(record)))
    }
}

#[derive(Clone, Copy)]
struct ClockReset {
    /// The time of the state, which is too far ahead.
    old: LogTime,
    now: LogTime,
}

impl ClockReset {
    /// The new time of an event.
    fn past(self, time: LogTime) -> LogTime {
        time.min(self.now)
    }

    fn past_if_any(self, time: Option<LogTime>) -> Option<LogTime> {
        time.map(|time| self.past(time))
    }

    /// The new time of an expiry. What has not expired keeps its remaining time.
    fn expiry(self, time: LogTime) -> LogTime {
        if time > self.old { self.now + (time - self.old) } else { time }
    }

    /// Keeps only the downtimes that ended before the clock was wrong.
    fn health(self, old: &ClusterHealth) -> Option<ClusterHealth> {
        let is_past = |it: &&Downtime| it.end().is_some_and(|end| end <= self.now);
        let health = ClusterHealth {
            has_incidents: old.has_incidents,
            protection: old
                .protection
                .as_ref()
                .map(|old| old.clone().with_renewed(self.past(old.renewed()))),
            downtimes: old.downtimes.iter().filter(is_past).cloned().collect(),
            days: old.days.iter().filter(|day| day.end() <= self.now).copied().collect(),
            ..ClusterHealth::default()
        }
        .with_downtimes_known_since(old.downtimes_known_since().min(self.now));
        (health != ClusterHealth::default()).then_some(health)
    }

    /// A later start was given as a date, which stays. The leader computes the next occurrence of a
    /// schedule again.
    fn maintenance(self, silence: &mut SilenceRecord) {
        if !silence.schedule.is_empty() {
            silence.set_start(LogTime::NEVER);
            silence.set_end(LogTime::NEVER);
            silence.is_waiting = true;
        } else if !silence.is_waiting {
            silence.set_end(self.expiry(silence.end()));
        }
    }

    fn incident(self, incident: &mut Incident) {
        incident.set_last_seen(self.past_if_any(incident.last_seen()));
        incident.set_outage_start(self.past_if_any(incident.outage_start()));
        incident.set_calm_since(self.past_if_any(incident.calm_since()));
        let events = incident.updates.iter_mut().filter_map(|it| it.event.as_mut());
        events.for_each(|event| event.set_time(self.past(event.time())));
    }

    /// Revisions stay: agents have them, and further ones are greater anyway.
    fn management(self, records: &mut ManagementRecords) {
        // Without `..`, so that a new field does not compile until it has a rule.
        let ManagementRecords {
            counters,
            gaps,
            clusters,
            policies,
            enrollment_tokens,
            locks,
            users,
            history,
            history_parts,
            offboardings,
            lost: _,
            orphaned_locks: _,
            announced_ca: _,
            access_parts: _,
            declared: _,
        } = records;

        if let Some(counters) = counters {
            counters.set_license_changed(self.past(counters.license_changed()));
            counters.set_id_tokens_until(self.expiry(counters.id_tokens_until()));
        }

        // The log will have commands at these times after all.
        gaps.retain(|gap| gap.until() <= self.now);

        for cluster in clusters {
            cluster.set_enrolled(self.past_if_any(cluster.enrolled()));
            cluster.set_reported(self.past(cluster.reported()));
            cluster.set_rotated(self.past(cluster.rotated()));
            cluster.set_pachd_seen(self.past(cluster.pachd_seen()));
            cluster.second_agent_seen_us = cluster.second_agent_seen_us.min(self.now.as_micros());
            if let Some(rotation) = &mut cluster.rotation {
                rotation.set_requested(self.past(rotation.requested()));
            }
        }

        for policy in policies {
            policy.set_updated(self.past(policy.updated()));
        }
        for token in enrollment_tokens {
            token.set_created(self.past(token.created()));
            // An expired token stays expired.
            if token.expires() < self.old {
                token.set_expires(LogTime::NEVER);
            } else {
                token.set_expires(self.now + (token.expires() - self.old));
            }
        }

        for lock in locks {
            lock.set_locked(self.past(lock.locked()));
            lock.set_unlocked(self.past(lock.unlocked()));
            lock.set_id_tokens_ended(self.past_if_any(lock.id_tokens_ended()));
            lock.set_id_tokens_until(self.expiry(lock.id_tokens_until()));
        }
        for offboarding in offboardings {
            offboarding.set_begun(self.past(offboarding.begun()));
            offboarding.heir_denied_us = offboarding.heir_denied_us.min(self.now.as_micros());
        }
        for user in users {
            user.set_seen(self.past(user.seen()));
            user.set_groups_seen(self.past_if_any(user.groups_seen()));
            for login_us in user.cluster_logins_us.values_mut() {
                *login_us = (*login_us).min(self.now.as_micros());
            }
        }

        if let Some(history) = history {
            self.history(history);
        }
        for part in history_parts {
            self.history_part(part);
        }
    }

    /// The true times of the changes under the wrong clock are unknown, so that span becomes a gap.
    fn history(self, history: &mut AccessHistoryState) {
        if history.recorded() <= self.now {
            return;
        }
        history.set_started(self.past(history.started()));
        history.set_recorded(self.now);

        // A jump beyond `PAUSE_MAX` was recorded as an outage, which starts at the last right time.
        history.unrecorded.retain(|span| span.after() < self.now);
        match history.unrecorded.iter_mut().find(|span| span.until() > self.now) {
            Some(span) => span.set_until(self.now),
            None => history.unrecorded.push(
                UnrecordedTime::default().with_after(self.now - PAUSE_MAX).with_until(self.now),
            ),
        }
    }

    fn history_part(self, part: &mut AccessHistoryPart) {
        part.set_complete_from(self.past(part.complete_from()));
        part.set_reported_from(self.past(part.reported_from()));
        let reset = |changes: &mut [AccessChange]| {
            for change in changes {
                change.set_time(self.past(change.time()));
            }
        };
        reset(&mut part.changes);
        if let Some(block) = &mut part.block
            && block.last() > self.now
        {
            let mut changes = blocks::unpack(block);
            reset(&mut changes);
            *block = blocks::pack(changes);
        }
    }

    fn cluster(self, cluster: &mut ClusterRecord) {
        cluster.set_created_at(self.past(cluster.created_at()));
        cluster.set_last_heartbeat(self.past(cluster.last_heartbeat()));
        cluster.set_previous_until(self.expiry(cluster.previous_until()));
        if let Some(attributes) = &mut cluster.attributes {
            attributes.set_maintenance_since(self.past(attributes.maintenance_since()));
            attributes.set_maintenance_until(self.expiry(attributes.maintenance_until()));
            attributes.set_muted_until(self.expiry(attributes.muted_until()));
            for silence in &mut attributes.silences {
                silence.set_start(self.past(silence.start()));
                silence.set_end(self.expiry(silence.end()));
            }
        }
        // The health is evaluated again with a full grace period, which also updates the incidents.
        cluster.health = cluster.health.take().and_then(|old| self.health(&old));
    }

    fn deleted_cluster(self, deleted: &mut DeletedClusterRecord) {
        deleted.set_deleted(self.past(deleted.deleted()));
        if let Some(cluster) = &mut deleted.cluster {
            self.cluster(cluster);
        }
    }

    fn monitoring(self, record: &mut MonitoringRecord) {
        if let Some(own) = &mut record.own_timeline {
            own.periods.retain(|period| period.end().unwrap_or(period.start()) <= self.now);
            own.days.retain(|day| day.end() <= self.now);
            own.set_known_since(self.past(own.known_since()));
        }
        record.maintenance.iter_mut().for_each(|silence| self.maintenance(silence));
        record.set_available_until(LogTime::NEVER);
        record.term = 0;
        record.set_fleet_disrupted(LogTime::NEVER);
        record.outages.clear();
        record.longest_gap = None;
        record.disruptions.clear();
        record.absent_majorities.clear();
        record.event_limits.clear();
    }

    fn receiver(self, receiver: &mut ReceiverRecord) {
        receiver.set_previous_until(self.expiry(receiver.previous_until()));
        receiver.set_failing_since(self.past_if_any(receiver.failing_since()));
        receiver.set_repeated(self.past(receiver.repeated()));
        receiver.set_skipped(self.past_if_any(receiver.skipped()));
        receiver.recipients.clear();
        receiver.set_paused_until(LogTime::NEVER);
        // Retries in the future become due now.
        for it in &mut receiver.failed {
            it.set_next(self.past_if_any(it.next()));
        }
        for it in &mut receiver.results {
            it.set_time(self.past(it.time()));
        }
    }

    /// Corrects all times in one record.
    fn record(self, mut record: Record) -> Record {
        match &mut record.kind {
            Some(Kind::RestartLease(lease)) => lease.set_granted(LogTime::NEVER),
            Some(Kind::Summary(it)) => {
                it.set_time(self.now);
                it.set_clusters_forgotten_until(self.past(it.clusters_forgotten_until()));
            }
            Some(Kind::Enterprise(it)) => it.set_last_heartbeat(self.past(it.last_heartbeat())),
            Some(Kind::Clusters(it)) => {
                for cluster in &mut it.clusters {
                    self.cluster(cluster);
                }
            }
            Some(Kind::Answers(it)) => {
                for answer in &mut it.answers {
                    answer.set_answered(self.past(answer.answered()));
                }
            }
            Some(Kind::Tokens(it)) => {
                for token in &mut it.tokens {
                    token.set_expires(self.expiry(token.expires()));
                }
            }
            Some(Kind::EndedTokens(it)) => {
                for token in &mut it.tokens {
                    token.set_expires(self.expiry(token.expires()));
                }
            }
            Some(Kind::Quarantine(it)) => it.set_since(self.past(it.since())),
            Some(Kind::Strays(it)) => {
                for stray in &mut it.strays {
                    stray.set_last(self.past(stray.last()));
                }
            }
            Some(Kind::Monitoring(it)) => self.monitoring(it),
            Some(Kind::FleetEvents(it)) => {
                for event in &mut it.events {
                    event.set_time(self.past(event.time()));
                }
            }
            Some(Kind::IncidentCounters(it)) => it.bursts.clear(),
            Some(Kind::Incidents(it)) => it.incidents.iter_mut().for_each(|it| self.incident(it)),
            Some(Kind::DeletedAttributes(it)) => {
                for it in &mut it.clusters {
                    it.set_deleted(self.past(it.deleted()));
                }
            }
            Some(Kind::DeletedClusters(it)) => {
                it.clusters.iter_mut().for_each(|deleted| self.deleted_cluster(deleted));
            }
            Some(Kind::Receivers(it)) => {
                for receiver in &mut it.receivers {
                    self.receiver(receiver);
                }
            }
            Some(Kind::Audit(it)) => {
                it.set_window_began(self.past(it.window_began()));
                it.set_deleted_until(self.past(it.deleted_until()));
                it.set_changes_deleted_until(self.past(it.changes_deleted_until()));
            }
            Some(Kind::EndedGrants(it)) => {
                for grant in &mut it.ended {
                    grant.set_until(self.expiry(grant.until()));
                }
            }
            Some(Kind::Memberships(it)) => {
                for it in &mut it.memberships {
                    it.set_claim_reduced(self.past(it.claim_reduced()));
                }
            }
            Some(Kind::Clients(it)) => {
                for client in &mut it.clients {
                    client.set_previous_secret_until(self.expiry(client.previous_secret_until()));
                    if let Some(owner) = &mut client.owner {
                        owner.set_named(LogTime::NEVER);
                        owner.set_unused_until(None);
                    }
                }
            }
            Some(Kind::Management(it)) => self.management(it),
            Some(Kind::UnusedRootToken(it)) => it.set_until(self.expiry(it.until())),
            // Records without times, or whose times must not change: licenses expire at an absolute
            // time, and the hashes of the audit log include its times.
            Some(
                Kind::License(_)
                | Kind::Server(_)
                | Kind::AuthConfiguration(_)
                | Kind::Bindings(_)
                | Kind::Logins(_)
                | Kind::AuditRecords(_)
                | Kind::AuditBlock(_)
                | Kind::Revocations(_)
                | Kind::IdentityConfig(_)
                | Kind::Connectors(_)
                | Kind::SigningKeys(_)
                | Kind::Codes(_)
                | Kind::Refreshes(_)
                | Kind::SignIns(_)
                | Kind::Directory(_),
            )
            | None => {}
        }
        record
    }
}
