//! Which incidents share a page. A pager has an alert for each page, and must get its end under the
//! same key from any leader, so the key is part of the state.
//!
//! A shared page takes incidents for a few seconds, and is sent after that. An incident that joined it
//! later would notify nobody if the page is acknowledged.

use muster_log::{FleetEvent, IncidentBurst};

use super::progress::progress_mut;
use super::{Incidents, UpdateExt as _, bits};
use crate::LogTime;
use crate::monitoring::events::event_id;

/// Incidents of clusters with the same severity that get their own page in a grace period.
const OWN_PAGES_MAX: u32 = 10;

/// How long a shared page takes incidents, unless the grace period is below a minute.
const GATHER_US_MAX: u64 = 5_000_000;
/// Ends the key of a shared page.
const SHARED: &str = "-group";

impl Incidents {
    /// The page of a cluster's incident that reaches the severity of this event. `period` is the
    /// duration of a burst, in microseconds.
    pub(super) fn cluster_page(
        &mut self,
        event: &FleetEvent,
        period: u64,
        closes_pages: bool,
    ) -> String {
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
                is_continued: !closes_pages
                    && burst.count > OWN_PAGES_MAX
                    && age < period.saturating_mul(2),
                ..IncidentBurst::default()
            };
        }
        burst.count = burst.count.saturating_add(1);
        if burst.count <= OWN_PAGES_MAX && !burst.is_continued {
            return event_id(event);
        }
        if burst.page.is_empty() || (closes_pages && event.time_us >= burst.page_until_us) {
            burst.page = format!("{}{SHARED}", event_id(event));
            if closes_pages {
                burst.page_until_us = event.time_us.saturating_add(GATHER_US_MAX.min(period / 12));
            }
        }
        burst.page.clone()
    }

    /// Whether further incidents can join the page.
    pub fn is_gathering(&self, page: &str, now: LogTime) -> bool {
        self.bursts.iter().any(|burst| burst.page == page && now.0 < burst.page_until_us)
    }

    /// For `receivers` that are addressed by the later log entry `index`, and may have the page already.
    pub(crate) fn separate_page(&mut self, id: u64, receivers: u64, index: u64) {
        self.change(id, |incident| {
            let start = incident.updates.iter_mut().rfind(|update| update.is_start());
            let Some(start) =
                start.filter(|start| start.page.ends_with(SHARED) && start.event().index != index)
            else {
                return;
            };
            let page = format!("{}-{index}", start.page);
            for bit in bits(receivers) {
                progress_mut(start, bit).page.clone_from(&page);
            }
        });
    }
}
