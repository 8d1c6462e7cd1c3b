//! The command line with a server of another release.

use muster_base::net::failover::Discovery;
use muster_base::release::Release;
use muster_pachyderm::admin_v2::ClusterInfo;
use muster_proto::v1::{GroupStatus, ReencryptedSecrets, ReplicaStatus, Report, Role};
use muster_state::level::FLOOR;

use crate::support::cli::Cli;
use crate::support::mock_pachd::{MockPachd, responds};

const STATUS: &str = "muster.v1.Replica/Status";
const WRITE: &str = "muster.v1.Membership/ReencryptSecrets";
const WARNING: &str = "so it can only read";

/// A group of one replica.
async fn start(version: &str, feature_level: u32) -> (MockPachd, Cli) {
    let status = ReplicaStatus {
        id: "a".to_owned(),
        name: "m-0".to_owned(),
        leader: "a".to_owned(),
        role: Role::Leader.into(),
        version: version.to_owned(),
        feature_level,
        ..ReplicaStatus::default()
    };
    let report = Report {
        id: "a".to_owned(),
        name: "m-0".to_owned(),
        voter: true,
        status: Some(status.clone()),
        ..Report::default()
    };
    let info = ClusterInfo { id: "server".to_owned(), ..ClusterInfo::default() };
    let group = GroupStatus { replicas: vec![report], ..GroupStatus::default() };
    let server = MockPachd::start(vec![
        responds("admin_v2.API/InspectCluster", &info),
        responds(STATUS, &status),
        responds("muster.v1.Replica/Group", &group),
        responds(WRITE, &ReencryptedSecrets::default()),
    ])
    .await;
    server.set_discovery(Discovery {
        group: "group".to_owned(),
        has_quorum: true,
        is_ready: true,
        version: version.to_owned(),
        ..Discovery::default()
    });
    let cli = Cli::connected(&server.address);
    (server, cli)
}

fn count_calls(server: &MockPachd, method: &str) -> usize {
    server.calls().iter().filter(|call| call.starts_with(method)).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_server_is_read_but_gets_no_write() {
    for (version, release) in [("", "an unknown release of Muster"), ("0.99.0", "Muster 0.99")] {
        let (server, cli) = start(version, 10).await;
        let listed = cli.run(&["replica", "list", "-o", "name"]);
        assert_eq!(listed.out, "m-0\n", "{listed:?}");
        assert_eq!(listed.err.matches(WARNING).count(), 1, "{listed:?}");
        let versions = format!("{release} and this command line is {}", Release::current());
        assert!(listed.err.contains(&versions), "{listed:?}");

        let refused = cli.fails(&["data-key", "reencrypt"]);
        assert!(refused.contains("nothing was changed"), "{refused}");
        assert_eq!(count_calls(&server, WRITE), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_previous_release_gets_writes() {
    let (server, cli) = start(&format!("0.{FLOOR}.0"), FLOOR).await;
    let ran = cli.run(&["data-key", "reencrypt"]);
    assert!(ran.code == 0 && !ran.err.contains(WARNING), "{ran:?}");
    assert_eq!(count_calls(&server, WRITE), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_rolls_a_group_across_a_release() {
    for version in ["0.10.0".to_owned(), format!("0.{FLOOR}.0")] {
        let (_server, cli) = start(&version, FLOOR - 1).await;
        for line in
            ["upgrade prepare --statefulset m --replicas 1", "upgrade run --timeout 5s -- true"]
        {
            let ran = cli.run(&line.split(' ').collect::<Vec<_>>());
            assert_eq!(ran.code, 78, "{line}: {ran:?}");
            assert!(ran.err.contains("or stop all replicas"), "{line}: {ran:?}");
            assert!(!ran.out.contains("restarting"), "{line}: {ran:?}");
        }
    }
}
