//! The address at which users and clusters reach the shared port, through whatever is in front of it.

use muster_base::net::address::Address;
use muster_base::net::client_tls::TrustedRoots;
use muster_base::net::failover::probe::{self, AddressProbe, Outcome};
use muster_text::pem;

use super::ServerContext;

/// One probe of each IP address of the public address.
pub struct PublicAddressProbe {
    pub address: Address,
    pub probes: Vec<AddressProbe>,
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

    /// The CA of the shared port's certificate, if it lies beside that certificate.
    pub fn public_ca(&self) -> Option<String> {
        let Address::Tcp { host, .. } = self.public_address()? else { return None };
        let files = self.config.shared_tls.as_ref()?;
        let ca = pem::certificates_as_pem(&pem::read(&files.ca()?).ok()?).ok()?;
        let chain = pem::certificates(&pem::read(&files.cert).ok()?).ok()?;
        // On a host, a certificate of another CA lies in the same folder.
        TrustedRoots::from_pem(ca.as_bytes()).ok()?.verify(&chain, &host).ok()?;
        Some(ca)
    }

    /// `None` without a public address. A drill has that of the real group, and leaves it alone.
    pub async fn probe_public_address(&self) -> Option<PublicAddressProbe> {
        if self.config.drill {
            return None;
        }
        let address = self.public_address()?;
        let probes = probe::all(&address).await;
        let server_id = self.reader.with_local(|state| state.server().cluster_id.clone());
        Some(PublicAddressProbe { address, probes, server_id })
    }
}

impl PublicAddressProbe {
    /// Why this probe has found no replica of this server; `None` if it has found one.
    pub fn failure_of<'a>(&self, probe: &'a AddressProbe) -> Option<&'a str> {
        match &probe.outcome {
            Outcome::Replica { server_id, .. } if *server_id == self.server_id => None,
            Outcome::Replica { .. } => Some("another server answers there"),
            Outcome::NoReplica(reason) | Outcome::Silence(reason) => Some(reason),
        }
    }

    /// Why no IP address leads to a replica; `None` if one does.
    pub fn failure(&self) -> Option<&str> {
        let failures: Option<Vec<&str>> =
            self.probes.iter().map(|it| self.failure_of(it)).collect();
        Some(
            failures?
                .first()
                .copied()
                .unwrap_or("its host name does not resolve to a usable IP address"),
        )
    }
}
