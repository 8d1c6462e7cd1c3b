//! `muster.v1.Replica`: operator requests to this replica.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use muster_actors::backup::BackUpSoon;
use muster_actors::context::ServerContext;
use muster_actors::identity::ReencryptSecrets;
use muster_cluster::group::{GroupMemberStatus, PeerStatus, RaftRole};
use muster_cluster::members::{GroupRecord, MembershipChangeKind};
use muster_cluster::net::NoStatus;
use muster_cluster::snapshot::SnapshotMeta;
use muster_cluster::types::ReplicaId;
use muster_proto::v1::{
    Contact, DiagnosticsRequest, DiagnosticsResponse, Disk, Expiry, GroupStatus,
    GroupStatusRequest, LeaderPreference, MemberStatus, RaftTimeouts, ReencryptedSecrets,
    ReplicaStatus, Report, Role, SaveSnapshotRequest, SaveSnapshotResponse, SecretLeft,
    SnapshotChunk, StateDigest, StatusRequest, TakeRestartLeaseRequest, TakeRestartLeaseResponse,
    TransferLeaderRequest, TransferLeaderResponse, replica_server,
};
use muster_proto::v1::{DoctorRequest, DoctorResponse};
use muster_replica::health::Declared;
use muster_replica::health::restarts::redundancy;
use muster_replica::{Call, CallOrigin, DiskHealth, Replica, ReplicaInfo};
use muster_state::{LogTime, level};
use muster_system::saturating_cast;
use muster_views::group_health;
use muster_views::group_health::Redundancy;
use prost::Message as _;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::middleware::admission::RequestAdmission;
use crate::stream::{ResponseStream, StreamAdmission, StreamSender};
use crate::{doctor, restart_lease};

/// Size of a snapshot chunk.
const CHUNK_BYTES: u32 = 256 * 1024;

/// Maximum size of a report to a peer: a frame of an unauthenticated connection holds 16 KiB.
const REPORT_BYTES_MAX: usize = 12 * 1024;

/// Collects the diagnostic data of this replica; may block.
pub type DiagnosticsSource = Arc<dyn Fn(DiagnosticsRequest) -> DiagnosticsResponse + Send + Sync>;

#[derive(Clone)]
pub(crate) struct ReplicaService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    pub(crate) snapshots: StreamAdmission,
    pub(crate) diagnostics: DiagnosticsSource,
}

impl ReplicaService {
    /// Authorizes with the local state, so that operators can inspect a replica without a quorum.
    fn authorize_read(&self, call: &Call) -> Result<(), Status> {
        self.admission.authorize(&self.server.reader.local(), call).map(drop)
    }

    /// Re-encrypts all stored secrets with the current data key.
    pub(crate) async fn reencrypt(&self, call: &Call) -> Result<ReencryptedSecrets, Status> {
        let own = self.server.replica.info();
        if let Some(problem) = data_key_problem(&group_status(self.server).await, &own) {
            return Err(Status::failed_precondition(problem));
        }
        if !self.server.replica.is_leader() {
            self.transfer_leadership(Some(&own.id), call.deadline).await?;
        }
        let done = self.server.identity.send(call.clone(), ReencryptSecrets).await?;
        let names: Vec<String> = done.reencrypted.into_iter().collect();
        if !names.is_empty() && self.server.config.backups.is_some() {
            self.server.backup.notify(BackUpSoon);
        }
        let left = done.remaining.into_iter().map(|(secret, reason)| SecretLeft { secret, reason });
        Ok(ReencryptedSecrets { reencrypted: names, left: left.collect() })
    }

    /// Transfers leadership to the replica `target`, or to the most up-to-date one.
    async fn transfer_leadership(
        &self,
        target: Option<&str>,
        deadline: Instant,
    ) -> Result<(), Status> {
        let target = target.map(parse_id).transpose()?;
        let transferred = self.server.replica.group().transfer_leader(target, deadline).await;
        transferred.map_err(|error| {
            Status::failed_precondition(format!("leadership transfer failed: {error}"))
        })
    }

    async fn save_snapshot_file(&self) -> Result<(SnapshotMeta, PathBuf), Status> {
        let saved = self.server.replica.group().save_snapshot().await;
        saved.map_err(|error| {
            Status::failed_precondition(format!("cannot save a snapshot: {error}"))
        })
    }
}

/// The reports of all members, ordered by name.
fn member_reports(local: &ReplicaInfo, reports: &[PeerStatus]) -> Vec<Report> {
    let replicas = local.members.iter().map(|it| {
        let id = it.member.id.to_string();
        let peer = reports.iter().find(|peer| peer.member.id == it.member.id);
        let result = if id == local.id {
            Ok(replica_status(local.clone()))
        } else {
            decode_report(peer.map(|peer| &peer.status), &id)
        };
        let (status, silence) = match result {
            Ok(status) => (Some(status), String::new()),
            Err(silence) => (None, silence),
        };
        Report {
            id,
            name: it.member.name.clone(),
            peer_address: it.member.address.clone(),
            voter: it.is_voter,
            region: it.placement.region.clone(),
            zone: it.placement.zone.clone(),
            observer_only: it.placement.is_observer_only,
            status,
            silence,
            has_outdated_data: peer
                .is_some_and(|peer| matches!(peer.status, Err(NoStatus::Outdated))),
        }
    });

    let mut replicas: Vec<Report> = replicas.collect();
    replicas.sort_by(|one, other| (&one.name, &one.id).cmp(&(&other.name, &other.id)));
    replicas
}

pub(crate) async fn group_status(server: &ServerContext) -> GroupStatus {
    // Before the peers respond, so that no uptime looks shorter than it is.
    let asked = server.now();
    let peers = server.replica.group().request_peer_status().await;
    // After the wait, in which this replica may have lost its leader.
    let local = server.replica.info();
    let replicas = member_reports(&local, &peers);

    let group = server.replica.group();
    let record = group.record();
    let status = group.status();
    let change = record.change.as_ref().map(|change| describe_change(&record, &change.kind));
    let votes = server.votes();
    let owned = [Declared::Roles, Declared::Connectors, Declared::Login];
    let mut report = GroupStatus {
        owning_variables: owned.iter().filter(|it| votes.is_owned(it)).map(Declared::key).collect(),
        group: local.group,
        replicas,
        change: change.unwrap_or_default(),
        removed: saturating_cast::<u64>(record.tombstones.len()),
        target_voters: record.target_voters,
        change_id: status.change.unwrap_or_default(),
        change_half_done: status.is_partly_applied || status.is_joint,
        dead_after_seconds: record.dead_after_us.map_or(0, |micros| micros / 1_000_000),
        leader_preference: Some(LeaderPreference {
            regions: record.leader_preference.regions.clone(),
            interval_seconds: record.leader_preference.interval_us / 1_000_000,
        }),
        fixed_timeouts: record.fixed_timeouts.is_some(),
        health: None,
        confirmed_leader: None,
        restart_lease_holder: String::new(),
    };
    report.confirmed_leader = group_health::confirmed_leader(&report);
    let state = server.reader.local();
    let holder = Redundancy::of(&report).into_turns(state.restart_lease(), asked).holder();
    report.restart_lease_holder = holder.unwrap_or_default();
    GroupStatus { health: Some(group_health::evaluate(&report)), ..report }
}

/// The name and id of a replica, for the audit log.
pub(crate) fn display_name(replica: &Replica, id: &str) -> String {
    let members = replica.group().status().members;
    match members.iter().find(|it| it.member.id.to_string() == id) {
        Some(it) => format!("{} ({id})", it.member.name),
        None => id.to_owned(),
    }
}

pub(crate) fn parse_id(text: &str) -> Result<ReplicaId, Status> {
    u64::from_str_radix(text, 16)
        .map(ReplicaId)
        .map_err(|_| Status::invalid_argument("invalid replica id: expected 16 hex digits"))
}

/// Describes a membership change for operators.
fn describe_change(record: &GroupRecord, change: &MembershipChangeKind) -> String {
    let name = |id: &ReplicaId| {
        let member = record.members.get(id).map(|member| member.member.name.clone());
        member.unwrap_or_else(|| id.to_string())
    };
    let names = |ids: &[ReplicaId]| ids.iter().map(name).collect::<Vec<_>>().join(" and ");
    match change {
        MembershipChangeKind::Promote(ids) => format!("promote {}", names(ids)),
        MembershipChangeKind::Remove(ids) => format!("remove {}", names(ids)),
        MembershipChangeKind::Replace { old, new } => {
            format!("replace {} by {}", name(old), name(new))
        }
    }
}

/// Why re-encryption is not possible yet: another replica might have a different data key and could
/// not decrypt the secrets.
fn data_key_problem(group: &GroupStatus, own: &ReplicaInfo) -> Option<String> {
    group.replicas.iter().find_map(|report| {
        let name = &report.name;
        match &report.status {
            None => Some(format!(
                "replica {name} does not respond and may have another data key: start or remove it \
                 first"
            )),
            Some(status) if status.data_key != own.data_key => Some(format!(
                "replica {name} has another data key than {}: restart it with the same \
                 --data-key-file first",
                own.name
            )),
            Some(_) => None,
        }
    })
}

/// The encoded status of this replica for a peer.
pub fn report(info: ReplicaInfo) -> Vec<u8> {
    let mut status = replica_status(info);
    let encoded = status.encode_to_vec();
    if encoded.len() <= REPORT_BYTES_MAX {
        return encoded;
    }
    // The peer already knows the members.
    status.members.clear();
    status.encode_to_vec()
}

/// Decodes the report of the peer `id`. The error is the reason why there is none.
fn decode_report(
    report: Option<&Result<Bytes, NoStatus>>,
    id: &str,
) -> Result<ReplicaStatus, String> {
    let bytes = match report {
        None => return Err("added to the group a moment ago".to_owned()),
        Some(Err(silence)) => return Err(silence.to_string()),
        Some(Ok(bytes)) => bytes.clone(),
    };
    let status =
        ReplicaStatus::decode(bytes).map_err(|error| format!("invalid response: {error}"))?;
    // A replica that lost its disk joins again under a new ID at the same address.
    if status.id == id { Ok(status) } else { Err(NoStatus::OtherReplica.to_string()) }
}

fn replica_status(info: ReplicaInfo) -> ReplicaStatus {
    ReplicaStatus {
        id: info.id,
        name: info.name,
        group: info.group,
        role: role(info.role).into(),
        leader: info.leader.unwrap_or_default(),
        term: info.term,
        commit_index: info.commit,
        applied_index: info.applied,
        last_index: info.last_index,
        log_bytes: info.log_bytes,
        applied_time: LogTime::from_micros(info.time_us).to_proto(),
        leader_seen_ms: info.leader_age.map(millis),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        draining: info.draining,
        quarantined: info.quarantined,
        disk: disk(info.disk).into(),
        license_closed: info.license_undecryptable,
        data_key: info.data_key,
        api_port: info.api_port.into(),
        unready: info.unready_reason.is_some(),
        notices: info.notices.iter().map(ToString::to_string).collect(),
        notice_labels: info.notices.iter().map(|notice| notice.kind.label().to_owned()).collect(),
        state_digest: info
            .state_digest
            .map(|digest| StateDigest { index: digest.index, sha256: hex::encode(digest.sha256) }),
        problems: info.problems.iter().map(ToString::to_string).collect(),
        problem_labels: info
            .problems
            .iter()
            .map(|problem| problem.kind.label().to_owned())
            .collect(),
        feature_level: info.feature_level,
        supported_feature_level: level::NEWEST,
        finalization_deferred_since: info.deferred_since,
        finalizes_at: info.finalizes_at.and_then(LogTime::to_proto),
        node: info.node.name,
        is_pod: info.node.is_pod,
        uptime_ms: info.uptime.as_millis().try_into().ok(),
        ready_ms: Some(millis(info.ready_time)),
        holds_rollout: info.rollout_obstacle.is_some(),
        pod_revision: info.node.pod_revision,
        stop_deadline: info.stop_deadline.and_then(LogTime::to_proto),
        timeouts: Some(RaftTimeouts {
            election_ms: millis(info.election_timeout),
            heartbeat_ms: millis(info.heartbeat_interval),
        }),
        held_clock: info
            .unaccepted_clock_us
            .and_then(|clock| LogTime::from_micros(clock).to_proto()),
        expiries: info.expiries.into_iter().map(expiry).collect(),
        members: info.members.into_iter().map(member).collect(),
    }
}

fn expiry(expiry: muster_replica::Expiry) -> Expiry {
    Expiry {
        what: expiry.name.to_owned(),
        seconds_left: expiry.seconds_left,
        warning_seconds: expiry.warning_seconds(),
    }
}

impl replica_server::Replica for ReplicaService {
    async fn doctor(
        &self,
        request: Request<DoctorRequest>,
    ) -> Result<Response<DoctorResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.authorize_read(&call)?;
        let group = group_status(self.server).await;
        Ok(Response::new(Box::pin(doctor::examine(&self.admission, &call, group)).await?))
    }

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<ReplicaStatus>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.authorize_read(&call)?;
        Ok(Response::new(replica_status(self.server.replica.info())))
    }

    async fn group(
        &self,
        request: Request<GroupStatusRequest>,
    ) -> Result<Response<GroupStatus>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.authorize_read(&call)?;

        Ok(Response::new(group_status(self.server).await))
    }

    async fn diagnostics(
        &self,
        request: Request<DiagnosticsRequest>,
    ) -> Result<Response<DiagnosticsResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        if request.get_ref().only_metrics {
            call.origin.set_plain_read();
        } else {
            call.origin.set_action(format!("diagnostics of {}", self.server.replica.info().name));
        }
        self.authorize_read(&call)?;
        let collect = Arc::clone(&self.diagnostics);
        let request = request.into_inner();
        self.admission.search(&call, move |_| collect(request)).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let id = request.into_inner().to;
        let target = (!id.is_empty()).then_some(id.as_str());
        let target_name = match target {
            Some(id) => display_name(&self.server.replica, id),
            None => "any replica".to_owned(),
        };
        call.origin.set_action(format!("leadership to {target_name}"));
        self.admission.current_state(&call).await?;

        self.transfer_leadership(target, call.deadline).await?;
        let leader = self.server.replica.group().status().leader;
        let leader = leader.map_or_default(|leader| leader.to_string());
        Ok(Response::new(TransferLeaderResponse { leader }))
    }

    async fn take_restart_lease(
        &self,
        request: Request<TakeRestartLeaseRequest>,
    ) -> Result<Response<TakeRestartLeaseResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let request = request.into_inner();
        call.origin.set_action(request.holder.clone());
        let (state, _) = self.admission.current_state(&call).await?;

        let obstacle = restart_lease::take_for_rollout(self.server, &state, &request).await?;
        Ok(Response::new(TakeRestartLeaseResponse { obstacle: obstacle.unwrap_or_default() }))
    }

    type FetchSnapshotStream = ResponseStream<SnapshotChunk>;

    async fn fetch_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        if let Some(origin) = request.extensions().get::<CallOrigin>() {
            origin.set_action("snapshot".to_owned());
        }
        let (stream, _) = self.snapshots.admit(&request).await?;
        let (_, path) = self.save_snapshot_file().await?;
        let file = File::open(&path).await.map_err(|error| snapshot_read_error(&error))?;
        Ok(stream.respond(|sender| send_file(file, sender)))
    }

    async fn save_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Result<Response<SaveSnapshotResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.admission.current_state(&call).await?;
        let (meta, path) = self.save_snapshot_file().await?;
        Ok(Response::new(SaveSnapshotResponse {
            path: path.display().to_string(),
            index: meta.index,
            term: meta.term,
        }))
    }
}

/// Sends a file in chunks, with backpressure from the client.
async fn send_file(mut file: File, sender: StreamSender<SnapshotChunk>) -> Result<(), Status> {
    loop {
        let mut content = Vec::new();
        let read = (&mut file).take(u64::from(CHUNK_BYTES)).read_to_end(&mut content).await;
        if read.map_err(|error| snapshot_read_error(&error))? == 0 {
            return Ok(());
        }
        sender.send(SnapshotChunk { content }).await?;
    }
}

fn snapshot_read_error(error: &std::io::Error) -> Status {
    Status::internal(format!("cannot read the snapshot: {error}"))
}

fn role(role: RaftRole) -> Role {
    match role {
        RaftRole::Follower => Role::Follower,
        RaftRole::Candidate => Role::Candidate,
        RaftRole::Leader => Role::Leader,
    }
}

fn disk(disk: DiskHealth) -> Disk {
    match disk {
        DiskHealth::Healthy => Disk::Sound,
        DiskHealth::Low => Disk::Low,
        DiskHealth::Full => Disk::Full,
        DiskHealth::Stalled => Disk::Hangs,
        DiskHealth::Unknown => Disk::Unspecified,
    }
}

fn member(it: GroupMemberStatus) -> MemberStatus {
    MemberStatus {
        id: it.member.id.to_string(),
        name: it.member.name,
        peer_address: it.member.address,
        matched_index: it.matched,
        last_contact_ms: it.contact_age.map(millis),
        voter: it.is_voter,
        waits: it.promotion_blocker.map_or_default(|blocker| blocker.to_string()),
        round_trip_us: it.round_trip.and_then(|time| u64::try_from(time.as_micros()).ok()),
        contact: contact(it.contact).into(),
    }
}

fn contact(contact: Option<redundancy::Contact>) -> Contact {
    match contact {
        None => Contact::Unspecified,
        Some(redundancy::Contact::BothWays) => Contact::BothWays,
        Some(redundancy::Contact::OnlySmall) => Contact::OnlySmall,
        Some(redundancy::Contact::OnlyEstablished) => Contact::OnlyEstablished,
        Some(redundancy::Contact::OnlyInbound) => Contact::OnlyInbound,
        Some(redundancy::Contact::Silent) => Contact::Silent,
    }
}

fn millis(span: Duration) -> u64 {
    saturating_cast::<u64>(span.as_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_of_another_replica_is_rejected() {
        let status = ReplicaStatus { id: "new".to_owned(), ..ReplicaStatus::default() };
        let report = Ok(status.encode_to_vec().into());
        assert_eq!(decode_report(Some(&report), "new"), Ok(status));
        let silence = decode_report(Some(&report), "old").unwrap_err();
        assert_eq!(silence, "another replica uses its address");
    }
}
