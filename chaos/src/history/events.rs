//! Converts records to events per key. An operation on several keys becomes one event of each; all
//! attempts of one request id become one event, because they have at most one effect.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::model::{Action, IssuedToken};
use super::{
    ALL_KEYS, ClusterRow, LICENSE_KEY, Op, Record, RecordType, RecordValue, ResultCode,
    TOKEN_PREFIX,
};

/// An operation on one key that happened, or may have happened.
#[derive(Clone, Debug)]
pub(super) struct KeyEvent {
    pub(super) action: Action,
    /// `None`: unknown.
    pub(super) outcome: Option<ResultCode>,
    pub(super) invoked: u64,
    /// `u64::MAX`: no response.
    pub(super) returned: u64,
    pub(super) position: LogPosition,
    /// The record of the response, or else of the invocation.
    pub(super) line: usize,
}

impl KeyEvent {
    /// Whether it was certainly applied.
    pub(super) fn is_certain(&self) -> bool {
        self.returned != u64::MAX || matches!(self.position, LogPosition::At(_))
    }

    /// Whether it changes nothing at any position: a read or a rejected write. It can be placed as
    /// soon as its response matches, because no other operation notices it.
    pub(super) fn has_no_effect(&self) -> bool {
        self.action.is_read() || self.outcome.is_some_and(|outcome| outcome != ResultCode::Done)
    }

    /// Whether a read in `events` returns what this writes. True if reads cannot show it.
    pub(super) fn is_observed(&self, events: &[KeyEvent]) -> bool {
        let shown = |mark: &dyn Fn(&ClusterRow) -> bool| {
            events
                .iter()
                .any(|it| matches!(&it.action, Action::ReadCluster(Some(row)) if mark(row)))
        };
        match &self.action {
            Action::Add { row, .. } | Action::Update { row, .. } => {
                shown(&|it| it.address == row.address)
            }
            Action::Beat { version, .. } => shown(&|it| it.version == *version),
            _ => true,
        }
    }
}

/// A position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogPosition {
    At(u64),
    /// After the first index, and at most at the second.
    Between(u64, u64),
    /// The response had no index.
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct HistoryOperation {
    pub(super) op: Op,
    key: String,
    parameters: RecordValue,
    request: Option<String>,
    pub(super) invoked: u64,
    pub(super) returned: u64,
    /// `None`: unknown outcome.
    response: Option<RecordValue>,
    /// The index in the record of the response.
    pub(super) index: Option<u64>,
    position: LogPosition,
    pub(super) line: usize,
    /// The highest index in a response before the invocation.
    pub(super) min_index: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidHistory {
    #[error("record {0}: the process already has a pending operation")]
    AlreadyPending(usize),
    #[error("record {0}: the process has no pending operation")]
    NotPending(usize),
    #[error("record {0}: the time is before the previous record")]
    TimeDecreases(usize),
    #[error("record {0}: a value required for the operation is missing")]
    MissingValue(usize),
}

/// Pairs invocations and responses. Operations that certainly did not happen are omitted.
pub(super) fn operations(records: &[Record]) -> Result<Vec<HistoryOperation>, InvalidHistory> {
    let mut open: BTreeMap<u64, HistoryOperation> = BTreeMap::new();
    let mut done = Vec::new();
    let mut time = 0;
    let mut floor = 0;
    // A response and an invocation of the same time are concurrent.
    let mut seen_now = 0;

    for (at, record) in records.iter().enumerate() {
        let line = at + 1;
        if record.time < time {
            return Err(InvalidHistory::TimeDecreases(line));
        }
        if record.time > time {
            floor = seen_now;
        }
        time = record.time;

        if record.phase == RecordType::Invoke {
            let operation = HistoryOperation {
                op: record.op,
                key: record.key.clone(),
                parameters: record.value.clone(),
                request: record.request.clone(),
                invoked: record.time,
                returned: u64::MAX,
                response: None,
                index: None,
                position: LogPosition::Between(floor, u64::MAX),
                line,
                min_index: floor,
            };
            if open.insert(record.process, operation).is_some() {
                return Err(InvalidHistory::AlreadyPending(line));
            }
            continue;
        }

        let Some(mut operation) = open.remove(&record.process) else {
            return Err(InvalidHistory::NotPending(line));
        };
        operation.index = record.index;
        if let Some(index) = record.index {
            operation.position = LogPosition::At(index);
        } else if record.phase == RecordType::Ok {
            operation.position = LogPosition::Unknown;
        }
        match record.phase {
            RecordType::Ok => {
                seen_now = seen_now.max(record.index.unwrap_or(0));
                operation.returned = record.time;
                operation.response = Some(record.value.clone());
                operation.line = line;
                done.push(operation);
            }
            RecordType::Info if record.index != Some(0) => done.push(operation),
            RecordType::Info | RecordType::Fail | RecordType::Invoke => {}
        }
    }

    done.extend(open.into_values());
    Ok(merge_attempts(done))
}

/// Merges the attempts of one request id: into the successful one, starting with the first attempt,
/// or else into one of unknown outcome. Rejected attempts had no effect and remain separate, except
/// for revocations of unknown tokens, whose response is stored as well.
fn merge_attempts(operations: Vec<HistoryOperation>) -> Vec<HistoryOperation> {
    let mut merged = Vec::new();
    let mut by_request: BTreeMap<String, Vec<HistoryOperation>> = BTreeMap::new();
    for operation in operations {
        let remembered = match operation.outcome() {
            None | Some(ResultCode::Done) => true,
            Some(ResultCode::Unknown) => operation.op == Op::Revoke,
            Some(_) => false,
        };
        match &operation.request {
            Some(request) if remembered => {
                by_request.entry(request.clone()).or_default().push(operation);
            }
            _ => merged.push(operation),
        }
    }

    for mut attempts in by_request.into_values() {
        attempts.sort_by_key(|attempt| attempt.invoked);
        let Some((invoked, floor)) = attempts.first().map(|first| (first.invoked, first.min_index))
        else {
            continue;
        };

        let has_indexes = attempts.iter().all(|attempt| attempt.index.is_some());
        let alone = attempts.len() == 1;
        let earliest = attempts.iter().filter_map(|attempt| attempt.index).min();
        let successful = attempts.iter().position(|attempt| attempt.response.is_some());

        let mut one = attempts.swap_remove(successful.unwrap_or(0));
        one.invoked = invoked;
        one.min_index = floor;
        one.position = match (one.index, earliest) {
            (_, Some(earliest)) if has_indexes => LogPosition::At(earliest),
            // Anywhere up to this index, because the response may be a stored one.
            (Some(index), _) if !alone => LogPosition::Between(floor, index),
            (Some(index), _) => LogPosition::At(index),
            (None, _) if one.response.is_some() => LogPosition::Unknown,
            (None, _) => LogPosition::Between(floor, u64::MAX),
        };
        merged.push(one);
    }

    merged.sort_by_key(|operation| (operation.invoked, operation.line));
    merged
}

impl HistoryOperation {
    fn outcome(&self) -> Option<ResultCode> {
        let response = self.response.as_ref()?;
        Some(response.result.unwrap_or(ResultCode::Done))
    }

    /// Whether it was not rejected, as far as is known.
    fn may_be_done(&self) -> bool {
        self.outcome().is_none_or(|outcome| outcome == ResultCode::Done)
    }

    pub(super) fn is_read(&self) -> bool {
        self.op.is_read()
    }

    /// Whether the response was created at its index, and is not a stored one.
    pub(super) fn has_own_index(&self) -> bool {
        self.position == self.index.map_or(LogPosition::Unknown, LogPosition::At)
    }
}

pub(super) fn by_key(
    operations: &[HistoryOperation],
) -> Result<BTreeMap<String, Vec<KeyEvent>>, InvalidHistory> {
    let keys = all_keys(operations).into_iter().map(|key| (key, Vec::new()));
    // Tokens are separate, because there are many of them and most operations do not concern them.
    let (mut tokens, mut others): (BTreeMap<String, Vec<KeyEvent>>, BTreeMap<_, _>) =
        keys.partition(|(key, _)| key.starts_with(TOKEN_PREFIX));

    for operation in operations {
        let own = Bound::Included(operation.key.as_str());
        let touched = match operation.op {
            Op::AuthOn | Op::Grant | Op::Revoke | Op::Who => tokens.range_mut::<str, _>((own, own)),
            Op::AuthOff | Op::Sweep | Op::Rotate => tokens.range_mut::<str, _>(..),
            _ => others.range_mut::<str, _>(..),
        };
        for (key, events) in touched {
            for action in actions(operation, key)? {
                events.push(KeyEvent {
                    outcome: if action.is_read() {
                        Some(ResultCode::Done)
                    } else {
                        operation.outcome()
                    },
                    action,
                    invoked: operation.invoked,
                    returned: operation.returned,
                    position: operation.position,
                    line: operation.line,
                });
            }
        }
    }

    others.append(&mut tokens);
    Ok(others)
}

fn all_keys(operations: &[HistoryOperation]) -> BTreeSet<String> {
    let mut keys: BTreeSet<String> = operations.iter().map(|it| it.key.clone()).collect();
    let responses = operations.iter().filter_map(|operation| operation.response.as_ref());
    keys.extend(
        responses.filter_map(|answer| answer.rows.as_ref()).flat_map(|rows| rows.keys().cloned()),
    );
    keys.insert(LICENSE_KEY.to_owned());
    keys.remove(ALL_KEYS);
    keys
}

fn actions(operation: &HistoryOperation, key: &str) -> Result<Vec<Action>, InvalidHistory> {
    let parameters = &operation.parameters;
    let row = || ClusterRow {
        address: parameters.address.clone(),
        user_address: parameters.user_address.clone(),
        version: None,
    };
    let shown = || {
        if key != LICENSE_KEY {
            return None;
        }
        let code = operation.response.as_ref().and_then(|answer| answer.code.clone());
        code.map(Action::ReadLicense)
    };
    let secret = || parameters.secret.clone().ok_or(InvalidHistory::MissingValue(operation.line));
    let owner = || parameters.owner.clone().ok_or(InvalidHistory::MissingValue(operation.line));
    let mine = operation.key == key;
    let is_token = key.starts_with(TOKEN_PREFIX);

    Ok(match operation.op {
        Op::Add if mine => vec![Action::Add { secret: secret()?, row: row() }],
        Op::Update if mine => {
            vec![Action::Update { secret: parameters.secret.clone(), row: row() }]
        }
        Op::Delete if mine => vec![Action::Delete],
        Op::Beat if mine => {
            vec![Action::Beat { secret: secret()?, version: parameters.version.clone() }]
        }
        Op::Activate if mine => {
            let code =
                parameters.code.clone().ok_or(InvalidHistory::MissingValue(operation.line))?;
            vec![Action::Activate { code }]
        }
        Op::AuthOn | Op::Grant if mine => {
            let owner = parameters.owner.clone().unwrap_or_default();
            vec![Action::Issue(IssuedToken { owner, expires: parameters.passing })]
        }
        Op::AuthOff if is_token => vec![Action::AuthOff],
        Op::Rotate if mine => vec![Action::Rotate { owner: owner()? }],
        Op::Sweep | Op::Rotate if is_token && operation.may_be_done() => {
            vec![Action::RevokeAllOf { owner: owner()? }]
        }
        Op::Revoke if mine => vec![Action::Revoke],
        Op::Who if mine => {
            let serves = operation.outcome().map(|outcome| outcome == ResultCode::Done);
            serves.map(Action::ReadToken).into_iter().collect()
        }
        Op::Clear if !is_token => vec![Action::Delete],
        Op::List if key != LICENSE_KEY && !is_token => {
            let rows = operation.response.as_ref().and_then(|answer| answer.rows.as_ref());
            rows.map(|rows| Action::ReadCluster(rows.get(key).cloned())).into_iter().collect()
        }
        Op::List | Op::License | Op::Beat => shown().into_iter().collect(),
        Op::Add
        | Op::Update
        | Op::Delete
        | Op::Activate
        | Op::Clear
        | Op::AuthOn
        | Op::AuthOff
        | Op::Grant
        | Op::Revoke
        | Op::Sweep
        | Op::Rotate
        | Op::Who => Vec::new(),
    })
}
