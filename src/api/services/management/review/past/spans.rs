//! Sets of time.

use std::time::Duration;

use muster_state::LogTime;

/// From `start` until just before `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub(super) start: LogTime,
    pub(super) end: LogTime,
}

/// The end of what still holds.
pub(super) const OPEN: LogTime = LogTime::from_micros(u64::MAX);

/// Ordered, and without overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans(Vec<Span>);

pub(super) static NEVER: Spans = Spans(Vec::new());

impl Spans {
    pub(super) fn since(start: LogTime) -> Spans {
        Spans(vec![Span { start, end: OPEN }])
    }

    /// Adds the next change of a fact. One that first ends has held since `origin`.
    pub(super) fn change(&mut self, time: LogTime, begins: bool, origin: LogTime) {
        match self.0.last_mut() {
            Some(last) if begins && last.end >= time => last.end = OPEN,
            Some(last) if !begins => last.end = time,
            None if !begins => self.0.push(Span { start: origin, end: time }),
            Some(_) | None => self.0.push(Span { start: time, end: OPEN }),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Span> {
        self.0.iter().copied().filter(|span| span.start < span.end)
    }

    pub(super) fn and(&self, other: &Spans) -> Spans {
        let pairs = self.iter().flat_map(|one| other.iter().map(move |it| (one, it)));
        let common = pairs
            .map(|(one, it)| Span { start: one.start.max(it.start), end: one.end.min(it.end) });
        Spans(common.filter(|span| span.start < span.end).collect())
    }

    /// Each span begins that much earlier.
    pub(super) fn advanced(&self, lead: Duration) -> Spans {
        let mut advanced = Spans::default();
        for span in self.iter() {
            advanced.change(span.start - lead, true, LogTime::NEVER);
            advanced.change(span.end, false, LogTime::NEVER);
        }
        advanced
    }

    pub(super) fn without(&self, other: &Spans) -> Spans {
        if other.0.is_empty() {
            return self.clone();
        }
        let starts = std::iter::once(LogTime::NEVER).chain(other.iter().map(|it| it.end));
        let ends = other.iter().map(|it| it.start).chain([OPEN]);
        self.and(&Spans(starts.zip(ends).map(|(start, end)| Span { start, end }).collect()))
    }
}
