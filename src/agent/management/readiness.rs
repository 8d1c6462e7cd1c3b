//! When a managing agent has finished its first complete round, and what keeps it from that.

use tracing::warn;

use super::{Manager, Shared};

impl Manager {
    /// Returns when Muster knows that the cluster has all policies and locks. Logs each obstacle.
    pub(crate) async fn first_complete_round(&self) {
        let mut changes = self.shared.subscribe();
        let mut logged = None;
        loop {
            let obstacle = changes.borrow_and_update().obstacle();
            if obstacle.is_none() && self.shared.borrow().has_reported_everything() {
                return;
            }
            if obstacle.is_some() && obstacle != logged {
                warn!(cause = obstacle, "agent is not ready");
                logged = obstacle;
            }
            // This cannot fail, because `self` owns the sender.
            let _ = changes.changed().await;
        }
    }
}

impl Shared {
    fn obstacle(&self) -> Option<String> {
        if let Some(problem) = &self.sync_problem {
            return Some(format!("cannot sync with Muster: {problem}"));
        }

        let seen = self.observation.as_ref()?;
        if !seen.pachd_problem.is_empty() {
            return Some(seen.pachd_problem.clone());
        }
        if seen.is_auth_off {
            return Some("auth is off at pachd: enroll the cluster again".to_owned());
        }
        if seen.is_token_refused {
            return Some("pachd does not accept the agent: enroll the cluster again".to_owned());
        }
        self.problems.values().next().cloned()
    }

    fn has_reported_everything(&self) -> bool {
        let Some(reported) = &self.acknowledged else { return false };
        let received = self.record.received;
        received.policies != 0
            && reported.policies == received.policies
            && reported.locks == received.locks
    }
}
