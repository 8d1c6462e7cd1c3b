//! The one check of the server's release. A server that is more than one release apart may ignore a
//! field of a request, such as a filter, and would then change the wrong things.

use std::sync::{Once, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use muster_base::net::failover::ServerChannel;
use muster_base::release::Release;
use muster_proto::v1::StatusRequest;
use muster_state::rpcs;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};

use super::connect::Server;
use crate::output;

/// The status needs no quorum.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

impl Server {
    /// If the server is too far apart, says so once, and makes all further writes fail.
    pub(super) async fn check_release(&mut self) {
        static WARNING: Once = Once::new();

        let Some(release) = self.release().await else { return };
        if release.works_with(Release::current()) {
            return;
        }
        WARNING.call_once(|| {
            output::write_stderr_line(&format!(
                "warning: the server runs Muster {release} and this command line is {}, which is \
                 more than one release apart, so it can only read: use muster {release}",
                Release::current()
            ));
        });
        self.channel.distant_release = Some(release);
    }

    /// `None` for a pachd, and if the server does not tell it to this caller.
    async fn release(&self) -> Option<Release> {
        /// With the ID of the group, so that a command that polls asks only once.
        static ASKED: OnceLock<(String, Option<Release>)> = OnceLock::new();

        let discovery = self.found.as_ref()?.discovery.as_ref()?;
        if let Some(version) = &discovery.version {
            return Release::parse(version);
        }
        if let Some((_, release)) = ASKED.get().filter(|(group, _)| *group == discovery.group) {
            return *release;
        }

        // Up to 0.11, only the status has the version.
        let mut client = self.replica();
        let status = Box::pin(client.status(StatusRequest {}));
        let response = tokio::time::timeout(STATUS_TIMEOUT, status).await.ok()?;
        let release = response.ok().and_then(|it| Release::parse(&it.get_ref().version));
        ASKED.get_or_init(|| (discovery.group.clone(), release));
        release
    }
}

/// A channel that sends no write to a server that is too far apart.
#[derive(Clone, Debug)]
pub struct GuardedChannel {
    pub(super) inner: ServerChannel,
    pub(super) distant_release: Option<Release>,
}

impl Service<Request<Body>> for GuardedChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self.distant_release {
            Some(release) if is_write(request.uri().path()) => {
                Box::pin(std::future::ready(Err(Status::failed_precondition(format!(
                    "nothing was changed, because muster {} does not write to a server of {release}",
                    Release::current()
                )))))
            }
            Some(_) | None => self.inner.call(request),
        }
    }
}

/// Dry runs count too, because a server that does not know the field would make the change.
fn is_write(path: &str) -> bool {
    rpcs::find(path).is_none_or(rpcs::Rpc::is_change)
}
