//! Limits the incidents of one subject, without hiding a problem from a receiver.
//!
//! A receiver *waits for* an incident until it has got all updates of that incident. Its *next*
//! incident is the oldest one that it waits for. *Merging* deletes an incident, and counts it in
//! the field `merged` of a later one.

use std::sync::Arc;

use super::Incident;
use super::ReceiverSet;
use muster_log::IncidentKind;

use super::Incidents;
use crate::limits;

impl Incidents {
    /// Removes old incidents of a subject that has no open one, so that another incident fits.
    ///
    /// 1. An incident that is completely delivered is removed first.
    /// 2. Otherwise an unsent incident is merged into a later one with the same problem.
    /// 3. Otherwise the limit is exceeded. The excess is bounded, because each receiver keeps only
    ///    its next incident and the last incident of each problem.
    pub(super) fn limit_subject(&mut self, kind: IncidentKind, subject: &str) {
        loop {
            let all: Vec<_> = self.of_subject(kind, subject).cloned().collect();
            if all.len() < limits::SUBJECT_INCIDENTS_MAX {
                return;
            }

            if let Some(delivered) = all.iter().find(|it| it.pending().is_empty()) {
                self.remove(delivered.id);
            } else if let Some((repetition, later)) = find_repetition(&all) {
                self.change(later.id, |it| it.merged += repetition.merged + 1);
                self.remove(repetition.id);
            } else {
                return;
            }
        }
    }
}

/// Finds the oldest incident whose receivers all wait for a later incident with the same problem
/// and severity. Returns that incident, and the first later incident that stands for it.
fn find_repetition(incidents: &[Arc<Incident>]) -> Option<(&Incident, &Incident)> {
    let problem = |incident: &Incident| (incident.problem().kind(), incident.severity());

    for (position, incident) in incidents.iter().enumerate() {
        let pending = incident.pending();
        let earlier = incidents.iter().take(position);
        let mut later =
            incidents.iter().skip(position + 1).filter(|it| problem(it) == problem(incident));

        // The start of a receiver's next incident may be in transit. A receiver that gets a start
        // must also get the end, so neither such an incident nor a partly sent one is merged.
        let is_next_of_a_receiver = !pending.without(waiting_receivers(earlier)).is_empty();
        let is_partly_sent = incident.notified().overlaps(pending);
        if is_next_of_a_receiver || is_partly_sent {
            continue;
        }

        let all_wait_for_later = pending.without(waiting_receivers(later.clone())).is_empty();
        if all_wait_for_later
            && let Some(successor) = later.find(|it| it.pending().overlaps(pending))
        {
            return Some((incident.as_ref(), successor.as_ref()));
        }
    }
    None
}

/// The receivers that wait for any of these incidents.
fn waiting_receivers<'a>(incidents: impl Iterator<Item = &'a Arc<Incident>>) -> ReceiverSet {
    incidents.map(|incident| incident.pending()).collect()
}
