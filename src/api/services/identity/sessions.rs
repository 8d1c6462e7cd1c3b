//! Browser sessions, the locks after wrong passwords, and the reset of one-time codes.

use muster_log as log;
use muster_login::provider::wrong_passwords::count_id;
use muster_proto::v1::{
    BrowserSession, ListSessionsRequest, ListSessionsResponse, ResetTotpRequest,
    RevokeSessionsRequest, RevokeSessionsResponse, UnlockPasswordRequest, UnlockPasswordResponse,
};
use muster_replica::Call;
use muster_state::State;
use muster_state::auth::user_name::UserName;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::grants::principal_of;
use muster_state::identity::table::Row as _;
use tonic::{Response, Status};

use super::{ID_NOT_FOUND, IdentityService, RpcResult};
use crate::services::with_user_prefix;

/// Sessions in one response.
const PAGE_MAX: usize = 500;

impl IdentityService {
    pub(crate) async fn list_sessions(
        &self,
        call: Call,
        request: ListSessionsRequest,
    ) -> RpcResult<ListSessionsResponse> {
        let (state, _) = self.admission.current_state(&call).await?;
        let now = self.server.now();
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
        Ok(Response::new(ListSessionsResponse { sessions, more, time: now.to_proto() }))
    }

    pub(crate) async fn revoke_sessions(
        &self,
        call: Call,
        request: RevokeSessionsRequest,
    ) -> RpcResult<RevokeSessionsResponse> {
        self.admission.current_state(&call).await?;
        let command = log::EndSessions { ids: request.ids, user: with_user_prefix(request.user) };
        let log::SessionsEnded { number, tokens, refresh_tokens } =
            self.server.identity.send(call, command).await?;
        Ok(Response::new(RevokeSessionsResponse {
            number,
            tokens,
            refresh_tokens,
            enrollments: Vec::new(),
        }))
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
        Ok(Response::new(RevokeSessionsResponse { number, tokens, refresh_tokens, enrollments }))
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
