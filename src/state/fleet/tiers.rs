//! The tier of a cluster decides how urgent its outage is.

use muster_log::Severity;

/// The tier whose lost clusters are critical.
pub const PRODUCTION: &str = "production";

/// Whether somebody has probably meant [`PRODUCTION`], the only tier whose losses are critical.
pub fn resembles_production(tier: &str) -> bool {
    let lower = tier.to_ascii_lowercase();
    tier != PRODUCTION && (lower.starts_with("prod") || ["prd", "live"].contains(&lower.as_str()))
}

/// How urgent the loss of a cluster is.
pub fn loss_severity(tier: &str) -> Severity {
    if tier == PRODUCTION { Severity::Critical } else { Severity::Warning }
}
