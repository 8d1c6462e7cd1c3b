//! The certificates that can have an incident.

/// Records and reports identify a certificate by a replica and a name. These names have no replica.
const INSTALLATION: &str = "the installation";
const PUBLIC_ADDRESS: &str = "the public address";
const CONNECTOR_PREFIX: &str = "connector ";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certificate {
    /// Stands for several certificates that were issued together, and therefore expire together.
    Installation,
    PublicAddress,
    /// The certificate of the identity provider of the connector with this ID.
    Connector(String),
    /// `name` says for what the replica uses the certificate.
    OfReplica {
        replica: String,
        name: String,
    },
}

impl Certificate {
    /// The inverse of [`Certificate::replica`] and [`Certificate::name`].
    pub(super) fn load(replica: &str, name: &str) -> Option<Certificate> {
        if !replica.is_empty() {
            return Some(Certificate::OfReplica {
                replica: replica.to_owned(),
                name: name.to_owned(),
            });
        }
        match name {
            INSTALLATION => Some(Certificate::Installation),
            PUBLIC_ADDRESS => Some(Certificate::PublicAddress),
            _ => {
                name.strip_prefix(CONNECTOR_PREFIX).map(|id| Certificate::Connector(id.to_owned()))
            }
        }
    }

    pub fn replica(&self) -> Option<&str> {
        if let Certificate::OfReplica { replica, .. } = self { Some(replica) } else { None }
    }

    pub fn name(&self) -> String {
        match self {
            Certificate::Installation => INSTALLATION.to_owned(),
            Certificate::PublicAddress => PUBLIC_ADDRESS.to_owned(),
            Certificate::Connector(id) => format!("{CONNECTOR_PREFIX}{id}"),
            Certificate::OfReplica { name, .. } => name.clone(),
        }
    }

    pub fn is_ca(&self) -> bool {
        matches!(self, Certificate::OfReplica { name, .. } if name.ends_with(" CA"))
    }
}
