//! The requests of an enrollment to pachd.

use muster_agent::ROBOT;
use muster_pachyderm::auth_v2::{
    ActivateRequest, AuthorizeRequest, GetRobotTokenRequest, GetRoleBindingRequest,
    ModifyRoleBindingRequest, OidcConfig, Permission, Resource, ResourceType,
    RevokeAuthTokensForUserRequest, SetConfigurationRequest, WhoAmIRequest,
};
use muster_pachyderm::enterprise_v2 as enterprise;
use muster_pachyderm::enterprise_v2::{GetStateRequest, HeartbeatRequest, State};
use muster_proto::v1::ListEnrollmentTokensRequest;
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use tonic::{Code, Status};

use crate::client::connect::Server;
use crate::client::failures::is_auth_inactive;
use crate::output::{Exit, Failure};
use crate::pachctl::auth::if_implemented;
use crate::pachctl::auth::login_setup::current_login;
use muster_views::default_roles::DEFAULT_ROLES;

const ADMIN: &str = "clusterAdmin";

pub(super) struct Pachd(pub(super) Server);

/// What pachd has before the enrollment.
#[derive(Default)]
pub(super) struct PachdFacts {
    /// None from 2.12 on, which has no enterprise service.
    pub(super) license: Option<State>,
    pub(super) is_auth_active: bool,
    pub(super) login: Option<OidcConfig>,
    pub(super) is_robot_admin: bool,
    pub(super) is_robot_token_valid: bool,
}

fn cluster() -> Resource {
    Resource { r#type: ResourceType::Cluster.into(), name: String::new() }
}

impl Pachd {
    fn failure(&self, action: &str, status: &Status) -> Failure {
        Failure::new(format!("cannot {action} at pachd {}", self.0.address)).cause(status.message())
    }

    pub(super) async fn deployment_id(&self) -> Result<String, Failure> {
        self.0.deployment_id().await.map_err(|status| {
            self.failure("inspect the cluster", &status)
                .hint("check that --cluster is the gRPC address of pachd, with grpcs:// for TLS")
        })
    }

    /// Without `--cluster`, the active context may well point to Muster. Addresses do not tell, and
    /// a migrated Muster can have the deployment ID of a cluster.
    pub(super) async fn check_is_not_muster(&self) -> Result<(), Failure> {
        let request = ListEnrollmentTokensRequest {};
        match self.0.call(self.0.management().list_enrollment_tokens(request)).await {
            Err(status) if !is_refusal(&status) => Ok(()),
            Ok(_) | Err(_) => {
                Err(Failure::new(format!("{} is Muster itself, not a cluster", self.0.address))
                    .hint("set --cluster to the address of pachd")
                    .exit(Exit::Usage))
            }
        }
    }

    pub(super) async fn accepts_robot(&mut self, token: &str) -> Result<bool, Failure> {
        if token.is_empty() {
            return Ok(false);
        }
        self.0.set_token(token)?;
        let caller = self.0.call(self.0.auth().who_am_i(WhoAmIRequest {})).await;
        Ok(caller.is_ok_and(|caller| caller.username == ROBOT))
    }

    /// With auth on, continues with the first of `tokens` that belongs to an administrator.
    pub(super) async fn inspect(
        &mut self,
        tokens: [&str; 2],
        robot_token: &str,
        is_unattended: bool,
    ) -> Result<PachdFacts, Failure> {
        let mut facts = PachdFacts::default();
        if !robot_token.is_empty() {
            self.0.set_token(robot_token)?;
        }
        facts.is_auth_active = match self.0.call(self.0.auth().who_am_i(WhoAmIRequest {})).await {
            Ok(caller) => {
                facts.is_robot_token_valid = !robot_token.is_empty() && caller.username == ROBOT;
                true
            }
            Err(status) if is_auth_inactive(&status) => false,
            Err(status) if is_refusal(&status) => true,
            Err(status) => return Err(self.failure("check whether auth is active", &status)),
        };

        if facts.is_auth_active {
            self.use_admin_token(&[&tokens[..], &[robot_token]].concat(), is_unattended).await?;
            let login = current_login(&self.0).await;
            facts.login = login.map_err(|it| self.failure("read the login settings", &it))?;
            facts.is_robot_admin = self.robot_roles().await?.iter().any(|role| role == ADMIN);
        }

        let state = self.0.call(self.0.enterprise().get_state(GetStateRequest {})).await;
        let state = if_implemented(state).map_err(|it| self.failure("read the license", &it))?;
        facts.license = state.map(|it| it.state());
        Ok(facts)
    }

    async fn use_admin_token(
        &mut self,
        tokens: &[&str],
        is_unattended: bool,
    ) -> Result<(), Failure> {
        let needed = [Permission::ClusterModifyBindings, Permission::ClusterAuthGetRobotToken];
        let request = AuthorizeRequest {
            resource: Some(cluster()),
            permissions: needed.map(i32::from).into(),
        };

        let mut reason = None;
        for token in tokens.iter().filter(|it| !it.is_empty()) {
            self.0.set_token(token)?;
            let refusal = match self.0.call(self.0.auth().authorize(request.clone())).await {
                Ok(found) if found.authorized => return Ok(()),
                Ok(found) => format!("{} does not have the role {ADMIN}", found.principal),
                Err(status) if is_refusal(&status) => status.message().to_owned(),
                Err(status) => return Err(self.failure("check the token", &status)),
            };
            reason.get_or_insert(refusal);
        }

        let address = &self.0.address;
        let failure = Failure::new(format!(
            "auth is active at pachd {address}: an administrator is needed, such as the root token"
        ))
        .cause(reason.unwrap_or_else(|| "no token is given".to_owned()));
        if is_unattended {
            // An agent does not log hints, because they name flags that it does not have.
            let remedy =
                "run muster cluster enroll again with --root-token-file, and apply its files";
            return Err(failure.cause(remedy));
        }
        Err(failure.hint("set --cluster-token-file to a file with the cluster's root token"))
    }

    async fn robot_roles(&self) -> Result<Vec<String>, Failure> {
        let request = GetRoleBindingRequest { resource: Some(cluster()) };
        let found = self.0.call(self.0.auth().get_role_binding(request)).await;
        let found = found.map_err(|it| self.failure("read the role bindings", &it))?;
        let roles = found.binding.unwrap_or_default().entries.remove(ROBOT).unwrap_or_default();
        Ok(roles.roles.into_keys().collect())
    }

    pub(super) async fn register(
        &self,
        request: enterprise::ActivateRequest,
    ) -> Result<(), Failure> {
        let action = format!("register with {}", request.license_server);
        let response = self.0.call(self.0.enterprise().activate(request)).await;
        response.map(drop).map_err(|status| {
            self.failure(&action, &status).cause(
                "pachd must reach that address, and trusts only its system's CAs (in its chart, \
                 global.customCaCerts adds one)",
            )
        })
    }

    pub(super) async fn activate_auth(&mut self, root_token: &str) -> Result<(), Failure> {
        let request = ActivateRequest { root_token: root_token.to_owned() };
        let response = self.0.call(self.0.auth().activate(request)).await;
        response.map_err(|it| self.failure("activate auth", &it))?;
        self.0.set_token(root_token)
    }

    /// Takes the roles away that the activation of auth has given to all users.
    pub(super) async fn close(&self) -> Result<(), Failure> {
        for default in DEFAULT_ROLES {
            let request = ModifyRoleBindingRequest {
                resource: Some(default.resource()),
                principal: ALL_CLUSTER_USERS.to_owned(),
                roles: Vec::new(),
            };
            match self.0.call(self.0.auth().modify_role_binding(request)).await {
                Ok(_) => (),
                // The project was deleted, or this version of pachd has no projects.
                Err(status) if !default.project.is_empty() && lacks_resource(&status) => (),
                Err(status) => {
                    return Err(self.failure("take the default roles from all users", &status));
                }
            }
        }
        Ok(())
    }

    pub(super) async fn set_login(&self, login: OidcConfig) -> Result<(), Failure> {
        let reach = format!("pachd must reach the issuer {}", login.issuer);
        let request = SetConfigurationRequest { configuration: Some(login) };
        let response = self.0.call(self.0.auth().set_configuration(request)).await;
        response.map(drop).map_err(|it| self.failure("set the login", &it).cause(reach))
    }

    pub(super) async fn make_robot_admin(&self) -> Result<(), Failure> {
        let mut roles = self.robot_roles().await?;
        roles.push(ADMIN.to_owned());
        let request =
            ModifyRoleBindingRequest { resource: Some(cluster()), principal: ROBOT.into(), roles };
        let response = self.0.call(self.0.auth().modify_role_binding(request)).await;
        response.map(drop).map_err(|it| self.failure("give the agent its role", &it))
    }

    /// Earlier tokens end, because they never expire, and may be on a volume that is lost.
    pub(super) async fn replace_robot_token(&self) -> Result<String, Failure> {
        let request = RevokeAuthTokensForUserRequest { username: ROBOT.to_owned() };
        let response = self.0.call(self.0.auth().revoke_auth_tokens_for_user(request)).await;
        response.map_err(|it| self.failure("revoke the agent's earlier tokens", &it))?;

        let robot = ROBOT.trim_start_matches("robot:").to_owned();
        let request = GetRobotTokenRequest { robot, ttl: 0 };
        let response = self.0.call(self.0.auth().get_robot_token(request)).await;
        response.map(|it| it.token).map_err(|it| self.failure("create the agent's token", &it))
    }

    /// Tells Muster that auth is active, and which client the cluster uses.
    pub(super) async fn send_heartbeat(&self) -> Result<(), Failure> {
        let response = self.0.call(self.0.enterprise().heartbeat(HeartbeatRequest {})).await;
        response.map(drop).map_err(|it| self.failure("send a heartbeat", &it))
    }
}

fn lacks_resource(status: &Status) -> bool {
    let texts = ["no role binding exists", "not found", "unknown resource type"];
    status.code() == Code::NotFound || texts.iter().any(|text| status.message().contains(text))
}

/// Without a valid license, pachd refuses all but administrators, with the code `Unknown`.
fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        || ["try logging in", "Enterprise is not active"]
            .iter()
            .any(|text| status.message().contains(text))
}
