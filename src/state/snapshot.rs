//! Conversion of the state to snapshot records and back.
//!
//! The first record is the *summary*, whose counts show whether the others are complete. Long lists
//! are split into *chunks*, one for each record. The records call cached responses *answers*, and
//! the unknown clusters *strays*.

use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::record::Kind;
use muster_log::{
    AnswerRecord, AnswerRecords, ClusterRecord, ClusterRecords, DeletedClusterRecord,
    DeletedClusterRecords, EnterpriseRecord, Record, ServerRecord, Summary,
};
use muster_system::saturating_cast;
use prost::Message;
use sha2::{Digest as _, Sha256};

use crate::auth::unused_root_token::UnusedRoot;
use crate::enterprise::{Enterprise, LicenseRegistration};
use crate::events::EventLog;
use crate::fleet::arrivals::{ArrivalRow, Arrivals};
use crate::fleet::attributes::{Attributes, Report};
use crate::fleet::health::record::ClusterHealth;
use crate::fleet::{Cluster, DeletedCluster, Fleet, OtherSecrets, PreviousSecret, Texts};
use crate::idempotency::{CachedResponse, IdempotencyCache};
use crate::level::Feature;
use crate::license::StoredLicense;
use crate::management::history::blocks;
use crate::monitoring::Monitoring;
use crate::secret::Digest;
use crate::server_info::ServerInfo;
use crate::time::LogTime;
use crate::{State, level, limits, notifications};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateLoadError {
    /// The first record is not a summary, or a later one is.
    #[error("the summary record is absent or not the first")]
    SummaryMisplaced,
    #[error(
        "the stored state has feature level {0}, and this release supports up to {newest}: upgrade it",
        newest = level::NEWEST
    )]
    FormatUnknown(u32),
    #[error("a record of the stored state is of an unknown kind")]
    KindUnknown,
    #[error("the stored state holds {found} {what} where {expected} are announced")]
    CountWrong {
        what: &'static str,
        /// Count in the summary.
        expected: u64,
        found: u64,
    },
    #[error("the {0} of the stored state are not in order")]
    OrderWrong(&'static str),
    #[error("the field {0} of the stored state is damaged")]
    FieldDamaged(&'static str),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OldAuditRecords {
    Keep,
    Forget,
}

impl State {
    /// All records, each below 1 MiB. Order and chunks depend only on the content.
    pub fn records(&self) -> impl Iterator<Item = Record> + Send + '_ {
        let summary = self.summary();
        let license = self.licensing.record().map(|license| license.as_ref().clone());
        let server = ServerRecord {
            cluster_id: self.server.cluster_id.clone(),
            deployment_id: self.server.deployment_id.clone(),
        };
        let enterprise = self.enterprise.registration().map(enterprise_record);
        let clusters = self.fleet.iter();
        let clusters = clusters.map(|(id, it)| cluster_record(id, it, self.fleet.arrivals.of(it)));
        let clusters =
            RecordChunks::of(clusters).map(|clusters| Kind::Clusters(ClusterRecords { clusters }));
        let deleted = self.fleet.deleted.iter().map(|it| DeletedClusterRecord {
            cluster: Some(cluster_record(&it.id, &it.cluster, Arrivals::only(it.last_heartbeat))),
            deleted_us: it.deleted_at.as_micros(),
        });
        let deleted = RecordChunks::of(deleted)
            .map(|clusters| Kind::DeletedClusters(DeletedClusterRecords { clusters }));
        let responses = RecordChunks::of(
            self.idempotency_cache.iter().map(|(key, it)| cached_response_record(key, it)),
        )
        .map(|answers| Kind::Answers(AnswerRecords { answers }));

        std::iter::once(Kind::Summary(summary))
            .chain(license.map(Kind::License))
            .chain(enterprise.map(Kind::Enterprise))
            .chain(std::iter::once(Kind::Server(server)))
            .chain(clusters)
            .chain(self.monitoring.record(&self.events))
            .chain(self.events.records())
            .chain(self.incidents.records())
            .chain(self.fleet.deleted_attributes_records())
            .chain(deleted)
            .chain(self.receivers.records())
            .chain(responses)
            .chain(self.auth.records())
            .chain(self.identity.records())
            .chain(self.directories.records().map(Kind::Directory))
            .chain(self.management.records())
            .chain(self.restart_lease().cloned().map(Kind::RestartLease))
            .chain(self.quarantine.record(self.unknown_clusters.unlisted_heartbeats))
            .chain(self.unknown_clusters.records(self.entry()))
            .chain(self.audit.records(self.entry()))
            .map(|kind| Record { kind: Some(kind) })
    }

    /// The first record. Its counts let a reader notice missing records.
    fn summary(&self) -> Summary {
        Summary {
            format: self.level,
            time_us: self.time.as_micros(),
            clusters: count(self.fleet.len()),
            answers: count(self.idempotency_cache.len()),
            index: self.index,
            binding_entries: count(self.auth.bindings().size()),
            tokens: count(self.auth.tokens().len()),
            memberships: count(self.auth.groups().size()),
            logins: count(self.auth.logins().len()),
            strays: count(self.unknown_clusters.count()),
            audit_records: count(self.audit.len()),
            revocations: count(self.auth.tokens().subject_revocations_len()),
            ended_tokens: count(self.auth.tokens().revocation_list_len()),
            connectors: count(self.identity.connectors().len()),
            clients: count(self.identity.clients().len()),
            codes: count(self.identity.codes().len()),
            refreshes: count(self.identity.refresh_tokens().len()),
            ended_grants: count(self.identity.revoked_grants().len()),
            sign_ins: count(self.identity.sign_ins().len()),
            deleted_attributes: count(self.fleet.deleted_attributes.len()),
            deleted_clusters: count(self.fleet.deleted.len()),
            clusters_forgotten_until_us: self.fleet.deleted.forgotten_until.as_micros(),
            fleet_events: count(self.events.len()),
            incidents: count(self.incidents().len()),
            receivers: count(self.receivers.len()),
            management: count(self.management.items()),
        }
    }

    /// Loads a state from its records. Fails if records are missing, out of order or of an
    /// unsupported feature level.
    pub fn from_records(
        records: impl IntoIterator<Item = Record>,
    ) -> Result<State, StateLoadError> {
        State::load_all(&mut records.into_iter(), OldAuditRecords::Keep)
    }

    /// Makes the same checks as [`State::from_records`], but keeps only the newest audit records. The others are
    /// most of an old state.
    pub fn outline_of_records(
        records: &mut dyn Iterator<Item = Record>,
    ) -> Result<State, StateLoadError> {
        State::load_all(records, OldAuditRecords::Forget)
    }

    fn load_all(
        records: &mut dyn Iterator<Item = Record>,
        old: OldAuditRecords,
    ) -> Result<State, StateLoadError> {
        let Some(Kind::Summary(mut summary)) = records.next().and_then(|record| record.kind) else {
            return Err(StateLoadError::SummaryMisplaced);
        };
        if !(level::OLDEST..=level::NEWEST).contains(&summary.format) {
            return Err(StateLoadError::FormatUnknown(summary.format));
        }

        let mut state = State { index: summary.index, time: summary.time(), ..State::default() };
        state.raise_level(summary.format);
        state.fleet.deleted.forgotten_until = summary.clusters_forgotten_until();
        state.fleet.start_after(state.index);
        for record in records {
            let kind = record.kind.ok_or(StateLoadError::KindUnknown)?;
            if old == OldAuditRecords::Forget && matches!(kind, Kind::AuditBlock(_)) {
                let forgotten = count(state.audit.forget_chain());
                summary.audit_records = summary.audit_records.wrapping_sub(forgotten);
            }
            state.load(kind)?;
        }

        state.check_against(&summary)?;
        Ok(state)
    }

    /// Checks that the loaded state is complete, and that its revocations fit the log index.
    fn check_against(&self, summary: &Summary) -> Result<(), StateLoadError> {
        check_count("clusters", summary.clusters, self.fleet.len())?;
        check_count("answers", summary.answers, self.idempotency_cache.len())?;

        let auth = &self.auth;
        check_count("binding entries", summary.binding_entries, auth.bindings().size())?;
        check_count("tokens", summary.tokens, auth.tokens().len())?;
        check_count("revocations", summary.revocations, auth.tokens().subject_revocations_len())?;
        if !auth.tokens().are_subject_revocations_consistent(summary.index) {
            return Err(StateLoadError::FieldDamaged("revocations"));
        }
        check_count("ended tokens", summary.ended_tokens, auth.tokens().revocation_list_len())?;
        if !auth.tokens().is_revocation_list_consistent(summary.index) {
            return Err(StateLoadError::FieldDamaged("ended tokens"));
        }
        check_count("memberships", summary.memberships, auth.groups().size())?;
        check_count("logins", summary.logins, auth.logins().len())?;

        check_count("connectors", summary.connectors, self.identity.connectors().len())?;
        check_count("clients", summary.clients, self.identity.clients().len())?;
        check_count("codes", summary.codes, self.identity.codes().len())?;
        check_count("refreshes", summary.refreshes, self.identity.refresh_tokens().len())?;
        check_count("ended grants", summary.ended_grants, self.identity.revoked_grants().len())?;
        check_count("records of logins", summary.sign_ins, self.identity.sign_ins().len())?;

        let fleet = &self.fleet;
        check_count(
            "deleted attributes",
            summary.deleted_attributes,
            fleet.deleted_attributes.len(),
        )?;
        check_count("deleted clusters", summary.deleted_clusters, fleet.deleted.len())?;
        check_count("fleet events", summary.fleet_events, self.events.len())?;
        check_count("incidents", summary.incidents, self.incidents().len())?;
        check_count("receivers", summary.receivers, self.receivers.len())?;
        check_count("records of the management", summary.management, self.management.items())?;
        check_count("strays", summary.strays, self.unknown_clusters.count())?;
        check_count("audit records", summary.audit_records, self.audit.len())
    }

    fn load(&mut self, kind: Kind) -> Result<(), StateLoadError> {
        match kind {
            Kind::Summary(_) => return Err(StateLoadError::SummaryMisplaced),
            Kind::License(license) => self.licensing.set(Arc::new(license)),
            Kind::Enterprise(record) => {
                load_enterprise(&mut self.enterprise, &self.licensing, record)?;
            }
            Kind::Server(record) => {
                self.server = ServerInfo {
                    cluster_id: record.cluster_id,
                    deployment_id: record.deployment_id,
                };
            }
            Kind::Clusters(records) => load_clusters(&mut self.fleet, records.clusters)?,
            Kind::Monitoring(record) => {
                self.events = EventLog::load(&record);
                self.monitoring = Monitoring::load(record)?;
            }
            Kind::FleetEvents(records) => self.events.load_events(records.events)?,
            Kind::IncidentCounters(it) => self.incidents.load_counters(it),
            Kind::Incidents(records) => self.incidents.load(records)?,
            Kind::DeletedAttributes(records) => self.fleet.load_deleted_attributes(records),
            Kind::DeletedClusters(it) => load_deleted_clusters(&mut self.fleet, it.clusters)?,
            Kind::Receivers(records) => self.receivers.load(records)?,
            Kind::Management(records) => self.management.load(records)?,
            Kind::Answers(records) => {
                load_cached_responses(&mut self.idempotency_cache, records.answers)?;
            }
            Kind::AuthConfiguration(it) => self.auth.load_configuration(it),
            Kind::Bindings(records) => self.auth.load_bindings(records)?,
            Kind::Tokens(records) => self.auth.load_tokens(records)?,
            Kind::Memberships(records) => self.auth.load_memberships(records),
            Kind::Logins(records) => self.auth.load_logins(records)?,
            Kind::RestartLease(lease) => self.restart_lease = Some(lease.into()),
            Kind::Quarantine(record) => {
                self.unknown_clusters.unlisted_heartbeats = record.untold;
                self.quarantine.load(record);
            }
            Kind::Strays(records) => self.unknown_clusters.load(records)?,
            Kind::Audit(it) => self.audit.load_state(it)?,
            Kind::AuditRecords(records) => self.audit.load_records(self.entry(), records)?,
            Kind::AuditBlock(block) => self.audit.load_block(self.entry(), &block)?,
            Kind::Revocations(records) => self.auth.load_subject_revocations(records)?,
            Kind::EndedTokens(records) => self.auth.load_revocation_list(records)?,
            Kind::IdentityConfig(it) => self.identity.load_config(it),
            Kind::Connectors(records) => self.identity.load_connectors(records)?,
            Kind::Clients(records) => self.identity.load_clients(records)?,
            Kind::SigningKeys(record) => self.identity.load_keys(record),
            Kind::Codes(records) => self.identity.load_codes(records)?,
            Kind::Refreshes(records) => self.identity.load_refresh_tokens(records)?,
            Kind::EndedGrants(records) => self.identity.load_revoked_grants(&records),
            Kind::SignIns(records) => self.identity.sign_ins.load(records),
            Kind::Directory(records) => self.directories.load(records),
            Kind::UnusedRootToken(record) => {
                self.auth.unused_root = Some(UnusedRoot::load(&record)?);
            }
        }
        Ok(())
    }

    /// SHA-256 over what is equal before and after a restore. It leaves out what a group writes by itself: log
    /// index, time, quarantine, health, incidents, deliveries, and the leader's own observations in the history.
    pub fn content_digest(&self) -> Digest {
        let mut hash = Sha256::new();
        for record in
            self.records().map(|record| self.comparable(record)).filter_map(restorable_content)
        {
            hash.update(record.encode_length_delimited_to_vec());
        }
        for (cluster, change) in self.management.history().reported_changes() {
            hash.update(cluster);
            hash.update(change.encode_length_delimited_to_vec());
        }
        hash.finalize().into()
    }

    /// SHA-256 over all records: equal on all replicas that applied the same entries.
    pub fn digest(&self) -> Digest {
        let mut hash = Sha256::new();
        for record in self.records().map(|record| self.comparable(record)) {
            hash.update(record.encode_length_delimited_to_vec());
        }
        hash.finalize().into()
    }

    /// The form of a record that is the same in all releases, whatever their compressor writes.
    fn comparable(&self, mut record: Record) -> Record {
        match &mut record.kind {
            // The block has the hash of its records.
            Some(Kind::AuditBlock(block)) => block.compressed.clear(),
            Some(Kind::Management(records)) if self.has(Feature::UncompressedHistory) => {
                for block in records.history_parts.iter_mut().filter_map(|it| it.block.as_mut()) {
                    block.compressed = blocks::uncompressed(block).into();
                }
            }
            _ => (),
        }
        record
    }
}

/// The part of a record that a restore leaves unchanged, if there is one.
fn restorable_content(mut record: Record) -> Option<Record> {
    if let Some(Kind::Clusters(records)) = &mut record.kind {
        records.clusters.iter_mut().for_each(|cluster| cluster.health = None);
    }
    if let Some(Kind::Receivers(records)) = &mut record.kind {
        records.receivers.iter_mut().for_each(notifications::clear_deliveries);
    }
    if let Some(Kind::Management(it)) = &record.kind {
        let is_history = it.history.is_some() || !it.history_parts.is_empty();
        if is_history || !it.lost.is_empty() || !it.gaps.is_empty() {
            return None;
        }
    }

    let is_content = !matches!(
        record.kind,
        Some(
            Kind::Summary(_)
                | Kind::Quarantine(_)
                | Kind::Strays(_)
                | Kind::Monitoring(_)
                | Kind::FleetEvents(_)
                | Kind::IncidentCounters(_)
                | Kind::Incidents(_)
        ) | None
    );
    is_content.then_some(record)
}

/// Splits items into chunks of about `limits::RECORD_BYTES_TARGET`, one for each record.
pub(super) struct RecordChunks<I> {
    items: I,
}

impl<I> RecordChunks<I> {
    pub(super) fn of(items: I) -> RecordChunks<I> {
        RecordChunks { items }
    }
}

impl<I: Iterator<Item: Message>> Iterator for RecordChunks<I> {
    type Item = Vec<I::Item>;

    fn next(&mut self) -> Option<Vec<I::Item>> {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        while bytes < limits::RECORD_BYTES_TARGET
            && let Some(item) = self.items.next()
        {
            bytes += item.encoded_len();
            chunk.push(item);
        }
        (!chunk.is_empty()).then_some(chunk)
    }
}

fn enterprise_record(registration: &LicenseRegistration) -> EnterpriseRecord {
    EnterpriseRecord {
        license_server: registration.license_server.clone(),
        id: registration.id.clone(),
        secret_digest: registration.secret.to_vec().into(),
        license: registration.license.as_deref().cloned(),
        heartbeat_failed: registration.license.is_none(),
        last_heartbeat_us: registration.last_heartbeat.as_micros(),
        secret_sealed: registration.secret_sealed.clone(),
    }
}

fn load_enterprise(
    enterprise: &mut Enterprise,
    licensing: &StoredLicense,
    record: EnterpriseRecord,
) -> Result<(), StateLoadError> {
    if record.heartbeat_failed != record.license.is_none() {
        return Err(StateLoadError::FieldDamaged("heartbeat_failed"));
    }
    // Usually the fleet's license; then both share one allocation.
    let license = record.license.map(|license| match licensing.record() {
        Some(stored) if **stored == license => Arc::clone(stored),
        _ => Arc::new(license),
    });
    enterprise.set(LicenseRegistration {
        license_server: record.license_server,
        id: record.id,
        last_heartbeat: LogTime::from_micros(record.last_heartbeat_us),
        secret: read_digest("secret_digest", &record.secret_digest)?,
        license,
        secret_sealed: record.secret_sealed,
    });
    Ok(())
}

fn cluster_record(id: &str, cluster: &Cluster, arrivals: Arrivals) -> ClusterRecord {
    let other = cluster.other_secrets.as_deref().cloned().unwrap_or_default();
    let previous = if mutant!(PreviousForgotten) { None } else { other.previous };
    let bytes = |digest: Option<Digest>| digest.map_or_default(|it| it.to_vec().into());
    let texts = cluster.texts.unpack();
    ClusterRecord {
        id: id.to_owned(),
        address: texts.address.to_owned(),
        user_address: texts.user_address.to_owned(),
        cluster_deployment_id: texts.deployment_id.to_owned(),
        enterprise_server: cluster.enterprise_server,
        secret_digest: cluster.secret.to_vec().into(),
        previous_secret_digest: bytes(previous.map(|previous| previous.secret)),
        agent_secret_digest: bytes(other.agent),
        retired_secret_digest: bytes(other.retired),
        previous_until_us: previous.map_or(0, |previous| previous.valid_until.as_micros()),
        created_at_us: cluster.created_at.as_micros(),
        last_heartbeat_us: arrivals.last.as_micros(),
        version: texts.version.to_owned(),
        auth_enabled: cluster.auth_enabled,
        client_id: texts.client_id.to_owned(),
        health: cluster.health.to_proto(arrivals),
        attributes: cluster.attributes.as_ref().map(|it| it.to_proto()),
        report: cluster.report.as_ref().map(|it| it.to_proto()),
    }
}

fn load_clusters(fleet: &mut Fleet, records: Vec<ClusterRecord>) -> Result<(), StateLoadError> {
    let mut last_attributes: Option<Arc<Attributes>> = None;
    // Keys in ascending order leave the nodes of the map half empty. Every second cluster is
    // therefore inserted afterwards, which fills them.
    let mut postponed: Vec<(Arc<str>, Cluster)> = Vec::with_capacity(records.len() / 2);
    for (position, record) in records.into_iter().enumerate() {
        let last = fleet.last_id().max(postponed.last().map(|(id, _)| id.as_ref()));
        if last.is_some_and(|last| last >= record.id.as_str()) {
            return Err(StateLoadError::OrderWrong("clusters"));
        }

        let id = Arc::from(record.id.as_str());
        let gaps_ms = record.health.as_ref().map_or(&[][..], |health| &health.gaps_ms);
        let arrivals = Arrivals::load(record.last_heartbeat(), gaps_ms);
        let mut cluster = load_cluster(record)?;
        fleet.arrivals.store(&mut cluster, arrivals);

        // Consecutive clusters with equal attributes share one allocation.
        if cluster.attributes.is_some() && cluster.attributes == last_attributes {
            cluster.attributes.clone_from(&last_attributes);
        }
        last_attributes.clone_from(&cluster.attributes);

        if position % 2 == 0 {
            fleet.insert(id, cluster);
        } else {
            postponed.push((id, cluster));
        }
    }
    for (id, cluster) in postponed {
        fleet.insert(id, cluster);
    }
    Ok(())
}

fn load_deleted_clusters(
    fleet: &mut Fleet,
    records: Vec<DeletedClusterRecord>,
) -> Result<(), StateLoadError> {
    for DeletedClusterRecord { cluster, deleted_us } in records {
        let record = cluster.ok_or(StateLoadError::FieldDamaged("deleted clusters"))?;
        let id = Arc::from(record.id.as_str());
        let last_heartbeat = record.last_heartbeat();
        let cluster = Cluster { arrival_row: Some(ArrivalRow::DELETED), ..load_cluster(record)? };
        fleet.deleted.push(DeletedCluster {
            id,
            cluster,
            last_heartbeat,
            deleted_at: LogTime::from_micros(deleted_us),
        });
    }
    Ok(())
}

fn load_cluster(record: ClusterRecord) -> Result<Cluster, StateLoadError> {
    let optional =
        |field, bytes: &[u8]| (!bytes.is_empty()).then(|| read_digest(field, bytes)).transpose();
    let valid_until = record.previous_until();
    let previous = optional("previous_secret_digest", &record.previous_secret_digest)?;
    let other = OtherSecrets {
        previous: previous.map(|secret| PreviousSecret { secret, valid_until }),
        agent: optional("agent_secret_digest", &record.agent_secret_digest)?,
        retired: optional("retired_secret_digest", &record.retired_secret_digest)?,
    };

    let texts = Texts {
        version: &record.version,
        client_id: &record.client_id,
        address: &record.address,
        user_address: &record.user_address,
        deployment_id: &record.cluster_deployment_id,
    };
    let last_heartbeat = record.last_heartbeat();
    Ok(Cluster {
        texts: texts.pack(),
        created_at: record.created_at(),
        arrival_row: None,
        auth_enabled: record.auth_enabled,
        enterprise_server: record.enterprise_server,
        attributes: record.attributes.as_ref().map(|it| Arc::new(Attributes::load(it))),
        report: record.report.as_ref().map(|it| Arc::new(Report::load(it))),
        health: ClusterHealth::load(&record.health.unwrap_or_default(), last_heartbeat),
        secret: read_digest("secret_digest", &record.secret_digest)?,
        other_secrets: other.boxed(),
    })
}

fn cached_response_record(key: &Digest, response: &CachedResponse) -> AnswerRecord {
    AnswerRecord {
        key: key.to_vec().into(),
        question: response.request_digest.to_vec().into(),
        reply: Some(response.reply.clone()),
        response: response.response.clone(),
        answered_us: response.at.as_micros(),
        token_digest: response.token_digest.map(|digest| digest.to_vec().into()),
    }
}

fn load_cached_responses(
    answers: &mut IdempotencyCache,
    records: Vec<AnswerRecord>,
) -> Result<(), StateLoadError> {
    for record in records {
        answers.push(
            read_digest("key", &record.key)?,
            CachedResponse {
                request_digest: read_digest("question", &record.question)?,
                reply: record.reply.ok_or(StateLoadError::FieldDamaged("reply"))?,
                response: record.response.to_vec().into(),
                at: LogTime::from_micros(record.answered_us),
                token_digest: record
                    .token_digest
                    .map(|digest| read_digest("token_digest", &digest))
                    .transpose()?,
            },
        );
    }
    Ok(())
}

pub(super) fn read_digest(field: &'static str, bytes: &[u8]) -> Result<Digest, StateLoadError> {
    Digest::try_from(bytes).map_err(|_| StateLoadError::FieldDamaged(field))
}

fn check_count(what: &'static str, expected: u64, found: usize) -> Result<(), StateLoadError> {
    let found = count(found);
    if expected == found {
        Ok(())
    } else {
        Err(StateLoadError::CountWrong { what, expected, found })
    }
}

fn count(len: usize) -> u64 {
    saturating_cast::<u64>(len)
}
