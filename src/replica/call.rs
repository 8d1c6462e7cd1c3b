//! A request to the group, and its possible errors.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use muster_base::license::CodeError;
use muster_base::release::Release;
use muster_log::caller::Who;
use muster_log::{Anonymous, Caller, Context, Internal, Rejection};
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Clone, Debug)]
pub struct Call {
    /// The state checks the caller's permissions.
    pub caller: Caller,
    /// The idempotency key; empty for none.
    pub request_id: String,
    /// Identifies a repetition, if the server plans the command from the request.
    pub planned_request: Option<Box<muster_log::PlannedRequest>>,
    pub deadline: Instant,
    /// Only used by reads.
    pub consistency: ReadConsistency,
    /// Metadata for the audit log.
    pub origin: CallOrigin,
    /// The log index of the response.
    pub response_index: ResponseIndex,
    /// `None` unless the client is Muster's command line or agent.
    pub client_release: Option<Release>,
}

/// The log index of a response, which reflects all entries up to it. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct ResponseIndex(Arc<AtomicU64>);

impl ResponseIndex {
    pub fn set(&self, index: u64) {
        self.0.store(index, Ordering::Relaxed);
    }

    /// `None` if the response did not come from the log.
    pub fn get(&self) -> Option<u64> {
        let index = self.0.load(Ordering::Relaxed);
        if index == 0 { None } else { Some(index) }
    }
}

/// The consistency that a read requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConsistency {
    /// Linearizable, except on a replica with the role observer: see [`super::Reader::read`].
    Default,
    /// The read sees every write that was acknowledged before it.
    Linearizable,
    /// The local state, if it is not older than this. Needs no leader.
    MaxStaleness(Duration),
}

/// The metadata of a request for the audit log; empty for requests of the server itself. Clones
/// share their state; cheap to clone, as every heartbeat has one.
#[derive(Clone, Debug, Default)]
pub struct CallOrigin(Option<Arc<OriginState>>);

#[derive(Debug)]
struct OriginState {
    rpc: Cow<'static, str>,
    /// The client's address, the method and similar data.
    context: LazyLock<Context, Box<dyn FnOnce() -> Context + Send>>,
    is_logged: AtomicBool,
    audited: Mutex<AuditedAccess>,
}

/// What an audit record by the middleware contains, for requests that write no log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum AuditedAccess {
    #[default]
    Unknown,
    Action(String),
    SecretRead(String),
    PlainRead,
}

impl CallOrigin {
    pub fn new(context: Context) -> CallOrigin {
        CallOrigin::deferred(context.rpc.clone(), move || context)
    }

    /// Creates the context when it is first needed: heartbeats and most reads have no audit record.
    pub fn deferred(
        rpc: impl Into<Cow<'static, str>>,
        context: impl FnOnce() -> Context + Send + 'static,
    ) -> CallOrigin {
        CallOrigin(Some(Arc::new(OriginState {
            rpc: rpc.into(),
            context: LazyLock::new(Box::new(context)),
            is_logged: AtomicBool::new(false),
            audited: Mutex::default(),
        })))
    }

    /// `None` for the server itself.
    pub fn context(&self) -> Option<&Context> {
        self.0.as_deref().map(|entry| &*entry.context)
    }

    /// The path of the gRPC method; empty for the server itself.
    pub fn rpc(&self) -> &str {
        self.0.as_deref().map_or("", |entry| &entry.rpc)
    }

    /// The request changes `resource` without a log entry, so the middleware must write the audit
    /// record. The last call counts.
    pub fn set_action(&self, resource: String) {
        self.set_access(AuditedAccess::Action(resource));
    }

    /// The request reads secrets of `resource`.
    pub fn set_secret_read(&self, resource: impl Into<String>) {
        self.set_access(AuditedAccess::SecretRead(resource.into()));
    }

    /// The request neither changes anything nor reads secrets, unlike others of its method: it is a
    /// dry run, for example. Its success needs no record.
    pub fn set_plain_read(&self) {
        self.set_access(AuditedAccess::PlainRead);
    }

    fn set_access(&self, access: AuditedAccess) {
        if let Some(entry) = &self.0 {
            *entry.audited.lock() = access;
        }
    }

    /// The resource set by [`CallOrigin::set_action`].
    pub fn action(&self) -> Option<String> {
        if let AuditedAccess::Action(resource) = self.access() { Some(resource) } else { None }
    }

    /// The resource set by [`CallOrigin::set_action`] or [`CallOrigin::set_secret_read`].
    pub fn resource(&self) -> Option<String> {
        match self.access() {
            AuditedAccess::Action(resource) | AuditedAccess::SecretRead(resource) => Some(resource),
            AuditedAccess::Unknown | AuditedAccess::PlainRead => None,
        }
    }

    pub fn is_plain_read(&self) -> bool {
        self.access() == AuditedAccess::PlainRead
    }

    fn access(&self) -> AuditedAccess {
        let Some(entry) = &self.0 else { return AuditedAccess::Unknown };
        entry.audited.lock().clone()
    }

    /// The request was proposed, so its log entry has the audit record.
    pub(crate) fn set_logged(&self) {
        if let Some(entry) = &self.0 {
            entry.is_logged.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the request was proposed, by this call or another part of the server.
    pub fn is_logged(&self) -> bool {
        self.0.as_ref().is_some_and(|entry| entry.is_logged.load(Ordering::Relaxed))
    }
}

impl Call {
    /// Whether the client is an older Muster program, which ignores the fields that `release` added.
    pub fn is_client_before(&self, release: Release) -> bool {
        self.client_release.is_some_and(|client| client < release)
    }

    /// A request without credentials.
    pub fn anonymous(deadline: Instant) -> Call {
        let caller = Caller { who: Some(Who::Anonymous(Anonymous {})) };
        Call::new(caller, deadline)
    }

    /// A request of the server itself.
    pub fn internal(part: Internal, deadline: Instant) -> Call {
        let caller = Caller { who: Some(Who::Internal(part.into())) };
        Call::new(caller, deadline)
    }

    fn new(caller: Caller, deadline: Instant) -> Call {
        Call {
            caller,
            request_id: String::new(),
            planned_request: None,
            deadline,
            consistency: ReadConsistency::Linearizable,
            origin: CallOrigin::default(),
            response_index: ResponseIndex::default(),
            client_release: None,
        }
    }

    /// The call for a further log entry of the same request. With the same idempotency key, that
    /// entry would only return the reply of the first one.
    #[must_use]
    pub fn without_request_id(&self) -> Call {
        Call { request_id: String::new(), planned_request: None, ..self.clone() }
    }
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CallError {
    /// The state rejected the command; nothing was changed.
    #[error("request rejected: {0:?}")]
    Rejected(Rejection),
    /// Certainly not applied.
    #[error("request not accepted: {0}")]
    NotDone(NotDone),
    /// The command may have been applied, or may be applied later.
    #[error("request timed out, its outcome is unknown")]
    MayBeDone,
    #[error("{0}")]
    CodeInvalid(CodeError),
    /// The local state may be older than the read allows; with its maximum age, if known.
    #[error("the local state is too old: {0:?}")]
    Stale(Option<Duration>),
    /// A heartbeat to another license server failed. The reason contains no text of that server.
    #[error("heartbeat to the license server failed: {0}")]
    LicenseServer(String),
    /// This replica cannot decrypt the license's activation code; others may be able to.
    #[error("cannot decrypt the activation code of the license: {0}")]
    CodeUndecryptable(&'static str),
    /// A secret cannot be encrypted or decrypted.
    #[error("{0}")]
    Encryption(&'static str),
    /// The reply has an unexpected type.
    #[error("unexpected reply from the group: update this replica")]
    UnexpectedReply,
}

/// Why a request was not accepted. It can be retried safely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotDone {
    #[error("no leader")]
    NoLeader,
    #[error("too many requests in progress")]
    Overloaded,
    #[error("this replica is shutting down")]
    Stopping,
    #[error("the state of this replica differs from that of the majority")]
    StateDiffers,
    /// The command does not fit into one log entry.
    #[error("the request is too large")]
    TooLarge,
    /// The remaining disk space is reserved for heartbeats and deletions.
    #[error("the disk is almost full")]
    DiskFull,
    #[error("the deadline has passed")]
    DeadlineExceeded,
}

impl From<NotDone> for CallError {
    fn from(reason: NotDone) -> CallError {
        CallError::NotDone(reason)
    }
}
