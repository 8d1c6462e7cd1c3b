//! Whose turn it is to restart.
//!
//! One lease orders two things. Rollouts exclude each other, so that a wrong value reaches only one
//! release. Voters stop one at a time, so that each can count the others. The two are independent: a voter
//! that stops during a rollout becomes the holder, and leaves the replicas of that rollout in the lease.

use std::time::Duration;

use muster_hooks::mutant;
use muster_log::RestartLease;
use muster_state::LogTime;
use muster_system::saturating_cast;

use super::redundancy::{LinkTable, Voter, check_stop, shortfalls};

/// After this time, a replica that has not returned counts as failed, not as restarting.
const RESTART_TIME_MAX: Duration = Duration::from_mins(10);

// How long a holder may pause before its next pod. Only such a pause ends a lease that restarts nothing.
/// Pods will certainly restart, perhaps after further hooks and sync waves.
const PAUSE_WITH_NEW_REVISION: Duration = Duration::from_mins(10);
/// Two such leases fit into the four minutes for which the third region's check waits.
const PAUSE_WITH_UNKNOWN_REVISION: Duration = Duration::from_secs(90);
/// For a single voter, and for an upgrade that restarts pods only if a post-renderer has changed them.
const SHORT_PAUSE: Duration = Duration::from_secs(30);

/// What a replica has reported about its process.
#[derive(Debug)]
pub struct Report<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub is_voter: bool,
    pub is_ready: bool,
    /// The maximum if it is not known.
    pub uptime: Duration,
    /// For how long it has been ready.
    pub ready_time: Duration,
    /// That of its pod.
    pub revision: &'a str,
    /// When it stops even without a turn, if it waits for one.
    pub stop_deadline: Option<LogTime>,
}

/// What is known about all replicas.
#[derive(Debug)]
pub struct Group<'a> {
    pub replicas: Vec<Report<'a>>,
    pub voters: Vec<Voter<&'a str>>,
    pub leader: Option<&'a str>,
    pub links: LinkTable<&'a str>,
}

/// A release that wants to restart its pods.
#[derive(Clone, Debug)]
pub struct Rollout {
    pub holder: String,
    pub replicas: Vec<String>,
    /// Empty if it is not known.
    pub pod_revision: String,
}

/// The stored lease, together with what the replicas have reported since it was read.
#[derive(Debug)]
pub struct Turns<'a> {
    lease: Option<&'a RestartLease>,
    group: Group<'a>,
    /// The IDs of the voters that do not count.
    away: Vec<&'a str>,
    /// The time since the lease was granted.
    age: Duration,
}

impl<'a> Turns<'a> {
    /// `now` must precede the reports of the `group`, so that no uptime looks shorter than it is.
    pub fn new(lease: Option<&'a RestartLease>, group: Group<'a>, now: LogTime) -> Turns<'a> {
        let age = lease.map_or(Duration::MAX, |lease| now - lease.granted());
        let away = shortfalls(&group.voters, group.leader, &group.links).into_keys().collect();
        Turns { lease, group, away, age }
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
    pub fn lease_for_rollout(&self, rollout: &Rollout) -> Result<RestartLease, String> {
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
            self.replica(name).is_some_and(|pod| pod.revision != rollout.pod_revision)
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
        let replicas = remaining.map(|pod| pod.name.to_owned()).collect();
        Ok(RestartLease { holder, replicas, ..rollout.clone() })
    }

    /// Fails while a voter other than `asking` has its turn, but still looks as if it would stay.
    fn check_no_voter_is_leaving(&self, asking: &str) -> Result<(), String> {
        let holder = self.lease.and_then(|lease| self.replica(&lease.holder));
        let Some(voter) = holder.filter(|voter| voter.name != asking) else { return Ok(()) };

        let is_same_process = voter.uptime >= self.age;
        if is_same_process && self.counts(voter) && self.age < SHORT_PAUSE {
            return Err(format!("{} has its turn to stop", voter.name));
        }
        Ok(())
    }

    fn check_quorum_without(&self, name: &str) -> Result<(), String> {
        let Group { replicas, voters, leader, links } = &self.group;
        let id = self.replica(name).filter(|it| it.is_voter).map_or("", |it| it.id);
        let remaining = check_stop(id, voters, *leader, links).map_err(|away| {
            let away: Vec<_> = replicas.iter().filter(|it| away.contains_key(it.id)).collect();
            format!("the quorum needs it while these voters are away: {}", names(&away))
        })?;
        let remaining = replicas.iter().filter(|it| remaining.contains(&it.id));
        let quorum = voters.len() / 2 + 1;

        // A voter that is overtaken may run out of time, and then stops without a turn.
        let own = self.replica(name).filter(|own| self.counts(own));
        let Some(own_place) = own.and_then(place_in_queue) else { return Ok(()) };
        let is_ahead =
            |voter: &&Report<'_>| place_in_queue(voter).is_some_and(|place| place < own_place);
        let (ahead, staying): (Vec<_>, Vec<_>) = remaining.partition(is_ahead);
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
        let mut pause = done.into_iter().map(|it| it.ready_time).fold(self.age, Duration::min);
        let mut pause_max =
            if lease.pause_max().is_zero() { SHORT_PAUSE } else { lease.pause_max() };
        if self.may_be_corrected(lease, &pending) {
            pause = self.covered(lease).map(|it| it.ready_time).fold(self.age, Duration::min);
            pause_max = PAUSE_WITH_UNKNOWN_REVISION;
        }
        if mutant!(LeaseLapsesEarly) {
            pause = self.covered(lease).map(|it| it.uptime).fold(self.age, Duration::min);
            pause_max = SHORT_PAUSE;
        }

        // Without this limit, each later restart of a pod would revive an abandoned rollout.
        let is_abandoned = self.age >= RESTART_TIME_MAX + pause_max;
        (!pending.is_empty() && pause < pause_max && !is_abandoned).then_some(lease)
    }

    /// Whether all `pending` pods have restarted with another revision than that of the lease. A
    /// release whose only pod is broken cannot reach the group, so its correction leaves the lease
    /// as it is. An eviction before the rollout looks the same, so the lease does not end at once.
    fn may_be_corrected(&self, lease: &RestartLease, pending: &[&Report<'_>]) -> bool {
        !lease.revision.is_empty() && pending.iter().all(|pod| pod.uptime < self.age)
    }

    fn is_done(&self, replica: &Report<'_>, lease: &RestartLease) -> bool {
        // Only the revision tells an updated pod from one that was evicted before the rollout began.
        let has_restarted = if lease.revision.is_empty() {
            replica.uptime < self.age
        } else {
            replica.revision == lease.revision
        };
        has_restarted && self.serves(replica)
    }

    fn serves(&self, replica: &Report<'_>) -> bool {
        replica.is_ready && (!replica.is_voter || self.counts(replica))
    }

    fn counts(&self, replica: &Report<'_>) -> bool {
        replica.is_voter && !self.away.contains(&replica.id)
    }

    /// A replica that was removed from the group no longer counts.
    fn covered(&self, lease: &RestartLease) -> impl Iterator<Item = &Report<'a>> {
        self.group
            .replicas
            .iter()
            .filter(|replica| lease.replicas.iter().any(|name| name == replica.name))
    }

    fn replica(&self, name: &str) -> Option<&Report<'a>> {
        self.group.replicas.iter().find(|replica| replica.name == name)
    }
}

/// Orders the voters that wait for a turn: the first is the one whose time ends first.
fn place_in_queue<'a>(voter: &Report<'a>) -> Option<(LogTime, &'a str)> {
    Some((voter.stop_deadline?, voter.name))
}

fn names(replicas: &[&Report<'_>]) -> String {
    replicas.iter().map(|replica| replica.name).collect::<Vec<_>>().join(", ")
}
