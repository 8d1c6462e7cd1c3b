//! When a managing agent becomes ready: it has applied the policies and locks that it has received,
//! and Muster has acknowledged that. An *obstacle* is a problem that prevents readiness.

use tracing::warn;

use super::{Manager, Shared};

impl Manager {
    /// Returns when Muster knows that the cluster has all policies and locks. Logs each obstacle.
    pub(crate) async fn wait_until_ready(&self) {
        let mut changes = self.shared.subscribe();
        let mut logged_obstacle = None;
        loop {
            let obstacle = changes.borrow_and_update().obstacle();
            if obstacle.is_none() && self.shared.borrow().has_reported_everything() {
                return;
            }
            if obstacle.is_some() && obstacle != logged_obstacle {
                warn!(cause = obstacle, "agent is not ready");
                logged_obstacle = obstacle;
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

        let observation = self.observation.as_ref()?;
        if !observation.pachd_problem.is_empty() {
            return Some(observation.pachd_problem.clone());
        }
        if observation.is_auth_off {
            return Some("auth is off at pachd: enroll the cluster again".to_owned());
        }
        if observation.is_token_refused {
            return Some("pachd does not accept the agent: enroll the cluster again".to_owned());
        }
        self.problems.values().next().cloned()
    }

    fn has_reported_everything(&self) -> bool {
        let Some(reported) = &self.acknowledged else { return false };
        let received = self.record.received;
        let has_received_policies = received.policies != 0;
        has_received_policies
            && reported.policies == received.policies
            && reported.locks == received.locks
    }
}
