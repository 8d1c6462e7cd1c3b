use muster_log::{Record, record};
use muster_state::snapshot::StateLoadError;
use muster_state::{State, level};
use prost::Message as _;

use super::ScriptReplica;

fn replica_with_data() -> ScriptReplica {
    let mut replica = ScriptReplica::default();
    for line in [
        "activate code=a expires=100 max=9",
        "configure id=x deployment=d as=internal",
        "add localhost grpc://localhost:1653 es secret=s",
        "activate-enterprise localhost/s version=2.11.6",
        "at=4 add c1 grpc://c1:1650 user=u deployment=d1 secret=one request=r1",
        "at=5 update c1 secret=two",
        "at=6 heartbeat c1/one version=2.10.1 auth=1 client=c1",
    ] {
        replica.run_line(line);
    }
    replica
}

#[test]
fn state_survives_a_snapshot() {
    let replica = replica_with_data();
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    let records = |state: &State| state.records().collect::<Vec<_>>();
    assert_eq!(records(&loaded), records(&replica.state));
}

#[test]
fn empty_state_survives_a_snapshot() {
    let loaded = State::from_records(State::default().records()).unwrap();
    assert_eq!(loaded.digest(), State::default().digest());
}

#[test]
fn loaded_state_behaves_like_the_original() {
    let mut one = replica_with_data();
    let mut other = replica_with_data();
    other.state = State::from_records(one.state.records()).unwrap();
    for line in [
        "heartbeat c1/one c1/two version=3",
        "add c1 grpc://c1:1650 user=u deployment=d1 secret=one request=r1",
        "heartbeat-self",
        "remove-all",
        "heartbeat-self",
    ] {
        assert_eq!(one.run_line(line), other.run_line(line), "{line}");
    }
    assert_eq!(one.state.digest(), other.state.digest());
}

#[test]
fn record_size_is_limited() {
    let mut state = State::default();
    state.apply(&super::command("activate code=a expires=100"), 1, super::LogTime::NEVER);
    for n in 0..3_000 {
        let line = format!(
            "add c{n:05} grpc://{} secret=s",
            "x".repeat(if n % 100 == 0 { 4_000 } else { 40 })
        );
        state.apply(&super::command(&line), 1, super::LogTime::NEVER);
    }
    let sizes: Vec<_> = state.records().map(|it| it.encoded_len()).collect();
    assert!(sizes.iter().all(|size| *size < 512 * 1024), "{sizes:?}");
    assert!(sizes.len() < 8, "{sizes:?}");
    let loaded = State::from_records(state.records()).unwrap();
    assert_eq!(loaded.digest(), state.digest());
}

#[test]
fn incomplete_snapshots_are_rejected() {
    let records: Vec<Record> = replica_with_data().state.records().collect();
    let load = |records: Vec<Record>| State::from_records(records).unwrap_err();

    assert_eq!(load(Vec::new()), StateLoadError::SummaryMisplaced);
    assert_eq!(load(records[1..].to_vec()), StateLoadError::SummaryMisplaced);
    let mut twice = records.clone();
    twice.push(records[0].clone());
    assert_eq!(load(twice), StateLoadError::SummaryMisplaced);
    let mut cut = records.clone();
    cut.pop();
    assert_eq!(
        load(cut),
        StateLoadError::CountWrong { what: "audit records", expected: 5, found: 0 }
    );
    let mut unknown = records.clone();
    unknown.push(Record { kind: None });
    assert_eq!(load(unknown), StateLoadError::KindUnknown);
    let mut mixed = records;
    for record in &mut mixed {
        if let Some(record::Kind::Clusters(it)) = &mut record.kind {
            it.clusters.reverse();
        }
    }
    assert_eq!(load(mixed), StateLoadError::OrderWrong("clusters"));
}

#[test]
fn record_encoding_is_stable() {
    let record = replica_with_data()
        .state
        .records()
        .find(|record| matches!(record.kind, Some(record::Kind::Clusters(_))))
        .unwrap();
    expect_test::expect!["2ad8010a85010a026331120e677270633a2f2f63313a313635301a0175220264313220fd6a7a3e91ee94db7956382a3575c52ad713feee661d61aff3f6def6681ad87d3a208522db5048c6b2849a3e4ae23e77ab7b7e2a8b57375b24d91d3a995079f850d140c0d6bf89cd11488092f40150809bee025a06322e31302e3160016a026331720510809bee020a4e0a096c6f63616c686f73741215677270633a2f2f6c6f63616c686f73743a3136353328013220f37f369b4e3574a57f53194ad438b27a31ba0021220721a0b8282b66e36301a85a06322e31312e36"].assert_eq(&hex::encode(record.encode_to_vec()));
}

#[test]
fn snapshots_of_newer_levels_are_rejected() {
    for level in level::OLDEST..=level::NEWEST {
        let state = ScriptReplica::at_level(level).state;
        assert_eq!(State::from_records(state.records()).unwrap().level(), level);
    }
    let newer = ScriptReplica::at_level(level::NEWEST + 1).state;
    let refused = State::from_records(newer.records()).unwrap_err();
    assert_eq!(refused, StateLoadError::FormatUnknown(level::NEWEST + 1));
}
