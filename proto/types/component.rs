//! The part of a cluster that a reported problem blames.
//!
//! An agent reports a problem as text, which starts with a prefix of its component. Agents of earlier
//! releases send the same prefixes, and replicated rules read them, so they must not change.

/// What keeps the users of a cluster from working.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    /// pachd does not respond, or the problem names no other component.
    Pachd,
    /// An operator has paused pachd.
    Paused,
    Database,
    ObjectStore,
    /// The error, such as a timeout, fits both.
    ObjectStoreOrDatabase,
    Etcd,
    /// pachd cannot use its identity provider, which is usually Muster.
    Issuer,
    /// The error, such as a timeout, fits both.
    EtcdOrIssuer,
    /// pachd's OIDC client is missing, or has a wrong secret or redirect URI.
    OidcClient,
    /// The certificate at the cluster's URL has expired.
    Certificate,
    License,
    /// Muster rejects the ID or the secret of pachd.
    Registration,
}

pub const PAUSED: &str = "pachd is paused";
pub const DATABASE_PREFIX: &str = "pachd cannot use its database";
pub const CERTIFICATE_PREFIX: &str = "users cannot connect";
pub const REJECTED_PREFIX: &str = "pachd has disabled its enterprise features";

/// The problem of a cluster that sends a secret which is no longer valid.
pub const LOCKED_OUT: &str = "its secret was replaced and is rejected: register it again";

/// The problems that do not name their component in parentheses.
const PREFIXES: [(&str, Component); 5] = [
    (PAUSED, Component::Paused),
    (DATABASE_PREFIX, Component::Database),
    (CERTIFICATE_PREFIX, Component::Certificate),
    (REJECTED_PREFIX, Component::Registration),
    (LOCKED_OUT, Component::Registration),
];

/// A component with its name, its title within a sentence, and its title as a heading.
type Names = (Component, &'static str, &'static str, &'static str);

#[rustfmt::skip]
const NAMES: [Names; 12] = [
    (Component::Pachd, "pachd", "down: pachd", "Down: pachd"),
    (Component::Paused, "paused", "down: paused", "Down: paused"),
    (Component::Database, "database", "down: database", "Down: database"),
    (Component::ObjectStore, "object store", "down: object store", "Down: object store"),
    (Component::ObjectStoreOrDatabase, "object store or database", "down: object store or database", "Down: object store or database"),
    (Component::Etcd, "etcd", "down: etcd", "Down: etcd"),
    (Component::Issuer, "issuer", "down: issuer", "Down: issuer"),
    (Component::EtcdOrIssuer, "etcd or issuer", "down: etcd or issuer", "Down: etcd or issuer"),
    (Component::OidcClient, "OIDC client", "down: OIDC client", "Down: OIDC client"),
    (Component::Certificate, "certificate", "down: certificate", "Down: certificate"),
    (Component::License, "license", "down: license", "Down: license"),
    (Component::Registration, "registration", "down: registration", "Down: registration"),
];

impl Component {
    pub fn all() -> impl Iterator<Item = Component> {
        NAMES.into_iter().map(|(component, ..)| component)
    }

    pub fn named(name: &str) -> Option<Component> {
        Component::all().find(|component| component.name() == name)
    }

    /// The text of a problem, such as `users cannot write files (database): REASON`.
    pub fn problem(self, action: &str, reason: &str) -> String {
        format!("users cannot {action} ({}): {reason}", self.name())
    }

    /// `None` for an empty text, which means that there is no problem.
    pub fn of_problem(problem: &str) -> Option<Component> {
        if problem.is_empty() {
            return None;
        }
        for (prefix, component) in PREFIXES {
            if problem.starts_with(prefix) {
                return Some(component);
            }
        }
        Some(Component::in_parentheses(problem).unwrap_or(Component::Pachd))
    }

    fn in_parentheses(problem: &str) -> Option<Component> {
        let (start, _reason) = problem.split_once("): ")?;
        let (_action, name) = start.strip_prefix("users cannot ")?.split_once(" (")?;
        Component::named(name)
    }

    /// Such as `object store`.
    pub fn name(self) -> &'static str {
        self.names().1
    }

    /// Such as `down: object store`.
    pub fn title(self) -> &'static str {
        self.names().2
    }

    /// Such as `Down: object store`.
    pub fn heading(self) -> &'static str {
        self.names().3
    }

    fn names(self) -> Names {
        let [pachd, ..] = NAMES;
        NAMES.into_iter().find(|(component, ..)| *component == self).unwrap_or(pachd)
    }

    /// Whether both can stand for the same failure.
    pub fn may_be(self, other: Component) -> bool {
        self == other || self.includes(other) || other.includes(self)
    }

    fn includes(self, part: Component) -> bool {
        use Component::{Database, Etcd, EtcdOrIssuer, Issuer, ObjectStore, ObjectStoreOrDatabase};
        matches!(
            (self, part),
            (ObjectStoreOrDatabase, ObjectStore | Database) | (EtcdOrIssuer, Etcd | Issuer)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_component_is_read_from_its_problem() {
        for component in Component::all() {
            let problem = component.problem("work", "an error (etcd): with parentheses");
            assert_eq!(Component::of_problem(&problem), Some(component));
        }
    }

    #[test]
    fn the_problems_of_released_agents_are_recognized() {
        for (problem, expected) in [
            ("pachd does not respond: users cannot x (etcd): y", Component::Pachd),
            ("pachd is paused", Component::Paused),
            ("pachd cannot use its database: driver: bad connection", Component::Database),
            ("users cannot write files (object store): quota", Component::ObjectStore),
            ("users cannot sign in (etcd or issuer): no response", Component::EtcdOrIssuer),
            ("users cannot connect: the certificate of a expired", Component::Certificate),
            ("pachd has disabled its enterprise features, because", Component::Registration),
        ] {
            assert_eq!(Component::of_problem(problem), Some(expected), "{problem}");
        }
        assert_eq!(Component::of_problem(""), None);
    }
}
