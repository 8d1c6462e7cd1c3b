//! The title of an incident, and where an operator finds the thing that it is about.

use muster_log::FleetEventKind as Kind;
use muster_replica::health::{Concern, RecordedProblem};
use muster_state::events::{Certificate, Details, Event};
use muster_state::incidents::Incident;

use crate::problem::ProblemDescription;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// What is wrong with what. It contains names that users have chosen.
    pub title: String,
    pub about: About,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum About {
    Cluster(String),
    Region(String),
    Fleet,
    /// The directory of the connector with this ID.
    Directory(String),
    Part(Concern),
}

impl Summary {
    pub fn of(incident: &Incident) -> Summary {
        let event = incident.current_problem();
        if incident.is_about_cluster() {
            let title =
                format!("{}: {}", incident.subject, ProblemDescription::of_event(event).title);
            return Summary { title, about: About::Cluster(incident.subject.clone()) };
        }
        if event.kind() == Kind::ReplicaProblem
            && let Some(problem) = RecordedProblem::of(incident)
        {
            let about = match problem.kind.wording().concern {
                Concern::Directory => About::Directory(problem.object.to_owned()),
                other => About::Part(other),
            };
            return Summary { title: problem.title(), about };
        }
        match &event.details {
            Details::CertificateExpiry { certificate, has_expired, .. } => {
                Summary::of_certificate(certificate, *has_expired)
            }
            Details::QuorumLost { reporter, is_cut_off: true } => Summary {
                title: format!("Replica {reporter} is cut off, or the other replicas are down"),
                about: About::Part(Concern::Replica),
            },
            _ => Summary::of_event(event),
        }
    }

    fn of_certificate(certificate: &Certificate, has_expired: bool) -> Summary {
        let state = if has_expired { "has expired" } else { "must be renewed" };
        let (title, concern) = match certificate {
            Certificate::OfReplica { replica, .. } => {
                (format!("A certificate of replica {replica} {state}"), Concern::Replica)
            }
            Certificate::Installation if has_expired => {
                ("Certificates of the installation have expired".to_owned(), Concern::Replica)
            }
            Certificate::Installation => {
                (format!("The certificates of the installation {state}"), Concern::Replica)
            }
            Certificate::PublicAddress => {
                (format!("The certificate of the public address {state}"), Concern::Checklist)
            }
            Certificate::Connector(id) => {
                (format!("The certificate of the connector {id} {state}"), Concern::Connector)
            }
        };
        Summary { title, about: About::Part(concern) }
    }

    #[rustfmt::skip]
    fn of_event(event: &Event) -> Summary {
        use Concern::{Backups, Connector, License, Receiver, Replica};
        let subject = &event.subject;
        let part = About::Part;

        let (title, about) = match event.kind() {
            Kind::RegionDisrupted if subject.is_empty() => ("Most clusters without a region have problems".to_owned(), About::Fleet),
            Kind::RegionDisrupted => (format!("Most clusters in region {subject} have problems"), About::Region(subject.clone())),
            Kind::FleetDisrupted => ("Most clusters have problems".to_owned(), About::Fleet),
            Kind::RegionDisconnected => (format!("The replicas in region {subject} are unreachable"), part(Replica)),
            Kind::MemberUnreachable => (format!("Replica {subject} is unreachable"), part(Replica)),
            Kind::QuorumLost => ("Muster has lost the majority of its replicas".to_owned(), part(Replica)),
            Kind::ConnectorFailing => (format!("Nobody can sign in through {subject}"), part(Connector)),
            Kind::LicenseExpiring => ("The license expires soon".to_owned(), part(License)),
            Kind::LicenseExpired => ("The license has expired".to_owned(), part(License)),
            Kind::ServerUnregistered => ("Muster refuses all users except administrators".to_owned(), part(License)),
            Kind::QuotaNear => ("The license's cluster limit is near or reached".to_owned(), part(License)),
            Kind::BackupFailed => ("Backups cannot be written".to_owned(), part(Backups)),
            Kind::AuditSinkFailed => (format!("Replica {subject} cannot write its audit file"), part(Replica)),
            Kind::RestoreQuarantined => ("A restore is waiting for confirmation".to_owned(), part(Backups)),
            Kind::ReceiverFailing => (format!("The receiver {subject} misses notifications"), part(Receiver)),
            // A newer release has recorded it.
            _ => ("Muster has a problem".to_owned(), part(Replica)),
        };
        Summary { title, about }
    }
}

#[cfg(test)]
mod tests {
    use muster_log::IncidentKind;
    use muster_replica::health::{HealthProblem, ProblemKind};
    use muster_state::events::{all_kinds, kind_name};

    use super::*;
    use crate::message::{Message, Notice};
    use crate::samples::event;
    use crate::text::Text;
    use crate::titles::{examples, opened};

    #[test]
    fn every_problem_has_a_title_and_a_remedy_without_an_internal_name() {
        for incident in examples("a") {
            let title = Summary::of(&incident).title;
            let remedy = ProblemDescription::of_incident(&incident).advice;
            assert_ne!(title, "Muster has a problem", "{incident:?}");
            assert!(remedy.ends_with('.') && !remedy.contains("the remedy"), "{title}: {remedy}");

            let digest = Message::Digest(vec![Notice::Update(incident.into(), 0)]);
            let heading = Text::of(&digest, 1, &crate::origin::Origin::default()).unwrap().title;
            for text in [&title, remedy, &heading] {
                let is_constant =
                    text.contains('_') || text.contains("REPLICA") || text.contains("NAME");
                let names_event = all_kinds().any(|kind| text.contains(&kind_name(kind)));
                assert!(
                    !is_constant && !names_event && !text.contains("replica problem"),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn every_kind_of_receiver_gets_a_link_to_a_runbook_that_exists() {
        muster_manual::load(muster_manual_files::FILES);
        let links = crate::links::Links(Some("https://m".to_owned()));
        let origin = crate::origin::Origin { links, ..Default::default() };
        for mut incident in examples("a") {
            let runbook = ProblemDescription::of_incident(&incident).runbook;
            assert_eq!(muster_manual::find(&runbook.name()).unwrap().heading, runbook.title());

            let receiver = muster_log::ReceiverRecord { slot: 1, ..Default::default() };
            let receivers = muster_state::incidents::ReceiverSet::of(&receiver);
            incident.updates[0].addressed = receivers;
            let state = muster_state::State::default();
            let alerts = crate::alerts::of(
                &incident,
                receivers,
                &state,
                &origin,
                muster_state::LogTime::from_micros(1),
            );
            let notices = vec![Notice::Update(incident.into(), 0)];
            let digest = Message::Digest(notices.clone());
            let action = crate::message::PageAction::Trigger;
            let page = Message::Page { action, key: "key".to_owned(), notices: notices.clone() };

            let url = format!("https://m/console/runbooks/{}", runbook.name());
            assert_eq!(alerts[0]["annotations"]["runbook_url"], url);
            assert_eq!(crate::pagerduty::events(&page, "key", &origin)[0]["links"][0]["href"], url);
            for body in [
                crate::slack::body(&digest, &origin).unwrap().to_string(),
                crate::teams::body(&digest, &origin).unwrap().to_string(),
                crate::email::body(&Text::of(&digest, 1, &origin).unwrap()),
                crate::cloud_event::CloudEvent::of(&notices, &origin).unwrap().body,
            ] {
                assert!(body.contains(&url), "{body}");
            }
        }
    }

    #[test]
    fn a_held_removal_leads_to_its_directory() {
        let problem =
            HealthProblem::about(ProblemKind::RemovalsHeld, "ad: NAME", |_| String::new());
        let event = event(Kind::ReplicaProblem, "", "removals_held", "");
        let summary =
            Summary::of(&opened(IncidentKind::ReplicaProblem, problem.subject(None), event));
        assert_eq!(summary.title, "A mass removal in the directory ad: NAME waits for approval");
        assert_eq!(summary.about, About::Directory("ad: NAME".to_owned()));
    }

    #[test]
    fn a_denied_heir_leads_to_the_checklist() {
        let problem = HealthProblem::new(ProblemKind::AddressHasRoles, "");
        let event = event(Kind::ReplicaProblem, "", "address_has_roles", "");
        let summary =
            Summary::of(&opened(IncidentKind::ReplicaProblem, problem.subject(None), event));
        assert_eq!(summary.about, About::Part(Concern::Checklist));
    }
}
