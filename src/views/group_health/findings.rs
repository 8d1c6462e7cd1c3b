//! The kinds of findings about a group, and what follows from each.
//!
//! The kind of a replica's own problem is its label. The other kinds are named here.

use muster_proto::v1::{GroupHealth, HealthEffect, HealthFinding, HealthLevel};

pub const NO_QUORUM: &str = "no_quorum";
/// A replica does not respond, or does not keep up with the leader.
pub const REPLICA_ABSENT: &str = "replica_absent";
pub const LICENSE_EXPIRY: &str = "license_expiry";
pub const CERTIFICATE_EXPIRY: &str = "certificate_expiry";
pub const PUBLIC_CERTIFICATE_EXPIRY: &str = "public_certificate_expiry";
pub const QUARANTINE: &str = "quarantine";
pub const DATA_KEY: &str = "secrets_closed";
pub const LAYOUT: &str = "layout";
/// One node has so many voters that its failure would cost the quorum.
pub const SHARED_NODE: &str = "shared_node";
pub const SHARED_ZONE: &str = "shared_zone";
/// Outdated data directories have cost the quorum, and a running replica has newer data.
pub const NEWEST_DATA: &str = "newest_data";

const REPLICA_STATUS: &str = "muster replica status";

/// Failures of other systems. The replicas are healthy then, and scripts that wait for them go on.
pub(super) const OUTSIDE: [(&str, &str); 9] = [
    ("connector_failing", "muster idp list-connector"),
    ("removals_held", "muster directory list"),
    ("directory_failing", "muster directory list"),
    ("scim_refused", "muster directory list"),
    ("account_state_unreadable", "muster directory list"),
    ("accounts_displaced", "muster directory list"),
    ("public_address_failing", "muster doctor"),
    ("public_certificate_invalid", "muster doctor"),
    (PUBLIC_CERTIFICATE_EXPIRY, "muster doctor"),
];

/// The other kinds for which `muster replica status` would not help.
const COMMANDS: [(&str, &str); 12] = [
    (LICENSE_EXPIRY, "muster license activate --no-register"),
    (CERTIFICATE_EXPIRY, "muster tls renew installation"),
    (QUARANTINE, "muster restore status"),
    ("unregistered", "muster license activate"),
    ("connector_check_unreliable", "muster idp list-connector"),
    ("directory_unreachable", "muster directory list"),
    ("receiver_unreachable", "muster notification list"),
    ("deliveries_failing", "muster notification list"),
    ("backups_failing", "muster backup list"),
    ("backups_missing", "muster backup list"),
    ("backups_unwritable", "muster backup list"),
    ("previous_key_used", "muster data-key reencrypt"),
];

pub fn is_single_point_of_failure(finding: &HealthFinding) -> bool {
    finding.kind == SHARED_NODE || finding.kind == SHARED_ZONE
}

pub(super) fn problem(kind: &str, text: String) -> HealthFinding {
    let is_outside = OUTSIDE.iter().any(|(outside, _)| *outside == kind);
    finding(kind, text, if is_outside { HealthEffect::Outside } else { HealthEffect::Degrades })
}

pub(super) fn notice(kind: &str, text: String) -> HealthFinding {
    finding(kind, text, HealthEffect::Notice)
}

fn finding(kind: &str, text: String, effect: HealthEffect) -> HealthFinding {
    let known = OUTSIDE.iter().chain(&COMMANDS).find(|(known, _)| *known == kind);
    let command = known.map_or(REPLICA_STATUS, |(_, command)| command).to_owned();
    HealthFinding { kind: kind.to_owned(), text, command, effect: effect.into() }
}

/// Whether a connector, a directory or the public address fails.
pub fn has_outside_failure(health: &GroupHealth) -> bool {
    health.findings.iter().any(|finding| finding.effect() == HealthEffect::Outside)
}

/// The health of the whole service, which a failure of another system degrades, too.
pub fn including_outside_failures(mut health: GroupHealth) -> GroupHealth {
    if health.level() == HealthLevel::Healthy && has_outside_failure(&health) {
        health.set_level(HealthLevel::Degraded);
    }
    health
}
