//! The address of a context and the CA certificates to trust for it.

use std::fmt::Display;
use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_base::net::address::Address;
use muster_base::net::dial::TrustedCertificates;
use muster_text::TextError;
use muster_text::pem::{self, PemError};

use super::dial::known_replicas;
use crate::client::config::context::Context;
use crate::client::config::{ConfigFile, NamedContext};
use crate::environment::Environment;
use crate::format::go_format;
use crate::output::{self, Failure};

#[derive(Debug, PartialEq, Eq)]
pub struct Target {
    pub address: Address,
    pub roots: TrustedCertificates,
}

impl Context {
    /// Whether the context names no server, as in a new configuration file.
    pub(crate) fn is_blank(&self) -> bool {
        self.pachd_address.is_empty()
            && self.cluster_name.is_empty()
            && self.port_forwarders.is_empty()
    }
}

impl NamedContext {
    /// False if it is known, without a request, that this context names a Muster or nothing.
    pub(crate) fn may_be_for_pachd(&self, file: &ConfigFile, environment: &Environment) -> bool {
        let address = self.context.pachd_address.parse::<Address>();
        let was_muster = address.is_ok_and(|address| {
            !address.is_local() && known_replicas(environment, &address).is_some()
        });
        let is_enterprise = file.active_enterprise_context() == Some(self.name.as_str());
        !self.context.is_blank() && !was_muster && !is_enterprise
    }
}

/// The target of a context. The environment takes precedence.
pub(crate) fn target(context: &NamedContext, environment: &Environment) -> Result<Target, Failure> {
    if let Some(text) = &environment.pachd_address {
        return environment_target(text, environment);
    }
    if environment.pach_ca_certs.is_some() {
        return Err(Failure::pachctl("cannot set 'PACH_CA_CERTS' without setting 'PACHD_ADDRESS'"));
    }
    context_target(context)
}

/// The target of `PACHD_ADDRESS`, whose value is `text`.
fn environment_target(text: &str, environment: &Environment) -> Result<Target, Failure> {
    let address = parse("could not parse 'PACHD_ADDRESS'", text)?;
    let roots = match &environment.pach_ca_certs {
        None => TrustedCertificates::System,
        Some(_) if !address.is_secured() => {
            return Err(Failure::pachctl(
                "cannot set 'PACH_CA_CERTS' if 'PACHD_ADDRESS' is not using grpcs",
            ));
        }
        Some(paths) => {
            output::write_stderr_line(
                "WARNING: 'PACH_CA_CERTS' is deprecated; store the certificates as server_cas \
                 of a context instead.",
            );
            read_certificates(paths)?
        }
    };
    Ok(Target { address, roots })
}

pub(crate) fn context_target(
    NamedContext { name, context }: &NamedContext,
) -> Result<Target, Failure> {
    if !context.pachd_address.is_empty() || !context.server_cas.is_empty() {
        let address =
            parse("could not parse the active context's pachd address", &context.pachd_address)?;
        return Ok(Target { roots: context_roots(context, &address)?, address });
    }

    if let Some(port) =
        context.port_forwarders.get("pachd").and_then(|port| (*port).try_into().ok())
    {
        let address = Address::Tcp { host: "localhost".to_owned(), port, secured: false };
        return Ok(Target { address, roots: TrustedCertificates::System });
    }

    if context.is_blank() {
        return Err(Failure::pachctl(format!(
            "no server is chosen: context {name:?} has no pachd_address"
        ))
        .next_step("muster login HOST:PORT, adding --ca-cert FILE for a private CA"));
    }
    Err(Failure::pachctl(format!(
        "context {name:?} has no pachd_address, and Muster does not forward Kubernetes ports"
    ))
    .hint(format!("muster config update context {name} --pachd-address grpc://HOST:PORT")))
}

fn context_roots(context: &Context, address: &Address) -> Result<TrustedCertificates, Failure> {
    if context.server_cas.is_empty() {
        return Ok(TrustedCertificates::System);
    }
    if !address.is_secured() {
        return Err(Failure::pachctl("must set pachd_address to grpcs://... if server_cas is set"));
    }

    let invalid = |what: &dyn Display| {
        Failure::pachctl(format!("could not decode server CA certs in config: {what}"))
    };
    // The output of `base64` has line breaks.
    let digits: String = context.server_cas.split_whitespace().collect();
    let pem = STANDARD.decode(digits).map_err(|error| invalid(&go_format::base64_error(&error)))?;
    TrustedCertificates::from_pem(&pem::decode(&pem)).map_err(|error| invalid(&error))
}

fn parse(prefix: &str, text: &str) -> Result<Address, Failure> {
    text.parse().map_err(|error| Failure::pachctl(format!("{prefix}: {error}")))
}

/// All certificates of the files and folders in a comma-separated list.
fn read_certificates(paths: &str) -> Result<TrustedCertificates, Failure> {
    let mut pem = String::new();
    for path in paths.split(',').filter(|path| !path.is_empty()) {
        pem += &read_certificates_at(Path::new(path)).map_err(|error| {
            Failure::pachctl(format!("could not read 'PACH_CA_CERTS' at {path:?}: {error}"))
        })?;
    }
    Ok(TrustedCertificates::Pem(pem))
}

/// Reads a file or all certificates of a folder, which may contain other files, too.
fn read_certificates_at(path: &Path) -> Result<String, PemError> {
    if !path.is_dir() {
        return pem::certificates_as_pem(&pem::read(path)?);
    }
    let mut found = String::new();
    for entry in fs::read_dir(path).map_err(TextError::from)? {
        let path = entry.map_err(TextError::from)?.path();
        if path.is_file()
            && let Ok(text) = pem::read(&path)
        {
            found += &pem::certificates_as_pem(&text).unwrap_or_default();
        }
    }
    if found.is_empty() { Err(PemError::Empty) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(context: Context, environment: &Environment) -> Result<Target, Failure> {
        target(&NamedContext { name: "c".to_owned(), context }, environment)
    }

    fn reason(context: Context, environment: &Environment) -> Failure {
        of(context, environment).unwrap_err()
    }

    fn with(address: &str, server_cas: &str) -> Context {
        Context {
            pachd_address: address.to_owned(),
            server_cas: server_cas.to_owned(),
            ..Context::default()
        }
    }

    #[test]
    fn the_environments_address_takes_precedence() {
        let environment =
            Environment { pachd_address: Some("e:1".to_owned()), ..Environment::default() };
        let target = of(with("c:2", ""), &environment).unwrap();
        assert_eq!(target.address.to_string(), "grpc://e:1");
    }

    #[test]
    fn certificates_of_the_environment_need_its_address() {
        let mut environment =
            Environment { pach_ca_certs: Some("/no".to_owned()), ..Environment::default() };
        assert_eq!(
            reason(with("c:2", ""), &environment),
            Failure::pachctl("cannot set 'PACH_CA_CERTS' without setting 'PACHD_ADDRESS'")
        );
        environment.pachd_address = Some("e:1".to_owned());
        assert_eq!(
            reason(with("c:2", ""), &environment),
            Failure::pachctl("cannot set 'PACH_CA_CERTS' if 'PACHD_ADDRESS' is not using grpcs")
        );
    }

    #[test]
    fn the_contexts_certificates_replace_the_systems_and_need_tls() {
        let environment = Environment::default();
        let pem = rcgen::generate_simple_self_signed(vec!["c".to_owned()]).unwrap().cert.pem();
        // The output of `base64`, and that in a shell variable.
        for breaks in ["", "\n", "\r\n", " "] {
            let digits = STANDARD.encode(&pem);
            let (start, end) = digits.split_at(76);
            let target = of(with("grpcs://c", &[start, end, ""].join(breaks)), &environment);
            let roots = target.unwrap().roots;
            assert_eq!(roots, TrustedCertificates::Pem(pem.replace('\r', "")));
        }
        assert_eq!(
            reason(with("c", "UEVN"), &environment),
            Failure::pachctl("must set pachd_address to grpcs://... if server_cas is set")
        );
        assert_eq!(
            reason(with("", "UEVN"), &environment),
            Failure::pachctl(
                "could not parse the active context's pachd address: no pachd address specified"
            )
        );
        for wrong in ["!", "UEVN"] {
            assert!(of(with("grpcs://c", wrong), &environment).is_err(), "{wrong}");
        }
    }

    #[test]
    fn existing_port_forwarders_are_used() {
        let environment = Environment::default();
        let mut context = Context::default();
        assert!(of(context.clone(), &environment).is_err());
        context.port_forwarders.insert("pachd".to_owned(), 30_650);
        assert_eq!(
            of(context, &environment).unwrap().address.to_string(),
            "grpc://localhost:30650"
        );
    }
}
