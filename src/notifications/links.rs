//! Links from notifications to the console and to runbooks.

use std::collections::BTreeSet;

use muster_log::IncidentChange;
use muster_state::State;
use muster_state::incidents::Incident;
use reqwest::Url;
use serde_json::Value;

use super::message::{Message, Notice};
use super::problem::ProblemDescription;
use super::runbook::Runbook;

/// A message about many incidents links to the runbooks of the first ones.
const RUNBOOKS_MAX: usize = 3;
/// The longest DNS name fits this limit. A longer origin gets no links, because they could leave
/// too little space for the names of clusters in a message.
const ORIGIN_BYTES_MAX: usize = 300;

/// The settings of the console.
#[derive(Clone, Debug, Default)]
pub struct ConsoleSettings {
    pub is_enabled: bool,
    /// The origin, if it is configured.
    pub url: Option<String>,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) label: String,
    pub(super) url: String,
}

impl Link {
    pub(super) fn to_console(url: String) -> Link {
        Link { label: "Open in the console".to_owned(), url }
    }
}

/// Builds links from the console's origin (scheme, host and port). Without one, there are no links.
#[derive(Debug, Default)]
pub struct Links(pub(super) Option<String>);

impl Links {
    pub(super) fn new(console: &ConsoleSettings, state: &State) -> Links {
        if !console.is_enabled {
            return Links(None);
        }

        let derived = || public_origin(&state.auth().configuration()?.redirect_uri);
        let origin = console.url.clone().or_else(derived);
        Links(origin.filter(|origin| origin.len() <= ORIGIN_BYTES_MAX))
    }

    /// The start page of the console.
    pub fn console(&self) -> Option<String> {
        Some(format!("{}/console", self.0.as_ref()?))
    }

    /// The link to an incident. At feature level 2, incidents have the ID 0 and are not stored, so
    /// the console cannot show them.
    pub(super) fn incident(&self, incident: &Incident) -> Option<String> {
        if incident.id == 0 {
            return None;
        }
        Some(format!("{}/{}", self.list()?, incident.id))
    }

    /// The link to the incident of the notices, or to the list if they have several incidents.
    pub(super) fn notices(&self, notices: &[Notice]) -> Option<String> {
        let mut incidents = notices.iter().filter_map(Notice::incident);
        let ids: BTreeSet<u64> = incidents.clone().map(|it| it.id).collect();
        if ids.len() > 1 { self.list() } else { self.incident(incidents.next()?) }
    }

    pub(super) fn message(&self, message: &Message) -> Option<String> {
        match message {
            Message::Events(notices)
            | Message::Digest(notices)
            | Message::Reminder { notices, .. }
            | Message::Page { notices, .. } => self.notices(notices),
            // A test shows whether the links work.
            Message::Alerts(_) | Message::Test(_) => self.list(),
            Message::SignOfLife => None,
        }
    }

    pub fn runbook(&self, runbook: Runbook) -> Option<String> {
        self.0.as_ref().map(|origin| format!("{origin}/console/runbooks/{}", runbook.name()))
    }

    pub(super) fn runbook_of(&self, incident: &Incident) -> Option<String> {
        self.runbook(ProblemDescription::of_incident(incident).runbook)
    }

    /// The links to the runbooks of the notices that do not end their incidents.
    pub(super) fn runbooks(&self, notices: &[Notice]) -> Vec<Link> {
        let unresolved = notices.iter().filter(|it| it.change() != IncidentChange::Resolved);
        let mut runbooks = Vec::new();
        for incident in unresolved.filter_map(Notice::incident) {
            let runbook = ProblemDescription::of_incident(incident).runbook;
            if runbooks.len() < RUNBOOKS_MAX && !runbooks.contains(&runbook) {
                runbooks.push(runbook);
            }
        }

        let link = |runbook: Runbook| {
            Some(Link {
                label: format!("Runbook: {}", runbook.title()),
                url: self.runbook(runbook)?,
            })
        };
        runbooks.into_iter().filter_map(link).collect()
    }

    /// The link to the list of all incidents.
    pub(super) fn list(&self) -> Option<String> {
        self.0.as_ref().map(|origin| format!("{origin}/console/incidents"))
    }
}

/// Adds a field to a JSON object if there is a link.
pub(super) fn add(mut object: Value, key: &str, link: Option<String>) -> Value {
    if let Some(link) = link
        && let Some(fields) = object.as_object_mut()
    {
        fields.insert(key.to_owned(), link.into());
    }
    object
}

/// Derives the console's origin from the login callback, which is served on the same port. A local
/// address, such as the default, is useless in a link.
fn public_origin(redirect_uri: &str) -> Option<String> {
    let url = Url::parse(redirect_uri).ok()?;
    if !["https", "http"].contains(&url.scheme()) {
        return None;
    }

    let host = url.host_str()?.trim_matches(['[', ']', '.']);
    let is_local = match host.parse::<std::net::IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
        Err(_) => host.rsplit('.').next() == Some("localhost"),
    };
    (!is_local).then(|| url.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::lost;

    #[test]
    fn only_a_redirect_uri_for_other_hosts_gives_an_origin() {
        let origin = |host| public_origin(&format!("{host}/authorization-code/callback"));
        assert_eq!(origin("https://u:p@muster.example").unwrap(), "https://muster.example");
        assert_eq!(origin("http://192.0.2.1:31657").unwrap(), "http://192.0.2.1:31657");
        for host in
            ["", "http://localhost:1", "http://127.0.0.2", "http://[::1]", "app://a.example"]
        {
            assert_eq!(origin(host), None, "{host}");
        }
    }

    #[test]
    fn a_link_needs_a_console_and_a_stored_incident() {
        let link = |is_enabled, url: Option<&str>, ids: &[u64]| {
            let console = ConsoleSettings { is_enabled, url: url.map(str::to_owned) };
            let notices: Vec<Notice> = ids.iter().map(|id| lost(*id, "a")).collect();
            Links::new(&console, &State::default()).notices(&notices)
        };
        let url = Some("https://m");
        assert_eq!(link(true, url, &[7, 7]).unwrap(), "https://m/console/incidents/7");
        assert_eq!(link(true, url, &[7, 8]).unwrap(), "https://m/console/incidents");
        assert_eq!([link(false, url, &[7]), link(true, None, &[7])], [None, None]);
        assert_eq!([link(true, url, &[0]), link(true, url, &[])], [None, None]);
    }
}
