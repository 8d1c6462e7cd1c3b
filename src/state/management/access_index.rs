//! Finds the part of an access report that concerns one principal, without decoding the rest.

use std::collections::BTreeMap;

use muster_types::v1::{AccessFacts, ResourceBinding};
use prost::Message as _;

#[derive(Debug)]
pub(super) struct AccessIndex {
    /// The encoded bindings and groups of each principal. Decoded, they would need several times the memory.
    by_principal: BTreeMap<String, Vec<u8>>,
    /// What the report says about itself.
    common: AccessFacts,
}

impl AccessIndex {
    pub(super) fn new(report: AccessFacts) -> AccessIndex {
        let AccessFacts { bindings, members, omission, has_exact_groups, .. } = report;
        let mut split = BTreeMap::<String, AccessFacts>::new();
        for ResourceBinding { project, repo, entries } in bindings {
            for entry in entries {
                let own = split.entry(entry.principal.clone()).or_default();
                own.bindings.push(ResourceBinding {
                    project: project.clone(),
                    repo: repo.clone(),
                    entries: vec![entry],
                });
            }
        }
        for member in members {
            split.entry(member.principal.clone()).or_default().members.push(member);
        }

        let encoded = split.into_iter().map(|(principal, own)| (principal, own.encode_to_vec()));
        AccessIndex {
            by_principal: encoded.collect(),
            common: AccessFacts { omission, has_exact_groups, ..AccessFacts::default() },
        }
    }

    pub(super) fn facts_of<'a>(
        &self,
        principals: impl IntoIterator<Item = &'a str>,
    ) -> AccessFacts {
        let mut facts = self.common.clone();
        for encoded in principals.into_iter().filter_map(|it| self.by_principal.get(it)) {
            let own = AccessFacts::decode(encoded.as_slice()).unwrap_or_default();
            facts.bindings.extend(own.bindings);
            facts.members.extend(own.members);
        }
        facts
    }
}
