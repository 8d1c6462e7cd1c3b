//! Limits the incidents of one subject, without hiding a problem from a receiver.

use std::sync::Arc;

use muster_log::{Incident, IncidentKind};

use super::{IncidentExt as _, Incidents};
use crate::limits;

impl Incidents {
    /// Makes room for another incident of a subject that has no open one. What must stay beyond the
    /// limit is bounded: for each receiver, its next incident and the last one of each problem.
    pub(super) fn limit_subject(&mut self, kind: IncidentKind, subject: &str) {
        loop {
            let all: Vec<_> = self.of_subject(kind, subject).cloned().collect();
            if all.len() < limits::SUBJECT_INCIDENTS_MAX {
                return;
            }

            if let Some(delivered) = all.iter().find(|it| it.pending() == 0) {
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

/// The oldest incident whose receivers all wait for a later one with the same problem and severity,
/// and the first such one.
fn find_repetition(all: &[Arc<Incident>]) -> Option<(&Incident, &Incident)> {
    let problem = |it: &Incident| (it.problem().kind, it.severity());
    let waiting = |bits: u64, it: &Arc<Incident>| bits | it.pending();
    all.iter().enumerate().find_map(|(at, incident)| {
        let pending = incident.pending();
        let mut later = all.iter().skip(at + 1).filter(|it| problem(it) == problem(incident));

        // The next incident of a receiver may be on its way, and then needs its end.
        let waiting_for_earlier = all.iter().take(at).fold(0, waiting);
        let is_unsent = incident.told() & pending == 0 && pending & !waiting_for_earlier == 0;
        let is_repeated = pending & !later.clone().fold(0, waiting) == 0;

        let later = later.find(|it| it.pending() & pending != 0)?;
        (is_unsent && is_repeated).then_some((incident.as_ref(), later.as_ref()))
    })
}
