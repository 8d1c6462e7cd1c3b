//! The kinds of findings about a group, and what follows from each.
//!
//! The kind of a replica's own problem is its label. The other kinds are named here.

use muster_proto::v1::{GroupHealth, HealthEffect, HealthFinding, HealthLevel};
use muster_replica::health::{ProblemKind, Scope};

pub const NO_QUORUM: &str = "no_quorum";
/// A replica does not respond, or does not keep up with the leader.
pub const REPLICA_ABSENT: &str = "replica_absent";
/// The messages of a voter do not reach another one, although both run.
pub const BROKEN_LINK: &str = "broken_link";
pub const LICENSE_EXPIRY: &str = "license_expiry";
pub const CERTIFICATE_EXPIRY: &str = "certificate_expiry";
pub const PUBLIC_CERTIFICATE_EXPIRY: &str = "public_certificate_expiry";
pub const QUARANTINE: &str = "quarantine";
pub const DATA_KEY: &str = "secrets_closed";
pub const LAYOUT: &str = "layout";
/// One node has so many voters that its failure would cost the quorum.
pub const SHARED_NODE: &str = "shared_node";
pub const SHARED_ZONE: &str = "shared_zone";
pub const SHARED_REGION: &str = "shared_region";
/// The text of a finding that is like [`SHARED_REGION`], but has the released kind [`LAYOUT`].
pub(super) const TWO_REGIONS: &str = "the voters are in two regions, so the loss of one of them \
    stops the group: put a voter in a third region";
/// Outdated data directories have cost the quorum, and a running replica has newer data.
pub const NEWEST_DATA: &str = "newest_data";

/// Such as `3 of 3 replicas respond, can lose 1`. `noun` is the word for one voting replica.
pub fn quorum_text(health: &GroupHealth, noun: &str) -> String {
    let GroupHealth { responding, voters, .. } = health;
    let plural = if *voters == 1 { "" } else { "s" };
    format!(
        "{responding} of {voters} {noun}{plural} respond, can lose {}",
        health.tolerated_failures()
    )
}

/// A problem that only a newer release knows counts as one of its replica.
pub(super) fn scope(label: &str) -> Scope {
    ProblemKind::with_label(label).map_or(Scope::Replica, ProblemKind::scope)
}

fn command(kind: &str) -> &'static str {
    match kind {
        LICENSE_EXPIRY => "muster license activate --no-register",
        CERTIFICATE_EXPIRY => "muster tls renew installation",
        PUBLIC_CERTIFICATE_EXPIRY => "muster doctor",
        QUARANTINE => "muster restore status",
        label => ProblemKind::with_label(label)
            .map_or("muster replica describe", |it| it.wording().command),
    }
}

/// Whether the responding replicas cannot tell if the others still serve.
pub fn is_cut_off(health: &GroupHealth) -> bool {
    health.leader.is_none()
        && health.findings.iter().any(|it| it.kind == ProblemKind::CutOff.label())
}

/// Whether the text has one of the `names`, which are separated by spaces. True if there is no name.
pub fn mentions_any(finding: &HealthFinding, names: &str) -> bool {
    let is_mentioned = |name| finding.text.split([' ', ',', ':']).any(|word| word == name);
    names.is_empty() || names.split(' ').any(is_mentioned)
}

pub fn is_single_point_of_failure(finding: &HealthFinding) -> bool {
    finding.kind == SHARED_NODE || finding.kind == SHARED_ZONE || is_indispensable_region(finding)
}

pub fn is_indispensable_region(finding: &HealthFinding) -> bool {
    finding.kind == SHARED_REGION || finding.text == TWO_REGIONS
}

pub(super) fn problem(kind: &str, text: String) -> HealthFinding {
    let is_outside = kind == PUBLIC_CERTIFICATE_EXPIRY
        || matches!(scope(kind), Scope::External | Scope::ExternalFromReplica);
    finding(kind, text, if is_outside { HealthEffect::Outside } else { HealthEffect::Degrades })
}

pub(super) fn notice(kind: &str, text: String) -> HealthFinding {
    finding(kind, text, HealthEffect::Notice)
}

fn finding(kind: &str, text: String, effect: HealthEffect) -> HealthFinding {
    let command = command(kind).to_owned();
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
