//! Keeps its own record of what pachd has allowed, and compares the history of access with it.

use std::collections::BTreeSet;

use muster_log::RecordAccessFacts;
use muster_proto::v1::{AccessRow, ListAccessRequest};
use muster_state::LogTime;

use super::invariants::{Invariant, Violation};
use super::{CLUSTERS, World};

/// Cluster, principal and project.
type Access = (String, String, String);

pub(super) struct Moment {
    time: LogTime,
    /// What somebody could do with a token that they had.
    usable: BTreeSet<Access>,
    /// What pachd would have allowed with any token.
    bound: BTreeSet<Access>,
}

impl World {
    pub(super) fn note_moment(&mut self) {
        let (mut usable, mut bound) = (BTreeSet::new(), BTreeSet::new());
        for (member, cluster) in self.members.iter().zip(CLUSTERS) {
            let pachd = member.pachd.lock();
            for subject in self.truth.holders.keys().map(|address| format!("user:{address}")) {
                let all = pachd.projects_of(&subject).into_iter();
                bound.extend(all.map(|project| (cluster.to_owned(), subject.clone(), project)));
            }
        }
        let tokens = self.truth.persons.iter().flat_map(|person| {
            person.tokens.iter().filter(|token| !self.is_restored_for_former_address(person, token))
        });
        for token in tokens {
            let Some(projects) = self.projects_of(token) else { continue };
            let subject = self.members[token.cluster].pachd.lock().tokens[&token.text].clone();
            let cluster = CLUSTERS[token.cluster];
            usable.extend(
                projects.into_iter().map(|project| (cluster.to_owned(), subject.clone(), project)),
            );
        }

        // The leader's next record shows that Muster was running at this moment.
        let mut server = self.server.lock();
        self.moments.push(Moment { time: server.time(), usable, bound });
        server.commit(RecordAccessFacts::default());
    }

    pub(super) fn check_history(&self) -> Result<(), Violation> {
        let server = self.server.lock();
        let mut complete = 0;
        for Moment { time, usable, bound } in &self.moments {
            let request = ListAccessRequest {
                since: time.to_proto(),
                until: time.to_proto(),
                ..Default::default()
            };
            let answer = muster_api::list_access(&server.state, server.time(), &request).unwrap();
            let is_complete =
                |(cluster, ..): &&Access| answer.gaps.iter().all(|gap| gap.cluster != *cluster);
            complete += usize::from(answer.gaps.is_empty());

            let seconds = time.as_seconds() - super::server::START;
            let shown: BTreeSet<Access> = answer.rows.iter().filter_map(access_of).collect();
            for access in usable.iter().filter(is_complete) {
                Invariant::TruePast.require(shown.contains(access), || {
                    format!("at {seconds}, it lacks {access:?}")
                })?;
            }
            let certain =
                answer.rows.iter().filter(|row| !row.from_next_login).filter_map(access_of);
            for access in Vec::from_iter(certain).iter().filter(is_complete) {
                Invariant::TruePast.require(bound.contains(access), || {
                    format!("at {seconds}, it invents {access:?}")
                })?;
            }
        }
        Invariant::TruePast.require(complete > 0, || "no answer is complete".to_owned())
    }
}

fn access_of(row: &AccessRow) -> Option<Access> {
    let project = row.resource.strip_prefix("project ")?;
    row.principal
        .starts_with("user:")
        .then(|| (row.cluster.clone(), row.principal.clone(), project.to_owned()))
}
