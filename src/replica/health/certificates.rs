//! Decides which expiring certificates are incidents. The certificates of an installation are issued
//! together and expire together, so several of them share one incident.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_log::{RecordServerEvent, Severity};
use muster_state::State;
use muster_state::events::Certificate;
use muster_state::monitoring::muster_health::certificates::{Renewal, due_report, with_incident};
use tokio::time::Instant;

use super::MemberHealth;
use crate::Expiry;

/// Replicas notice the same expiry a moment apart.
const SETTLE_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ExpiringCertificate {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(enumeration = "Severity", tag = "2")]
    severity: i32,
    /// In seconds since the Unix epoch.
    #[prost(int64, optional, tag = "3")]
    expires_at: Option<i64>,
    #[prost(bool, tag = "4")]
    has_expired: bool,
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
        Some(ExpiringCertificate {
            name: expiry.name.to_owned(),
            severity: severity.into(),
            expires_at: Some(expiry.expires_at),
            has_expired: expiry.seconds_left <= 0,
        })
    }

    fn renewal(&self) -> Renewal {
        Renewal {
            severity: self.severity(),
            has_expired: self.has_expired,
            expires_at: self.expires_at,
        }
    }
}

type Renewals = BTreeMap<Certificate, Renewal>;

#[derive(Default)]
pub struct CertificateIncidents {
    expiring: Renewals,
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
        let wanted = wanted(self.expiring.clone(), &open);
        let certificates: BTreeSet<&Certificate> = wanted.keys().chain(&open).collect();
        let report = |it: &Certificate| due_report(state, it, wanted.get(it).copied());
        certificates.into_iter().filter_map(report).collect()
    }
}

fn expiring(members: &[MemberHealth]) -> Renewals {
    let mut expiring = Renewals::new();
    for member in members {
        for reported in member.observations.iter().flat_map(|own| &own.expiring) {
            let certificate = if reported.name == Expiry::PUBLIC_CERTIFICATE {
                Certificate::PublicAddress
            } else {
                Certificate::OfReplica { replica: member.name.clone(), name: reported.name.clone() }
            };

            let renewal = reported.renewal();
            let most_urgent = expiring.entry(certificate).or_insert(renewal);
            if renewal.urgency() > most_urgent.urgency() {
                *most_urgent = renewal;
            }
        }
    }
    expiring
}

/// Leaves out those of a replica that says nothing, or whose release reports them itself.
fn open_incidents(members: &[MemberHealth], state: &State) -> BTreeSet<Certificate> {
    let is_decided_here = |certificate: &&Certificate| match certificate {
        Certificate::Installation | Certificate::PublicAddress => true,
        Certificate::Connector(_) => false,
        Certificate::OfReplica { replica, .. } => {
            members.iter().any(|it| it.name == *replica && it.observations.is_some())
        }
    };
    with_incident(state).filter(is_decided_here).cloned().collect()
}

/// A certificate keeps its own incident. All others share one, unless there is only one of them. The
/// shared incident has the date of the most urgent certificate.
fn wanted(expiring: Renewals, open: &BTreeSet<Certificate>) -> Renewals {
    let (mut wanted, others): (Renewals, Renewals) =
        expiring.into_iter().partition(|(certificate, _)| open.contains(certificate));

    let shared = Certificate::Installation;
    if others.len() > 1 || open.contains(&shared) {
        let most_urgent = others.into_values().max_by_key(Renewal::urgency);
        wanted.extend(most_urgent.map(|renewal| (shared, renewal)));
    } else {
        wanted.extend(others);
    }
    wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(replica: &str, name: &str) -> Certificate {
        Certificate::OfReplica { replica: replica.to_owned(), name: name.to_owned() }
    }

    /// Each certificate is given with the time of its expiry.
    fn renewals(certificates: &[(Certificate, i64)]) -> Renewals {
        let renewal = |time| Renewal {
            severity: Severity::Warning,
            has_expired: false,
            expires_at: Some(time),
        };
        certificates.iter().map(|(it, time)| (it.clone(), renewal(*time))).collect()
    }

    #[test]
    fn several_certificates_share_one_incident_with_the_first_date_until_the_last_is_renewed() {
        let open = |renewals: &Renewals| renewals.keys().cloned().collect();
        let one = renewals(&[(of("a", "peer"), 1)]);
        let three = renewals(&[(of("a", "peer"), 1), (of("b", "peer"), 2), (of("b", "api"), 3)]);
        let shared = renewals(&[(Certificate::Installation, 1)]);

        assert_eq!(wanted(one.clone(), &BTreeSet::new()), one);
        assert_eq!(wanted(three.clone(), &BTreeSet::new()), shared);
        assert_eq!(wanted(one.clone(), &open(&shared)), shared);
        assert_eq!(wanted(Renewals::new(), &open(&shared)), Renewals::new());
        assert_eq!(
            wanted(three, &open(&one)),
            renewals(&[(of("a", "peer"), 1), (Certificate::Installation, 2)])
        );
    }
}
