//! The linearizability search of Wing and Gong with Lowe's memoization, without log indexes: is
//! there an order of the operations on one key that respects real time and explains the responses?

use std::collections::BTreeMap;

use super::certificate::{KeyResult, UnknownWrites};
use super::events::KeyEvent;
use super::model::KeyState;

/// A partial order, and the state after it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SearchStep {
    /// All completed operations before this one are in the order,
    completed: usize,
    /// and these after it,
    completed_after: Vec<usize>,
    /// and these operations without a response.
    without_response: Vec<usize>,
    state: KeyState,
}

impl SearchStep {
    fn is_completed(&self, at: usize) -> bool {
        at < self.completed || self.completed_after.binary_search(&at).is_ok()
    }

    fn with_completed(&self, at: usize, state: KeyState) -> SearchStep {
        let mut step = SearchStep { state, ..self.clone() };
        if at == step.completed {
            step.completed += 1;
            while step.completed_after.first() == Some(&step.completed) {
                step.completed_after.remove(0);
                step.completed += 1;
            }
        } else if let Err(place) = step.completed_after.binary_search(&at) {
            step.completed_after.insert(place, at);
        }
        step
    }

    fn with_incomplete_operation(&self, at: usize, state: KeyState) -> SearchStep {
        let mut step = SearchStep { state, ..self.clone() };
        if let Err(place) = step.without_response.binary_search(&at) {
            step.without_response.insert(place, at);
        }
        step
    }
}

/// Visited steps. Of steps that differ only in the used operations without a response, only those
/// with the fewest are continued, because they allow everything that the others do.
#[derive(Default)]
struct VisitedSearchSteps {
    seen: BTreeMap<(usize, Vec<usize>, KeyState), Vec<Vec<usize>>>,
    steps: usize,
}

impl VisitedSearchSteps {
    /// Whether the step was not visited and is not covered by another one.
    fn is_new(&mut self, step: &SearchStep) -> bool {
        let alike = (step.completed, step.completed_after.clone(), step.state.clone());
        let used = self.seen.entry(alike).or_default();
        if used.iter().any(|fewer| is_subset(fewer, &step.without_response)) {
            return false;
        }
        used.push(step.without_response.clone());
        self.steps += 1;
        true
    }
}

/// Whether `many` contains all of `few`. Both are sorted.
pub(super) fn is_subset(few: &[usize], many: &[usize]) -> bool {
    few.len() <= many.len() && few.iter().all(|one| many.binary_search(one).is_ok())
}

/// Checks the events of one key with at most `budget` steps.
pub(super) fn search(events: &[KeyEvent], unknown: UnknownWrites, budget: usize) -> KeyResult {
    let mut ended: Vec<&KeyEvent> =
        events.iter().filter(|event| event.returned != u64::MAX).collect();
    let mut endless: Vec<&KeyEvent> = events
        .iter()
        .filter(|event| event.returned == u64::MAX && !event.action.is_read())
        .collect();
    ended.sort_by_key(|event| (event.invoked, event.returned));
    endless.sort_by_key(|event| event.invoked);

    let first = SearchStep {
        completed: 0,
        completed_after: vec![],
        without_response: vec![],
        state: KeyState::default(),
    };
    let mut open = vec![first];
    let mut memo = VisitedSearchSteps::default();
    let mut furthest = 0;
    let mut stuck = 0;
    while let Some(step) = open.pop() {
        if step.completed == ended.len() {
            return KeyResult::Valid;
        }
        if !memo.is_new(&step) {
            continue;
        }
        if memo.steps > budget {
            return KeyResult::Undecided;
        }

        let (candidates, first_return) = candidates(&step, &ended);
        let reached = step.completed + step.completed_after.len();
        if reached >= furthest {
            let blocked = candidates.iter().filter_map(|at| ended.get(*at));
            let blocked = blocked.min_by_key(|event| event.returned);
            furthest = reached;
            stuck = blocked.map_or(0, |event| event.line);
        }

        let free = candidates.iter().find_map(|at| {
            let event = ended.get(*at).filter(|event| event.has_no_effect())?;
            Some(step.with_completed(*at, step.state.after(&event.action, event.outcome)?))
        });
        if let Some(further) = free {
            open.push(further);
            continue;
        }

        // The last step added is tried first: operations with a response, the earliest ones first.
        let started = endless.partition_point(|event| event.invoked <= first_return);
        for (at, event) in endless.iter().enumerate().take(started).skip(unknown.omitted(started)) {
            if step.without_response.binary_search(&at).is_ok() {
                continue;
            }
            if let Some(state) = step.state.after(&event.action, event.outcome)
                && state != step.state
            {
                open.push(step.with_incomplete_operation(at, state));
            }
        }
        for at in candidates.into_iter().rev() {
            let Some(event) = ended.get(at) else { continue };
            if let Some(state) = step.state.after(&event.action, event.outcome) {
                open.push(step.with_completed(at, state));
            }
        }
    }
    KeyResult::Invalid(stuck)
}

/// The operations that may be next, those invoked before the first response among the remaining
/// ones, and the time of that response.
fn candidates(step: &SearchStep, ended: &[&KeyEvent]) -> (Vec<usize>, u64) {
    let mut found = Vec::new();
    let mut first_return = u64::MAX;
    for (at, event) in ended.iter().enumerate().skip(step.completed) {
        if step.is_completed(at) {
            continue;
        }
        if event.invoked > first_return {
            break;
        }
        first_return = first_return.min(event.returned);
        found.push(at);
    }
    (found, first_return)
}
