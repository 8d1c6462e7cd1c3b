//! The events about a cluster's absence or outage, which quote no earlier problem.

use crate::fleet::Cluster;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::monitoring::evidence::causes::Cause;

impl Evaluator<'_> {
    pub(crate) fn reported_problem_at_level_8<'c>(
        self,
        cluster: &'c Cluster,
        cause: &'c Cause,
    ) -> &'c str {
        if self.entry.has(Feature::Probes) { &cause.problem } else { cluster.problem() }
    }
}
