//! Finds the part of an access report that concerns some principals, without decoding the rest.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::v1::{AccessFacts, ClusterRobot, ResourceBinding};
use prost::Message as _;

use crate::auth::user_name::UserName;

#[derive(Debug)]
pub(super) struct AccessIndex {
    by_principal: BTreeMap<String, OwnFacts>,
    /// The principals that differ from their case-folded name, by that name.
    spellings: BTreeMap<String, Vec<String>>,
    robots: Vec<ClusterRobot>,
    /// What the report says about itself.
    common: AccessFacts,
}

/// The bindings and groups of one principal.
#[derive(Debug)]
struct OwnFacts {
    /// Decoded, they would need several times the memory.
    encoded: Vec<u8>,
    /// For each binding, the number of the report's entries before it.
    positions: Vec<u32>,
}

impl OwnFacts {
    fn decode(&self) -> AccessFacts {
        AccessFacts::decode(self.encoded.as_slice()).unwrap_or_default()
    }
}

impl AccessIndex {
    pub(super) fn new(report: AccessFacts) -> AccessIndex {
        let AccessFacts { bindings, members, robots, omission, has_exact_groups } = report;
        let mut split = BTreeMap::<String, (AccessFacts, Vec<u32>)>::new();
        let mut position: u32 = 0;
        for ResourceBinding { project, repo, entries } in bindings {
            for entry in entries {
                let (own, positions) = split.entry(entry.principal.clone()).or_default();
                own.bindings.push(ResourceBinding {
                    project: project.clone(),
                    repo: repo.clone(),
                    entries: vec![entry],
                });
                positions.push(position);
                position = position.saturating_add(1);
            }
        }
        for member in members {
            let (own, _) = split.entry(member.principal.clone()).or_default();
            own.members.push(member);
        }

        let mut by_principal = BTreeMap::new();
        let mut spellings = BTreeMap::<String, Vec<String>>::new();
        for (principal, (own, positions)) in split {
            let folded = UserName::folded(&principal);
            if folded != principal {
                spellings.entry(folded).or_default().push(principal.clone());
            }
            by_principal.insert(principal, OwnFacts { encoded: own.encode_to_vec(), positions });
        }
        let common = AccessFacts { omission, has_exact_groups, ..AccessFacts::default() };
        AccessIndex { by_principal, spellings, robots, common }
    }

    pub(super) fn facts_of<'a>(
        &self,
        principals: impl IntoIterator<Item = &'a str>,
    ) -> AccessFacts {
        let mut facts = self.common.clone();
        for indexed in principals.into_iter().filter_map(|it| self.by_principal.get(it)) {
            let own = indexed.decode();
            facts.bindings.extend(own.bindings);
            facts.members.extend(own.members);
        }
        facts
    }

    pub(super) fn excerpt(&self, folded: &BTreeSet<String>, groups: &[String]) -> AccessFacts {
        let spellings = folded.iter().filter_map(|name| self.spellings.get(name)).flatten();
        let mut holders: BTreeSet<&str> =
            folded.iter().chain(spellings).map(String::as_str).collect();
        let members = self.facts_of(holders.iter().copied()).members;
        holders.extend(members.iter().flat_map(|it| &it.groups).chain(groups).map(String::as_str));

        let mut by_position = BTreeMap::<u32, ResourceBinding>::new();
        for own in holders.into_iter().filter_map(|it| self.by_principal.get(it)) {
            by_position.extend(own.positions.iter().copied().zip(own.decode().bindings));
        }
        let bindings = by_position.into_values().collect();
        AccessFacts { bindings, members, robots: self.robots.clone(), ..self.common.clone() }
    }
}

#[cfg(test)]
mod tests {
    use muster_types::v1::{ClusterMember, PrincipalRoles};

    use super::*;

    fn binding(repo: &str, holders: &[&str]) -> ResourceBinding {
        let entries = holders.iter().map(|holder| PrincipalRoles {
            principal: (*holder).to_owned(),
            ..PrincipalRoles::default()
        });
        ResourceBinding {
            project: String::new(),
            repo: repo.to_owned(),
            entries: entries.collect(),
        }
    }

    fn member(principal: &str, group: &str) -> ClusterMember {
        ClusterMember { principal: principal.to_owned(), groups: vec![group.to_owned()] }
    }

    /// The repo and the holder of each entry.
    fn entries(facts: &AccessFacts) -> Vec<(&str, &str)> {
        let mut all = Vec::new();
        for ResourceBinding { repo, entries, .. } in &facts.bindings {
            all.extend(entries.iter().map(|entry| (repo.as_str(), entry.principal.as_str())));
        }
        all
    }

    #[test]
    fn an_excerpt_is_the_report_without_the_other_principals() {
        let report = AccessFacts {
            bindings: vec![
                binding("z", &["user:bob", "user:ann", "group:Data", "group:web"]),
                binding("a", &["group:next", "user:Ann", "group:data"]),
                binding("z", &["user:ann"]),
            ],
            members: vec![member("user:ANN", "group:Data"), member("user:bob", "group:web")],
            robots: vec![ClusterRobot::default()],
            ..AccessFacts::default()
        };
        let folded = BTreeSet::from(["user:ann".to_owned()]);
        let excerpt = AccessIndex::new(report.clone()).excerpt(&folded, &["group:next".to_owned()]);

        let mut expected = entries(&report);
        expected.retain(|(_, holder)| {
            UserName::are_same(holder, "user:ann") || ["group:Data", "group:next"].contains(holder)
        });
        assert_eq!(entries(&excerpt), expected);
        assert_eq!(excerpt.members, [member("user:ANN", "group:Data")]);
        assert_eq!(excerpt.robots, report.robots);
    }
}
