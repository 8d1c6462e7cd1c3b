//! Streams all audit records of a server in order.

use muster_log as log;
use muster_proto::v1::{
    AuditAnchor, AuditRecord, AuditRoleChange, ExportAuditRequest, ExportAuditResponse,
};
use muster_replica::audit::AuditLine;
use muster_state::audit::chain::ChainLink;
use muster_state::secret::Digest;
use tonic::Streaming;

use crate::client::connect::Server;
use crate::client::remote::request_failure;
use crate::output::Failure;

pub(super) struct ExportStream {
    stream: Streaming<ExportAuditResponse>,
    /// The last record of the chain so far, with the hash that it states; not verified here.
    pub(super) last: ChainLink,
    after: u64,
    first: Option<ExportAuditResponse>,
}

impl ExportStream {
    pub(super) async fn start(
        server: &Server,
        wanted: ExportAuditRequest,
    ) -> Result<ExportStream, Failure> {
        // The request includes the record `after`, because the next line states its hash.
        let after = wanted.after_sequence;
        let request = ExportAuditRequest { after_sequence: after.saturating_sub(1), ..wanted };
        let response = server.call(server.audit().export(request)).await;
        let stream = response.map_err(|status| request_failure(server, EXPORT_FAILED, &status))?;

        let mut export = ExportStream { stream, last: ChainLink::default(), after, first: None };
        let message = export.message(server).await?.unwrap_or_default();
        export.last = anchor(message.anchor.as_ref());
        export.first = Some(message);
        Ok(export)
    }

    pub(super) async fn next(
        &mut self,
        server: &Server,
    ) -> Result<Option<Vec<AuditLine>>, Failure> {
        let message = match self.first.take() {
            None => self.message(server).await?,
            first => first,
        };
        let Some(message) = message else { return Ok(None) };

        let unchained = message.unchained.iter().map(to_log_record);
        let mut lines: Vec<_> =
            unchained.map(|record| AuditLine { record, previous: None }).collect();
        for record in message.records.iter().map(to_log_record) {
            let previous = Some(self.last.hash);
            self.last = ChainLink::of(&record);
            lines.push(AuditLine { record, previous });
        }
        lines.retain(|line| line.record.sequence > self.after);
        Ok(Some(lines))
    }

    async fn message(&mut self, server: &Server) -> Result<Option<ExportAuditResponse>, Failure> {
        self.stream
            .message()
            .await
            .map_err(|status| request_failure(server, EXPORT_FAILED, &status))
    }
}

const EXPORT_FAILED: &str = "cannot export the audit log of";

fn anchor(anchor: Option<&AuditAnchor>) -> ChainLink {
    anchor.map_or(ChainLink::default(), |it| ChainLink {
        sequence: it.sequence,
        hash: Digest::try_from(it.hash.as_slice()).unwrap_or_default(),
    })
}

/// Converts a record to the message that is hashed.
fn to_log_record(record: &AuditRecord) -> log::AuditRecord {
    let time = record.time.unwrap_or_default();
    let seconds = u64::try_from(time.seconds).unwrap_or(0);
    let micros = u64::try_from(time.nanos / 1000).unwrap_or(0);
    log::AuditRecord {
        sequence: record.sequence,
        time_us: seconds.saturating_mul(1_000_000).saturating_add(micros),
        index: record.index,
        principal: record.principal.clone(),
        peer: record.peer.clone(),
        rpc: record.rpc.clone(),
        resource: record.resource.clone(),
        refusal: record.refusal.clone(),
        request_id: record.request_id.clone(),
        count: record.count,
        hash: record.hash.clone().into(),
        has_no_effect: record.has_no_effect,
        roles: record.roles.clone().map(|roles| {
            let change = |AuditRoleChange { is_gain, roles, principals, place }| log::RoleChange {
                is_gain,
                roles,
                principals,
                place,
            };
            log::RoleChanges { changes: roles.changes.into_iter().map(change).collect() }
        }),
        ..log::AuditRecord::default()
    }
}
