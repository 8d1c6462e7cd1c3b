//! Finds the few policies that may select a cluster, so that it need not be matched against all.
//!
//! Most selectors require a label, such as `team=data`, or name their clusters. Such a policy is
//! listed under each value that it allows for one key. All other policies may select any cluster.

use std::sync::Arc;

use imbl::OrdMap;

use super::policies::Policy;

type ByValue = OrdMap<String, Vec<Arc<Policy>>>;

/// Derived from the policies, and not stored.
#[derive(Clone, Debug, Default)]
pub(super) struct PolicyIndex {
    by_key: OrdMap<String, ByValue>,
    others: Vec<Arc<Policy>>,
}

impl PolicyIndex {
    pub(super) fn insert(&mut self, policy: &Arc<Policy>) {
        self.change_lists(policy, |list| list.push(Arc::clone(policy)));
    }

    pub(super) fn remove(&mut self, policy: &Arc<Policy>) {
        self.change_lists(policy, |list| list.retain(|it| !Arc::ptr_eq(it, policy)));
    }

    /// Changes each list to which the policy belongs. Empty lists are not kept.
    fn change_lists(&mut self, policy: &Policy, change: impl Fn(&mut Vec<Arc<Policy>>)) {
        let Some((key, values)) = policy.selector.required_label() else {
            change(&mut self.others);
            return;
        };

        let mut by_value = self.by_key.remove(key).unwrap_or_default();
        for value in values {
            let mut list = by_value.remove(value).unwrap_or_default();
            change(&mut list);
            if !list.is_empty() {
                by_value.insert(value.clone(), list);
            }
        }
        if !by_value.is_empty() {
            self.by_key.insert(key.to_owned(), by_value);
        }
    }

    /// Includes all policies that match the labels, once each and in no particular order. The keys of
    /// the labels must be distinct.
    pub(super) fn candidates<'a>(
        &self,
        labels: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Vec<&Policy> {
        let listed = labels.filter_map(|(key, value)| self.by_key.get(key)?.get(value));
        listed.flatten().chain(&self.others).map(Arc::as_ref).collect()
    }
}
