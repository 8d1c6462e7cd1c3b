//! Reports certificates and licenses that expire soon, in the log, the replica's status and incidents.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_base::runtime::clock::{Clock as _, SystemClock, to_message};
use muster_config::Config;
use muster_replica::health::{Check, Problem, ProblemKind};
use muster_replica::{Expiry, Replica};
use muster_server::context::ServerContext;
use muster_text::pem;
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;
use tokio::time::Instant;
use x509_parser::parse_x509_certificate;

use super::ServeError;
use super::certificates::CertificateReloader;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Between two log lines about the same expiry.
const REMINDER_INTERVAL: Duration = Duration::from_hours(24);

const API_CERTIFICATE: &str = "the API certificate";
const SHARED_CERTIFICATE: &str = "the shared port's certificate";
const PEER_CERTIFICATE: &str = "the peer certificate";

/// The certificates in use, with their names in log messages.
#[derive(Clone)]
pub(super) struct ExpiryMonitor {
    certificates: Vec<(&'static str, watch::Receiver<Vec<String>>)>,
    logged: BTreeMap<&'static str, (bool, Instant)>,
}

impl ExpiryMonitor {
    pub(super) fn new(reloader: &CertificateReloader) -> ExpiryMonitor {
        let names =
            [("api", API_CERTIFICATE), ("shared", SHARED_CERTIFICATE), ("peer", PEER_CERTIFICATE)];
        let in_use = names
            .into_iter()
            .filter_map(|(listener, name)| Some((name, reloader.in_use(listener)?)));
        ExpiryMonitor { certificates: in_use.collect(), logged: BTreeMap::new() }
    }

    /// Checks regularly; never returns.
    pub(super) async fn run(mut self, server: &ServerContext) -> ! {
        let mut every = tokio::time::interval(CHECK_INTERVAL);
        loop {
            every.tick().await;
            self.report(&server.replica);

            let now = to_message(server.replica.time()).seconds;
            let mut expiries = server.replica.certificate_expiries();
            expiries.extend(server.reader.with_local(|state| Expiry::of_license(state, now)));
            self.log(&expiries);
        }
    }

    pub(super) fn report(&self, replica: &Replica) {
        let expiries = self.certificates(to_message(replica.time()).seconds);
        let expired = expiries.iter().filter(|expiry| expiry.seconds_left <= 0);
        let problems = expired.map(|Expiry { name, .. }| {
            let kind = if *name == PEER_CERTIFICATE {
                ProblemKind::PeerCertificateExpired
            } else {
                ProblemKind::CertificateExpired
            };
            Problem::new(kind, format!("{name} has expired: renew it"))
        });
        replica.report(Check::Certificates, problems);
        replica.set_expiries(expiries);
    }

    /// Checks the certificates once at the start, as the group may not start without valid ones.
    pub(super) fn check_certificates(&mut self) {
        let expiries = self.certificates(to_message(SystemClock.now()).seconds);
        self.log(&expiries);
    }

    /// Ignores certificates that cannot be parsed: the TLS library reports their errors.
    fn certificates(&self, now: i64) -> Vec<Expiry> {
        let expiries = self.certificates.iter().filter_map(|(name, files)| {
            let end = earliest_expiry(files.borrow().first()?.as_bytes())?;
            Some(Expiry { name, seconds_left: end - now })
        });
        expiries.collect()
    }

    fn log(&mut self, expiries: &[Expiry]) {
        for Expiry { name, seconds_left } in expiries {
            let has_ended = *seconds_left <= 0;
            if *seconds_left > Expiry::WARNING_SECONDS {
                self.logged.remove(name);
                continue;
            }
            let is_known = |(ended, at): &(bool, Instant)| {
                *ended == has_ended && at.elapsed() < REMINDER_INTERVAL
            };
            if self.logged.get(name).is_some_and(is_known) {
                continue;
            }
            self.logged.insert(name, (has_ended, Instant::now()));
            if has_ended {
                tracing::error!("{name} has expired: renew it");
            } else {
                let days = seconds_left / (24 * 60 * 60);
                tracing::warn!(days, "{name} expires soon: renew it");
            }
        }
    }
}

/// The chains for clients that contain an expired certificate. They do not prevent a start, as a
/// certificate can be renewed while the replica runs.
pub(crate) fn check_api_certificate(config: &Config) -> impl Iterator<Item = ServeError> {
    let chains = [("tls-cert", &config.api_tls), ("shared-tls-cert", &config.shared_tls)];
    chains.into_iter().filter_map(|(setting, files)| {
        let path = files.as_ref()?.cert.clone();
        let end = earliest_expiry(&std::fs::read(&path).ok()?)?;
        let has_expired = end <= to_message(SystemClock.now()).seconds;
        has_expired.then_some(ServeError::ApiCertificateExpired { setting, path })
    })
}

/// The earliest expiry in a certificate chain, in seconds since the Unix epoch.
fn earliest_expiry(pem: &[u8]) -> Option<i64> {
    let chain = pem::certificates(&pem::decode(pem).ok()?).ok()?;
    let end = |certificate: &CertificateDer<'_>| {
        let (_, parsed) = parse_x509_certificate(certificate).ok()?;
        Some(parsed.validity().not_after.timestamp())
    };
    chain.iter().filter_map(end).min()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};
    use time::OffsetDateTime;

    use super::*;

    #[test]
    fn a_chain_expires_with_its_earliest_certificate() {
        let until = |seconds| {
            let mut params = CertificateParams::default();
            params.not_after = OffsetDateTime::from_unix_timestamp(seconds).unwrap();
            params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
        };
        let chain = until(2_000_000_000) + &until(1_900_000_000);
        assert_eq!(earliest_expiry(chain.as_bytes()), Some(1_900_000_000));
        assert_eq!(earliest_expiry(chain.replace('\n', " ").as_bytes()), Some(1_900_000_000));
        assert_eq!(earliest_expiry(b"no certificate"), None);
    }
}
