//! Explanations and remedies for connection errors between replicas.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

pub(super) fn describe(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        // The message of rustls is about truncation attacks, which the frame checksums exclude.
        return "the peer closed the connection".to_owned();
    }
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;
    let refusal_remedy = is_refused
        .then_some("check that it is running, and that this is its --peer-listen address");
    match inner.and_then(remedy).or(refusal_remedy) {
        Some(remedy) => format!("{error}: {remedy}"),
        None => error.to_string(),
    }
}

/// The remedy for a handshake error or an invalid certificate of the peer.
pub(super) fn remedy(error: &Error) -> Option<&'static str> {
    match error {
        Error::InvalidCertificate(error) => Some(certificate_remedy(error)),
        Error::AlertReceived(alert) => alert_remedy(*alert),
        Error::InvalidMessage(_) => Some(
            "one side uses TLS and the other does not: give all replicas --peer-ca, --peer-cert and \
             --peer-key",
        ),
        _ => None,
    }
}

fn certificate_remedy(error: &CertificateError) -> &'static str {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the certificate has expired: renew it with muster tls renew DIR, and install the new \
             files"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the certificate is not valid yet: check the clocks"
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the certificate was issued by a CA that is not in --peer-ca: all replicas need \
             certificates from one CA"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the certificate does not have the replica's --name among its DNS names"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the certificate needs the extended key usages serverAuth and clientAuth"
        }
        _ => "the certificate cannot be used between replicas",
    }
}

fn alert_remedy(alert: AlertDescription) -> Option<&'static str> {
    match alert {
        AlertDescription::CertificateExpired => Some(
            "the peer rejected this replica's certificate (--peer-cert): it has expired or is not \
             valid yet",
        ),
        AlertDescription::UnknownCA | AlertDescription::DecryptError => Some(
            "the peer rejected this replica's certificate (--peer-cert): it was issued by a CA that is \
             not in the peer's --peer-ca",
        ),
        AlertDescription::UnsupportedCertificate => Some(
            "the peer rejected this replica's certificate (--peer-cert): it needs the extended key \
             usages serverAuth and clientAuth",
        ),
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateRequired => {
            Some("the peer rejected this replica's certificate (--peer-cert)")
        }
        _ => None,
    }
}
