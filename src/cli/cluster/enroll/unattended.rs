//! The enrollment as an agent runs it, without questions. The first one needs an enrollment token. Later
//! changes of its addresses need only the credentials that the agent has got from it.

use std::path::PathBuf;

use muster_base::net::address::Address;
use muster_base::net::dial::TrustedCertificates;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_state::secret::token_digest;
use muster_views::enrollment::ClusterUrl;

use super::folder::{CREDENTIALS, Folder};
use super::plan::default_redirect;
use super::{EnrollArgs, LoginArgs};
use crate::client::connect::Invocation;
use crate::client::remote::{Connection, read_token};
use crate::output::Failure;

/// The file with a digest of the token and the settings of the last complete enrollment.
const COMPLETED: &str = "completed";

/// The file with the same digest for an unfinished enrollment, and the time of its first attempt.
const FIRST_ATTEMPT: &str = "first-attempt";

/// The file with the address for users at the last complete enrollment.
const USER_ADDRESS: &str = "user-address";

/// The OIDC client of Pachyderm's Console. The operator chooses the secret, because Console needs it too.
#[derive(Debug)]
pub struct ConsoleLogin {
    pub secret_file: PathBuf,
    pub redirect: Option<String>,
}

#[derive(Debug)]
pub struct UnattendedEnrollment {
    pub id: String,
    /// The addresses of Muster, separated by commas. pachd gets the first one.
    pub server: String,
    pub cluster: Address,
    pub cluster_ca_cert: Option<PathBuf>,
    pub url: ClusterUrl,
    pub redirect: Option<String>,
    pub console: Option<ConsoleLogin>,
    pub replace_login: bool,
    pub enrollment_token_file: PathBuf,
    pub root_token_file: PathBuf,
    /// Gets the agent's secrets, but never the root token. Those for a further ID get a folder in it.
    pub folder: PathBuf,
}

pub struct Enrolled {
    pub changes: Vec<String>,
    pub warnings: Vec<String>,
}

impl UnattendedEnrollment {
    /// A copy of a cluster brings the secrets of the original, which it must not use under its own ID.
    /// They are kept, because the other ID may also be a typing error.
    fn own_folder(&self) -> Folder {
        let first = Folder(self.folder.clone());
        match first.progress() {
            Ok(Some(earlier)) if earlier.id != self.id => {
                let name: String = hex::encode(token_digest(&self.id)).chars().take(16).collect();
                Folder(self.folder.join(format!("id-{name}")))
            }
            Ok(_) | Err(_) => first,
        }
    }

    pub fn credentials_file(&self) -> PathBuf {
        self.own_folder().0.join(CREDENTIALS)
    }

    /// An enrolled cluster is only changed for another token or other settings. Doing so after any
    /// failure would hide a reinstallation, and undo what administrators have done.
    pub fn is_due(&self) -> bool {
        if !self.credentials_file().exists() {
            return true;
        }
        let completed = self.own_folder().read(COMPLETED);
        completed.is_ok_and(|completed| completed != Some(self.digest(&self.token())))
    }

    /// Empty if the file was removed, which an enrolled agent does not mind.
    fn token(&self) -> String {
        read_token(&self.enrollment_token_file).unwrap_or_default()
    }

    pub fn note_user_address(&self) -> Result<(), Failure> {
        let folder = self.own_folder();
        let address = self.url.address.to_string();
        if folder.read(USER_ADDRESS)?.as_ref() == Some(&address) {
            return Ok(());
        }
        folder.write(USER_ADDRESS, &address)
    }

    /// Makes one attempt, which continues after the steps of earlier ones.
    pub async fn run(
        &self,
        roots: TrustedCertificates,
        invocation: &Invocation,
    ) -> Result<Enrolled, Failure> {
        let root_token = read_token(&self.root_token_file)?;
        let connection = Connection::to(&self.server, None, None).trusting(roots);
        let mut server = connection.connect(invocation).await?;
        // A context on this host must not lend its roles to the agent.
        server.set_token("")?;

        let args = self.args(server.address.clone())?;
        let mut enrollment = args.open(server, invocation).await?;
        enrollment.supplied_root_token = Some(root_token);
        enrollment.waiting_seconds = self.waiting_seconds(&enrollment.token)?;
        let mut plan = Box::pin(enrollment.plan()).await?;
        let changes = enrollment.changes(&plan);

        enrollment.folder.save(&plan.progress)?;
        Box::pin(enrollment.apply(&mut plan)).await?;
        self.note_user_address()?;
        enrollment.folder.write(COMPLETED, &self.digest(&enrollment.token))?;
        Ok(Enrolled { changes, warnings: plan.warnings })
    }

    /// The time is stored, so that a restart does not hide that this agent has run beside another one.
    fn waiting_seconds(&self, token: &str) -> Result<u64, Failure> {
        let folder = self.own_folder();
        let prefix = format!("{} ", self.digest(token));
        let now = SystemClock.now().0 / 1_000_000;

        let stored = folder.read(FIRST_ATTEMPT)?.unwrap_or_default();
        if let Some(first) = stored.strip_prefix(&prefix).and_then(|time| time.parse().ok()) {
            return Ok(now.saturating_sub(first));
        }
        folder.write(FIRST_ATTEMPT, &format!("{prefix}{now}"))?;
        Ok(0)
    }

    fn args(&self, server: Address) -> Result<EnrollArgs, Failure> {
        let needs_no_token = self.credentials_file().exists() && self.token().is_empty();
        Ok(EnrollArgs {
            id: self.id.clone(),
            cluster: Some(self.cluster.clone()),
            cluster_ca_cert: self.cluster_ca_cert.clone(),
            enrollment_token_file: (!needs_no_token).then(|| self.enrollment_token_file.clone()),
            pachd_address: Some(self.url.address.clone()),
            pachd_user_address: Some(self.url.address.clone()),
            license_server: Some(server),
            login: LoginArgs {
                redirect: self.redirect().or(self.moved_redirect()?),
                console_redirect: self.console_redirect(),
                console_secret: self.console_secret()?,
                replace_login: self.replace_login,
                ..LoginArgs::default()
            },
            // Muster decides by the token whether this deployment may have the ID.
            force: true,
            out: Some(self.own_folder().0),
            ..EnrollArgs::default()
        })
    }

    /// The default redirect, if the cluster has moved since it got its login. Otherwise pachd keeps the
    /// redirect that it has, which may be older than the enrollment.
    fn moved_redirect(&self) -> Result<Option<String>, Failure> {
        let earlier = Folder(self.folder.clone());
        let own = self.own_folder();
        // A copy has the login of its original until its own enrollment is complete.
        let earlier = if own.read(USER_ADDRESS)?.is_some() { own } else { earlier };

        let has_login = earlier.progress()?.is_some_and(|progress| progress.redirect.is_some());
        let has_moved =
            earlier.read(USER_ADDRESS)?.is_some_and(|it| it != self.url.address.to_string());
        Ok((has_login && has_moved).then(|| default_redirect(&self.url.address)))
    }

    fn redirect(&self) -> Option<String> {
        self.redirect.clone().or_else(|| self.url.redirect())
    }

    fn console_redirect(&self) -> Option<String> {
        let console = self.console.as_ref()?;
        Some(console.redirect.clone().unwrap_or_else(|| self.url.console_redirect()))
    }

    fn console_secret(&self) -> Result<Option<String>, Failure> {
        self.console.as_ref().map(|console| read_token(&console.secret_file)).transpose()
    }

    fn digest(&self, token: &str) -> String {
        let UnattendedEnrollment { id, server, url, replace_login, .. } = self;
        let redirect = self.redirect().unwrap_or_default();
        let mut inputs =
            format!("{token} {id} {server} {} {redirect} {replace_login}", url.address);
        if let Some(console_redirect) = self.console_redirect() {
            // If the file is unreadable, the enrollment is due, and names the cause.
            let secret = self.console_secret().unwrap_or_default().unwrap_or_default();
            inputs.extend([" ", &console_redirect, " ", &secret]);
        }
        hex::encode(token_digest(inputs))
    }
}
