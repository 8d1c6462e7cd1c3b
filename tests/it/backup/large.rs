//! Gives the benchmark of backups a long history.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use muster_backup::disaster_recovery;
use muster_base::secrets::entropy;
use muster_cluster::client_sessions::StateSnapshot;
use muster_cluster::snapshot::{FileSnapshots, SnapshotMeta, SnapshotStore as _};
use muster_log::command::Kind;
use muster_log::{
    AccessFactKind, Command, Context, Internal, ObservedFacts, RecordAccessFacts, RecordCalls,
    ServedCall,
};
use muster_replica::Machine;
use muster_state::management::history::facts;
use muster_state::secret::token_digest;
use muster_state::{State, limits};

/// In each cluster, so many memberships begin and end. That makes 200,000 changes for 300 clusters.
const MEMBERSHIPS: usize = 333;

fn internal(kind: Kind) -> Command {
    let who = Some(muster_log::caller::Who::Internal(Internal::AuthServer.into()));
    Command { kind: Some(kind), caller: Some(muster_log::Caller { who }), ..Command::default() }
}

fn add_access_changes(state: &mut State) {
    let clusters: Vec<String> = state.fleet().iter().map(|(id, _)| id.to_owned()).collect();
    // Each command visits all clusters to trim their histories, so the commands are full.
    for batch in clusters.chunks(limits::FACTS_PER_COMMAND_MAX / 2) {
        for number in 0..MEMBERSHIPS {
            let mut scopes = Vec::new();
            for cluster in batch {
                let user = u16::from_be_bytes(entropy::bytes::<2>()) % 2000;
                let user = format!("user:employee{user}@company.example");
                let fact =
                    facts::about(AccessFactKind::NextMember, &user, &format!("group:team{number}"));
                let scope =
                    || ObservedFacts { cluster: cluster.clone(), ..ObservedFacts::default() };
                scopes.push(ObservedFacts { begun: vec![fact.clone()], ..scope() });
                scopes.push(ObservedFacts { ended: vec![fact], ..scope() });
            }
            let command = internal(Kind::RecordAccessFacts(RecordAccessFacts { scopes }));
            state.apply(&command, state.index() + 1, state.time() + Duration::from_micros(1));
        }
    }
    let scopes = state.management().history().scopes();
    let changes: usize = scopes.map(|(_, scope)| scope.changes().count()).sum();
    assert!(changes >= clusters.len() * MEMBERSHIPS * 2, "{changes}");
}

/// Writes a copy of a snapshot with a history of access, and the audit records of so many logins.
fn add_logins(snapshot: &Path, token: &str, count: usize, out: &Path) {
    let loaded = disaster_recovery::verify(snapshot).unwrap();
    let mut state = loaded.state;
    add_access_changes(&mut state);
    let login = |number: usize| {
        // Real requests have random IDs and ports, which cannot be compressed.
        let [user, port, ..] = entropy::bytes::<2>().map(usize::from);
        let context = Context {
            rpc: "/auth_v2.API/Authenticate".to_owned(),
            peer: format!("10.20.{}.{user}:{}", number % 8, 30_000 + port * 100),
            request_id: hex::encode(entropy::bytes::<16>()),
        };
        ServedCall {
            caller: Some(muster_log::Caller {
                who: Some(muster_log::caller::Who::TokenDigest(
                    token_digest(token).to_vec().into(),
                )),
            }),
            context: Some(context),
            resource: format!("token of user:employee{}@company.example", number % 2000),
            count: 1,
            ..ServedCall::default()
        }
    };
    for start in (0..count).step_by(limits::AUDIT_CALLS_MAX) {
        let calls = (start..count.min(start + limits::AUDIT_CALLS_MAX)).map(login).collect();
        let command = internal(Kind::RecordCalls(RecordCalls { calls }));
        state.apply(&command, state.index() + 1, state.time());
    }
    assert!(state.audit().len() > count);

    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    let meta = SnapshotMeta { index: state.index(), conf: Bytes::new(), ..loaded.meta };
    let whole = StateSnapshot::<Machine>::initial(meta.index, meta.term, meta.time, state);
    let written = store.write(meta, &mut whole.records()).unwrap();
    std::fs::copy(store.path(written.index).unwrap(), out).unwrap();
}

#[test]
#[ignore = "a step of tests/bench/backups.sh"]
#[expect(clippy::disallowed_methods, reason = "the benchmark passes its arguments in variables")]
fn add_history() {
    let [snapshot, token, count, out] =
        ["SNAPSHOT", "TOKEN", "RECORDS", "OUT"].map(|name| std::env::var(name).unwrap());
    add_logins(snapshot.as_ref(), &token, count.parse().unwrap(), out.as_ref());
}
