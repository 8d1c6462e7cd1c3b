//! Looks at the group from outside. Every replica checks the public address regularly. One that cannot
//! serve well also searches for replicas that can.

use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Handler, Message, ResponseActFuture, WrapFuture as _};
use futures::future::{join, join_all};
use muster_base::net::address::Address;
use muster_base::net::failover::probe::{
    self, AddressProbe, CertificateTrust, Outcome, ServedCertificate,
};
use muster_base::runtime::clock;
use muster_replica::Expiry;
use muster_replica::health::{EndpointStatus, FailingRoute, PublicAddress, Reachability};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::MonitorActor;
use crate::context::ServerContext;
use crate::context::notes::Note;
use crate::context::public_address::PublicAddressProbe;

const NOTE: &str = "public-address.json";
/// If clients arrive although the check has failed for this long, the route is blocked on purpose.
const PERMANENT_BLOCK: Duration = Duration::from_hours(1);
/// Longer than an election, which needs no search.
const SEARCH_DELAY: Duration = Duration::from_millis(1500);
const SEARCH_PAUSE: Duration = Duration::from_secs(1);
/// A balancer sends each connection to another replica, so a search makes several.
const PROBES_PER_SEARCH: usize = 4;
/// The texts of a problem are limited, and that of an error is not.
const REASON_CHARS_MAX: usize = 160;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct CheckPublicAddress;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct CheckReachability;

#[derive(Default)]
pub(super) struct OutsideView {
    next_check: Option<Instant>,
    /// `None` while no search is needed.
    next_search: Option<Instant>,
}

/// What the public address was like when it worked. The note exists once it has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct History {
    address: String,
    had_intermediates: bool,
}

impl History {
    /// `None` if this replica has never reached the address.
    async fn of(server: &ServerContext, address: &Address) -> Option<History> {
        let history: History = Note::new(server, NOTE).read().await?;
        (history.address == address.to_string()).then_some(history)
    }
}

impl Handler<CheckPublicAddress> for MonitorActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: CheckPublicAddress, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let is_due = self.outside.next_check.is_none_or(|at| Instant::now() >= at);
        if !is_due || server.public_address().is_none() {
            return Box::pin(actix::fut::ready(()));
        }

        Box::pin(check(server).into_actor(self).map(move |checked, this, _| {
            let is_fine = checked.is_reached
                && checked.unreached.is_empty()
                && checked.certificate_defect.is_none();
            let pause = if is_fine { server.delays().routine() } else { server.delays().retry() };
            this.outside.next_check = Some(Instant::now() + pause);
            server.replica.set_public_address(checked);
        }))
    }
}

async fn check(server: &ServerContext) -> PublicAddress {
    let Some(public) = server.probe_public_address().await else { return PublicAddress::default() };
    let history = History::of(server, &public.address).await;

    if let Some(failure) = public.failure() {
        // Without a quorum, a balancer has nobody to ask. That is no fault of the address.
        let is_explained = server.replica.group().status().leader.is_none();
        let failure = (history.is_some() && !is_explained).then(|| shorten(failure));
        let unreached = if is_explained { Vec::new() } else { unreached(&public) };
        let failing_route =
            if is_explained { None } else { failing_route(server, &public.address) };
        let is_permanent = failing_route
            .as_ref()
            .and_then(|it| it.bypassed_since)
            .is_some_and(|since| since.elapsed() > PERMANENT_BLOCK);
        if is_permanent && history.is_some() {
            // From now on, a quiet night does not look like an outage.
            Note::new(server, NOTE).remove().await;
        }

        // Nothing new is known about the certificate, so its incident must not end.
        return PublicAddress {
            is_reached: false,
            failure,
            unreached,
            failing_route,
            ..server.replica.public_address()
        };
    }

    let reached = public.probes.iter().filter(|probe| public.failure_of(probe).is_none());
    let certificates: Vec<ServedCertificate> = reached
        .filter_map(|it| it.certificate(&public.address, &server.connectors.roots))
        .collect();
    let earlier = history.clone().unwrap_or_default();
    let certificate_defect = certificates.iter().find_map(|served| defect(served, &earlier));

    let had_intermediates = certificates.iter().any(|served| served.has_intermediates);
    let current = History { address: public.address.to_string(), had_intermediates };
    if history.is_none() || (certificate_defect.is_none() && current != earlier) {
        Note::new(server, NOTE).write(&current).await;
    }

    let now = clock::to_message(server.replica.real_time()).seconds;
    let expiry = certificates.iter().min_by_key(|served| served.end).map(|served| Expiry {
        name: Expiry::PUBLIC_CERTIFICATE,
        seconds_left: served.end - now,
        expires_at: served.end,
        lifetime_seconds: Some(served.end - served.start),
    });
    let unreached = unreached(&public);
    PublicAddress {
        is_reached: true,
        failure: None,
        unreached,
        certificate_defect,
        expiry,
        failing_route: None,
    }
}

fn failing_route(server: &ServerContext, address: &Address) -> Option<FailingRoute> {
    let Address::Tcp { host, .. } = address else { return None };
    let earlier = server.replica.public_address().failing_route.filter(|it| it.host == *host);
    let since = earlier.and_then(|it| it.bypassed_since).unwrap_or_else(Instant::now);
    let bypassed_since = server.replica.has_public_clients(server.delays()).then_some(since);
    Some(FailingRoute { host: host.clone(), bypassed_since })
}

fn unreached(public: &PublicAddressProbe) -> Vec<String> {
    let is_reached = |probe: &AddressProbe| public.failure_of(probe).is_none();
    let mut unreached = Vec::new();
    for probe in &public.probes {
        let Some(reason) = public.failure_of(probe) else { continue };
        let Some(socket) = probe.socket else {
            unreached.push(shorten(reason));
            continue;
        };

        // Many hosts have no route for IPv6, and `localhost` has an address of each family.
        let mut other_family =
            public.probes.iter().filter(|it| it.socket.is_some_and(|it| it.is_ipv4()));
        if socket.is_ipv4() || !other_family.any(is_reached) {
            unreached.push(format!("{}: {}", socket.ip(), shorten(reason)));
        }
    }
    unreached
}

/// An unknown issuer alone is no defect, because clients may trust a CA that the replicas do not know.
fn defect(served: &ServedCertificate, earlier: &History) -> Option<String> {
    let needs_intermediates = served.is_from_public_ca || earlier.had_intermediates;
    match &served.trust {
        CertificateTrust::Invalid(reason) => Some(format!("{}; install a valid certificate", shorten(reason))),
        CertificateTrust::UnknownIssuer if needs_intermediates && !served.has_intermediates => Some(
            "its chain is incomplete; add the intermediate certificates, or, if a private root has \
             issued it, add that root to issuer-ca"
                .to_owned(),
        ),
        CertificateTrust::UnknownIssuer | CertificateTrust::Trusted | CertificateTrust::Expired => None,
    }
}

fn shorten(reason: &str) -> String {
    muster_text::shorten::first_chars(&reason.replace(char::is_control, ""), REASON_CHARS_MAX)
        .to_owned()
}

impl Handler<CheckReachability> for MonitorActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: CheckReachability, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let replica = &server.replica;
        if server.config.drill || replica.peers().is_empty() || !replica.needs_reachability_check()
        {
            self.outside.next_search = None;
            replica.set_reachability(None);
            return Box::pin(actix::fut::ready(()));
        }

        let now = Instant::now();
        if now < *self.outside.next_search.get_or_insert(now + SEARCH_DELAY) {
            return Box::pin(actix::fut::ready(()));
        }
        let search = join(search_public_address(server), search_voters(server));
        Box::pin(search.into_actor(self).map(move |(public, voters), this, _| {
            this.outside.next_search = Some(Instant::now() + SEARCH_PAUSE);
            replica.set_reachability(Some(Reachability { public, voters }));
        }))
    }
}

async fn search_public_address(server: &ServerContext) -> Option<Vec<EndpointStatus>> {
    let has_worked = History::of(server, &server.public_address()?).await.is_some();
    let rounds = join_all((0..PROBES_PER_SEARCH).map(|_| server.probe_public_address())).await;
    let rounds: Vec<PublicAddressProbe> = rounds.into_iter().collect::<Option<_>>()?;

    let status_of = |probe: &AddressProbe| match probe.outcome {
        Outcome::NoReplica(_) if !has_worked => EndpointStatus::Silence,
        Outcome::Replica { .. } | Outcome::NoReplica(_) | Outcome::Silence(_) => {
            endpoint_status(server, probe)
        }
    };
    let probes = || rounds.iter().flat_map(|round| &round.probes);
    // Behind a balancer, some connections may go to a dead host. An address is silent only if all are.
    let has_answered = |silent: &AddressProbe| {
        probes().any(|it| it.socket == silent.socket && !matches!(it.outcome, Outcome::Silence(_)))
    };
    let telling =
        probes().filter(|it| !matches!(it.outcome, Outcome::Silence(_)) || !has_answered(it));
    Some(telling.map(status_of).collect())
}

async fn search_voters(server: &ServerContext) -> Vec<EndpointStatus> {
    let status = server.replica.group().status();
    let addresses = server.replica.api_addresses();
    let scheme = if server.config.api_tls.is_some() { "grpcs" } else { "grpc" };

    let others = status.members.iter().filter(|it| it.is_voter && it.member.id != status.me);
    let searches = others.map(async |voter| {
        let address = addresses.get(&voter.member.id.to_string());
        let Some(Ok(address)) = address.map(|it| format!("{scheme}://{it}").parse::<Address>())
        else {
            return EndpointStatus::Silence;
        };

        let probes = probe::all(&address).await;
        let answer = probes.iter().find(|it| matches!(it.outcome, Outcome::Replica { .. }));
        answer
            .or(probes.first())
            .map_or(EndpointStatus::Silence, |probe| endpoint_status(server, probe))
    });
    join_all(searches).await
}

/// A restored group has the same server ID, and counts as this one: it serves the same clients.
fn endpoint_status(server: &ServerContext, probe: &AddressProbe) -> EndpointStatus {
    let own_id = server.reader.with_local(|state| state.server().cluster_id.clone());
    match &probe.outcome {
        Outcome::Silence(_) => EndpointStatus::Silence,
        Outcome::Replica { server_id, discovery }
            if *server_id == own_id && discovery.has_quorum =>
        {
            if discovery.is_ready {
                EndpointStatus::Serving(discovery.name.clone())
            } else {
                EndpointStatus::Unready
            }
        }
        Outcome::Replica { .. } | Outcome::NoReplica(_) => EndpointStatus::NoService,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lone_certificate_is_a_defect_only_if_it_is_known_to_need_a_chain() {
        let lone = ServedCertificate {
            start: 0,
            end: 1,
            has_intermediates: false,
            is_from_public_ca: false,
            trust: CertificateTrust::UnknownIssuer,
        };
        let first_time = History::default();
        let after_a_chain = History { had_intermediates: true, ..History::default() };

        assert_eq!(defect(&lone, &first_time), None);
        assert!(defect(&lone, &after_a_chain).unwrap().contains("incomplete"));
        let public = ServedCertificate { is_from_public_ca: true, ..lone.clone() };
        assert!(defect(&public, &first_time).is_some());
        assert_eq!(
            defect(&ServedCertificate { trust: CertificateTrust::Trusted, ..lone }, &after_a_chain),
            None
        );
    }
}
