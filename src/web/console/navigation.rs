//! The menu. Each of its entries has one or more pages, which link to each other.

use muster_state::rpcs::{self, Rpc};

use super::request_context::RequestContext;

pub(super) struct Entry {
    pub(super) name: &'static str,
    /// An SVG path in a square of 24.
    pub(super) icon: &'static str,
    pages: &'static [MenuPage],
}

pub(super) struct MenuPage {
    pub(super) path: &'static str,
    pub(super) name: &'static str,
    /// The page has nothing for a user who may call none of these.
    rpcs: &'static [Rpc],
}

const fn page(path: &'static str, name: &'static str, rpcs: &'static [Rpc]) -> MenuPage {
    MenuPage { path, name, rpcs }
}

const FLEET: &[Rpc] = &[rpcs::FLEET_SUMMARY];
const IDENTITY: &[Rpc] = &[
    rpcs::IDENTITY_GET_IDENTITY_SERVER_CONFIG,
    rpcs::IDENTITY_LIST_IDP_CONNECTORS,
    rpcs::IDENTITY_LIST_OIDC_CLIENTS,
];
const USERS: &[Rpc] = &[rpcs::MANAGEMENT_LIST_USERS];
const REVIEW: &[Rpc] = &[rpcs::MANAGEMENT_LIST_ACCESS];
/// As in Pachyderm, every user may read the roles. Only operators have a use for them.
const ROLES: &[Rpc] = &[rpcs::FLEET_SUMMARY, rpcs::MANAGEMENT_LIST_ACCESS];
const AUDIT: &[Rpc] = &[rpcs::AUDIT_LIST];
const REPLICAS: &[Rpc] = &[rpcs::REPLICA_GROUP];
const CHECKLIST: &[Rpc] = &[rpcs::REPLICA_DOCTOR];
const BACKUPS: &[Rpc] = &[rpcs::BACKUP_LIST];

#[rustfmt::skip]
pub(super) static MENU: [(&str, &[Entry]); 3] = [
    ("Fleet", &[
        Entry { name: "Overview", icon: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z", pages: &[
            page("/console", "Overview", FLEET),
        ] },
        Entry { name: "Clusters", icon: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9", pages: &[
            page("/console/clusters", "All clusters", FLEET),
            page("/console/clusters/report", "Availability", FLEET),
            page("/console/enrollment", "Enrollment", FLEET),
        ] },
        Entry { name: "Incidents", icon: "M12 4l9 16H3zM12 10v4M12 17v.1", pages: &[
            page("/console/incidents", "All incidents", FLEET),
            page("/console/events", "Events", FLEET),
        ] },
        Entry { name: "Silences", icon: "M4 6h16v14H4zM4 11h16M8 3v5M16 3v5", pages: &[
            page("/console/maintenance", "Silences", FLEET),
        ] },
        Entry { name: "Receivers", icon: "M4 17h16l-2-3v-4a6 6 0 0 0-12 0v4zM10 21h4", pages: &[
            page("/console/notifications", "Receivers", FLEET),
        ] },
    ]),
    ("Access", &[
        Entry { name: "Your clusters", icon: "M4 11l8-7 8 7v9H4zM10 20v-6h4v6", pages: &[
            page("/console/your-clusters", "Your clusters", &[rpcs::MANAGEMENT_GET_OWN_ACCESS]),
            page("/console/sessions", "Your sessions", &[rpcs::PROVIDER_LIST_SESSIONS]),
        ] },
        Entry { name: "People", icon: "M9 5a3 3 0 1 0 0 6 3 3 0 0 0 0-6M3 20c0-7 12-7 12 0M16 5a3 3 0 0 1 0 6M18 15q3 1 3 5", pages: &[
            page("/console/users", "All people", USERS),
            page("/console/review", "Access review", REVIEW),
            page("/console/locks", "Locks", FLEET),
        ] },
        Entry { name: "Policies", icon: "M3 7l2 2 3-4M12 7h9M3 17l2 2 3-4M12 17h9", pages: &[
            page("/console/policies", "All policies", FLEET),
            page("/console/access", "Roles and tokens", ROLES),
        ] },
        Entry { name: "Sign-in", icon: "M8 12a4 4 0 1 0 0 8 4 4 0 0 0 0-8M11 13l9-9M17 7l3 3", pages: &[
            page("/console/identity", "Sign-in", IDENTITY),
        ] },
        Entry { name: "Audit log", icon: "M6 3h9l4 4v14H6zM10 12h5M10 16h5", pages: &[
            page("/console/audit", "Audit log", AUDIT),
        ] },
    ]),
    ("Server", &[
        Entry { name: "Replicas", icon: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.1M8 17h.1", pages: &[
            page("/console/replicas", "Replicas", REPLICAS),
        ] },
        Entry { name: "Backups", icon: "M3 4h18v5H3zM5 9v11h14V9M10 13h4", pages: &[
            page("/console/backups", "Backups", BACKUPS),
        ] },
        Entry { name: "Setup", icon: "M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4", pages: &[
            page("/console/checklist", "Checklist", CHECKLIST),
            page("/console/license", "License", FLEET),
        ] },
    ]),
];

/// The part of a path that a page shares with its details and forms.
fn topic(path: &str) -> &str {
    match path.split(['/', '.']).nth(2).unwrap_or_default() {
        "cluster" => "clusters",
        topic => topic,
    }
}

fn entries() -> impl Iterator<Item = &'static Entry> {
    MENU.iter().flat_map(|(_, entries)| *entries)
}

impl RequestContext {
    /// The entries that show the user something, each with the first page that does.
    pub(super) fn useful(
        &self,
        entries: &'static [Entry],
    ) -> Vec<(&'static Entry, &'static MenuPage)> {
        entries.iter().filter_map(|entry| Some((entry, self.permitted(entry).next()?))).collect()
    }

    fn permitted(&self, entry: &'static Entry) -> impl Iterator<Item = &'static MenuPage> {
        let is_open = !self.state.auth().is_on();
        entry.pages.iter().filter(move |page| is_open || page.rpcs.iter().any(|rpc| self.may(*rpc)))
    }

    pub(super) fn is_at(&self, page: &MenuPage) -> bool {
        self.request.path().trim_end_matches('/') == page.path
    }

    pub(super) fn is_in(&self, entry: &Entry) -> bool {
        entry.pages.iter().any(|page| topic(page.path) == topic(self.request.path()))
    }

    /// The pages of the current entry; none on a form or a page with details.
    pub(super) fn siblings(&self) -> Vec<&'static MenuPage> {
        let current = entries().filter(|entry| entry.pages.iter().any(|page| self.is_at(page)));
        current.flat_map(|entry| self.permitted(entry)).collect()
    }

    /// The page of the menu to which a form or a page with details belongs.
    pub(super) fn parent(&self) -> Option<&'static MenuPage> {
        let pages = || entries().flat_map(|entry| entry.pages);
        if pages().any(|page| self.is_at(page)) {
            return None;
        }
        pages().find(|page| topic(page.path) == topic(self.request.path()))
    }
}
