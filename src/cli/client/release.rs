//! The one check of the server's release. A server that is more than one release apart may ignore a
//! field of a request, such as a filter, and would then change the wrong things.

use std::sync::Once;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use muster_base::net::failover::ServerChannel;
use muster_base::release::Release;
use muster_state::rpcs;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};

use super::connect::Server;
use crate::output;

impl Server {
    /// If the server is too far apart, says so once, and makes all further writes fail.
    pub(super) fn check_release(&mut self) {
        static WARNING: Once = Once::new();

        // A pachd has no discovery.
        let Some(discovery) = self.found.as_ref().and_then(|it| it.discovery.as_ref()) else {
            return;
        };
        let release = match Release::parse(&discovery.version) {
            Some(release) if release.works_with(Release::current()) => return,
            Some(release) => format!("Muster {release}"),
            None => "an unknown release of Muster".to_owned(),
        };
        WARNING.call_once(|| {
            output::write_stderr_line(&format!(
                "warning: the server runs {release} and this command line is {}, which is more \
                 than one release apart, so it can only read: use the server's release",
                Release::current()
            ));
        });
        self.channel.distant_release = Some(release);
    }
}

/// A channel that sends no write to a server that is too far apart.
#[derive(Clone, Debug)]
pub struct GuardedChannel {
    pub(super) inner: ServerChannel,
    pub(super) distant_release: Option<String>,
}

impl Service<Request<Body>> for GuardedChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match &self.distant_release {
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
