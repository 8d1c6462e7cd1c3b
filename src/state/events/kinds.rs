//! The names of the kinds and severities of events.

use muster_log::{FleetEventKind, Severity};

/// Whether the subject of this kind of events is a cluster.
pub fn is_about_cluster(kind: FleetEventKind) -> bool {
    use FleetEventKind as Kind;
    matches!(
        kind,
        Kind::ClusterRegistered
            | Kind::ClusterSilent
            | Kind::ClusterFirstHeartbeat
            | Kind::ClusterLate
            | Kind::ClusterMissing
            | Kind::ClusterLost
            | Kind::ClusterRecovered
            | Kind::ClusterFlappingStarted
            | Kind::ClusterFlappingEnded
            | Kind::ClusterVersionChanged
            | Kind::ClusterAuthChanged
            | Kind::ClusterSecretRejected
            | Kind::ClusterUpdated
            | Kind::ClusterDeleted
            | Kind::UnknownClusterHeartbeat
            | Kind::MaintenanceOverrun
            | Kind::ClusterUnobserved
            | Kind::ClusterRestarting
            | Kind::ClusterUnprotected
            | Kind::ClusterProbeWarning
            | Kind::ClusterDown
    )
}

pub fn all_kinds() -> impl Iterator<Item = FleetEventKind> {
    // The numbers of the kinds have gaps.
    (1..=i32::from(u8::MAX)).filter_map(|number| FleetEventKind::try_from(number).ok())
}

/// The name of a stored kind, such as `ClusterRecovered`.
pub fn kind_name(kind: FleetEventKind) -> String {
    let name = kind.as_str_name();
    let words = name.strip_prefix("FLEET_EVENT_KIND_").unwrap_or(name).split('_');
    words
        .flat_map(|word| {
            let mut letters = word.chars();
            let first = letters.next();
            first.into_iter().chain(letters.map(|letter| letter.to_ascii_lowercase()))
        })
        .collect()
}

/// A kind in a sentence, such as `license expiring`.
pub fn kind_words(kind: FleetEventKind) -> String {
    kind.as_str_name().trim_start_matches("FLEET_EVENT_KIND_").replace('_', " ").to_lowercase()
}

/// The name of a severity; empty without a notification.
pub fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::None => "",
        Severity::Info => "info",
        Severity::Warning => "warning",
        Severity::Critical => "critical",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_have_names() {
        assert_eq!(kind_name(FleetEventKind::ClusterFirstHeartbeat), "ClusterFirstHeartbeat");
    }
}
