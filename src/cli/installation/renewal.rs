//! `muster tls install`: puts a renewed certificate for the URL on this host. Nobody watches a renewal, so
//! it refuses everything that might lock clients out.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use muster_base::net::client_tls::TrustedRoots;
use muster_text::pem;

use super::PUBLIC_FILES;
use super::bundle::SETTINGS;
use super::files::{self, Owner};
use super::public_certificate::{self, is_expiry, valid_from};
use super::settings::{self, CONFIG_FOLDER};
use super::site::Site;
use crate::output::{self, Exit, Failure};

#[derive(Debug, Args)]
pub(crate) struct InstallCertificate {
    /// Directory with fullchain.pem and privkey.pem. certbot passes it to its deploy hook.
    #[arg(value_name = "DIR", env = "RENEWED_LINEAGE")]
    source: PathBuf,
    /// PEM file of the CA that your clients trust. Default: the CAs of this machine.
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Directory into which `muster install` has put the replica's files.
    #[arg(long, value_name = "DIR", default_value = CONFIG_FOLDER)]
    to: PathBuf,
}

impl InstallCertificate {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let host = self.served_host()?;
        let [chain_file, key_file] =
            ["fullchain.pem", "privkey.pem"].map(|name| self.source.join(name));
        let [chain, key] =
            public_certificate::read(&chain_file, &key_file, &host).map_err(|error| {
                let source = self.source.display();
                refusal(&format!("fullchain.pem and privkey.pem in {source} cannot serve {host}"))
                    .caused_by(&*error).hint("name the directory of this certificate, such as /etc/letsencrypt/live/NAME")
            })?;

        let [chain_path, key_path] = PUBLIC_FILES.map(|name| self.to.join(name));
        self.check_succession(&files::read(&chain_path)?, &chain, &host)?;

        let owner = Some(owner_of(&key_path)?);
        let previous_key = files::read(&key_path)?;
        files::write_for(owner, &key_path, key.as_bytes())?;
        if let Err(failure) = files::write_for(owner, &chain_path, chain.as_bytes()) {
            files::write_for(owner, &key_path, previous_key.as_bytes())?;
            return Err(failure);
        }
        output::data(&format!(
            "the certificate for {host} is installed; the replica loads it within 30 seconds\n"
        ))
    }

    /// The host name for which the replica presents `public.crt`.
    fn served_host(&self) -> Result<String, Failure> {
        let text = files::read(&self.to.join(SETTINGS)).map_err(|failure| {
            failure
                .hint("run this as root on the host of a replica, or name its directory with --to")
        })?;
        let site = Site::from_settings(&text)?;
        let table = settings::parse(&text)?;
        if Path::new(settings::text(&table, "shared-tls-cert")).ends_with("public.crt") {
            return Ok(site.url.host);
        }

        let hint = if site.proxies.is_empty() {
            "the first certificate must come with a bundle: see \"Renew with certbot\" in the guide \"Installation on hosts\""
        } else {
            "clients get the certificate of your proxy, so renew it there"
        };
        Err(refusal("this replica does not serve a certificate of your own").hint(hint))
    }

    /// Clients that trust the `present` chain must trust the `new` one.
    fn check_succession(&self, present: &str, new: &str, host: &str) -> Result<(), Failure> {
        let roots = match &self.ca_cert {
            Some(file) => TrustedRoots::from_pem(files::read(file)?.as_bytes()),
            None => TrustedRoots::load(b""),
        };
        let roots = roots.map_err(|reason| refusal("the trusted CAs are invalid").cause(reason))?;
        let verify =
            |chain: &str| roots.verify(&pem::certificates(chain).unwrap_or_default(), host);

        if let Err(error) = verify(new) {
            return Err(refusal("clients would refuse the certificate").caused_by(&error)
                .hint("use a valid certificate, not one for tests or staging; name a private CA with --ca-cert"));
        }
        if let Err(error) = verify(present)
            && !is_expiry(&error)
        {
            return Err(refusal("the installed certificate is from another CA").caused_by(&error)
                .hint("follow the runbook \"Move the clusters to a new CA\", and install this certificate with a bundle"));
        }
        if valid_from(new, host) < valid_from(present, host) {
            return Err(refusal("the installed certificate is newer"));
        }
        Ok(())
    }
}

fn refusal(reason: &str) -> Failure {
    Failure::new(format!("nothing was installed: {reason}")).exit(Exit::InvalidConfig)
}

fn owner_of(path: &Path) -> Result<Owner, Failure> {
    let metadata = path.metadata().map_err(|error| files::failure("read", path, &error))?;
    Ok(Owner { user: metadata.uid(), group: metadata.gid() })
}
