//! The audit actor owns the audit records of requests that have no log entry of their own. It
//! writes them immediately if a response waits for its record, otherwise once a second. Denied
//! requests are counted by kind, so that many of them need only one small entry.
//!
//! Messages: records from [`Auditor::record`] and [`Auditor::enqueue`], which wait in a shared
//! queue, and the commands `RecordCalls` and `ConfigureAudit`.
//! Timers: the write of pending records.
//!
//! Pending records are lost if the process is killed; a shutdown writes them first. Requests that
//! are commands are recorded by their own log entry.

mod pending;

use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Actor, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use muster_base::secrets::entropy;
use muster_log::{Internal, ServedCall};
use muster_replica::{Call, CallError, CallOrigin, NotDone, Reader};
use muster_state::audit;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::pending::{AuditClass, PendingAudit};
use super::own_call;
use crate::context::ServerContext;
use crate::context::mailbox::{Mailbox, ReplicaActor};

const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time that a response waits for its record. Without a quorum, the response is sent
/// first and the record is written later.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// A problem of a login that an administrator has to solve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginProblem {
    /// The identity provider is unavailable, or does not match the configuration.
    Failed,
    /// The user got no groups, because there are too many for the identity provider's tokens.
    GroupsOverage,
}

pub struct AuditActor {
    server: &'static ServerContext,
    is_writing: bool,
}

accept_commands!(AuditActor: RecordCalls, ConfigureAudit);

/// A response waits for its record.
#[derive(Message)]
#[rtype(result = "()")]
struct WriteNow;

/// The records that wait for the next entry, and the actor that writes them.
pub struct Auditor {
    pub mailbox: Mailbox<AuditActor>,
    pending: Mutex<PendingAudit>,
    reader: Reader,
}

impl Auditor {
    pub fn new(reader: Reader) -> Auditor {
        Auditor { mailbox: Mailbox::default(), pending: Mutex::default(), reader }
    }

    /// Records a request and waits until the record is committed, so that a crash cannot lose the
    /// record of an acknowledged request.
    pub async fn record(&self, call: ServedCall) {
        let (sender, receiver) = oneshot::channel();
        let class = self.classify(&call);
        let _measurement = self.mailbox.measure();
        self.pending.lock().add(class, &call, Some(sender));
        // If an entry is being written, the next one has this record.
        self.mailbox.notify(WriteNow);
        drop(tokio::time::timeout(RECORD_TIMEOUT, receiver).await);
    }

    /// Adds a request to the next entry. If the queue is full, it is only counted as dropped.
    pub fn enqueue(&self, call: &ServedCall) {
        let class = self.classify(call);
        self.pending.lock().add(class, call, None);
    }

    /// Records a problem where administrators find it without searching the logs of all replicas.
    /// Repetitions are counted like denied requests.
    pub fn report_login(&self, problem: LoginProblem, origin: &CallOrigin, resource: String) {
        let refusal = match problem {
            LoginProblem::Failed => "IDENTITY_PROVIDER_FAILED",
            LoginProblem::GroupsOverage => "GROUPS_OVERAGE",
        };
        self.enqueue(&ServedCall {
            caller: None,
            context: origin.context().cloned(),
            resource,
            refusal: refusal.to_owned(),
            count: 1,
        });
    }

    fn classify(&self, call: &ServedCall) -> AuditClass {
        let is_known = || {
            self.reader
                .with_local(|state| audit::has_known_token(state.auth(), call.caller.as_ref()))
        };
        match call.refusal.is_empty() {
            true => AuditClass::Served,
            false if is_known() => AuditClass::DeniedKnown,
            false => AuditClass::DeniedUnknown,
        }
    }
}

impl Actor for AuditActor {
    type Context = Context<AuditActor>;
}

impl ReplicaActor for AuditActor {
    const NAME: &'static str = "audit";

    fn start_timers(&self, context: &mut Self::Context) {
        // Also during the shutdown, while requests are still served.
        context.run_interval(WRITE_INTERVAL, AuditActor::tick);
    }
}

impl Handler<WriteNow> for AuditActor {
    type Result = ();

    fn handle(&mut self, _: WriteNow, context: &mut Self::Context) {
        self.write(context);
    }
}

impl AuditActor {
    pub fn new(server: &'static ServerContext) -> AuditActor {
        AuditActor { server, is_writing: false }
    }

    /// Writes if records are pending. On the leader, also if an expired count window must be
    /// closed.
    fn tick(&mut self, context: &mut Context<AuditActor>) {
        let server = self.server;
        let is_due = server.reader.local().audit().is_flush_due(server.now());
        if (is_due && server.replica.is_leader()) || !server.auditor.pending.lock().is_empty() {
            self.write(context);
        }
    }

    /// Starts writing unless that is in progress, and continues while responses wait.
    fn write(&mut self, context: &mut Context<AuditActor>) {
        if std::mem::replace(&mut self.is_writing, true) {
            return;
        }
        context.spawn(write_batch(self.server).into_actor(self).map(|continues, this, context| {
            this.is_writing = false;
            if continues && this.server.auditor.pending.lock().has_waiters() {
                this.write(context);
            }
        }));
    }
}

/// Writes all pending records at shutdown.
pub async fn flush(server: &ServerContext) {
    let is_empty = || server.auditor.pending.lock().is_empty();
    while !is_empty() && write_batch(server).await {}
}

/// Writes one batch of pending records, and keeps it for a retry if that fails or the outcome is
/// unknown. An empty batch also closes expired count windows in the state. Returns whether to
/// continue.
async fn write_batch(server: &ServerContext) -> bool {
    let pending = &server.auditor.pending;
    let _measurement = server.auditor.mailbox.measure();
    let batch = pending.lock().take_batch(entropy::uuid());
    let call = Call { request_id: batch.request_id.clone(), ..own_call(Internal::AuthServer) };
    match server.proposer().execute(call, batch.calls.clone()).await {
        // Dropping the batch notifies the waiting responses.
        Ok(()) => return true,
        Err(CallError::NotDone(reason)) if reason != NotDone::TooLarge => {
            pending.lock().keep_for_retry(batch);
        }
        Err(CallError::MayBeDone) => pending.lock().keep_for_retry(batch),
        Err(error) => {
            tracing::error!(%error, "cannot write requests to the audit log, dropping their records");
            count_dropped(batch.calls.calls.iter().map(|call| call.count).sum());
        }
    }
    false
}

fn count_dropped(count: u64) {
    metrics::counter!("muster_audit_dropped_total", "sink" => "log").increment(count);
}
