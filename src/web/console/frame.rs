//! What `layout.html` shows around every page.

use super::Outcome;
use super::command::Command;
use super::cookies::Cookie;
use super::text::span;
use super::visit::{Visit, own_page, redirect};

/// An entry of the navigation.
pub(super) struct Entry {
    pub(super) path: &'static str,
    pub(super) name: &'static str,
    /// The page has nothing for a visitor who may call none of these.
    rpcs: &'static [&'static str],
    /// An SVG path in a square of 24.
    pub(super) icon: &'static str,
}

const fn entry(
    path: &'static str,
    name: &'static str,
    rpcs: &'static [&'static str],
    icon: &'static str,
) -> Entry {
    Entry { path, name, rpcs, icon }
}

const FLEET: &[&str] = &["/muster.v1.Fleet/Summary"];
const IDENTITY: &[&str] = &[
    "/identity_v2.API/GetIdentityServerConfig",
    "/identity_v2.API/ListIDPConnectors",
    "/identity_v2.API/ListOIDCClients",
];
const USERS: &[&str] = &["/muster.v1.Management/ListUsers"];
const REVIEW: &[&str] = &["/muster.v1.Management/ListAccess"];
const ROLES: &[&str] = &["/auth_v2.API/GetRoleBinding"];
const AUDIT: &[&str] = &["/muster.v1.Audit/List"];
const REPLICAS: &[&str] = &["/muster.v1.Replica/Group"];
const CHECKLIST: &[&str] = &["/muster.v1.Replica/Doctor"];
const BACKUPS: &[&str] = &["/muster.v1.Backup/List"];

#[rustfmt::skip]
pub(super) static NAVIGATION: [(&str, &[Entry]); 3] = [
    ("Fleet", &[
        entry("/console", "Overview", FLEET, "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z"),
        entry("/console/clusters", "Clusters", FLEET, "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9"),
        entry("/console/incidents", "Incidents", FLEET, "M12 4l9 16H3zM12 10v4M12 17v.1"),
        entry("/console/events", "Events", FLEET, "M3 12h4l3-7 4 14 3-7h4"),
        entry("/console/maintenance", "Maintenance", FLEET, "M4 6h16v14H4zM4 11h16M8 3v5M16 3v5"),
        entry("/console/notifications", "Notifications", FLEET, "M4 17h16l-2-3v-4a6 6 0 0 0-12 0v4zM10 21h4"),
        entry("/console/enrollment", "Enrollment", FLEET, "M4 4h16v16H4zM12 8v8M8 12h8"),
    ]),
    ("Access", &[
        entry("/console/policies", "Policies", FLEET, "M3 7l2 2 3-4M12 7h9M3 17l2 2 3-4M12 17h9"),
        entry("/console/review", "Access review", REVIEW, "M10 4a6 6 0 1 0 0 12 6 6 0 0 0 0-12M15 15l6 6"),
        entry("/console/users", "Users", USERS, "M9 5a3 3 0 1 0 0 6 3 3 0 0 0 0-6M3 20c0-7 12-7 12 0M16 5a3 3 0 0 1 0 6M18 15q3 1 3 5"),
        entry("/console/locks", "Locks", FLEET, "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4"),
        entry("/console/identity", "Identity", IDENTITY, "M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M4 21c1-7 15-7 16 0"),
        entry("/console/access", "Roles and tokens", ROLES, "M8 12a4 4 0 1 0 0 8 4 4 0 0 0 0-8M11 13l9-9M17 7l3 3"),
        entry("/console/audit", "Audit log", AUDIT, "M6 3h9l4 4v14H6zM10 12h5M10 16h5"),
    ]),
    ("Server", &[
        entry("/console/replicas", "Replicas", REPLICAS, "M4 4h16v6H4zM4 14h16v6H4zM8 7h.1M8 17h.1"),
        entry("/console/license", "License", FLEET, "M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4"),
        entry("/console/backups", "Backups", BACKUPS, "M3 4h18v5H3zM5 9v11h14V9M10 13h4"),
        entry("/console/checklist", "Checklist", CHECKLIST, "M4 7l2 2 3-4M13 7h7M4 17l2 2 3-4M13 17h7"),
    ]),
];

pub(super) struct Frame<'a> {
    pub(super) visit: &'a Visit,
    pub(super) title: String,
    pub(super) command: Command,
    /// Whether the page loads itself again after changes.
    pub(super) is_live: bool,
    pub(super) notice: String,
    /// Open critical incidents, for the title of the tab.
    pub(super) critical: u64,
}

impl Visit {
    /// The entries whose pages show the visitor something.
    pub(super) fn useful(&self, entries: &'static [Entry]) -> Vec<&'static Entry> {
        let is_useful = |entry: &&Entry| {
            !self.state.auth().is_on() || entry.rpcs.iter().any(|rpc| self.may(rpc))
        };
        entries.iter().filter(is_useful).collect()
    }

    /// The frame of a live page. `command` shows or does the same.
    pub(super) fn frame(&self, title: &str, command: Command) -> Frame<'_> {
        Frame {
            visit: self,
            title: title.to_owned(),
            command,
            is_live: true,
            critical: 0,
            notice: self.take_notice(),
        }
    }
}

impl Frame<'_> {
    /// For a page with a form, or one whose reads are audited.
    pub(super) fn without_updates(self) -> Self {
        Frame { is_live: false, ..self }
    }

    /// The entry of the navigation that the page belongs to.
    pub(super) fn section(&self) -> Option<&'static Entry> {
        let path = self.visit.request.path().trim_end_matches('/');
        let name = path.split(['/', '.']).nth(2).unwrap_or_default();
        let name = if name == "cluster" { "clusters" } else { name };
        let mut entries = NAVIGATION.iter().flat_map(|(_, entries)| *entries);
        entries.find(|entry| entry.path.split('/').nth(2).unwrap_or_default() == name)
    }

    /// The section, unless this is its first page.
    pub(super) fn parent(&self) -> Option<&'static Entry> {
        self.section().filter(|entry| entry.path != self.visit.request.path().trim_end_matches('/'))
    }

    pub(super) fn is_in(&self, entry: &Entry) -> bool {
        self.section().is_some_and(|section| section.path == entry.path)
    }

    /// `light`, `dark`, or `system` for the setting of the browser.
    pub(super) fn theme(&self) -> &'static str {
        let chosen = self.visit.cookies().get(Cookie::Theme);
        ["light", "dark"].into_iter().find(|theme| *theme == chosen).unwrap_or("system")
    }

    /// How old the data is at most, if there is no quorum.
    pub(super) fn age(&self) -> String {
        let age = self.visit.server.reader.max_age();
        age.map_or_else(
            || "of unknown age".to_owned(),
            |age| format!("{} old", span(age.as_secs())),
        )
    }
}

pub(super) async fn set_theme(visit: &Visit) -> Outcome {
    let mut response = redirect(own_page(visit.get("next")));
    if visit.is_post() {
        visit.cookies().set(&mut response, Cookie::Theme, visit.get("theme"));
    }
    Ok(response)
}
