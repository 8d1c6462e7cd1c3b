//! Compares both checkers with exhaustive searches on small random histories, valid and invalid
//! ones: their optimizations must not change the result.

use super::certificate::{KeyResult, UnknownWrites, replay};
use super::events::{KeyEvent, LogPosition};
use super::model::{Action, IssuedToken, KeyState};
use super::wgl::search;
use super::{ClusterRow, ResultCode};
use crate::random::SeededRng;

const HISTORIES: u64 = 6_000;
/// Larger histories take too long with an exhaustive search.
const OPERATIONS_MAX: u64 = 6;
const OUTCOMES: [ResultCode; 5] = [
    ResultCode::Done,
    ResultCode::Taken,
    ResultCode::Unknown,
    ResultCode::Invalid,
    ResultCode::Unlicensed,
];

/// Whether any order of all completed operations, and of any others, respects real time and
/// explains the responses.
fn exists_valid_order(events: &[KeyEvent], done: u32, state: &KeyState) -> bool {
    let left = |at: &usize| done & (1 << at) == 0;
    let places = || (0..events.len()).filter(left);
    let has_end = |at: &usize| events[*at].returned != u64::MAX;
    if !places().any(|at| has_end(&at)) {
        return true;
    }
    places().any(|at| {
        let too_early =
            places().any(|other| has_end(&other) && events[other].returned < events[at].invoked);
        let after = state.after(&events[at].action, events[at].outcome);
        !too_early && after.is_some_and(|state| exists_valid_order(events, done | 1 << at, &state))
    })
}

/// Whether any order that respects the log positions explains the responses.
fn exists_valid_replay(events: &[KeyEvent], done: u32, state: &KeyState) -> bool {
    let left = |at: &usize| done & (1 << at) == 0;
    let places = || (0..events.len()).filter(left);
    let fixed = |at: usize| match events[at].position {
        LogPosition::At(index) => Some((index, events[at].action.is_read())),
        _ => None,
    };
    if !places().any(|at| events[at].is_certain() || fixed(at).is_some()) {
        return true;
    }
    let next = places().filter_map(fixed).min();
    let index = next.map_or(u64::MAX, |(index, _)| index);
    let window = |at: usize| match events[at].position {
        LogPosition::Between(after, upto) => (after, upto),
        _ => (0, u64::MAX),
    };
    let missed = |at: usize| fixed(at).is_none() && events[at].is_certain() && window(at).1 < index;
    let missed = next.is_some() && places().any(missed);
    places().any(|at| {
        let may = match fixed(at) {
            Some(place) => Some(place) == next && !missed,
            None => window(at).0 < index,
        };
        let after = state.after(&events[at].action, events[at].outcome);
        may && after.is_some_and(|state| exists_valid_replay(events, done | 1 << at, &state))
    })
}

fn random_action(rng: &mut SeededRng) -> Action {
    let secret = format!("s{}", rng.below(2));
    let version = Some(format!("v{}", rng.below(2)));
    let owner = format!("o{}", rng.below(2));
    match rng.below(17) {
        0..3 => Action::Add { secret, row: ClusterRow::default() },
        3 => Action::Update { secret: Some(secret), row: ClusterRow::default() },
        4 => Action::Delete,
        5..8 => Action::Beat { secret, version },
        8 | 14 => Action::Issue(IssuedToken { owner, expires: rng.coin() }),
        15 => Action::RevokeAllOf { owner },
        16 => Action::Rotate { owner },
        9..11 => Action::Revoke,
        _ => random_read(rng),
    }
}

fn random_read(rng: &mut SeededRng) -> Action {
    if rng.permille(300) {
        return Action::ReadToken(rng.coin());
    }
    let version = rng.pick(&[None, Some("unknown"), Some("v0"), Some("v1")]).unwrap_or_default();
    Action::ReadCluster(
        version.map(|version| ClusterRow {
            version: Some(version.to_owned()),
            ..ClusterRow::default()
        }),
    )
}

/// A correct outcome of `action`, if there is one.
fn correct_outcome(state: &KeyState, action: &Action, rng: &mut SeededRng) -> Option<ResultCode> {
    let possible: Vec<ResultCode> = OUTCOMES
        .into_iter()
        .filter(|outcome| state.after(action, Some(*outcome)).is_some())
        .filter(|outcome| *outcome != ResultCode::Unlicensed || rng.permille(100))
        .collect();
    rng.pick(&possible)
}

/// A valid history: each operation takes effect at one moment, or never.
fn valid_history(rng: &mut SeededRng) -> Vec<KeyEvent> {
    let count = rng.between(2, OPERATIONS_MAX);
    let mut moments: Vec<(u64, u64, u64)> = (0..count)
        .map(|_| {
            let invoked = rng.below(12);
            let endless = rng.permille(250);
            let returned = if endless { u64::MAX } else { invoked + rng.below(8) };
            (rng.between(invoked, returned.min(invoked + 10)), invoked, returned)
        })
        .collect();
    moments.sort_unstable();
    let mut state = KeyState::default();
    let mut events = Vec::new();
    for (index, (_, invoked, returned)) in (1_u64..).zip(moments) {
        let endless = returned == u64::MAX;
        let mut action = random_action(rng);
        let mut outcome = correct_outcome(&state, &action, rng);
        while outcome.is_none() {
            action = random_read(rng);
            outcome = correct_outcome(&state, &action, rng);
        }
        let never = endless && rng.coin();
        if !never && let Some(after) = state.after(&action, outcome) {
            state = after;
        }
        let place = match rng.below(10) {
            _ if never => LogPosition::Between(rng.below(index), u64::MAX),
            0 => LogPosition::Unknown,
            1 => LogPosition::Between(index - 1, index + rng.below(2)),
            2 if endless => LogPosition::Between(rng.below(index), u64::MAX),
            _ => LogPosition::At(index),
        };
        let outcome = if endless && !action.is_read() { None } else { outcome };
        let line = events.len() + 1;
        events.push(KeyEvent { action, outcome, invoked, returned, position: place, line });
    }
    rng.shuffle(&mut events);
    events
}

/// Changes one property of one event.
fn mutate(events: &mut [KeyEvent], rng: &mut SeededRng) {
    let at = rng.index(events.len());
    let event = &mut events[at];
    match rng.below(4) {
        0 if event.action.is_read() => event.action = random_read(rng),
        0 | 1 if event.outcome.is_some() => event.outcome = rng.pick(&OUTCOMES),
        2 => event.position = LogPosition::At(rng.below(6)),
        _ if event.returned != u64::MAX => {
            event.invoked = rng.below(14);
            event.returned = event.invoked + rng.below(4);
        }
        _ => event.invoked = rng.below(14),
    }
}

#[test]
fn pruning_does_not_change_results() {
    let mut counts = [[0_usize; 2]; 2];
    for seed in 0..HISTORIES {
        let mut rng = SeededRng::stream(seed, "pruning");
        let mut events = valid_history(&mut rng);
        for _ in 0..rng.below(3) {
            mutate(&mut events, &mut rng);
        }
        let judged = [
            search(&events, UnknownWrites::All, usize::MAX),
            replay(&events, UnknownWrites::All, usize::MAX),
        ];
        let exists = [
            exists_valid_order(&events, 0, &KeyState::default()),
            exists_valid_replay(&events, 0, &KeyState::default()),
        ];
        let quickly_judged = [
            search(&events, UnknownWrites::Recent(1), usize::MAX),
            replay(&events, UnknownWrites::Recent(1), usize::MAX),
        ];
        for (verdict, exists) in quickly_judged.iter().zip(exists) {
            assert!(exists || *verdict != KeyResult::Valid, "seed {seed}: accepted {events:#?}");
        }
        for (who, (verdict, exists)) in judged.iter().zip(exists).enumerate() {
            let holds = match verdict {
                KeyResult::Valid => true,
                KeyResult::Invalid(_) => false,
                KeyResult::Undecided => panic!("seed {seed}: undecided without a budget"),
            };
            let name = ["search", "certificate"][who];
            assert_eq!(holds, exists, "seed {seed}: wrong result of the {name} for {events:#?}");
            counts[who][usize::from(holds)] += 1;
        }
    }
    for [broken, well] in counts {
        assert!(broken > 500 && well > 500, "too few valid or invalid histories: {counts:?}");
    }
}
