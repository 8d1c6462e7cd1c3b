//! Up to feature level 3, a shared page takes incidents for its whole burst.

use std::time::Duration;

use muster_log::IncidentBurst;

use crate::events::{Event, event_id};
use crate::incidents::Incidents;
use crate::incidents::pages::{OWN_PAGES_MAX, SHARED_SUFFIX, new_burst};

impl Incidents {
    pub(crate) fn page_in_burst_at_level_3(&mut self, event: &Event, period: Duration) -> String {
        let Some(burst) = self.burst_mut(event.severity) else { return event_id(event) };
        let age = event.time - burst.start();
        if age >= period {
            // A burst that directly follows a large one shares a page from its first incident.
            let is_continued = burst.count > OWN_PAGES_MAX && age < period.saturating_mul(2);
            *burst = IncidentBurst { is_continued, ..new_burst(event) };
        }

        burst.count = burst.count.saturating_add(1);
        if burst.count <= OWN_PAGES_MAX && !burst.is_continued {
            return event_id(event);
        }
        if burst.page.is_empty() {
            burst.page = format!("{}{SHARED_SUFFIX}", event_id(event));
        }
        burst.page.clone()
    }
}
