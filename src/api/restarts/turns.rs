//! Whose turn it is to restart.
//!
//! One lease orders two things. Rollouts exclude each other, so that a wrong value reaches only one
//! release. Voters stop one at a time, so that each can count the others. The two are independent: a voter
//! that stops during a rollout becomes the holder, and leaves the replicas of that rollout in the lease.

use std::time::Duration;

use muster_hooks::mutant;
use muster_log::RestartLease;
use muster_proto::v1::{GroupStatus, Report, TakeRestartLeaseRequest};
use muster_state::LogTime;
use muster_system::saturating_cast;
use muster_views::group_health::Redundancy;

/// After this time, a replica that has not returned counts as failed, not as restarting.
const RESTART_TIME_MAX: Duration = Duration::from_mins(10);

// How long a holder may pause before its next pod. Only such a pause ends a lease that restarts nothing.
/// Pods will certainly restart, perhaps after further hooks and sync waves.
const PAUSE_WITH_NEW_REVISION: Duration = Duration::from_mins(10);
/// Two such leases fit into the four minutes for which the third region's check waits.
const PAUSE_WITH_UNKNOWN_REVISION: Duration = Duration::from_secs(90);
/// For a single voter, and for an upgrade that restarts pods only if a post-renderer has changed them.
const SHORT_PAUSE: Duration = Duration::from_secs(30);

/// The stored lease, together with what the replicas have reported since it was read.
pub struct Turns<'a> {
    lease: Option<&'a RestartLease>,
    group: &'a GroupStatus,
    redundancy: Redundancy<'a>,
    /// The time since the lease was granted.
    age: Duration,
}

impl<'a> Turns<'a> {
    /// `now` must precede the reports of the `group`, so that no uptime looks shorter than it is.
    pub fn new(lease: Option<&'a RestartLease>, group: &'a GroupStatus, now: LogTime) -> Turns<'a> {
        let age = lease.map_or(Duration::MAX, |lease| now - lease.granted());
        Turns { lease, group, redundancy: Redundancy::of(group), age }
    }

    /// The release that is rolling out, or else the voter that is restarting.
    pub fn holder(&self) -> Option<String> {
        let lease = self.held_lease()?;
        if lease.is_rollout && self.replica(&lease.holder).is_some() {
            // The pods of a StatefulSet have its name and an ordinal.
            let pod = lease.replicas.first().and_then(|name| name.rsplit_once('-'));
            return Some(pod.map_or(lease.holder.as_str(), |(release, _)| release).to_owned());
        }
        Some(lease.holder.clone())
    }

    /// The lease to propose for a rollout, or why that must wait.
    pub fn lease_for_rollout(
        &self,
        rollout: &TakeRestartLeaseRequest,
    ) -> Result<RestartLease, String> {
        // A rollout also waits for another release's voter to return, as its first pod would be a second loss.
        if let Some(lease) = self.held_lease()
            && let Some(holder) = self.holder()
            && holder != rollout.holder
            && !lease.replicas.iter().any(|name| rollout.replicas.contains(name))
        {
            return Err(format!("{holder} holds the restart lease"));
        }
        self.check_no_voter_is_leaving(&rollout.holder)?;

        let is_outdated = |name: &String| {
            self.replica(name).is_some_and(|pod| revision(pod) != rollout.pod_revision)
        };
        let (revision, pause_max) = if rollout.pod_revision.is_empty() {
            ("", PAUSE_WITH_UNKNOWN_REVISION)
        } else if rollout.replicas.iter().any(is_outdated) {
            (rollout.pod_revision.as_str(), PAUSE_WITH_NEW_REVISION)
        } else {
            ("", SHORT_PAUSE)
        };
        Ok(RestartLease {
            holder: rollout.holder.clone(),
            replicas: rollout.replicas.clone(),
            is_rollout: true,
            revision: revision.to_owned(),
            pause_max_us: saturating_cast(pause_max.as_micros()),
            ..RestartLease::default()
        })
    }

    /// The lease to propose before the voter with this name stops, or why that must keep serving.
    pub fn lease_for_stop(&self, name: &str) -> Result<RestartLease, String> {
        self.check_no_voter_is_leaving(name)?;
        self.check_quorum_without(name)?;

        let holder = name.to_owned();
        let Some(rollout) = self.held_rollout() else {
            return Ok(RestartLease {
                replicas: vec![holder.clone()],
                holder,
                ..RestartLease::default()
            });
        };
        if mutant!(RolloutBlocksVoters) && !rollout.replicas.contains(&holder) {
            return Err("a rollout holds the restart lease".to_owned());
        }

        // The new lease has a new time, after which the pods that are done would not restart again.
        let remaining =
            self.covered(rollout).filter(|pod| pod.name == name || !self.is_done(pod, rollout));
        let replicas = remaining.map(|pod| pod.name.clone()).collect();
        Ok(RestartLease { holder, replicas, ..rollout.clone() })
    }

    /// Fails while a voter other than `asking` has its turn, but still looks as if it would stay.
    fn check_no_voter_is_leaving(&self, asking: &str) -> Result<(), String> {
        let holder = self.lease.and_then(|lease| self.replica(&lease.holder));
        let Some(voter) = holder.filter(|voter| voter.name != asking) else { return Ok(()) };

        let is_same_process = uptime(voter) >= self.age;
        if is_same_process && self.redundancy.counts(voter) && self.age < SHORT_PAUSE {
            return Err(format!("{} has its turn to stop", voter.name));
        }
        Ok(())
    }

    fn check_quorum_without(&self, name: &str) -> Result<(), String> {
        let remaining = self.redundancy.check_stop(name).map_err(|away| {
            format!("the quorum needs it while these voters are away: {}", names(&away))
        })?;
        let quorum = self.group.replicas.iter().filter(|replica| replica.voter).count() / 2 + 1;

        // A voter that is overtaken may run out of time, and then stops without a turn.
        let own = self.replica(name).filter(|own| self.redundancy.counts(own));
        let Some(own_place) = own.and_then(place_in_queue) else { return Ok(()) };
        let is_ahead =
            |voter: &&Report| place_in_queue(voter).is_some_and(|place| place < own_place);
        let (ahead, staying): (Vec<_>, Vec<_>) = remaining.into_iter().partition(is_ahead);
        if staying.len() < quorum && !mutant!(WaitingVotersOvertaken) {
            return Err(format!("these voters must stop sooner: {}", names(&ahead)));
        }
        Ok(())
    }

    fn held_rollout(&self) -> Option<&'a RestartLease> {
        self.held_lease().filter(|lease| lease.is_rollout)
    }

    /// `None` once the replicas of the lease have restarted, or have taken too long.
    fn held_lease(&self) -> Option<&'a RestartLease> {
        let lease = self.lease?;
        if !self.covered(lease).all(|replica| self.serves(replica)) {
            return (self.age < RESTART_TIME_MAX).then_some(lease);
        }

        let (done, pending): (Vec<_>, Vec<_>) =
            self.covered(lease).partition(|it| self.is_done(it, lease));
        let mut pause = done.into_iter().map(ready_time).fold(self.age, Duration::min);
        let mut pause_max =
            if lease.pause_max().is_zero() { SHORT_PAUSE } else { lease.pause_max() };
        if self.may_be_corrected(lease, &pending) {
            pause = self.covered(lease).map(ready_time).fold(self.age, Duration::min);
            pause_max = PAUSE_WITH_UNKNOWN_REVISION;
        }
        if mutant!(LeaseLapsesEarly) {
            pause = self.covered(lease).map(uptime).fold(self.age, Duration::min);
            pause_max = SHORT_PAUSE;
        }

        // Without this limit, each later restart of a pod would revive an abandoned rollout.
        let is_abandoned = self.age >= RESTART_TIME_MAX + pause_max;
        (!pending.is_empty() && pause < pause_max && !is_abandoned).then_some(lease)
    }

    /// Whether all `pending` pods have restarted with another revision than that of the lease. A
    /// release whose only pod is broken cannot reach the group, so its correction leaves the lease
    /// as it is. An eviction before the rollout looks the same, so the lease does not end at once.
    fn may_be_corrected(&self, lease: &RestartLease, pending: &[&Report]) -> bool {
        !lease.revision.is_empty() && pending.iter().all(|pod| uptime(pod) < self.age)
    }

    fn is_done(&self, replica: &Report, lease: &RestartLease) -> bool {
        // Only the revision tells an updated pod from one that was evicted before the rollout began.
        let has_restarted = if lease.revision.is_empty() {
            uptime(replica) < self.age
        } else {
            revision(replica) == lease.revision
        };
        has_restarted && self.serves(replica)
    }

    fn serves(&self, replica: &Report) -> bool {
        let is_ready = replica.status.as_ref().is_some_and(|status| !status.unready);
        is_ready && (!replica.voter || self.redundancy.counts(replica))
    }

    /// A replica that was removed from the group no longer counts.
    fn covered(&self, lease: &RestartLease) -> impl Iterator<Item = &'a Report> {
        self.group.replicas.iter().filter(|replica| lease.replicas.contains(&replica.name))
    }

    fn replica(&self, name: &str) -> Option<&'a Report> {
        self.group.replicas.iter().find(|replica| replica.name == name)
    }
}

/// Orders the voters that wait for a turn: the first is the one whose time ends first.
fn place_in_queue(voter: &Report) -> Option<(i64, i32, &str)> {
    let deadline = voter.status.as_ref()?.stop_deadline?;
    Some((deadline.seconds, deadline.nanos, &voter.name))
}

fn uptime(replica: &Report) -> Duration {
    let milliseconds = replica.status.as_ref().and_then(|status| status.uptime_ms);
    milliseconds.map_or(Duration::MAX, Duration::from_millis)
}

fn ready_time(replica: &Report) -> Duration {
    let milliseconds = replica.status.as_ref().and_then(|status| status.ready_ms);
    milliseconds.map_or_else(|| uptime(replica), Duration::from_millis)
}

fn revision(replica: &Report) -> &str {
    replica.status.as_ref().map_or("", |status| &status.pod_revision)
}

fn names(replicas: &[&Report]) -> String {
    replicas.iter().map(|replica| replica.name.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::ReplicaStatus;

    use super::*;

    const OLD: Option<u64> = Some(86_400);
    const DOWN: Option<u64> = None;

    /// Five voters with these uptimes in seconds. Those that have restarted have the revision `new`, and have
    /// needed a minute to become ready.
    fn group(uptimes: [Option<u64>; 5]) -> GroupStatus {
        let names = ["eu-0", "eu-1", "us-0", "us-1", "ap-0"];
        let replicas = names.into_iter().zip(uptimes).map(|(name, uptime)| Report {
            id: name.to_owned(),
            name: name.to_owned(),
            voter: true,
            status: uptime.map(|seconds| ReplicaStatus {
                leader: "leader".to_owned(),
                uptime_ms: Some(seconds * 1000),
                ready_ms: Some((seconds - 60) * 1000),
                pod_revision: if uptime == OLD { "old" } else { "new" }.to_owned(),
                ..ReplicaStatus::default()
            }),
            ..Report::default()
        });
        let confirmed_leader = Some("leader".to_owned());
        GroupStatus { replicas: replicas.collect(), confirmed_leader, ..GroupStatus::default() }
    }

    fn request(release: &str, revision: &str) -> TakeRestartLeaseRequest {
        TakeRestartLeaseRequest {
            holder: release.to_owned(),
            replicas: ["0", "1", "removed"].map(|ordinal| format!("{release}-{ordinal}")).into(),
            pod_revision: revision.to_owned(),
        }
    }

    fn rollout_of_eu(revision: &str) -> RestartLease {
        Turns::new(None, &group([OLD; 5]), LogTime::NEVER)
            .lease_for_rollout(&request("eu", revision))
            .unwrap()
    }

    #[test]
    fn a_rollout_holds_the_lease_until_it_is_done_idle_or_overdue() {
        for (situation, revision, seconds, first, second, is_held) in [
            ("further hooks run", "new", 590, OLD, OLD, true),
            ("cancelled", "new", 610, OLD, OLD, false),
            ("changes no pod", "old", 31, OLD, OLD, false),
            ("may still start", "", 80, OLD, OLD, true),
            ("has not started", "", 91, OLD, OLD, false),
            ("a pod is down", "old", 300, OLD, DOWN, true),
            ("a pod stays down", "new", 601, OLD, DOWN, false),
            ("a slow pod has become ready", "", 200, OLD, Some(140), true),
            ("abandoned", "", 200, OLD, Some(160), false),
            ("done", "", 200, Some(61), Some(130), false),
            ("done", "new", 200, Some(61), Some(130), false),
            ("both were evicted before their update", "newer", 200, Some(61), Some(130), true),
            ("one was evicted before its update", "newer", 500, OLD, Some(400), true),
            ("corrected without the lease", "wrong", 300, Some(151), Some(200), false),
        ] {
            let (lease, group) = (rollout_of_eu(revision), group([first, second, OLD, OLD, OLD]));
            let turns = Turns::new(Some(&lease), &group, LogTime::from_seconds(seconds));
            assert_eq!(
                turns.lease_for_rollout(&request("us", "new")).is_err(),
                is_held,
                "{situation}"
            );
            assert!(turns.lease_for_rollout(&request("eu", "new")).is_ok(), "{situation}");
        }
    }

    #[test]
    fn a_rollout_waits_for_a_restarting_voter_of_another_release() {
        let turn =
            Turns::new(None, &group([OLD; 5]), LogTime::NEVER).lease_for_stop("us-0").unwrap();
        let group = group([OLD, OLD, DOWN, OLD, OLD]);
        let rollout = |release, seconds| {
            Turns::new(Some(&turn), &group, LogTime::from_seconds(seconds))
                .lease_for_rollout(&request(release, "new"))
        };

        assert_eq!(rollout("eu", 60).unwrap_err(), "us-0 holds the restart lease");
        assert!(rollout("us", 60).is_ok());
        assert!(rollout("eu", 601).is_ok());
    }

    #[test]
    fn voters_stop_one_at_a_time_during_a_rollout_and_leave_it_its_lease() {
        let now = LogTime::from_seconds(10);
        let stop = |name, lease, uptimes| {
            Turns::new(Some(lease), &group(uptimes), now).lease_for_stop(name)
        };
        let rollout = rollout_of_eu("new");
        let turn = stop("us-0", &rollout, [OLD; 5]).unwrap();
        assert_eq!(Turns::new(Some(&turn), &group([OLD; 5]), now).holder().unwrap(), "eu");

        assert_eq!(stop("ap-0", &turn, [OLD; 5]).unwrap_err(), "us-0 has its turn to stop");
        assert!(stop("ap-0", &turn, [OLD, OLD, DOWN, OLD, OLD]).is_ok());
        assert_eq!(
            stop("eu-0", &turn, [OLD, DOWN, DOWN, OLD, OLD]).unwrap_err(),
            "the quorum needs it while these voters are away: eu-1, us-0"
        );
    }
}
