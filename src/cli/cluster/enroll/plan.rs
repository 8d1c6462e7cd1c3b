//! Finds what an enrollment has to change, without changing anything.

use muster_base::net::address::Address;
use muster_base::secrets::entropy;
use muster_pachyderm::auth_v2::OidcConfig;
use muster_pachyderm::enterprise_v2::State;
use muster_proto::v1::{
    ClusterFilter, DescribeRequest, EnrollAction, EnrollClient, EnrollRequest, EnrollResponse,
    ListRequest,
};
use muster_views::cluster::Cluster;
use muster_views::enrollment::LOGIN_PORT;
use muster_views::enrollment::console_client;
use muster_views::user_address::{needs_repair, repair_command};
use tonic::Code;

use super::Enrollment;
use super::folder::{CONSOLE_SECRET, Progress, ROOT_TOKEN};
use super::pachd::PachdFacts;
use crate::client::remote::{read_token, request_failure};
use crate::cluster::change::Mode;
use crate::cluster::management::is_rotating;
use crate::cluster::single_replica;
use crate::output::Failure;
use crate::pachctl::auth::login_setup::DEFAULT_SCOPES;

#[derive(Default)]
pub(super) struct EnrollPlan {
    pub(super) facts: PachdFacts,
    /// With all new secrets.
    pub(super) progress: Progress,
    pub(super) request: EnrollRequest,
    /// The response to a dry run of `request`.
    pub(super) preview: EnrollResponse,
    /// Present if auth has to be activated.
    pub(super) root_token: Option<String>,
    /// Present if pachd's login has to change.
    pub(super) login: Option<OidcConfig>,
    pub(super) console_secret: Option<String>,
    pub(super) warnings: Vec<String>,
    /// An agent manages the cluster, and its credentials stay the same.
    pub(super) keeps_agent: bool,
}

impl EnrollPlan {
    /// Chooses the secret with which pachd registers: the given one, the stored one, or a new one.
    /// A pachd without an enterprise service needs none.
    fn choose_cluster_secret(&mut self) {
        let secret = &mut self.progress.cluster_secret;
        if self.facts.license.is_none() {
            secret.clear();
        } else if self.request.cluster_secret.is_empty() {
            fill(secret, entropy::url_secret);
        } else {
            secret.clone_from(&self.request.cluster_secret);
        }
    }
}

fn fill(secret: &mut String, generate: fn() -> String) {
    if secret.is_empty() {
        *secret = generate();
    }
}

impl Enrollment<'_> {
    pub(super) async fn plan(&mut self) -> Result<EnrollPlan, Failure> {
        let deployment_id = self.pachd.deployment_id().await?;
        self.pachd.check_is_not_muster().await?;
        let stored = self.folder.progress()?;
        let registered = self.registered().await?;
        let is_taken_over =
            self.check_deployment(&deployment_id, stored.as_ref(), registered.as_ref()).await?;
        if registered.is_none() {
            self.check_has_no_other_id(&deployment_id).await?;
        }

        let mut plan = EnrollPlan::default();
        let mut is_secret_new = stored.is_none();
        let previous = registered.as_ref().map_or("", |cluster| &cluster.cluster_deployment_id);
        if is_taken_over && !previous.is_empty() && previous != deployment_id {
            plan.warnings.push(format!("the deployment {previous} loses its registration"));
        }
        plan.progress =
            Progress { id: self.args.id.clone(), deployment_id, ..stored.unwrap_or_default() };
        fill(&mut plan.progress.agent_secret, entropy::url_secret);
        self.inspect_pachd(&mut plan).await?;

        plan.request = self.request(&plan.progress);
        // A pachd that refuses the agent was reinstalled, which only a new token may accept.
        plan.request.by_agent =
            self.supplied_root_token.is_some() && plan.facts.is_robot_token_valid;
        self.add_current_secrets(&mut plan, registered.as_ref())?;
        let found = self.send(&plan.request, Mode::DryRun).await?;

        // An agent has only one folder, which therefore cannot be outdated.
        let may_be_outdated =
            !plan.progress.robot_token.is_empty() && self.supplied_root_token.is_none();
        if found.cluster() == EnrollAction::Update && may_be_outdated {
            is_secret_new = self.check_is_not_replaced(&plan.request).await?;
        }
        let has_agent = registered.as_ref().is_some_and(|it| it.managed);
        plan.keeps_agent = has_agent && !is_secret_new && plan.facts.is_robot_token_valid;
        if has_agent && !plan.keeps_agent {
            let text = "the cluster's agent stops working until it gets the new credentials";
            plan.warnings.push(text.to_owned());
        }
        plan.keeps_agent &= self.replaced_address().is_none();

        let is_new = is_taken_over || found.cluster() == EnrollAction::Create;
        if !is_new {
            self.keep_registered_addresses(&mut plan.request);
        }
        let is_licensed = matches!(plan.facts.license, Some(State::Active | State::Expired));
        let keeps_license_server =
            is_licensed && !is_new && self.has_license_server(&plan.request, &found).await?;
        if !keeps_license_server {
            plan.choose_cluster_secret();
        }
        if !plan.progress.cluster_secret.is_empty() {
            plan.request.cluster_secret.clone_from(&plan.progress.cluster_secret);
        }

        let license_server = plan.facts.license.is_some().then(|| self.server_address());
        let issuer = (!self.args.login.no_login).then_some(found.issuer.as_str());
        plan.warnings.extend(single_replica::warnings(&self.server, license_server, issuer).await);
        plan.warnings.extend(self.user_address_warning(
            &plan.request,
            registered.as_ref(),
            &found.issuer,
        ));
        if !self.args.login.no_login {
            self.plan_login(&mut plan, found.issuer, registered.as_ref())?;
        }

        self.add_preview(&mut plan).await?;
        Ok(plan)
    }

    async fn inspect_pachd(&mut self, plan: &mut EnrollPlan) -> Result<(), Failure> {
        let root_token = self.supplied_root_token.clone().or(self.folder.read(ROOT_TOKEN)?);
        let tokens = [&self.cluster_token, root_token.as_deref().unwrap_or_default()];
        let is_unattended = self.supplied_root_token.is_some();
        plan.facts = self.pachd.inspect(tokens, &plan.progress.robot_token, is_unattended).await?;
        if !plan.facts.is_auth_active {
            plan.root_token = Some(root_token.unwrap_or_else(entropy::uuid));
            plan.progress.is_activating = true;
        }
        Ok(())
    }

    /// Adds the secrets that the cluster already has to the request.
    fn add_current_secrets(
        &self,
        plan: &mut EnrollPlan,
        registered: Option<&Cluster>,
    ) -> Result<(), Failure> {
        if let Some(login) = &plan.facts.login
            && !self.token.is_empty()
        {
            plan.request.current_client_secret.clone_from(&login.client_secret);
        }

        // The given secret only proves the ownership. After the enrollment, it would undo a rotation.
        let is_enrolled = registered.is_some_and(|cluster| cluster.management.is_some());
        if !is_enrolled && let Some(path) = self.args.cluster_secret_file.as_deref() {
            plan.request.cluster_secret =
                self.given_secret.get_or_init(|| read_token(path)).clone()?;
        }
        Ok(())
    }

    /// Removes the addresses that no flag has set from the request, so that they stay unchanged.
    fn keep_registered_addresses(&self, request: &mut EnrollRequest) {
        if self.args.pachd_address.is_none() {
            request.address.clear();
        }
        if self.args.pachd_user_address.is_none() {
            request.user_address.clear();
        }
    }

    fn user_address_warning(
        &self,
        request: &EnrollRequest,
        registered: Option<&Cluster>,
        issuer: &str,
    ) -> Option<String> {
        // An empty field of the request keeps what is registered.
        let kept = registered.into_iter().flat_map(|it| [&it.user_address, &it.address]);
        let user_address =
            [&request.user_address].into_iter().chain(kept).find(|it| !it.is_empty())?;
        if !needs_repair(user_address, &self.address().to_string(), issuer) {
            return None;
        }
        Some(format!(
            "users on other machines cannot connect to the user address {user_address}: give the agent \
             --url, or afterwards run {}",
            repair_command(&self.args.id)
        ))
    }

    /// Makes a dry run of the complete request, and warns of what its response lacks.
    async fn add_preview(&self, plan: &mut EnrollPlan) -> Result<(), Failure> {
        plan.preview = self.send(&plan.request, Mode::DryRun).await?;
        if !has_attributes(&plan.preview, &plan.request) {
            plan.warnings.push(
                "enrolling again with an enrollment token does not change the region, tier or \
                     labels"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Whether pachd gets its license from this Muster, at the wanted address. pachd does not tell
    /// what it has stored, so it is asked for a heartbeat, which must arrive.
    async fn has_license_server(
        &self,
        request: &EnrollRequest,
        before: &EnrollResponse,
    ) -> Result<bool, Failure> {
        let wanted = &self.args.license_server;
        if (wanted.is_some() && *wanted != self.stored_address)
            || self.pachd.send_heartbeat().await.is_err()
        {
            return Ok(false);
        }

        let after = self.send(request, Mode::DryRun).await?.heartbeat_revision;
        Ok(after != before.heartbeat_revision)
    }

    /// The first ID would stay registered, and never confirm a lock again.
    async fn check_has_no_other_id(&self, deployment_id: &str) -> Result<(), Failure> {
        if self.args.force || deployment_id.is_empty() || self.args.enrollment_token_file.is_some()
        {
            return Ok(());
        }

        let filter = ClusterFilter { text: deployment_id.to_owned(), ..ClusterFilter::default() };
        let request = ListRequest { filter: Some(filter), ..ListRequest::default() };
        // A caller who may not list clusters gets the refusal of the enrollment itself.
        let found = self.server.call(self.server.fleet().list(request)).await.unwrap_or_default();
        let is_same =
            |it: &Cluster| it.cluster_deployment_id == deployment_id && !it.enterprise_server;
        let Some(other) = Cluster::all(found.clusters).into_iter().find(is_same) else {
            return Ok(());
        };
        Err(Failure::new(format!("this cluster is already registered as {}", other.id))
            .cause(format!("both have the deployment ID {deployment_id}"))
            .hint("use that ID")
            .hint("if they are different clusters, set --force; one cluster under two IDs would report only to the new one, and the other would alert as lost"))
    }

    /// For the folder of a finished enrollment. Returns whether `--force` brings back a secret that
    /// Muster no longer has.
    async fn check_is_not_replaced(&self, request: &EnrollRequest) -> Result<bool, Failure> {
        let only_secret = EnrollRequest {
            id: request.id.clone(),
            agent_secret: request.agent_secret.clone(),
            enrollment_token: request.enrollment_token.clone(),
            ..EnrollRequest::default()
        };
        let is_replaced =
            self.send(&only_secret, Mode::DryRun).await?.cluster() == EnrollAction::Update;
        if !is_replaced || self.args.force {
            return Ok(is_replaced);
        }
        let folder = self.folder.0.display();
        Err(Failure::new(format!("the credentials in {folder} have been replaced"))
            .cause(
                "the cluster was enrolled again with another --out directory, or Muster was \
                 restored",
            )
            .hint("set --out to the newest directory")
            .hint("after a restore, set --force; an agent with other credentials is then locked out, and gets no more locks or policies"))
    }

    /// None also if the caller may not see the cluster. Muster then protects registered clusters itself.
    async fn registered(&self) -> Result<Option<Cluster>, Failure> {
        if self.args.enrollment_token_file.is_some() {
            return Ok(None);
        }
        let server = &self.server;
        let request = DescribeRequest { id: self.args.id.clone() };
        match server.call(server.fleet().describe(request)).await {
            Ok(found) => Ok(found.cluster.map(Cluster::from)),
            Err(status)
                if matches!(
                    status.code(),
                    Code::NotFound | Code::Unauthenticated | Code::PermissionDenied
                ) =>
            {
                Ok(None)
            }
            Err(status) => Err(request_failure(server, "cannot look up the cluster at", &status)),
        }
    }

    /// Returns whether `--force` gives the ID to another deployment.
    async fn check_deployment(
        &mut self,
        deployment_id: &str,
        stored: Option<&Progress>,
        registered: Option<&Cluster>,
    ) -> Result<bool, Failure> {
        let id = &self.args.id;
        let folder = self.folder.0.display();
        if let Some(other) = stored.filter(|it| it.id != *id) {
            return Err(Failure::new(format!("{folder} has the secrets of cluster {}", other.id))
                .hint("use another directory with --out"));
        }
        if let Some(stored) = stored
            && stored.deployment_id != deployment_id
        {
            // Pachyderm's chart generates another deployment ID at each upgrade, such as the one that
            // gives pachd the CA that the first attempt lacked.
            let has_never_registered = !stored.cluster_secret.is_empty()
                && stored.robot_token.is_empty()
                && !registered.is_some_and(|it| it.managed);
            if has_never_registered || self.pachd.accepts_robot(&stored.robot_token).await? {
                return Ok(false);
            }
        }

        let known = [
            registered.map(|it| (&it.cluster_deployment_id, format!("the cluster ID {id}"))),
            stored.map(|it| (&it.deployment_id, format!("the directory {folder}"))),
        ];
        let mut known = known.into_iter().flatten();
        match known.find(|(it, _)| !it.is_empty() && *it != deployment_id) {
            Some((other, owner)) if !self.args.force => {
                Err(Failure::new(format!("{owner} belongs to another cluster"))
                    .cause(format!("its deployment ID is {other}, but pachd has {deployment_id}"))
                    .hint("choose another ID")
                    .hint("if the cluster was reinstalled, set --force; a cluster that still runs under this ID then loses its logins, and gets no renewed license"))
            }
            other => Ok(other.is_some()),
        }
    }

    fn address(&self) -> &Address {
        self.args.pachd_address.as_ref().unwrap_or(&self.pachd.0.address)
    }

    fn user_address(&self) -> &Address {
        self.args.pachd_user_address.as_ref().unwrap_or_else(|| self.address())
    }

    /// For a new cluster, without the secret of pachd and without clients.
    fn request(&self, progress: &Progress) -> EnrollRequest {
        let attributes = &self.args.attributes;
        EnrollRequest {
            id: progress.id.clone(),
            address: self.address().to_string(),
            user_address: self.user_address().to_string(),
            cluster_deployment_id: progress.deployment_id.clone(),
            agent_secret: progress.agent_secret.clone(),
            region: attributes.region.clone(),
            tier: attributes.tier.clone(),
            labels: attributes.label.iter().cloned().collect(),
            enrollment_token: self.token.clone(),
            waiting_seconds: self.waiting_seconds,
            ..EnrollRequest::default()
        }
    }

    /// Keeps a login that uses Muster, and one that uses another provider unless a flag replaces it.
    fn plan_login(
        &self,
        plan: &mut EnrollPlan,
        issuer: String,
        registered: Option<&Cluster>,
    ) -> Result<(), Failure> {
        let args = &self.args.login;
        let current = plan.facts.login.clone();
        let client_id = args.client_id.as_ref().unwrap_or(&self.args.id);
        let may_keep_client = args.client_id.is_none() && !args.replace_login;
        let kept = current.clone().filter(|it| {
            it.issuer == issuer
                && !it.localhost_issuer
                && (may_keep_client || it.client_id == *client_id)
        });

        if let Some(other) = current.as_ref()
            && kept.is_none()
            && !args.replace_login
        {
            let text = format!("users log in at {} as client {}", other.issuer, other.client_id);
            if args.redirect.is_some() || args.console_redirect.is_some() || !may_keep_client {
                return Err(Failure::new(text).cause(
                    "set --replace-login to change that (in Helm, enrollment.replaceLogin)",
                ));
            }
            plan.warnings.push(format!(
                "{text}, where a lock at Muster does not block new logins: --replace-login \
                 changes that"
            ));
            return Ok(());
        }

        if issuer.is_empty() {
            return Err(Failure::new("Muster's identity provider has no issuer")
                .hint("set it with muster idp set-config, or enroll with --no-login"));
        }
        // The agent is replacing the secret, and pachd's would overwrite the new one at Muster.
        if kept.is_some() && registered.is_some_and(is_rotating) {
            plan.warnings.push(
                "the login configuration is not checked while secrets are being rotated".to_owned(),
            );
            return Ok(());
        }

        let mut login = kept.unwrap_or_else(|| self.new_login(plan, issuer, client_id));
        login.redirect_uri = args.redirect.clone().unwrap_or(login.redirect_uri);
        plan.progress.redirect = Some(login.redirect_uri.clone());
        self.add_clients(plan, &login)?;
        if current.as_ref() != Some(&login) {
            plan.login = Some(login);
        }
        Ok(())
    }

    /// A login at Muster, with the redirect URI and the email check of pachd's current login.
    fn new_login(&self, plan: &mut EnrollPlan, issuer: String, client_id: &str) -> OidcConfig {
        let current = plan.facts.login.as_ref();
        let redirect_uri = match (current, &plan.progress.redirect) {
            (Some(login), _) => login.redirect_uri.clone(),
            (None, Some(stored)) => stored.clone(),
            (None, None) => default_redirect(self.user_address()),
        };

        fill(&mut plan.progress.client_secret, entropy::client_secret);
        OidcConfig {
            issuer,
            client_id: client_id.to_owned(),
            client_secret: plan.progress.client_secret.clone(),
            redirect_uri,
            scopes: DEFAULT_SCOPES.map(str::to_owned).into(),
            require_email_verified: current.is_some_and(|login| login.require_email_verified),
            ..OidcConfig::default()
        }
    }

    /// Adds the OIDC clients of the login and of Console to the request.
    fn add_clients(&self, plan: &mut EnrollPlan, login: &OidcConfig) -> Result<(), Failure> {
        let console = self.console_client()?;
        plan.console_secret = console.as_ref().map(|it| it.secret.clone());
        plan.request.clients.push(EnrollClient {
            id: login.client_id.clone(),
            secret: login.client_secret.clone(),
            redirect_uris: vec![login.redirect_uri.clone()],
            trusted_peers: console.iter().map(|it| it.id.clone()).collect(),
            ..EnrollClient::default()
        });
        plan.request.clients.extend(console);
        Ok(())
    }

    fn console_client(&self) -> Result<Option<EnrollClient>, Failure> {
        let Some(redirect) = self.args.login.console_redirect.clone() else { return Ok(None) };
        let given_secret = self.args.login.console_secret.clone();
        Ok(Some(EnrollClient {
            id: console_client(&self.args.id),
            secret: given_secret
                .or(self.folder.read(CONSOLE_SECRET)?)
                .unwrap_or_else(entropy::client_secret),
            redirect_uris: vec![redirect],
            ..EnrollClient::default()
        }))
    }
}

fn has_attributes(result: &EnrollResponse, request: &EnrollRequest) -> bool {
    let is_set = |asked: &str, value: &str| asked.is_empty() || asked == value;
    is_set(&request.region, &result.region)
        && is_set(&request.tier, &result.tier)
        && request.labels.iter().all(|(key, value)| result.labels.get(key) == Some(value))
}

pub(super) fn default_redirect(users: &Address) -> String {
    let (host, secured) = match users {
        Address::Tcp { host, secured, .. } => (host.clone(), *secured),
        Address::Unix { .. } => ("localhost".to_owned(), false),
    };
    let login = Address::Tcp { host, port: LOGIN_PORT, secured };
    format!("{}/authorization-code/callback", login.uri())
}
