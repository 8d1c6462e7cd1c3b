//! Divides a report on access into parts, and cuts it to the cluster's share.

use muster_types::sync_report::ACCESS_PART_BYTES_MAX;
use muster_types::v1::{AccessFacts, ResourceBinding};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

/// A resource with more principals is repeated, so that each piece fits into a part.
const ENTRIES_PER_PIECE: usize = 32;

/// Kept free for the text of an omission.
const OMISSION_BYTES_MAX: usize = 256;

/// Encoded `AccessFacts`. Concatenated messages of protobuf are a message again, so a part is simply a
/// sequence of small ones, its *pieces*.
pub(super) struct Report {
    /// Not empty.
    pub(super) parts: Vec<Vec<u8>>,
}

impl Report {
    /// What matters most to a review comes first: robots, the roles on the cluster and on projects,
    /// users, and then repos.
    pub(super) fn new(facts: AccessFacts, bytes_max: usize) -> Report {
        let AccessFacts { bindings, members, robots, mut omission, has_exact_groups } = facts;
        let (upper, repos): (Vec<_>, Vec<_>) =
            bindings.into_iter().partition(|it| it.repo.is_empty());
        let robots =
            robots.into_iter().map(|it| AccessFacts { robots: vec![it], ..Default::default() });
        let members =
            members.into_iter().map(|it| AccessFacts { members: vec![it], ..Default::default() });
        let pieces =
            robots.chain(binding_pieces(&upper)).chain(members).chain(binding_pieces(&repos));

        let mut report = Report { parts: vec![Vec::new()] };
        let mut room = bytes_max.saturating_sub(OMISSION_BYTES_MAX);
        for piece in pieces {
            let bytes = piece.encode_to_vec();
            if bytes.len() > room.min(ACCESS_PART_BYTES_MAX) {
                "the report is too large and was truncated, so at least the last repos are missing"
                    .clone_into(&mut omission);
                break;
            }
            room -= bytes.len();
            report.add(bytes);
        }

        report.add(
            AccessFacts { omission, has_exact_groups, ..AccessFacts::default() }.encode_to_vec(),
        );
        report
    }

    fn add(&mut self, piece: Vec<u8>) {
        match self.parts.last_mut() {
            Some(part) if part.len() + piece.len() <= ACCESS_PART_BYTES_MAX => part.extend(piece),
            Some(_) | None => self.parts.push(piece),
        }
    }

    /// Never 0, which stands for no report.
    pub(super) fn digest(&self) -> u64 {
        let hash = Sha256::digest(self.parts.concat());
        hash.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)).max(1)
    }
}

fn binding_pieces(bindings: &[ResourceBinding]) -> impl Iterator<Item = AccessFacts> {
    bindings.iter().flat_map(|ResourceBinding { project, repo, entries }| {
        // A project without roles of its own still has those of its cluster.
        let empty = entries.is_empty().then_some(entries.as_slice());
        entries.chunks(ENTRIES_PER_PIECE).chain(empty).map(|entries| {
            let entries = entries.to_vec();
            let piece = ResourceBinding { project: project.clone(), repo: repo.clone(), entries };
            AccessFacts { bindings: vec![piece], ..AccessFacts::default() }
        })
    })
}

#[cfg(test)]
mod tests {
    use muster_types::v1::{ClusterRobot, PrincipalRoles};

    use super::*;

    #[test]
    fn a_large_report_has_small_parts_and_says_when_it_is_cut() {
        let entry = |number| PrincipalRoles {
            principal: format!("user:{number}@example.com"),
            direct: vec!["repoReader".to_owned()],
            by_agent: Vec::new(),
        };
        let entries = (0..5000).map(entry).collect();
        let facts = AccessFacts {
            bindings: vec![ResourceBinding { project: "p".into(), repo: "r".into(), entries }],
            robots: vec![ClusterRobot::default()],
            ..AccessFacts::default()
        };
        let sent = |bytes_max| {
            let parts = Report::new(facts.clone(), bytes_max).parts;
            assert!(parts.iter().all(|part| part.len() <= ACCESS_PART_BYTES_MAX));
            assert!(parts.concat().len() <= bytes_max);
            let all = AccessFacts::decode(parts.concat().as_slice()).unwrap();
            let last = AccessFacts::decode(parts.last().unwrap().as_slice()).unwrap();
            let count: usize = all.bindings.iter().map(|binding| binding.entries.len()).sum();
            (count, all.robots.len(), last.omission)
        };

        assert_eq!(sent(1 << 20), (5000, 1, String::new()));
        let (count, robots, omission) = sent(100 << 10);
        assert!((2000..5000).contains(&count) && robots == 1, "{count}");
        assert!(omission.contains("too large"));
    }
}
