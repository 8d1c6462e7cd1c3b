//! Group membership of users.

use std::sync::Arc;

use muster_log::{ModifyMembers, SetGroups};
use muster_pachyderm::auth_v2::{
    GetGroupsForPrincipalRequest, GetGroupsRequest, GetGroupsResponse, GetUsersRequest,
    GetUsersResponse, ModifyMembersRequest, ModifyMembersResponse, SetGroupsForUserRequest,
    SetGroupsForUserResponse,
};
use muster_replica::Call;
use tonic::{Request, Status};

use super::AuthService;

impl AuthService {
    pub(super) async fn set_groups(
        &self,
        call: Call,
        request: Request<SetGroupsForUserRequest>,
    ) -> Result<SetGroupsForUserResponse, Status> {
        let request = request.into_inner();
        let groups = SetGroups { principal: request.username, groups: request.groups };
        self.server.session.send(call, groups).await?;
        Ok(SetGroupsForUserResponse {})
    }

    pub(super) async fn modify_group_members(
        &self,
        call: Call,
        request: Request<ModifyMembersRequest>,
    ) -> Result<ModifyMembersResponse, Status> {
        let request = request.into_inner();
        let members =
            ModifyMembers { group: request.group, add: request.add, remove: request.remove };
        self.server.session.send(call, members).await?;
        Ok(ModifyMembersResponse {})
    }

    pub(super) async fn caller_groups(
        &self,
        call: Call,
        _request: Request<GetGroupsRequest>,
    ) -> Result<GetGroupsResponse, Status> {
        let (state, who) = self.admission.current_state(&call).await?;
        Ok(GetGroupsResponse { groups: names(state.auth().groups().of(who.name())) })
    }

    pub(super) async fn principal_groups(
        &self,
        call: Call,
        request: Request<GetGroupsForPrincipalRequest>,
    ) -> Result<GetGroupsResponse, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let principal = request.into_inner().principal;
        Ok(GetGroupsResponse { groups: names(state.auth().groups().of(&principal)) })
    }

    /// Without a group, returns every principal that was ever a member of a group.
    pub(super) async fn group_members(
        &self,
        call: Call,
        request: Request<GetUsersRequest>,
    ) -> Result<GetUsersResponse, Status> {
        let (state, _) = self.admission.current_state(&call).await?;
        let group = request.into_inner().group;
        let usernames = self.admission.search(&call, move |search| {
            let groups = state.auth().groups();
            if group.is_empty() {
                names(search.scan(groups.principals()))
            } else {
                names(search.scan(groups.members(&group)))
            }
        });
        Ok(GetUsersResponse { usernames: usernames.await? })
    }
}

fn names<'a>(found: impl Iterator<Item = &'a Arc<str>>) -> Vec<String> {
    found.map(ToString::to_string).collect()
}
