//! `muster tls`: creates CAs and certificates for replicas and their API.
//!
//! The CAs are separate because a certificate of the peer CA gives full access to the group, while
//! one of the API CA only identifies the server to its clients.

mod ca;
mod pods;
mod renew;

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use ca::{CertificateAuthority, CertificateUse, generate_key};
use clap::{Args, Subcommand};
use muster_base::runtime::clock::{Clock, SystemClock};
use muster_cluster::types::is_valid_replica_name;
use muster_text::pem::{self, PemError};
use rustls::pki_types::ServerName;
use time::OffsetDateTime;
use time::format_description::well_known::Iso8601;

pub(crate) use self::pods::complete_for_pods;
use super::installation::InstallCertificate;
use super::output::{self, Exit, Failure};

pub(crate) const PEER_CA_NAME: &str = "Muster peer CA";

/// Every API certificate has these names.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Create certificates for replicas and their API.
#[derive(Debug, Subcommand)]
pub(crate) enum Tls {
    /// Create a CA for replicas, a CA for the API, and the certificates and keys of each replica.
    Init(Init),
    /// Create the certificates and keys of additional replicas with the CAs of `muster tls init`.
    Add(Add),
    /// Renew the certificates in a directory of `muster init` or `muster tls init`. They keep their
    /// names and keys.
    Renew(renew::Renew),
    /// Validate a renewed certificate for the public URL, and install it on this host without a restart.
    ///
    /// Use it as the deploy hook of certbot. A later bundle replaces the certificate only with a newer one.
    Install(InstallCertificate),
}

#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Directory to create; it must be empty or not exist.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    #[command(flatten)]
    certificates: CertificateArgs,
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Directory that `muster tls init` created.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    certificates: CertificateArgs,
}

#[derive(Debug, Args)]
struct CertificateArgs {
    /// Name of a replica, and the host names or IP addresses at which clients reach it.
    #[arg(long = "replica", value_name = "NAME[=HOST,…]", required = true, value_parser = parse_replica)]
    replicas: Vec<Replica>,
    /// Additional host name or IP address of all replicas, for example of a load balancer.
    #[arg(long = "client-host", value_name = "HOST", value_delimiter = ',', value_parser = parse_host)]
    client_hosts: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Replica {
    name: String,
    hosts: Vec<String>,
}

pub(crate) struct Authorities {
    peers: CertificateAuthority,
    api: CertificateAuthority,
}

pub(crate) fn run(command: &Tls) -> Result<(), Failure> {
    match command {
        Tls::Init(command) => command.run(),
        Tls::Add(command) => command.run(),
        Tls::Renew(command) => command.run(),
        Tls::Install(command) => command.run(),
    }
}

impl Authorities {
    /// Writes two new CAs into an existing folder.
    pub(crate) fn create(folder: &Path) -> Result<Authorities, CreateError> {
        let create = |file: &str, name| -> Result<CertificateAuthority, CreateError> {
            let authority = CertificateAuthority::new(name, now())?;
            write_public(&folder.join(format!("{file}.crt")), &authority.certificate)?;
            write_secret(&folder.join(format!("{file}.key")), &authority.key())?;
            Ok(authority)
        };
        Ok(Authorities {
            peers: create("peer-ca", PEER_CA_NAME)?,
            api: create("api-ca", "Muster API CA")?,
        })
    }

    pub(crate) fn load(folder: &Path) -> Result<Authorities, Failure> {
        Ok(Authorities {
            peers: load_authority(folder, "peer-ca")?,
            api: load_authority(folder, "api-ca")?,
        })
    }

    /// Creates the folder of a replica in `parent`. Clients also reach the replica at `shared_host`.
    pub(crate) fn add_replica(
        &self,
        parent: &Path,
        name: &str,
        host: &str,
        shared_host: &str,
    ) -> Result<(), Failure> {
        let replica = Replica { name: name.to_owned(), hosts: vec![host.to_owned()] };
        let wanted =
            CertificateArgs { replicas: vec![replica], client_hosts: vec![shared_host.to_owned()] };
        wanted.add_to(parent, self)
    }

    /// Creates a folder with only a certificate for clients, which gives no access to the group.
    pub(crate) fn add_proxy(&self, folder: &Path, host: &str) -> Result<(), CreateError> {
        let key = generate_key()?;
        let certificate =
            self.api.issue("proxy", vec![host.to_owned()], CertificateUse::Server, &key, now())?;
        fs::create_dir(folder)?;
        write_public(&folder.join("api.crt"), &certificate)?;
        Ok(write_secret(&folder.join("api.key"), &key.serialize_pem())?)
    }

    /// The date at which certificates expire that are issued now.
    fn expiration_date(&self) -> String {
        let end = self.peers.end_of_issued(now()).min(self.api.end_of_issued(now()));
        let date = end.date().format(&Iso8601::DATE).unwrap_or_default();
        if end == self.peers.end.min(self.api.end) {
            return format!("{date}, when their CA expires: replace the CA before then");
        }
        date
    }
}

fn load_authority(folder: &Path, name: &str) -> Result<CertificateAuthority, Failure> {
    let certificate = folder.join(format!("{name}.crt"));
    let key = folder.join(format!("{name}.key"));
    let read = || -> Result<CertificateAuthority, CreateError> {
        let certificate = pem::certificates_as_pem(&read_pem(&certificate)?)?;
        let key = pem::private_key_as_pem(&read_pem(&key)?)?;
        Ok(CertificateAuthority::from_pem(certificate, &key)?)
    };
    let authority = read().map_err(|error| {
        let what = format!("cannot use {} with {}", certificate.display(), key.display());
        Failure::new(what)
            .caused_by(&error)
            .hint("specify the directory that muster tls init created")
    })?;

    if authority.end <= now() {
        return Err(Failure::new(format!("the CA {} has expired", certificate.display()))
            .hint("follow the runbook \"Replace the CA\""));
    }
    Ok(authority)
}

fn read_pem(path: &Path) -> Result<String, PemError> {
    Ok(pem::read(path)?)
}

impl Init {
    fn run(&self) -> Result<(), Failure> {
        self.certificates.check()?;
        let out = &self.out;
        let expiration = create_folder(out, |folder| {
            let authorities =
                Authorities::create(folder).map_err(|error| create_failure(out, error))?;
            self.certificates.add_to(folder, &authorities)?;
            Ok(authorities.expiration_date())
        })?;

        let out = out.display();
        output::data(&format!(
            "created {out}, certificates valid until {expiration}\n{}\
             clients need {out}/api-ca.crt; do not store {out}/peer-ca.key and {out}/api-ca.key on \
             replicas\n",
            self.certificates.serve_commands(&self.out),
        ))
    }
}

impl Add {
    fn run(&self) -> Result<(), Failure> {
        self.certificates.check()?;
        let authorities = Authorities::load(&self.to)?;
        for host in renew::client_hosts(&self.to) {
            if !self.certificates.client_hosts.contains(&host) {
                output::write_stderr_line(&format!(
                    "warning: the other replicas have --client-host {host}"
                ));
            }
        }
        self.certificates.add_to(&self.to, &authorities)?;

        output::data(&format!(
            "added to {}, certificates valid until {}\n{}",
            self.to.display(),
            authorities.expiration_date(),
            self.certificates.serve_commands(&self.to),
        ))
    }
}

impl CertificateArgs {
    fn check(&self) -> Result<(), Failure> {
        for (at, replica) in self.replicas.iter().enumerate() {
            if self.replicas.iter().skip(at + 1).any(|other| other.name == replica.name) {
                let what = format!("the replica {} is given twice", replica.name);
                return Err(Failure::new(what).exit(Exit::Usage));
            }
        }
        Ok(())
    }

    fn add_to(&self, parent: &Path, authorities: &Authorities) -> Result<(), Failure> {
        for replica in &self.replicas {
            let target = parent.join(&replica.name);
            create_folder(&target, |folder| {
                let written = self.write_certificates(replica, folder, authorities, now());
                written.map_err(|error| create_failure(&target, error))
            })?;
        }
        Ok(())
    }

    fn write_certificates(
        &self,
        replica: &Replica,
        folder: &Path,
        Authorities { peers, api }: &Authorities,
        now: OffsetDateTime,
    ) -> Result<(), CreateError> {
        write_public(&folder.join("peer-ca.crt"), &peers.certificate)?;
        write_public(&folder.join("api-ca.crt"), &api.certificate)?;
        // Peers verify the name of the replica; the hosts are for other tools.
        let peer_names = std::iter::once(&replica.name).chain(&replica.hosts).cloned().collect();
        for (kind, names, of, authority) in [
            ("peer", peer_names, CertificateUse::Peer, peers),
            ("api", self.api_names(replica), CertificateUse::Server, api),
        ] {
            let key = generate_key()?;
            let certificate = authority.issue(&replica.name, names, of, &key, now)?;
            write_public(&folder.join(format!("{kind}.crt")), &certificate)?;
            write_secret(&folder.join(format!("{kind}.key")), &key.serialize_pem())?;
        }
        Ok(())
    }

    fn api_names(&self, replica: &Replica) -> Vec<String> {
        let own = LOCAL_HOSTS.map(str::to_owned);
        let mut names = vec![replica.name.clone()];
        for name in replica.hosts.iter().chain(&self.client_hosts).chain(&own) {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }

    /// The commands that start the replicas with the certificates in `out`.
    fn serve_commands(&self, out: &Path) -> String {
        let out = out.display();
        let serve = |Replica { name, .. }: &Replica| {
            format!(
                "{name}: muster serve --name {name} --peer-ca {out}/{name}/peer-ca.crt \
                 --peer-cert {out}/{name}/peer.crt --peer-key {out}/{name}/peer.key \
                 --tls-cert {out}/{name}/api.crt --tls-key {out}/{name}/api.key …\n"
            )
        };
        self.replicas.iter().map(serve).collect()
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CreateError {
    #[error(transparent)]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error(transparent)]
    File(#[from] io::Error),
}

/// Creates a folder atomically: fills a temporary folder, then renames it.
pub(crate) fn create_folder<T>(
    folder: &Path,
    fill: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let failed = |error: io::Error| create_failure(folder, error.into());
    let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    fs::create_dir_all(parent).map_err(failed)?;
    let temporary =
        tempfile::Builder::new().prefix(".muster-").tempdir_in(parent).map_err(failed)?;

    let result = fill(temporary.path())?;
    fs::rename(temporary.path(), folder).map_err(failed)?;
    // It was renamed, so there is nothing to delete.
    drop(temporary.keep());
    Ok(result)
}

pub(crate) fn create_failure(folder: &Path, error: CreateError) -> Failure {
    let failure = Failure::new(format!("cannot create {}", folder.display())).caused_by(&error);
    match error {
        CreateError::File(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => failure
            .hint("files are never overwritten: use another directory, or move that one away"),
        CreateError::File(_) | CreateError::Pem(_) | CreateError::Certificate(_) => failure,
    }
}

fn parse_replica(text: &str) -> Result<Replica, String> {
    let (name, hosts) = text.split_once('=').unwrap_or((text, ""));
    let name = replica_name(name)?;
    let hosts = hosts.split(',').filter(|host| !host.is_empty());
    let hosts = hosts.map(parse_host).collect::<Result<_, _>>()?;
    Ok(Replica { name, hosts })
}

/// Accepts names that are valid in a certificate.
pub(crate) fn replica_name(name: &str) -> Result<String, String> {
    if is_valid_replica_name(name) {
        Ok(name.to_owned())
    } else {
        Err(format!("{name:?} is not a valid replica name: use letters, digits and hyphens"))
    }
}

pub(crate) fn parse_host(text: &str) -> Result<String, String> {
    let wildcard = text.strip_prefix("*.").unwrap_or(text);
    if text.parse::<IpAddr>().is_ok() || ServerName::try_from(wildcard).is_ok() {
        Ok(text.to_owned())
    } else {
        Err(format!("{text:?} is neither a host name nor an IP address (and takes no port)"))
    }
}

fn now() -> OffsetDateTime {
    let seconds = i64::try_from(SystemClock.now().0 / 1_000_000).unwrap_or_default();
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

fn write_public(path: &Path, text: &str) -> io::Result<()> {
    write(path, text, 0o644)
}

fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    write(path, text, 0o600)
}

fn write(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use muster_cluster::net::PeerTls;

    use super::*;

    fn wanted(replicas: &[&str]) -> CertificateArgs {
        CertificateArgs {
            replicas: replicas.iter().map(|text| parse_replica(text).unwrap()).collect(),
            client_hosts: vec!["muster.example.com".to_owned()],
        }
    }

    fn init(out: &Path, replicas: &[&str]) -> Init {
        Init { out: out.to_owned(), certificates: wanted(replicas) }
    }

    fn add(to: &Path, replicas: &[&str]) -> Add {
        Add { to: to.to_owned(), certificates: wanted(replicas) }
    }

    #[test]
    fn all_keys_use_the_curve_p256() {
        let folder = tempfile::tempdir().unwrap();
        let out = folder.path().join("tls");
        init(&out, &["a"]).run().unwrap();
        Authorities::load(&out).unwrap().add_proxy(&out.join("proxy"), "muster.example").unwrap();

        for file in ["peer-ca.key", "api-ca.key", "a/peer.key", "a/api.key", "proxy/api.key"] {
            let text = fs::read_to_string(out.join(file)).unwrap();
            let key = rcgen::KeyPair::from_pem(&text).unwrap();
            assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256, "{file}");
        }
    }

    #[test]
    fn certificates_are_usable_and_keys_are_private() {
        let root = tempfile::tempdir().unwrap();
        let out = root.path().join("deep").join("tls");
        init(&out, &["a=host-a,10.0.0.1", "b"]).run().unwrap();
        for name in ["a", "b"] {
            let folder = out.join(name);
            let peer = PeerTls::from_pem_files(
                &folder.join("peer-ca.crt"),
                &folder.join("peer.crt"),
                &folder.join("peer.key"),
            );
            peer.map(|_| ()).unwrap();
            let key = fs::metadata(folder.join("api.key")).unwrap();
            assert_eq!(key.permissions().mode() & 0o777, 0o600);
        }
        let key = fs::metadata(out.join("peer-ca.key")).unwrap();
        assert_eq!(key.permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(out.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn added_replicas_have_the_same_cas() {
        let root = tempfile::tempdir().unwrap();
        let out = root.path().join("tls");
        add(&out, &["b"]).run().unwrap_err();
        init(&out, &["a"]).run().unwrap();
        add(&out, &["b", "c=host-c"]).run().unwrap();
        for name in ["peer-ca.crt", "api-ca.crt"] {
            let trusted = |replica: &str| fs::read(out.join(replica).join(name)).unwrap();
            assert_eq!(trusted("a"), trusted("b"));
        }
        let key = fs::read(out.join("a/peer.key")).unwrap();
        add(&out, &["a"]).run().unwrap_err();
        assert_eq!(fs::read(out.join("a/peer.key")).unwrap(), key);
        assert_eq!(fs::read_dir(&out).unwrap().count(), 7, "four files, three replicas");
    }

    #[test]
    fn existing_files_are_never_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let out = root.path().join("tls");
        init(&out, &["a"]).run().unwrap();
        let before = fs::read(out.join("peer-ca.key")).unwrap();
        init(&out, &["a"]).run().unwrap_err();
        assert_eq!(fs::read(out.join("peer-ca.key")).unwrap(), before);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }

    #[test]
    fn invalid_replicas_and_hosts_are_rejected() {
        for text in ["", "a/b", "..", "a b", "a=host:80", "a=b c", "10.0.0.1", "../../etc"] {
            parse_replica(text).unwrap_err();
        }
        let replica = parse_replica("muster-0=muster-0.muster.svc,*.example.com,::1").unwrap();
        assert_eq!(replica.hosts.len(), 3);
        let root = tempfile::tempdir().unwrap();
        init(&root.path().join("tls"), &["a", "a"]).run().unwrap_err();
    }
}
