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
        let mut own = self.iter().peekable();
        let mut others = other.iter().peekable();
        let mut common = Vec::new();
        while let (Some(&one), Some(&another)) = (own.peek(), others.peek()) {
            common
                .push(Span { start: one.start.max(another.start), end: one.end.min(another.end) });
            if one.end < another.end {
                own.next()
            } else {
                others.next()
            };
        }
        common.retain(|span| span.start < span.end);
        Spans(common)
    }

    /// A span that outlasts one of `known` is cut from there until the next of `known` begins.
    pub(super) fn ended_with(&self, known: &Spans) -> Spans {
        let starts = known.iter().skip(1).map(|span| span.start).chain([OPEN]);
        let pauses = known.iter().zip(starts).filter_map(|(span, next)| {
            let outlasting = self.iter().find(|own| own.start <= span.end && span.end < own.end)?;
            Some(Span { start: span.end, end: next.min(outlasting.end) })
        });
        self.without(&Spans(pauses.collect()))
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
