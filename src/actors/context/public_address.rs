//! The address at which users and clusters reach the shared port, through whatever is in front of it.

use muster_base::net::address::Address;
use muster_base::net::failover::visit::{self, Outcome, Visit};

use super::ServerContext;

/// One look at each IP address of the public address.
pub struct PublicVisit {
    pub address: Address,
    pub visits: Vec<Visit>,
    server_id: String,
}

impl ServerContext {
    /// `None` without a shared port, or while its URL is not configured.
    pub fn public_address(&self) -> Option<Address> {
        self.config.shared_listen?;
        let issuer =
            self.reader.with_local(|state| Some(state.identity().config()?.issuer.clone()));
        Address::of_url(issuer.as_ref().or(self.config.console_url.as_ref())?)
    }

    /// `None` without a public address. A drill has that of the real group, and leaves it alone.
    pub async fn visit_public_address(&self) -> Option<PublicVisit> {
        let address = self.public_address().filter(|_| !self.config.drill)?;
        let visits = visit::all(&address).await;
        let server_id = self.reader.with_local(|state| state.server().cluster_id.clone());
        Some(PublicVisit { address, visits, server_id })
    }
}

impl PublicVisit {
    /// Why this visit has found no replica of this server; `None` if it has found one.
    pub fn failure_of<'a>(&self, visit: &'a Visit) -> Option<&'a str> {
        match &visit.outcome {
            Outcome::Replica { server_id, .. } if *server_id == self.server_id => None,
            Outcome::Replica { .. } => Some("another server answers there"),
            Outcome::NoReplica(reason) | Outcome::Silence(reason) => Some(reason),
        }
    }

    /// Why no IP address leads to a replica; `None` if one does.
    pub fn failure(&self) -> Option<&str> {
        let failures: Option<Vec<&str>> =
            self.visits.iter().map(|it| self.failure_of(it)).collect();
        Some(failures?.first().copied().unwrap_or("its name has no usable address"))
    }
}
