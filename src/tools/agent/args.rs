//! The flags of `muster agent`, and the files that they name.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use muster_agent::{
    AgentCredentials, AgentRegistration, LicenseServerToken, Pachd, Probe, ProbeSettings,
    RecordError, ServerTrust,
};
use muster_base::net::address::{Address, AddressError};
use muster_base::net::dial::TrustedCertificates;
use muster_cli::cluster::enroll::redirect_uri;
use muster_cli::cluster::enroll::unattended::{ConsoleLogin, UnattendedEnrollment};
use muster_cli::environment::Environment;
use muster_cli::output::{Exit, Failure};
use muster_log as log;
use muster_pachyderm::versionpb_v2::Version;
use muster_proto::v1::AgentReport;
use muster_state::fleet::attributes::check_report;
use muster_state::limits;
use muster_text::pem::{self, PemError};
use muster_text::{file_name, go_duration};
use muster_views::enrollment::ClusterUrl;
use prost::Message as _;
use tonic::metadata::{Ascii, MetadataValue};

/// Run the agent of a cluster.
///
/// With `--enrollment-token-file` or `--credentials`, it manages the cluster: it applies access
/// policies, locks of users, new licenses and rotations of secrets.
///
/// Without those flags, it only sends heartbeats and serves Pachyderm's enterprise API, for a cluster
/// whose pachd lacks that API. In that mode, it waits for `muster enterprise register`, or registers
/// itself with `--enterprise-server`. While the enterprise server is unreachable, the last known
/// license remains valid until it expires.
#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// Address to listen on.
    #[arg(
        long,
        env = "MUSTER_AGENT_LISTEN",
        value_name = "ADDRESS",
        default_value = "127.0.0.1:30650"
    )]
    listen: SocketAddr,
    /// File that stores the registration and the license. With `--credentials`, a second file beside
    /// it stores policies, locks, and which roles the agent has bound.
    #[arg(
        long,
        env = "MUSTER_AGENT_RECORD",
        value_name = "FILE",
        default_value = "muster-agent.json"
    )]
    record: PathBuf,
    /// Interval between heartbeats. Default: the one that the enterprise server recommends, or 1h.
    #[arg(long, env = "MUSTER_AGENT_INTERVAL", value_name = "DURATION", value_parser = interval)]
    interval: Option<Duration>,
    /// Region of the cluster, unless an operator sets another one in the enterprise server.
    #[arg(long, env = "MUSTER_AGENT_REGION", value_name = "REGION", value_parser = region)]
    region: Option<String>,
    /// Label of the cluster in Kubernetes syntax. Can be repeated.
    #[arg(long, env = "MUSTER_AGENT_LABEL", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    label: Vec<(String, String)>,
    /// Address of the cluster's pachd, `[grpc://|grpcs://]HOST[:PORT]`. The agent reports its
    /// version, whether auth is active, and when it does not respond.
    #[arg(long, env = "MUSTER_AGENT_CLUSTER", value_name = "ADDRESS", value_parser = cluster)]
    cluster: Option<Address>,
    /// PEM file of the CA certificates to trust for `--cluster` instead of the system's.
    #[arg(long, env = "MUSTER_AGENT_CLUSTER_CA_CERT", value_name = "FILE", requires = "cluster")]
    cluster_ca_cert: Option<PathBuf>,
    /// File with a token for `--cluster`, read again for each heartbeat. Without one, a pachd with
    /// auth logs an error for each heartbeat.
    #[arg(
        long,
        env = "MUSTER_AGENT_CLUSTER_TOKEN_FILE",
        value_name = "FILE",
        requires = "cluster"
    )]
    cluster_token_file: Option<PathBuf>,
    /// File that `muster cluster create` has written, read again when it changes. The agent then manages
    /// `--cluster`. It checks the roles every 30s, or at a shorter `--interval`.
    #[arg(
        long,
        env = "MUSTER_AGENT_CREDENTIALS",
        value_name = "FILE",
        requires = "cluster",
        conflicts_with_all = ["enterprise_server", "cluster_token_file"]
    )]
    credentials: Option<PathBuf>,
    /// File with an enrollment token, with which the agent enrolls `--cluster` and then manages it. It
    /// stores its credentials beside `--record`, with which it applies later changes of its addresses. With
    /// another token it enrolls again.
    #[arg(
        long,
        env = "MUSTER_AGENT_ENROLLMENT_TOKEN_FILE",
        value_name = "FILE",
        requires_all = ["enterprise_server", "id", "cluster", "url", "root_token_file"],
        conflicts_with_all = ["credentials", "cluster_token_file", "enterprise_server_token_file"]
    )]
    enrollment_token_file: Option<PathBuf>,
    /// File with the cluster's root token, for the enrollment. If auth is off, the agent activates it
    /// with this token.
    #[arg(
        long,
        env = "MUSTER_AGENT_ROOT_TOKEN_FILE",
        value_name = "FILE",
        requires = "enrollment_token_file"
    )]
    root_token_file: Option<PathBuf>,
    /// Where users reach the cluster: `https://HOST` of Pachyderm's proxy, or
    /// `grpc[s]://HOST:PORT` of pachd. The agent checks the certificate there.
    #[arg(long, env = "MUSTER_AGENT_URL", value_name = "URL", requires = "cluster")]
    url: Option<ClusterUrl>,
    /// Turn off a probe of the cluster: `login`, `storage` or `url`. Can be repeated.
    #[arg(long, env = "MUSTER_AGENT_DISABLE_PROBE", value_name = "PROBE", value_delimiter = ',')]
    disable_probe: Vec<Probe>,
    /// Redirect URI of the cluster's login. Default: `/authorization-code/callback` at the proxy, or on
    /// port 30657 of pachd.
    #[arg(long, env = "MUSTER_AGENT_REDIRECT", value_name = "URI", value_parser = redirect_uri, requires = "enrollment_token_file")]
    redirect: Option<String>,
    /// File with a secret for Pachyderm's Console, which then gets the OIDC client `ID-console`.
    #[arg(
        long,
        env = "MUSTER_AGENT_CONSOLE_SECRET_FILE",
        value_name = "FILE",
        requires = "enrollment_token_file"
    )]
    console_secret_file: Option<PathBuf>,
    /// Redirect URI of Console. Default: `/oauth/callback/?inline=true` at the proxy, or at
    /// `http://localhost:4000`.
    #[arg(long, env = "MUSTER_AGENT_CONSOLE_REDIRECT", value_name = "URI", value_parser = redirect_uri, requires = "console_secret_file")]
    console_redirect: Option<String>,
    #[arg(skip)]
    pub(super) settings_problem: muster_agent::SharedProblem,
    /// Let the enrollment replace a login that uses another identity provider.
    #[arg(long, env = "MUSTER_AGENT_REPLACE_LOGIN")]
    replace_login: bool,
    /// PEM file of the TLS certificate chain.
    #[arg(long, env = "MUSTER_AGENT_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// PEM file of the private key for `--tls-cert`.
    #[arg(long, env = "MUSTER_AGENT_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Allow plaintext on addresses other than loopback.
    #[arg(long)]
    insecure: bool,
    /// PEM file of the CA certificates to trust for the enterprise server. Default: those in
    /// `--credentials`, or else the system's. The agent also follows `muster cluster ca announce`.
    #[arg(long, env = "MUSTER_AGENT_CA_CERT", value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Pachyderm version to report to the enterprise server, unless that of `--cluster` is known.
    #[arg(long, env = "MUSTER_AGENT_VERSION", value_name = "VERSION", default_value = "2.11.6", value_parser = version)]
    report_version: Version,
    /// Deployment ID of the cluster. Default: that of `--cluster`, or generated once and stored.
    #[arg(long, env = "CLUSTER_DEPLOYMENT_ID", value_name = "ID")]
    deployment_id: Option<String>,
    /// Enroll or register with this enterprise server; separate addresses of its replicas by commas.
    /// The token of a registration is read from the variable `ENTERPRISE_SERVER_TOKEN`, the shared secret from `ENTERPRISE_SECRET`.
    #[arg(long, env = "ENTERPRISE_SERVER_ADDRESS", value_name = "ADDRESS")]
    enterprise_server: Option<String>,
    /// File with the token for the enterprise server, instead of the variable; read again for each
    /// registration attempt.
    #[arg(
        long,
        env = "MUSTER_AGENT_TOKEN_FILE",
        value_name = "FILE",
        requires = "enterprise_server"
    )]
    enterprise_server_token_file: Option<PathBuf>,
    /// ID of the cluster.
    #[arg(long, env = "MUSTER_AGENT_ID", value_name = "ID", requires = "enterprise_server")]
    id: Option<String>,
    /// Address at which the enterprise server reaches the cluster.
    #[arg(
        long,
        env = "MUSTER_AGENT_ADDRESS",
        value_name = "ADDRESS",
        requires = "enterprise_server"
    )]
    address: Option<String>,
    /// Address at which users reach the cluster.
    #[arg(
        long,
        env = "MUSTER_AGENT_USER_ADDRESS",
        value_name = "ADDRESS",
        requires = "enterprise_server"
    )]
    user_address: Option<String>,
    /// Log level: error, warn, info, debug, trace, or a filter by module.
    #[arg(long, env = "MUSTER_LOG_LEVEL", value_name = "FILTER", default_value = "info")]
    pub(super) log_level: String,
}

impl AgentArgs {
    /// None unless the agent enrolls its cluster.
    pub(super) fn enrollment(&self) -> Option<UnattendedEnrollment> {
        Some(UnattendedEnrollment {
            enrollment_token_file: self.enrollment_token_file.clone()?,
            root_token_file: self.root_token_file.clone()?,
            id: self.id.clone()?,
            server: self.enterprise_server.clone()?,
            cluster: self.cluster.clone()?,
            cluster_ca_cert: self.cluster_ca_cert.clone(),
            url: self.url.clone()?,
            redirect: self.redirect.clone(),
            console: self.console_secret_file.clone().map(|secret_file| ConsoleLogin {
                secret_file,
                redirect: self.console_redirect.clone(),
            }),
            replace_login: self.replace_login,
            folder: self.record.with_extension("enrollment"),
        })
    }

    fn credentials_file(&self) -> Option<PathBuf> {
        let Some(enrollment) = self.enrollment() else { return self.credentials.clone() };
        let file = enrollment.credentials_file();
        if file.exists() { Some(file) } else { None }
    }

    /// The files that [`Self::options`] reads.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        let certificates = [&self.ca_cert, &self.cluster_ca_cert, &self.tls_cert, &self.tls_key];
        let certificates = certificates.into_iter().flatten().cloned();
        let trust_file = ServerTrust::file_beside(&self.record);
        certificates.chain(self.credentials_file()).chain([trust_file]).collect()
    }

    pub(super) fn options(
        &self,
        environment: &Environment,
    ) -> Result<muster_agent::AgentOptions, Failure> {
        if !self.listen.ip().is_loopback() && self.tls_cert.is_none() && !self.insecure {
            return Err(Failure::new(format!("refusing to listen on {} without TLS", self.listen))
                .exit(Exit::InvalidConfig)
                .hint("set --tls-cert and --tls-key, or --insecure in a trusted network"));
        }

        let registration = self.registration(environment)?;
        let attributes = self.attributes()?;
        let (credentials, token) =
            self.credentials_file().as_deref().map(read_credentials).transpose()?.unzip();
        let pachd = self.pachd(token)?;
        let trust = self.server_trust(credentials.as_ref())?;
        let tls = match (&self.tls_cert, &self.tls_key) {
            (Some(certificate), Some(key)) => {
                let certificate = read_pem(certificate, pem::certificates_as_pem)?;
                let key = read_pem(key, pem::private_key_as_pem)?;
                Some((certificate.into_bytes(), key.into_bytes()))
            }
            _ => None,
        };

        let url = match &self.url {
            Some(url) => Some(url.address.clone()),
            None => registration.as_ref().and_then(|it| it.user_address.parse().ok()),
        };

        Ok(muster_agent::AgentOptions {
            listen: self.listen,
            tls,
            record: self.record.clone(),
            interval: self.interval,
            version: self.report_version.clone(),
            attributes,
            pachd,
            probes: ProbeSettings {
                disabled: self.disable_probe.clone(),
                url,
                ..ProbeSettings::default()
            },
            deployment_id: self.deployment_id.clone(),
            trust,
            registration,
            credentials,
            enrolls_itself: self.enrollment_token_file.is_some(),
            settings_problem: self.settings_problem.clone(),
        })
    }

    /// What the agent trusts for Muster now, also in an enrollment.
    pub(super) fn current_roots(&self) -> Result<TrustedCertificates, Failure> {
        let (credentials, _) =
            self.credentials_file().as_deref().map(read_credentials).transpose()?.unzip();
        Ok(self.server_trust(credentials.as_ref())?.roots())
    }

    fn server_trust(&self, credentials: Option<&AgentCredentials>) -> Result<ServerTrust, Failure> {
        ServerTrust::read(&self.given_roots(credentials)?, &self.record).map_err(|error| {
            let failure =
                Failure::new("cannot read which CAs Muster has announced").caused_by(&error);
            if let RecordError::Damaged { .. } = error {
                let hint = "move the file away, and give the agent Muster's current CA";
                return failure.exit(Exit::Damaged).hint(hint);
            }
            failure.exit(Exit::Internal).hint("set --record to a file in a writable directory")
        })
    }

    fn given_roots(
        &self,
        credentials: Option<&AgentCredentials>,
    ) -> Result<TrustedCertificates, Failure> {
        let enrolled = credentials.map_or("", |credentials| &credentials.ca_cert);
        if self.ca_cert.is_some() || enrolled.is_empty() {
            return read_roots(self.ca_cert.as_deref());
        }
        // These credentials have the CA of a `--ca-cert` that was removed since, as for a public CA.
        if self.enrollment_token_file.is_some() {
            return Ok(TrustedCertificates::SystemAnd(enrolled.to_owned()));
        }
        TrustedCertificates::from_pem(enrolled).map_err(|error| {
            Failure::new("cannot read `ca_cert` in the credentials")
                .caused_by(&error)
                .exit(Exit::InvalidConfig)
        })
    }

    /// The region and the labels to report.
    fn attributes(&self) -> Result<AgentReport, Failure> {
        let attributes = AgentReport {
            region: self.region.clone().unwrap_or_default(),
            labels: self.label.iter().cloned().collect(),
            ..AgentReport::default()
        };
        let count = attributes.labels.len();
        let bytes = attributes.encoded_len();
        if count > limits::LABELS_MAX || bytes > muster_agent::ATTRIBUTES_BYTES_MAX {
            let what = format!("cannot report {count} labels with {bytes} bytes");
            return Err(Failure::new(what).exit(Exit::Usage).hint(format!(
                "set at most {} labels with a total of {} bytes",
                limits::LABELS_MAX,
                muster_agent::ATTRIBUTES_BYTES_MAX
            )));
        }
        Ok(attributes)
    }

    fn pachd(&self, token: Option<MetadataValue<Ascii>>) -> Result<Option<Pachd>, Failure> {
        let Some(address) = self.cluster.clone() else { return Ok(None) };
        let roots = read_roots(self.cluster_ca_cert.as_deref())?;
        Ok(Some(Pachd { address, roots, token_file: self.cluster_token_file.clone(), token }))
    }

    /// The registration settings: flags take precedence over the variables of a Pachyderm member.
    fn registration(
        &self,
        environment: &Environment,
    ) -> Result<Option<AgentRegistration>, Failure> {
        if self.enrollment_token_file.is_some() {
            return Ok(None);
        }
        let Some(server) = self.enterprise_server.clone() else { return Ok(None) };

        let variables = match &environment.enterprise_member_config {
            None => BTreeMap::new(),
            Some(text) => member_config(text)?,
        };
        let value = |flag: &Option<String>, key: &str| {
            flag.clone().or_else(|| variables.get(key).cloned()).filter(|text| !text.is_empty())
        };
        let required = |flag: &Option<String>, key: &str| {
            value(flag, key).ok_or_else(|| {
                Failure::new(format!(
                    "cannot register with {server}: the cluster's {key} is not set"
                ))
                .exit(Exit::Usage)
                .hint(format!("set --{key}"))
            })
        };

        Ok(Some(AgentRegistration {
            token: match &self.enterprise_server_token_file {
                Some(path) => Some(LicenseServerToken::File(path.clone())),
                None => environment.enterprise_server_token.clone().map(LicenseServerToken::Inline),
            },
            id: required(&self.id, "id")?,
            secret: environment.enterprise_secret.clone(),
            address: required(&self.address, "address")?,
            user_address: value(&self.user_address, "user_address").unwrap_or_default(),
            server,
        }))
    }
}

/// Also returns the token for pachd.
fn read_credentials(path: &Path) -> Result<(AgentCredentials, MetadataValue<Ascii>), Failure> {
    let read = || {
        let text = muster_text::read(path).map_err(|error| error.to_string())?;
        let credentials = AgentCredentials::parse(&text)?;
        let token = credentials.cluster_token.parse::<MetadataValue<Ascii>>();
        let mut token = token.map_err(|_| "`cluster_token` has invalid characters".to_owned())?;
        token.set_sensitive(true);
        Ok((credentials, token))
    };
    read().map_err(|reason: String| {
        Failure::new(format!("cannot read the credentials in {}", file_name(path)))
            .cause(reason)
            .exit(Exit::InvalidConfig)
            .hint("use the file that `muster cluster create` has written")
    })
}

/// The certificates in a PEM file, or else the system's certificates.
fn read_roots(path: Option<&Path>) -> Result<TrustedCertificates, Failure> {
    path.map_or(Ok(TrustedCertificates::System), |path| {
        read_pem(path, TrustedCertificates::from_pem)
    })
}

fn read_pem<T>(path: &Path, parse: impl Fn(&str) -> Result<T, PemError>) -> Result<T, Failure> {
    let text = pem::read(path).map_err(PemError::from);
    text.and_then(|text| parse(&text)).map_err(|error| {
        Failure::new(format!("cannot read {}", file_name(path)))
            .caused_by(&error)
            .exit(Exit::InvalidConfig)
    })
}

/// Parses `ENTERPRISE_MEMBER_CONFIG`: a flat JSON object, or YAML with one `key: value` per line.
fn member_config(text: &str) -> Result<BTreeMap<String, String>, Failure> {
    if let Ok(map) = serde_json::from_str(text) {
        return Ok(map);
    }
    // An object with values such as `00123456`, without quotes.
    if text.trim_start().starts_with('{')
        && let Ok(map) = serde_saphyr::from_str(text)
    {
        return Ok(map);
    }

    let mut config = BTreeMap::new();
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') || line == "---" {
            continue;
        }
        let (key, value) = line.split_once(": ").ok_or_else(|| {
            // The error omits the line itself, which may contain a secret.
            let what = format!("ENTERPRISE_MEMBER_CONFIG: line {number} is not `key: value`");
            Failure::new(what).exit(Exit::InvalidConfig)
        })?;
        let value = value.trim().trim_matches(['"', '\'']);
        config.insert(key.trim().to_owned(), value.to_owned());
    }
    Ok(config)
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = go_duration::parse(text)?;
    if interval < muster_agent::INTERVAL_MIN {
        return Err("must be at least 100ms".to_owned());
    }
    Ok(interval)
}

fn region(text: &str) -> Result<String, String> {
    check_attributes(&log::AgentReport { region: text.to_owned(), ..log::AgentReport::default() })?;
    Ok(text.to_owned())
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = muster_views::label::parse(text)?;
    let label = log::Label { key: key.clone(), value: value.clone() };
    check_attributes(&log::AgentReport { labels: vec![label], ..log::AgentReport::default() })?;
    Ok((key, value))
}

/// Checks the attributes like the server, which ignores invalid ones.
fn check_attributes(report: &log::AgentReport) -> Result<(), String> {
    check_report(report).map_err(|rejection| rejection.subject)
}

fn cluster(text: &str) -> Result<Address, String> {
    text.parse().map_err(|error: AddressError| error.reason())
}

fn version(text: &str) -> Result<Version, String> {
    let parse = || {
        let (major, rest) = text.split_once('.')?;
        let (minor, rest) = rest.split_once('.')?;
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (micro, additional) = rest.split_at(end);
        Some(Version {
            major: major.parse().ok()?,
            minor: minor.parse().ok()?,
            micro: micro.parse().ok()?,
            additional: additional.to_owned(),
            ..Version::default()
        })
    };
    parse().ok_or_else(|| "must be like 2.11.6".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        serve: AgentArgs,
    }

    fn options(
        words: &[&str],
        environment: &Environment,
    ) -> Result<muster_agent::AgentOptions, Failure> {
        let words = std::iter::once("agent").chain(words.iter().copied());
        Line::try_parse_from(words).unwrap().serve.options(environment)
    }

    #[test]
    fn plaintext_requires_loopback_or_insecure() {
        let environment = Environment::default();
        assert!(options(&["--listen", "0.0.0.0:0"], &environment).is_err());
        assert!(options(&["--listen", "0.0.0.0:0", "--insecure"], &environment).is_ok());
        assert!(options(&["--listen", "[::1]:0"], &environment).is_ok());
    }

    #[test]
    fn member_variables_configure_the_registration() {
        let config =
            "id: pach\naddress: \"grpc://pachd:30650\"\nuser_address: grpc://localhost:30650\n";
        let environment = Environment {
            enterprise_member_config: Some(config.to_owned()),
            enterprise_secret: Some("s".to_owned()),
            ..Environment::default()
        };
        let registration = options(&["--enterprise-server", "es:31650"], &environment)
            .unwrap()
            .registration
            .unwrap();
        assert_eq!(registration.id, "pach");
        assert_eq!(registration.address, "grpc://pachd:30650");
        assert_eq!(registration.user_address, "grpc://localhost:30650");
        assert_eq!(registration.secret.as_deref(), Some("s"));
        let flags = ["--enterprise-server", "es:31650", "--id", "other"];
        assert_eq!(options(&flags, &environment).unwrap().registration.unwrap().id, "other");
    }

    #[test]
    fn registration_requires_an_id() {
        let failure = options(&["--enterprise-server", "es"], &Environment::default()).unwrap_err();
        assert!(failure.text().contains("id is not set"), "{}", failure.text());
        assert!(member_config("{\"id\": \"x\"}").unwrap().contains_key("id"));
        assert!(member_config("nonsense").is_err());
    }

    #[test]
    fn versions_and_intervals_are_checked() {
        assert_eq!(version("2.11.6-rc.1").unwrap().additional, "-rc.1");
        assert!(version("2.11").is_err());
        assert!(interval("0").is_err());
        assert_eq!(interval("1s"), Ok(Duration::from_secs(1)));
    }

    #[test]
    fn attributes_are_checked_as_in_the_server() {
        let environment = Environment::default();
        let flags = ["--region", "eu-1", "--label", "team=data", "--label", "a.example/x="];
        let options = options(&flags, &environment).unwrap();
        assert_eq!(options.attributes.region, "eu-1");
        assert_eq!(options.attributes.labels.len(), 2);
        assert_eq!(options.interval, None);
        for invalid in ["team", "=data", "team=a b", "region=eu", "Team/x=1"] {
            assert!(label(invalid).is_err(), "{invalid}");
        }
        assert!(region("eu west").unwrap_err().starts_with("region: it must have"));
    }

    #[test]
    fn too_large_reports_are_rejected_at_the_start() {
        let value = "x".repeat(63);
        let labels = |count: usize| -> Vec<String> {
            (0..count).map(|n| format!("--label={n}.example/{value}=v{n:x<50}")).collect()
        };
        let start = |count| {
            let labels = labels(count);
            let flags: Vec<&str> = labels.iter().map(String::as_str).collect();
            options(&flags, &Environment::default()).map(drop)
        };
        start(25).unwrap();
        assert!(start(32).unwrap_err().text().contains("cannot report 32 labels"));
    }

    #[test]
    fn a_cluster_has_an_address() {
        let environment = Environment::default();
        let options = options(&["--cluster", "grpcs://pachd"], &environment).unwrap();
        assert_eq!(options.pachd.unwrap().address.to_string(), "grpcs://pachd:30650");
        assert_eq!(cluster("ftp://pachd").unwrap_err(), "unrecognized scheme in pachd address");
    }
}
