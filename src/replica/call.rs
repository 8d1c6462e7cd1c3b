//! A request to the group, and its possible errors.

use std::time::Duration;

use muster_base::license::CodeError;
use muster_log::caller::Who;
use muster_log::{Anonymous, Caller, Internal, Rejection};
use tokio::time::Instant;

use super::health::Declared;
use super::origin::CallOrigin;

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
    pub origin: CallOrigin,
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

impl Call {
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
    /// The change was not proposed, because a setting owns what it would change.
    #[error("{}", .0.refusal())]
    Owned(Declared),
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
