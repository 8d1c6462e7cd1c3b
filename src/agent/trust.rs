//! Which CAs the agent trusts for Muster: those that it was given, and those that Muster has announced.
//!
//! The agent stores what it has learnt in a file beside its record. A change of that file starts the
//! agent again, so no connection outlives the trust in its CA.

use std::path::{Path, PathBuf};

use muster_base::net::dial::TrustedCertificates;
use muster_types::v1::AnnouncedCa;
use serde::{Deserialize, Serialize};

use crate::RecordError;
use crate::record::RecordFile;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Authorities {
    /// The CAs of the system are among them.
    is_public: bool,
    /// In PEM.
    certificates: String,
}

impl Authorities {
    fn of(roots: &TrustedCertificates) -> Authorities {
        let is_public =
            matches!(roots, TrustedCertificates::System | TrustedCertificates::SystemAnd(_));
        Authorities { is_public, certificates: roots.pem().to_owned() }
    }

    fn and(&self, other: &Authorities) -> Authorities {
        Authorities {
            is_public: self.is_public || other.is_public,
            certificates: format!("{}{}", self.certificates, other.certificates),
        }
    }

    fn into_roots(self) -> TrustedCertificates {
        match (self.is_public, self.certificates) {
            (false, pem) => TrustedCertificates::Pem(pem),
            (true, pem) if pem.is_empty() => TrustedCertificates::System,
            (true, pem) => TrustedCertificates::SystemAnd(pem),
        }
    }
}

/// The result of a finished announcement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Replacement {
    /// What the agent was given at that time. If an operator gives it other CAs later, those count.
    given: Authorities,
    announced: Authorities,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StoredTrust {
    /// Of the last announcement that the agent has followed; 0 if there was none.
    revision: u64,
    /// Of an announcement that is not finished.
    next: Authorities,
    replacement: Option<Replacement>,
}

#[derive(Clone, Debug)]
pub struct ServerTrust {
    given: Authorities,
    stored: StoredTrust,
    file: PathBuf,
}

impl ServerTrust {
    pub fn file_beside(record: &Path) -> PathBuf {
        record.with_extension("trust.json")
    }

    pub fn read(given: &TrustedCertificates, record: &Path) -> Result<ServerTrust, RecordError> {
        let file = ServerTrust::file_beside(record);
        let stored = RecordFile::new(file.clone()).read()?.unwrap_or_default();
        Ok(ServerTrust { given: Authorities::of(given), stored, file })
    }

    pub fn roots(&self) -> TrustedCertificates {
        let present = match &self.stored.replacement {
            Some(replacement) if replacement.given == self.given => &replacement.announced,
            Some(_) | None => &self.given,
        };
        present.and(&self.stored.next).into_roots()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.stored.revision
    }

    pub(crate) fn after(&self, announcement: &AnnouncedCa) -> ServerTrust {
        let announced = Authorities {
            is_public: announcement.public,
            certificates: announcement.certificates.clone(),
        };

        let mut stored = StoredTrust { revision: announcement.revision, ..self.stored.clone() };
        if announcement.finished {
            stored.next = Authorities::default();
            stored.replacement = Some(Replacement { given: self.given.clone(), announced });
        } else {
            stored.next = announced;
        }
        ServerTrust { stored, ..self.clone() }
    }

    pub(crate) fn save(&self) -> Result<(), RecordError> {
        RecordFile::new(self.file.clone()).write(&self.stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announced_ca_first_joins_the_given_one_and_then_replaces_it() {
        let folder = tempfile::tempdir().unwrap();
        let record = folder.path().join("record.json");
        let pem = |text: &str| TrustedCertificates::Pem(text.to_owned());
        let trust = |given| ServerTrust::read(&pem(given), &record).unwrap();
        let follow = |certificates: &str, public, finished| {
            let certificates = certificates.to_owned();
            let announced = AnnouncedCa { certificates, public, finished, revision: 7 };
            trust("old").after(&announced).save().unwrap();
            trust("old").roots()
        };

        assert_eq!(trust("old").roots(), pem("old"));
        assert_eq!(follow("", true, false), TrustedCertificates::SystemAnd("old".to_owned()));
        assert_eq!(follow("", false, false), pem("old"));
        assert_eq!(follow("new", false, false), pem("oldnew"));
        assert_eq!(follow("new", false, true), pem("new"));
        assert_eq!(trust("by hand").roots(), pem("by hand"));
        assert_eq!(follow("", true, false), TrustedCertificates::SystemAnd("new".to_owned()));
        assert_eq!(follow("", true, true), TrustedCertificates::System);
    }
}
