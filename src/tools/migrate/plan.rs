//! Decides what is migrated, and why the rest is not.

use std::collections::BTreeMap;
use std::mem::take;

use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_log::LicenseState;
use muster_pachyderm::auth_v2::{RoleBinding, TokenInfo};
use muster_pachyderm::enterprise_v2::LicenseRecord;
use muster_pachyderm::license_v2::AddClusterRequest;
use muster_state::State;
use muster_state::auth::principal::{ALL_CLUSTER_USERS, ROOT};
use muster_state::auth::roles;
use muster_state::auth::user_name::UserName;
use muster_state::fleet::OWN_ID;
use muster_state::secret::token_digest;

use super::group_settings::{GroupSettings, is_mock};
use super::server_data::ServerData;
use super::state_builder::StateBuilder;
use super::step::{Existing, Step, roles_of};

/// The address that means the server itself.
const OWN_ADDRESS: &str = "grpc://localhost:1653";

#[derive(Debug)]
pub(crate) enum Target {
    /// A new group, whose secrets are encrypted with this key. Without one, the state is only good
    /// for the plan.
    Snapshot(Option<DataKey>),
    /// A running group with this data, which is never replaced.
    Group(Box<ServerData>, GroupSettings),
}

/// Something that is not migrated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Omission {
    pub what: String,
    /// With the consequence or the remedy.
    pub reason: String,
    /// Whether somebody must create it by hand. The others are what every migration leaves behind.
    pub is_skipped: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanError {
    #[error("the server has no license")]
    NoLicense,
    #[error("the license has expired")]
    LicenseExpired,
    #[error("the license is invalid: {0}")]
    LicenseInvalid(String),
    /// All other steps depend on this one.
    #[error("{what}: {reason}")]
    Essential { what: String, reason: String },
}

/// No `Debug`: it may have a root token.
#[derive(Default)]
pub(crate) struct Plan {
    /// In the order of their execution.
    pub steps: Vec<Step>,
    /// What the group has already.
    pub unchanged: Vec<Step>,
    pub omissions: Vec<Omission>,
    /// What the operator has to know or do.
    pub notes: Vec<String>,
    /// The clusters whose heartbeats fail afterwards.
    pub omitted_clusters: usize,
    /// The new root token, if the source has none and the target needs one.
    pub generated_root_token: Option<String>,
    /// The result of all steps, including the unchanged ones.
    pub state: State,
}

impl Plan {
    pub(crate) fn new(mut source: ServerData, target: Target) -> Result<Plan, PlanError> {
        let mut planner = Planner::new(target, take(&mut source.omissions))?;
        planner.license(source.license.take())?;
        planner.own_registration(&mut source)?;
        planner.server_ids(&mut source)?;
        if let Some(binding) = source.roles.take() {
            planner.root_token(&mut source.tokens)?;
            planner.roles(&binding);
            planner.tokens_and_groups(take(&mut source.tokens), take(&mut source.groups));
        }
        planner.clusters(take(&mut source.clusters));
        planner.identity_provider(source);
        Ok(Plan { state: planner.builder.state().clone(), ..planner.plan })
    }
}

fn essential(what: &str) -> impl Fn(String) -> PlanError {
    move |reason| PlanError::Essential { what: what.to_owned(), reason }
}

struct Planner {
    builder: StateBuilder,
    /// `None` for a snapshot.
    group: Option<ServerData>,
    settings: GroupSettings,
    plan: Plan,
}

impl Planner {
    fn new(target: Target, omissions: Vec<Omission>) -> Result<Planner, PlanError> {
        let (key, mut group, settings) = match target {
            Target::Snapshot(key) => (key, None, GroupSettings::default()),
            Target::Group(group, settings) => (None, Some(*group), settings),
        };
        if let Some(group) = &mut group {
            // `Step::existing_in` uses a binary search.
            group.clusters.sort_by(|one, other| one.id.cmp(&other.id));
            group.tokens.sort_by(|one, other| one.hashed_token.cmp(&other.hashed_token));
        }

        let key = key.or_else(|| DataKey::from_text(&entropy::client_secret()));
        let builder = key.ok_or_else(|| "it is too short".to_owned()).and_then(StateBuilder::new);
        let builder = builder.map_err(essential("data key"))?;

        let notes = settings.note().into_iter().collect();
        let plan = Plan { omissions, notes, ..Plan::default() };
        Ok(Planner { builder, group, settings, plan })
    }

    /// Adds a step, or an omission if it is invalid.
    fn add(&mut self, step: Step) {
        match self.builder.execute(&step) {
            Ok(()) => self.add_executed(step),
            Err(reason) => self.omit_step(&step, reason),
        }
    }

    fn existing(&self, step: &Step) -> Existing {
        self.group.as_ref().map_or(Existing::None, |group| step.existing_in(group))
    }

    fn add_executed(&mut self, step: Step) {
        match self.existing(&step) {
            Existing::None => match self.settings.refusal(&step) {
                Some(reason) => self.omit_step(&step, reason),
                None => self.plan.steps.push(step),
            },
            Existing::Same => self.plan.unchanged.push(step),
            Existing::Different => {
                self.omit_step(&step, "the group has a different one, which is kept");
            }
        }
    }

    fn omit_step(&mut self, step: &Step, reason: impl Into<String>) {
        self.plan.omitted_clusters += usize::from(matches!(step, Step::Cluster(_)));
        self.skip(step.describe(), reason);
    }

    fn omit(&mut self, what: impl Into<String>, reason: impl Into<String>) {
        self.plan.omissions.push(Omission {
            what: what.into(),
            reason: reason.into(),
            is_skipped: false,
        });
    }

    fn skip(&mut self, what: impl Into<String>, reason: impl Into<String>) {
        self.plan.omissions.push(Omission {
            what: what.into(),
            reason: reason.into(),
            is_skipped: true,
        });
    }

    /// A group keeps its license, so that one decides what can be migrated.
    fn license(&mut self, given: Option<LicenseRecord>) -> Result<(), PlanError> {
        let given = given.map(Step::License);
        let kept = self.group.as_ref().and_then(|it| it.license.clone()).map(Step::License);
        let license = kept.as_ref().or(given.as_ref()).ok_or(PlanError::NoLicense)?;
        self.builder.execute(license).map_err(PlanError::LicenseInvalid)?;
        if self.builder.state().license_state(self.builder.now()) != LicenseState::Active {
            return Err(if kept.is_some() {
                let reason = "it has expired: run muster license activate".to_owned();
                PlanError::Essential { what: "the license of the group".to_owned(), reason }
            } else {
                PlanError::LicenseExpired
            });
        }
        if let Some(given) = given {
            self.add_executed(given);
        }
        Ok(())
    }

    /// The registration that makes the server itself licensed.
    fn own_registration(&mut self, source: &mut ServerData) -> Result<(), PlanError> {
        let id = source.own_id.take().unwrap_or_else(|| OWN_ID.to_owned());
        let at = source.clusters.iter().position(|cluster| cluster.id == id);
        let mut registration = at.map_or_default(|at| source.clusters.remove(at));
        // Only the server itself uses this address and this secret.
        OWN_ADDRESS.clone_into(&mut registration.address);
        if registration.secret.is_empty() {
            registration.secret = entropy::client_secret();
        }

        let mut step = Step::OwnRegistration(AddClusterRequest {
            id,
            enterprise_server: true,
            ..registration
        });
        if let Err(reason) = self.builder.execute(&step) {
            self.omit_step(&step, format!("{reason}; it is replaced by a new one"));
            step = Step::OwnRegistration(AddClusterRequest {
                id: OWN_ID.to_owned(),
                address: OWN_ADDRESS.to_owned(),
                secret: entropy::client_secret(),
                enterprise_server: true,
                ..AddClusterRequest::default()
            });
            self.builder.execute(&step).map_err(essential(step.kind()))?;
        }
        self.add_executed(step);
        Ok(())
    }

    fn server_ids(&mut self, source: &mut ServerData) -> Result<(), PlanError> {
        let deployment = take(&mut source.deployment_id);
        let differs = self.group.as_ref().is_some_and(|group| group.deployment_id != deployment);
        if differs && !deployment.is_empty() {
            self.omit(
                format!("deployment ID {deployment}"),
                "pachctl before 2.5 may reject a different deployment ID: start the replicas with --deployment-id",
            );
        }

        let mut cluster = take(&mut source.cluster_id);
        if cluster.is_empty() {
            cluster = entropy::uuid();
        }
        let Err(reason) = self.builder.set_ids(cluster, deployment) else { return Ok(()) };
        self.omit("deployment ID", reason);
        self.builder.set_ids(entropy::uuid(), String::new()).map_err(essential("cluster ID"))
    }

    fn root_token(&mut self, tokens: &mut Vec<TokenInfo>) -> Result<(), PlanError> {
        let has_root = self.group.as_ref().is_some_and(|group| group.roles.is_some());
        if let Some(at) = tokens.iter().position(|token| token.subject == ROOT) {
            let step = Step::Auth(tokens.remove(at));
            // A damaged root token is treated as unknown.
            if self.builder.execute(&step).is_ok() {
                if has_root {
                    self.plan.notes.push("the group's own root token stays valid, too".to_owned());
                }
                self.add_executed(step);
                return Ok(());
            }
        }

        let token = entropy::client_secret();
        let root = Step::Auth(TokenInfo {
            subject: ROOT.to_owned(),
            expiration: None,
            hashed_token: hex::encode(token_digest(&token)),
        });
        self.builder.execute(&root).map_err(essential(root.kind()))?;
        if has_root {
            self.omit("previous root token", "it is unknown; the group keeps its own");
        } else {
            self.omit("previous root token", "it is unknown; a new one is printed at the end");
            self.plan.generated_root_token = Some(token);
            self.plan.steps.push(root);
        }
        Ok(())
    }

    fn roles(&mut self, binding: &RoleBinding) {
        // Activating auth creates these bindings. Only the binding of all users can be changed.
        let is_fixed = |name: &str| name.starts_with("pach:") || name.starts_with("internal:");
        let others = binding.entries.keys().map(String::as_str);
        let others = others.filter(|name| !is_fixed(name) && *name != ALL_CLUSTER_USERS);
        for principal in std::iter::once(ALL_CLUSTER_USERS).chain(others) {
            let all = roles_of(binding, principal).unwrap_or_default();
            let (known, unknown): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|name| roles::role(name).is_some());
            for role in unknown {
                self.omit(format!("role {role} of {principal}"), "Muster has no such role");
            }
            if !known.is_empty() || principal == ALL_CLUSTER_USERS {
                self.add(Step::Roles { principal: principal.to_owned(), roles: known });
            }
        }
    }

    /// Each login replaces the groups of a user. The API can only set groups that logins never remove,
    /// so an import leaves out the groups of users.
    fn tokens_and_groups(&mut self, tokens: Vec<TokenInfo>, groups: BTreeMap<String, Vec<String>>) {
        let (mut user_groups, other_groups): (BTreeMap<_, _>, BTreeMap<_, _>) = groups
            .into_iter()
            .filter(|(_, groups)| !groups.is_empty())
            .partition(|(principal, _)| UserName::is_user(principal));

        for token in self.omit_expired(tokens) {
            let is_login = self.group.is_none() && token.expiration.is_some();
            let groups = if is_login { user_groups.remove(&token.subject) } else { None };
            self.add(Step::Token { token, groups: groups.unwrap_or_default() });
        }
        if !user_groups.is_empty() {
            let what = format!("groups of users ({})", user_groups.len());
            self.omit(what, "users get them again at their next login");
        }
        for (principal, groups) in other_groups {
            self.add(Step::Groups { principal, groups });
        }
    }

    /// Returns the tokens that are still valid.
    fn omit_expired(&mut self, tokens: Vec<TokenInfo>) -> Vec<TokenInfo> {
        let total = tokens.len();
        let now = self.builder.now();
        let is_valid = |token: &TokenInfo| token.expiration.is_none_or(|end| !now.is_after(&end));
        let valid: Vec<TokenInfo> = tokens.into_iter().filter(is_valid).collect();
        if valid.len() < total {
            self.omit(format!("expired tokens ({})", total - valid.len()), "they cannot be used");
        }
        valid
    }

    fn clusters(&mut self, clusters: Vec<AddClusterRequest>) {
        if !clusters.is_empty() {
            let reason = "a cluster and its version are unknown until its next heartbeat";
            self.omit("last heartbeats", reason);
        }
        self.count_clusters_of_group();
        for cluster in clusters {
            let has_secret = !cluster.secret.is_empty();
            let step = Step::Cluster(cluster);
            if self.existing(&step) != Existing::None {
                self.add_executed(step);
            } else if has_secret {
                self.add(step);
            } else {
                let reason = "its secret is unknown: use --cluster-secrets, or register it again";
                self.omit_step(&step, reason);
            }
        }
    }

    /// The group's existing clusters use up the limit of the license, too.
    fn count_clusters_of_group(&mut self) {
        let Some(group) = &self.group else { return };
        for cluster in group.clusters.iter().filter(|it| Some(&it.id) != group.own_id.as_ref()) {
            let cluster = AddClusterRequest { secret: entropy::client_secret(), ..cluster.clone() };
            // The group may be above its limit already.
            drop(self.builder.execute(&Step::Cluster(cluster)));
        }
    }

    fn identity_provider(&mut self, source: ServerData) {
        if let Some(provider) = &source.provider {
            self.omit(
                "signing keys, refresh tokens",
                "users of applications such as Console have to log in again",
            );
            self.plan.notes.push(format!(
                "the issuer {} must be routed to --identity-listen or --shared-listen of the replicas",
                provider.issuer
            ));
        }

        let steps = (source.provider.map(Step::Provider).into_iter())
            .chain(source.clients.into_iter().map(Step::Client))
            .chain(source.connectors.into_iter().map(Step::Connector))
            .chain(source.login.map(Step::Login));
        let is_auth_off = |group: &ServerData| group.roles.is_none();
        let needs_auth =
            !self.builder.state().auth().is_on() && self.group.as_ref().is_some_and(is_auth_off);
        for step in steps {
            if needs_auth {
                self.omit_step(&step, "activate auth in the group, and import again");
            } else {
                self.add(step);
            }
        }
        self.connector_notes();
    }

    fn connector_notes(&mut self) {
        if self.plan.steps.iter().any(is_mock) {
            self.plan.notes.push("mock connectors need --allow-mock-connectors".to_owned());
        }
        for step in &self.plan.steps {
            let Step::Connector(connector) = step else { continue };
            let notes = self.builder.connector_warnings(connector);
            let name = step.describe();
            self.plan.notes.extend(notes.iter().map(|note| format!("{name}: {note}")));
        }
    }
}
