//! The probe of the URL at which users reach the cluster.
//!
//! Many networks have no route from a cluster to its own URL, or resolve the name differently inside.
//! So only an expired certificate for the right host name is an outage.

use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::net::url_check::{self, CertificateLifetime, Reply, Visit};
use muster_types::component::CERTIFICATE_PREFIX;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::ProbeFinding;

/// How long a heartbeat waits for the connection. After that, the next heartbeat gets its result.
const WAIT: Duration = Duration::from_millis(500);
/// The first heartbeat has no earlier result to report.
const FIRST_WAIT: Duration = Duration::from_secs(3);

/// The last result stays for this many failed connections or gateway errors, as during a rollout.
const TOLERATED_FAILURES: u32 = 3;

/// `Err` says why the URL was not reached.
type Outcome = Result<Visit, String>;

#[derive(Debug)]
pub(super) struct UrlProbe {
    address: Address,
    running: Option<JoinHandle<Outcome>>,
    last: Option<ProbeFinding>,
    has_been_reached: bool,
    failures_in_a_row: u32,
}

impl UrlProbe {
    pub(super) fn new(address: Address) -> UrlProbe {
        UrlProbe {
            address,
            running: None,
            last: None,
            has_been_reached: false,
            failures_in_a_row: 0,
        }
    }

    pub(super) async fn run(&mut self, now: i64) -> ProbeFinding {
        let address = self.address.clone();
        let connect = async move { url_check::visit(&address).await };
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

    fn record(&mut self, outcome: Outcome, now: i64) {
        let address = &self.address;
        let failure = match outcome {
            Ok(Visit { chain, reply }) => {
                self.has_been_reached = true;
                let finding = chain_finding(address, &chain, now);
                match reply_problem(address, reply) {
                    Some(problem) if !matches!(finding, ProbeFinding::Failed(_)) => problem,
                    Some(_) | None => {
                        self.failures_in_a_row = 0;
                        self.last = Some(finding);
                        return;
                    }
                }
            }
            Err(reason) if self.has_been_reached => {
                format!("the agent can no longer reach {address}: {reason}")
            }
            Err(reason) => {
                let reason = format!("the agent cannot reach {address}: {reason}");
                self.last = Some(ProbeFinding::NotChecked(reason));
                return;
            }
        };

        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        if self.failures_in_a_row > TOLERATED_FAILURES {
            self.last = Some(ProbeFinding::Warning(failure));
        } else if self.last.is_none() {
            self.last = Some(ProbeFinding::NotChecked(failure));
        }
    }
}

fn reply_problem(address: &Address, reply: Reply) -> Option<String> {
    match reply {
        Reply::FromServer => None,
        Reply::GatewayError(status) => {
            Some(format!("the proxy at {address} responds with HTTP status {status}"))
        }
        Reply::GrpcGatewayError(code) => {
            Some(format!("the proxy at {address} responds with the gRPC status {code:?}"))
        }
        Reply::Closed => Some(format!("{address} closes the connection without a response")),
    }
}

/// An expired issuer is only a warning, because clients may find another path to a CA that they trust.
fn chain_finding(address: &Address, chain: &[CertificateLifetime], now: i64) -> ProbeFinding {
    let format_time = |time| muster_text::format_time(time, 0).unwrap_or_default();
    if let Some(own) = chain.first()
        && now > own.end
    {
        let end = format_time(own.end);
        return ProbeFinding::Failed(format!(
            "{CERTIFICATE_PREFIX}: the certificate of {address} expired at {end}"
        ));
    }

    let is_due =
        |it: &CertificateLifetime| it.end - now < url_check::warning_seconds(it.end - it.start);
    let due = chain.iter().enumerate().filter(|(_, certificate)| is_due(certificate));
    let Some((position, first)) = due.min_by_key(|(_, certificate)| certificate.end) else {
        return ProbeFinding::Passed;
    };
    let which =
        if position == 0 { "the certificate" } else { "an issuer's certificate in the chain" };
    let expires = if now > first.end { "expired" } else { "expires" };
    ProbeFinding::Warning(format!("{which} of {address} {expires} at {}", format_time(first.end)))
}

#[cfg(test)]
mod tests {
    use muster_types::v1::ProbeOutcome::{self, Failed, NotChecked, Passed, Warning};

    use super::*;
    use crate::Probe;

    const HOUR: i64 = 3600;
    const DAY: i64 = 24 * HOUR;

    fn outcomes(visits: Vec<Outcome>) -> Vec<ProbeOutcome> {
        let mut probe = UrlProbe::new("grpcs://payroll.example:443".parse().unwrap());
        let outcome = |visit| {
            probe.record(visit, 0);
            probe.last.as_ref().unwrap().result_of(Probe::Url).outcome()
        };
        visits.into_iter().map(outcome).collect()
    }

    fn with_chain(chain: Vec<CertificateLifetime>) -> Visit {
        Visit { chain, reply: Reply::FromServer }
    }

    #[test]
    fn an_expired_issuer_is_a_warning() {
        let valid = CertificateLifetime { start: -DAY, end: 300 * DAY };
        let expired = CertificateLifetime { start: -900 * DAY, end: -1 };
        assert_eq!(outcomes(vec![Ok(with_chain(vec![valid, expired]))]), [Warning]);
    }

    #[test]
    fn lasting_gateway_errors_warn_even_if_the_url_has_never_worked() {
        let responses = [
            Reply::GatewayError(503),
            Reply::Closed,
            Reply::GrpcGatewayError(tonic::Code::Unavailable),
            Reply::Closed,
            Reply::FromServer,
        ];
        let visits = responses.map(|reply| Ok(Visit { chain: Vec::new(), reply }));
        assert_eq!(
            outcomes(visits.to_vec()),
            [NotChecked, NotChecked, NotChecked, Warning, Passed]
        );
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
            assert_eq!(
                outcomes(vec![Ok(with_chain(vec![certificate]))]),
                [expected],
                "{certificate:?}"
            );
        }
    }

    #[test]
    fn an_unreachable_url_warns_only_if_it_has_worked() {
        let failures = vec![Err("connection refused".to_owned()); 4];
        assert_eq!(outcomes(failures.clone()), [NotChecked; 4]);
        let outage = [vec![Ok(Visit::default())], failures, vec![Ok(Visit::default())]].concat();
        assert_eq!(outcomes(outage), [Passed, Passed, Passed, Passed, Warning, Passed]);
    }
}
