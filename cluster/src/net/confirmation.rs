//! Queries peers whether an unknown replica is a member.
//!
//! A lagging replica does not know the latest members, and one of them may be the leader. A
//! certificate of the CA proves only a name: it may belong to a machine that never joined or was
//! removed. So the known members are queried.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use super::connection;
use super::hello::{Hello, InfoRequest, InfoResponse};
use super::peer_connections::PeerConnections;

/// Three round trips to another continent, and less than the longest dial timeout of the sender.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

impl PeerConnections {
    /// Whether a known member confirms that the sender of `hello` is a member.
    pub(super) async fn is_confirmed(&self, hello: &Hello) -> bool {
        let request = InfoRequest {
            requester: self.local.name.clone(),
            report: false,
            member: Some(hello.replica),
            process: None,
            dialled: String::new(),
            relay_to: None,
        };
        let request = &request;
        let tls = self.local.tls.as_ref();
        let mut responses: FuturesUnordered<_> = self
            .listed_members()
            .into_iter()
            .flat_map(|member| {
                let addresses = self.addresses(&member).into_iter();
                addresses.map(move |address| (address, member.name.clone()))
            })
            .map(|(address, name)| async move {
                let resolver = &self.local.resolver;
                connection::request_info(
                    &address,
                    resolver,
                    &name,
                    tls,
                    request,
                    CONFIRMATION_TIMEOUT,
                )
                .await
            })
            .collect();

        let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
        while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
            if response.is_ok_and(|it| self.is_of_this_group(&it) && it.is_member == Some(true)) {
                return true;
            }
        }
        false
    }

    fn is_of_this_group(&self, response: &InfoResponse) -> bool {
        response.group == self.local.group.0.to_be_bytes()
    }
}
