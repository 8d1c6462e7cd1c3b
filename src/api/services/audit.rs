//! `muster.v1.Audit`: reads the audit log. Requires the permission to read the server's logs.

use muster_log as log;
use muster_proto::v1::{
    AuditAnchor, AuditGaps, AuditOutcome, AuditRecord, AuditRoleChange, AuditRoleChanges,
    ExportAuditRequest, ExportAuditResponse, ListAuditRequest, ListAuditResponse, audit_server,
};
use muster_state::State;
use muster_state::audit::chain::ChainLink;
use muster_state::audit::{AuditLog, BlockFilter};
use muster_system::saturating_cast;
use muster_text::case;
use muster_views::audit::{has_equivalent, is_read, matches_method};
use tonic::{Request, Response, Status};

use crate::middleware::admission::RequestAdmission;
use crate::search::Search;
use crate::stream::{ResponseStream, StreamAdmission};

/// Maximum and default page size.
const PAGE_MAX: usize = 1000;

const MESSAGE_RECORDS: usize = 500;

#[derive(Clone)]
pub(crate) struct AuditService {
    pub(crate) admission: RequestAdmission,
    pub(crate) exports: StreamAdmission,
}

impl audit_server::Audit for AuditService {
    async fn list(
        &self,
        request: Request<ListAuditRequest>,
    ) -> Result<Response<ListAuditResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        let request = request.into_inner();
        let page = self.admission.search(&call, move |search| page(search, &state, &request));
        Ok(Response::new(page.await?))
    }

    type ExportStream = ResponseStream<ExportAuditResponse>;

    async fn export(
        &self,
        request: Request<ExportAuditRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let (stream, state) = self.exports.admit(&request).await?;
        // All messages come from one state: newer records are part of the next export.
        let messages = messages(state.audit(), request.into_inner());
        Ok(stream.respond(|sender| async move {
            for message in messages {
                sender.send(message).await?;
            }
            Ok(())
        }))
    }
}

fn messages(
    audit: &AuditLog,
    request: ExportAuditRequest,
) -> impl Iterator<Item = ExportAuditResponse> + Send + use<> {
    let mut anchor = Some(anchor_message(audit.anchor()));
    let unchained_after = if request.with_unchained { request.after_sequence } else { u64::MAX };
    let mut unchained = audit.reserved_after(unchained_after).map(|it| audit_record(&it));
    let mut chain = audit.after(request.after_sequence).map(|it| audit_record(&it));
    std::iter::from_fn(move || {
        let unchained: Vec<_> = unchained.by_ref().take(MESSAGE_RECORDS).collect();
        let records = chain.by_ref().take(MESSAGE_RECORDS - unchained.len()).collect();
        let message = ExportAuditResponse { anchor: anchor.take(), records, unchained };
        (message != ExportAuditResponse::default()).then_some(message)
    })
}

fn page(search: &Search, state: &State, request: &ListAuditRequest) -> ListAuditResponse {
    let audit = state.audit();
    let size = match usize::try_from(request.page_size) {
        Ok(0) | Err(_) => PAGE_MAX,
        Ok(size) => size.min(PAGE_MAX),
    };
    let before = if request.page_token == 0 { u64::MAX } else { request.page_token };
    let method = if has_equivalent(&request.rpc) { "" } else { &request.rpc };
    let texts = [&request.principal, &request.resource, &request.request_id, method];
    let filter = BlockFilter::new(&texts, request.outcome() == AuditOutcome::Refused);
    let mut matching = search
        .scan(audit.search_before(before, filter))
        .take_while(|record| is_recent_enough(record, request))
        .filter(|record| matches_filters(record, request));
    let records: Vec<AuditRecord> =
        matching.by_ref().take(size).map(|it| audit_record(&it)).collect();
    let next_page_token = match (matching.next(), records.last()) {
        (Some(_), Some(last)) => last.sequence,
        _ => 0,
    };
    ListAuditResponse {
        records,
        next_page_token,
        total: saturating_cast::<u64>(audit.len()),
        anchor: Some(anchor_message(audit.anchor())),
        gaps: Some(AuditGaps {
            deleted_until: state.audit_deletions().records_until.to_proto(),
            changes_deleted_until: state.audit_deletions().changes_until.to_proto(),
            unchained_until: state.audit_unchained_until().to_proto(),
        }),
    }
}

/// Whether a record is not older than `since`. Times increase with the sequence number.
fn is_recent_enough(record: &log::AuditRecord, request: &ListAuditRequest) -> bool {
    let Some(since) = &request.since else { return true };
    let time = record.time().to_proto().unwrap_or_default();
    (time.seconds, time.nanos) >= (since.seconds, since.nanos)
}

fn matches_filters(record: &log::AuditRecord, request: &ListAuditRequest) -> bool {
    let is_outcome = match request.outcome() {
        AuditOutcome::Unspecified => true,
        AuditOutcome::Ok => record.refusal.is_empty(),
        AuditOutcome::Refused => !record.refusal.is_empty(),
    };
    let has = |text: &str, part: &str| {
        if request.match_parts && !part.is_empty() {
            text.to_lowercase().contains(&part.to_lowercase())
        } else {
            text.contains(part)
        }
    };
    let is_hidden = || request.hide_reads && record.refusal.is_empty() && is_read(&record.rpc);
    let changes = record.roles.iter().flat_map(|roles| &roles.changes);
    let mut holders = changes.flat_map(|change| &change.principals);
    is_outcome
        && (request.principal.is_empty()
            || case::is_same(&record.principal, &request.principal)
            || (request.match_parts && has(&record.principal, &request.principal)))
        && (request.request_id.is_empty() || record.request_id == request.request_id)
        && (request.rpc.is_empty() || matches_method(&record.rpc, &request.rpc.to_lowercase()))
        && (has(&record.resource, &request.resource)
            || holders.any(|it| has(it, &request.resource)))
        && !request.until.as_ref().is_some_and(|until| record.time().is_after(until))
        && !is_hidden()
}

fn anchor_message(anchor: ChainLink) -> AuditAnchor {
    AuditAnchor { sequence: anchor.sequence, hash: anchor.hash.to_vec() }
}

fn audit_record(record: &log::AuditRecord) -> AuditRecord {
    AuditRecord {
        sequence: record.sequence,
        time: record.time().to_proto(),
        index: record.index,
        principal: record.principal.clone(),
        peer: record.peer.clone(),
        rpc: record.rpc.clone(),
        resource: record.resource.clone(),
        refusal: record.refusal.clone(),
        request_id: record.request_id.clone(),
        count: record.count,
        hash: record.hash.to_vec(),
        has_no_effect: record.has_no_effect,
        roles: record.roles.clone().map(|roles| {
            let change = |log::RoleChange { is_gain, roles, principals, place }| AuditRoleChange {
                is_gain,
                roles,
                principals,
                place,
            };
            AuditRoleChanges { changes: roles.changes.into_iter().map(change).collect() }
        }),
    }
}

#[cfg(test)]
mod tests {
    use muster_log::command::Kind;
    use muster_log::{ActivateLicense, AddCluster, Command, DeleteCluster, License};
    use muster_state::LogTime;
    use muster_state::State;
    use prost_types::Timestamp;

    use super::*;

    /// A state with one record per index: odd indexes activate a license, even ones delete a
    /// cluster.
    fn state(acts: u64) -> State {
        let mut state = State::default();
        for index in 1..=acts {
            let id = format!("c{index}");
            let kind = match index % 2 {
                0 => Kind::DeleteCluster(DeleteCluster { id }),
                _ => Kind::ActivateLicense(ActivateLicense {
                    license: Some(License {
                        activation_code: id,
                        expires: Some(Timestamp { seconds: 9, nanos: 0 }),
                        ..License::default()
                    }),
                }),
            };
            state.apply(
                &Command { kind: Some(kind), ..Command::default() },
                index,
                LogTime::from_seconds(index),
            );
        }
        state
    }

    fn sequences(response: &ListAuditResponse) -> Vec<u64> {
        response.records.iter().map(|record| record.sequence).collect()
    }

    #[test]
    fn pages_are_in_descending_order_without_gaps_or_duplicates() {
        let state = state(7);
        let mut request = ListAuditRequest { page_size: 3, ..ListAuditRequest::default() };
        let mut seen = Vec::new();
        loop {
            let response = page(&Search::default(), &state, &request);
            seen.extend(sequences(&response));
            assert_eq!(response.total, 7);
            request.page_token = response.next_page_token;
            if request.page_token == 0 {
                break;
            }
        }
        assert_eq!(seen, [7, 6, 5, 4, 3, 2, 1]);
    }

    #[test]
    fn filters_are_combined() {
        let mut state = state(7);
        let add = AddCluster { id: String::new(), ..AddCluster::default() };
        let command = Command { kind: Some(Kind::AddCluster(add)), ..Command::default() };
        state.apply(&command, 8, LogTime::from_micros(8_000_000));
        let list = |change: fn(&mut ListAuditRequest)| {
            let mut request = ListAuditRequest::default();
            change(&mut request);
            sequences(&page(&Search::default(), &state, &request))
        };
        assert_eq!(list(|it| it.rpc = "DeleteCluster".into()), [6, 4, 2]);
        assert_eq!(list(|it| it.rpc = "delete".into()), [6, 4, 2]);
        assert_eq!(list(|it| it.resource = "c4".into()), [4]);
        assert!(
            matches_method("RemoveAccess", "lock") && !matches_method("RemoveAccess", "unlock")
        );
        assert_eq!(list(|it| it.set_outcome(AuditOutcome::Refused)), [8]);
        assert_eq!(
            list(|it| (it.principal, it.rpc, it.match_parts) =
                ("Anon".into(), "delete".into(), true)),
            [6, 4, 2]
        );
        assert!(list(|it| it.principal = "root".into()).is_empty());
        assert_eq!(list(|it| it.principal = "anonymous".into()).len(), 8);
        assert_eq!(
            list(|it| {
                it.since = Some(Timestamp { seconds: 3, nanos: 0 });
                it.until = Some(Timestamp { seconds: 5, nanos: 0 });
            }),
            [5, 4, 3]
        );
    }

    #[test]
    fn an_export_starts_with_the_anchor_and_has_every_record_once() {
        let state = state(1201);
        let after = |after_sequence| ExportAuditRequest { after_sequence, with_unchained: true };
        let all: Vec<ExportAuditResponse> = messages(state.audit(), after(0)).collect();
        assert!(all[0].anchor.is_some() && all[1].anchor.is_none());
        let numbers: Vec<u64> =
            all.iter().flat_map(|it| &it.records).map(|record| record.sequence).collect();
        assert_eq!(numbers, (1..=1201).collect::<Vec<_>>());
        let rest: Vec<_> = messages(state.audit(), after(1200)).flat_map(|it| it.records).collect();
        assert_eq!(rest.len(), 1);
        let none: Vec<_> = messages(&AuditLog::default(), after(0)).collect();
        assert_eq!(none.len(), 1, "the anchor alone");
    }
}
