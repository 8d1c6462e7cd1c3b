//! When a restart lease is over, and when a voter may stop.

use std::time::Duration;

use muster_log::RestartLease;
use muster_proto::v1::{GroupStatus, Report};
use muster_state::LogTime;
use muster_views::group_health::Redundancy;

/// After this time, the replicas of the holder count as failed, not as restarting.
const LEASE_TIME_MAX: Duration = Duration::from_mins(10);
/// A holder that stops no replica for this long is done, as after an upgrade that changes no pod.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// Whether the holder is still restarting its replicas. `now` must precede the reports of the `group`.
pub(crate) fn is_held(lease: &RestartLease, group: &GroupStatus, now: LogTime) -> bool {
    let age = now - lease.granted();
    if age >= LEASE_TIME_MAX {
        return false;
    }
    let redundancy = Redundancy::of(group);
    if !covered(lease, group).all(|replica| serves(replica, &redundancy)) {
        return true;
    }

    let idle_time = covered(lease, group).map(uptime).fold(age, Duration::min);
    covered(lease, group).any(|replica| uptime(replica) >= age) && idle_time < IDLE_TIME_MAX
}

/// The lease of a rollout that is about to stop the replica `next`, without those that are done.
pub(super) fn rest_of(
    rollout: &RestartLease,
    next: &str,
    group: &GroupStatus,
    now: LogTime,
) -> RestartLease {
    let redundancy = Redundancy::of(group);
    let is_done = |it: &Report| {
        it.name != next && serves(it, &redundancy) && uptime(it) < now - rollout.granted()
    };
    let replicas = covered(rollout, group).filter(|it| !is_done(it)).map(|it| it.name.clone());
    RestartLease { replicas: replicas.collect(), ..rollout.clone() }
}

/// Why the voter with this name must keep serving. `held` is the lease, unless it is over.
pub(super) fn obstacle_to_stop(
    name: &str,
    held: Option<&RestartLease>,
    group: &GroupStatus,
) -> Option<String> {
    let redundancy = Redundancy::of(group);
    let votes = |replica: &Report| redundancy.counts(replica);

    // Once a single holder has visibly stopped, the count below takes it into account.
    if let Some(lease) = held
        && !lease.replicas.iter().any(|covered| covered == name)
        && (lease.is_rollout || covered(lease, group).any(votes))
    {
        return Some(held_by(lease));
    }

    let voters = || group.replicas.iter().filter(|replica| replica.voter);
    let (remaining, missing): (Vec<&Report>, Vec<&Report>) =
        voters().filter(|voter| voter.name != name).partition(|voter| votes(voter));
    if remaining.len() > voters().count() / 2 {
        return None;
    }
    let missing: Vec<&str> = missing.iter().map(|voter| voter.name.as_str()).collect();
    Some(format!("the quorum needs it while these voters are away: {}", missing.join(", ")))
}

pub(super) fn held_by(lease: &RestartLease) -> String {
    format!("{} holds the restart lease", lease.holder)
}

/// A replica that was removed from the group no longer counts.
fn covered<'a>(lease: &RestartLease, group: &'a GroupStatus) -> impl Iterator<Item = &'a Report> {
    group.replicas.iter().filter(|replica| lease.replicas.contains(&replica.name))
}

fn serves(replica: &Report, redundancy: &Redundancy<'_>) -> bool {
    let is_ready = replica.status.as_ref().is_some_and(|status| !status.unready);
    is_ready && redundancy.shortfall(replica).is_none()
}

fn uptime(replica: &Report) -> Duration {
    let milliseconds = replica.status.as_ref().and_then(|status| status.uptime_ms);
    milliseconds.map_or(Duration::MAX, Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::ReplicaStatus;

    use super::*;

    const OLD: Option<u64> = Some(86_400);
    const DOWN: Option<u64> = None;

    /// Five voters with these uptimes in seconds.
    fn group(uptimes: [Option<u64>; 5]) -> GroupStatus {
        let names = ["eu-0", "eu-1", "us-0", "us-1", "ap-0"];
        let replicas = names.into_iter().zip(uptimes).map(|(name, seconds)| Report {
            id: name.to_owned(),
            name: name.to_owned(),
            voter: true,
            status: seconds.map(|seconds| ReplicaStatus {
                leader: "leader".to_owned(),
                uptime_ms: Some(seconds * 1000),
                ..ReplicaStatus::default()
            }),
            ..Report::default()
        });
        GroupStatus {
            replicas: replicas.collect(),
            confirmed_leader: Some("leader".to_owned()),
            ..GroupStatus::default()
        }
    }

    fn lease(holder: &str, replicas: &[&str]) -> RestartLease {
        RestartLease {
            holder: holder.to_owned(),
            replicas: replicas.iter().map(|name| (*name).to_owned()).collect(),
            is_rollout: replicas != [holder],
            ..RestartLease::default()
        }
    }

    #[test]
    fn a_rollout_holds_the_lease_until_it_is_done_idle_or_overdue() {
        let rollout = lease("eu", &["eu-0", "eu-1", "removed"]);
        for (situation, seconds, first, second, expected) in [
            ("about to start", 10, OLD, OLD, true),
            ("changes no pod", 31, OLD, OLD, false),
            ("a pod is down", 300, OLD, DOWN, true),
            ("a pod stays down", 601, OLD, DOWN, false),
            ("between two pods", 100, OLD, Some(20), true),
            ("abandoned", 100, OLD, Some(40), false),
            ("done", 25, Some(1), Some(15), false),
        ] {
            let group = group([first, second, OLD, OLD, OLD]);
            assert_eq!(
                is_held(&rollout, &group, LogTime::from_seconds(seconds)),
                expected,
                "{situation}"
            );
        }

        let halfway = group([OLD, Some(20), OLD, OLD, OLD]);
        assert_eq!(
            rest_of(&rollout, "eu-0", &halfway, LogTime::from_seconds(100)).replicas,
            ["eu-0"]
        );
    }

    #[test]
    fn a_voter_stops_only_in_its_turn_and_if_the_quorum_survives() {
        let single = lease("eu-1", &["eu-1"]);
        let rollout = lease("eu", &["eu-0", "eu-1"]);
        for (name, held, uptimes, may_stop) in [
            ("ap-0", None, [OLD; 5], true),
            ("ap-0", Some(&single), [OLD; 5], false),
            ("ap-0", Some(&single), [OLD, DOWN, OLD, OLD, OLD], true),
            ("ap-0", Some(&single), [OLD, DOWN, OLD, DOWN, OLD], false),
            ("ap-0", Some(&rollout), [OLD, DOWN, OLD, OLD, OLD], false),
            ("eu-1", Some(&rollout), [OLD; 5], true),
            ("eu-1", Some(&rollout), [OLD, OLD, DOWN, DOWN, OLD], false),
        ] {
            let obstacle = obstacle_to_stop(name, held, &group(uptimes));
            assert_eq!(obstacle.is_none(), may_stop, "{name}, {held:?}, {uptimes:?}");
        }
    }
}
