//! Records the operations of simulated clients as a history, see `history`.

use std::collections::BTreeMap;

use bytes::Bytes;
use muster_cluster::types::RequestId;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{Beat, BeatOutcome, Caller, Command, RejectionKind, Reply, reply};
use muster_state::State;
use prost::Message as _;

use crate::checks::oracle::Oracle;
use crate::checks::visible_state::activation_code_of;
use crate::history::{
    ALL_KEYS, ClusterRow, LICENSE_KEY, Op, Record, RecordType, RecordValue, ResultCode,
    TOKEN_PREFIX,
};
use crate::load::clients::{OperationKind, OperationOutcome as End};
use crate::load::commands::{TOKEN_COUNT, digest_of_token};

/// Offset between the history processes of one client: each heartbeat of a batch is an operation of
/// its own.
const PROCESS_STRIDE: u64 = 1000;

const ROOT: &str = "pach:root";

/// The history of one simulation; empty unless enabled.
#[derive(Default)]
pub(crate) struct HistoryRecorder {
    is_enabled: bool,
    records: Vec<Record>,
    /// The `invoke` records of pending operations.
    pending: BTreeMap<u64, Vec<Record>>,
    /// The current history process of each client.
    processes: BTreeMap<u64, u64>,
    last_process: u64,
    /// Records of unknown outcome, with the request id that the log may contain.
    unknown_outcomes: Vec<(usize, Option<RequestId>)>,
}

impl HistoryRecorder {
    pub(crate) fn enable(&mut self) {
        self.is_enabled = true;
    }

    pub(crate) fn record_request(
        &mut self,
        time: u64,
        id: u64,
        client: usize,
        operation: &OperationKind,
    ) {
        if !self.is_enabled {
            return;
        }

        let invocations: Vec<Record> = requested_operations(operation, id)
            .into_iter()
            .zip(0..)
            .map(|((op, key, value, request), part)| {
                let process = self.process_number(client as u64 + PROCESS_STRIDE * part);
                Record {
                    process,
                    phase: RecordType::Invoke,
                    op,
                    key,
                    value,
                    time,
                    index: None,
                    request,
                }
            })
            .collect();

        self.records.extend(invocations.iter().cloned());
        self.pending.insert(id, invocations);
    }

    fn process_number(&mut self, node: u64) -> u64 {
        let last = &mut self.last_process;
        *self.processes.entry(node).or_insert_with(|| {
            *last += 1;
            *last
        })
    }

    pub(crate) fn record_write(&mut self, time: u64, id: u64, index: u64, reply: &Bytes) {
        let Some(invocations) = self.pending.remove(&id) else { return };
        let values = response_values(invocations.first().map(|record| record.op), reply);
        for (record, value) in invocations.into_iter().zip(values) {
            let index = Some(index);
            self.records.push(Record { phase: RecordType::Ok, value, time, index, ..record });
        }
    }

    pub(crate) fn record_read(&mut self, time: u64, id: u64, index: u64, state: &State) {
        let Some(invocations) = self.pending.remove(&id) else { return };

        let row = |cluster: &muster_state::fleet::Cluster| ClusterRow {
            address: Some(cluster.address().to_owned()),
            user_address: Some(cluster.user_address().to_owned()),
            version: Some(cluster.version().to_owned()),
        };
        let rows =
            state.fleet().iter().map(|(id, cluster)| (id.to_owned(), row(cluster))).collect();
        let code = state.licensing().record().map(|license| activation_code_of(license));
        let list = RecordValue {
            rows: Some(rows),
            code: Some(code.unwrap_or_default()),
            ..RecordValue::default()
        };

        for record in invocations {
            let value = if record.op == Op::Who {
                token_validity(state, &record.key)
            } else {
                list.clone()
            };
            self.records.push(Record {
                phase: RecordType::Ok,
                value,
                time,
                index: Some(index),
                ..record
            });
        }
    }

    /// Ends an operation without a response.
    pub(crate) fn record_end(&mut self, time: u64, id: u64, end: End, request: Option<RequestId>) {
        let Some(invocations) = self.pending.remove(&id) else { return };
        for record in invocations {
            let phase = if end == End::NotDone { RecordType::Fail } else { RecordType::Info };
            if phase == RecordType::Info {
                self.unknown_outcomes.push((self.records.len(), request));
                self.processes.retain(|_, process| *process != record.process);
            }
            let value = RecordValue::default();
            self.records.push(Record { phase, value, time, index: None, ..record });
        }
    }

    /// Returns the history. The oracle knows which operations of unknown outcome are in the log.
    pub(crate) fn into_records(mut self, oracle: &Oracle) -> Vec<Record> {
        for (at, request) in self.unknown_outcomes {
            let effect = request.and_then(|request| oracle.applied_request(request));
            let done = effect.filter(|(_, reply)| !is_rejected(reply));
            if let Some(record) = self.records.get_mut(at)
                && !record.op.is_read()
            {
                record.index = Some(done.map_or(0, |(index, _)| index));
            }
        }
        self.records
    }
}

type RequestedOperation = (Op, String, RecordValue, Option<String>);

/// The operations of a request, one per key; `id` selects the token that a read looks up.
fn requested_operations(operation: &OperationKind, id: u64) -> Vec<RequestedOperation> {
    let OperationKind::Write(command) = operation else {
        let who =
            (Op::Who, format!("{TOKEN_PREFIX}{}", id % TOKEN_COUNT), RecordValue::default(), None);
        return vec![(Op::List, ALL_KEYS.to_owned(), RecordValue::default(), None), who];
    };

    let command = Command::decode(command.clone()).unwrap_or_default();
    let request = if command.request_id.is_empty() { None } else { Some(command.request_id) };
    let secret = |digest: &Bytes| if digest.is_empty() { None } else { Some(hex::encode(digest)) };
    let one = |op, key: &str, value| vec![(op, key.to_owned(), value, request.clone())];
    let some = |text: &String| Some(text.clone());
    let heartbeat = |beat: &Beat| {
        let secret = secret(&beat.secret_digest);
        let version = some(&beat.version);
        (Op::Beat, beat.id.clone(), RecordValue { secret, version, ..RecordValue::default() })
    };

    match command.kind {
        Some(Kind::AddCluster(it)) => {
            let secret = secret(&it.secret_digest);
            let address = some(&it.address);
            let user_address = some(&it.user_address);
            one(
                Op::Add,
                &it.id,
                RecordValue { secret, address, user_address, ..RecordValue::default() },
            )
        }
        Some(Kind::UpdateCluster(it)) => {
            let secret = secret(&it.secret_digest);
            let address = some(&it.address);
            let user_address = some(&it.user_address);
            one(
                Op::Update,
                &it.id,
                RecordValue { secret, address, user_address, ..RecordValue::default() },
            )
        }
        Some(Kind::DeleteCluster(it)) => one(Op::Delete, &it.id, RecordValue::default()),
        Some(Kind::ActivateLicense(it)) => {
            let code = it.license.as_ref().map(activation_code_of);
            one(Op::Activate, LICENSE_KEY, RecordValue { code, ..RecordValue::default() })
        }
        Some(Kind::RecordHeartbeats(it)) => {
            let heartbeats = it.beats.iter().map(heartbeat);
            heartbeats.map(|(op, key, value)| (op, key, value, None)).collect()
        }
        // Activating the enterprise server includes its first heartbeat.
        Some(Kind::ActivateEnterprise(it)) => it.beat.as_ref().map_or_else(Vec::new, |own| {
            let (op, key, value) = heartbeat(own);
            one(op, &key, value)
        }),
        Some(Kind::RemoveLicenseAndClusters(_)) => one(Op::Clear, ALL_KEYS, RecordValue::default()),
        Some(kind) => token_operation(&kind).map_or_default(|(op, digest, value)| {
            let key = digest.and_then(token_key).unwrap_or_else(|| ALL_KEYS.to_owned());
            let request = if returns_token(&kind) { None } else { request };
            vec![(op, key, value, request)]
        }),
        None => Vec::new(),
    }
}

/// Commands that return a token are executed again on retry, regardless of their request id.
fn returns_token(kind: &Kind) -> bool {
    matches!(kind, Kind::ActivateAuth(_) | Kind::IssueRobotToken(_) | Kind::RotateRootToken(_))
}

/// The operation on tokens, with the digest of the token; `None` if it does not affect tokens.
fn token_operation(kind: &Kind) -> Option<(Op, Option<&Bytes>, RecordValue)> {
    let of = |owner: &str, passing| RecordValue {
        owner: Some(owner.to_owned()),
        passing,
        ..RecordValue::default()
    };
    Some(match kind {
        Kind::ActivateAuth(it) => (Op::AuthOn, Some(&it.root_token_digest), of(ROOT, false)),
        Kind::DeactivateAuth(_) => (Op::AuthOff, None, RecordValue::default()),
        Kind::IssueRobotToken(it) => {
            (Op::Grant, Some(&it.token_digest), of(&it.robot, it.ttl_seconds > 0))
        }
        Kind::RestoreToken(it) => {
            (Op::Grant, Some(&it.token_digest), of(&it.subject, it.expires_us > 0))
        }
        Kind::RevokeToken(it) => (Op::Revoke, Some(&it.token_digest), RecordValue::default()),
        Kind::RevokeTokensOf(it) => (Op::Sweep, None, of(&it.subject, false)),
        Kind::RotateRootToken(it) => (Op::Rotate, Some(&it.token_digest), of(ROOT, false)),
        _ => return None,
    })
}

fn token_key(digest: &Bytes) -> Option<String> {
    let number = (0..TOKEN_COUNT).find(|number| digest_of_token(*number) == *digest)?;
    Some(format!("{TOKEN_PREFIX}{number}"))
}

fn token_validity(state: &State, key: &str) -> RecordValue {
    let number = key
        .strip_prefix(TOKEN_PREFIX)
        .and_then(|number| number.parse().ok())
        .unwrap_or(TOKEN_COUNT);
    let caller = Caller { who: Some(Who::TokenDigest(digest_of_token(number))) };
    let refused = state.authenticate(Some(&caller), state.time()).err().map(|no| no.kind());
    // Without a valid license only root is authorized; this does not make the token invalid.
    let serves = matches!(refused, None | Some(RejectionKind::GateClosed));
    let result = if serves { ResultCode::Done } else { ResultCode::Unknown };
    RecordValue { result: Some(result), ..RecordValue::default() }
}

fn response_values(op: Option<Op>, reply: &Bytes) -> Vec<RecordValue> {
    let of = |outcome| RecordValue { result: Some(outcome), ..RecordValue::default() };
    let reply = Reply::decode(reply.clone()).unwrap_or_default();

    match reply.kind {
        Some(reply::Kind::HeartbeatsRecorded(it)) => {
            let code = it.license.as_ref().map(activation_code_of);
            let heartbeat = |outcome| match outcome {
                BeatOutcome::Recorded => RecordValue { code: code.clone(), ..of(ResultCode::Done) },
                BeatOutcome::LicenseAbsent => of(ResultCode::Unlicensed),
                _ => of(ResultCode::Invalid),
            };
            it.outcomes().map(heartbeat).collect()
        }
        Some(reply::Kind::TokensRemoved(it)) if op == Some(Op::Revoke) && it.number == 0 => {
            vec![of(ResultCode::Unknown)]
        }
        Some(reply::Kind::Rejected(it)) => vec![of(match it.kind() {
            RejectionKind::ClusterIdTaken | RejectionKind::TokenTaken => ResultCode::Taken,
            RejectionKind::ClusterUnknown => ResultCode::Unknown,
            RejectionKind::IdOrSecretInvalid => ResultCode::Invalid,
            RejectionKind::LicenseAbsent
            | RejectionKind::LicenseNotActive
            | RejectionKind::LicensedClustersExhausted => ResultCode::Unlicensed,
            _ => ResultCode::Denied,
        })],
        _ => vec![of(ResultCode::Done)],
    }
}

fn is_rejected(reply: &Bytes) -> bool {
    let reply = Reply::decode(reply.clone()).unwrap_or_default();
    matches!(reply.kind, Some(reply::Kind::Rejected(_)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::history::{Op, ResultCode, TOKEN_PREFIX, check_history};
    use crate::runner::seeds::run_with_history;
    use crate::simulation::plan::Plan;

    #[test]
    fn both_checkers_accept_histories_of_simulations() {
        let mut told: BTreeMap<(Op, ResultCode), usize> = BTreeMap::new();
        for seed in 1..5 {
            let (verdict, records) = run_with_history(Plan::from_seed(seed, Some(2)), false);
            assert!(verdict.violation.is_none(), "{:?}", verdict.violation);
            let checked = check_history(&records, 200_000).unwrap();
            assert!(checked.is_valid() && checked.has_certificate, "seed {seed}: {checked}");
            assert!(checked.with_response > 20, "seed {seed}: {checked}");
            for record in records.iter().filter(|record| record.key.starts_with(TOKEN_PREFIX)) {
                if let Some(outcome) = record.value.result {
                    *told.entry((record.op, outcome)).or_default() += 1;
                }
            }
        }
        let often = |op, outcome| told.get(&(op, outcome)).is_some_and(|times| *times > 5);
        assert!(
            often(Op::Grant, ResultCode::Done) && often(Op::Revoke, ResultCode::Done),
            "{told:?}"
        );
        assert!(
            often(Op::Who, ResultCode::Done) && often(Op::Who, ResultCode::Unknown),
            "{told:?}"
        );
        assert!(often(Op::Grant, ResultCode::Denied), "{told:?}");
    }
}
