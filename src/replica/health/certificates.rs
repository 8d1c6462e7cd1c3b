//! Decides which expiring certificates are incidents. The certificates of an installation are issued
//! together and expire together, so several of them share one incident.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_log::{FleetEventKind, IncidentKind, RecordServerEvent, Severity};
use muster_state::State;
use muster_state::incidents::IncidentExt as _;
use tokio::time::Instant;

use super::MemberHealth;
use crate::Expiry;

/// The names in the incidents that concern no single replica. Those about connectors are not decided here.
pub const INSTALLATION: &str = "the installation";
pub const PUBLIC_ADDRESS: &str = "the public address";

/// Replicas notice the same expiry a moment apart.
const SETTLE_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ExpiringCertificate {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(enumeration = "Severity", tag = "2")]
    severity: i32,
}

impl ExpiringCertificate {
    /// `None` while the certificate has enough time left.
    pub(super) fn of(expiry: &Expiry) -> Option<ExpiringCertificate> {
        let severity = if expiry.seconds_left <= expiry.critical_seconds() {
            Severity::Critical
        } else if expiry.seconds_left <= expiry.warning_seconds() {
            Severity::Warning
        } else {
            return None;
        };
        Some(ExpiringCertificate { name: expiry.name.to_owned(), severity: severity.into() })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Certificate {
    /// Empty unless it belongs to one replica.
    replica: String,
    name: String,
}

impl Certificate {
    fn of_group(name: &str) -> Certificate {
        Certificate { replica: String::new(), name: name.to_owned() }
    }
}

type Severities = BTreeMap<Certificate, Severity>;

#[derive(Default)]
pub struct CertificateIncidents {
    expiring: Severities,
    unchanged_since: Option<Instant>,
}

impl CertificateIncidents {
    /// The reports that bring the incidents up to date. One without a severity ends its incident.
    pub fn changes(
        &mut self,
        members: &[MemberHealth],
        state: &State,
        now: Instant,
    ) -> Vec<RecordServerEvent> {
        let expiring = expiring(members);
        if expiring != self.expiring {
            self.expiring = expiring;
            self.unchanged_since = None;
        }
        if now - *self.unchanged_since.get_or_insert(now) < SETTLE_TIME {
            return Vec::new();
        }

        let open = open_incidents(members, state);
        let mut wanted = wanted(self.expiring.clone(), &open);
        for certificate in open.keys() {
            wanted.entry(certificate.clone()).or_insert(Severity::None);
        }
        wanted.retain(|certificate, severity| open.get(certificate) != Some(severity));

        let report = |(certificate, severity): (Certificate, Severity)| RecordServerEvent {
            kind: FleetEventKind::CertificateExpiring.into(),
            replica: certificate.replica,
            name: certificate.name,
            severity: severity.into(),
        };
        wanted.into_iter().map(report).collect()
    }
}

fn expiring(members: &[MemberHealth]) -> Severities {
    let mut expiring = Severities::new();
    for member in members {
        for reported in member.observations.iter().flat_map(|own| &own.expiring) {
            let certificate = if reported.name == Expiry::PUBLIC_CERTIFICATE {
                Certificate::of_group(PUBLIC_ADDRESS)
            } else {
                Certificate { replica: member.name.clone(), name: reported.name.clone() }
            };
            let worst = expiring.entry(certificate).or_insert(Severity::None);
            *worst = reported.severity().max(*worst);
        }
    }
    expiring
}

/// Leaves out those of a replica that says nothing, or whose release reports them itself.
fn open_incidents(members: &[MemberHealth], state: &State) -> Severities {
    let mut open = Severities::new();
    for incident in state.incidents().open_of(IncidentKind::Certificate) {
        let event = incident.problem();
        let is_decided_here = if event.subject.is_empty() {
            [INSTALLATION, PUBLIC_ADDRESS].contains(&event.current.as_str())
        } else {
            members.iter().any(|it| it.name == event.subject && it.observations.is_some())
        };
        if is_decided_here {
            let certificate =
                Certificate { replica: event.subject.clone(), name: event.current.clone() };
            open.insert(certificate, incident.severity());
        }
    }
    open
}

/// A certificate keeps its own incident. All others share one, unless there is only one of them.
fn wanted(expiring: Severities, open: &Severities) -> Severities {
    let (mut wanted, others): (Severities, Severities) =
        expiring.into_iter().partition(|(certificate, _)| open.contains_key(certificate));

    let shared = Certificate::of_group(INSTALLATION);
    if others.len() > 1 || open.contains_key(&shared) {
        wanted.extend(others.into_values().max().map(|severity| (shared, severity)));
    } else {
        wanted.extend(others);
    }
    wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn severities(names: &[(&str, &str)]) -> Severities {
        let certificate = |(replica, name): &(&str, &str)| Certificate {
            replica: (*replica).to_owned(),
            name: (*name).to_owned(),
        };
        names.iter().map(|it| (certificate(it), Severity::Warning)).collect()
    }

    #[test]
    fn several_certificates_share_one_incident_until_the_last_is_renewed() {
        let one = severities(&[("a", "peer")]);
        let three = severities(&[("a", "peer"), ("b", "peer"), ("b", "api")]);
        let shared = severities(&[("", INSTALLATION)]);

        assert_eq!(wanted(one.clone(), &Severities::new()), one);
        assert_eq!(wanted(three.clone(), &Severities::new()), shared);
        assert_eq!(wanted(one.clone(), &shared), shared);
        assert_eq!(wanted(Severities::new(), &shared), Severities::new());
        assert_eq!(wanted(three, &one), severities(&[("a", "peer"), ("", INSTALLATION)]));
    }
}
