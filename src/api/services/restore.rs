//! `muster.v1.Restore`: operator requests after a restore.

use std::collections::BTreeSet;

use muster_actors::context::ServerContext;
use muster_log::{AgentKind, CarriedOver, ConfirmRestore, RestoreCause};
use muster_proto::v1::{
    ConfirmRestoreRequest, ConfirmRestoreResponse, NewerBackup, RestoreOrigin, RestoreStatus,
    RestoreStatusRequest, StrayCluster, StraySender, WithheldRoles, restore_server,
};
use muster_state::auth::bindings::Resource;
use muster_state::auth::principal::ROBOT_PREFIX;
use muster_state::management::enrollment_tokens::id_of;
use muster_state::management::restores::AgentPolicies;
use muster_state::unknown_clusters::UnknownCluster;
use muster_state::{LogTime, State};
use muster_views::shell::quote;
use tonic::{Request, Response, Status};

use crate::middleware::admission::RequestAdmission;

const LISTED_MAX: usize = 1_000;

#[derive(Clone)]
pub(crate) struct RestoreService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

impl restore_server::Restore for RestoreService {
    async fn status(
        &self,
        request: Request<RestoreStatusRequest>,
    ) -> Result<Response<RestoreStatus>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let (state, _) = self.admission.current_state(&call).await?;
        let mut status = restore_status(&state, self.server.now());
        if status.quarantined {
            status.absent_replicas = absent_replicas(self.server);
        }
        Ok(Response::new(status))
    }

    async fn confirm(
        &self,
        request: Request<ConfirmRestoreRequest>,
    ) -> Result<Response<ConfirmRestoreResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.server.license.send(call, ConfirmRestore {}).await?;
        tracing::info!("restore confirmed");
        Ok(Response::new(ConfirmRestoreResponse {}))
    }
}

fn absent_replicas(server: &ServerContext) -> Vec<String> {
    let members = server.replica.group().record().member_addresses();
    let configured = server.config.initial_cluster.iter().map(|seed| seed.name.clone());
    configured.filter(|name| members.iter().all(|member| member.name != *name)).collect()
}

fn restore_status(state: &State, now: LogTime) -> RestoreStatus {
    let quarantine = state.quarantine();
    let origin = match quarantine.cause() {
        None | Some(RestoreCause::Unspecified) => RestoreOrigin::Unspecified,
        Some(RestoreCause::Snapshot) => RestoreOrigin::Snapshot,
        Some(RestoreCause::Survivor) => RestoreOrigin::Survivor,
        Some(RestoreCause::Rollback) => RestoreOrigin::Rollback,
    };
    let unknown = state.unknown_clusters();
    let is_cut = quarantine.is_active() || unknown.is_cut(now);
    let (newer_locks, lost_locks): (BTreeSet<_>, BTreeSet<_>) =
        state.management().orphaned_locks().unzip();

    let mut status = RestoreStatus {
        quarantined: quarantine.is_active(),
        origin: origin.into(),
        // A restore advances log time beyond the clock.
        since: quarantine.since().and_then(|since| since.min(now).to_proto()),
        strays: state.refused_clusters(now).map(|(id, sender)| stray(state, id, sender)).collect(),
        untold_beats: if is_cut { unknown.unlisted_heartbeats() } else { 0 },
        newer_backup: quarantine.carried_over().map(|carried| newer_backup(state, carried.clone())),
        newer_locks: newer_locks.into_iter().map(str::to_owned).collect(),
        witness: quarantine.witness().to_owned(),
        time: now.to_proto(),
        backup_time: state.restored_time().and_then(LogTime::to_proto),
        lost_locks: lost_locks.into_iter().map(str::to_owned).collect(),
        ..RestoreStatus::default()
    };
    add_registered_clusters(state, &mut status);
    if status.quarantined {
        add_suspended_tokens(state, now, &mut status);
    }
    status
}

fn newer_backup(state: &State, carried: CarriedOver) -> NewerBackup {
    let CarriedOver {
        backup,
        locked_users,
        robots,
        enrollment_tokens,
        has_new_root_token,
        problem,
        withheld_roles,
        returning_policies,
        signed_out_users: _,
    } = carried;
    NewerBackup {
        name: backup,
        locked_users,
        robots,
        enrollment_tokens,
        has_new_root_token,
        problem,
        withheld_roles: withheld_roles
            .into_iter()
            .filter_map(|it| still_withheld(state, it))
            .collect(),
        returning_policies,
    }
}

fn still_withheld(state: &State, withheld: muster_log::WithheldRoles) -> Option<WithheldRoles> {
    let muster_log::WithheldRoles { principal, mut roles } = withheld;
    let bound =
        state.auth().bindings().get(&Resource::Cluster).and_then(|it| it.get(principal.as_str()));
    let mut all: BTreeSet<&str> =
        bound.into_iter().flat_map(|it| it.iter()).map(|role| role.name).collect();
    roles.retain(|role| !all.contains(role.as_str()));
    if roles.is_empty() || state.management().offboardings().get(&principal).is_some() {
        return None;
    }

    all.extend(roles.iter().map(String::as_str));
    let command = format!(
        "muster auth set enterprise {} {}",
        Vec::from_iter(all).join(","),
        quote(&principal)
    );
    Some(WithheldRoles { principal, roles, command })
}

fn stray(state: &State, id: &str, cluster: &UnknownCluster) -> StrayCluster {
    let sender = match cluster.agent {
        AgentKind::Unspecified => StraySender::Pachd,
        AgentKind::Unknown => StraySender::Agent,
        AgentKind::WithToken => StraySender::AgentWithToken,
        AgentKind::WithCredentials => StraySender::AgentWithCredentials,
        AgentKind::Monitoring => StraySender::MonitoringAgent,
    };
    let registration = state.fleet().get(id);
    StrayCluster {
        id: id.to_owned(),
        beats: cluster.heartbeats,
        last_beat: cluster.last_heartbeat.to_proto(),
        registered: registration.is_some(),
        registered_since: registration.is_some_and(|it| it.created_at > cluster.last_heartbeat),
        sender: sender.into(),
        managed: state.management().clusters().get(id).is_some(),
    }
}

fn add_suspended_tokens(state: &State, now: LogTime, status: &mut RestoreStatus) {
    let tokens = state.auth().tokens().by_subject_prefix(ROBOT_PREFIX).map(|(_, token)| token);
    let suspended =
        tokens.filter(|token| state.is_token_suspended(token) && !token.is_expired(now));
    let robots: BTreeSet<&str> = suspended.map(|token| &*token.subject).collect();
    status.suspended_robots = robots.into_iter().take(LISTED_MAX).map(str::to_owned).collect();

    let tokens = state.management().enrollment_tokens().iter();
    let suspended =
        tokens.filter(|token| state.is_enrollment_token_suspended(token) && now <= token.expires());
    status.suspended_enrollment_tokens = suspended.map(|token| id_of(&token.digest)).collect();
}

/// Counts the clusters that have reached the group, and lists those whose agents have newer data.
fn add_registered_clusters(state: &State, status: &mut RestoreStatus) {
    let restored = state.quarantine().since();
    for (id, cluster) in state.fleet().iter() {
        if cluster.is_own_registration(id) {
            continue;
        }

        status.registered_clusters += 1;
        let client = cluster.client_id();
        let lacks_client = cluster.auth_enabled
            && !client.is_empty()
            && state.identity().clients().get(client).is_none();
        if lacks_client && status.missing_clients.len() < LISTED_MAX {
            status.missing_clients.insert(id.to_owned(), client.to_owned());
        }
        if restored.is_some_and(|restored| state.fleet().last_heartbeat(cluster) >= restored) {
            status.heard_clusters += 1;
        }
        if restored.is_some() && state.agents().has_wrong_client_secret(id) {
            status.newer_secrets.push(id.to_owned());
        }
        if matches!(state.agents().agent_policies(id), AgentPolicies::Newer(_)) {
            status.newer_policies.push(id.to_owned());
        }
    }
}
