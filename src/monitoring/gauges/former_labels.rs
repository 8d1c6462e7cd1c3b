//! Label values that no cluster has any more. The latest ones are reported with zero, so that graphs
//! show the decrease.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The most former values that one metric keeps. A cluster can report a new value with each
/// heartbeat, so older values are removed.
pub(super) const FORMER_LABELS_MAX: usize = 20;

#[derive(Debug, Default)]
pub(super) struct FormerLabels<L> {
    /// The values of the last update: the current ones, then the former ones, the latest first.
    shown: Mutex<Vec<L>>,
}

impl<L: Clone + Ord> FormerLabels<L> {
    /// Adds the former values to the numbers of the current ones.
    pub(super) fn add_to<N: Copy>(&self, numbers: &mut BTreeMap<L, N>, zero: N) {
        let mut shown = self.shown.lock();
        let former = shown.drain(..).filter(|label| !numbers.contains_key(label));
        let former: Vec<L> = former.take(FORMER_LABELS_MAX).collect();
        shown.extend(numbers.keys().chain(&former).cloned());
        numbers.extend(former.into_iter().map(|label| (label, zero)));
    }
}
