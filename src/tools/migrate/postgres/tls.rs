//! TLS for PostgreSQL, by libpq's parameters and its files in `~/.postgresql`.
//!
//! Stricter than libpq: another host must have a valid certificate by default, a file that a parameter
//! names must exist, a failed certificate check never falls back to plaintext, and an `sslmode` that
//! requires TLS fails on a Unix socket.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use muster_base::net::server_certificate::ServerVerifier;
use muster_text::pem;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use tokio_postgres::config::SslMode;

use super::SettingError;
use super::parameters::Parameters;

const CA_FLAG: &str = "--postgres-ca-cert";

pub(super) struct Tls {
    /// The second one is tried if the server's `pg_hba.conf` rejects the first.
    pub(super) modes: &'static [SslMode],
    pub(super) config: ClientConfig,
}

/// The content of a PEM file, and the option or default path that names it.
struct PemFile {
    source: String,
    text: String,
}

impl PemFile {
    /// The file of a parameter, or the default file if it exists.
    fn read(
        parameters: &Parameters,
        name: &str,
        home: Option<&Path>,
        default: &str,
    ) -> Result<Option<PemFile>, SettingError> {
        let default_path = home.map(|home| home.join(".postgresql").join(default));
        let (source, path) = match (parameters.get(name), default_path) {
            (Some(given), _) => (given.source.to_owned(), given.text().into()),
            (None, Some(path)) if path.exists() => (format!("~/.postgresql/{default}"), path),
            (None, _) => return Ok(None),
        };
        match pem::read(&path) {
            Ok(text) => Ok(Some(PemFile { source, text })),
            Err(error) => Err(SettingError(format!("{source} cannot be read: {error}"))),
        }
    }

    fn error(&self, problem: impl std::fmt::Display) -> SettingError {
        SettingError(format!("{} cannot be used: {problem}", self.source))
    }
}

impl Tls {
    /// `ca` is the content of `--postgres-ca-cert`.
    pub(super) fn new(
        parameters: &Parameters,
        ca: Option<&str>,
        home: Option<&Path>,
    ) -> Result<Tls, SettingError> {
        let mode =
            if ca.is_some() { ssl_mode_with_ca_flag(parameters)? } else { ssl_mode(parameters)? };

        let crypto = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut verifier = Verifier {
            checks: Vec::new(),
            checks_name: mode == "verify-full",
            crypto: Arc::clone(&crypto),
        };
        let mut client = None;
        if mode != "disable" {
            verifier.checks = certificate_checks(parameters, ca, home, &crypto)?;
            if parameters.text("sslcertmode") != Some("disable") {
                client = client_files(parameters, home)?;
            }
        }
        if mode.starts_with("verify") && verifier.checks.is_empty() {
            return Err(SettingError(format!(
                "sslmode={mode} needs CA certificates: set sslrootcert to a file or to system, or \
                 use {CA_FLAG}; only for a server without TLS, set sslmode=disable"
            )));
        }

        let config = client_config(parameters, crypto, verifier, client)?;
        let modes: &[SslMode] = match mode {
            "disable" => &[SslMode::Disable],
            "allow" => &[SslMode::Disable, SslMode::Prefer],
            "prefer" => &[SslMode::Prefer, SslMode::Disable],
            _ => &[SslMode::Require],
        };
        if let Some(direct) = parameters.get("sslnegotiation").filter(|it| it.text() == "direct")
            && modes != [SslMode::Require]
        {
            return Err(direct.error("is direct, which needs at least sslmode=require"));
        }
        Ok(Tls { modes, config })
    }
}

fn client_config(
    parameters: &Parameters,
    crypto: Arc<CryptoProvider>,
    verifier: Verifier,
    client: Option<ClientFiles>,
) -> Result<ClientConfig, SettingError> {
    let mut versions = Vec::new();
    if parameters.text("ssl_min_protocol_version") != Some("TLSv1.3") {
        versions.push(&TLS12);
    }
    if parameters.text("ssl_max_protocol_version") != Some("TLSv1.2") {
        versions.push(&TLS13);
    }

    let builder = ClientConfig::builder_with_provider(crypto)
        .with_protocol_versions(&versions)
        .map_err(|_| {
            let problem = "ssl_min_protocol_version is above ssl_max_protocol_version";
            SettingError(problem.to_owned())
        })?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    let mut config = match client {
        None => builder.with_no_client_auth(),
        Some(ClientFiles { certificate, key }) => builder
            .with_client_auth_cert(
                pem::certificates(&certificate.text).map_err(|it| certificate.error(it))?,
                pem::private_key(&key.text).map_err(|it| key.error(it))?,
            )
            .map_err(|error| key.error(error))?,
    };
    config.enable_sni = parameters.text("sslsni") != Some("0");
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(config)
}

/// The value of `sslmode` that applies with `--postgres-ca-cert`.
fn ssl_mode_with_ca_flag(parameters: &Parameters) -> Result<&'static str, SettingError> {
    if let Some(roots) = parameters.get("sslrootcert")
        && !roots.is_variable
    {
        return Err(roots.error(format!("cannot be combined with {CA_FLAG}")));
    }
    Ok(if parameters.text("sslmode") == Some("verify-ca") { "verify-ca" } else { "verify-full" })
}

/// The value of `sslmode` that applies without `--postgres-ca-cert`.
fn ssl_mode(parameters: &Parameters) -> Result<&str, SettingError> {
    let given = parameters.get("sslmode");
    let mode = parameters.text("sslmode");
    if parameters.text("sslrootcert") == Some("system") {
        // Everybody can get a certificate of these CAs for some name.
        return match given.filter(|it| it.text() != "verify-full") {
            Some(weak) => Err(weak.error("must be verify-full with sslrootcert=system")),
            None => Ok("verify-full"),
        };
    }

    let required = parameters.get("requiressl").filter(|it| it.text() == "1");
    match (required, mode) {
        (Some(required), Some("disable" | "allow" | "prefer")) => {
            Err(required.error("contradicts sslmode"))
        }
        (_, Some(mode)) => Ok(mode),
        (Some(_), None) => Ok("require"),
        (None, None) if is_local(parameters) => Ok("prefer"),
        // The databases have all secrets of the server.
        (None, None) => Ok("verify-full"),
    }
}

/// Whether each host is a Unix socket or on loopback, as with a port forward.
fn is_local(parameters: &Parameters) -> bool {
    let hosts = parameters.text("hostaddr").or_else(|| parameters.text("host"));
    hosts.unwrap_or_default().split(',').all(|host| {
        host.starts_with('/')
            || host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    })
}

/// There are no checks without CA certificates.
fn certificate_checks(
    parameters: &Parameters,
    ca: Option<&str>,
    home: Option<&Path>,
    crypto: &Arc<CryptoProvider>,
) -> Result<Vec<Arc<dyn ServerCertVerifier>>, SettingError> {
    let system = parameters.get("sslrootcert").filter(|it| it.text() == "system" && ca.is_none());
    let roots = match ca {
        Some(text) => Some(PemFile { source: CA_FLAG.to_owned(), text: text.to_owned() }),
        None if system.is_some() => None,
        None => PemFile::read(parameters, "sslrootcert", home, "root.crt")?,
    };

    let mut checks: Vec<Arc<dyn ServerCertVerifier>> = Vec::new();
    if let Some(roots) = roots {
        checks.push(Arc::new(ServerVerifier::from_pem(&roots.text).map_err(|it| roots.error(it))?));
        if let Some(lists) = PemFile::read(parameters, "sslcrl", home, "root.crl")? {
            checks.push(revocation_check(&roots, &lists, crypto)?);
        }
    } else if let Some(lists) = parameters.get("sslcrl") {
        return Err(lists.error("needs a file with CA certificates in sslrootcert"));
    } else if let Some(system) = system {
        let verifier = ServerVerifier::from_system();
        checks.push(Arc::new(verifier.map_err(|it| system.error(format!("is system, but {it}")))?));
    }
    Ok(checks)
}

fn revocation_check(
    roots: &PemFile,
    lists: &PemFile,
    crypto: &Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>, SettingError> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(pem::certificates(&roots.text).map_err(|it| roots.error(it))?);
    let mut decoded = Vec::new();
    let sections = lists.text.split_inclusive("-----END X509 CRL-----");
    for section in sections.filter(|it| it.contains("-----BEGIN")) {
        let (_, der) = pem::first_section(section, "CRL").map_err(|it| lists.error(it))?;
        decoded.push(der.into());
    }
    if decoded.is_empty() {
        return Err(lists.error("it contains no CRL"));
    }
    WebPkiServerVerifier::builder_with_provider(Arc::new(store), Arc::clone(crypto))
        .with_crls(decoded)
        .enforce_revocation_expiration()
        .build()
        .map_err(|error| lists.error(error))
}

struct ClientFiles {
    certificate: PemFile,
    key: PemFile,
}

fn client_files(
    parameters: &Parameters,
    home: Option<&Path>,
) -> Result<Option<ClientFiles>, SettingError> {
    let Some(certificate) = PemFile::read(parameters, "sslcert", home, "postgresql.crt")? else {
        return parameters.get("sslkey").map_or(Ok(None), |key| Err(key.error("needs sslcert")));
    };
    let key = PemFile::read(parameters, "sslkey", home, "postgresql.key")?;
    let key = key.ok_or_else(|| certificate.error("its key is missing: set sslkey"))?;
    Ok(Some(ClientFiles { certificate, key }))
}

/// Accepts a certificate that passes all checks; without checks, every one.
#[derive(Debug)]
struct Verifier {
    checks: Vec<Arc<dyn ServerCertVerifier>>,
    checks_name: bool,
    crypto: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        for check in &self.checks {
            match check.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
                // The name is checked last.
                Err(rustls::Error::InvalidCertificate(
                    CertificateError::NotValidForName
                    | CertificateError::NotValidForNameContext { .. },
                )) if !self.checks_name => (),
                Err(error) => return Err(error),
                Ok(_) => (),
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.crypto.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.crypto.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.crypto.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn only_this_host_may_answer_in_plaintext_by_default() {
        for (connection, expected) in [
            ("postgres://localhost", "prefer"),
            ("host=/run/postgresql,::1", "prefer"),
            ("host=db.example hostaddr=127.0.0.1", "prefer"),
            ("postgres://db.example", "verify-full"),
            ("host=localhost,db.example", "verify-full"),
            ("host=localhost hostaddr=192.0.2.1", "verify-full"),
            ("host=db.example sslmode=disable", "disable"),
        ] {
            let parameters = Parameters::read(connection, &BTreeMap::new(), None).unwrap();
            assert_eq!(ssl_mode(&parameters).unwrap(), expected, "{connection}");
        }
    }
}
