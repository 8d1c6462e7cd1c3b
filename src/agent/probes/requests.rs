//! The probes that send a request to pachd. Most of its errors have no specific status code, so they
//! are recognized by their text.

use std::time::Duration;

use muster_base::net::metadata::TOKEN;
use muster_base::secrets::entropy;
use muster_pachyderm::auth_v2::GetOidcLoginRequest;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_proto_support::client;
use muster_types::component::Component;
use muster_types::probe_details::TOKEN_REJECTED;
use prost::Message;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::client::Grpc;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::{ProbeFinding, file_sets};
use crate::SharedProblem;
use crate::pachd::{
    AUTH_ERRORS, AUTH_NOT_ACTIVATED, PROBLEM_BYTES_MAX, is_unsupported, limit_text, reason,
};

/// For the requests of one probe, with their retries. A working pachd needs about a tenth of a second.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);

const AUTH_OFF: &str = "auth is off";

/// pachd names this path in every error about the connection to its issuer.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// A connection to a pachd that has just responded.
pub(crate) struct PachdSession {
    pub(crate) channel: Channel,
    pub(crate) token: Option<MetadataValue<Ascii>>,
    pub(crate) has_auth: bool,
}

impl PachdSession {
    /// pachd contacts its issuer, and stores the login in etcd, where it expires after some minutes.
    pub(super) async fn start_login(&self, issuer_problem: &SharedProblem) -> ProbeFinding {
        if !self.has_auth {
            issuer_problem.set(None);
            return ProbeFinding::not_checked(AUTH_OFF);
        }

        let send = || async {
            let mut client = AuthClient::new(self.channel.clone());
            client.get_oidc_login(self.request(GetOidcLoginRequest {})).await.map(drop)
        };
        let result = attempt_twice(send).await;

        let error = result.as_ref().err().map(Status::message);
        let about_issuer = error.filter(|error| error.contains(DISCOVERY_PATH));
        issuer_problem.set(about_issuer.map(|error| limit_text(error, PROBLEM_BYTES_MAX)));
        match result {
            Ok(()) => ProbeFinding::Passed,
            Err(error) => finding_of(&error, login_component(&error), "sign in"),
        }
    }

    /// A file set belongs to no repo, needs no role, and expires after ten minutes.
    pub(super) async fn write_and_read_file(&self) -> ProbeFinding {
        if self.has_auth && self.token.is_none() {
            return ProbeFinding::not_checked("the agent has no token for pachd");
        }

        let file = match attempt_twice(|| self.write_file()).await {
            Ok(file) => file,
            Err(error) => return finding_of(&error, storage_component(&error), "write files"),
        };
        match attempt_twice(|| self.read_file(&file)).await {
            Ok(()) => ProbeFinding::Passed,
            Err(error) if is_unsupported(&error) => ProbeFinding::Passed,
            Err(error) => finding_of(&error, storage_component(&error), "read files"),
        }
    }

    /// The content is new each time, because pachd does not upload content that it knows.
    async fn write_file(&self) -> Result<WrittenFile, Status> {
        let content = format!("muster probe {}\n", entropy::uuid()).into_bytes();
        let request = file_sets::add_file(content.clone());
        let file_set = self.call("/pfs_v2.API/CreateFileSet", request).await?;
        Ok(WrittenFile { file_set, content })
    }

    async fn read_file(&self, file: &WrittenFile) -> Result<(), Status> {
        let request = file_sets::get_file(&file.file_set);
        let content: Vec<u8> = self.call("/pfs_v2.API/GetFile", request).await?;
        if content != file.content {
            return Err(Status::data_loss("a file that was just written has other content"));
        }
        Ok(())
    }

    /// On the wire, a stream with one message is the same as a single message.
    async fn call<R: Message + Default>(
        &self,
        path: &'static str,
        message: impl Message,
    ) -> Result<R, Status> {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let response = client::unary(&mut grpc, self.request(message), path).await?;
        Ok(response.into_inner())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert(TOKEN, token.clone());
        }
        request
    }
}

struct WrittenFile {
    /// The ID of its file set.
    file_set: String,
    content: Vec<u8>,
}

/// Retries once, so that an occasional error is no outage. Returns the first error.
async fn attempt_twice<T, F>(send: impl Fn() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    let deadline = Instant::now() + TIMEOUT;
    let error = match timeout_at(deadline, send()).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => error,
        Err(_) => {
            let text = format!("no response within {} s", TIMEOUT.as_secs());
            return Err(Status::deadline_exceeded(text));
        }
    };
    if why_it_cannot_run(&error).is_some() {
        return Err(error);
    }

    sleep(RETRY_DELAY).await;
    match timeout_at(deadline, send()).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(_)) | Err(_) => Err(error),
    }
}

/// `action` is what users cannot do if the error is a failure of the component.
fn finding_of(error: &Status, component: Component, action: &str) -> ProbeFinding {
    why_it_cannot_run(error)
        .unwrap_or_else(|| ProbeFinding::Failed(component.problem(action, reason(error))))
}

/// The code `PermissionDenied` alone is no such reason, because it may come from the object store.
fn why_it_cannot_run(error: &Status) -> Option<ProbeFinding> {
    let says = |text: &str| error.message().contains(text);
    if says(AUTH_NOT_ACTIVATED) {
        Some(ProbeFinding::not_checked(AUTH_OFF))
    } else if says("OIDC ID provider configuration not found") {
        Some(ProbeFinding::not_checked("the cluster has no login"))
    } else if is_unsupported(error) {
        Some(ProbeFinding::not_checked("this pachd does not support the request"))
    } else if AUTH_ERRORS.into_iter().any(says) || says("needs permissions") {
        // Nobody would notice otherwise that the probe has stopped working.
        Some(ProbeFinding::Warning(TOKEN_REJECTED.to_owned()))
    } else {
        None
    }
}

fn login_component(error: &Status) -> Component {
    if error.message().contains("login session") {
        return Component::Etcd;
    }
    match error.code() {
        Code::DeadlineExceeded => Component::EtcdOrIssuer,
        Code::Unknown => Component::Issuer,
        _ => Component::Pachd,
    }
}

fn storage_component(error: &Status) -> Component {
    if error.message().contains("SQLSTATE") {
        Component::Database
    } else if error.message().contains("chunk/") || error.message().contains("blob") {
        Component::ObjectStore
    } else {
        Component::ObjectStoreOrDatabase
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    async fn storage(errors: Vec<Status>) -> ProbeFinding {
        let errors = RefCell::new(errors);
        let send = || std::future::ready(errors.borrow_mut().pop().map_or(Ok(()), Err));
        match attempt_twice(send).await {
            Ok(()) => ProbeFinding::Passed,
            Err(error) => finding_of(&error, storage_component(&error), "write files"),
        }
    }

    #[tokio::test]
    async fn a_single_error_passes_and_a_repeated_one_names_the_component() {
        let denied = Status::permission_denied("blob: not authorized to perform this operation");
        assert_eq!(storage(vec![denied.clone()]).await, ProbeFinding::Passed);
        let expected = format!("users cannot write files (object store): {}", denied.message());
        assert_eq!(storage(vec![denied; 2]).await, ProbeFinding::Failed(expected));
    }

    #[tokio::test]
    async fn an_error_of_pachd_2_7_that_names_no_component_is_an_outage_too() {
        let error = Status::unknown("open /pach/staging/5d8278e9: not a directory");
        let expected =
            format!("users cannot write files (object store or database): {}", error.message());
        assert_eq!(storage(vec![error; 2]).await, ProbeFinding::Failed(expected));
    }

    #[tokio::test]
    async fn a_probe_that_cannot_run_is_no_outage() {
        for error in [
            Status::unimplemented("unknown service pfs_v2.API"),
            Status::unknown("no auth function for \"/pfs_v2.API/CreateFileSet\", this is a bug"),
            Status::unknown(AUTH_NOT_ACTIVATED),
            Status::unknown("OIDC ID provider configuration not found"),
        ] {
            let finding = storage(vec![error; 2]).await;
            assert!(matches!(finding, ProbeFinding::NotChecked(_)), "{finding:?}");
        }
    }

    #[tokio::test]
    async fn a_rejected_token_is_a_warning() {
        for error in [
            Status::unauthenticated("no authentication token (try logging in)"),
            Status::internal("token expiration is in the past"),
        ] {
            assert_eq!(
                storage(vec![error]).await,
                ProbeFinding::Warning(TOKEN_REJECTED.to_owned())
            );
        }
    }
}
