//! Reports clusters that this group does not know. However many there are, they are one problem, and its
//! text has nothing that a sender has chosen.

use muster_log::RejectionKind;
use muster_replica::CallError;
use muster_replica::health::{Check, HealthProblem, ProblemKind};

use crate::context::ServerContext;

/// Remembers the sender of a failed heartbeat, if its ID or secret was the reason.
pub(crate) fn note(server: &ServerContext, error: &CallError) {
    if let CallError::Rejected(refusal) = error
        && refusal.kind() == RejectionKind::IdOrSecretInvalid
    {
        server.refusals.lock().add(&refusal.subject, 1, server.now());
    }
}

pub(crate) fn check(server: &ServerContext) {
    let now = server.now();
    server.refusals.lock().forget_silent(now);
    let seen = server.refusals.lock().clone();
    let count = server.reader.local().count_real_unknown_clusters(&seen, now);
    let problem = (count > 0).then(|| {
        let text = "clusters that are not registered send heartbeats: run muster restore status";
        HealthProblem::new(ProblemKind::UnknownClusters, text.to_owned())
    });
    server.replica.report(Check::UnknownClusters, problem);
}
