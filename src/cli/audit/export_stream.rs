//! Streams all audit records of a server in order.

use muster_log as log;
use muster_proto::v1::{AuditAnchor, AuditRecord, ExportAuditRequest, ExportAuditResponse};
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
    first: Option<Vec<AuditRecord>>,
}

impl ExportStream {
    pub(super) async fn start(server: &Server, after: u64) -> Result<ExportStream, Failure> {
        let request = ExportAuditRequest { after_sequence: after.saturating_sub(1) };
        let response = server.call(server.audit().export(request)).await;
        let stream = response.map_err(|status| request_failure(server, EXPORT_FAILED, &status))?;
        let mut export = ExportStream { stream, last: ChainLink::default(), first: None };
        let message = export.message(server).await?.unwrap_or_default();
        export.last = anchor(message.anchor.as_ref());
        let mut records = message.records;
        // The request includes the record `after`, because the next line states its hash.
        if after > export.last.sequence
            && let Some(previous) = records.first().map(|it| ChainLink::of(&to_log_record(it)))
        {
            export.last = previous;
            records.remove(0);
        }
        export.first = Some(records);
        Ok(export)
    }

    pub(super) async fn next(
        &mut self,
        server: &Server,
    ) -> Result<Option<Vec<AuditLine>>, Failure> {
        let records = match self.first.take() {
            Some(records) => records,
            None => match self.message(server).await? {
                Some(message) => message.records,
                None => return Ok(None),
            },
        };
        let mut lines = Vec::new();
        for record in records {
            let record = to_log_record(&record);
            let previous = self.last.hash;
            self.last = ChainLink::of(&record);
            lines.push(AuditLine { record, previous });
        }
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
        ..log::AuditRecord::default()
    }
}
