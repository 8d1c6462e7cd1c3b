//! Tests with real data folders and sockets.

use std::path::Path;

use tempfile::TempDir;

use super::super::*;
use crate::net::{Lane, PeerEvents, PeerOptions, Peers};
use crate::types::ReplicaId;

struct ReplicaFixture {
    folder: TempDir,
    listener: TcpListener,
}

async fn replica_fixtures(count: usize) -> (Vec<ReplicaFixture>, Vec<(String, String)>) {
    let mut sites = Vec::new();
    for _ in 0..count {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        sites.push(ReplicaFixture { folder: tempfile::tempdir().unwrap(), listener });
    }
    let entry = |(n, site): (usize, &ReplicaFixture)| {
        (format!("r{n}"), site.listener.local_addr().unwrap().to_string())
    };
    let list = sites.iter().enumerate().map(entry).collect();
    (sites, list)
}

async fn bootstrap(
    path: &Path,
    listener: &TcpListener,
    plan: BootstrapSettings,
) -> Result<BootstrappedReplica, BootstrapError> {
    let mut folder = DataFolder::open(path)?;
    run(BootstrapOptions { folder: &mut folder, plan, listener, tls: None, now: Timestamp(1) })
        .await
}

fn plan(me: usize, list: &[(String, String)]) -> BootstrapSettings {
    BootstrapSettings::new(&format!("r{me}"), list, TokenDigest::of("secret")).unwrap()
}

/// Starts a replica that continues to respond after the bootstrap, as peers may still need it.
fn spawn(
    site: ReplicaFixture,
    plan: BootstrapSettings,
) -> tokio::task::JoinHandle<(TempDir, BootstrappedReplica, Peers)> {
    tokio::spawn(async move {
        let started = bootstrap(site.folder.path(), &site.listener, plan).await.unwrap();
        let peers = serve(&started, site.listener);
        (site.folder, started, peers)
    })
}

struct IgnoreEvents;
impl PeerEvents for IgnoreEvents {
    fn received(&self, _: ReplicaId, _: Lane, _: bytes::Bytes) {}
    fn up(&self, _: ReplicaId) {}
    fn down(&self, _: ReplicaId) {}
    fn removed_from_group(&self, _: ReplicaId) {}
}

fn serve(started: &BootstrappedReplica, listener: TcpListener) -> Peers {
    let options = PeerOptions {
        group: started.identity.group,
        replaced_groups: Vec::new(),
        me: started.identity.replica,
        incarnation: 1,
        listener,
        tls: None,
        members: started.members.clone(),
        addresses: BTreeMap::new(),
        election_timeout: Duration::from_secs(1),
    };
    Peers::start(options, Arc::new(IgnoreEvents))
}

#[tokio::test]
async fn three_replicas_create_one_group_and_restart_with_their_identity() {
    let (sites, list) = replica_fixtures(3).await;
    let replicas = sites.into_iter().enumerate().map(|(n, site)| spawn(site, plan(n, &list)));
    let replicas = futures::future::try_join_all(replicas).await.unwrap();
    let all: Vec<_> = replicas.iter().map(|(_, started, _)| started).collect();
    assert!(all.iter().all(|started| started.members == all[0].members));
    assert!(all.iter().all(|started| started.identity.group == all[0].identity.group));
    for (started, member) in all.iter().zip(&all[0].members) {
        assert_eq!(started.identity.replica, member.id);
    }

    // Restart r1 with its data folder, then with an empty one.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let again = bootstrap(replicas[1].0.path(), &listener, plan(1, &list)).await.unwrap();
    assert_eq!(again.identity, all[1].identity);
    let other_token = BootstrapSettings::new("r1", &list, TokenDigest::of("other")).unwrap();
    let refused = bootstrap(replicas[1].0.path(), &listener, other_token).await.unwrap_err();
    assert!(
        matches!(refused, BootstrapError::SettingsMismatch(SettingsMismatch::Token)),
        "{refused}"
    );
    let wiped = tempfile::tempdir().unwrap();
    let refused = bootstrap(wiped.path(), &listener, plan(1, &list)).await.unwrap_err();
    assert!(
        matches!(refused, BootstrapError::Rejected(BootstrapRejection::DiskLost { .. })),
        "{refused}"
    );
    let again = DataFolder::open(wiped.path()).unwrap();
    assert_eq!((again.identity(), again.bootstrap_record()), (None, None));
}

#[tokio::test]
async fn later_starts_read_the_founders_from_the_data_folder() {
    let (mut sites, list) = replica_fixtures(3).await;
    let site = sites.remove(0);
    let alone = plan(0, &list[..1]);
    let started = bootstrap(site.folder.path(), &site.listener, alone.clone()).await.unwrap();
    assert_eq!(started.members.len(), 1);
    let again = bootstrap(site.folder.path(), &site.listener, alone).await.unwrap();
    assert_eq!(again, started);
    let listed = bootstrap(site.folder.path(), &site.listener, plan(0, &list)).await.unwrap();
    assert_eq!(listed, started, "a longer list does not change the founders");
    let folder = DataFolder::open(site.folder.path()).unwrap();
    let moved = BTreeMap::from([("r0".to_owned(), "elsewhere:1".to_owned())]);
    let started = resume(&folder, "r0", &moved, None).unwrap().unwrap();
    assert_eq!(started.initial_voters[0].address, "elsewhere:1");
    let unnamed = resume(&folder, "r0", &BTreeMap::new(), None).unwrap().unwrap();
    assert_eq!(unnamed.initial_voters[0].address, "");
    assert!(matches!(resume(&folder, "r1", &moved, None), Err(BootstrapError::Folder(_))));
}

#[tokio::test]
async fn no_group_is_created_while_a_member_is_missing() {
    let (mut sites, list) = replica_fixtures(3).await;
    let third = sites.pop().unwrap();
    let first = spawn(sites.remove(0), plan(0, &list));
    let second = spawn(sites.remove(0), plan(1, &list));
    // The third replica does not respond; wait for several rounds of the other two.
    for n in [0, 1] {
        for _ in 0..5 {
            let question = hello::InfoRequest {
                requester: "test".into(),
                report: false,
                member: None,
                process: None,
                dialled: String::new(),
                relay_to: None,
            };
            let (name, address) = &list[n];
            let response = connection::request_info(
                address,
                &CachingResolver::default(),
                name,
                None,
                &question,
                REQUEST_TIMEOUT,
            )
            .await
            .unwrap();
            assert!(response.group.is_empty() && response.reserved_group.is_empty());
        }
    }
    assert!(!first.is_finished() && !second.is_finished());
    let third = spawn(third, plan(2, &list));
    let begun = futures::future::try_join_all([first, second, third]).await.unwrap();
    assert!(begun.iter().all(|(_, started, _)| started.members == begun[0].1.members));
}
