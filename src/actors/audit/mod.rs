//! The audit actor owns the audit records of requests that have no log entry of their own. It
//! writes them immediately if a response waits for its record, otherwise once a second. Denied
//! requests are counted by kind, so that many of them need only one small entry.
//!
//! Messages: records from [`Auditor::record`] and [`Auditor::enqueue`], which wait in a shared
//! queue, and the commands `RecordCalls` and `ConfigureAudit`.
//! Timers: the write of pending records.
//!
//! Pending records are dropped if the process is killed; a shutdown writes them first. Requests that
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
    /// The address has passed to another person, and still has roles.
    InheritedRoles,
}

pub struct AuditActor {
    server: &'static ServerContext,
    is_writing: bool,
}

accept_commands!(AuditActor, muster_state::owner::Audit);

/// Starts a write before the next tick, because a response waits for its record.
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

    /// Adds a request to the next entry. If the queue is full, the request is only counted as dropped.
    pub fn enqueue(&self, call: &ServedCall) {
        let class = self.classify(call);
        self.pending.lock().add(class, call, None);
    }

    /// Records a problem where administrators find it without searching the logs of all replicas.
    /// Repetitions are counted like denied requests.
    pub fn report_login(&self, problem: LoginProblem, origin: &CallOrigin, resource: String) {
        // A `ServedCall` with a refusal stands for a denied request.
        let refusal = match problem {
            LoginProblem::Failed => "IDENTITY_PROVIDER_FAILED",
            LoginProblem::GroupsOverage => "GROUPS_OVERAGE",
            LoginProblem::InheritedRoles => "ADDRESS_HAS_ROLES",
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
        if call.refusal.is_empty() {
            return AuditClass::Served;
        }

        let is_known = self
            .reader
            .with_local(|state| audit::has_known_token(state.auth(), call.caller.as_ref()));
        if is_known { AuditClass::DeniedKnown } else { AuditClass::DeniedUnknown }
    }
}

impl Actor for AuditActor {
    type Context = Context<AuditActor>;
}

impl ReplicaActor for AuditActor {
    const NAME: &'static str = "audit";

    fn start_timers(&self, context: &mut Self::Context) {
        // Unlike `Mailbox::every`, this timer keeps running during the shutdown, while requests are
        // still served.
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

    /// Writes the pending records. The state counts repeated requests in a window of time, and only
    /// a log entry can close that window. So the leader also writes when the window has ended.
    fn tick(&mut self, context: &mut Context<AuditActor>) {
        let server = self.server;
        let has_window_ended = server.reader.local().audit().is_flush_due(server.now());
        let must_close_window = has_window_ended && server.replica.is_leader();
        if must_close_window || !server.auditor.pending.lock().is_empty() {
            self.write(context);
        }
    }

    /// Starts writing unless that is in progress, and continues while responses wait.
    fn write(&mut self, context: &mut Context<AuditActor>) {
        if self.is_writing {
            return;
        }
        self.is_writing = true;

        let writing = write_batch(self.server).into_actor(self);
        context.spawn(writing.map(|is_committed, this, context| {
            this.is_writing = false;
            if is_committed && this.server.auditor.pending.lock().has_waiters() {
                this.write(context);
            }
        }));
    }
}

/// Writes all pending records at shutdown.
pub async fn flush(server: &ServerContext) {
    while !server.auditor.pending.lock().is_empty() {
        let is_committed = write_batch(server).await;
        if !is_committed {
            break;
        }
    }
}

/// Writes one batch of pending records, and returns whether it was committed. A batch is kept if a
/// retry can succeed. An empty batch is written too, to close the window described at `tick`.
async fn write_batch(server: &ServerContext) -> bool {
    let pending = &server.auditor.pending;
    let _measurement = server.auditor.mailbox.measure();
    let batch = pending.lock().take_batch(entropy::uuid());
    let call = Call { request_id: batch.request_id.clone(), ..own_call(Internal::AuthServer) };

    match server.proposer().execute(call, batch.command.clone()).await {
        // Dropping the batch notifies the waiting responses.
        Ok(()) => return true,
        Err(CallError::NotDone(reason)) if reason != NotDone::TooLarge => {
            pending.lock().keep_for_retry(batch);
        }
        Err(CallError::MayBeDone) => pending.lock().keep_for_retry(batch),
        Err(error) => {
            tracing::error!(%error, "cannot write requests to the audit log, dropping their records");
            count_dropped(batch.command.calls.iter().map(|call| call.count).sum());
        }
    }
    false
}

fn count_dropped(count: u64) {
    metrics::counter!("muster_audit_dropped_total", "sink" => "log").increment(count);
}
