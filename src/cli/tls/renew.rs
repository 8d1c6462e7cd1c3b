//! `muster tls renew`. A certificate keeps its key, so that a renewal changes one file and cannot be
//! installed by halves.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use muster_text::pem;
use rcgen::KeyPair;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

use super::ca::CertificateUse;
use super::{Authorities, CreateError, LOCAL_HOSTS, now, parse_host, read_pem};
use crate::client::config::replace_file;
use crate::installation::Installation;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Renew {
    /// Directory that `muster init` or `muster tls init` created.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    #[command(flatten)]
    names: NameChange,
}

// Not a doc comment: clap would print it as the description of the command.
#[derive(Debug, Args)]
pub(super) struct NameChange {
    /// Host name or IP address to add to all API certificates.
    #[arg(long = "client-host", value_name = "HOST", value_delimiter = ',', value_parser = parse_host)]
    pub(super) added: Vec<String>,
    /// Host name or IP address to remove from them.
    #[arg(long = "remove-client-host", value_name = "HOST", value_delimiter = ',', value_parser = parse_host)]
    pub(super) removed: Vec<String>,
}

impl Renew {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let installation = Installation::around(&self.folder);
        let folder = installation.as_ref().map_or(self.folder.clone(), Installation::tls_folder);
        if let Some(installation) = &installation {
            installation.require_secrets()?;
        }
        let authorities = Authorities::load(&folder)?;

        let known = client_hosts(&folder);
        if let Some(host) = self.names.removed.iter().find(|host| !known.contains(*host)) {
            return Err(Failure::new(format!("no certificate has the client host {host}")));
        }

        for holder in holders(&folder) {
            for (file, usage) in
                [("peer.crt", CertificateUse::Peer), ("api.crt", CertificateUse::Server)]
            {
                let file = holder.join(file);
                if !file.exists() {
                    continue;
                }
                let names = self.names.renew(&file, usage, &authorities)?;
                output::data(&format!("renewed {} for {}\n", file.display(), names.join(", ")))?;
            }
        }
        output::data(&format!(
            "the renewed certificates are valid until {}\n",
            authorities.expiration_date()
        ))?;

        match installation {
            Some(installation) => installation.pack_and_explain(),
            None => output::data(
                "copy the certificates to the replicas, which load them without a restart\n",
            ),
        }
    }
}

impl NameChange {
    /// Returns the names of the new certificate.
    pub(super) fn renew(
        &self,
        file: &Path,
        usage: CertificateUse,
        authorities: &Authorities,
    ) -> Result<Vec<String>, Failure> {
        self.issue_again(file, usage, authorities).map_err(|error| {
            Failure::new(format!("cannot renew {}", file.display())).caused_by(&error)
        })
    }

    fn issue_again(
        &self,
        file: &Path,
        usage: CertificateUse,
        authorities: &Authorities,
    ) -> Result<Vec<String>, CreateError> {
        let mut names = names_in(file).ok_or(rcgen::Error::CouldNotParseCertificate)?;
        let mut authority = &authorities.peers;
        if matches!(usage, CertificateUse::Server) {
            authority = &authorities.api;
            names.retain(|name| !self.added.contains(name) && !self.removed.contains(name));
            names.extend(self.added.iter().cloned());
        }

        let key = pem::private_key_as_pem(&read_pem(&file.with_extension("key"))?)?;
        let subject = names.first().map_or("", String::as_str);
        let certificate =
            authority.issue(subject, names.clone(), usage, &KeyPair::from_pem(&key)?, now())?;

        let permissions = fs::metadata(file)?.permissions();
        replace_file(file.parent().unwrap_or(file), file, &certificate)?;
        fs::set_permissions(file, permissions)?;
        Ok(names)
    }
}

/// The names that replicas have got with `--client-host`.
pub(super) fn client_hosts(folder: &Path) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for holder in holders(folder) {
        let own = names_in(&holder.join("peer.crt")).unwrap_or_default();
        let all = names_in(&holder.join("api.crt")).unwrap_or_default();
        hosts.extend(
            all.into_iter()
                .filter(|name| !own.contains(name) && !LOCAL_HOSTS.contains(&name.as_str())),
        );
    }
    hosts
}

/// The folders of the replicas and of the proxy.
fn holders(folder: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

pub(super) fn names_in(file: &Path) -> Option<Vec<String>> {
    let chain = pem::certificates(&read_pem(file).ok()?).ok()?;
    let (_, certificate) = parse_x509_certificate(chain.first()?).ok()?;
    let alternatives = certificate.subject_alternative_name().ok()??;
    alternatives.value.general_names.iter().map(name_text).collect()
}

fn name_text(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(host) = name {
        return Some((*host).to_owned());
    }
    let GeneralName::IPAddress(bytes) = name else { return None };
    if let Ok(version_4) = <[u8; 4]>::try_from(*bytes) {
        return Some(IpAddr::from(version_4).to_string());
    }
    Some(IpAddr::from(<[u8; 16]>::try_from(*bytes).ok()?).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_keeps_all_names_and_the_key() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path();
        Authorities::create(folder)
            .unwrap()
            .add_replica(folder, "a", "192.0.2.1", "m.example")
            .unwrap();
        let read = |file: &str| fs::read(folder.join(file)).unwrap();
        let certificate = read("a/api.crt");
        let key = read("a/api.key");

        Renew {
            folder: folder.to_owned(),
            names: NameChange { added: vec!["n.example".to_owned()], removed: Vec::new() },
        }
        .run()
        .unwrap();
        assert!(read("a/api.crt") != certificate && read("a/api.key") == key);
        let names = names_in(&folder.join("a/api.crt")).unwrap().join(" ");
        assert_eq!(names, "a 192.0.2.1 m.example localhost 127.0.0.1 ::1 n.example");
        assert_eq!(names_in(&folder.join("a/peer.crt")).unwrap(), ["a", "192.0.2.1"]);
    }
}
