//! Up to feature level 2, a heartbeat concerns neither OIDC clients nor the management.

use muster_log::Beat;

use crate::State;
use crate::level::Feature;

pub(crate) fn note_sender_at_level_2(state: &mut State, heartbeat: &Beat) {
    if state.has(Feature::ResolvedUnknownClusters) {
        state.unknown_clusters.resolve(&heartbeat.id);
    }
}
