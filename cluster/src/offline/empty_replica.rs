//! Lets one initial member create the group alone, for example from a backup.
//!
//! A replica first announces its *claim*, and then queries all other initial members. It may create
//! the group if all respond from new folders and without a claim. Of two replicas that do this at the
//! same time, at least one sees the other's claim. The claim lasts until the replica stops
//! responding. After that it responds as a member of a running group, or from a new folder again.
//!
//! The requests of a bootstrap are rejected meanwhile, so that no peer stores a bootstrap record with
//! this replica.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use prost::Message as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::bootstrap::BootstrapSettings;
use crate::net::PeerTls;
use crate::net::connection::{self, ConnectionError};
use crate::net::frame::FrameKind;
use crate::net::hello::{HelloRejection, InfoRequest, InfoResponse, NO_REPLICA, Reason};
use muster_system::tcp::CachingResolver;

/// Members of a running group dial a missing member more often than this.
const HELLO_INTERVAL_MAX: Duration = Duration::from_secs(3);
/// Timeout of a request, and of an incoming connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Further incoming connections wait in the backlog.
const CONNECTIONS_MAX: usize = 64;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Why this replica must not create the group alone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapBlocker {
    #[error("{0} belongs to a running group")]
    Running(String),
    #[error("{0} is creating the group")]
    Claimed(String),
    #[error("all initial members must respond with empty data directories: {0}")]
    Unconfirmed(String),
}

/// A replica that has neither an identity nor a bootstrap record, and takes part in no bootstrap.
pub struct EmptyReplica {
    plan: BootstrapSettings,
    tls: Option<PeerTls>,
    resolver: CachingResolver,
    is_claimed: AtomicBool,
    opened: Instant,
    /// When a member of a running group last connected.
    last_hello: watch::Sender<Option<Instant>>,
}

/// The exclusive right to create the group, until it is dropped.
pub struct Claim<'a>(&'a EmptyReplica);

impl Claim<'_> {
    /// Keeps the claim for as long as the [`EmptyReplica`] responds.
    pub fn keep(self) {
        std::mem::forget(self);
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.is_claimed.store(false, Ordering::SeqCst);
    }
}

impl EmptyReplica {
    pub fn new(plan: BootstrapSettings, tls: Option<PeerTls>) -> EmptyReplica {
        EmptyReplica {
            plan,
            tls,
            resolver: CachingResolver::default(),
            is_claimed: AtomicBool::new(false),
            opened: Instant::now(),
            last_hello: watch::Sender::new(None),
        }
    }

    /// Responds to peers until `work` is complete.
    pub async fn respond_during<T>(
        &self,
        listener: &TcpListener,
        work: impl Future<Output = T>,
    ) -> T {
        let accepted = futures::stream::repeat(listener).then(TcpListener::accept);
        let responding = accepted.for_each_concurrent(CONNECTIONS_MAX, async |accepted| {
            let Ok((stream, _)) = accepted else { return sleep(ACCEPT_RETRY_DELAY).await };
            if let Ok(Err(error)) = timeout(REQUEST_TIMEOUT, self.respond(stream)).await {
                tracing::debug!(%error, "connection to the peer port failed");
            }
        });
        let responding = async {
            Box::pin(responding).await;
            std::future::pending().await
        };
        tokio::select! {
            result = work => result,
            never = responding => never,
        }
    }

    async fn respond(&self, stream: TcpStream) -> Result<(), ConnectionError> {
        let (mut channel, _) = connection::accept(stream, self.tls.as_ref()).await?;
        let frame = connection::receive(&mut channel).await?;
        if frame.kind != FrameKind::InfoRequest {
            self.last_hello.send_replace(Some(Instant::now()));
        } else if InfoRequest::decode(frame.payload)?.member == Some(NO_REPLICA) {
            let response = InfoResponse {
                name: self.plan.me.clone(),
                token: self.plan.token.0.to_vec(),
                list: self.plan.list_digest().to_vec(),
                is_member: Some(self.is_claimed.load(Ordering::SeqCst)),
                ..InfoResponse::default()
            };
            return connection::send(&mut channel, FrameKind::InfoResponse, &response).await;
        }
        let rejection = HelloRejection { reason: Reason::NotBootstrapped as i32 };
        connection::send(&mut channel, FrameKind::Rejection, &rejection).await
    }

    /// Queries the other initial members once.
    pub async fn probe_members(&self) -> Result<(), BootstrapBlocker> {
        let queries = self.plan.others().map(|(name, address)| self.query(name, address));
        let blockers = join_all(queries).await.into_iter().filter_map(Result::err);
        blockers.min_by_key(|it| !matches!(it, BootstrapBlocker::Running(_))).map_or(Ok(()), Err)
    }

    async fn query(&self, name: &str, address: &str) -> Result<(), BootstrapBlocker> {
        let requester = self.plan.me.clone();
        let request = InfoRequest {
            requester,
            report: false,
            member: Some(NO_REPLICA),
            process: None,
            dialled: String::new(),
            relay_to: None,
        };
        let tls = self.tls.as_ref();
        let response =
            connection::request_info(address, &self.resolver, name, tls, &request, REQUEST_TIMEOUT)
                .await;

        let reason = match response {
            Err(error) => format!("{name} at {address} has not responded: {error}"),
            Ok(peer) if peer.name != name => format!("another replica has the address of {name}"),
            Ok(peer) if !peer.group.is_empty() => return Err(BootstrapBlocker::Running(peer.name)),
            Ok(peer) if peer.is_member == Some(true) => {
                return Err(BootstrapBlocker::Claimed(peer.name));
            }
            Ok(peer) if !peer.reserved_group.is_empty() => {
                format!("the data directory of {name} is reserved for a group that has not started")
            }
            Ok(peer) if peer.token != self.plan.token.0 => {
                format!("{name} has a different bootstrap token")
            }
            Ok(peer) if peer.list != self.plan.list_digest() => {
                format!("{name} has a different list of initial members")
            }
            Ok(_) => return Ok(()),
        };
        Err(BootstrapBlocker::Unconfirmed(reason))
    }

    /// The status of an initial member that belongs to a running group; opaque here.
    pub async fn report_of(&self, name: &str) -> Option<bytes::Bytes> {
        let (_, address) = self.plan.others().find(|(other, _)| *other == name)?;
        let request = InfoRequest {
            requester: self.plan.me.clone(),
            report: true,
            member: None,
            process: None,
            dialled: String::new(),
            relay_to: None,
        };
        let response = connection::request_info(
            address,
            &self.resolver,
            name,
            self.tls.as_ref(),
            &request,
            REQUEST_TIMEOUT,
        );
        Some(response.await.ok()?.report)
    }

    /// Fails if a group still has this replica's address, which shows members that are not initial ones.
    pub async fn require_no_contact(&self) -> Result<(), BootstrapBlocker> {
        sleep_until(self.opened + HELLO_INTERVAL_MAX).await;
        if self.last_hello.borrow().is_some_and(|at| at.elapsed() < HELLO_INTERVAL_MAX) {
            return Err(BootstrapBlocker::Running(
                "a replica that connects to this one".to_owned(),
            ));
        }
        Ok(())
    }

    /// After a failure, retry after a random delay.
    pub async fn claim(&self) -> Result<Claim<'_>, BootstrapBlocker> {
        self.require_no_contact().await?;
        self.is_claimed.store(true, Ordering::SeqCst);
        let claim = Claim(self);
        self.probe_members().await.map(|()| claim)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::TokenDigest;

    #[tokio::test]
    async fn only_one_replica_has_the_claim_and_only_while_all_respond() {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listeners = [bind().await, bind().await];
        let member =
            |at: usize| (format!("r{at}"), listeners[at].local_addr().unwrap().to_string());
        let list = [member(0), member(1)];
        let [a, b] = ["r0", "r1"].map(|name| {
            let plan = BootstrapSettings::new(name, &list, TokenDigest::of("t")).unwrap();
            EmptyReplica {
                opened: Instant::now() - HELLO_INTERVAL_MAX,
                ..EmptyReplica::new(plan, None)
            }
        });
        let claims = async {
            let (first, second) = tokio::join!(a.claim(), b.claim());
            assert!(first.is_err() || second.is_err());
            drop((first, second));
            let claim = a.claim().await.unwrap();
            assert_eq!(b.claim().await.err(), Some(BootstrapBlocker::Claimed("r0".to_owned())));
            drop(claim);
            b.claim().await.unwrap().keep();
            assert_eq!(a.claim().await.err(), Some(BootstrapBlocker::Claimed("r1".to_owned())));
        };
        Box::pin(a.respond_during(&listeners[0], b.respond_during(&listeners[1], claims))).await;
        drop(listeners);
        assert!(matches!(a.claim().await, Err(BootstrapBlocker::Unconfirmed(_))));
    }
}
