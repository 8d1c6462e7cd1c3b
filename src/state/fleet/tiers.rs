//! The tier of a cluster decides how urgent its outage is.

use muster_log::Severity;

use crate::earlier_levels::monitoring::level11::loss_severity_at_level_11;
use crate::level::{AppliedEntry, Feature};

/// The tier whose lost clusters are critical.
pub const PRODUCTION: &str = "production";

/// Whether somebody has probably meant [`PRODUCTION`], the only tier whose losses are critical.
pub fn resembles_production(tier: &str) -> bool {
    let lower = tier.to_ascii_lowercase();
    tier != PRODUCTION && (lower.starts_with("prod") || ["prd", "live"].contains(&lower.as_str()))
}

/// A cluster without a tier counts too, so that a forgotten tier loses no page.
pub fn is_production(tier: &str) -> bool {
    tier == PRODUCTION || tier.is_empty()
}

/// How urgent the loss of a cluster is.
pub fn loss_severity(tier: &str) -> Severity {
    if is_production(tier) { Severity::Critical } else { Severity::Warning }
}

impl AppliedEntry {
    pub(crate) fn loss_severity(self, tier: &str) -> Severity {
        if !self.has(Feature::DefaultTier) {
            return loss_severity_at_level_11(tier);
        }
        loss_severity(tier)
    }
}
