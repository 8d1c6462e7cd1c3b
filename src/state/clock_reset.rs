//! Sets a state's time back. Within a group log time is monotonic; this is for restoring a state
//! whose time a wrong clock has moved far ahead.

use muster_log::record::Kind;
use muster_log::{
    ClusterHealth, ClusterRecord, DeletedClusterRecord, Downtime, Incident, ManagementRecords,
    MonitoringRecord, Protection, ReceiverRecord, Record, Silence,
};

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
        let reset = ClockReset { old: self.time.as_micros(), now: now.as_micros() };
        State::from_records(self.records().map(|record| reset.record(record)))
    }
}

#[derive(Clone, Copy)]
struct ClockReset {
    /// The time of the state, which is too far ahead.
    old: u64,
    now: u64,
}

impl ClockReset {
    fn adjust_past(self, time: &mut u64) {
        *time = (*time).min(self.now);
    }

    /// Adjusts an expiry; 0 = never.
    fn adjust_expiry(self, time: &mut u64) {
        if *time > self.old {
            *time = *time - self.old + self.now;
        }
    }

    /// Keeps only the downtimes that ended before the clock was wrong.
    fn health(self, old: &ClusterHealth) -> Option<ClusterHealth> {
        let is_past = |it: &&Downtime| (1..=self.now).contains(&it.end_us);
        let health = ClusterHealth {
            has_incidents: old.has_incidents,
            protection: old
                .protection
                .clone()
                .map(|old| Protection { renewed_us: old.renewed_us.min(self.now), ..old }),
            downtimes: old.downtimes.iter().filter(is_past).cloned().collect(),
            days: old.days.iter().filter(|day| day.end_us <= self.now).copied().collect(),
            downtimes_known_since_us: old.downtimes_known_since_us.min(self.now),
            ..ClusterHealth::default()
        };
        (health != ClusterHealth::default()).then_some(health)
    }

    /// A later start was given as a date, which stays. The leader computes the next occurrence of a
    /// schedule again.
    fn maintenance(self, window: &mut Silence) {
        if !window.schedule.is_empty() {
            window.start_us = 0;
            window.end_us = 0;
            window.is_waiting = true;
        } else if !window.is_waiting {
            self.adjust_expiry(&mut window.end_us);
        }
    }

    fn incident(self, incident: &mut Incident) {
        self.adjust_past(&mut incident.last_seen_us);
        self.adjust_past(&mut incident.calm_since_us);
        let events = incident.updates.iter_mut().filter_map(|it| it.event.as_mut());
        events.for_each(|event| self.adjust_past(&mut event.time_us));
    }

    /// Revisions stay: agents have them, and further ones are greater anyway.
    fn management(self, records: &mut ManagementRecords) {
        if let Some(counters) = &mut records.counters {
            self.adjust_past(&mut counters.license_changed_us);
            self.adjust_expiry(&mut counters.id_tokens_until_us);
        }

        // The log will have commands at these times after all.
        records.gaps.retain(|gap| gap.until_us <= self.now);

        for cluster in &mut records.clusters {
            let requested = cluster.rotation.as_mut().map(|it| &mut it.requested_us);
            let times = [
                &mut cluster.enrolled_us,
                &mut cluster.reported_us,
                &mut cluster.rotated_us,
                &mut cluster.pachd_seen_us,
            ];
            times.into_iter().chain(requested).for_each(|time| self.adjust_past(time));
        }

        for policy in &mut records.policies {
            self.adjust_past(&mut policy.updated_us);
        }
        for token in &mut records.enrollment_tokens {
            self.adjust_past(&mut token.created_us);
            // An expired token stays expired.
            token.expires_us = token.expires_us.checked_sub(self.old).map_or(0, |it| self.now + it);
        }

        for lock in &mut records.locks {
            self.adjust_past(&mut lock.locked_us);
            self.adjust_past(&mut lock.unlocked_us);
            self.adjust_past(&mut lock.id_tokens_ended_us);
            self.adjust_expiry(&mut lock.id_tokens_until_us);
        }
        for user in &mut records.users {
            self.adjust_past(&mut user.seen_us);
            self.adjust_past(&mut user.groups_seen_us);
        }
    }

    fn cluster(self, cluster: &mut ClusterRecord) {
        self.adjust_past(&mut cluster.created_at_us);
        self.adjust_past(&mut cluster.last_heartbeat_us);
        self.adjust_expiry(&mut cluster.previous_until_us);
        if let Some(attributes) = &mut cluster.attributes {
            self.adjust_past(&mut attributes.maintenance_since_us);
            self.adjust_expiry(&mut attributes.maintenance_until_us);
            self.adjust_expiry(&mut attributes.muted_until_us);
            for silence in &mut attributes.silences {
                self.adjust_past(&mut silence.start_us);
                self.adjust_expiry(&mut silence.end_us);
            }
        }
        // The health is evaluated again with a full grace period, which also updates the incidents.
        cluster.health = cluster.health.take().and_then(|old| self.health(&old));
    }

    fn deleted_cluster(self, deleted: &mut DeletedClusterRecord) {
        self.adjust_past(&mut deleted.deleted_us);
        if let Some(cluster) = &mut deleted.cluster {
            self.cluster(cluster);
        }
    }

    fn monitoring(self, record: &mut MonitoringRecord) {
        if let Some(own) = &mut record.own_timeline {
            own.periods.retain(|period| period.start_us.max(period.end_us) <= self.now);
            own.days.retain(|day| day.end_us <= self.now);
            self.adjust_past(&mut own.known_since_us);
        }
        record.maintenance.iter_mut().for_each(|window| self.maintenance(window));
        record.available_until_us = 0;
        record.term = 0;
        record.fleet_disrupted_us = 0;
        record.outages.clear();
        record.longest_gap = None;
        record.disruptions.clear();
        record.absent_majorities.clear();
        record.event_limits.clear();
    }

    fn receiver(self, receiver: &mut ReceiverRecord) {
        self.adjust_expiry(&mut receiver.previous_until_us);
        self.adjust_past(&mut receiver.failing_since_us);
        self.adjust_past(&mut receiver.repeated_us);
        self.adjust_past(&mut receiver.skipped_us);
        receiver.recipients.clear();
        receiver.paused_until_us = 0;
        // Retries in the future become due now.
        receiver.failed.iter_mut().for_each(|it| self.adjust_past(&mut it.next_us));
        receiver.results.iter_mut().for_each(|it| self.adjust_past(&mut it.time_us));
    }

    fn record(self, mut record: Record) -> Record {
        match &mut record.kind {
            Some(Kind::RestartLease(lease)) => lease.granted_us = 0,
            Some(Kind::Summary(it)) => {
                it.time_us = self.now;
                self.adjust_past(&mut it.clusters_forgotten_until_us);
            }
            Some(Kind::Enterprise(it)) => self.adjust_past(&mut it.last_heartbeat_us),
            Some(Kind::Clusters(it)) => {
                for cluster in &mut it.clusters {
                    self.cluster(cluster);
                }
            }
            Some(Kind::Answers(it)) => {
                it.answers.iter_mut().for_each(|answer| self.adjust_past(&mut answer.answered_us));
            }
            Some(Kind::Tokens(it)) => {
                it.tokens.iter_mut().for_each(|token| self.adjust_expiry(&mut token.expires_us));
            }
            Some(Kind::EndedTokens(it)) => {
                it.tokens.iter_mut().for_each(|token| self.adjust_expiry(&mut token.expires_us));
            }
            Some(Kind::Quarantine(it)) => self.adjust_past(&mut it.since_us),
            Some(Kind::Strays(it)) => {
                it.strays.iter_mut().for_each(|stray| self.adjust_past(&mut stray.last_us));
            }
            Some(Kind::Monitoring(it)) => self.monitoring(it),
            Some(Kind::FleetEvents(it)) => {
                it.events.iter_mut().for_each(|event| self.adjust_past(&mut event.time_us));
            }
            Some(Kind::IncidentCounters(it)) => it.bursts.clear(),
            Some(Kind::Incidents(it)) => it.incidents.iter_mut().for_each(|it| self.incident(it)),
            Some(Kind::DeletedAttributes(it)) => {
                it.clusters.iter_mut().for_each(|it| self.adjust_past(&mut it.deleted_us));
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
                self.adjust_past(&mut it.window_began_us);
                self.adjust_past(&mut it.deleted_until_us);
                self.adjust_past(&mut it.changes_deleted_until_us);
            }
            Some(Kind::EndedGrants(it)) => {
                it.ended.iter_mut().for_each(|grant| self.adjust_expiry(&mut grant.until_us));
            }
            Some(Kind::Memberships(it)) => {
                it.memberships.iter_mut().for_each(|it| self.adjust_past(&mut it.claim_reduced_us));
            }
            Some(Kind::Clients(it)) => {
                for client in &mut it.clients {
                    self.adjust_expiry(&mut client.previous_secret_until_us);
                    if let Some(owner) = &mut client.owner {
                        owner.named_us = 0;
                        owner.unused_until_us = 0;
                    }
                }
            }
            Some(Kind::Management(it)) => self.management(it),
            Some(Kind::UnusedRootToken(it)) => self.adjust_expiry(&mut it.until_us),
            // Records without times, or whose times must not change: licenses expire at an absolute
            // time, and the hashes of the audit log include its times.
            Some(
                Kind::License(_)
                | Kind::Server(_)
                | Kind::AuthConfiguration(_)
                | Kind::Bindings(_)
                | Kind::Logins(_)
                | Kind::AuditRecords(_)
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
