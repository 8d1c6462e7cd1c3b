//! The probe of the URL at which users reach the cluster.
//!
//! Many networks have no route from a cluster to its own URL, or resolve the name differently inside.
//! So only an expired certificate for the right host name is an outage.

use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::net::handshake::{self, CertificateLifetime};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::ProbeFinding;

/// How long a heartbeat waits for the connection. After that, the next heartbeat gets its result.
const WAIT: Duration = Duration::from_millis(500);
/// The first heartbeat has no earlier result to report.
const FIRST_WAIT: Duration = Duration::from_secs(3);

/// A URL that has worked keeps its last result for this many failed connections, as during a rollout.
const TOLERATED_FAILURES: u32 = 3;

/// The certificate if the URL has TLS, or why it was not reached.
type Handshake = Result<Option<CertificateLifetime>, String>;

#[derive(Debug)]
pub(super) struct UrlProbe {
    address: Address,
    running: Option<JoinHandle<Handshake>>,
    last: Option<ProbeFinding>,
    /// `None` until a connection has succeeded.
    failures_since_success: Option<u32>,
}

impl UrlProbe {
    pub(super) fn new(address: Address) -> UrlProbe {
        UrlProbe { address, running: None, last: None, failures_since_success: None }
    }

    pub(super) async fn run(&mut self, now: i64) -> ProbeFinding {
        let address = self.address.clone();
        let connect = async move { handshake::connect(&address).await };
        let running = self.running.get_or_insert_with(|| tokio::spawn(connect));

        let wait = if self.last.is_none() { FIRST_WAIT } else { WAIT };
        if let Ok(finished) = timeout(wait, running).await {
            self.running = None;
            self.record(finished.unwrap_or_else(|error| Err(error.to_string())), now);
        }
        self.last
            .get_or_insert_with(|| ProbeFinding::not_checked("it has not responded yet"))
            .clone()
    }

    fn record(&mut self, handshake: Handshake, now: i64) {
        let address = &self.address;
        let finding = match (handshake, &mut self.failures_since_success) {
            (Ok(certificate), failures) => {
                *failures = Some(0);
                certificate.map_or(ProbeFinding::Passed, |it| certificate_finding(address, it, now))
            }
            (Err(reason), None) => {
                ProbeFinding::NotChecked(format!("the agent cannot reach {address}: {reason}"))
            }
            (Err(_), Some(failures)) if *failures < TOLERATED_FAILURES => {
                *failures += 1;
                return;
            }
            (Err(reason), Some(_)) => {
                ProbeFinding::Warning(format!("the agent can no longer reach {address}: {reason}"))
            }
        };
        self.last = Some(finding);
    }
}

fn certificate_finding(
    address: &Address,
    certificate: CertificateLifetime,
    now: i64,
) -> ProbeFinding {
    let end = muster_text::format_time(certificate.end, 0).unwrap_or_default();
    if now > certificate.end {
        ProbeFinding::Failed(format!(
            "users cannot connect: the certificate of {address} expired at {end}"
        ))
    } else if certificate.end - now
        < handshake::warning_seconds(certificate.end - certificate.start)
    {
        ProbeFinding::Warning(format!("the certificate of {address} expires at {end}"))
    } else {
        ProbeFinding::Passed
    }
}

#[cfg(test)]
mod tests {
    use muster_types::v1::ProbeOutcome::{self, Failed, NotChecked, Passed, Warning};

    use super::*;
    use crate::Probe;

    const HOUR: i64 = 3600;
    const DAY: i64 = 24 * HOUR;

    fn outcomes(handshakes: Vec<Handshake>) -> Vec<ProbeOutcome> {
        let mut probe = UrlProbe::new("grpcs://payroll.example:443".parse().unwrap());
        let outcome = |handshake| {
            probe.record(handshake, 0);
            probe.last.as_ref().unwrap().result_of(Probe::Url).outcome()
        };
        handshakes.into_iter().map(outcome).collect()
    }

    #[test]
    fn a_certificate_warns_only_after_its_usual_renewal() {
        for (lifetime, left, expected) in [
            (365 * DAY, 31 * DAY, Passed),
            (365 * DAY, 29 * DAY, Warning),
            (90 * DAY, 29 * DAY, Passed),
            (DAY, 7 * HOUR, Passed),
            (DAY, HOUR, Warning),
            (DAY, -1, Failed),
        ] {
            let certificate = CertificateLifetime { start: left - lifetime, end: left };
            assert_eq!(outcomes(vec![Ok(Some(certificate))]), [expected], "{certificate:?}");
        }
    }

    #[test]
    fn an_unreachable_url_warns_only_if_it_has_worked() {
        let failures = vec![Err("connection refused".to_owned()); 4];
        assert_eq!(outcomes(failures.clone()), [NotChecked; 4]);
        let outage = [vec![Ok(None)], failures, vec![Ok(None)]].concat();
        assert_eq!(outcomes(outage), [Passed, Passed, Passed, Passed, Warning, Passed]);
    }
}
