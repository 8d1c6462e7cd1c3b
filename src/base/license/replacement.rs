//! What a new activation code takes away, compared with the active one.

use muster_text::format_time;

use super::{Claims, TrustRoots};

/// One sentence for each loss; none if a code cannot be read, which its activation reports.
pub fn losses(active: &str, new: &str) -> Vec<String> {
    let Some(active) = claims_of(active) else { return Vec::new() };
    let Some(new) = claims_of(new) else { return Vec::new() };
    let end = |claims: &Claims| format_time(claims.expiry.seconds, 0).unwrap_or_default();

    let mut losses = Vec::new();
    if new.expiry.seconds < active.expiry.seconds {
        losses.push(format!(
            "The new license is shorter: it ends at {} instead of {}",
            end(&new),
            end(&active)
        ));
    }
    if let Some(limit) = new.max_clusters
        && active.max_clusters.is_none_or(|before| limit < before)
    {
        losses.push(format!("The new license lowers the limit of clusters to {limit}"));
    }
    losses
}

fn claims_of(code: &str) -> Option<Claims> {
    TrustRoots::default().inspect(code).ok()?.claims.ok()
}
