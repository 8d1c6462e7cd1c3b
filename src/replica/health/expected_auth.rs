//! Without auth, every caller is an administrator. So a new group that was told to activate auth serves
//! no client until that has happened.

use std::sync::atomic::Ordering;

use muster_state::State;
use muster_state::fleet::OWN_ID;

use super::{HealthProblem, ProblemKind};
use crate::Replica;

/// What the settings contribute to the activation. A file counts even while it is missing or empty.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedAuth {
    pub has_license: bool,
    pub has_root_token: bool,
    /// They apply at every start, unlike the file of `muster init`.
    pub is_permanent: bool,
}

/// Whom a replica serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingMode {
    Open,
    /// The settings have no root token, so a person must activate auth.
    OnlyToActivateAuth,
    Closed,
}

impl Replica {
    /// Must be called before any client is served.
    pub fn expect_auth(&self, expected: ExpectedAuth) {
        self.flags.health.expected_auth.get_or_init(|| expected);
    }

    /// Whether auth has been on while this process runs. An administrator may turn it off again.
    pub fn has_seen_auth(&self) -> bool {
        self.group.with_local(|state| self.note_auth(state))
    }

    fn note_auth(&self, state: &State) -> bool {
        let has_seen = &self.flags.health.has_seen_auth;
        if has_seen.load(Ordering::Relaxed) {
            return true;
        }
        has_seen.fetch_or(state.auth().is_on(), Ordering::Relaxed) || state.auth().is_on()
    }

    fn missing_auth(&self, state: &State) -> Option<ExpectedAuth> {
        let expected = *self.flags.health.expected_auth.get()?;
        (!self.note_auth(state)).then_some(expected)
    }

    pub fn serving_mode(&self, state: &State) -> ServingMode {
        let Some(expected) = self.missing_auth(state) else { return ServingMode::Open };
        // Auth needs a license, which a person must then bring.
        let awaits_license = !expected.has_license && state.enterprise().registration().is_none();

        // Refusing the clusters of a group that has long run without auth would keep renewals from them.
        if has_clusters(state) || awaits_license {
            ServingMode::Open
        } else if expected.has_root_token {
            ServingMode::Closed
        } else {
            ServingMode::OnlyToActivateAuth
        }
    }

    pub(super) fn auth_problem(&self, state: &State) -> Option<HealthProblem> {
        let expected = self.missing_auth(state)?;
        if self.serving_mode(state) == ServingMode::Closed {
            let text = "client requests are rejected until auth is activated: check that the root token \
                 file contains a token, and check the log for an invalid license";
            return Some(HealthProblem::new(ProblemKind::AuthPending, text));
        }

        let text = "auth is off despite ACTIVATE_AUTH: set LICENSE_KEY and AUTH_ROOT_TOKEN, or run \
                    muster license activate and muster auth activate";
        expected.is_permanent.then(|| HealthProblem::new(ProblemKind::AuthOff, text))
    }
}

fn has_clusters(state: &State) -> bool {
    state.fleet().iter().any(|(id, _)| id != OWN_ID)
}
