//! The one rule for problems that come and go: enough bad time within a window opens an incident,
//! and a quiet time ends it.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::Delays;

/// A problem that comes more often than this within a window has long had its incident.
const EPISODES_MAX: usize = 128;

/// The times in the last window at which one problem was present, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Episodes {
    episodes: VecDeque<Episode>,
    is_present: bool,
}

#[derive(Clone, Copy, Debug)]
struct Episode {
    start: Instant,
    last_seen: Instant,
}

impl Episodes {
    pub fn note_present(&mut self, now: Instant) {
        match self.episodes.back_mut() {
            Some(current) if self.is_present => current.last_seen = now,
            Some(_) | None => self.episodes.push_back(Episode { start: now, last_seen: now }),
        }
        self.is_present = true;
        if self.episodes.len() > EPISODES_MAX {
            self.episodes.pop_front();
        }
    }

    pub fn note_absent(&mut self, now: Instant, delays: Delays) {
        self.is_present = false;
        self.episodes.retain(|episode| now - episode.last_seen < delays.window());
    }

    /// Whether the problem is absent, and has been for long enough. One that has come back before
    /// must stay away longer.
    pub fn has_settled(&self, now: Instant, delays: Delays) -> bool {
        let Some(last) = self.episodes.back() else { return true };
        let quiet = if self.episodes.len() > 1 { delays.steadiness() } else { delays.recovery() };
        !self.is_present && now - last.last_seen > quiet
    }

    pub(super) fn is_present(&self) -> bool {
        self.is_present
    }

    pub(super) fn len(&self) -> usize {
        self.episodes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.episodes.is_empty()
    }

    /// The sum of the times within the window.
    pub(super) fn bad_time(&self, now: Instant, delays: Delays) -> Duration {
        let within_window = |episode: &Episode| {
            let length = episode.last_seen - episode.start;
            length.min(delays.window().saturating_sub(now - episode.last_seen))
        };
        self.episodes.iter().map(within_window).sum()
    }

    /// The length of the last episode.
    pub(super) fn unbroken_time(&self) -> Duration {
        self.episodes.back().map_or(Duration::ZERO, |last| last.last_seen - last.start)
    }
}
