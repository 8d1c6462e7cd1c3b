//! Finds a replica that can serve. Attempts overlap, as in Happy Eyeballs (RFC 8305), so an address
//! that hangs delays the others only briefly.

use std::error::Error as _;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::transport::Channel;

use super::discovery::{self, Answer};
use super::{Discovery, KnownReplicas, ProxyAnswer, ReplicaCache};
use crate::net::address::Address;
use crate::net::dial::{self, DialError, NO_RESPONSE, Route, TrustedCertificates, UsedSockets};
use crate::net::outbound;
use crate::runtime::backoff::Backoff;

/// Between the first attempts at two addresses.
const STAGGER: Duration = Duration::from_millis(200);
/// Learnt addresses wait this long, unless a given one fails. So a load balancer that works gets all
/// connections.
const HEAD_START: Duration = Duration::from_secs(1);
/// Between attempts at one address, which may lead to another replica each time.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(1));
const ATTEMPTS_PER_ADDRESS_MAX: u8 = 3;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// After the first answer, a better replica is awaited for the time of an election.
const ELECTION_TIME: Duration = Duration::from_secs(3);

/// Where a client looks for its server.
#[derive(Clone, Debug, Default)]
pub struct Servers {
    pub given: Vec<Address>,
    /// Learnt addresses must pass the same check as given ones.
    pub roots: TrustedCertificates,
    /// Used while the cache has no content.
    pub known: KnownReplicas,
    pub cache: Option<ReplicaCache>,
    pub used: UsedSockets,
}

/// A server that has answered.
#[derive(Clone, Debug)]
pub struct Found {
    pub address: Address,
    pub server_id: String,
    /// A pachd sends none.
    pub discovery: Option<Discovery>,
    pub known: KnownReplicas,
    /// Why a given address has failed, or cannot serve.
    pub earlier_failure: Option<String>,
    pub channel: Channel,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ServerReadiness {
    NoQuorum,
    Unready,
    Serves,
}

impl ServerReadiness {
    fn defect(self) -> Option<&'static str> {
        match self {
            ServerReadiness::NoQuorum => Some("the replica at that address has no quorum"),
            ServerReadiness::Unready => Some("the replica at that address is not ready"),
            ServerReadiness::Serves => None,
        }
    }
}

impl Found {
    fn readiness(&self) -> ServerReadiness {
        match &self.discovery {
            Some(discovery) if !discovery.has_quorum => ServerReadiness::NoQuorum,
            Some(discovery) if !discovery.is_ready => ServerReadiness::Unready,
            Some(_) | None => ServerReadiness::Serves,
        }
    }

    fn has_peers(&self) -> bool {
        self.discovery.as_ref().is_some_and(|discovery| discovery.replicas.len() > 1)
    }
}

struct Candidate {
    address: Address,
    /// The time of its next attempt; `None` if another one would not help.
    due: Option<Instant>,
    delays: Backoff,
    running: u8,
}

struct Search<'a> {
    servers: &'a Servers,
    /// The ID that given addresses must have, too; empty for any.
    required_id: &'a str,
    known: KnownReplicas,
    candidates: Vec<Candidate>,
    deadline: Instant,
    best: Option<Found>,
    /// Why a given address has failed first.
    first_failure: Option<String>,
    /// The most telling error of a given address.
    error: Option<DialError>,
}

impl Servers {
    /// Returns a replica that serves. If there is none, it returns one that answers, which can still
    /// report its status. `on_failure` gets the reason of each failed attempt at a given address.
    pub(super) async fn search(
        &self,
        required_id: &str,
        limit: Duration,
        on_failure: impl Fn(&str),
    ) -> Result<Found, DialError> {
        let cached = self.cache.as_ref().and_then(ReplicaCache::read);
        let known = cached.unwrap_or_else(|| self.known.clone());
        let mut search = Search {
            servers: self,
            required_id,
            known: known.clone(),
            candidates: Vec::new(),
            deadline: Instant::now() + limit,
            best: None,
            first_failure: None,
            error: None,
        };
        search.run(on_failure).await;

        if search.known != known
            && let Some(cache) = &self.cache
            && let Err(error) = cache.write(&search.known)
            // A container without a writable home has no cache on purpose.
            && error.kind() != std::io::ErrorKind::ReadOnlyFilesystem
        {
            tracing::warn!(%error, "cannot store the addresses of the replicas");
        }
        search.result()
    }

    async fn attempt(&self, address: &Address, is_muster: bool) -> Result<Found, DialError> {
        let mut route = Route { used: self.used.clone(), ..Route::default() };
        if !self.given.contains(address) {
            route.is_allowed = outbound::is_allowed_address;
        }
        let channel = dial::connect_once(address, &self.roots, route).await?;

        let answer = discovery::ask(channel.clone(), is_muster).await;
        let Answer { server_id, discovery } = answer.map_err(|status| {
            if let Some(answer) = ProxyAnswer::behind(&status) {
                return DialError::OnlyProxy { address: address.clone(), answer };
            }
            let may_need_tls = status.source().is_some() && !address.is_secured();
            unanswered(
                address,
                if may_need_tls { dial::CLOSED_PLAINTEXT } else { status.message() },
            )
        })?;
        Ok(Found {
            address: address.clone(),
            server_id,
            discovery,
            known: KnownReplicas::default(),
            earlier_failure: None,
            channel,
        })
    }
}

impl Search<'_> {
    async fn run(&mut self, on_failure: impl Fn(&str)) {
        let servers = self.servers;
        let head_start_end = Instant::now() + HEAD_START;
        let mut attempts = FuturesUnordered::new();
        self.add_candidates(servers.given.clone());

        while !self.is_over() {
            let mut wake_at = self.deadline;
            if self.first_failure.is_some() || Instant::now() >= head_start_end {
                self.add_candidates(self.known.addresses());
            } else {
                wake_at = wake_at.min(head_start_end);
            }
            let is_muster = !self.known.server_id.is_empty();
            for address in self.start_due_attempts() {
                attempts.push(async move {
                    let result =
                        timeout(ATTEMPT_TIMEOUT, servers.attempt(&address, is_muster)).await;
                    let result = result.unwrap_or_else(|_| Err(unanswered(&address, NO_RESPONSE)));
                    (address, result)
                });
            }

            match self.candidates.iter().filter_map(Candidate::next_start).min() {
                Some(next_start) => wake_at = wake_at.min(next_start),
                None if attempts.is_empty() => return,
                None => {}
            }
            tokio::select! {
                Some((address, result)) = attempts.next() => self.finish_attempt(&address, result, &on_failure),
                () = sleep_until(wake_at) => {}
            }
        }
    }

    fn is_over(&self) -> bool {
        let is_best_possible = self.best.as_ref().is_some_and(|best| {
            let is_only_server = !best.has_peers() && self.servers.given.len() == 1;
            best.readiness() == ServerReadiness::Serves || is_only_server
        });
        is_best_possible || Instant::now() >= self.deadline
    }

    fn add_candidates(&mut self, addresses: Vec<Address>) {
        let mut due = Instant::now();
        for address in addresses {
            if self.candidates.iter().all(|candidate| candidate.address != address) {
                self.candidates.push(Candidate {
                    address,
                    due: Some(due),
                    delays: RETRY_DELAYS,
                    running: 0,
                });
                due += STAGGER;
            }
        }
    }

    fn start_due_attempts(&mut self) -> Vec<Address> {
        let now = Instant::now();
        let mut addresses = Vec::new();
        for candidate in &mut self.candidates {
            if candidate.next_start().is_some_and(|start| start <= now) {
                candidate.due = Some(now + candidate.delays.next_delay());
                candidate.running += 1;
                addresses.push(candidate.address.clone());
            }
        }
        addresses
    }

    fn finish_attempt(
        &mut self,
        address: &Address,
        result: Result<Found, DialError>,
        on_failure: impl Fn(&str),
    ) {
        let is_given = self.servers.given.contains(address);
        let result = result.and_then(|found| self.check_identity(found));
        if let Some(candidate) = self.candidates.iter_mut().find(|it| it.address == *address) {
            candidate.running -= 1;
            if result.as_ref().is_err_and(DialError::is_permanent) {
                candidate.due = None;
            }
        }

        match result {
            Ok(found) => {
                if is_given && self.first_failure.is_none() {
                    self.first_failure = found.readiness().defect().map(str::to_owned);
                }
                self.consider(found);
            }
            Err(error) if is_given => {
                self.first_failure.get_or_insert_with(|| error.reason());
                if !error.is_permanent() {
                    on_failure(&error.reason());
                }
                if !self.error.as_ref().is_some_and(DialError::is_permanent) {
                    self.error = Some(error);
                }
            }
            Err(_) => {}
        }
    }

    /// A learnt address may belong to another server by now.
    fn check_identity(&self, found: Found) -> Result<Found, DialError> {
        let id = found.server_id.as_str();
        let is_expected = if self.servers.given.contains(&found.address) {
            self.required_id.is_empty() || id.is_empty() || id == self.required_id
        } else if self.required_id.is_empty() {
            !id.is_empty() && id == self.known.server_id
        } else {
            id == self.required_id
        };
        if !is_expected {
            let reason = "it belongs to another server now".to_owned();
            return Err(DialError::InvalidOptions { address: found.address, reason });
        }
        Ok(found)
    }

    fn consider(&mut self, found: Found) {
        self.known.learn(&found.address, &found.server_id, found.discovery.as_ref());
        self.deadline = self.deadline.min(Instant::now() + ELECTION_TIME);

        let rank = |found: &Found| (found.readiness(), self.servers.given.contains(&found.address));
        if self.best.as_ref().is_none_or(|best| rank(best) < rank(&found)) {
            self.best = Some(found);
        }
    }

    fn result(self) -> Result<Found, DialError> {
        if let Some(best) = self.best {
            return Ok(Found { known: self.known, earlier_failure: self.first_failure, ..best });
        }
        let silence = self.servers.given.first().map(|address| unanswered(address, NO_RESPONSE));
        Err(self.error.or(silence).unwrap_or(DialError::NoAddress))
    }
}

impl Candidate {
    fn next_start(&self) -> Option<Instant> {
        if self.running < ATTEMPTS_PER_ADDRESS_MAX { self.due } else { None }
    }
}

fn unanswered(address: &Address, reason: &str) -> DialError {
    DialError::TimedOut { address: address.clone(), reason: reason.to_owned() }
}
