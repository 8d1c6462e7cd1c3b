//! `muster cluster create`: compares Muster and pachd with what an enrolled cluster needs, shows the
//! difference as a plan, and applies it. It deletes nothing, so a failure is repaired by repeating it.

mod folder;
mod format;
mod pachd;
mod plan;
pub mod unattended;

use std::cell::OnceCell;
use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use muster_agent::AgentCredentials;
use muster_base::net::address::Address;
use muster_base::net::dial::TrustedCertificates;
use muster_base::net::muster_address::MusterAddress;
use muster_pachyderm::enterprise_v2::ActivateRequest;
use muster_proto::v1::{EnrollRequest, EnrollResponse};
use muster_views::enrollment::folder_of;
use muster_views::label;
use tonic::Code;
use tonic::transport::Uri;

use self::folder::{CA, CLUSTER_CA, CONSOLE_SECRET, CREDENTIALS, Folder, Progress, ROOT_TOKEN};
use self::pachd::Pachd;
use self::plan::EnrollPlan;
use super::change::Mode;
use super::fleet_failure;
use crate::arguments::confirm::ConfirmOptions;
use crate::client::config::{ConfigFile, ContextKind};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, read_roots, read_token};
use crate::client::target::{Target, target};
use crate::output::{self, Failure};
use crate::pachctl::auth::activate::activate_repos_and_pipelines;

#[derive(Debug, Args)]
pub(crate) struct Enroll {
    #[command(flatten)]
    args: EnrollArgs,
    #[command(flatten)]
    options: ConfirmOptions,
}

#[derive(Debug, Default, Args)]
struct EnrollArgs {
    /// ID of the cluster.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    /// `[grpc://|grpcs://]HOST[:PORT]` of the cluster's pachd. Default: the active context, with
    /// its token.
    #[arg(long, value_name = "ADDRESS")]
    cluster: Option<Address>,
    /// PEM file of the CA certificates to trust for `--cluster` instead of the system's.
    #[arg(long, value_name = "FILE", requires = "cluster")]
    cluster_ca_cert: Option<PathBuf>,
    /// File with the token of an administrator of the cluster, if its auth is active.
    #[arg(long, value_name = "FILE")]
    cluster_token_file: Option<PathBuf>,
    /// File with the secret of a cluster that is registered already, instead of the role
    /// clusterAdmin at Muster.
    #[arg(long, value_name = "FILE")]
    cluster_secret_file: Option<PathBuf>,
    /// File with an enrollment token, instead of roles at Muster.
    #[arg(long, env = "MUSTER_ENROLLMENT_TOKEN_FILE", value_name = "FILE")]
    enrollment_token_file: Option<PathBuf>,
    #[command(flatten)]
    attributes: Attributes,
    /// Address to register for the cluster. Default: the current value or, for a new cluster, that
    /// of `--cluster`.
    #[arg(long, value_name = "ADDRESS")]
    pachd_address: Option<Address>,
    /// Address at which users reach the cluster. Default: the current value or, for a new cluster,
    /// `--pachd-address`.
    #[arg(long, value_name = "ADDRESS")]
    pachd_user_address: Option<Address>,
    /// Address at which pachd and the agent reach Muster. Default: the one saved in `--out` or, for
    /// a new cluster, the one that this command uses.
    #[arg(long, value_name = "ADDRESS")]
    enterprise_server_address: Option<MusterAddress>,
    /// What that stands for.
    #[arg(skip)]
    license_server: Option<Address>,
    #[command(flatten)]
    login: LoginArgs,
    /// Enroll even if the ID or the `--out` directory belongs to another deployment ID, as after a
    /// reinstallation, the cluster has another ID already, or the saved credentials were replaced.
    /// Another cluster with this ID loses its registration.
    #[arg(long)]
    force: bool,
    /// Directory for the generated secrets, which are needed to run the command again. Default:
    /// `muster-ID`.
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
}

#[derive(Debug, Default, Args)]
struct LoginArgs {
    /// Redirect URI of the cluster's login. Default: the current value or, for a new cluster,
    /// `/authorization-code/callback` on port 30657 of the address for users.
    #[arg(long, value_name = "URI", value_parser = redirect_uri)]
    redirect: Option<String>,
    /// ID of the cluster's OIDC client. Default: the current value or, for a new cluster, the ID of
    /// the cluster.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Also create the OIDC client `ID-console` for Pachyderm's Console, with this redirect URI.
    #[arg(long, value_name = "URI", value_parser = redirect_uri)]
    console_redirect: Option<String>,
    /// Instead of a generated one.
    #[arg(skip)]
    console_secret: Option<String>,
    /// Replace a login that uses another identity provider or another OIDC client.
    #[arg(long)]
    replace_login: bool,
    /// Leave the cluster's login as it is, and link no OIDC client.
    #[arg(long, conflicts_with_all = ["redirect", "client_id", "console_redirect", "replace_login"])]
    no_login: bool,
}

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Default, Args)]
pub(super) struct Attributes {
    /// Region of the cluster.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) region: String,
    /// Tier of the cluster, such as `production`.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) tier: String,
    /// Label of the cluster. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label::parse)]
    pub(super) label: Vec<(String, String)>,
}

pub fn redirect_uri(text: &str) -> Result<String, &'static str> {
    let is_web = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
    };
    let is_valid = text.parse::<Uri>().is_ok_and(is_web);
    is_valid.then(|| text.to_owned()).ok_or("must be a URL that starts with https:// or http://")
}

/// Both sides of an enrollment, and its secrets.
struct Enrollment<'a> {
    args: &'a EnrollArgs,
    server: Server,
    pachd: Pachd,
    folder: Folder,
    /// Where the credentials in the folder reach Muster.
    stored_address: Option<Address>,
    /// The token with which auth is activated, if the caller keeps it elsewhere than in the folder.
    supplied_root_token: Option<String>,
    /// The time since the first attempt of an agent.
    waiting_seconds: u64,
    /// These three are read once for all plans, because their files may be pipes.
    token: String,
    cluster_token: String,
    given_secret: OnceCell<Result<String, Failure>>,
}

impl Enroll {
    pub(super) async fn run(mut self, invocation: &Invocation) -> Result<(), Failure> {
        if let Some(typed) = &self.args.enterprise_server_address {
            self.args.license_server = Some(typed.resolve().await);
        }
        let options = &self.options;
        let mut server = options.remote.connect_for_plan(invocation).await?;
        let connection = &options.remote.connection;
        // The roles of a context that the user has not named must not widen an enrollment token.
        if self.args.enrollment_token_file.is_some() && connection.is_only_address() {
            server.set_token("")?;
        }
        let mut enrollment = self.args.open(server, invocation).await?;

        let mut plan = Box::pin(enrollment.plan()).await?;
        let changes = enrollment.changes(&plan);
        let shown = enrollment.plan_text(&plan, &changes);
        options.show_plan(&shown)?;
        for warning in &plan.warnings {
            output::write_stderr_line(&format!("warning: {warning}"));
        }

        if !options.dry_run {
            if !changes.is_empty() {
                let question = format!("This will enroll the cluster {}", self.args.id);
                let current = Box::pin(async {
                    let current = enrollment.plan().await?;
                    Ok((enrollment.plan_text(&current, &enrollment.changes(&current)), current))
                });
                let is_same = |(text, current): &(String, EnrollPlan)| {
                    *text == shown && current.warnings == plan.warnings
                };
                if let Some((_, current)) =
                    options.confirm(&question, &shown, current, is_same).await?
                {
                    plan = current;
                }
            }
            enrollment.folder.save(&plan.progress)?;
            Box::pin(enrollment.apply(&mut plan)).await.map_err(|failure| {
                let folder = enrollment.folder.0.display();
                failure.hint(format!(
                    "repeat the command: enrollment resumes with the files in {folder}"
                ))
            })?;
        }

        output::data(&match options.remote.output {
            Format::Json => output::json_text(enrollment.json(&plan, &changes, options)),
            Format::Table if options.dry_run => String::new(),
            Format::Table => enrollment.result_text(&plan),
        })
    }
}

impl EnrollArgs {
    async fn open(
        &self,
        server: Server,
        invocation: &Invocation,
    ) -> Result<Enrollment<'_>, Failure> {
        let (pachd, cluster_token) = self.connect_to_pachd(invocation).await?;
        let token = self.enrollment_token_file.as_deref().map(read_token).transpose()?;

        let folder = Folder(self.out.clone().unwrap_or_else(|| folder_of(&self.id).into()));
        let credentials =
            folder.read(CREDENTIALS)?.and_then(|text| AgentCredentials::parse(&text).ok());
        Ok(Enrollment {
            args: self,
            server,
            pachd,
            folder,
            stored_address: credentials.and_then(|credentials| credentials.server.parse().ok()),
            supplied_root_token: None,
            waiting_seconds: 0,
            token: token.unwrap_or_default(),
            cluster_token,
            given_secret: OnceCell::new(),
        })
    }

    /// Also returns the caller's token for pachd, which may be empty.
    async fn connect_to_pachd(&self, invocation: &Invocation) -> Result<(Pachd, String), Failure> {
        let (target, mut token) = if let Some(address) = self.cluster.clone() {
            let roots = read_roots(self.cluster_ca_cert.as_deref())?;
            (Target { address, roots }, String::new())
        } else {
            let environment = &invocation.environment;
            let active = ConfigFile::load(environment)?.select(ContextKind::Active, environment)?;
            (target(&active, environment)?, active.context.session_token)
        };
        if let Some(path) = &self.cluster_token_file {
            token = read_token(path)?;
        }
        Ok((Pachd(Server::open_cluster(invocation, target).await?), token))
    }
}

impl Enrollment<'_> {
    fn server_address(&self) -> &Address {
        let chosen = self.args.license_server.as_ref().or(self.stored_address.as_ref());
        chosen.unwrap_or(&self.server.address)
    }

    /// The address of the last enrollment, if this one replaces it.
    fn replaced_address(&self) -> Option<&Address> {
        self.stored_address.as_ref().filter(|stored| *stored != self.server_address())
    }

    /// The private CAs that the agent needs: file name, flag and PEM.
    fn certificates(&self) -> impl Iterator<Item = (&'static str, &'static str, &str)> {
        let sides =
            [(CA, "--ca-cert", &self.server), (CLUSTER_CA, "--cluster-ca-cert", &self.pachd.0)];
        sides.into_iter().filter_map(|(name, flag, side)| match &side.roots {
            TrustedCertificates::Pem(pem) => Some((name, flag, pem.as_str())),
            TrustedCertificates::System
            | TrustedCertificates::SystemAnd(_)
            | TrustedCertificates::Pinned(_) => None,
        })
    }

    async fn send(&self, request: &EnrollRequest, mode: Mode) -> Result<EnrollResponse, Failure> {
        let server = &self.server;
        let request = EnrollRequest { dry_run: mode == Mode::DryRun, ..request.clone() };
        let has_clients = !request.clients.is_empty();
        server.call(server.management().enroll(request)).await.map_err(|status| {
            let failure = fleet_failure(server, "cannot enroll the cluster at", &status);
            match status.code() { Code::AlreadyExists if has_clients => {
                failure
                    .cause("a copy of a cluster needs --replace-login (in Helm, enrollment.replaceLogin)")
                    .hint("give the cluster its own client with --client-id and --replace-login")
            } Code::Unauthenticated | Code::PermissionDenied => {
                failure.hint("ask an administrator for muster cluster enrollment-token create")
 } _ => failure,
            }
        })
    }

    /// The caller must have stored the progress of the plan.
    async fn apply(&mut self, plan: &mut EnrollPlan) -> Result<(), Failure> {
        if let Some(secret) = &plan.console_secret {
            self.folder.write(CONSOLE_SECRET, secret)?;
        }
        self.send(&plan.request, Mode::Execute).await?;
        self.configure_pachd(plan).await?;

        // The heartbeat only updates Muster's list, as the next hourly heartbeat does, too.
        if plan.facts.license.is_some()
            && let Err(failure) = self.pachd.send_heartbeat().await
        {
            output::write_stderr_line(&format!("warning: {}", failure.summary()));
        }
        self.write_agent_files(&plan.progress)
    }

    /// Gives pachd its license server, auth, the login and the agent's robot, as far as it lacks them.
    async fn configure_pachd(&mut self, plan: &mut EnrollPlan) -> Result<(), Failure> {
        let progress = &mut plan.progress;
        if !progress.cluster_secret.is_empty() {
            let request = ActivateRequest {
                license_server: self.server_address().to_string(),
                id: progress.id.clone(),
                secret: progress.cluster_secret.clone(),
            };
            self.pachd.register(request).await?;
            progress.cluster_secret.clear();
            self.folder.save(progress)?;
        }

        if let Some(token) = &plan.root_token {
            if self.supplied_root_token.is_none() {
                self.folder.write(ROOT_TOKEN, &format!("{token}\n"))?;
            }
            self.pachd.activate_auth(token).await?;
        }
        if progress.is_activating {
            activate_repos_and_pipelines(&self.pachd.0).await.map_err(|failure| {
                Failure::new("cannot activate auth for repos and pipelines")
                    .cause(failure.summary())
            })?;
            // Before the login is set, so that no user ever has these roles.
            self.pachd.close().await?;
            progress.is_activating = false;
        }

        if let Some(login) = plan.login.clone() {
            self.pachd.set_login(login).await?;
        }
        progress.client_secret.clear();

        if !plan.facts.is_robot_admin {
            self.pachd.make_robot_admin().await?;
        }
        if !plan.facts.is_robot_token_valid {
            progress.robot_token = self.pachd.replace_robot_token().await?;
        }
        self.folder.save(progress)
    }

    fn write_agent_files(&self, progress: &Progress) -> Result<(), Failure> {
        for (name, _, pem) in self.certificates() {
            self.folder.write(name, pem)?;
        }
        let credentials = AgentCredentials {
            id: progress.id.clone(),
            secret: progress.agent_secret.clone(),
            cluster_token: progress.robot_token.clone(),
            ..self.way_to_muster()
        };
        self.folder.write_json(CREDENTIALS, &credentials)
    }

    /// Credentials with only the addresses and the CA.
    fn way_to_muster(&self) -> AgentCredentials {
        let address = self.server_address();
        let mut way =
            AgentCredentials { server: address.to_string(), ..AgentCredentials::default() };
        if let TrustedCertificates::Pem(pem) = &self.server.roots {
            way.ca_cert.clone_from(pem);
        }

        // The other addresses apply only if the cluster reaches Muster as this command does.
        if self.server.given.contains(address) {
            let others = self.server.given.iter().filter(|other| *other != address);
            way.other_servers = others.map(Address::to_string).collect();
            way.replicas = self.server.known_replicas();
        }
        way
    }
}
