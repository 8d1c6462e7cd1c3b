//! Looks at each IP address of a server as a client would, and reports what it finds there.
//!
//! A probe sends no credential. It accepts any certificate, so that it can say what is wrong with one.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use hyper_util::rt::TokioIo;
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tower::service_fn;
use x509_parser::parse_x509_certificate;

use super::Discovery;
use super::discovery::{self, Answer};
use crate::net::address::Address;
use crate::net::client_tls::{AcceptAnyCertificate, TrustedRoots};
use crate::net::dial::{NO_RESPONSE, root_cause};
use crate::net::outbound;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A proxy may first wait for a dead host, and a replica without a quorum answers after a second.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// More than a group has hosts, with IPv4 and IPv6.
const SOCKETS_MAX: usize = 20;
/// The extension with the proofs of Certificate Transparency, which only public CAs add.
const TRANSPARENCY_OID: &str = "1.3.6.1.4.1.11129.2.4.2";

#[derive(Clone, Debug)]
pub struct AddressProbe {
    /// `None` if the name has no address.
    pub socket: Option<SocketAddr>,
    pub outcome: Outcome,
    chain: Vec<CertificateDer<'static>>,
}

#[derive(Clone, Debug)]
pub enum Outcome {
    Replica {
        server_id: String,
        discovery: Discovery,
    },
    /// The port is closed, or something else has answered, such as a proxy with its error page.
    NoReplica(String),
    /// Nothing has answered, so others may reach a replica there.
    Silence(String),
}

/// The certificate that a server has presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedCertificate {
    /// In seconds since the Unix epoch, as is `end`.
    pub start: i64,
    pub end: i64,
    pub has_intermediates: bool,
    pub is_from_public_ca: bool,
    pub trust: CertificateTrust,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateTrust {
    Trusted,
    Expired,
    /// Its CA is not among the roots, or the chain lacks an intermediate certificate.
    UnknownIssuer,
    /// Every client refuses it, for this reason.
    Invalid(String),
}

/// Probes all IP addresses at once.
pub fn all(address: &Address) -> BoxFuture<'_, Vec<AddressProbe>> {
    // Boxed, so that only this crate compiles the connection.
    Box::pin(probe_all(address))
}

async fn probe_all(address: &Address) -> Vec<AddressProbe> {
    let unresolved = |reason: String| {
        vec![AddressProbe { socket: None, outcome: Outcome::Silence(reason), chain: Vec::new() }]
    };
    let Address::Tcp { host, port, .. } = address else { return Vec::new() };
    let sockets = match timeout(ANSWER_TIMEOUT, lookup_host((host.as_str(), *port))).await {
        Ok(Ok(sockets)) => sockets,
        Ok(Err(error)) => return unresolved(error.to_string()),
        Err(_) => return unresolved("the name server does not respond".to_owned()),
    };

    let allowed = sockets.filter(|socket| outbound::is_allowed_address(socket.ip()));
    join_all(allowed.take(SOCKETS_MAX).map(|socket| one(address, host, socket))).await
}

async fn one(address: &Address, host: &str, socket: SocketAddr) -> AddressProbe {
    let verifier = Arc::new(AcceptAnyCertificate::default());
    let asking = async {
        let channel = match connect(address, host, socket, Arc::clone(&verifier)).await {
            Ok(channel) => channel,
            Err(error) if is_silence(&error) => return Outcome::Silence(root_cause(&error)),
            Err(error) => return Outcome::NoReplica(root_cause(&error)),
        };
        match discovery::ask(channel, true).await {
            Ok(Answer { server_id, discovery: Some(discovery) }) => {
                Outcome::Replica { server_id, discovery }
            }
            Ok(_) => Outcome::NoReplica("the response is not from a Muster replica".to_owned()),
            Err(status) => Outcome::NoReplica(status.message().to_owned()),
        }
    };

    let outcome = timeout(ANSWER_TIMEOUT, Box::pin(asking)).await;
    let outcome = outcome.unwrap_or_else(|_| Outcome::Silence(NO_RESPONSE.to_owned()));
    let chain = std::mem::take(&mut *verifier.chain.lock());
    AddressProbe { socket: Some(socket), outcome, chain }
}

async fn connect(
    address: &Address,
    host: &str,
    socket: SocketAddr,
    verifier: Arc<AcceptAnyCertificate>,
) -> Result<Channel, tonic::transport::Error> {
    let mut endpoint = Endpoint::from_shared(address.uri())?;
    if address.is_secured() {
        let tls = ClientTlsConfig::new().domain_name(host);
        endpoint = endpoint.tls_config_with_verifier(tls, verifier)?;
    }

    let connector = service_fn(move |_| async move {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(socket)).await??;
        stream.set_nodelay(true)?;
        Ok::<_, io::Error>(TokioIo::new(stream))
    });
    endpoint.connect_with_connector(connector).await
}

fn is_silence(error: &tonic::transport::Error) -> bool {
    use io::ErrorKind::{
        AddrNotAvailable, HostUnreachable, NetworkUnreachable, PermissionDenied, TimedOut,
    };
    let kinds = [TimedOut, HostUnreachable, NetworkUnreachable, AddrNotAvailable, PermissionDenied];
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes
        .any(|cause| cause.downcast_ref::<io::Error>().is_some_and(|it| kinds.contains(&it.kind())))
}

impl AddressProbe {
    /// `None` without TLS, or without a handshake.
    pub fn certificate(
        &self,
        address: &Address,
        roots: &TrustedRoots,
    ) -> Option<ServedCertificate> {
        let Address::Tcp { host, .. } = address else { return None };
        let (_, own) = parse_x509_certificate(self.chain.first()?).ok()?;

        let trust = match roots.verify(&self.chain, host) {
            Ok(()) => CertificateTrust::Trusted,
            // A new CA often has the name of the previous one, whose key then does not match.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => CertificateTrust::UnknownIssuer,
            Err(rustls::Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            )) => CertificateTrust::Expired,
            Err(error) => CertificateTrust::Invalid(error.to_string()),
        };
        // A wrong name is an error whoever has issued the certificate.
        let trust = match verify_name(self.chain.first()?, host) {
            Err(error) if trust == CertificateTrust::UnknownIssuer => {
                CertificateTrust::Invalid(error.to_string())
            }
            Ok(()) | Err(_) => trust,
        };

        // A chain may end with an expired cross-signature that no client needs. So a trusted chain
        // that has an expired part counts without it.
        let mut validity = own.validity().clone();
        for (_, issuer) in self.chain.iter().filter_map(|der| parse_x509_certificate(der).ok()) {
            let is_unused = trust == CertificateTrust::Trusted && !issuer.validity().is_valid();
            if !is_unused && issuer.validity().not_after < validity.not_after {
                validity = issuer.validity().clone();
            }
        }

        let mut extensions = own.extensions().iter();
        Some(ServedCertificate {
            start: validity.not_before.timestamp(),
            end: validity.not_after.timestamp(),
            has_intermediates: self.chain.len() > 1,
            is_from_public_ca: extensions.any(|it| it.oid.to_id_string() == TRANSPARENCY_OID),
            trust,
        })
    }
}

fn verify_name(certificate: &CertificateDer<'_>, host: &str) -> Result<(), rustls::Error> {
    let name = host.try_into().map_err(|_| CertificateError::NotValidForName)?;
    rustls::client::verify_server_name(&certificate.try_into()?, &name)
}
