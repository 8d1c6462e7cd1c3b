//! Audit middleware around all methods. It adds a [`CallOrigin`] to each request, and records
//! calls that did not write a log entry. Log entries carry the origin themselves.

use std::net::IpAddr;

use muster_actors::context::ServerContext;
use muster_base::net::metadata::TOKEN;
use muster_log::caller::Who;
use muster_log::{Caller, Rejection, ServedCall};
use muster_pachyderm::auth_v2::ResourceType;
use muster_replica::status::rejection;
use muster_replica::{ApiRequest, CallOrigin};
use muster_state::audit::rejection_name;
use muster_state::auth::principal::ROOT;
use muster_state::rpcs::{self, AuditPolicy, Rpc};
use muster_state::{limits, secret};
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::transport::server::TcpConnectInfo;
use tonic::{Code, Status};

use crate::caller::REQUEST_ID;

/// A request that has no response yet.
pub(crate) struct AuditedRequest {
    server: &'static ServerContext,
    rpc: &'static Rpc,
    origin: CallOrigin,
    token: Option<HeaderValue>,
    is_finished: bool,
}

impl AuditedRequest {
    /// Adds the [`CallOrigin`] to the request.
    pub(crate) fn start(
        server: &'static ServerContext,
        rpc: &'static Rpc,
        client: Option<IpAddr>,
        request: &mut Request<Body>,
    ) -> AuditedRequest {
        let info = request.extensions().get::<TcpConnectInfo>();
        let origin = CallOrigin::of_api(ApiRequest {
            rpc: rpc.path,
            connection: info.and_then(TcpConnectInfo::remote_addr),
            client,
            request_id: request.headers().get(REQUEST_ID).and_then(usable_request_id),
        });
        request.extensions_mut().insert(origin.clone());
        let token = request.headers().get(TOKEN).cloned();
        AuditedRequest { server, rpc, origin, token, is_finished: false }
    }

    pub(crate) fn origin(&self) -> &CallOrigin {
        &self.origin
    }

    /// The audit record of the request, if it needs one and no log entry has it.
    pub(crate) fn finish(&mut self, response: &Response<Body>) -> Option<ServedCall> {
        self.is_finished = true;
        let is_root_sign_in = is_served(response) && self.note_root_token();
        if self.origin.is_logged() {
            return None;
        }
        let noteworthy = needed_record(self.rpc.audit, &self.origin, self.token.as_ref(), response);
        if noteworthy.is_none() && is_root_sign_in {
            // A read does not wait for this record.
            let resource = "sign-in with the root token".to_owned();
            self.server.auditor.enqueue(&call_record(
                &self.origin,
                self.token.as_ref(),
                String::new(),
                resource,
            ));
        }
        noteworthy
    }

    /// Reports a use of the root token if the operator wants that. Returns whether it counts as a sign-in.
    fn note_root_token(&self) -> bool {
        let Some(token) = &self.token else { return false };
        let notifies = self.server.config.notify_root_token;
        let is_sign_in = self.rpc.path == rpcs::AUTH_WHO_AM_I.path;
        if !notifies && !is_sign_in {
            return false;
        }

        let digest = secret::token_digest(token.as_bytes());
        let is_root = self.server.reader.with_local(|state| {
            state.auth().tokens().get(&digest).is_some_and(|it| &*it.subject == ROOT)
        });
        if !is_root && self.rpc.path != rpcs::AUTH_ROTATE_ROOT_TOKEN.path {
            return false;
        }
        let is_first_use = notifies && self.server.replica.report_root_token(self.server.delays());
        is_sign_in || is_first_use
    }

    /// Records changes and reads of secrets before the response. Denied reads and denials of
    /// unauthenticated callers are recorded asynchronously, within a second.
    pub(crate) async fn record(&self, call: ServedCall) {
        if self.is_recorded_before_response(&call) {
            self.server.auditor.record(call).await;
        } else {
            self.server.auditor.enqueue(&call);
        }
    }

    fn is_recorded_before_response(&self, call: &ServedCall) -> bool {
        // Denials of unknown callers are easy to cause in large numbers.
        let knows = |caller: &Caller| {
            self.server.reader.local().authenticate(Some(caller), self.server.now()).is_ok()
        };
        let is_unsure = TRANSIENT_CODES.iter().any(|code| call.refusal == code_name(*code));
        let is_served = call.refusal.is_empty();
        match self.rpc.audit {
            AuditPolicy::Deferred => false,
            AuditPolicy::Denials => is_served,
            AuditPolicy::Always => {
                is_served || (!is_unsure && call.caller.as_ref().is_some_and(knows))
            }
        }
    }
}

impl Drop for AuditedRequest {
    /// Records a change whose client disconnected before the response: it may have been made.
    fn drop(&mut self) {
        if !self.is_finished && !self.origin.is_logged() && self.origin.action().is_some() {
            let refusal = code_name(Code::Cancelled);
            self.server.auditor.enqueue(&call_record(
                &self.origin,
                self.token.as_ref(),
                refusal,
                String::new(),
            ));
        }
    }
}

/// Codes of transient failures. The outcome of the request is unknown.
const TRANSIENT_CODES: [Code; 3] = [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled];

fn usable_request_id(given: &HeaderValue) -> Option<String> {
    let id = given.to_str().ok()?;
    (1..=limits::REQUEST_ID_BYTES_MAX).contains(&id.len()).then(|| id.to_owned())
}

fn is_served(response: &Response<Body>) -> bool {
    response.extensions().get::<Status>().is_none_or(|status| status.code() == Code::Ok)
}

/// The audit record of a call without a log entry: every denial, and every success that the
/// policy requires. Transient failures are recorded only for changes, which may have been made.
fn needed_record(
    policy: AuditPolicy,
    origin: &CallOrigin,
    token: Option<&HeaderValue>,
    response: &Response<Body>,
) -> Option<ServedCall> {
    let status = response.extensions().get::<Status>();
    // Its code is transient only so that the cluster keeps its license.
    let is_wrong_secret = status.and_then(rejection).is_some_and(is_about_cluster_secret);
    let (refusal, resource) = match status.map(Status::code) {
        None | Some(Code::Ok) if policy == AuditPolicy::Denials || origin.is_plain_read() => {
            return None;
        }
        None | Some(Code::Ok) => (String::new(), String::new()),
        Some(code)
            if TRANSIENT_CODES.contains(&code) && origin.action().is_none() && !is_wrong_secret =>
        {
            return None;
        }
        // A preview that finds a mistake has attempted nothing.
        Some(code)
            if origin.is_plain_read()
                && ![Code::PermissionDenied, Code::Unauthenticated].contains(&code) =>
        {
            return None;
        }
        Some(code) => match status.and_then(rejection) {
            Some(rejection) => (denial_reason(rejection), rejected_resource(rejection)),
            None => (code_name(code), String::new()),
        },
    };
    let target = if !refusal.is_empty() && !is_wrong_secret { origin.target() } else { None };
    Some(call_record(origin, token, refusal, target.map_or(resource, str::to_owned)))
}

/// The record of a call. Changes and reads of secrets set the resource themselves.
fn call_record(
    origin: &CallOrigin,
    token: Option<&HeaderValue>,
    refusal: String,
    resource: String,
) -> ServedCall {
    let who =
        token.map(|token| Who::TokenDigest(secret::token_digest(token.as_bytes()).to_vec().into()));
    ServedCall {
        caller: Some(Caller { who }),
        context: origin.context().cloned(),
        resource: origin.resource().unwrap_or(resource),
        refusal,
        count: 1,
    }
}

fn denial_reason(rejection: &Rejection) -> String {
    rejection_name(rejection.kind()).to_owned()
}

fn is_about_cluster_secret(rejection: &Rejection) -> bool {
    use muster_log::RejectionKind::{IdOrSecretInvalid, RegistrationEnded};
    matches!(rejection.kind(), IdOrSecretInvalid | RegistrationEnded)
}

/// The resource of a denied permission, or the cluster of an invalid secret.
fn rejected_resource(rejection: &Rejection) -> String {
    if let Ok(kind @ (ResourceType::Cluster | ResourceType::Project | ResourceType::Repo)) =
        ResourceType::try_from(rejection.resource_type)
    {
        return format!("{} {}", kind.as_str_name(), rejection.resource_name).trim_end().to_owned();
    }
    if is_about_cluster_secret(rejection) {
        return format!("cluster:{}", rejection.subject);
    }
    String::new()
}

/// The gRPC name of a code, such as `PERMISSION_DENIED`.
fn code_name(code: Code) -> String {
    let mut name = String::new();
    for c in format!("{code:?}").chars() {
        if c.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(c.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use muster_log::{Context, RejectionKind};
    use muster_replica::CallError;
    use muster_state::rejection;

    use super::*;

    fn needed_record_of(path: &str, status: Option<Status>) -> Option<ServedCall> {
        let origin = CallOrigin::new(Context { rpc: path.to_owned(), ..Context::default() });
        let response = match status {
            Some(status) => status.into_http(),
            None => Response::new(Body::empty()),
        };
        needed_record(rpcs::find(path).unwrap().audit, &origin, None, &response)
    }

    #[test]
    fn a_denial_is_recorded_with_its_rule_or_code() {
        let no = rejection::with_subject(RejectionKind::IdOrSecretInvalid, "c1");
        let refused = Status::from(CallError::Rejected(no));
        let call = needed_record_of("/license_v2.API/Heartbeat", Some(refused)).unwrap();
        assert_eq!(
            (call.refusal.as_str(), call.resource.as_str()),
            ("ID_OR_SECRET_INVALID", "cluster:c1")
        );
        let call =
            needed_record_of("/auth_v2.API/WhoAmI", Some(Status::failed_precondition(""))).unwrap();
        assert_eq!(call.refusal, "FAILED_PRECONDITION");
    }

    #[test]
    fn successful_reads_and_transient_failures_are_not_recorded() {
        assert_eq!(needed_record_of("/license_v2.API/ListClusters", None), None);
        assert_eq!(
            needed_record_of("/license_v2.API/ListClusters", Some(Status::unavailable(""))),
            None
        );
        assert!(needed_record_of("/license_v2.API/GetActivationCode", None).is_some());
        assert!(needed_record_of("/muster.v1.Replica/TransferLeader", None).is_some());
    }

    #[test]
    fn changes_are_recorded_with_their_resource_and_result() {
        let origin = CallOrigin::new(Context { rpc: "/x".to_owned(), ..Context::default() });
        let about =
            |status: Status| needed_record(AuditPolicy::Always, &origin, None, &status.into_http());
        assert_eq!(about(Status::deadline_exceeded("")), None);
        origin.set_action("replica a".to_owned());
        for (status, refusal) in [
            (Status::deadline_exceeded(""), "DEADLINE_EXCEEDED"),
            (Status::unavailable(""), "UNAVAILABLE"),
            (Status::not_found(""), "NOT_FOUND"),
        ] {
            let call = about(status).unwrap();
            assert_eq!((call.refusal.as_str(), call.resource.as_str()), (refusal, "replica a"));
        }
        let done = needed_record(AuditPolicy::Always, &origin, None, &Response::new(Body::empty()))
            .unwrap();
        assert_eq!((done.refusal.as_str(), done.resource.as_str()), ("", "replica a"));
    }

    #[test]
    fn reads_of_secrets_are_recorded_with_their_resource() {
        let origin = CallOrigin::new(Context { rpc: "/x".to_owned(), ..Context::default() });
        origin.set_secret_read("client:a");
        let about =
            |status: Status| needed_record(AuditPolicy::Always, &origin, None, &status.into_http());
        assert_eq!(about(Status::unavailable("")), None);
        assert_eq!(about(Status::permission_denied("")).unwrap().resource, "client:a");
        let given =
            needed_record(AuditPolicy::Always, &origin, None, &Response::new(Body::empty()))
                .unwrap();
        assert_eq!((given.refusal.as_str(), given.resource.as_str()), ("", "client:a"));
    }
}
