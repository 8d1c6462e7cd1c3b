//! `muster.v1.Management` and `muster.v1.Agent`: the administration of all clusters in one place.

mod access;
mod agent;
mod announced_ca;
mod client_secrets;
mod clusters;
mod configuration;
pub(crate) mod directories;
mod enrollment;
mod locks;
mod names;
mod plan;
mod policies;
mod remaining_access;
pub(crate) mod review;
mod role_changes;
mod rotation;
mod samples;
mod tokens;
mod users;
mod withdrawal;

use muster_actors::context::ServerContext;
use muster_base::net::metadata::WARNINGS;
use muster_identity::connectors::Connector;
use muster_proto::v1::{
    AnnounceCaRequest, AnnounceCaResponse, ApplyConfigurationRequest, ApplyConfigurationResponse,
    ConfigurationPlan, ConfirmPoliciesRequest, ConfirmPoliciesResponse,
    CreateEnrollmentTokenRequest, CreateEnrollmentTokenResponse, DecideRemovalsRequest,
    DecideRemovalsResponse, DescribeCaRequest, DescribeCaResponse, DescribeLockRequest,
    DescribeLockResponse, DescribeUserRequest, DescribeUserResponse, EnrollRequest, EnrollResponse,
    ExportConfigurationRequest, ExportConfigurationResponse, ForgetUsersRequest,
    ForgetUsersResponse, GetAccessRequest, GetAccessResponse, GetLicenseDeliveryRequest,
    GetLicenseDeliveryResponse, GetOwnAccessRequest, GetOwnAccessResponse, ListAccessRequest,
    ListAccessResponse, ListDirectoriesRequest, ListDirectoriesResponse,
    ListEnrollmentTokensRequest, ListEnrollmentTokensResponse, ListLocksRequest, ListLocksResponse,
    ListPoliciesRequest, ListPoliciesResponse, ListRemainingAccessRequest,
    ListRemainingAccessResponse, ListTokensRequest, ListTokensResponse, ListUsersRequest,
    ListUsersResponse, LockUserRequest, LockUserResponse, PlanConfigurationRequest, PlanRequest,
    PlanResponse, PolicyPlan, RefreshAccessRequest, RefreshAccessResponse, ReleaseFromLockRequest,
    ReleaseFromLockResponse, RemovePolicyRequest, RevokeEnrollmentTokenRequest,
    RevokeEnrollmentTokenResponse, RevokeTokenByIdRequest, RevokeTokenByIdResponse,
    RotateSecretsRequest, RotateSecretsResponse, SetPolicyRequest, UnlockUserRequest,
    UnlockUserResponse, WithdrawRolesRequest, WithdrawRolesResponse, management_server,
};
use muster_replica::staleness::response_with_age;
use muster_replica::{Call, StateRead};
use muster_state::{LogTime, State, rpcs};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

pub(crate) use self::agent::AgentService;
pub(crate) use self::clusters::management_message;
use crate::middleware::admission::RequestAdmission;
use crate::search::Search;

/// Warnings of one response: clients limit the size of metadata.
const WARNINGS_MAX: usize = 3;

type Warnings<T> = fn(&State, &T) -> Vec<String>;

#[derive(Clone)]
pub(crate) struct ManagementService {
    pub(crate) server: &'static ServerContext,
    pub(crate) admission: RequestAdmission,
}

/// What a handler reads.
struct View<'a> {
    open_connector: &'a dyn Fn(&muster_log::Connector) -> Option<Connector>,
    search: &'a Search,
    state: &'a State,
    now: LogTime,
}

methods! {
impl management_server::Management, for ManagementService;

// Changes.
|service, request, handler| {
    let (_permit, call) = service.admission.admit(&request)?;
    let (state, _) = service.admission.current_state(&call).await?;
    Box::pin(handler(service, call, state, request.into_inner())).await.map(Response::new)
}
enroll(EnrollRequest) -> EnrollResponse: enrollment::enroll;
create_enrollment_token(CreateEnrollmentTokenRequest) -> CreateEnrollmentTokenResponse:
    enrollment::create_token;
revoke_enrollment_token(RevokeEnrollmentTokenRequest) -> RevokeEnrollmentTokenResponse:
    enrollment::revoke_token;
set_policy(SetPolicyRequest) -> PolicyPlan: policies::set;
remove_policy(RemovePolicyRequest) -> PolicyPlan: policies::remove;
plan(PlanRequest) -> PlanResponse: plan::plan;
plan_configuration(PlanConfigurationRequest) -> ConfigurationPlan: configuration::plan;
apply_configuration(ApplyConfigurationRequest) -> ApplyConfigurationResponse: configuration::apply;
export_configuration(ExportConfigurationRequest) -> ExportConfigurationResponse:
    configuration::export;
confirm_policies(ConfirmPoliciesRequest) -> ConfirmPoliciesResponse: policies::confirm;
lock_user(LockUserRequest) -> LockUserResponse: locks::lock;
unlock_user(UnlockUserRequest) -> UnlockUserResponse: locks::unlock;
release_from_lock(ReleaseFromLockRequest) -> ReleaseFromLockResponse: locks::release;
withdraw_roles(WithdrawRolesRequest) -> WithdrawRolesResponse: withdrawal::withdraw;
revoke_token_by_id(RevokeTokenByIdRequest) -> RevokeTokenByIdResponse: tokens::revoke;
forget_users(ForgetUsersRequest) -> ForgetUsersResponse: users::forget;
list_directories(ListDirectoriesRequest) -> ListDirectoriesResponse: directories::list;
decide_removals(DecideRemovalsRequest) -> DecideRemovalsResponse: directories::decide;
rotate_secrets(RotateSecretsRequest) -> RotateSecretsResponse: rotation::rotate_secrets;
announce_ca(AnnounceCaRequest) -> AnnounceCaResponse: announced_ca::announce;
refresh_access(RefreshAccessRequest) -> RefreshAccessResponse: review::refresh;

// Reads.
|service, request, reader| { service.read(request, reader).await }
list_enrollment_tokens(ListEnrollmentTokensRequest) -> ListEnrollmentTokensResponse:
    enrollment::list_tokens;
describe_lock(DescribeLockRequest) -> DescribeLockResponse: locks::describe;
list_locks(ListLocksRequest) -> ListLocksResponse: locks::list;
list_policies(ListPoliciesRequest) -> ListPoliciesResponse: policies::list;
list_remaining_access(ListRemainingAccessRequest) -> ListRemainingAccessResponse:
    remaining_access::list;
list_tokens(ListTokensRequest) -> ListTokensResponse: tokens::list;
list_users(ListUsersRequest) -> ListUsersResponse: users::list;
describe_user(DescribeUserRequest) -> DescribeUserResponse: users::describe;
get_license_delivery(GetLicenseDeliveryRequest) -> GetLicenseDeliveryResponse:
    clusters::license_delivery;
describe_ca(DescribeCaRequest) -> DescribeCaResponse: announced_ca::describe;
list_access(ListAccessRequest) -> ListAccessResponse: review::list;

// A read about the caller.
|service, request, reader| {
    let (_permit, call) = service.admission.admit(&request)?;
    let StateRead { state, age } = service.admission.requested_state(&call).await?;
    let caller = service.admission.authorize(&state, &call)?;
    let review = rpcs::MANAGEMENT_LIST_ACCESS.access;
    let may_review = state.check_access(Some(&call.caller), review, service.server.now()).is_ok();
    let own = service.search_aged(&call, state, age, move |view| Ok(reader(view, caller.name()))).await?;
    Ok(response_with_age(GetOwnAccessResponse { may_review, ..own }, age))
}
get_own_access(GetOwnAccessRequest) -> GetOwnAccessResponse: review::own::describe;

// A read with warnings.
|service, request, functions| {
    let (reader, warnings) = functions;
    Ok(service.with_warnings(service.read(request, reader).await?, warnings))
}
get_access(GetAccessRequest) -> GetAccessResponse: (access::of_principal, access::warnings);

}

impl ManagementService {
    async fn read<Q: Send + 'static, T: Send + 'static>(
        &self,
        request: Request<Q>,
        reader: fn(&View<'_>, &Q) -> Result<T, Status>,
    ) -> Result<Response<T>, Status> {
        let (_permit, call) = self.admission.admit(&request)?;
        let StateRead { state, age } = self.admission.requested_state(&call).await?;
        let question = request.into_inner();
        let answer =
            self.search_aged(&call, state, age, move |view| reader(view, &question)).await?;
        Ok(response_with_age(answer, age))
    }

    fn with_warnings<T>(&self, mut response: Response<T>, source: Warnings<T>) -> Response<T> {
        let warnings = source(&self.server.reader.local(), response.get_ref());
        for warning in warnings.iter().take(WARNINGS_MAX) {
            let value = MetadataValue::from_bytes(warning.as_bytes());
            response.metadata_mut().append_bin(WARNINGS, value);
        }
        response
    }

    async fn search<T: Send + 'static>(
        &self,
        call: &Call,
        state: State,
        work: impl FnOnce(&View<'_>) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        self.search_aged(call, state, None, work).await
    }

    async fn search_aged<T: Send + 'static>(
        &self,
        call: &Call,
        state: State,
        age: Option<std::time::Duration>,
        work: impl FnOnce(&View<'_>) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let now = self.server.time_of(&state, age);
        let server = self.server;
        let work = move |search: &Search| {
            work(&View {
                open_connector: &|it| server.open_connector(it),
                search,
                state: &state,
                now,
            })
        };
        Box::pin(self.admission.search(call, work)).await?
    }
}
