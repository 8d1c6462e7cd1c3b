//! Decides which incidents share a page, so that a mass failure does not cause one alert for each
//! cluster.
//!
//! - A *page* is one alert at a paging service, and is identified by a key. Any later leader must
//!   resolve the alert under the same key, so the key is part of the state.
//! - A *burst* counts the incidents of clusters that reach one severity within one grace period of
//!   the monitoring (a minute by default). Its first incidents get their own pages, and the later
//!   ones share pages.
//! - A shared page *gathers* incidents for a few seconds, and is sent after that. An incident that
//!   joined later would notify nobody if the page is already acknowledged.

use std::time::Duration;

use muster_log::{FleetEvent, IncidentBurst, IncidentKind};

use super::progress::{progress_mut, queue_update};
use super::{Incidents, UpdateExt as _, bits};
use crate::LogTime;
use crate::monitoring::events::event_id;
use crate::time::DurationExt as _;

/// How many incidents of a burst get their own page.
const OWN_PAGES_MAX: u32 = 10;

/// The longest time for which a shared page gathers incidents.
const GROUPING_WINDOW_MAX: Duration = Duration::from_secs(5);
/// A shared page gathers for at most the period of its burst divided by this number.
const GROUPING_WINDOWS_PER_BURST: u64 = 12;
/// The key of a shared page ends with this text.
const SHARED_SUFFIX: &str = "-group";

/// For how long a shared page takes further incidents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupingWindow {
    /// The page closes after a few seconds, and the next incident starts another shared page.
    Brief,
    /// The page is open for its whole burst. This is the rule below `Feature::SeparateDeliveries`.
    WholeBurst,
}

impl Incidents {
    /// The page of a cluster's incident that reaches the severity of this event. The first incidents
    /// of a burst get their own pages, and the others share pages. A burst lasts for `period`.
    pub(super) fn cluster_page(
        &mut self,
        event: &FleetEvent,
        period: Duration,
        grouping_window: GroupingWindow,
    ) -> String {
        let Some(burst) = self.burst_mut(event.severity) else { return event_id(event) };
        restart_if_over(burst, event, period, grouping_window);
        burst.count = burst.count.saturating_add(1);

        // A continued burst directly follows a large one, and shares a page from its first
        // incident.
        if burst.count <= OWN_PAGES_MAX && !burst.is_continued {
            return event_id(event);
        }
        shared_page(burst, event, period, grouping_window)
    }

    /// Finds or adds the burst of a severity, so the result is never `None`. The bursts stay sorted
    /// by severity.
    fn burst_mut(&mut self, severity: i32) -> Option<&mut IncidentBurst> {
        let at = match self.bursts.binary_search_by_key(&severity, |burst| burst.severity) {
            Ok(at) => at,
            Err(at) => {
                self.bursts.insert(at, IncidentBurst { severity, ..IncidentBurst::default() });
                at
            }
        };
        self.bursts.get_mut(at)
    }

    /// Notes that the problem of an open incident has returned.
    pub(crate) fn note_relapse(&mut self, kind: IncidentKind, subject: &str) {
        let Some(id) = self.find_open(kind, subject).map(|incident| incident.id) else { return };
        self.relapsed.push_back(id);
        self.unrouted.push_back(id);
    }

    /// Sends `pagers` the last start of each relapsed incident again, because somebody may have resolved
    /// its page there. An open page absorbs the repetition. An acknowledgement is not repeated, as it
    /// would silence a new page.
    pub(crate) fn repeat_relapsed_pages(&mut self, pagers: u64) {
        for id in std::mem::take(&mut self.relapsed) {
            self.change(id, |incident| {
                if let Some(start) = incident.updates.iter_mut().rfind(|it| it.is_start()) {
                    queue_update(start, start.addressed & pagers);
                }
            });
        }
    }

    /// Whether further incidents can join the page.
    pub fn is_grouping(&self, page: &str, now: LogTime) -> bool {
        self.bursts.iter().any(|burst| burst.page == page && now < burst.page_until())
    }

    /// Gives `receivers` a new page for an incident on a shared page, when they are addressed only
    /// after its start. They may have got the shared page already, and would not be notified again.
    /// `index` is the current log entry.
    pub(crate) fn separate_page(&mut self, id: u64, receivers: u64, index: u64) {
        self.change(id, |incident| {
            let start = incident.updates.iter_mut().rfind(|update| update.is_start());
            let Some(start) = start else { return };
            let is_shared = start.page.ends_with(SHARED_SUFFIX);
            let has_just_started = start.event().index == index;
            if !is_shared || has_just_started {
                return;
            }

            let page = format!("{}-{index}", start.page);
            for bit in bits(receivers) {
                progress_mut(start, bit).page.clone_from(&page);
            }
        });
    }
}

/// Starts a new burst with this event, if the period of the current burst is over.
fn restart_if_over(
    burst: &mut IncidentBurst,
    event: &FleetEvent,
    period: Duration,
    grouping_window: GroupingWindow,
) {
    let age = event.time() - burst.start();
    if age < period {
        return;
    }

    let follows_large_burst = burst.count > OWN_PAGES_MAX && age < period.saturating_mul(2);
    *burst = IncidentBurst {
        severity: event.severity,
        is_continued: grouping_window == GroupingWindow::WholeBurst && follows_large_burst,
        ..IncidentBurst::default()
    }
    .with_start(event.time());
}

/// The key of the burst's shared page. The event starts a new page if none is open.
fn shared_page(
    burst: &mut IncidentBurst,
    event: &FleetEvent,
    period: Duration,
    grouping_window: GroupingWindow,
) -> String {
    let is_closed = grouping_window == GroupingWindow::Brief && event.time() >= burst.page_until();
    if burst.page.is_empty() || is_closed {
        burst.page = format!("{}{SHARED_SUFFIX}", event_id(event));
        if grouping_window == GroupingWindow::Brief {
            let window = GROUPING_WINDOW_MAX.min(period.divided_by(GROUPING_WINDOWS_PER_BURST));
            burst.set_page_until(event.time() + window);
        }
    }
    burst.page.clone()
}
