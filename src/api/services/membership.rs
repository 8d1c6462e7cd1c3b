//! `muster.v1.Membership`: membership changes by operators and joining replicas.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_base::runtime::clock;
use muster_base::secrets::entropy;
use muster_cluster::group::{MembershipError, ProposeError};
use muster_cluster::members::{JoinDigest, MembershipCommand, MembershipRejection};
use muster_cluster::types::ReplicaId;
use muster_log::ServedCall;
use muster_proto::v1::{
    AbandonRequest, AcceptClockRequest, ConfigureMembershipRequest, FinalizeUpgradeRequest,
    JoinRequest, JoinResponse, MembershipResponse, MintJoinTokenRequest, MintJoinTokenResponse,
    PromoteRequest, ReencryptSecretsRequest, ReencryptedSecrets, RemoveRequest, ReplaceRequest,
    SetLeaderPreferenceRequest, SetTimeoutsRequest, membership_server,
};
use muster_replica::Call;
use muster_replica::status::required;
use tonic::{Code, Request, Response, Status};

use super::auto_join::{self, AutoJoinKey};
use super::group_settings::{self, GroupChange};
use super::replica::{ReplicaService, display_name, parse_id};
use crate::middleware::admission::RequestAdmission;

#[derive(Clone)]
pub(crate) struct MembershipService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
    pub(crate) replicas: ReplicaService,
    pub(crate) auto_join_key: Option<AutoJoinKey>,
}

/// The default lifetime of a join token.
const JOIN_TOKEN_TTL: Duration = Duration::from_hours(1);
const JOIN_TOKEN_TTL_MAX: Duration = Duration::from_hours(7 * 24);
/// Replicas that one audit record names.
const REPLICA_NAMES_MAX: usize = 8;

impl MembershipService {
    /// The resource of an audit record about these replicas.
    fn replica_names(&self, ids: &[String], force: bool) -> String {
        let mut names: Vec<String> = ids
            .iter()
            .take(REPLICA_NAMES_MAX)
            .map(|id| display_name(&self.server.replica, id))
            .collect();
        if ids.len() > REPLICA_NAMES_MAX {
            names.push(format!("{} more", ids.len() - REPLICA_NAMES_MAX));
        }
        format!("replica {}{}", names.join(", "), if force { ", forced" } else { "" })
    }

    /// Applies one change. Only authorized callers get the error of an incomplete request.
    async fn change(
        &self,
        call: &Call,
        change: Result<GroupChange, Status>,
    ) -> Result<Response<MembershipResponse>, Status> {
        match change {
            Ok(change) => group_settings::apply(&self.replicas, call, &[change]).await?,
            Err(incomplete) => {
                self.admission.current_state(call).await?;
                return Err(incomplete);
            }
        };
        Ok(Response::new(MembershipResponse::default()))
    }

    /// Records the removal of this replica before it starts, because the replica may stop before it
    /// can record the result.
    async fn record_own_removal(&self, leaving: &[String], call: &Call) {
        let own_id = self.server.replica.group().status().me.to_string();
        if !leaving.contains(&own_id) {
            return;
        }
        let Some(act) = call.origin.action() else { return };

        let begun = ServedCall {
            caller: Some(call.caller.clone()),
            context: call.origin.context().cloned(),
            resource: format!("{act}: started"),
            refusal: String::new(),
            count: 1,
        };
        self.server.auditor.record(begun).await;
    }
}

impl membership_server::Membership for MembershipService {
    async fn mint_join_token(
        &self,
        request: Request<MintJoinTokenRequest>,
    ) -> Result<Response<MintJoinTokenResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        call.origin.set_action("join token".to_owned());
        self.admission.current_state(&call).await?;
        let ttl = match request.into_inner().ttl_seconds {
            0 => JOIN_TOKEN_TTL,
            seconds => Duration::from_secs(seconds).min(JOIN_TOKEN_TTL_MAX),
        };
        let token = entropy::join_token();
        let digest = JoinDigest::new(&token);
        let expires =
            self.server.replica.group().create_join_token(digest, ttl, call.deadline).await;
        let expires = Some(clock::to_message(expires.map_err(membership_error)?));
        Ok(Response::new(MintJoinTokenResponse { token, expires }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let request = request.into_inner();
        let JoinRequest { token, name, peer_address, zone, .. } = &request;
        call.origin.set_action(format!("replica {name} at {peer_address}"));

        if self.auto_join_key.as_ref().is_some_and(|key| key.authorizes(&request)) {
            Box::pin(auto_join::check_admission(self.server, &request, &call)).await?;
            let prepared =
                auto_join::prepare(self.server.replica.group(), &request, call.deadline).await;
            prepared.map_err(membership_error)?;
        }
        let digest = JoinDigest::new(token);
        let joined =
            self.server.replica.group().join(digest, name, peer_address, zone, call.deadline).await;
        let admission = joined.map_err(membership_error)?;

        let id = admission.replica.to_string();
        let admission = admission.encode().to_vec();
        call.origin.set_action(format!("replica {name} ({id}) at {peer_address}"));
        let (epoch, groups_before) = self.server.replica.lineage();
        tracing::info!(
            name = request.name,
            address = request.peer_address,
            "replica added to the group"
        );
        Ok(Response::new(JoinResponse { admission, epoch, groups_before }))
    }

    async fn promote(
        &self,
        request: Request<PromoteRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let request = request.get_ref().clone();
        call.origin.set_action(self.replica_names(&request.ids, request.force));
        self.admission.current_state(&call).await?;
        let ids = parse_ids(&request.ids)?;
        let promoted =
            self.server.replica.group().promote(&ids, request.force, call.deadline).await;
        promoted.map_err(membership_error)?;
        Ok(Response::new(MembershipResponse::default()))
    }

    async fn remove(
        &self,
        request: Request<RemoveRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let request = request.get_ref().clone();
        call.origin.set_action(self.replica_names(&request.ids, request.force));
        self.admission.current_state(&call).await?;
        self.record_own_removal(&request.ids, &call).await;

        let ids = parse_ids(&request.ids)?;
        let force = request.force;
        let command = MembershipCommand::Remove { ids: ids.clone(), force };
        let change = self.server.replica.group().remove(&ids, force, call.deadline);
        let changed =
            self.server.replica.change_after_drain(&ids, command, call.deadline, change).await;
        changed.map_err(membership_error)?;
        Ok(Response::new(MembershipResponse::default()))
    }

    async fn replace(
        &self,
        request: Request<ReplaceRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let request = request.get_ref().clone();
        call.origin.set_action(
            self.replica_names(&[request.old.clone(), request.new.clone()], request.force),
        );
        self.admission.current_state(&call).await?;
        self.record_own_removal(std::slice::from_ref(&request.old), &call).await;

        let old = parse_id(&request.old)?;
        let new = parse_id(&request.new)?;
        let force = request.force;
        let command = MembershipCommand::Replace { old, new, force };
        let change = self.server.replica.group().replace(old, new, force, call.deadline);
        let changed =
            self.server.replica.change_after_drain(&[old], command, call.deadline, change).await;
        changed.map_err(membership_error)?;
        Ok(Response::new(MembershipResponse::default()))
    }

    async fn abandon(
        &self,
        request: Request<AbandonRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let request = request.into_inner();
        let forced = if request.force { ", forced" } else { "" };
        call.origin.set_action(format!("change {}{forced}", request.change));
        self.admission.current_state(&call).await?;
        let group = self.server.replica.group();
        let cancelled = group.cancel_change(request.change, request.force, call.deadline).await;
        cancelled.map_err(membership_error)?;
        Ok(Response::new(MembershipResponse::default()))
    }

    async fn configure(
        &self,
        request: Request<ConfigureMembershipRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let changes = GroupChange::all_of(request.into_inner());
        let secrets = group_settings::apply(&self.replicas, &call, &changes).await?;
        Ok(Response::new(MembershipResponse { secrets }))
    }

    async fn reencrypt_secrets(
        &self,
        request: Request<ReencryptSecretsRequest>,
    ) -> Result<Response<ReencryptedSecrets>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let changes = [GroupChange::ReencryptSecrets];
        let secrets = group_settings::apply(&self.replicas, &call, &changes).await?;
        Ok(Response::new(secrets.unwrap_or_default()))
    }

    async fn accept_clock(
        &self,
        request: Request<AcceptClockRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let until = request.into_inner().until;
        let change = until.map(GroupChange::AcceptClock);
        self.change(&call, change.ok_or_else(|| required("AcceptClockRequest", "until"))).await
    }

    async fn set_leader_preference(
        &self,
        request: Request<SetLeaderPreferenceRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let preference = request.into_inner().preference;
        let change = preference.map(GroupChange::LeaderPreference);
        self.change(
            &call,
            change.ok_or_else(|| required("SetLeaderPreferenceRequest", "preference")),
        )
        .await
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        self.change(&call, Ok(GroupChange::FinalizeUpgrade)).await
    }

    async fn set_timeouts(
        &self,
        request: Request<SetTimeoutsRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let timeouts = request.into_inner().timeouts;
        let change = timeouts.map(GroupChange::Timeouts);
        self.change(&call, change.ok_or_else(|| required("SetTimeoutsRequest", "timeouts"))).await
    }
}

fn parse_ids(ids: &[String]) -> Result<Vec<ReplicaId>, Status> {
    ids.iter().map(|id| parse_id(id)).collect()
}

/// The status of a membership change that failed.
#[expect(clippy::needless_pass_by_value, reason = "used with map_err")]
pub(crate) fn membership_error(error: MembershipError) -> Status {
    let code = match &error {
        MembershipError::Rejected(rejection) => rejection_code(rejection),
        MembershipError::Propose(ProposeError::NotDone(_)) => Code::Unavailable,
        // The outcome is unknown, or the change continues in the background.
        MembershipError::Propose(ProposeError::MayBeDone(_))
        | MembershipError::ResultExpired(_)
        | MembershipError::UnderWay(_) => Code::DeadlineExceeded,
        MembershipError::Unsupported => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}

fn rejection_code(rejection: &MembershipRejection) -> Code {
    match rejection {
        MembershipRejection::UnknownReplica(_) => Code::NotFound,
        MembershipRejection::TokenUnknown
        | MembershipRejection::TokenExpired
        | MembershipRejection::TokenUsed => Code::PermissionDenied,
        MembershipRejection::InvalidText(_)
        | MembershipRejection::InvalidIds
        | MembershipRejection::InvalidTimeouts => Code::InvalidArgument,
        MembershipRejection::TooMany { .. } => Code::ResourceExhausted,
        MembershipRejection::Removed(_)
        | MembershipRejection::IdTaken(_)
        | MembershipRejection::NameTaken(_)
        | MembershipRejection::AddressTaken(_)
        | MembershipRejection::ChangeInProgress(_)
        | MembershipRejection::AlreadyVoter(_)
        | MembershipRejection::ReplacesVoter { .. }
        | MembershipRejection::NotVoter(_)
        | MembershipRejection::ObserverOnly(_)
        | MembershipRejection::EvenVoters(_)
        | MembershipRejection::LastVoter
        | MembershipRejection::BelowQuorum { .. }
        | MembershipRejection::NoSuccessor(_)
        | MembershipRejection::NotCaughtUp(_)
        | MembershipRejection::UnsupportedFormats(_)
        | MembershipRejection::Disk { .. }
        | MembershipRejection::NoSuchChange(_)
        | MembershipRejection::JointConfiguration(_)
        | MembershipRejection::PartlyApplied(_)
        | MembershipRejection::Cancelled
        | MembershipRejection::NotInitialized
        | MembershipRejection::Other => Code::FailedPrecondition,
    }
}
