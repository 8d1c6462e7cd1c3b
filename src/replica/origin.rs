//! Where a request comes from, and what its handler leaves for the middleware.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use muster_base::net::rate_limits::peer_name;
use muster_base::secrets::entropy;
use muster_log::Context;
use parking_lot::Mutex;

/// The metadata of a request for the audit log and the limits; empty for requests of the server
/// itself. Clones share their state. Every heartbeat has one, so it is a single allocation.
#[derive(Clone, Debug, Default)]
pub struct CallOrigin(Option<Arc<OriginState>>);

/// A request to the gRPC API.
#[derive(Debug, Default)]
pub struct ApiRequest {
    /// The path of the method.
    pub rpc: &'static str,
    /// The other end of the connection; `None` if the request did not come over a network.
    pub connection: Option<SocketAddr>,
    /// It differs from that end if a trusted proxy names the client.
    pub client: Option<IpAddr>,
    /// The request ID that the client has chosen.
    pub request_id: Option<String>,
}

#[derive(Debug, Default)]
struct OriginState {
    request: ApiRequest,
    /// Created when it is first needed: heartbeats and most reads have no audit record.
    context: OnceLock<Context>,
    is_logged: AtomicBool,
    target: OnceLock<String>,
    audited: Mutex<AuditedAccess>,
    /// Zero until the response comes from the log.
    response_index: AtomicU64,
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

impl ApiRequest {
    /// Without an ID from the client, the audit record gets a random one, which is no idempotency key.
    fn context(&self) -> Context {
        Context {
            rpc: self.rpc.to_owned(),
            peer: self.peer(),
            request_id: self.request_id.clone().unwrap_or_else(entropy::uuid),
        }
    }

    /// `host:port` of the client, with port 0 if a trusted proxy names the host; empty if it is
    /// unknown.
    fn peer(&self) -> String {
        match (self.connection, self.client) {
            (Some(connection), Some(client)) => peer_name(connection, client),
            (Some(connection), None) => connection.to_string(),
            (None, _) => String::new(),
        }
    }
}

impl CallOrigin {
    /// The origin of a request for a page.
    pub fn new(context: Context) -> CallOrigin {
        let context = OnceLock::from(context);
        CallOrigin(Some(Arc::new(OriginState { context, ..OriginState::default() })))
    }

    pub fn of_api(request: ApiRequest) -> CallOrigin {
        CallOrigin(Some(Arc::new(OriginState { request, ..OriginState::default() })))
    }

    /// The client's address, the method and similar data; `None` for the server itself.
    pub fn context(&self) -> Option<&Context> {
        let entry = self.0.as_deref()?;
        Some(entry.context.get_or_init(|| entry.request.context()))
    }

    /// The path of the gRPC method or the page; empty for the server itself.
    pub fn rpc(&self) -> &str {
        let Some(entry) = &self.0 else { return "" };
        entry.context.get().map_or(entry.request.rpc, |context| &context.rpc)
    }

    /// The address of a client of the gRPC API; `None` if the request did not come over a network.
    pub fn client(&self) -> Option<IpAddr> {
        self.0.as_ref()?.request.client
    }

    /// The response reflects all log entries up to `index`.
    pub fn set_response_index(&self, index: u64) {
        if let Some(entry) = &self.0 {
            entry.response_index.store(index, Ordering::Relaxed);
        }
    }

    /// `None` if the response did not come from the log.
    pub fn response_index(&self) -> Option<u64> {
        let index = self.0.as_ref()?.response_index.load(Ordering::Relaxed);
        if index == 0 { None } else { Some(index) }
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
    /// dry run, for example. It is recorded only if the caller lacks the role.
    pub fn set_plain_read(&self) {
        self.set_access(AuditedAccess::PlainRead);
    }

    /// The name in the request, for the record of a refusal that comes before the handler has read it.
    pub fn set_target(&self, name: String) {
        if let Some(entry) = &self.0 {
            entry.target.get_or_init(|| name);
        }
    }

    pub fn target(&self) -> Option<&str> {
        self.0.as_ref()?.target.get().map(String::as_str)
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
