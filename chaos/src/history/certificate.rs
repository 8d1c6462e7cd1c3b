//! The certificate: each response contains its log index. The order of the indexes must respect
//! real time, and replaying each key in this order must return the same responses. Only the
//! positions of operations with unknown outcome have to be searched.

use std::collections::BTreeMap;

use super::events::{HistoryOperation, KeyEvent, LogPosition};
use super::model::KeyState;
use super::wgl::is_subset;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyResult {
    Valid,
    /// No order explains the response in this record.
    Invalid(usize),
    /// The search reached its limit.
    Undecided,
}

/// Which writes of unknown outcome a checker tries at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnknownWrites {
    /// Only this many that have started last. Such a write nearly always takes effect soon or never, and
    /// a long history has too many for trying all their combinations.
    Recent(usize),
    All,
}

impl UnknownWrites {
    /// How many of the earliest ones are left out, if `started` ones could take effect.
    pub(super) fn omitted(self, started: usize) -> usize {
        match self {
            UnknownWrites::Recent(count) => started.saturating_sub(count),
            UnknownWrites::All => 0,
        }
    }
}

/// What would explain a response that differs from the replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureCause {
    LostWrite,
    DuplicateWrite,
    Unknown,
}

/// Number of writes before the failure that are tested as its cause, latest first.
const MAX_SUSPECTS: usize = 32;

/// LIN-1: an operation sees at least the entries in responses received before it started, and a
/// write is applied after them. Returns the records that violate this.
pub(super) fn real_time_violations(operations: &[HistoryOperation]) -> Vec<usize> {
    let broken = |operation: &&HistoryOperation| {
        let Some(index) = operation.index else { return false };
        if !operation.has_own_index() {
            return false;
        }
        if operation.is_read() { index < operation.min_index } else { index <= operation.min_index }
    };
    operations.iter().filter(broken).map(|operation| operation.line).collect()
}

pub(super) fn has_all_indexes(operations: &[HistoryOperation]) -> bool {
    operations.iter().all(|it| it.index.is_some() || it.returned == u64::MAX)
}

/// A position of the replay.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReplayStep {
    /// Number of completed groups. A group contains the writes of one log entry, or the reads after
    /// it.
    group: usize,
    /// Completed members of the next group. The order within an entry is unknown.
    done: Vec<usize>,
    /// Completed operations without a known position, sorted.
    placed: Vec<usize>,
    state: KeyState,
}

impl ReplayStep {
    fn has_placed(&self, at: usize) -> bool {
        self.placed.binary_search(&at).is_ok()
    }

    /// Completes one more of the `members` of the next group.
    fn with_completed(&self, at: usize, members: usize, state: KeyState) -> ReplayStep {
        let mut further = ReplayStep { state, ..self.clone() };
        if further.done.len() + 1 == members {
            further.group += 1;
            further.done.clear();
        } else {
            further.done.push(at);
            further.done.sort_unstable();
        }
        further
    }
}

/// Visited steps. Of steps that differ only in which uncertain operations they used, only those
/// with the fewest are continued.
#[derive(Default)]
struct VisitedReplaySteps {
    seen: BTreeMap<ReplayStep, Vec<Vec<usize>>>,
    steps: usize,
}

impl VisitedReplaySteps {
    /// Whether the step was not visited and is not covered by another one.
    fn is_new(&mut self, step: &ReplayStep, certain: impl Fn(&usize) -> bool) -> bool {
        let (placed, spent): (Vec<usize>, Vec<usize>) =
            step.placed.iter().partition(|at| certain(at));
        let used = self.seen.entry(ReplayStep { placed, ..step.clone() }).or_default();
        if used.iter().any(|fewer| is_subset(fewer, &spent)) {
            return false;
        }
        used.push(spent);
        self.steps += 1;
        true
    }
}

/// LIN-2 for one key.
pub(super) fn replay(events: &[KeyEvent], unknown: UnknownWrites, budget: usize) -> KeyResult {
    let mut groups: BTreeMap<(u64, bool), Vec<&KeyEvent>> = BTreeMap::new();
    let mut loose: Vec<(&KeyEvent, u64, u64)> = Vec::new();
    for event in events {
        match event.position {
            LogPosition::At(index) => {
                groups.entry((index, event.action.is_read())).or_default().push(event);
            }
            LogPosition::Between(after, upto) => loose.push((event, after, upto)),
            LogPosition::Unknown => loose.push((event, 0, u64::MAX)),
        }
    }
    let groups: Vec<_> = groups.into_iter().collect();

    let mut open =
        vec![ReplayStep { group: 0, done: vec![], placed: vec![], state: KeyState::default() }];
    let mut memo = VisitedReplaySteps::default();
    let mut furthest = (0, 0, 0);
    while let Some(step) = open.pop() {
        let certain = |at: &usize| loose.get(*at).is_some_and(|it| it.0.is_certain());
        if !memo.is_new(&step, certain) {
            continue;
        }
        if memo.steps > budget {
            return KeyResult::Undecided;
        }

        let next = groups.get(step.group);
        let index = next.map_or(u64::MAX, |((index, _), _)| *index);
        let Some((_, members)) = next else {
            let all = (0..loose.len()).all(|at| {
                step.has_placed(at) || !loose.get(at).is_some_and(|it| it.0.is_certain())
            });
            if all {
                return KeyResult::Valid;
            }
            place_unpositioned(&step, &loose, index, unknown, &mut open);
            continue;
        };

        let reached = (step.group, step.done.len());
        if reached >= (furthest.0, furthest.1) {
            let stuck = (0..members.len()).find(|at| !step.done.contains(at));
            let line = stuck.and_then(|at| members.get(at)).map_or(0, |event| event.line);
            furthest = (reached.0, reached.1, line);
        }

        // An operation whose window has passed must be placed before the next group.
        let missed = loose.iter().enumerate().any(|(at, (event, _, upto))| {
            event.is_certain() && *upto < index && !step.has_placed(at)
        });
        let free = members.iter().enumerate().find_map(|(at, event)| {
            let fits = !missed && !step.done.contains(&at) && event.has_no_effect();
            if !fits {
                return None;
            }
            let state = step.state.after(&event.action, event.outcome)?;
            Some(step.with_completed(at, members.len(), state))
        });
        if let Some(further) = free {
            open.push(further);
            continue;
        }

        place_unpositioned(&step, &loose, index, unknown, &mut open);
        if missed {
            continue;
        }
        for (at, event) in members.iter().enumerate() {
            if step.done.contains(&at) {
                continue;
            }
            let Some(state) = step.state.after(&event.action, event.outcome) else { continue };
            open.push(step.with_completed(at, members.len(), state));
        }
    }
    KeyResult::Invalid(furthest.2)
}

/// Explains why the replay of a key fails at the record `line`: repeats it without each previous
/// write, and with each one applied twice.
pub(super) fn find_cause(events: &[KeyEvent], line: usize, budget: usize) -> FailureCause {
    let end = events.iter().find_map(|event| match event.position {
        LogPosition::At(index) if event.line == line => Some(index),
        _ => None,
    });
    let is_later =
        |event: &KeyEvent| matches!(event.position, LogPosition::At(at) if Some(at) > end);
    let upto: Vec<KeyEvent> = events.iter().filter(|event| !is_later(event)).cloned().collect();

    let is_suspect =
        |event: &KeyEvent| event.line != line && event.is_certain() && !event.has_no_effect();
    let suspects: Vec<usize> = (0..upto.len())
        .rev()
        .filter(|at| upto.get(*at).is_some_and(is_suspect))
        .take(MAX_SUSPECTS)
        .collect();

    let explains = |events: &[KeyEvent]| {
        replay(events, UnknownWrites::All, budget / MAX_SUSPECTS) == KeyResult::Valid
    };
    let without = |at: &usize| {
        let mut events = upto.clone();
        events.remove(*at);
        explains(&events)
    };
    let again = |at: &usize| {
        let mut events = upto.clone();
        let more = upto.get(*at).map(|event| KeyEvent {
            outcome: None,
            returned: u64::MAX,
            position: match event.position {
                LogPosition::At(index) => LogPosition::Between(index, u64::MAX),
                elsewhere => elsewhere,
            },
            ..event.clone()
        });
        events.extend(more);
        explains(&events)
    };

    if suspects.iter().any(without) {
        FailureCause::LostWrite
    } else if suspects.iter().any(again) {
        FailureCause::DuplicateWrite
    } else {
        FailureCause::Unknown
    }
}

/// Adds the steps that place one operation without a known position before the entry `index`.
fn place_unpositioned(
    step: &ReplayStep,
    loose: &[(&KeyEvent, u64, u64)],
    index: u64,
    unknown: UnknownWrites,
    open: &mut Vec<ReplayStep>,
) {
    let started = loose.iter().enumerate().filter(|(_, (_, after, _))| *after < index);
    let is_unknown_write = |event: &KeyEvent| !event.is_certain() && !event.action.is_read();
    let unknown_count = started.clone().filter(|(_, (event, ..))| is_unknown_write(event)).count();
    let mut to_omit = unknown.omitted(unknown_count);

    for (at, (event, ..)) in started {
        if to_omit > 0 && is_unknown_write(event) {
            to_omit -= 1;
            continue;
        }
        if step.has_placed(at) {
            continue;
        }
        let Some(state) = step.state.after(&event.action, event.outcome) else { continue };
        if state == step.state && !event.is_certain() {
            continue;
        }
        let mut placed = step.placed.clone();
        placed.push(at);
        placed.sort_unstable();
        open.push(ReplayStep { placed, state, ..step.clone() });
    }
}
