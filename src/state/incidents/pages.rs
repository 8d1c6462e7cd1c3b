//! Which incidents share a page. A pager has an alert for each page, and must get its end under the
//! same key from any leader, so the key is part of the state.

use muster_log::{FleetEvent, IncidentBurst};

use super::Incidents;
use crate::monitoring::events::event_id;

/// Incidents of clusters with the same severity that get their own page in a grace period.
const OWN_PAGES_MAX: u32 = 10;

impl Incidents {
    /// The page of a cluster's incident that reaches the severity of this event. `period` is the
    /// duration of a burst, in microseconds.
    pub(super) fn cluster_page(&mut self, event: &FleetEvent, period: u64) -> String {
        let at = self.bursts.binary_search_by_key(&event.severity, |it| it.severity);
        let at = at.unwrap_or_else(|at| {
            self.bursts
                .insert(at, IncidentBurst { severity: event.severity, ..Default::default() });
            at
        });
        let Some(burst) = self.bursts.get_mut(at) else { return event_id(event) };
        let age = event.time_us.saturating_sub(burst.start_us);
        if age >= period {
            *burst = IncidentBurst {
                severity: event.severity,
                start_us: event.time_us,
                is_continued: burst.count > OWN_PAGES_MAX && age < period.saturating_mul(2),
                ..IncidentBurst::default()
            };
        }
        burst.count = burst.count.saturating_add(1);
        if burst.count <= OWN_PAGES_MAX && !burst.is_continued {
            return event_id(event);
        }
        if burst.page.is_empty() {
            burst.page = format!("{}-group", event_id(event));
        }
        burst.page.clone()
    }
}
