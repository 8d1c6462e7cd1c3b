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

use muster_log::{IncidentBurst, IncidentKind, Severity};

use super::progress::{progress_mut, queue_update};
use super::{Incidents, ReceiverSet};
use crate::LogTime;
use crate::events::{Event, event_id};
use crate::level::{AppliedEntry, Feature};
use crate::time::DurationExt as _;

/// How many incidents of a burst get their own page.
pub(crate) const OWN_PAGES_MAX: u32 = 10;

/// The longest time for which a shared page gathers incidents.
const GROUPING_WINDOW_MAX: Duration = Duration::from_secs(5);
/// A shared page gathers for at most the period of its burst divided by this number.
const GROUPING_WINDOWS_PER_BURST: u64 = 12;
/// The key of a shared page ends with this text.
pub(crate) const SHARED_SUFFIX: &str = "-group";

impl Incidents {
    /// The page of a cluster's incident that reaches the severity of this event. The first incidents
    /// of a burst get their own pages, and the others share pages. A burst lasts for `period`.
    pub(super) fn page_in_burst(&mut self, event: &Event, period: Duration) -> String {
        let Some(burst) = self.burst_mut(event.severity) else { return event_id(event) };
        if event.time - burst.start() >= period {
            *burst = new_burst(event);
        }
        burst.count = burst.count.saturating_add(1);

        // A burst from before an upgrade can be continued, and then shares a page from its start.
        if burst.count <= OWN_PAGES_MAX && !burst.is_continued {
            return event_id(event);
        }
        shared_page(burst, event, period)
    }

    /// Finds or adds the burst of a severity, so the result is never `None`. The bursts stay sorted
    /// by severity.
    pub(crate) fn burst_mut(&mut self, severity: Severity) -> Option<&mut IncidentBurst> {
        let severity = i32::from(severity);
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
    pub(crate) fn repeat_relapsed_pages(&mut self, pagers: ReceiverSet, entry: AppliedEntry) {
        for id in std::mem::take(&mut self.relapsed) {
            self.change(id, |incident| {
                if let Some(start) = incident.updates.iter_mut().rfind(|it| it.is_start()) {
                    queue_update(start, start.addressed.intersection(pagers));
                    if entry.has(Feature::RecordedRelapses) {
                        start.relapses = start.relapses.saturating_add(1);
                    }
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
    pub(crate) fn separate_page(&mut self, id: u64, receivers: ReceiverSet, index: u64) {
        self.change(id, |incident| {
            let start = incident.updates.iter_mut().rfind(|update| update.is_start());
            let Some(start) = start else { return };
            let is_shared = start.page.ends_with(SHARED_SUFFIX);
            let has_just_started = start.event.index == index;
            if !is_shared || has_just_started {
                return;
            }

            let page = format!("{}-{index}", start.page);
            for receiver in receivers.each() {
                progress_mut(start, receiver).page = Some(page.clone());
            }
        });
    }
}

/// The key of the burst's shared page. The event starts a new page if none is open.
fn shared_page(burst: &mut IncidentBurst, event: &Event, period: Duration) -> String {
    if burst.page.is_empty() || event.time >= burst.page_until() {
        let window = GROUPING_WINDOW_MAX.min(period.divided_by(GROUPING_WINDOWS_PER_BURST));
        burst.page = format!("{}{SHARED_SUFFIX}", event_id(event));
        burst.set_page_until(event.time + window);
    }
    burst.page.clone()
}

pub(crate) fn new_burst(first: &Event) -> IncidentBurst {
    IncidentBurst { severity: first.severity.into(), ..IncidentBurst::default() }
        .with_start(first.time)
}
