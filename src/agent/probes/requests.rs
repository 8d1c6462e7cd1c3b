//! The probes that send a request to pachd. Most of its errors have no specific status code, so they
//! are recognized by their text.

use std::time::Duration;

use muster_base::net::metadata::TOKEN;
use muster_pachyderm::auth_v2::GetOidcLoginRequest;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use prost::Message;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::ProbeFinding;
use crate::pachd::{AUTH_ERRORS, AUTH_NOT_ACTIVATED, is_unsupported, reason};

/// For a request and its retry. A working pachd needs about a tenth of a second.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);

const AUTH_OFF: &str = "auth is off";

/// The fields of Pachyderm's `ModifyFileRequest` that add a file. They are the same from 2.0 to 2.12.
#[derive(Clone, Message)]
struct ModifyFileRequest {
    #[prost(message, optional, tag = "2")]
    add_file: Option<AddFile>,
}

#[derive(Clone, Message)]
struct AddFile {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(message, optional, tag = "3")]
    raw: Option<Vec<u8>>,
}

/// A connection to a pachd that has just responded.
pub(crate) struct PachdSession {
    pub(crate) channel: Channel,
    pub(crate) token: Option<MetadataValue<Ascii>>,
    pub(crate) has_auth: bool,
}

impl PachdSession {
    /// pachd contacts its issuer, and stores the login in etcd, where it expires after some minutes.
    pub(super) async fn start_login(&self) -> ProbeFinding {
        if !self.has_auth {
            return ProbeFinding::not_checked(AUTH_OFF);
        }
        let send = || async {
            let mut client = AuthClient::new(self.channel.clone());
            client.get_oidc_login(self.request(GetOidcLoginRequest {})).await.map(drop)
        };
        attempt_twice(send, login_failure).await
    }

    /// A file set belongs to no repo, needs no role, and expires after ten minutes.
    pub(super) async fn write_file(&self, now: i64) -> ProbeFinding {
        if self.has_auth && self.token.is_none() {
            return ProbeFinding::not_checked("the agent has no token for pachd");
        }

        // For known content, pachd only checks that its object exists. So this uploads once an hour.
        let content = format!("muster probe {}\n", now / 3600);
        let file = AddFile { path: "/muster-probe".to_owned(), raw: Some(content.into_bytes()) };
        let send = || async {
            let mut client = Grpc::new(self.channel.clone());
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            // On the wire, a stream with one message is the same as a unary request.
            let request = self.request(ModifyFileRequest { add_file: Some(file.clone()) });
            let path = PathAndQuery::from_static("/pfs_v2.API/CreateFileSet");
            client.unary(request, path, ProstCodec::<_, ()>::default()).await.map(drop)
        };
        attempt_twice(send, storage_failure).await
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert(TOKEN, token.clone());
        }
        request
    }
}

/// Retries once, so that occasional errors do not make a cluster LATE again and again.
async fn attempt_twice<F>(send: impl Fn() -> F, describe: fn(&Status) -> String) -> ProbeFinding
where
    F: Future<Output = Result<(), Status>>,
{
    let deadline = Instant::now() + TIMEOUT;
    let error = match timeout_at(deadline, send()).await {
        Ok(Ok(())) => return ProbeFinding::Passed,
        Ok(Err(error)) => error,
        Err(_) => {
            let text = format!("no response within {} s", TIMEOUT.as_secs());
            return ProbeFinding::Failed(describe(&Status::deadline_exceeded(text)));
        }
    };
    if let Some(reason) = why_it_cannot_run(&error) {
        return ProbeFinding::not_checked(reason);
    }

    sleep(RETRY_DELAY).await;
    match timeout_at(deadline, send()).await {
        Ok(Ok(())) => ProbeFinding::Passed,
        Ok(Err(_)) | Err(_) => ProbeFinding::Failed(describe(&error)),
    }
}

/// The code `PermissionDenied` alone is no such reason, because it may come from the object store.
fn why_it_cannot_run(error: &Status) -> Option<&'static str> {
    let says = |text: &str| error.message().contains(text);
    if says(AUTH_NOT_ACTIVATED) {
        Some(AUTH_OFF)
    } else if says("OIDC ID provider configuration not found") {
        Some("the cluster has no login")
    } else if is_unsupported(error) {
        Some("this pachd does not support the request")
    } else if AUTH_ERRORS.into_iter().any(says) || says("needs permissions") {
        Some("pachd rejects the agent's token")
    } else {
        None
    }
}

fn login_failure(error: &Status) -> String {
    let component = if error.message().contains("login session") {
        "etcd"
    } else if error.code() == Code::DeadlineExceeded {
        "etcd or issuer"
    } else if error.code() == Code::Unknown {
        "issuer"
    } else {
        "pachd"
    };
    format!("users cannot sign in ({component}): {}", reason(error))
}

fn storage_failure(error: &Status) -> String {
    let component = if error.message().contains("SQLSTATE") {
        "database"
    } else if error.message().contains("chunk/") || error.message().contains("blob") {
        "object store"
    } else {
        "object store or database"
    };
    format!("users cannot write files ({component}): {}", reason(error))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    async fn storage(errors: Vec<Status>) -> ProbeFinding {
        let errors = RefCell::new(errors);
        let send = || std::future::ready(errors.borrow_mut().pop().map_or(Ok(()), Err));
        attempt_twice(send, storage_failure).await
    }

    #[tokio::test]
    async fn a_single_error_passes_and_a_repeated_one_names_the_component() {
        let denied = Status::permission_denied("blob: not authorized to perform this operation");
        assert_eq!(storage(vec![denied.clone()]).await, ProbeFinding::Passed);
        let expected = format!("users cannot write files (object store): {}", denied.message());
        assert_eq!(storage(vec![denied; 2]).await, ProbeFinding::Failed(expected));
    }

    #[tokio::test]
    async fn a_probe_that_cannot_run_is_no_outage() {
        for error in [
            Status::unimplemented("unknown service pfs_v2.API"),
            Status::unknown("no auth function for \"/pfs_v2.API/CreateFileSet\", this is a bug"),
            Status::unknown(AUTH_NOT_ACTIVATED),
            Status::unknown("OIDC ID provider configuration not found"),
            Status::unauthenticated("no authentication token (try logging in)"),
            Status::internal("token expiration is in the past"),
        ] {
            let finding = storage(vec![error; 2]).await;
            assert!(matches!(finding, ProbeFinding::NotChecked(_)), "{finding:?}");
        }
    }
}
