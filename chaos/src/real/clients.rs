//! Clients that send one gRPC request at a time to any replica, and retry at another one after a
//! failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Code;

use super::auth::RootConnection;
use super::recorder::{AttemptResult, Recorder};
use super::requests::{REQUEST_TIMEOUT, classify_error, send_request};
use crate::history::{ALL_KEYS, LICENSE_KEY, Op, RecordType, RecordValue, TOKEN_PREFIX};
use crate::random::SeededRng;

/// Number of clusters that all clients share.
const CLUSTER_COUNT: u64 = 6;
/// Number of tokens in use at a time.
const TOKEN_COUNT: u64 = 4;
/// Number of operations after which a client uses new tokens, because revoked ones cannot be
/// restored.
const OPERATIONS_PER_TOKEN_SET: u64 = 40;
/// Maximum pause between operations, milliseconds.
const MAX_PAUSE_MS: u64 = 30;
/// How often a client changes the replica although it responds.
const SWITCH_PERMILLE: u64 = 30;
/// Time limit for retries with the same request id. No fault interrupts the service for as long,
/// and the server stores more responses than all clients receive in this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Expiry of the first license, Unix seconds. Each activation uses a different one to identify its
/// license.
const FIRST_EXPIRY: i64 = 4_000_000_000;

/// Shared by all clients.
pub(super) struct ClientContext {
    pub(super) recorder: Arc<Recorder>,
    pub(super) connections: Vec<RootConnection>,
    /// Number of replicas in the group; these are the first connections.
    pub(super) replica_count: Arc<AtomicUsize>,
    pub(super) activation_code: String,
    pub(super) stop: AtomicBool,
}

struct Client {
    context: Arc<ClientContext>,
    rng: SeededRng,
    number: u64,
    process: u64,
    replica: usize,
    operation_count: u64,
}

/// Sends requests until `stop` is set.
pub(super) async fn run_client(crowd: Arc<ClientContext>, seed: u64, number: u64) {
    let rng = SeededRng::stream(seed, &format!("client-{number}"));
    let process = crowd.recorder.new_process();
    let turn = usize::try_from(number).unwrap_or(0);
    let mut client =
        Client { context: crowd, rng, number, process, replica: turn, operation_count: 0 };
    while !client.context.stop.load(Ordering::Relaxed) {
        client.execute_operation().await;
        let think = client.rng.below(MAX_PAUSE_MS);
        sleep(Duration::from_millis(think)).await;
    }
}

/// Activates the first license. Retries until it succeeds.
pub(super) async fn activate_license(crowd: &Arc<ClientContext>) -> bool {
    let process = crowd.recorder.new_process();
    let rng = SeededRng::stream(0, "first");
    let mut client = Client {
        context: Arc::clone(crowd),
        rng,
        number: 0,
        process,
        replica: 0,
        operation_count: 0,
    };
    for _ in 0..100 {
        if client.attempt(&ClientOperation::activate(FIRST_EXPIRY)).await == RecordType::Ok {
            return true;
        }
        sleep(Duration::from_millis(100)).await;
    }
    false
}

/// Reads the state from every replica after all writes have ended. Returns whether all responded.
pub(super) async fn read_from_all(crowd: &Arc<ClientContext>) -> bool {
    let mut all = true;
    for turn in 0..crowd.replica_count.load(Ordering::Relaxed) {
        for op in [Op::List, Op::License] {
            let process = crowd.recorder.new_process();
            let rng = SeededRng::stream(0, "last");
            let crowd = Arc::clone(crowd);
            let mut client = Client {
                context: crowd,
                rng,
                number: 0,
                process,
                replica: turn,
                operation_count: 0,
            };
            all &= client.attempt_at(turn, &ClientOperation::read(op)).await == RecordType::Ok;
        }
    }
    all
}

#[derive(Clone, Debug)]
pub(super) struct ClientOperation {
    pub(super) op: Op,
    pub(super) key: String,
    pub(super) value: RecordValue,
    pub(super) request: Option<String>,
    /// Revoke all tokens of the owner, who has only this one.
    pub(super) revoke_all_of_owner: bool,
}

impl ClientOperation {
    fn read(op: Op) -> ClientOperation {
        let key = if op == Op::List { ALL_KEYS } else { LICENSE_KEY };
        let key = key.to_owned();
        let value = RecordValue::default();
        ClientOperation { op, key, value, request: None, revoke_all_of_owner: false }
    }

    fn activate(end: i64) -> ClientOperation {
        let value = RecordValue { code: Some(end.to_string()), ..RecordValue::default() };
        let op = Op::Activate;
        let key = LICENSE_KEY.to_owned();
        ClientOperation { op, key, value, request: None, revoke_all_of_owner: false }
    }
}

impl Client {
    /// Executes an operation. If it has a request id, it is retried until the outcome is known:
    /// operations of unknown outcome make the check of a history expensive.
    async fn execute_operation(&mut self) {
        let operation = self.random_operation();
        let until = Instant::now() + RETRY_TIMEOUT;
        let mut unsure = false;
        loop {
            let end = self.attempt(&operation).await;
            unsure |= end == RecordType::Info;
            let again = unsure && operation.request.is_some() && Instant::now() < until;
            if end == RecordType::Ok || !again {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn random_operation(&mut self) -> ClientOperation {
        self.operation_count += 1;
        let key = format!("c{}", self.rng.below(CLUSTER_COUNT));
        // Clients use the current secret most of the time.
        let secret = Some(format!("s{}", self.rng.below(8) / 6));
        let name = format!("{}-{}", self.number, self.operation_count);

        let (op, value, named) = match self.rng.below(100) {
            0..14 => {
                let address = Some(format!("grpc://{name}:30650"));
                (Op::Add, RecordValue { secret, address, ..RecordValue::default() }, true)
            }
            14..24 => {
                let address = Some(format!("grpc://{name}:30650"));
                let secret = if self.rng.permille(300) { secret } else { None };
                (Op::Update, RecordValue { secret, address, ..RecordValue::default() }, true)
            }
            24..32 => (Op::Delete, RecordValue::default(), true),
            32..38 => {
                let end = FIRST_EXPIRY
                    + i64::try_from(self.number * 100_000 + self.operation_count).unwrap_or(0);
                return ClientOperation { request: Some(name), ..ClientOperation::activate(end) };
            }
            38..46 => return ClientOperation::read(Op::List),
            46..50 => return ClientOperation::read(Op::License),
            50..70 => return self.random_token_operation(name),
            _ => (
                Op::Beat,
                RecordValue { secret, version: Some(name.clone()), ..RecordValue::default() },
                false,
            ),
        };

        ClientOperation {
            op,
            key,
            value,
            request: named.then_some(name),
            revoke_all_of_owner: false,
        }
    }

    fn random_token_operation(&mut self, name: String) -> ClientOperation {
        let first = self.operation_count / OPERATIONS_PER_TOKEN_SET * TOKEN_COUNT;
        let key = format!("{TOKEN_PREFIX}{}", first + self.rng.below(TOKEN_COUNT));
        let (op, named) = match self.rng.below(10) {
            0..2 => (Op::Grant, true),
            2..4 => (Op::Revoke, true),
            _ => (Op::Who, false),
        };
        let sweeping = op == Op::Revoke && self.rng.coin();
        ClientOperation {
            op,
            key,
            value: RecordValue::default(),
            request: named.then_some(name),
            revoke_all_of_owner: sweeping,
        }
    }

    /// Sends a request to the current replica. The client changes the replica after a failure, and
    /// sometimes without a reason, so that restarted replicas receive requests again.
    async fn attempt(&mut self, operation: &ClientOperation) -> RecordType {
        if self.rng.permille(SWITCH_PERMILLE) {
            self.replica += 1;
        }
        let replicas = self.context.replica_count.load(Ordering::Relaxed).max(1);
        let end = self.attempt_at(self.replica % replicas, operation).await;
        if end != RecordType::Ok {
            self.replica += 1;
        }
        end
    }

    /// Sends a request and records it. Returns the type of the last record.
    async fn attempt_at(&mut self, at: usize, operation: &ClientOperation) -> RecordType {
        let Some(line) = self.context.connections.get(at).cloned() else { return RecordType::Fail };
        let recorder = Arc::clone(&self.context.recorder);
        let attempt = recorder.record_start(
            self.process,
            operation.op,
            &operation.key,
            operation.value.clone(),
            operation.request.clone(),
        );

        let pending_response = send_request(line, operation, &self.context.activation_code);
        let end = match tokio::time::timeout(
            REQUEST_TIMEOUT + Duration::from_millis(500),
            pending_response,
        )
        .await
        {
            Ok(Ok(answer)) => AttemptResult::Response(answer.0, answer.1),
            Ok(Err(status)) => classify_error(operation, &status),
            Err(_) => AttemptResult::Unknown(Code::DeadlineExceeded),
        };

        let end = recorder.end(attempt, end);
        if end == RecordType::Info {
            self.process = recorder.new_process();
        }
        end
    }
}
