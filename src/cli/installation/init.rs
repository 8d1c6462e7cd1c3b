//! `muster init`: writes a complete installation into a new folder.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use clap::Args;
use muster_backup::Destination;
use muster_base::secrets::entropy;

use super::bundle::{ENVIRONMENT, SETTINGS};
use super::kubernetes::{KubernetesOptions, NewInstallation};
use super::license::License;
use super::settings::{
    self, BACKUP_FOLDER, DATA_FOLDER, FirstLogin, KEY_FILES, OWN_PORTS, SharedSettings,
};
use super::site::{Host, PublicUrl, Site};
use super::{
    Installation, KEYS, PUBLIC_FILES, SERVER, connector, files, install, public_certificate,
};
use crate::client::config::context::Context;
use crate::client::config::{ConfigFile, NamedContext};
use crate::environment::Environment;
use crate::login;
use crate::output::{self, Exit, Failure};
use crate::pachctl::contexts::read_server_cas;
use crate::tls::{Authorities, create_failure, create_folder};

/// Write an installation for hosts or for Kubernetes. It has all keys, certificates and settings.
///
/// The new group has a license, auth, an identity provider and encrypted backups. You get a context
/// with its root token. Nothing is overwritten.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// The public URL at which users and clusters reach Muster, such as `https://muster.example`.
    /// For a test on this machine, use `http://localhost:31660`.
    #[arg(long)]
    url: PublicUrl,
    /// Host of a replica. Name three or five. Default: a single server at the host of `--url`.
    #[arg(
        long = "replica",
        value_name = "[NAME=]HOST",
        value_delimiter = ',',
        requires = "backup_to"
    )]
    replicas: Vec<Host>,
    /// IP address of a proxy in front of the replicas; can be repeated. Default: the replicas serve
    /// the port of `--url` themselves.
    #[arg(long = "proxy", value_name = "IP", value_delimiter = ',')]
    proxies: Vec<IpAddr>,
    /// A bucket such as `s3://BUCKET/PREFIX`, or a directory that all hosts share. Default for a single
    /// server: a directory on its host. On Kubernetes, give a bucket or `none`.
    #[arg(long, value_name = "DESTINATION")]
    backup_to: Option<BackupChoice>,
    /// File with lines `NAME=value` for all replicas, such as the credentials of the bucket.
    #[arg(long, value_name = "FILE")]
    environment_file: Option<PathBuf>,
    /// File with the activation code. Default: a new license authority issues one.
    #[arg(long, value_name = "FILE")]
    license: Option<PathBuf>,
    /// PEM file of the authority's public key, unless the license is from Pachyderm.
    #[arg(long, value_name = "FILE", requires = "license")]
    license_public_key: Option<PathBuf>,
    /// File with the connector of your identity provider, as for `muster connector create`.
    #[arg(long, value_name = "FILE")]
    connector: Option<PathBuf>,
    /// Group of your identity provider whose members administer Muster; can be repeated.
    #[arg(long = "admin-group", value_name = "NAME", value_parser = group_name)]
    admin_groups: Vec<String>,
    /// PEM file of your certificate chain for `--url`. Default: one from the installation's own CA.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// PEM file of the private key for `--tls-cert`.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// PEM file of the CA of `--tls-cert`, unless this machine trusts it.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    ca_cert: Option<PathBuf>,
    /// Directory to create; it must be empty or not exist.
    #[arg(long, value_name = "DIR", default_value = "installation")]
    out: PathBuf,
    #[command(flatten)]
    kubernetes: KubernetesOptions,
}

/// None for the word `none`.
#[derive(Clone, Debug)]
struct BackupChoice(Option<Destination>);

impl std::str::FromStr for BackupChoice {
    type Err = <Destination as std::str::FromStr>::Err;

    fn from_str(text: &str) -> Result<BackupChoice, Self::Err> {
        if text.eq_ignore_ascii_case("none") {
            return Ok(BackupChoice(None));
        }
        Ok(BackupChoice(Some(text.parse()?)))
    }
}

enum Platform<'a> {
    Hosts(Site),
    Kubernetes(NewInstallation<'a>),
}

impl Init {
    pub(crate) fn run(&self, environment: &Environment) -> Result<(), Failure> {
        let platform = self.platform().map_err(|reason| Failure::new(reason).exit(Exit::Usage))?;
        // A context that cannot be read or built must fail before the folder exists.
        let name = self.free_context_name(environment)?;
        let given_ca = self.ca_cert.as_deref().map(read_server_cas).transpose()?;

        let root_token = entropy::uuid();
        create_folder(&self.out, |folder| self.write(&platform, folder, &root_token))?;
        let installation = Installation(self.out.clone());
        if let Platform::Hosts(site) = &platform
            && let [host] = site.hosts.as_slice()
        {
            install::unpack(&installation.bundle_file(host), &self.out.join(SERVER))?;
            self.create_backup_folder();
        }

        let mut context = Context {
            pachd_address: self.url.api.to_string(),
            session_token: root_token,
            server_cas: given_ca.unwrap_or_default(),
            ..Context::default()
        };
        if self.uses_own_ca() {
            context.server_cas = read_server_cas(&installation.tls_folder().join("api-ca.crt"))?;
        }
        let named = NamedContext { name, context };
        login::select(&named, environment)?;
        let start = match &platform {
            Platform::Hosts(site) => steps_on_hosts(&installation, site),
            Platform::Kubernetes(new) => new.steps(&self.out)?,
        };
        output::data(&self.next_steps(start, &named.name))
    }

    fn platform(&self) -> Result<Platform<'_>, &'static str> {
        if !self.kubernetes.kubernetes {
            if let Some(BackupChoice(None)) = self.backup_to {
                return Err("on hosts, --backup-to must be a bucket or a directory");
            }
            return self.site().map(Platform::Hosts);
        }
        if self.backup_to.is_none() {
            return Err(
                "on Kubernetes, give --backup-to with a bucket, or --backup-to none: without backups, a \
                 deleted namespace loses all locks, policies and history",
            );
        }
        let new = NewInstallation {
            options: &self.kubernetes,
            url: &self.url,
            backup_to: self.destination(),
        };
        new.check()?;
        Ok(Platform::Kubernetes(new))
    }

    fn site(&self) -> Result<Site, &'static str> {
        let mut hosts = self.replicas.clone();
        if hosts.is_empty() {
            if !self.proxies.is_empty() {
                return Err("with --proxy, name the hosts behind it with --replica");
            }
            hosts.push(Host { name: "muster".to_owned(), address: self.url.host.clone() });
        }

        let names: BTreeSet<_> = hosts.iter().map(|host| &host.name).collect();
        let addresses: BTreeSet<_> = hosts.iter().map(|host| &host.address).collect();
        if names.len() < hosts.len() || addresses.len() < hosts.len() {
            return Err("each replica needs its own name and host, as in --replica a=a.example");
        }
        if ![1, 3, 5, 7].contains(&hosts.len()) {
            return Err(
                "name 1, 3, 5 or 7 replicas: an even number tolerates no more failures than one \
                 replica fewer",
            );
        }
        let is_local = hosts.iter().all(Host::is_local) && self.proxies.is_empty();
        if !self.url.api.is_secured() && (!is_local || self.tls_cert.is_some()) {
            return Err(
                "with other hosts, a proxy or a certificate, --url must start with https://",
            );
        }

        let proxies = self.proxies.iter().map(IpAddr::to_string).collect();
        let site = Site { url: self.url.clone(), hosts, proxies };
        if site.shared_port() == 0 || OWN_PORTS.contains(&site.shared_port()) {
            return Err(
                "the port of --url is 0 or reserved for another Muster listener: use 443 or 31660",
            );
        }
        Ok(site)
    }

    fn write(
        &self,
        platform: &Platform<'_>,
        folder: &Path,
        root_token: &str,
    ) -> Result<(), Failure> {
        let private = fs::set_permissions(folder, fs::Permissions::from_mode(0o700));
        private.map_err(|error| files::failure("protect", &self.out, &error))?;
        let installation = Installation(folder.to_owned());
        self.write_certificates(&installation.tls_folder())?;

        let license = match &self.license {
            Some(code) => License::read(code, self.license_public_key.as_deref())?,
            None => License::issue()?,
        };
        let keys = folder.join(KEYS);
        if let Some(key) = &license.public_key {
            files::write(&keys.join("authority.pub"), key)?;
        }
        if let Some(key) = &license.private_key {
            files::write(&folder.join("authority.key"), key)?;
        }

        let first = FirstLogin {
            connector: self
                .connector
                .as_deref()
                .map(|file| connector::read(file, &self.url, !self.admin_groups.is_empty()))
                .transpose()?,
            admin_groups: &self.admin_groups,
        };
        files::write(&folder.join("root-token"), format!("{root_token}\n"))?;
        if let Some(file) = &self.environment_file {
            files::write(&folder.join(ENVIRONMENT), files::read(file)?)?;
        }

        let site = match platform {
            Platform::Hosts(site) => site,
            Platform::Kubernetes(new) => return new.write(folder, &license, &first),
        };
        for name in KEY_FILES {
            files::write(&keys.join(name), hex::encode(entropy::bytes::<32>()) + "\n")?;
        }
        files::write(
            &keys.join("setup.toml"),
            settings::setup(site, &license, root_token, &first),
        )?;
        let shared = SharedSettings {
            site,
            backup_to: &self.backup_destination()?,
            license: &license,
            has_public_certificate: self.tls_cert.is_some(),
        };
        files::write(&folder.join(SETTINGS), shared.text())?;
        installation.pack().map(drop)
    }

    fn write_certificates(&self, tls: &Path) -> Result<(), Failure> {
        files::create_private_folder(tls)?;
        Authorities::create(tls).map_err(|error| create_failure(&self.out, error))?;
        let Some(chain) = &self.tls_cert else { return Ok(()) };
        let Some(key) = &self.tls_key else { return Ok(()) };

        let checked = public_certificate::read(chain, key, &self.url.host).map_err(|error| {
            Failure::new(format!("--tls-cert and --tls-key cannot serve {}", self.url.host))
                .caused_by(&*error)
        })?;
        for (name, text) in PUBLIC_FILES.into_iter().zip(checked) {
            files::write(&tls.join(name), text)?;
        }
        if let Some(ca) = &self.ca_cert {
            files::write(&tls.join(public_certificate::CA_FILE), files::read(ca)?)?;
        }
        Ok(())
    }

    fn destination(&self) -> Option<&Destination> {
        self.backup_to.as_ref()?.0.as_ref()
    }

    fn backup_destination(&self) -> Result<String, Failure> {
        let folder = match self.destination() {
            None => return Ok(BACKUP_FOLDER.to_owned()),
            Some(Destination::Folder(folder)) => files::absolute(folder)?,
            Some(bucket @ Destination::Bucket { .. }) => return Ok(bucket.to_string()),
        };
        if folder.starts_with(DATA_FOLDER) {
            return Err(Failure::new(format!(
                "backups in {DATA_FOLDER} would be lost with the data"
            ))
            .exit(Exit::Usage));
        }
        Ok(folder.display().to_string())
    }

    /// The server takes a missing folder for a share that is not mounted. If this fails, the server
    /// probably runs on another host, and says there what it lacks.
    fn create_backup_folder(&self) {
        if let Some(Destination::Folder(folder)) = self.destination() {
            let _on_another_host = fs::DirBuilder::new().mode(0o700).create(folder);
        }
    }

    fn uses_own_ca(&self) -> bool {
        self.url.api.is_secured() && self.tls_cert.is_none()
    }

    fn free_context_name(&self, environment: &Environment) -> Result<String, Failure> {
        let file = ConfigFile::load(environment)?;
        let mut name = self.url.host.clone();
        let mut number = 1;
        while file.context(&name).is_some() {
            number += 1;
            name = format!("{}-{number}", self.url.host);
        }
        Ok(name)
    }

    fn next_steps(&self, start: Vec<String>, context: &str) -> String {
        let out = self.out.display();
        let origin = &self.url.origin;
        let mut lines = vec![
            format!(
                "Created {out}. Keep a copy of it in a safe place: no backup can be restored without it."
            ),
            format!("Commands now use the context {context}, which has the root token."),
        ];
        if self.uses_own_ca() {
            lines.push(format!("Browsers and clusters must trust the CA in {out}/tls/api-ca.crt."));
        }

        lines.extend(start);
        lines.push(format!(
            "\nUnless your identity provider is an LDAP directory, register the redirect URI \
             {origin}/dex/callback there. Then run:"
        ));
        lines.push("  muster status --wait 2m".to_owned());
        if self.connector.is_none() {
            lines.push("  muster connector create --config connector.yaml".to_owned());
        }
        if self.admin_groups.is_empty() {
            lines.push("  muster auth set enterprise clusterAdmin group:ADMINISTRATORS".to_owned());
        }
        lines.push("  muster login\n  muster doctor".to_owned());
        output::lines(lines)
    }
}

fn steps_on_hosts(installation: &Installation, site: &Site) -> Vec<String> {
    let mut lines = Vec::new();
    let mut commands = installation.install_commands(site);
    if let [host] = site.hosts.as_slice() {
        let settings = installation.word(&format!("{SERVER}/{SETTINGS}"));
        lines.push(format!(
            "\nStart the server on this machine:\n  muster serve --config {settings}"
        ));
        if host.is_local() {
            commands = vec![format!(
                "sudo muster install {}",
                installation.word(&format!("bundles/{}.tar", host.name))
            )];
        }
        lines.push("Or install it as a service:".to_owned());
    } else {
        lines.push("\nInstall the bundles:".to_owned());
    }
    lines.extend(commands.iter().map(|command| format!("  {command}")));
    lines
}

/// Accepts the prefix with which other commands name a group.
fn group_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim().strip_prefix("group:").unwrap_or(text.trim());
    if name.is_empty() || name.starts_with("user:") {
        return Err("must be the name of a group, such as platform");
    }
    // A distinguished name of LDAP has commas.
    if name.contains(',') && !name.contains('=') {
        return Err("must name one group: repeat the flag for another one");
    }
    Ok(name.to_owned())
}
