//! When the `StatefulSet` of a Helm release may be updated. Up to 1.36, Kubernetes replaces its pods from
//! the highest ordinal to 0, and starts even if other pods are down. From 1.37, it first replaces all
//! unavailable pods at once. A feature gate selects the rule, so the check must be right under both.
//!
//! A release with a broken pod goes first if the quorum survives the stop of its highest pod. If several
//! releases have unavailable pods and none has the lease, only one whose highest pod is broken passes, at
//! the end of its time. If no replica responds, the check passes only if the DNS shows no ready pod.

use std::time::Duration;

use muster_hooks::mutant;
use muster_proto::v1::{GroupStatus, Report};
use muster_views::group_health::Redundancy;

use super::{obstacles, unavailability};
use crate::replica::health::health_of;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// From a replica's readiness until the controller knows of it: the startup probe, the readiness probe,
/// and the update of the pod's status.
const PROBE_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The update may start once it has the restart lease, if the group has further releases.
    MayStart,
    /// The update may start even if it cannot get the lease.
    MayStartWithoutLease,
    /// The group has these faults, but the update restarts no running pod. It may be their repair, as
    /// when it corrects a firewall.
    RestartsNoPod(Vec<String>),
    Wait(Vec<String>),
}

/// One check, which looks at the group repeatedly until its time is over.
#[derive(Debug)]
pub struct UpdateCheck {
    statefulset: String,
    /// Of the pods after the update, if it is known.
    pod_revision: Option<String>,
    /// The pod that is replaced first was broken at every look. An evicted pod would have returned.
    is_first_pod_lost: bool,
}

impl UpdateCheck {
    pub fn new(statefulset: &str, pod_revision: Option<String>) -> UpdateCheck {
        UpdateCheck { statefulset: statefulset.to_owned(), pod_revision, is_first_pod_lost: true }
    }

    pub fn judge(&mut self, group: &GroupStatus, is_time_over: bool) -> Verdict {
        let first = self.pods(group).max_by_key(|pod| self.ordinal(&pod.name));
        let is_first_broken = first.is_some_and(is_broken);
        self.is_first_pod_lost &= is_first_broken;

        // Such an update cannot increase the number of broken pods. Other releases may be waiting for just
        // that, so they prevent it only while their rollout has the lease, which ends by itself.
        if is_first_broken && self.shares_group(group) {
            let has_leader = health_of(group).leader.is_some();
            let is_replica = |name| group.replicas.iter().any(|replica| replica.name == name);
            let has_other_rollout =
                self.other_holder(group).is_some_and(|holder| !is_replica(holder));
            if !has_leader || (is_time_over && self.is_first_pod_lost && !has_other_rollout) {
                return Verdict::MayStartWithoutLease;
            }
        }

        let excused = first.filter(|pod| stops_rollout(pod)).map(|pod| pod.name.as_str());
        let mut found = obstacles(&with_refusals_ignored(group, |name| self.is_own(name)), excused);
        found.extend(
            self.other_holder(group).map(|holder| format!("{holder} holds the restart lease")),
        );
        if mutant!(OnlyHighestPodCorrected) && !is_first_broken && !found.is_empty() {
            return Verdict::Wait(found);
        }
        if found.is_empty() || self.is_safe_correction(group, first) {
            return Verdict::MayStart;
        }
        // A post-renderer can change the pods without changing their revision, so another release keeps
        // its turn for as long as possible.
        if self.restarts_no_pod(group) && (self.other_holder(group).is_none() || is_time_over) {
            return Verdict::RestartsNoPod(found);
        }
        Verdict::Wait(found)
    }

    /// Whether all pods that respond have the new revision already. The version shows an image that a
    /// post-renderer has replaced, because this check runs with the new image.
    fn restarts_no_pod(&self, group: &GroupStatus) -> bool {
        let Some(revision) = &self.pod_revision else { return false };
        let mut running = self.pods(group).filter_map(|pod| pod.status.as_ref()).peekable();
        running.peek().is_some()
            && running.all(|pod| pod.pod_revision == *revision && pod.version == VERSION)
    }

    /// How long until Kubernetes counts all ready pods as available. From 1.37, it would otherwise stop
    /// them together.
    pub fn time_until_available(&self, group: &GroupStatus) -> Duration {
        let ready = self.pods(group).filter(|pod| is_ready(pod));
        let Some(shortest) = ready.filter_map(|pod| pod.status.as_ref()?.ready_ms).min() else {
            return Duration::ZERO;
        };
        PROBE_DELAY.saturating_sub(Duration::from_millis(shortest))
    }

    /// Whether this release has an unavailable pod, no other release needs to go first, and the quorum
    /// survives the stop of the `first` pod.
    fn is_safe_correction(&self, group: &GroupStatus, first: Option<&Report>) -> bool {
        let Some(leader) = health_of(group).leader else { return false };
        let redundancy = Redundancy::of(group);
        let unavailable =
            group.replicas.iter().filter(|it| unavailability(it, &redundancy, &leader).is_some());
        // A rollout does not stop at a pod whose link to a peer has broken after its start.
        let (own, foreign): (Vec<_>, Vec<_>) =
            unavailable.partition(|it| self.is_own(&it.name) && stops_rollout(it));

        // The pod of another release may be broken by the very values of this update, while this release's
        // pod is only evicted. That is impossible if the unfinished rollout is its own.
        let is_own_rollout = group.restart_lease_holder == self.statefulset;
        let is_only_fault =
            foreign.is_empty() && self.other_holder(group).is_none() && group.change.is_empty();

        let keeps_quorum = redundancy.check_stop(first.map_or("", |pod| &pod.name)).is_ok();

        !own.is_empty() && (is_own_rollout || is_only_fault) && keeps_quorum
    }

    pub(super) fn ordinal(&self, name: &str) -> Option<u32> {
        name.strip_prefix(&self.statefulset)?.strip_prefix('-')?.parse().ok()
    }

    fn is_own(&self, name: &str) -> bool {
        self.ordinal(name).is_some()
    }

    pub(super) fn pods<'a>(&self, group: &'a GroupStatus) -> impl Iterator<Item = &'a Report> {
        group.replicas.iter().filter(|replica| self.is_own(&replica.name))
    }

    pub(super) fn shares_group(&self, group: &GroupStatus) -> bool {
        (1..group.replicas.len()).contains(&self.pods(group).count())
    }

    /// The holder of the restart lease, if that belongs to another release.
    pub(super) fn other_holder<'a>(&self, group: &'a GroupStatus) -> Option<&'a str> {
        let holder = group.restart_lease_holder.as_str();
        let is_own = holder == self.statefulset || self.is_own(holder);
        if holder.is_empty() || is_own { None } else { Some(holder) }
    }
}

fn is_ready(pod: &Report) -> bool {
    pod.status.as_ref().is_some_and(|status| !status.unready && !status.draining)
}

/// Whether the pod fails its readiness probe, which is stricter after a start.
fn stops_rollout(pod: &Report) -> bool {
    !is_ready(pod) || pod.status.as_ref().is_some_and(|status| status.holds_rollout)
}

/// A pod that is only stopping or looking for its leader is not broken.
fn is_broken(pod: &Report) -> bool {
    match &pod.status {
        Some(status) => status.unready && !status.draining && !status.leader.is_empty(),
        None => true,
    }
}

/// A pod that has only refused its configuration still votes, and the update is what repairs it.
/// The refusal by a pod of another release counts, because this update may bring the same values.
fn with_refusals_ignored(group: &GroupStatus, is_own: impl Fn(&str) -> bool) -> GroupStatus {
    let mut group = group.clone();
    let pods = group.replicas.iter_mut().filter(|replica| is_own(&replica.name));
    for status in pods.flat_map(|replica| &mut replica.status) {
        // The most important problem comes first.
        if status.problem_labels.first().is_some_and(|label| label == "configuration_refused") {
            status.unready = false;
        }
    }
    group
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::{Contact, MemberStatus};

    use super::*;
    use crate::replica::health::tests::{group, report};

    fn five_voters(down: &[&str], holder: &str) -> GroupStatus {
        let names = ["ap-0", "eu-0", "eu-1", "us-0", "us-1"];
        let replicas = names.map(|name| report(name, (!down.contains(&name)).then_some("us-0")));
        GroupStatus { restart_lease_holder: holder.to_owned(), ..group(replicas.into()) }
    }

    #[test]
    fn a_release_may_correct_itself_while_the_quorum_survives() {
        for (down, holder, may_start) in [
            (&["eu-1"][..], "", true),
            (&["eu-0"], "", true),
            (&["eu-0", "eu-1"], "", true),
            (&["eu-1", "ap-0"], "eu", true),
            (&["eu-0", "ap-0"], "eu", false),
            (&["eu-1", "ap-0"], "ap", false),
            (&["eu-0"], "us", false),
            (&["ap-0"], "eu", false),
        ] {
            let verdict = UpdateCheck::new("eu", None).judge(&five_voters(down, holder), false);
            assert_eq!(verdict == Verdict::MayStart, may_start, "{down:?}, {holder}: {verdict:?}");
        }
    }

    #[test]
    fn a_broken_link_prevents_the_update_unless_it_has_stopped_the_rollout() {
        let mut replicas = ["m-0", "m-1", "m-2"].map(|name| report(name, Some("m-0")));
        for (at, peer) in [(1, "m-2"), (2, "m-1")] {
            let contact = Contact::Silent.into();
            let member = MemberStatus { id: peer.to_owned(), contact, ..MemberStatus::default() };
            replicas[at].status.as_mut().unwrap().members = vec![member];
        }
        let mut group = group(replicas.into());
        let Verdict::Wait(found) = UpdateCheck::new("m", None).judge(&group, true) else {
            panic!("the update may start");
        };
        assert!(found[0].starts_with("m-1 and m-2 cannot exchange"), "{found:?}");

        group.replicas[2].status.as_mut().unwrap().holds_rollout = true;
        assert_eq!(UpdateCheck::new("m", None).judge(&group, true), Verdict::MayStart);
    }

    #[test]
    fn an_update_that_restarts_no_running_pod_passes_despite_faults_elsewhere() {
        let judge = |revisions: [&str; 2], version: &str| {
            let mut group = five_voters(&["ap-0"], "");
            for (pod, revision) in group.replicas[1..3].iter_mut().zip(revisions) {
                let status = pod.status.as_mut().unwrap();
                status.pod_revision = revision.to_owned();
                status.version = version.to_owned();
            }
            UpdateCheck::new("eu", Some("new".to_owned())).judge(&group, false)
        };
        assert!(matches!(judge(["new", "new"], VERSION), Verdict::RestartsNoPod(_)));
        assert!(matches!(judge(["old", "new"], VERSION), Verdict::Wait(_)));
        assert!(matches!(judge(["new", "new"], "0.1.0"), Verdict::Wait(_)));
    }

    #[test]
    fn the_check_waits_for_the_pod_that_became_ready_last() {
        let mut group = five_voters(&[], "");
        for (pod, seconds) in group.replicas.iter_mut().zip([0, 4, 60, 0, 0]) {
            pod.status.as_mut().unwrap().ready_ms = Some(seconds * 1000);
        }
        let wait = UpdateCheck::new("eu", None).time_until_available(&group);
        assert_eq!(wait, Duration::from_secs(1));
    }

    #[test]
    fn two_broken_releases_do_not_block_each_other_for_good() {
        let during_rollout = five_voters(&["eu-1", "ap-0"], "ap");
        assert!(matches!(
            UpdateCheck::new("eu", None).judge(&during_rollout, true),
            Verdict::Wait(_)
        ));

        let both_broken = five_voters(&["eu-1", "ap-0"], "");
        assert_eq!(
            UpdateCheck::new("eu", None).judge(&both_broken, true),
            Verdict::MayStartWithoutLease
        );

        let mut evicted_meanwhile = UpdateCheck::new("eu", None);
        evicted_meanwhile.judge(&five_voters(&["ap-0"], ""), false);
        assert!(matches!(evicted_meanwhile.judge(&both_broken, true), Verdict::Wait(_)));
    }

    #[test]
    fn a_refused_configuration_does_not_prevent_its_rollback() {
        for (label, expected) in [("configuration_refused", 0), ("disk_hangs", 1)] {
            let mut unready = report("b", Some("a"));
            let status = unready.status.as_mut().unwrap();
            status.unready = true;
            status.problem_labels.push(label.to_owned());

            let group = group(vec![report("a", Some("a")), unready, report("c", Some("a"))]);
            let found = |is_own| obstacles(&with_refusals_ignored(&group, |_| is_own), None).len();
            assert_eq!(found(true), expected, "{label}");
            assert_eq!(found(false), 1, "{label} in another release");
        }
    }
}
