//! The user's own certificate for the URL. A mistake in it would end TLS for all clients.

use std::error::Error;
use std::path::Path;

use muster_base::net::client_tls::TrustedRoots;
use muster_text::pem;
use rustls::CertificateError;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use super::{PUBLIC_FILES, files};
use crate::output::{self, Failure};

/// The CA that clients trust for it, unless that is a public one.
pub(super) const CA_FILE: &str = "public-ca.crt";

/// The chain and its key as PEM, if they belong together and are for this host.
pub(super) fn read(chain: &Path, key: &Path, host: &str) -> Result<[String; 2], Box<dyn Error>> {
    let chain = pem::certificates_as_pem(&pem::read(chain)?)?;
    let key = pem::private_key_as_pem(&pem::read(key)?)?;

    let crypto = rustls::crypto::aws_lc_rs::default_provider();
    let pair =
        CertifiedKey::from_der(pem::certificates(&chain)?, pem::private_key(&key)?, &crypto)?;
    let certificate = ParsedCertificate::try_from(pair.end_entity_cert()?)?;
    rustls::client::verify_server_name(&certificate, &host.try_into()?)?;
    Ok([chain, key])
}

/// The start of a certificate's lifetime; `None` unless the chain is for this host.
pub(super) fn valid_from(chain: &str, host: &str) -> Option<ASN1Time> {
    let certificates = pem::certificates(chain).ok()?;
    let own = certificates.first()?;
    rustls::client::verify_server_name(&own.try_into().ok()?, &host.try_into().ok()?).ok()?;
    Some(parse_x509_certificate(own).ok()?.1.validity().not_before)
}

pub(super) fn is_expiry(error: &rustls::Error) -> bool {
    matches!(
        error,
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. }
        )
    )
}

/// Verifies the certificate in this folder as a client would, if there is one. The one that is `packed`
/// already may have expired, because hosts can renew it themselves.
pub(super) fn verify(tls: &Path, host: &str, packed: &str) -> Result<(), Failure> {
    let [chain, key] = PUBLIC_FILES.map(|name| tls.join(name));
    if !chain.exists() {
        return Ok(());
    }

    let unusable = || {
        Failure::new(format!("the certificate public.crt and its key cannot serve {host}"))
            .hint("use a valid certificate; an installation has it in its tls directory")
    };
    let doubt = doubt(&chain, &key, &tls.join(CA_FILE), host)
        .map_err(|error| unusable().caused_by(&*error))?;
    if doubt.as_ref().is_some_and(is_expiry) {
        if files::read(&chain)? != packed {
            return Err(unusable().cause("it has expired"));
        }
        output::write_stderr_line(
            "warning: tls/public.crt has expired: hosts keep a newer certificate from muster tls install, \
             but a new host needs a valid one: copy it here from another host, or request a new one",
        );
    } else if let Some(doubt) = doubt {
        output::write_stderr_line(&format!(
            "warning: a client on this machine would refuse public.crt ({doubt}): add the \
             intermediate certificates to it, or put the CA that your clients trust into \
             tls/{CA_FILE}. If it is from a new CA, run `muster cluster ca announce` before you \
             install it, or the clusters cannot connect"
        ));
    }
    Ok(())
}

/// Fails if the files are unusable. Returns why a client on this machine would refuse them now.
fn doubt(
    chain: &Path,
    key: &Path,
    ca: &Path,
    host: &str,
) -> Result<Option<rustls::Error>, Box<dyn Error>> {
    let [chain, _] = read(chain, key, host)?;
    let roots = TrustedRoots::load(&std::fs::read(ca).unwrap_or_default())?;
    Ok(roots.verify(&pem::certificates(&chain)?, host).err())
}
