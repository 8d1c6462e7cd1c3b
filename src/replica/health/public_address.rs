//! What a replica knows about the address that clients use. Requests that arrive through that address
//! overrule its own failed checks, because a firewall may block only the replicas.

use tokio::time::Instant;

use super::{Delays, HealthProblem, MemberHealth, ProblemKind};
use crate::{Expiry, Replica};

/// The result of the regular check of the address that clients use.
#[derive(Clone, Debug, Default)]
pub struct PublicAddress {
    /// A replica of this group has answered there.
    pub is_reached: bool,
    /// Why none has answered, although one did earlier.
    pub failure: Option<String>,
    /// Each of its IP addresses at which no replica has answered, with the reason.
    pub unreached: Vec<String>,
    /// Why clients refuse its certificate, apart from an expiry.
    pub certificate_defect: Option<String>,
    pub expiry: Option<Expiry>,
    pub failing_route: Option<FailingRoute>,
}

#[derive(Clone, Debug)]
pub struct FailingRoute {
    pub host: String,
    /// Since when clients have arrived nevertheless, without a long pause.
    pub bypassed_since: Option<Instant>,
}

impl PublicAddress {
    pub(super) fn problems(&self, members: &[MemberHealth]) -> Vec<HealthProblem> {
        let mut problems = Vec::new();
        // If a peer or a client gets through, only the route of this replica is at fault.
        if let Some(failure) = &self.failure
            && !members.iter().any(MemberHealth::reaches_public_address)
        {
            let text = format!(
                "no health check or client request has arrived through the public address: \
                 {failure}"
            );
            problems.push(HealthProblem::new(ProblemKind::PublicAddressFailing, text));
        }
        if let Some(defect) = &self.certificate_defect {
            let text = format!("the public address has an invalid certificate: {defect}");
            problems.push(HealthProblem::new(ProblemKind::PublicCertificateInvalid, text));
        }
        problems
    }
}

impl Replica {
    pub fn public_address(&self) -> PublicAddress {
        self.flags.health.public_address.lock().clone()
    }

    pub fn set_public_address(&self, checked: PublicAddress) {
        if checked.is_reached {
            *self.flags.health.last_public_request.lock() = None;
        }
        *self.flags.health.public_address.lock() = checked;
    }

    /// Notes a request at the shared port, with the host name that its client has used.
    pub fn note_request_for(&self, host: &str) {
        let checked = self.flags.health.public_address.lock();
        if checked.failing_route.as_ref().is_some_and(|it| it.host.eq_ignore_ascii_case(host)) {
            *self.flags.health.last_public_request.lock() = Some(Instant::now());
        }
    }

    /// Whether a client has recently arrived through the public address, although its check fails.
    pub fn has_public_clients(&self, delays: Delays) -> bool {
        let last_request = *self.flags.health.last_public_request.lock();
        last_request.is_some_and(|at| at.elapsed() < delays.steadiness())
    }
}
