//! Browser sessions, the locks after wrong passwords, and the reset of one-time codes.

use muster_log as log;
use muster_login::provider::wrong_passwords::count_id;
use muster_proto::v1::{
    BrowserSession, ListSessionsRequest, ListSessionsResponse, ResetTotpRequest,
    RevokeSessionsRequest, RevokeSessionsResponse, UnlockPasswordRequest, UnlockPasswordResponse,
};
use muster_replica::{Call, CallError};
use muster_state::State;
use muster_state::auth::user_name::UserName;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::grants::principal_of;
use muster_state::identity::table::Row as _;
use muster_state::rpcs::OTHERS_SESSIONS;
use muster_state::secret::Digest;
use muster_system::saturating_cast;
use tonic::{Response, Status};

use super::{ID_NOT_FOUND, IdentityService, RpcResult, logins};
use crate::services::with_user_prefix;

/// Sessions in one response.
const PAGE_MAX: usize = 500;

impl IdentityService {
    pub(crate) async fn list_sessions(
        &self,
        call: Call,
        mut request: ListSessionsRequest,
    ) -> RpcResult<ListSessionsResponse> {
        let (state, caller) = self.admission.current_state(&call).await?;
        let now = self.server.now();
        if let Err(denial) = state.check_access(Some(&call.caller), OTHERS_SESSIONS, now) {
            if !request.user.is_empty() && !UserName::are_same(&request.user, caller.name()) {
                return Err(CallError::Rejected(denial).into());
            }
            caller.name().clone_into(&mut request.user);
        }
        let mut logins = Vec::new();
        if request.after_id.is_empty() {
            let user = if request.user.is_empty() { caller.name() } else { &request.user };
            logins = logins::list(&state, user, &call.caller, now);
            logins.truncate(PAGE_MAX);
        }
        let found = self.admission.search(&call, move |search| {
            let all = search.scan(state.identity().sign_ins().sessions.iter());
            let valid = all.filter(|it| it.id > request.after_id && now <= it.kept_until());
            let wanted = valid.filter(|it| {
                request.user.is_empty()
                    || UserName::are_same(&principal_of(it.person.as_ref()), &request.user)
            });
            wanted.take(PAGE_MAX + 1).map(session_message).collect::<Vec<_>>()
        });
        let mut sessions = found.await?;
        let more = sessions.len() > PAGE_MAX;
        sessions.truncate(PAGE_MAX);
        Ok(Response::new(ListSessionsResponse { sessions, more, time: now.to_proto(), logins }))
    }

    pub(crate) async fn revoke_sessions(
        &self,
        call: Call,
        request: RevokeSessionsRequest,
    ) -> RpcResult<RevokeSessionsResponse> {
        let (state, caller) = self.admission.current_state(&call).await?;
        let mut command =
            log::EndSessions { ids: request.ids, user: with_user_prefix(request.user) };

        let mut call = call;
        let may_end_all =
            state.check_access(Some(&call.caller), OTHERS_SESSIONS, self.server.now()).is_ok();
        let owner = if may_end_all { None } else { Some(caller.name()) };
        let logins = logins::take(&state, &mut command.ids, owner);
        let ended_logins = saturating_cast::<u64>(logins.len());
        if !logins.is_empty() && command.ids.is_empty() && command.user.is_empty() {
            self.end_logins(&call, logins).await?;
            let response = RevokeSessionsResponse { number: ended_logins, ..Default::default() };
            return Ok(Response::new(response));
        }

        if !may_end_all && ends_only_own(&state, &command, caller.name()) {
            // The ID of an ended session could lead to a later session of that browser.
            command
                .ids
                .retain(|id| state.identity().sign_ins().sessions.get(id, state.time()).is_some());
            // As for a logout, the server sends the command, which needs a role.
            call = Call {
                origin: call.origin,
                ..Call::internal(log::Internal::AuthServer, call.deadline)
            };
        }
        let user = command.user.clone();
        let log::SessionsEnded { number, tokens, refresh_tokens } =
            self.server.identity.send(call.clone(), command).await?;
        self.end_logins(&call, logins).await?;
        Ok(Response::new(RevokeSessionsResponse {
            number: number + ended_logins,
            tokens,
            refresh_tokens,
            signs_out_of_clusters: state
                .people()
                .find_person(&user)
                .is_ok_and(|it| it.has_name(&user) && it.is_known),
            id_tokens_stay: self.server.reader.local().people().may_have_id_token(&user),
            enrollments: Vec::new(),
        }))
    }

    /// The caller's own token ends last, because it authorizes the other commands.
    async fn end_logins(&self, call: &Call, mut digests: Vec<Digest>) -> Result<(), Status> {
        digests.sort_by_key(|digest| logins::is_of_caller(digest, &call.caller));
        for digest in digests {
            let command = log::RevokeToken { token_digest: digest.to_vec().into() };
            self.server.session.send(call.without_request_id(), command).await?;
        }
        Ok(())
    }

    pub(crate) async fn reset_totp(
        &self,
        call: Call,
        request: ResetTotpRequest,
    ) -> RpcResult<RevokeSessionsResponse> {
        let (state, _) = self.admission.current_state(&call).await?;
        let name = UserName::without_prefix(request.user.trim());
        if name.is_empty() {
            return Err(Status::invalid_argument("the user is empty"));
        }

        let command = log::ResetTotp { user: UserName::of_address(name).into_principal() };
        let found = state.people().enrollments_to_reset(&command.user).unwrap_or_default();
        let enrollments = found.into_iter().map(|it| enrollment_owner(&state, it)).collect();
        let log::SessionsEnded { number, tokens, refresh_tokens } =
            self.server.identity.send(call, command).await?;
        Ok(Response::new(RevokeSessionsResponse {
            number,
            tokens,
            refresh_tokens,
            enrollments,
            ..RevokeSessionsResponse::default()
        }))
    }

    pub(crate) async fn unlock_password(
        &self,
        call: Call,
        request: UnlockPasswordRequest,
    ) -> RpcResult<UnlockPasswordResponse> {
        let UnlockPasswordRequest { name, connector } = request;
        let (state, _) = self.admission.current_state(&call).await?;
        let key = self.decryption_key()?;
        if name.trim().is_empty() {
            return Err(Status::invalid_argument("the login name is empty"));
        }
        let connectors = state.identity().connectors().iter();
        let named = connectors.filter(|it| connector.is_empty() || it.id == connector);
        let ids: Vec<String> = named.filter_map(|it| count_id(&it.id, &name, key)).collect();
        if ids.is_empty() && !connector.is_empty() {
            return Err(Status::not_found(ID_NOT_FOUND));
        }
        let counts = &state.identity().sign_ins().wrong_passwords;
        let now = self.server.now();
        let had_wrong_passwords =
            ids.iter().filter_map(|id| counts.get(id, now)).any(|it| it.forgotten() > now);
        self.server.identity.send(call, log::UnlockPassword { ids, name }).await?;
        Ok(Response::new(UnlockPasswordResponse { had_wrong_passwords }))
    }
}

fn ends_only_own(state: &State, command: &log::EndSessions, caller: &str) -> bool {
    let table = &state.identity().sign_ins().sessions;
    let mut sessions = command.ids.iter().filter_map(|id| table.get(id, state.time()));
    let is_own_name = UserName::is_user(caller) && UserName::are_same(&command.user, caller);
    (command.user.is_empty() || is_own_name)
        && sessions
            .all(|session| UserName::are_same(&principal_of(session.person.as_ref()), caller))
}

fn session_message(session: &log::BrowserSession) -> BrowserSession {
    BrowserSession {
        id: session.id.clone(),
        user: principal_of(session.person.as_ref()),
        connector: session.connector_id.clone(),
        created_at: session.created().to_proto(),
        expires_at: session.ends().to_proto(),
        address: session.address.clone(),
        user_agent: session.user_agent.clone(),
        clients: session.client_ids.clone(),
    }
}

fn enrollment_owner(state: &State, enrollment: &log::TotpEnrollment) -> String {
    let table = &state.identity().sign_ins().accounts;
    let accounts = enrollment.accounts.iter().filter_map(|id| table.get(id, state.time()));
    let names: Vec<_> = accounts
        .flat_map(|account| {
            [AccountRef::of_row(account).name()].into_iter().chain(account.other_names.clone())
        })
        .collect();
    let address = state.accounts().enrolled_address(enrollment);
    if names.is_empty() { address.to_owned() } else { format!("{address} ({})", names.join(", ")) }
}
