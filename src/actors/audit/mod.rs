//! Writes audit records for requests that have no log entry of their own: immediately if a response
//! waits for the record, otherwise once a second. Denied requests are counted by kind, so that many
//! of them need only one small entry.
//!
//! in:  [`Auditor::record`], before the response is sent, and [`Auditor::enqueue`], from the
//!      API's middleware
//! out: [`Proposer::propose`] with `RecordCalls`, one at a time
//!
//! Pending records are lost if the process is killed; a shutdown writes them first. Requests that
//! are commands are recorded by their own log entry.

mod pending;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Actor, Addr, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use muster_proto::muster::log::v1::{Caller, ConfigureAudit, Internal, ServedCall, command};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::pending::{AuditClass, PendingAudit};
use crate::replica::Replica;
use crate::replica::call::{Call, CallError, CallOrigin, NotDone};
use crate::replica::proposer::Proposer;
use crate::replica::reader::Reader;
use crate::runtime::clock::Clock;
use crate::runtime::supervisor::TaskGuard;
use crate::secrets::entropy::{self, Entropy};
use crate::state::LogTime;
use crate::state::audit::{self, Retention};
use crate::state::secret::Digest;

const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);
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

#[derive(Clone)]
pub struct AuditorOptions {
    /// For the idempotency keys of the entries.
    pub entropy: Arc<dyn Entropy>,
    pub clock: Arc<dyn Clock>,
}

/// The actor's handle. Cheap to clone.
#[derive(Clone)]
pub struct Auditor {
    pending: Arc<Mutex<PendingAudit>>,
    proposer: Proposer,
    reader: Reader,
    clock: Arc<dyn Clock>,
    writer: Addr<AuditWriter>,
}

impl Auditor {
    /// Starts the actor on the current actor thread.
    pub fn start(
        options: AuditorOptions,
        proposer: Proposer,
        reader: Reader,
        replica: Replica,
        guard: TaskGuard,
    ) -> Auditor {
        let context = Context::<AuditWriter>::new();
        let auditor = Auditor {
            pending: Arc::default(),
            proposer,
            reader,
            clock: options.clock,
            writer: context.address(),
        };
        context.run(AuditWriter {
            auditor: auditor.clone(),
            replica,
            entropy: options.entropy,
            is_writing: false,
            _guard: guard,
        });
        auditor
    }

    /// Records a request and waits until the record is committed, so that a crash cannot lose the
    /// record of an acknowledged request.
    pub async fn record(&self, call: ServedCall) {
        let (sender, receiver) = oneshot::channel();
        let sort = self.classify(&call);
        self.pending().add(sort, &call, Some(sender));
        // If an entry is being written, the next one has this record.
        drop(self.writer.try_send(WriteNow));
        drop(tokio::time::timeout(RECORD_TIMEOUT, receiver).await);
    }

    /// Whether the caller's token is known to this replica. Single denials of unknown callers are
    /// not written immediately, as they are easy to cause in large numbers.
    pub fn is_token_known(&self, caller: &Caller) -> bool {
        self.reader.local().authenticate(Some(caller), LogTime(self.clock.now().0)).is_ok()
    }

    /// Whether the digest belongs to a root token that was never used.
    pub fn is_unused_root_token(&self, digest: impl FnOnce() -> Digest) -> bool {
        self.reader.with_local(|view| {
            view.auth().has_unused_root() && view.auth().is_unused_root(&digest())
        })
    }

    /// Adds a request to the next entry. If the queue is full, it is only counted as dropped.
    pub fn enqueue(&self, call: &ServedCall) {
        let sort = self.classify(call);
        self.pending().add(sort, call, None);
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
            self.reader.with_local(|view| audit::has_known_token(view.auth(), call.caller.as_ref()))
        };
        match call.refusal.is_empty() {
            true => AuditClass::Served,
            false if is_known() => AuditClass::DeniedKnown,
            false => AuditClass::DeniedUnknown,
        }
    }

    /// Writes all pending records at shutdown.
    pub async fn flush(&self, name: String) {
        for part in 0.. {
            let is_done = self.pending().is_empty();
            if is_done || !self.write(format!("{name}-{part}")).await {
                return;
            }
        }
    }

    /// Writes one batch of pending records, and keeps it for a retry if that fails or the outcome
    /// is unknown. An empty batch also closes expired count windows in the state. Returns whether
    /// to continue.
    async fn write(&self, name: String) -> bool {
        let batch = self.pending().take_batch(name);
        let deadline = Instant::now() + ENTRY_TIMEOUT;
        let call = Call::internal(Internal::AuthServer, deadline);
        let call = Call { request_id: batch.request_id.clone(), ..call };
        let kind = command::Kind::RecordCalls(batch.calls.clone());
        match self.proposer.propose(call, kind).await {
            // Dropping the batch notifies the waiting responses.
            Ok(_) => return true,
            Err(CallError::NotDone(reason)) if reason != NotDone::TooLarge => {
                self.pending().keep_for_retry(batch);
            }
            Err(CallError::MayBeDone) => self.pending().keep_for_retry(batch),
            Err(error) => {
                tracing::error!(
                    %error,
                    "cannot write requests to the audit log, dropping their records"
                );
                count_dropped(batch.calls.calls.iter().map(|call| call.count).sum());
            }
        }
        false
    }

    /// Sets the retention of the audit log.
    pub async fn configure(
        &self,
        retention: Retention,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let call = Call::internal(Internal::EnterpriseService, deadline);
        let command = ConfigureAudit { records: retention.records, seconds: retention.seconds };
        self.proposer.propose(call, command::Kind::ConfigureAudit(command)).await.map(drop)
    }

    fn pending(&self) -> MutexGuard<'_, PendingAudit> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn count_dropped(count: u64) {
    metrics::counter!("muster_audit_dropped_total", "sink" => "log").increment(count);
}

struct AuditWriter {
    auditor: Auditor,
    replica: Replica,
    entropy: Arc<dyn Entropy>,
    is_writing: bool,
    _guard: TaskGuard,
}

impl Actor for AuditWriter {
    type Context = Context<AuditWriter>;

    fn started(&mut self, context: &mut Self::Context) {
        context.run_interval(WRITE_INTERVAL, AuditWriter::tick);
    }
}

/// A response waits for its record.
#[derive(Message)]
#[rtype(result = "()")]
struct WriteNow;

impl Handler<WriteNow> for AuditWriter {
    type Result = ();

    fn handle(&mut self, WriteNow: WriteNow, context: &mut Self::Context) {
        self.write(context);
    }
}

impl AuditWriter {
    /// Writes if records are pending. On the leader, also if an expired count window must be
    /// closed.
    fn tick(&mut self, context: &mut Context<AuditWriter>) {
        let now = LogTime(self.auditor.clock.now().0);
        let local = self.auditor.reader.local();
        let is_due = || local.audit().is_flush_due(now) && self.replica.is_leader();
        if !self.auditor.pending().is_empty() || is_due() {
            self.write(context);
        }
    }

    /// Starts writing unless that is in progress, and continues while responses wait.
    fn write(&mut self, context: &mut Context<AuditWriter>) {
        if self.is_writing {
            return;
        }
        self.is_writing = true;
        let auditor = self.auditor.clone();
        let name = entropy::uuid(self.entropy.as_ref());
        let written = async move { auditor.write(name).await };
        context.spawn(written.into_actor(self).map(|continues, this, context| {
            this.is_writing = false;
            if continues && this.auditor.pending().has_waiters() {
                this.write(context);
            }
        }));
    }
}
