//! Finds the runbook of an incident by its title, which operators copy into the search of the manual.
//!
//! The titles come from an example of each problem, so a new or reworded one needs no entry here.

use std::sync::LazyLock;

use muster_log::{FleetEvent, FleetEventKind as Kind, IncidentChange, IncidentKind};
use muster_replica::health::{HealthProblem, ProblemKind};
use muster_state::events::{Certificate, Details, Event, all_kinds, kind_name};
use muster_state::incidents::{Incident, IncidentUpdate};
use muster_types::component::Component;

use crate::problem::ProblemDescription;
use crate::runbook::{LOST_MAJORITY, Runbook};
use crate::summary::Summary;

/// In a pattern, it stands for the name of a cluster, a replica or another object.
const ANY_NAME: &str = "*";

/// The banners of the console and the words of operators for symptoms that are no incident.
const SYMPTOMS: [(&str, Runbook); 14] = [
    ("Muster has no quorum", LOST_MAJORITY),
    ("This replica has no quorum", LOST_MAJORITY),
    ("No quorum", LOST_MAJORITY),
    ("The leader has not responded in time", Runbook("MusterNoLeader")),
    ("No connection to Muster, or to one of its replicas", Runbook("MusterReplicaDown")),
    ("The restore is not confirmed", Runbook("End the quarantine")),
    ("An upgrade is pending", Runbook("MusterVersionsMixed")),
    ("No one is notified of these incidents", Runbook("MusterNotificationsFailing")),
    ("Your session has ended", NO_LOGIN),
    ("Cannot log in", NO_LOGIN),
    ("Can't log in", NO_LOGIN),
    ("Can't login", NO_LOGIN),
    ("Cannot sign in", NO_LOGIN),
    ("Login fails", NO_LOGIN),
];
const NO_LOGIN: Runbook = Runbook("A user cannot sign in");

/// The runbooks of the incidents that can have this title. Several causes may share a title.
pub fn runbooks_of(title: &str) -> Vec<Runbook> {
    static PATTERNS: LazyLock<Vec<(String, Runbook)>> = LazyLock::new(|| {
        all(ANY_NAME).into_iter().map(|(title, runbook)| (normalized(&title), runbook)).collect()
    });

    let title = normalized(title);
    let fitting: Vec<_> = PATTERNS.iter().filter(|(pattern, _)| fits(pattern, &title)).collect();
    // In a shorter pattern, the name would stand for some words of the title.
    let longest = fitting.iter().map(|(pattern, _)| pattern.len()).max();

    let mut runbooks = Vec::new();
    for (pattern, runbook) in fitting {
        if Some(pattern.len()) == longest && !runbooks.contains(runbook) {
            runbooks.push(*runbook);
        }
    }
    runbooks
}

/// All titles with their runbooks, for objects that have this `name`.
pub fn all(name: &str) -> Vec<(String, Runbook)> {
    let mut titles = Vec::from(SYMPTOMS.map(|(title, runbook)| (title.to_owned(), runbook)));
    // The console has its own headings for open outages.
    for problem in Component::all().map(ProblemDescription::of_component) {
        titles.push((format!("{name}: {}", problem.title), problem.runbook));
        titles.push((format!("{name} is {}", problem.title), problem.runbook));
    }
    let absences = [true, false].map(ProblemDescription::of_absence);
    for problem in absences.into_iter().chain([ProblemDescription::of(Kind::ClusterMissing)]) {
        titles.push((format!("{name}: {}", problem.title), problem.runbook));
        titles.push((format!("{name} is unknown: no heartbeat"), problem.runbook));
    }

    for incident in examples(name) {
        let runbook = ProblemDescription::of_incident(&incident).runbook;
        titles.push((Summary::of(&incident).title, runbook));
    }
    titles
}

/// An incident of each problem.
pub(crate) fn examples(name: &str) -> Vec<Incident> {
    let mut incidents = Vec::new();
    for kind in ProblemKind::ALL {
        for replica in [Some(name), None] {
            let problem = HealthProblem::about(*kind, name, |_| "text".to_owned());
            let event = event(Kind::ReplicaProblem, replica.unwrap_or_default(), kind.label());
            incidents.push(opened(IncidentKind::ReplicaProblem, problem.subject(replica), event));
        }
    }

    let is_other_problem = |kind: &Kind| {
        let alert = ProblemDescription::of(*kind).alert;
        !["MusterIncident", "MusterReplicaProblem"].contains(&alert)
    };
    for kind in all_kinds().filter(is_other_problem) {
        let is_cluster = kind_name(kind).starts_with("Cluster");
        let of = if is_cluster { IncidentKind::ClusterUnheard } else { IncidentKind::License };
        incidents.push(opened(of, name.to_owned(), event(kind, name, "")));
    }

    // These details have titles of their own.
    let mut variants = vec![Details::QuorumLost { reporter: name.to_owned(), is_cut_off: true }];
    for has_expired in [false, true] {
        let certificates = [
            Certificate::Installation,
            Certificate::PublicAddress,
            Certificate::Connector(name.to_owned()),
        ];
        variants.extend(certificates.map(|certificate| Details::CertificateExpiry {
            certificate,
            has_expired,
            date: None,
        }));
    }
    for details in variants {
        incidents.push(opened(IncidentKind::License, name.to_owned(), Event::about(name, details)));
    }
    incidents
}

pub(crate) fn opened(kind: IncidentKind, subject: String, event: Event) -> Incident {
    let update = IncidentUpdate::new(IncidentChange::Opened, event);
    Incident { id: 1, kind, subject, updates: vec![update], ..Incident::default() }
}

fn event(kind: Kind, subject: &str, current: &str) -> Event {
    Event::load(FleetEvent {
        kind: kind.into(),
        subject: subject.to_owned(),
        current: current.to_owned(),
        ..FleetEvent::default()
    })
}

fn normalized(title: &str) -> String {
    title.trim_matches([' ', '"', '“', '”', '.', ',', '?', '!']).to_lowercase()
}

/// A title has at most two names.
fn fits(pattern: &str, title: &str) -> bool {
    let Some((start, rest)) = pattern.split_once(ANY_NAME) else { return pattern == title };
    let (middle, end) = rest.split_once(ANY_NAME).unwrap_or(("", rest));
    let names = title.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    names.is_some_and(|names| names.contains(middle))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn every_title_finds_its_runbooks_first() {
        muster_manual::load(muster_manual_files::FILES);
        let mut by_title = BTreeMap::<String, BTreeSet<&str>>::new();
        for (title, runbook) in all("Eu-1") {
            by_title.entry(title).or_default().insert(runbook.title());
        }

        for (title, expected) in by_title {
            let query = format!("\"{title}\"?");
            let runbooks: Vec<_> = runbooks_of(&query).into_iter().map(Runbook::title).collect();
            let hits = muster_manual::search(&query, &runbooks);
            let first = hits.iter().take(expected.len()).map(|hit| hit.section.heading.as_str());
            assert_eq!(first.collect::<BTreeSet<_>>(), expected, "{title}");
        }
    }

    fn first_hits(query: &str) -> Vec<&'static str> {
        muster_manual::load(muster_manual_files::FILES);
        let runbooks: Vec<_> = runbooks_of(query).into_iter().map(Runbook::title).collect();
        let hits = muster_manual::search(query, &runbooks).into_iter();
        hits.take(3).map(|hit| hit.section.heading.as_str()).collect()
    }

    #[test]
    fn every_alert_and_problem_is_found_by_its_name_and_by_its_words() {
        let rules = include_str!("../../deploy/monitoring/alerts.rules.yml").lines();
        let alerts = rules.filter_map(|line| line.trim().strip_prefix("- alert: "));
        for name in alerts.chain(ProblemKind::ALL.iter().map(|kind| kind.label())) {
            let spaced =
                name.trim_start_matches("Muster").chars().flat_map(|letter| match letter {
                    '_' => vec![' '],
                    'A'..='Z' => vec![' ', letter],
                    _ => vec![letter],
                });
            for query in [name.to_owned(), spaced.collect()] {
                assert!(first_hits(&query).contains(&name), "{query}: {:?}", first_hits(&query));
            }
        }
    }

    #[test]
    fn every_banner_of_the_console_has_a_runbook() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../web/templates/console");
        let mut banners = Vec::new();
        for file in std::fs::read_dir(folder).unwrap() {
            let template = std::fs::read_to_string(file.unwrap().path()).unwrap();
            let lines = template.lines().filter(|line| line.contains("class=\"banner"));
            let headlines =
                lines.filter_map(|it| it.split_once("<strong>")?.1.split_once("</strong>"));
            banners
                .extend(headlines.map(|(text, _)| text.to_owned()).filter(|it| !it.contains("{{")));
        }
        assert!(banners.len() >= 5, "{banners:?}");
        for banner in banners {
            assert!(!runbooks_of(&banner).is_empty(), "{banner}");
        }
    }

    #[test]
    fn other_questions_are_no_titles() {
        for question in ["", "down", "a node is down", "unknown", "license"] {
            assert!(runbooks_of(question).is_empty(), "{question}");
        }
    }
}
