//! Whether a replica leaves its clients to its peers. It does so only if they can do better, so a
//! problem that all replicas have leaves all of them in service.

use super::HealthProblem;
use super::member::{MemberHealth, most_voters};
use super::rule::Readiness;

/// The first problem that makes the replica unready. `is_outdone` says whether [`most_do_better`]
/// has held for some time.
pub(super) fn unready_reason(
    problems: &[HealthProblem],
    peers: &[MemberHealth],
    is_outdone: bool,
) -> Option<HealthProblem> {
    let reason = problems.iter().find(|problem| match problem.kind.rule().readiness {
        Readiness::Ready => false,
        Readiness::UnreadyIfMostServe => is_outdone,
        Readiness::UnreadyIfAnyServes => peers.iter().any(|peer| peer.is_voter && peer.serves()),
        Readiness::Unready => true,
    });
    reason.cloned()
}

/// Whether a majority of the voters does better than `own`, and so does a replica of its region. A
/// region may have a balancer of its own, which must not become empty.
pub(super) fn most_do_better(own: &MemberHealth, members: &[MemberHealth]) -> bool {
    let mut neighbours = members.iter().filter(|member| member.region == own.region);
    most_voters(members, |voter| does_better(voter, own))
        && neighbours.any(|neighbour| does_better(neighbour, own))
}

/// Whether `other` serves everything that `own` serves, and more.
pub(super) fn does_better(other: &MemberHealth, own: &MemberHealth) -> bool {
    other.has_reported
        && other.serves()
        && partial_failures(other).all(|problem| own.has(problem))
        && partial_failures(own).any(|problem| !other.has(problem))
}

fn partial_failures(member: &MemberHealth) -> impl Iterator<Item = &HealthProblem> {
    let problems = member.problems.iter();
    problems.filter(|problem| problem.kind.rule().readiness == Readiness::UnreadyIfMostServe)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::ProblemKind::{self, ConnectorFailing, DiskSlow, LicenseUndecryptable};

    fn ready(group: &[&[ProblemKind]]) -> Vec<bool> {
        let members: Vec<_> = group.iter().map(|kinds| MemberHealth::voter("r", kinds)).collect();
        let is_ready = |at| {
            let mut peers = members.clone();
            let own = peers.remove(at);
            unready_reason(&own.problems, &peers, most_do_better(&own, &members)).is_none()
        };
        (0..members.len()).map(is_ready).collect()
    }

    #[test]
    fn a_replica_steps_aside_for_peers_that_do_better() {
        assert_eq!(ready(&[&[ConnectorFailing], &[], &[]]), [false, true, true]);
        assert_eq!(ready(&[&[ConnectorFailing], &[ConnectorFailing], &[]]), [true; 3]);
        assert_eq!(
            ready(&[&[ConnectorFailing, DiskSlow], &[DiskSlow], &[DiskSlow]]),
            [false, true, true]
        );
        assert_eq!(
            ready(&[&[LicenseUndecryptable], &[LicenseUndecryptable], &[DiskSlow]]),
            [false, false, true]
        );
    }

    #[test]
    fn a_region_keeps_a_ready_replica() {
        let member = |region: &str, kinds| MemberHealth {
            region: region.to_owned(),
            ..MemberHealth::voter("r", kinds)
        };
        let own = member("eu", &[ConnectorFailing]);
        let mut members = [&own, &own, &member("us", &[]), &member("us", &[]), &member("ap", &[])]
            .map(MemberHealth::clone);
        assert!(!most_do_better(&own, &members));

        members[1] = member("eu", &[]);
        assert!(most_do_better(&own, &members));
    }

    #[test]
    fn no_combination_of_problems_takes_all_working_replicas_out_of_service() {
        let all = ProblemKind::ALL.iter().copied();
        let kinds: Vec<_> =
            all.filter(|kind| kind.rule().readiness != Readiness::Unready).collect();
        for &a in &kinds {
            assert_eq!(ready(&[&[a]]), [true], "{a:?}");
            assert_eq!(ready(&[&[a], &[a], &[a]]), [true; 3], "{a:?}");
            for &b in &kinds {
                for &c in ProblemKind::ALL {
                    assert!(ready(&[&[a], &[b], &[c]]).contains(&true), "{a:?} {b:?} {c:?}");
                }
            }
        }
    }
}
