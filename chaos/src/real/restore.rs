//! Restores snapshots into a new group, and compares what the new group saves with the original,
//! record by record.

use std::fs::{self, OpenOptions};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use muster_cluster::snapshot;
use muster_log::Record;
use muster_log::record::Kind;
use muster_pachyderm::license_v2::ListClustersRequest;
use muster_pachyderm::license_v2::api_client::ApiClient;
use prost::Message as _;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tonic::transport::Endpoint;

use super::auth::{self, RootConnection};
use super::environment::path_text;
use super::replicas::{Replicas, save_snapshot};
use super::restored_audit_log::AuditLog;
use super::restored_history::History;
use super::subprocess::run_program;

/// On the loopback interface: gRPC, probes, peers.
const PORTS: [u16; 3] = [26650, 26656, 26659];
/// Time limit until the restored replica responds.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum length of a printed difference, characters.
const MAX_EXCERPT: usize = 300;

/// Restores a new snapshot of the replica `at` and compares the new group's state with it.
pub(super) async fn check_restore(replicas: &Replicas, at: usize) -> Result<(), String> {
    let say = |line: &[&str]| run_program(line).map_err(|error| error.to_string());
    let (path, _) = replicas.save_snapshot(at).await?;
    let folder = replicas.environment.folder.join("restored");
    let _gone = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).map_err(|error| error.to_string())?;
    let file = folder.join("snapshot");
    fs::copy(&path, &file).map_err(|error| format!("{path}: {error}"))?;
    let muster = path_text(replicas.binary());
    let data = folder.join("data");
    say(&[&muster, "snapshot", "verify", &path_text(&file)])?;
    let again = save_from_new_group(&muster, &data, &["--restore", &path_text(&file)]).await?;

    let mut saved = read_records(&file)?;
    let mut restored = read_records(Path::new(&again))?;
    let saved_audit_log = AuditLog::take_from(&mut saved);
    AuditLog::take_from(&mut restored)
        .check_continues(&saved_audit_log)
        .map_err(|reason| format!("the audit log of the restored group is wrong: {reason}"))?;
    History::take_from(&mut restored).check_continues(&History::take_from(&mut saved))?;
    compare_records(&saved, &restored)
}

/// At the end of a run: kills all replicas and starts a new group from one of them. License and
/// clusters must be unchanged.
pub(super) async fn check_recovery(replicas: &mut Replicas, survivor: usize) -> Result<(), String> {
    let (path, _) = replicas.save_snapshot(survivor).await?;
    let saved = fleet_records(read_records(Path::new(&path))?);
    (0..replicas.capacity()).for_each(|at| replicas.kill(at));
    let muster = path_text(replicas.binary());
    let data = replicas.environment.data(survivor);
    let say = |more: &[&str]| {
        let line =
            [&muster, "recover", "force-new-group", "--data", &path_text(&data), "-o", "json"];
        run_program(&[&line[..], more].concat()).map_err(|error| error.to_string())
    };
    let seen: Value = serde_json::from_str(&say(&[])?).map_err(|error| error.to_string())?;
    let others = seen.pointer("/most_advanced_first/0/others").and_then(Value::as_array);
    let others = others.into_iter().flatten().filter_map(|other| other.get("replica")?.as_str());
    let lost: Vec<&str> = others.flat_map(|id| ["--lost", id]).collect();
    let name = format!("r{survivor}");
    say(&[&["--survivor", &name], &lost[..]].concat())?;
    let again = save_from_new_group(&muster, &data, &["--name", &name]).await?;
    compare_records(&saved, &fleet_records(read_records(Path::new(&again))?))
}

// Only license and clusters: the server writes other records itself.
fn fleet_records(mut records: Vec<Record>) -> Vec<Record> {
    records.retain(|record| matches!(record.kind, Some(Kind::Clusters(_) | Kind::License(_))));
    records
}

/// Starts a replica on `data`, saves a snapshot and returns its path.
async fn save_from_new_group(muster: &str, data: &Path, flags: &[&str]) -> Result<String, String> {
    let log = OpenOptions::new().create(true).append(true).open(data.with_extension("log"));
    let log = log.map_err(|error| error.to_string())?;
    let listen = |which: usize| format!("127.0.0.1:{}", PORTS.get(which).unwrap_or(&0));
    let mut child = Command::new(muster)
        .env_clear()
        .args(["serve", "--grpc-listen", &listen(0), "--ops-listen", &listen(1)])
        .args(["--peer-listen", &listen(2), "--data"])
        .arg(data)
        .args(flags)
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()
        .map_err(|error| error.to_string())?;
    let saved = save_when_ready(&listen(0)).await;
    let _dead = child.kill();
    let _reaped = child.wait();
    saved
}

/// Saves a snapshot as soon as the new group serves.
async fn save_when_ready(address: &str) -> Result<String, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let line = auth::root_connection(endpoint.map_err(|error| error.to_string())?.connect_lazy());
    await_ready(&line).await?;
    save_snapshot(line).await
}

async fn await_ready(line: &RootConnection) -> Result<(), String> {
    let until = Instant::now() + START_TIMEOUT;
    loop {
        let response = ApiClient::new(line.clone()).list_clusters(ListClustersRequest {}).await;
        match response {
            Ok(_) => return Ok(()),
            Err(status) if Instant::now() > until => {
                return Err(format!("the restored group did not respond: {status}"));
            }
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

fn read_records(file: &Path) -> Result<Vec<Record>, String> {
    let chunks = snapshot::read(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    state_records(&chunks.map_err(|error| format!("{}: {error}", file.display()))?)
}

/// Decodes the records without loading them, because loading could lose the same data on both
/// sides. The summary, the quarantine, and the health and events of the fleet differ in the new group
/// and are omitted.
fn state_records(chunks: &[Bytes]) -> Result<Vec<Record>, String> {
    let read = |chunk: &Bytes| Record::decode(chunk.clone());
    // Client sessions come first and are other records.
    let is_summary =
        |chunk: &Bytes| matches!(read(chunk), Ok(Record { kind: Some(Kind::Summary(_)) }));
    let begin = chunks.iter().position(is_summary).ok_or("the snapshot contains no state")?;

    let own = |record: &Record| {
        // A restore records the time whose changes it has lost, and a start adds a gap.
        if let Some(Kind::Management(records)) = &record.kind {
            return !records.lost.is_empty() || !records.gaps.is_empty();
        }
        matches!(
            record.kind,
            Some(
                Kind::Summary(_)
                    | Kind::Quarantine(_)
                    | Kind::Strays(_)
                    | Kind::Monitoring(_)
                    | Kind::FleetEvents(_)
                    | Kind::IncidentCounters(_)
                    | Kind::Incidents(_)
            )
        )
    };
    let without_health = |mut record: Record| {
        if let Some(Kind::Clusters(records)) = &mut record.kind {
            records.clusters.iter_mut().for_each(|cluster| cluster.health = None);
        }
        record
    };

    let all: Result<Vec<_>, _> = chunks.iter().skip(begin).map(read).collect();
    let all = all.map_err(|error| format!("cannot decode a record: {error}"))?;
    Ok(all.into_iter().filter(|record| !own(record)).map(without_health).collect())
}

fn compare_records(saved: &[Record], restored: &[Record]) -> Result<(), String> {
    if saved == restored {
        return Ok(());
    }
    let saved = format!("{saved:?}");
    let restored = format!("{restored:?}");
    let alike = saved.chars().zip(restored.chars()).take_while(|(one, other)| one == other).count();
    let excerpt = |text: &str| {
        text.chars()
            .skip(alike.saturating_sub(MAX_EXCERPT / 2))
            .take(MAX_EXCERPT)
            .collect::<String>()
    };
    let saved = excerpt(&saved);
    let restored = excerpt(&restored);
    Err(format!(
        "the state of the restored group is different\n  saved:    {saved}\n  restored: {restored}"
    ))
}

#[cfg(test)]
mod tests {
    use muster_log::{ClusterRecord, ClusterRecords, License, QuarantineRecord, Summary};

    use super::*;

    fn state(index: u64, rest: Vec<Kind>) -> Vec<Record> {
        let summary = Kind::Summary(Summary { index, ..Summary::default() });
        let kinds = std::iter::once(summary).chain(rest);
        let chunks = kinds.map(|kind| Record { kind: Some(kind) }.encode_to_vec().into());
        // Client sessions start with a number.
        let table = Bytes::from_static(&[8, 7]);
        state_records(&std::iter::once(table).chain(chunks).collect::<Vec<_>>()).unwrap()
    }

    fn fleet(addresses: &[&str]) -> Kind {
        let cluster = |address: &&str| ClusterRecord {
            id: format!("c-{address}"),
            address: (*address).to_owned(),
            ..ClusterRecord::default()
        };
        Kind::Clusters(ClusterRecords { clusters: addresses.iter().map(cluster).collect() })
    }

    #[test]
    fn restored_states_must_equal_the_original() {
        let license = || Kind::License(License::default());
        let saved = state(7, vec![license(), fleet(&["a", "b"])]);
        let quarantine = Kind::Quarantine(QuarantineRecord::default());
        let restored = state(1 << 35, vec![license(), fleet(&["a", "b"]), quarantine]);
        assert_eq!(compare_records(&saved, &restored), Ok(()));

        for wrong in [
            vec![license(), fleet(&["a"])],
            vec![license(), fleet(&["a", "x"])],
            vec![fleet(&["a", "b"])],
            vec![license(), fleet(&["a", "b"]), fleet(&["c"])],
        ] {
            let told = compare_records(&saved, &state(8, wrong)).unwrap_err();
            assert!(told.contains("is different"), "{told}");
        }
        assert!(state_records(&[Bytes::from_static(&[8, 7])]).is_err());
    }
}
