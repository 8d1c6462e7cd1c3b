//! The health of the group, as any gRPC client receives it.

use muster_proto::v1::{FailureDomain, GroupHealth, GroupStatusRequest, HealthLevel};

use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

/// Waits until the first replica reports this level and number of responding voters, and knows the
/// regions of all voters, which they announce after the start.
async fn wait_health(replicas: &Replicas, level: HealthLevel, responding: u32) -> GroupHealth {
    wait::until_ok(level.as_str_name(), || async {
        let response = replicas.client(0).replica.group(GroupStatusRequest {}).await;
        let health = response.map_err(|status| status.to_string())?.into_inner().health.unwrap();
        let placed: u32 = health.failure_domains.iter().map(|it| it.voters).sum();
        let is_expected = (health.level(), health.responding, placed) == (level, responding, 3);
        if is_expected { Ok(health) } else { Err(format!("{health:?}")) }
    })
    .await
}

#[tokio::test]
async fn the_server_reports_a_healthy_degraded_and_down_group() {
    let mut replicas = Replicas::start_with(3, Setup::with_flags(&["--region", "eu"]));
    let region = |available| FailureDomain {
        kind: "region".to_owned(),
        name: "eu".to_owned(),
        voters: 3,
        available,
        survivable: false,
    };

    let health = wait_health(&replicas, HealthLevel::Healthy, 3).await;
    assert_eq!((health.voters, health.quorum, health.tolerated_failures), (3, 2, Some(1)));
    assert!(health.problems.is_empty() && health.leader.is_some(), "{health:?}");
    assert_eq!(health.failure_domains, [region(3)]);

    replicas.kill(2);
    let health = wait_health(&replicas, HealthLevel::Degraded, 2).await;
    let problem = format!("{} does not respond", replicas.replica(2).name);
    assert!(health.problems.iter().any(|it| it.starts_with(&problem)), "{health:?}");
    assert_eq!(health.tolerated_failures, Some(0));
    assert_eq!(health.failure_domains, [region(2)]);

    replicas.kill(1);
    let health = wait_health(&replicas, HealthLevel::Down, 1).await;
    assert_eq!(health.problems[0], "1 of 3 voters respond, 2 are needed for a quorum");
    assert_eq!((health.leader, health.tolerated_failures), (None, None));
}
