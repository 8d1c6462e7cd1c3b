//! Judges the state of a replica by the digests of its peers.

use super::member::{MemberHealth, StateDigest, most_voters};
use super::{HealthProblem, ProblemKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DigestComparison {
    Equal,
    DiffersFromMajority,
    NoMajority,
}

impl DigestComparison {
    /// `None` while the digests decide nothing; the previous result then stands.
    pub(super) fn of(own: &StateDigest, members: &[MemberHealth]) -> Option<DigestComparison> {
        let has_majority = |wanted: &StateDigest| {
            most_voters(members, |voter| {
                voter.digest.as_ref().is_some_and(|digest| digest.sha256 == wanted.sha256)
            })
        };
        if has_majority(own) {
            return Some(DigestComparison::Equal);
        }

        // Another release may encode an equal state differently, so only this release contradicts.
        let voters = members.iter().filter(|member| member.is_voter && member.has_reported);
        let digests = voters.clone().filter_map(|voter| voter.digest.as_ref());
        let current = digests.filter(|digest| digest.index == own.index);
        let mut contradicting = current
            .clone()
            .filter(|digest| digest.version == own.version && digest.sha256 != own.sha256);
        if contradicting.clone().any(has_majority) {
            return Some(DigestComparison::DiffersFromMajority);
        }

        let have_all_finished = current.count() == voters.count();
        (have_all_finished && contradicting.next().is_some())
            .then_some(DigestComparison::NoMajority)
    }

    pub(super) fn problem(self) -> Option<HealthProblem> {
        match self {
            DigestComparison::Equal => None,
            DigestComparison::DiffersFromMajority => Some(HealthProblem::new(
                ProblemKind::StateDiffers,
                "its state differs from that of the majority, so it has stopped serving: keep its \
                 data directory for a bug report, and replace the replica as after a lost disk",
            )),
            DigestComparison::NoMajority => Some(HealthProblem::new(
                ProblemKind::StatesDisagree,
                "the states of the replicas differ, and none has a majority: start any missing \
                 voters, or else keep the data directories for a bug report and restore a backup",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DigestComparison::{DiffersFromMajority, Equal, NoMajority};
    use super::*;

    /// Each word is a voter: its index, its state and its release, or `-` if it is down.
    fn compare_first(voters: &str) -> Option<DigestComparison> {
        let voter = |word: &str| {
            let mut voter = MemberHealth::voter("r", &[]);
            if let &[index, state, release] = word.as_bytes() {
                let version = release.to_string();
                voter.digest =
                    Some(StateDigest { index: index.into(), sha256: vec![index, state], version });
            }
            MemberHealth { has_reported: voter.digest.is_some(), ..voter }
        };
        let members: Vec<_> = voters.split(' ').map(voter).collect();
        DigestComparison::of(members[0].digest.as_ref().unwrap(), &members)
    }

    #[test]
    fn only_a_majority_at_the_same_entry_overrules_a_replica() {
        for (voters, expected) in [
            ("7aX 7aX 7bX", Some(Equal)),
            ("7aX 7aY -", Some(Equal)),
            ("7bX 7aX 7aX", Some(DiffersFromMajority)),
            ("7bX 7aX 7aY", Some(DiffersFromMajority)),
            ("7bX 7aY 7aY", None),
            ("7bX 8aX 8aX", None),
            ("7bX 7aX 6aX", None),
            ("7bX 7aX -", Some(NoMajority)),
            ("7aX 7bX 7cX", Some(NoMajority)),
            ("7aX 7bX 7bX - -", Some(NoMajority)),
            ("7aX - -", None),
        ] {
            assert_eq!(compare_first(voters), expected, "{voters}");
        }
    }
}
