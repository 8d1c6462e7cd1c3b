//! Regions and tiers as labels. The state limits their number, and allows only letters, digits, `-`,
//! `_` and `.` in them, so they need no escapes.

use std::collections::BTreeMap;

use super::former_labels::FormerLabels;

/// The region and the tier of clusters; both may be empty.
pub(crate) type Group = (String, String);

/// The regions and tiers of one metric.
#[derive(Debug, Default)]
pub(crate) struct GroupLabels {
    former: FormerLabels<Group>,
}

impl GroupLabels {
    /// Adds up the numbers of each region and tier. The result also has the latest ones that do not
    /// exist any more, and clusters without a region and a tier.
    pub(crate) fn sum<const N: usize>(
        &self,
        numbers: impl IntoIterator<Item = (Group, [u64; N])>,
    ) -> BTreeMap<Group, [u64; N]> {
        let mut sums = BTreeMap::from([(Group::default(), [0; N])]);
        for (group, added) in numbers {
            let sum = sums.entry(group).or_insert([0; N]);
            sum.iter_mut().zip(added).for_each(|(sum, added)| *sum += added);
        }
        self.former.add_to(&mut sums, [0; N]);
        sums
    }

    /// As [`GroupLabels::sum`], for a metric without the label `tier`.
    pub(crate) fn sum_regions<const N: usize>(
        &self,
        numbers: impl IntoIterator<Item = (String, [u64; N])>,
    ) -> BTreeMap<String, [u64; N]> {
        let groups = numbers.into_iter().map(|(region, it)| ((region, String::new()), it));
        self.sum(groups).into_iter().map(|((region, _), it)| (region, it)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gauges::former_labels::FORMER_LABELS_MAX;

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
    fn a_cluster_that_keeps_changing_its_region_hides_no_other_region() {
        let labels = GroupLabels::default();
        for round in 0..2000 {
            labels.sum([(group(&round.to_string()), [1])]);
        }
        let sums = labels.sum([(group("eu"), [5])]);
        assert_eq!([sums[&group("eu")], sums[&group("1999")]], [[5], [0]]);
        assert_eq!(sums.len(), 2 + FORMER_LABELS_MAX);
    }
}
