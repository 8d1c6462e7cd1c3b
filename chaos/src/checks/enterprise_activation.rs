//! ACT-1: the activation of an enterprise server is in one of its defined steps after every entry.
//! Auth is active only with exactly one token, which is root's, and root's role binding.

use muster_state::State;
use muster_state::auth::bindings::Resource;

use super::{Violation, require};
use crate::load::enterprise_cycle::SERVER_ID;

const ROOT: &str = "pach:root";
/// Inactive, or after one of four steps.
pub(crate) const ACTIVATION_STATES: usize = 5;

/// Returns the number of completed steps.
pub(super) fn activation_state(state: &State) -> Result<usize, Violation> {
    let auth = state.auth();
    let root = auth.bindings().get(&Resource::Cluster).is_some_and(|it| it.get(ROOT).is_some());
    let tokens: Vec<_> =
        auth.tokens().iter_unrevoked().map(|(_, token)| token.subject.as_ref()).collect();
    let holds = [
        state.licensing().record().is_some(),
        state.fleet().get(SERVER_ID).is_some(),
        state.enterprise().registration().is_some(),
        auth.is_on(),
    ];
    let rung = holds.iter().take_while(|it| **it).count();
    let sound = holds.iter().skip(rung).all(|it| !it)
        && root == auth.is_on()
        && tokens == if auth.is_on() { vec![ROOT] } else { Vec::new() };
    require(sound, "ACT-1", || {
        format!("inconsistent activation: {holds:?}, root bound: {root}, tokens of {tokens:?}")
    })?;
    Ok(rung)
}
