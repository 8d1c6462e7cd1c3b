//! The causes of TLS errors, with their remedies.

use std::io;

use rustls::{AlertDescription, CertificateError};

use super::super::error::ConnectorError;
use super::settings::Encryption;

const NO_COMMON_CIPHER: &str = "the server rejected the TLS handshake: let it offer TLS 1.3, or a \
                                cipher suite of TLS 1.2 with ECDHE and AES-GCM, or set clientCert \
                                if it requires one";

/// The error of a handshake. After `StartTLS`, the port is known to be right.
pub(super) fn of_handshake(error: &io::Error, encryption: &Encryption) -> ConnectorError {
    if let Some(known) = of_connection(error) {
        return known;
    }
    tracing::debug!(%error, "TLS handshake with the LDAP server failed");
    // Windows and OpenLDAP close the connection without an alert.
    ConnectorError::Unavailable(if matches!(encryption, Encryption::StartTls(_)) {
        NO_COMMON_CIPHER
    } else {
        "the TLS handshake failed: set startTLS for a port without TLS, such as 389; otherwise let \
         the server have a certificate and offer TLS 1.3, or a cipher suite with ECDHE and AES-GCM"
    })
}

/// None if the error does not show its cause. In TLS 1.3, the server rejects a client certificate
/// only after the handshake.
pub(super) fn of_connection(error: &io::Error) -> Option<ConnectorError> {
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    let reason = if let rustls::Error::InvalidCertificate(error) = error {
        format!("the server certificate is not trusted: {}", certificate_problem(error))
    } else if let rustls::Error::AlertReceived(alert) = error {
        alert_problem(*alert)?.to_owned()
    } else if let rustls::Error::PeerIncompatible(_) = error {
        NO_COMMON_CIPHER.to_owned()
    } else {
        return None;
    };
    Some(ConnectorError::InvalidConfig(reason))
}

fn alert_problem(alert: AlertDescription) -> Option<&'static str> {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, HandshakeFailure,
        InsufficientSecurity, ProtocolVersion, UnknownCA,
    };
    if [HandshakeFailure, InsufficientSecurity, ProtocolVersion].contains(&alert) {
        return Some(NO_COMMON_CIPHER);
    }
    [BadCertificate, CertificateExpired, CertificateRequired, UnknownCA]
        .contains(&alert)
        .then_some("the server requires a valid client certificate: set clientCert and clientKey")
}

fn certificate_problem(error: &CertificateError) -> String {
    use CertificateError::{
        BadSignature, Expired, ExpiredContext, NotValidForName, NotValidForNameContext,
        NotValidYet, NotValidYetContext, UnknownIssuer,
    };
    match error {
        UnknownIssuer | BadSignature => {
            "its issuer is unknown: set rootCAData to the certificate of its CA".to_owned()
        }
        Expired | ExpiredContext { .. } => "it has expired: renew it".to_owned(),
        NotValidYet | NotValidYetContext { .. } => {
            "it is not valid yet: check the clocks".to_owned()
        }
        NotValidForNameContext { presented, .. } if presented.is_empty() => {
            "it has no subject alternative name, and the common name does not count: issue a \
         certificate with the host as an alternative name"
                .to_owned()
        }
        NotValidForName | NotValidForNameContext { .. } => {
            format!("{error}: set host to one of its subject alternative names")
        }
        _ => {
            format!("{error}: replace it")
        }
    }
}
