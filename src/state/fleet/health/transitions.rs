//! How often clusters changed their state. Not part of the stored state.

use imbl::OrdMap;

use super::status::Status;

/// The changes that were applied after a log entry.
#[derive(Clone, Debug, Default)]
pub struct Transitions {
    /// Index of the state that was loaded last.
    loaded: u64,
    /// By previous and new state.
    counts: OrdMap<(Status, Status), u64>,
}

impl Transitions {
    /// Restarts the counts, after a state with this index was loaded.
    pub(crate) fn start_after(&mut self, index: u64) {
        *self = Transitions { loaded: index, counts: OrdMap::new() };
    }

    pub(crate) fn add(&mut self, from: Status, to: Status) {
        if from != to {
            *self.counts.entry((from, to)).or_default() += 1;
        }
    }

    /// The number of changes by previous and new state, without those that `earlier` contains.
    pub fn since(&self, earlier: &Transitions) -> impl Iterator<Item = ((Status, Status), u64)> {
        let is_continued = self.loaded == earlier.loaded;
        self.counts.iter().map(move |(change, count)| {
            let known = if is_continued { earlier.counts.get(change).copied() } else { None };
            (*change, count.saturating_sub(known.unwrap_or(0)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_counted_once_also_after_loading_another_state() {
        let mut transitions = Transitions::default();
        transitions.add(Status::Healthy, Status::Late);
        transitions.add(Status::Late, Status::Late);
        let earlier = transitions.clone();
        transitions.add(Status::Healthy, Status::Late);
        transitions.add(Status::Late, Status::Healthy);
        let counts = |earlier: &Transitions, transitions: &Transitions| {
            transitions.since(earlier).map(|(_, count)| count).collect::<Vec<_>>()
        };
        assert_eq!(counts(&earlier, &transitions), [1, 1]);
        assert_eq!(counts(&transitions, &transitions), [0, 0]);
        let mut loaded = Transitions::default();
        loaded.start_after(7);
        loaded.add(Status::Healthy, Status::Late);
        assert_eq!(counts(&transitions, &loaded), [1]);
    }
}
