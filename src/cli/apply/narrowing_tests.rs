//! Applies random configurations to random states, one request at a time.

use std::collections::BTreeSet;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::*;

#[derive(Clone, Debug, Default, PartialEq)]
struct Configuration {
    clusters: BTreeMap<String, Cluster>,
    policies: BTreeMap<String, AccessPolicy>,
}

impl Configuration {
    fn random(rng: &mut StdRng) -> Configuration {
        let mut pick = |all: &[&str]| all.choose(rng).unwrap().to_string();
        let list = |text: String| text.split(' ').map(str::to_owned).collect();
        let mut all = Configuration::default();
        for name in ["a", "b", "c"].map(str::to_owned) {
            let team = Some(pick(&["", "hr", "lab"])).filter(|team| !team.is_empty());
            let labels = team.map(|team| ("team".to_owned(), team)).into_iter().collect();
            all.clusters.insert(
                name.clone(),
                Cluster { tier: pick(&["", "test"]), labels, ..<_>::default() },
            );
            let policy = AccessPolicy {
                name: name.clone(),
                take_over: false,
                end: None,
                declared: true,
                selector: pick(&[
                    "none",
                    "",
                    "team",
                    "!team",
                    "team=hr",
                    "tier=test",
                    "team=lab,tier!=test",
                ]),
                principals: list(pick(&["x", "y", "x y"])),
                roles: list(pick(&["r", "w", "r w"])),
                project: pick(&["", "", "p"]),
                description: String::new(),
            };
            all.policies.extend((policy.selector != "none").then_some((name, policy)));
        }
        all
    }

    fn grants(&self) -> BTreeSet<String> {
        let mut grants = BTreeSet::new();
        for policy in self.policies.values() {
            let selector = Selector::parse(&policy.selector).unwrap();
            for (id, _) in self
                .clusters
                .iter()
                .filter(|(_, it)| selector.matches(|key| it.assigned_label(key)))
            {
                for role in &policy.roles {
                    grants.extend(
                        policy
                            .principals
                            .iter()
                            .map(|who| format!("{id} {} {who} {role}", policy.project)),
                    );
                }
            }
        }
        grants
    }

    fn changes_to(&self, last: &Configuration) -> Vec<Change> {
        let clusters = last.clusters.iter().map(|(id, cluster)| {
            let request = SetAttributesRequest {
                tier: Some(cluster.tier.clone()),
                set_labels: cluster.labels.clone(),
                remove_labels: Vec::from_iter(cluster.labels.is_empty().then(|| "team".to_owned())),
                ..SetAttributesRequest::default()
            };
            (id, Request::SetAttributes(request))
        });
        let set = last.policies.iter().map(|(name, policy)| {
            (
                name,
                Request::SetPolicy(SetPolicyRequest {
                    force: false,
                    if_version: String::new(),
                    policy: Some(policy.clone()),
                    dry_run: false,
                    keep_newer: false,
                }),
            )
        });
        let removed = self.policies.keys().filter(|name| !last.policies.contains_key(*name));
        let removed =
            removed.map(|name| (name, Request::RemovePolicy(RemovePolicyRequest::default())));
        clusters
            .chain(set)
            .chain(removed)
            .map(|(name, request)| Change { name: name.clone(), ..Change::new(request) })
            .collect()
    }

    fn apply(&mut self, change: &Change) {
        match change.requests.first().cloned() {
            Some(Request::SetAttributes(request)) => {
                let cluster = self.clusters.get_mut(&change.name).unwrap();
                (cluster.tier, cluster.labels) = (request.tier.unwrap(), request.set_labels);
            }
            Some(Request::SetPolicy(request)) => {
                self.policies.insert(change.name.clone(), request.policy.unwrap());
            }
            Some(_) => drop(self.policies.remove(&change.name).unwrap()),
            None => (),
        }
    }
}

fn grants_in_between(seed: u64, is_prepared: bool) -> bool {
    let mut rng = StdRng::seed_from_u64(seed);
    let (mut current, last) = (Configuration::random(&mut rng), Configuration::random(&mut rng));
    let (allowed, mut changes) = (&current.grants() | &last.grants(), current.changes_to(&last));
    let preparation = if is_prepared {
        prepare(&mut changes, &current.clusters, &current.policies)
    } else {
        Vec::new()
    };
    let mut grants_more = false;
    for change in preparation.iter().chain(&changes) {
        current.apply(change);
        grants_more |= !current.grants().is_subset(&allowed);
    }
    assert_eq!(current, last, "seed {seed}");
    grants_more
}

#[test]
fn no_intermediate_state_grants_more_than_the_first_or_the_last() {
    assert_eq!((0..2000).find(|seed| grants_in_between(*seed, true)), None);
    assert!((0..20).any(|seed| grants_in_between(seed, false)));
}
