//! `muster upgrade prepare`: what Kubernetes cannot check before it updates a `StatefulSet`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use muster_base::net::error_reason::ErrorReason;
use muster_proto::v1::{GroupStatus, TakeRestartLeaseRequest, TransferLeaderRequest};
use muster_state::level::NEWEST;
use muster_text::escape::escape;
use muster_text::go_duration;
use muster_views::group_health::Redundancy;
use tokio::time::Instant;
use tonic::Status;

use super::check::Acceptance;
use super::losses::NewSettings;
use super::presence::{self, Presence};
use super::update_check::{UpdateCheck, Verdict};
use super::{not_healthy, obstacles, skipping};
use crate::client::connect::{Invocation, Server};
use crate::client::group_wait::{observe_group, wait_for_any_replica};
use crate::client::remote::{Connection, request_failure};
use crate::output::{self, Exit, Failure};
use crate::own_program;
use crate::replica::health::health_of;

/// Also after the time limit: the first connections may reach a replica that hangs.
const ATTEMPTS_MIN: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Stays below the rate limit for wrong tokens.
const REFUSED_DELAY: Duration = Duration::from_secs(5);

const CHECK_NETWORK: &str =
    "check that network policies and the mesh allow this pod to reach the DNS and the Service";
const SKIP_FOR_NEW_ADDRESS: &str = "if this update changes the certificate, the TLS mode or the \
    Service, make sure with helm test that the group is healthy, and then run helm upgrade \
    --no-hooks (or set upgrade.check: false); that can cost the quorum if a replica is down";
const REPAIR_FIRST: &str = "repair the group first, and restart no other pod until then; a pod that \
    is Pending needs a free node, so uncordon or add one";
const COST_OF_SKIPPING: &str = "helm upgrade --no-hooks skips this check, and so does helm rollback \
    --no-hooks. Kubernetes 1.37 and later then replaces the unready pods first, which is safe if the \
    update repairs them. An earlier Kubernetes stops a healthy pod first: without a quorum, Muster \
    has an outage until that pod is ready again";
const REVERT_AT_ONCE: &str = "if the rollout stops at a pod, revert it at once: from Kubernetes 1.37, \
    every other pod that is unready for a moment gets the new values too, unless upgrade.guard is set\n";
/// The hook cannot know whether it runs for an upgrade or for a rollback.
const PENDING_ROLLBACK: &str = "if this was a rollback, also by --atomic, Helm now refuses upgrades \
    (pending-rollback): run helm rollback RELEASE REVISION --no-hooks with the revision that the \
    pods run, which restarts nothing; helm history RELEASE lists the revisions";

#[derive(Debug, Args)]
#[command(
    about = "Check that a StatefulSet can be updated to this release, and make its pod 0 the \
                   leader, which is replaced last. The Helm chart runs this before each upgrade"
)]
pub(crate) struct Prepare {
    /// Its name: the replicas are NAME-0, NAME-1 and so on.
    #[arg(long, value_name = "NAME")]
    statefulset: String,
    /// Its number of replicas after the update.
    #[arg(long, value_name = "COUNT")]
    replicas: u32,
    /// Time limit for the group to respond, and to become healthy. A group with further releases restarts
    /// one at a time, so this also limits the wait for the others. Running replicas get twice as long
    /// to load a new certificate or root token.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration::parse)]
    timeout: Duration,
    /// The pod-revision of the replicas after the update. With it, an update that restarts no pod passes,
    /// and the restart lease lasts exactly until all pods are updated.
    #[arg(long, env = "MUSTER_POD_REVISION", value_name = "TEXT")]
    pod_revision: Option<String>,
    /// The lowest ordinal that the update replaces.
    #[arg(long, env = "MUSTER_UPGRADE_PARTITION", value_name = "ORDINAL", default_value_t = 0)]
    partition: u32,
    /// First check the settings in this command's environment, as `muster serve --check-values` does.
    #[arg(long, env = "MUSTER_UPGRADE_CHECK_VALUES")]
    check_values: bool,
    /// An admission policy keeps a stopped rollout from spreading, so print no warning about that.
    #[arg(long, env = "MUSTER_UPGRADE_HAS_GUARD")]
    has_guard: bool,
    /// The new list of connectors, if the replicas read it from a file. Only their IDs are used.
    #[arg(long, env = "MUSTER_UPGRADE_CONNECTORS", value_name = "YAML", hide_env_values = true)]
    connectors: Option<String>,
    #[command(flatten)]
    lockouts: Acceptance,
    #[command(flatten)]
    connection: Connection,
}

impl Prepare {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        self.check(invocation).await.map_err(|failure| failure.hint(PENDING_ROLLBACK))
    }

    async fn check(mut self, invocation: &Invocation) -> Result<(), Failure> {
        if self.check_values {
            check_values()?;
        }

        // The update may be the one that creates their Secrets.
        self.connection.ignore_missing_files();
        output::data(&format!("checking the group of {}\n", escape(&self.statefulset)))?;
        let Some((server, group)) = self.find_group(invocation).await? else { return Ok(()) };
        check_feature_level(&group)?;
        skipping::check_group(&group)?;
        if health_of(&group).leader.is_some() {
            let settings = NewSettings::of_pods(self.connectors.as_deref());
            self.lockouts.check_group(&server, &group, &settings).await?;
        }
        let mut check = UpdateCheck::new(&self.statefulset, self.pod_revision.clone());
        self.check_scale_down(&check, &group)?;

        let deadline = Instant::now() + self.timeout;
        if let Some(holder) = check.other_holder(&group) {
            output::data(&format!("{} holds the restart lease\n", escape(holder)))?;
        }
        let (server, group) = loop {
            let accept =
                |group: &GroupStatus| !matches!(check.judge(group, false), Verdict::Wait(_));
            let time_left = deadline.saturating_duration_since(Instant::now());
            let (server, group) =
                wait_for_any_replica(&self.connection, invocation, time_left, accept).await?;

            let now = Instant::now();
            let is_time_over = now >= deadline || invocation.deadline.is_some_and(|end| end <= now);
            let found = match check.judge(&group, is_time_over) {
                Verdict::Wait(found) => found,
                Verdict::RestartsNoPod(faults) => {
                    let faults = escape(&faults.join("; ")).into_owned();
                    output::write_stderr_line(&format!("warning: {faults}"));
                    return output::data("the update restarts no running pod, so it may start\n");
                }
                Verdict::MayStart => {
                    self.take_lease(&check, &server, &group).await?.into_iter().collect()
                }
                Verdict::MayStartWithoutLease => {
                    self.take_lease(&check, &server, &group).await?;
                    Vec::new()
                }
            };
            if found.is_empty() {
                break (server, group);
            }
            if is_time_over {
                return Err(refusal(&check, &group, found));
            }
            output::data(&format!("waiting: {}\n", escape(&found.join("; "))))?;
            tokio::time::sleep(RETRY_DELAY).await;
        };
        lead_with_last_pod(&check, &server, &group).await?;
        tokio::time::sleep(check.time_until_available(&group)).await;
        if !self.has_guard {
            output::data(REVERT_AT_ONCE)?;
        }
        output::data("the group is ready for the update\n")
    }

    /// `None` if no replica serves: the update cannot cause an outage then, and may end one.
    async fn find_group(
        &self,
        invocation: &Invocation,
    ) -> Result<Option<(Server, GroupStatus)>, Failure> {
        let started = Instant::now();
        let addresses = self.connection.addresses()?;
        let mut attempts = 0;
        loop {
            let failure = match observe_group(&self.connection, invocation).await {
                Ok(found) => return Ok(Some(found)),
                Err(failure) => failure,
            };
            attempts += 1;
            let is_past_deadline = invocation.deadline.is_some_and(|end| end <= Instant::now());
            let has_waited = |limit| {
                is_past_deadline || (started.elapsed() >= limit && attempts >= ATTEMPTS_MIN)
            };

            // This pod has a changed Secret at once, and the replicas up to two minutes later.
            let are_secrets_loaded = has_waited(self.timeout.saturating_mul(2));
            if !failure.is_no_response() {
                if are_secrets_loaded {
                    return Err(failure);
                }
                output::data(&format!("retrying: {}\n", escape(&failure.summary())))?;
                tokio::time::sleep(REFUSED_DELAY.min(self.timeout)).await;
                continue;
            }

            let (is_final, finding) = match presence::find(&self.statefulset, &addresses).await {
                Presence::Absent(evidence) => {
                    output::data(&format!(
                        "no replica is serving, nothing to check: {evidence}\n"
                    ))?;
                    return Ok(None);
                }
                Presence::Present(evidence) => (are_secrets_loaded, evidence),
                Presence::Unknown(reason) => (has_waited(self.timeout), reason),
            };
            if is_final {
                let unchecked = Failure::new("cannot check the group, which may be running");
                let unchecked = unchecked.cause(failure.summary()).cause(finding);
                return Err(unchecked.hint(CHECK_NETWORK).hint(SKIP_FOR_NEW_ADDRESS));
            }
            if attempts == 1 {
                output::data(&format!("retrying: {}\n", escape(&failure.summary())))?;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns why this release must wait for its turn.
    async fn take_lease(
        &self,
        check: &UpdateCheck,
        server: &Server,
        group: &GroupStatus,
    ) -> Result<Option<String>, Failure> {
        let replaced =
            check.pods(group).filter(|pod| check.ordinal(&pod.name) >= Some(self.partition));
        let replicas: Vec<String> = replaced.map(|pod| pod.name.clone()).collect();
        if replicas.is_empty() || !check.shares_group(group) || health_of(group).leader.is_none() {
            return Ok(None);
        }

        let request = TakeRestartLeaseRequest {
            holder: self.statefulset.clone(),
            replicas,
            pod_revision: self.pod_revision.clone().unwrap_or_default(),
        };
        match server.call(server.replica().take_restart_lease(request)).await {
            Ok(response) if response.obstacle.is_empty() => {
                output::data("took the restart lease\n")?;
            }
            Ok(response) => return Ok(Some(response.obstacle)),
            Err(status) if lacks_auth(&status) => (),
            Err(status) => {
                return Ok(Some(
                    request_failure(server, "cannot take the restart lease at", &status).summary(),
                ));
            }
        }
        Ok(None)
    }

    /// A deleted pod remains a member, and counts as a failed one.
    fn check_scale_down(&self, check: &UpdateCheck, group: &GroupStatus) -> Result<(), Failure> {
        let names = group.replicas.iter().map(|it| it.name.as_str());
        let surplus: Vec<&str> =
            names.filter(|name| check.ordinal(name) >= Some(self.replicas)).collect();
        if surplus.is_empty() {
            return Ok(());
        }
        let what = format!("the update would delete members of the group: {}", surplus.join(", "));
        let remove = |pair: &[&str]| format!("muster replica remove {}", pair.join(" "));
        let commands: Vec<String> = surplus.chunks(2).map(remove).collect();
        Err(Failure::new(what).hint(commands.join("; ")))
    }
}

/// A group without auth refuses this pod, but has no users either who would notice an election.
fn lacks_auth(status: &Status) -> bool {
    ErrorReason::of(status) == Some(ErrorReason::AuthInactive)
}

fn check_values() -> Result<(), Failure> {
    let errors = own_program::configuration_errors(&["--check-values".into()], BTreeMap::new())?;
    let Some(errors) = errors else { return Ok(()) };
    let failure =
        Failure::new("no pod was changed, because the replicas would refuse the new values");
    let failure = errors.into_iter().fold(failure, Failure::cause);
    Err(failure.hint("correct the values, and repeat the upgrade").exit(Exit::InvalidConfig))
}

fn refusal(check: &UpdateCheck, group: &GroupStatus, found: Vec<String>) -> Failure {
    let Some(holder) = check.other_holder(group).map(escape) else {
        return not_healthy(found).hint(REPAIR_FIRST).hint(COST_OF_SKIPPING);
    };

    let repeat = format!(
        "repeat this update when {holder} has restarted; if a value has broken its pod, correct that release first"
    );
    if obstacles(group, None).is_empty() {
        let failure = Failure::new("it is not this release's turn yet").exit(Exit::Degraded);
        return found.into_iter().fold(failure, Failure::cause).hint(repeat);
    }
    not_healthy(found).hint(repeat).hint(REPAIR_FIRST).hint(COST_OF_SKIPPING)
}

async fn lead_with_last_pod(
    check: &UpdateCheck,
    server: &Server,
    group: &GroupStatus,
) -> Result<(), Failure> {
    let Some(leader) = health_of(group).leader else { return Ok(()) };
    let pods = || group.replicas.iter().filter_map(|it| Some((check.ordinal(&it.name)?, it)));
    // A leader in another StatefulSet is not replaced at all.
    let is_replaced_early = pods().any(|(ordinal, it)| ordinal > 0 && it.id == leader);
    let last = pods().find(|(ordinal, it)| *ordinal == 0 && it.voter && is_replaced_early);
    let Some((_, last)) = last else { return Ok(()) };
    if !Redundancy::of(group).can_replace_leader(last) {
        return Ok(());
    }
    let request = TransferLeaderRequest { to: last.id.clone() };
    match server.call(server.replica().transfer_leader(request)).await {
        Ok(_) => output::data(&format!("transferred leadership to {}\n", escape(&last.name))),
        Err(status) if lacks_auth(&status) => Ok(()),
        Err(status) => Err(request_failure(server, "cannot transfer the leadership of", &status)),
    }
}

fn check_feature_level(group: &GroupStatus) -> Result<(), Failure> {
    let levels = group.replicas.iter().flat_map(|it| &it.status).map(|it| it.feature_level);
    let Some(level) = levels.max().filter(|level| *level > NEWEST) else { return Ok(()) };
    let what = format!(
        "the group uses feature level {level}, but release {} supports only {NEWEST}",
        env!("CARGO_PKG_VERSION")
    );
    Err(Failure::new(what)
        .hint("keep the newer release")
        .hint("or restore a snapshot from before its upgrade, which loses all later writes")
        .exit(Exit::InvalidConfig))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::health::tests::{group, report};

    #[test]
    fn a_downgrade_below_the_feature_level_is_refused() {
        let at_level = |level| {
            let mut replica = report("a", Some("a"));
            replica.status.as_mut().unwrap().feature_level = level;
            check_feature_level(&group(vec![replica]))
        };
        at_level(NEWEST).unwrap();
        let refusal = at_level(NEWEST + 1).unwrap_err();
        assert!(refusal.text().ends_with(&format!("supports only {NEWEST}")), "{refusal:?}");
    }
}
