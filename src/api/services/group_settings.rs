//! Changes of the group that are no membership changes. Most have an RPC of their own, and
//! `Membership/Configure` accepts several at once.

use std::time::Duration;

use muster_base::runtime::clock;
use muster_cluster::group::MembershipError;
use muster_cluster::members::{LeaderPreference, Timeouts};
use muster_proto::v1;
use muster_proto::v1::{ConfigureMembershipRequest, ReencryptedSecrets};
use muster_replica::Call;
use muster_replica::status::partly_done;
use muster_state::level;
use muster_views::upgrade::PendingUpgrade;
use prost_types::Timestamp;
use tonic::Status;

use super::membership::membership_error;
use super::replica::ReplicaService;

pub(crate) enum GroupChange {
    Timeouts(v1::RaftTimeouts),
    LeaderPreference(v1::LeaderPreference),
    TargetVoters(u32),
    DeadAfter { seconds: u64 },
    AcceptClock(Timestamp),
    ReencryptSecrets,
    FinalizeUpgrade,
}

impl GroupChange {
    pub(crate) fn all_of(request: ConfigureMembershipRequest) -> Vec<GroupChange> {
        let changes = [
            request.voters.map(GroupChange::TargetVoters),
            request.dead_after_seconds.map(|seconds| GroupChange::DeadAfter { seconds }),
            request.accept_clock.map(GroupChange::AcceptClock),
            request.leader_preference.map(GroupChange::LeaderPreference),
            request.timeouts.map(GroupChange::Timeouts),
            request.reencrypt_secrets.then_some(GroupChange::ReencryptSecrets),
        ];
        changes.into_iter().flatten().collect()
    }

    fn describe(&self) -> String {
        match self {
            GroupChange::Timeouts(it) => format!(
                "election timeout {} ms, heartbeat interval {} ms",
                it.election_ms, it.heartbeat_ms
            ),
            GroupChange::LeaderPreference(it) => format!(
                "preferred regions [{}] every {} s",
                it.regions.join(" "),
                it.interval_seconds
            ),
            GroupChange::TargetVoters(voters) => format!("target voters {voters}"),
            GroupChange::DeadAfter { seconds } => format!("dead after {seconds} s"),
            GroupChange::AcceptClock(until) => format!("clocks accepted up to {until}"),
            GroupChange::ReencryptSecrets => "stored secrets re-encrypted".to_owned(),
            GroupChange::FinalizeUpgrade => format!("upgrade to feature level {}", level::NEWEST),
        }
    }

    fn check(&self) -> Result<(), Status> {
        let checked = match self {
            GroupChange::Timeouts(it) => fixed_timeouts(*it).map_or(Ok(()), Timeouts::check),
            GroupChange::LeaderPreference(it) => leader_preference(it).check(),
            GroupChange::AcceptClock(until) => return accepted_time(until).map(drop),
            GroupChange::TargetVoters(_)
            | GroupChange::DeadAfter { .. }
            | GroupChange::FinalizeUpgrade
            | GroupChange::ReencryptSecrets => Ok(()),
        };
        checked.map_err(|rejection| membership_error(MembershipError::Rejected(rejection)))
    }

    async fn apply(
        &self,
        service: &ReplicaService,
        call: &Call,
    ) -> Result<Option<ReencryptedSecrets>, Status> {
        let group = service.server.replica.group();
        let deadline = call.deadline;
        let changed = match self {
            GroupChange::Timeouts(it) => group.set_timeouts(fixed_timeouts(*it), deadline).await,
            GroupChange::LeaderPreference(it) => {
                group.set_leader_preference(leader_preference(it), deadline).await
            }
            GroupChange::TargetVoters(voters) => group.set_target_voters(*voters, deadline).await,
            GroupChange::DeadAfter { seconds } => {
                let silence = (*seconds > 0).then_some(Duration::from_secs(*seconds));
                group.set_dead_cleanup(silence, deadline).await
            }
            GroupChange::AcceptClock(until) => {
                group.accept_clock(accepted_time(until)?, deadline).await
            }
            GroupChange::FinalizeUpgrade => {
                let Some(upgrade) =
                    PendingUpgrade::of(&super::replica::group_status(service.server).await)
                else {
                    return Ok(None);
                };
                if !upgrade.obstacles.is_empty() {
                    return Err(Status::failed_precondition(format!(
                        "all voters must run the new release first: {}",
                        upgrade.obstacles.join(", ")
                    )));
                }
                group.finalize_upgrade(deadline).await
            }
            GroupChange::ReencryptSecrets => return service.reencrypt(call).await.map(Some),
        };
        changed.map(|()| None).map_err(membership_error)
    }
}

/// Authorizes the call, checks all changes, and applies one after the other. Returns the result of
/// a re-encryption.
pub(crate) async fn apply(
    service: &ReplicaService,
    call: &Call,
    changes: &[GroupChange],
) -> Result<Option<ReencryptedSecrets>, Status> {
    let requested: Vec<String> = changes.iter().map(GroupChange::describe).collect();
    call.origin.set_action(format!("group: {}", requested.join(", ")));
    service.admission.current_state(call).await?;
    changes.iter().try_for_each(GroupChange::check)?;

    let mut secrets = None;
    for (position, change) in changes.iter().enumerate() {
        let done = || requested.get(..position).unwrap_or_default().join(", ");
        secrets = match change.apply(service, call).await {
            Ok(secrets) => secrets,
            Err(status) if position == 0 => return Err(status),
            Err(status) => {
                let failed = change.describe();
                call.origin.set_action(format!("group: {} (done), {failed}", done()));
                let text = format!("{} (already changed: {})", status.message(), done());
                return Err(partly_done(&status, text));
            }
        };
    }

    if let Some(ReencryptedSecrets { reencrypted: names, .. }) = &secrets {
        let reencrypted = format!("stored secrets ({}): {}", names.len(), names.join(", "));
        call.origin.set_action(match requested.split_last() {
            Some((_, others @ [_, ..])) => format!("group: {}; {reencrypted}", others.join(", ")),
            _ => reencrypted,
        });
    }
    Ok(secrets)
}

fn fixed_timeouts(timeouts: v1::RaftTimeouts) -> Option<Timeouts> {
    let timeouts = Timeouts {
        election_us: timeouts.election_ms.saturating_mul(1000),
        heartbeat_us: timeouts.heartbeat_ms.saturating_mul(1000),
    };
    if timeouts == Timeouts::default() { None } else { Some(timeouts) }
}

fn leader_preference(preference: &v1::LeaderPreference) -> LeaderPreference {
    let interval_us = preference.interval_seconds.saturating_mul(1_000_000);
    LeaderPreference { regions: preference.regions.clone(), interval_us }
}

fn accepted_time(until: &Timestamp) -> Result<muster_cluster::types::Timestamp, Status> {
    let invalid = || Status::invalid_argument("accept_clock must be a time after 1970");
    clock::from_message(until).ok_or_else(invalid)
}
