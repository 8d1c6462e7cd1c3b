//! Installations. `muster init` writes a folder with all settings and keys. For hosts, `muster bundle` packs
//! one archive for each from it, and `muster install` unpacks such a bundle on its host.

mod bundle;
mod ca_change;
mod connector;
mod environment;
pub(crate) mod files;
mod git;
mod init;
mod install;
mod kubernetes;
mod license;
mod moved_hosts;
mod proxy;
mod public_certificate;
mod renewal;
mod restore;
mod running;
mod settings;
mod site;
mod systemd;
mod target;

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;
use muster_config::revisions::{self, Revision, Revisions};
use muster_views::shell::quote;

use self::bundle::{Bundle, ENVIRONMENT, SETTINGS};
pub(crate) use self::init::Init;
pub(crate) use self::install::Install;
pub(crate) use self::kubernetes::InstallSecrets;
pub(crate) use self::renewal::InstallCertificate;
use self::site::{Host, Site};
use crate::output::{self, Failure};
use crate::tls::Authorities;

/// Every host gets all files of this folder.
const KEYS: &str = "keys";
const BUNDLES: &str = "bundles";
/// The unpacked bundle of a single server.
const SERVER: &str = "server";
/// The user's own certificate for the URL, and its key.
const PUBLIC_FILES: [&str; 2] = ["public.crt", "public.key"];

/// Pack the bundles of an installation again. Run it after you have changed its files.
///
/// A bundle is the archive with one replica's settings, keys and certificates. If you have added a
/// replica to the setting `initial-cluster`, the command creates its bundle too. On Kubernetes, a bundle
/// is a manifest with the Secrets of one release.
#[derive(Debug, Args)]
pub(crate) struct Pack {
    /// Directory that `muster init` created.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

impl Pack {
    pub(crate) fn run(self) -> Result<(), Failure> {
        Installation(self.folder).pack_and_explain()
    }
}

/// The folder of `muster init`.
pub(crate) struct Installation(PathBuf);

impl Installation {
    /// The installation that is this folder, or has its certificates there.
    pub(crate) fn around(folder: &Path) -> Option<Installation> {
        let root = if folder.ends_with("tls") { folder.parent()? } else { folder };
        let installation = Installation(root.to_owned());
        let is_on_hosts = root.join("hosts").is_dir() && root.join(SETTINGS).is_file();
        (is_on_hosts || installation.is_on_kubernetes()).then_some(installation)
    }

    fn is_on_kubernetes(&self) -> bool {
        self.0.join(kubernetes::VALUES).is_file() && !self.0.join(SETTINGS).exists()
    }

    pub(crate) fn tls_folder(&self) -> PathBuf {
        self.0.join("tls")
    }

    pub(crate) fn pack_and_explain(&self) -> Result<(), Failure> {
        if self.is_on_kubernetes() {
            return kubernetes::Directory::open(&self.0)?.pack_and_explain();
        }
        let site = self.pack()?;
        let mut lines =
            vec!["The bundles are packed. Install them, one after the other:".to_owned()];
        lines.extend(self.install_commands(&site).iter().map(|command| format!("  {command}")));
        output::data(&output::lines(lines))
    }

    fn pack(&self) -> Result<Site, Failure> {
        let shared = files::read(&self.0.join(SETTINGS))?;
        let site = Site::from_settings(&shared)?;
        self.require_secrets()?;
        git::protect_secrets(&self.0)?;
        let readme = self.0.join("README.txt");
        if !readme.exists() {
            files::write(&readme, include_str!("templates/README.txt"))?;
        }
        public_certificate::verify(
            &self.tls_folder(),
            &site.url.host,
            &self.packed_certificate(&site),
        )?;
        let variables = files::read(&self.0.join(ENVIRONMENT)).unwrap_or_default();
        environment::check(&variables)?;

        let previous_issuers = ca_change::packed_issuers(self, &site);
        let mut bundles = Vec::new();
        for host in &site.hosts {
            self.complete(&site, host)?;
            bundles.push(self.bundle_of(&site, host, &shared)?);
        }
        let folder = quote(&self.0.to_string_lossy());
        if let Some(warning) = moved_hosts::certificate_warning(&bundles, &folder) {
            output::write_stderr(&format!("warning: {warning}\n"));
        }
        let revisions = self.note_revision(&bundles)?;
        for (host, mut bundle) in site.hosts.iter().zip(bundles) {
            bundle.add(revisions::FILE, revisions.text());
            bundle.write(&self.bundle_file(host))?;
        }

        if !site.proxies.is_empty() {
            proxy::pack(self, &site)?;
        }
        ca_change::warn_if_changed(&previous_issuers, &ca_change::packed_issuers(self, &site));
        Ok(site)
    }

    /// The user's own certificate in the present bundles; empty if they have none.
    fn packed_certificate(&self, site: &Site) -> String {
        let archives = site.hosts.iter().filter_map(|host| File::open(self.bundle_file(host)).ok());
        archives
            .filter_map(Bundle::unpack)
            .map(|bundle| bundle.text("public.crt"))
            .next()
            .unwrap_or_default()
    }

    pub(crate) fn require_secrets(&self) -> Result<(), Failure> {
        match [self.0.join(KEYS), self.tls_folder()].iter().find(|folder| !folder.is_dir()) {
            Some(missing) => Err(Failure::new(format!("{} is missing", missing.display()))
                .cause("Git ignores the secrets of an installation")
                .hint("copy them here from your secure copy of the installation")),
            None => Ok(()),
        }
    }

    /// Adds a revision if anything has changed since the last one.
    fn note_revision(&self, bundles: &[Bundle]) -> Result<Revisions, Failure> {
        let (mut settings, mut secrets) = (Vec::new(), Vec::new());
        for (name, content) in bundles.iter().flat_map(|bundle| &bundle.files) {
            let part = if name == SETTINGS { &mut settings } else { &mut secrets };
            // Git may change the ends of lines.
            part.extend(name.bytes().chain(content.iter().copied().filter(|byte| *byte != b'\r')));
        }
        let current = Revision::of(&settings, &secrets);

        let file = self.0.join(revisions::FILE);
        let mut revisions = Revisions::parse(&files::read(&file).unwrap_or_default());
        if let Some(number) = revisions.number_with_outdated_secrets(&current) {
            output::write_stderr_line(&format!(
                "warning: the keys, certificates and variables here are those of revision \
                 {number}, but {revisions} has different ones: copy the current files into this \
                 directory; to roll back instead, delete the later lines of {}",
                file.display()
            ));
            // The file stays, so that these bundles do not pass for the newest ones.
            revisions.truncate(number);
            revisions.add(current);
            return Ok(revisions);
        }
        if revisions.add(current) {
            files::write(&file, revisions.text())?;
        }
        Ok(revisions)
    }

    /// Creates what a new host lacks.
    fn complete(&self, site: &Site, host: &Host) -> Result<(), Failure> {
        let tls = self.tls_folder();
        if !tls.join(&host.name).exists() {
            Authorities::load(&tls)?.add_replica(
                &tls,
                &host.name,
                &host.address,
                &site.url.host,
            )?;
        }
        if !self.host_file(host).exists() {
            files::write(&self.host_file(host), settings::of_host(site, host))?;
        }
        Ok(())
    }

    fn bundle_of(&self, site: &Site, host: &Host, shared: &str) -> Result<Bundle, Failure> {
        let mut bundle = Bundle::default();
        bundle.add_folder(&self.0.join(KEYS))?;
        bundle.add_folder(&self.tls_folder().join(&host.name))?;
        bundle.add_if_present(&self.0.join(ENVIRONMENT))?;
        if site.proxies.is_empty() {
            for name in PUBLIC_FILES {
                bundle.add_if_present(&self.tls_folder().join(name))?;
            }
        }

        let own = files::read(&self.host_file(host))?;
        bundle.add(SETTINGS, settings::complete(site, host, &own, shared)?);
        Ok(bundle)
    }

    fn host_file(&self, host: &Host) -> PathBuf {
        self.0.join(format!("hosts/{}.toml", host.name))
    }

    fn bundle_file(&self, host: &Host) -> PathBuf {
        self.0.join(format!("{BUNDLES}/{}.tar", host.name))
    }

    /// A path in this folder as a word of a command.
    fn word(&self, path: &str) -> String {
        quote(&self.0.join(path).to_string_lossy())
    }

    fn install_commands(&self, site: &Site) -> Vec<String> {
        let is_started_here = self.0.join(SERVER).join("data").exists();
        let mut commands = Vec::new();
        for host in &site.hosts {
            let bundle = quote(&self.bundle_file(host).to_string_lossy());
            commands.push(if site.hosts.len() == 1 && (is_started_here || host.is_local()) {
                format!("muster install {bundle} --to {}", self.word(SERVER))
            } else if host.is_local() {
                format!("muster install {bundle} --to {}", host.name)
            } else {
                format!("ssh {} sudo muster install < {bundle}", host.address)
            });
        }
        // Pasted together, they must stop at the first failure.
        for command in commands.iter_mut().rev().skip(1) {
            command.push_str(" &&");
        }
        commands.extend(proxy::install_commands(self, site));
        commands
    }
}
