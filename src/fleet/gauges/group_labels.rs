//! Regions and tiers as labels. Clusters report their region, so the number of label values is
//! limited. The state allows only letters, digits, `-`, `_` and `.` in them, so they need no escapes.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::state::limits;

/// Regions and tiers with their own series since the start. Known ones stay, with zero if they have
/// no clusters.
const GROUP_LABELS_MAX: usize = 2 * limits::REGION_TIERS_MAX;
/// The region and the tier of all others.
const OTHER: &str = "other";

/// The region and the tier of clusters; both may be empty.
pub(crate) type Group = (String, String);

/// The regions and tiers since the start.
#[derive(Debug, Default)]
pub(crate) struct GroupLabels {
    shown: Mutex<BTreeSet<Group>>,
}

impl GroupLabels {
    /// Adds up the numbers of each region and tier. The result also has those that do not exist any
    /// more, and clusters without a region and a tier.
    pub(crate) fn sum<const N: usize>(
        &self,
        numbers: impl IntoIterator<Item = (Group, [u64; N])>,
    ) -> BTreeMap<Group, [u64; N]> {
        self.sum_groups(numbers, OTHER)
    }

    /// As [`GroupLabels::sum`], for a metric without the label `tier`.
    pub(crate) fn sum_regions<const N: usize>(
        &self,
        numbers: impl IntoIterator<Item = (String, [u64; N])>,
    ) -> BTreeMap<String, [u64; N]> {
        let groups = numbers.into_iter().map(|(region, it)| ((region, String::new()), it));
        self.sum_groups(groups, "").into_iter().map(|((region, _), it)| (region, it)).collect()
    }

    fn sum_groups<const N: usize>(
        &self,
        numbers: impl IntoIterator<Item = (Group, [u64; N])>,
        other_tier: &str,
    ) -> BTreeMap<Group, [u64; N]> {
        let mut shown = self.shown.lock();
        shown.insert(Group::default());
        let mut sums: BTreeMap<Group, [u64; N]> =
            shown.iter().map(|group| (group.clone(), [0; N])).collect();
        for (group, added) in numbers {
            let has_label = shown.contains(&group) || shown.len() < GROUP_LABELS_MAX;
            let group = if has_label { group } else { (OTHER.to_owned(), other_tier.to_owned()) };
            shown.insert(group.clone());
            let sum = sums.entry(group).or_insert([0; N]);
            sum.iter_mut().zip(added).for_each(|(sum, added)| *sum += added);
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(region: &str) -> Group {
        (region.to_owned(), String::new())
    }

    #[test]
    fn regions_without_clusters_are_reported_as_zero() {
        let labels = GroupLabels::default();
        labels.sum([(group("eu"), [2, 1])]);
        let sums = labels.sum([(group("us"), [3, 0]), (group("us"), [1, 1])]);
        let expected = [(group(""), [0, 0]), (group("eu"), [0, 0]), (group("us"), [4, 1])];
        assert_eq!(sums, BTreeMap::from(expected));
    }

    #[test]
    fn the_number_of_regions_is_limited() {
        let labels = GroupLabels::default();
        for round in 0..10 {
            let regions = (0..400).map(|at| (group(&format!("{round}-{at}")), [1]));
            let sums = labels.sum(regions);
            assert_eq!(sums.values().map(|[count]| count).sum::<u64>(), 400);
            assert!(sums.len() <= GROUP_LABELS_MAX + 1, "{}", sums.len());
        }
    }

    #[test]
    fn regions_over_the_limit_do_not_replace_the_numbers_of_a_region_named_other() {
        let labels = GroupLabels::default();
        let regions = (0..GROUP_LABELS_MAX).map(|at| (at.to_string(), [1]));
        let sums = labels.sum_regions([(OTHER.to_owned(), [5])].into_iter().chain(regions));
        assert_eq!(sums[OTHER], [7]);
    }

    #[test]
    fn the_number_of_other_regions_returns_to_zero() {
        let labels = GroupLabels::default();
        let regions = (0..GROUP_LABELS_MAX).map(|at| (at.to_string(), [1]));
        assert_eq!(labels.sum_regions(regions)[OTHER], [1]);
        assert_eq!(labels.sum_regions::<1>([])[OTHER], [0]);
    }
}
