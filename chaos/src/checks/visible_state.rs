//! The parts of the state that clients see.

use std::sync::Arc;

use muster_log::caller::Who;
use muster_log::{Caller, License};
use muster_state::State;

use crate::load::commands::{TOKEN_COUNT, digest_of_token};
use crate::simulation::hash::StableHasher;

/// The activation code of a license, plain or encrypted.
pub(crate) fn activation_code_of(license: &License) -> String {
    let License { activation_code: clear, activation_code_sealed: sealed, .. } = license;
    if sealed.is_empty() { clear.clone() } else { hex::encode(sealed) }
}

/// Hash of the license, the clusters and the valid tokens.
pub(crate) fn visible_state_hash(state: &State) -> u64 {
    let mut fold = StableHasher::new();
    if let Some(license) = state.licensing().record() {
        fold.add_bytes(activation_code_of(license).as_bytes());
    }
    for (id, cluster) in state.fleet().iter() {
        fold.add_bytes(id.as_bytes());
        fold.add_bytes(cluster.address().as_bytes());
        fold.add_bytes(cluster.user_address().as_bytes());
        fold.add_number(cluster.created_at.as_micros());
        fold.add_number(state.fleet().last_heartbeat(cluster).as_micros());
    }
    fold.add_number(u64::from(state.auth().is_on()));
    for name in 0..TOKEN_COUNT {
        let caller = Caller { who: Some(Who::TokenDigest(digest_of_token(name))) };
        let subject =
            state.authenticate(Some(&caller), state.time()).map(|it| Arc::clone(&it.subject));
        fold.add_bytes(subject.as_deref().unwrap_or_default().as_bytes());
    }
    fold.finish()
}
