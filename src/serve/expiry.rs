//! Reports certificates and licenses that expire soon, in the log, the replica's status and incidents.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_base::runtime::clock::{Clock as _, SystemClock, to_message};
use muster_config::Config;
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use muster_replica::{Expiry, Replica};
use muster_text::pem;
use tokio::sync::watch;
use tokio::time::Instant;

use super::ServeError;
use super::certificates::{CertificateInUse, CertificateReloader};
use super::validity::Validity;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Between two log lines about the same expiry.
const REMINDER_INTERVAL: Duration = Duration::from_hours(24);

/// A listener with TLS, and what messages call its certificates.
struct Listener {
    name: &'static str,
    certificate: &'static str,
    ca: &'static str,
    when_expired: ProblemKind,
}

const LISTENERS: &[Listener] = &[
    Listener {
        name: "api",
        certificate: "the API certificate",
        ca: "the API's CA",
        when_expired: ProblemKind::CertificateExpired,
    },
    Listener {
        name: "shared",
        certificate: "the shared port's certificate",
        ca: "the shared port's CA",
        when_expired: ProblemKind::CertificateExpired,
    },
    Listener {
        name: "peer",
        certificate: "the peer certificate",
        ca: "the peer CA",
        when_expired: ProblemKind::PeerCertificateExpired,
    },
];

#[derive(Clone)]
pub(super) struct ExpiryMonitor {
    certificates: Vec<(&'static Listener, watch::Receiver<CertificateInUse>)>,
    logged: BTreeMap<&'static str, (bool, Instant)>,
}

impl ExpiryMonitor {
    pub(super) fn new(reloader: &CertificateReloader) -> ExpiryMonitor {
        let in_use = LISTENERS
            .iter()
            .filter_map(|listener| Some((listener, reloader.in_use(listener.name)?)));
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
        let now = to_message(replica.time()).seconds;
        let mut problems = Vec::new();
        for (listener, in_use) in &self.certificates {
            let in_use = *in_use.borrow();
            let name = listener.certificate;
            if in_use.chain.is_some_and(|chain| chain.end <= now) {
                problems.push(HealthProblem::new(
                    listener.when_expired,
                    format!("{name} has expired: renew it"),
                ));
            }
            if in_use.has_failed_reload {
                problems.push(HealthProblem::about(ProblemKind::CertificateReloadFailed, listener.name, |_| {
                    format!(
                        "the new files of {name} cannot be loaded, so a restart would fail: install a \
                         certificate together with its key"
                    )
                }));
            }
        }
        replica.report(Check::Certificates, problems);
        replica.set_expiries(self.certificates(now));
    }

    /// Checks the certificates once at the start, as the group may not start without valid ones.
    pub(super) fn check_certificates(&mut self) {
        let expiries = self.certificates(to_message(SystemClock.now()).seconds);
        self.log(&expiries);
    }

    fn certificates(&self, now: i64) -> Vec<Expiry> {
        let mut expiries = Vec::new();
        for (listener, in_use) in &self.certificates {
            let in_use = *in_use.borrow();
            for (name, validity) in [(listener.certificate, in_use.chain), (listener.ca, in_use.ca)]
            {
                let Some(Validity { start, end }) = validity else { continue };
                expiries.push(Expiry {
                    name,
                    seconds_left: end - now,
                    expires_at: end,
                    lifetime_seconds: Some(end - start),
                });
            }
        }
        expiries
    }

    fn log(&mut self, expiries: &[Expiry]) {
        for expiry in expiries {
            let Expiry { name, seconds_left, .. } = expiry;
            let has_ended = *seconds_left <= 0;
            if *seconds_left > expiry.warning_seconds() {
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
        let end = Validity::of_chain(&pem::read(&path).ok()?)?.end;
        let has_expired = end <= to_message(SystemClock.now()).seconds;
        has_expired.then_some(ServeError::ApiCertificateExpired { setting, path })
    })
}
