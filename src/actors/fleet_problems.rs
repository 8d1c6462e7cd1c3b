//! Reports clusters that this group does not know, clusters that know more than it does, and addresses whose
//! roles keep somebody out. However many there are, each kind is one problem, and its text names none.

use muster_replica::health::{Check, HealthProblem, ProblemKind};

use crate::context::ServerContext;

pub(crate) fn check(server: &ServerContext) {
    let state = server.reader.local();
    let mut problems = Vec::new();
    if state.has_real_unknown_cluster(server.now()) {
        let text = "clusters that are not registered send heartbeats: run muster restore status";
        problems.push(HealthProblem::new(ProblemKind::UnknownClusters, text));
    }
    // A quarantine has an incident of its own.
    if !state.quarantine().is_active() && state.agents().is_any_ahead() {
        let text = "agents keep locks or policies that Muster lacks: run muster restore status";
        problems.push(HealthProblem::new(ProblemKind::ClustersAhead, text));
    }
    if !state.people().addresses_with_denied_heirs(server.now()).is_empty() {
        let text = "somebody is denied, because their address has its previous owner's roles: run muster doctor";
        problems.push(HealthProblem::new(ProblemKind::AddressHasRoles, text));
    }
    server.replica.report(Check::Fleet, problems);
}
