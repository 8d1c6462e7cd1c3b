//! Follows Muster's announcement of its next CA.

use std::time::Duration;

use muster_base::net::dial::TrustedCertificates;
use muster_base::runtime::supervisor;
use muster_types::v1::AnnouncedCa;
use tracing::{info, warn};

use super::Manager;
use crate::pachd::{PROBLEM_BYTES_MAX, limit_text};
use crate::server_dialer::ServerDialer;
use crate::trust::ServerTrust;

const TRIAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct CaFollower {
    /// The trust with which the agent has started.
    pub(super) trust: ServerTrust,
    pub(super) dialer: ServerDialer,
}

impl CaFollower {
    /// An agent that has cut itself off cannot be told to undo that. So it stores the new trust only
    /// after it has reached Muster with it.
    async fn follow(&self, announced: &AnnouncedCa, server: &str) -> Result<(), String> {
        if announced.public {
            TrustedCertificates::System.verifier()?;
        }

        let trust = self.trust.after(announced);
        let trial = self.dialer.with_roots(trust.roots()).connect(server, TRIAL_TIMEOUT).await;
        if let Err(status) = trial {
            return Err(format!(
                "cannot connect to Muster with the announced CAs, so the agent keeps its current \
                 ones; install Muster's new certificate first, or announce the correct CA: {}",
                status.message()
            ));
        }

        supervisor::blocking(move || trust.save()).await.map_err(|error| error.to_string())
    }
}

impl Manager {
    /// Returns whether nothing is left to do.
    pub(super) async fn follow_announced_ca(&self) -> bool {
        let Some(follower) = &self.ca_follower else { return true };
        let announced = self.shared.borrow().announced_ca.clone();

        let mut problem = None;
        if let Some(announced) = announced
            && announced.revision != follower.trust.revision()
        {
            match follower.follow(&announced, &self.credentials.server).await {
                Ok(()) => info!(finished = announced.finished, "following the announced CA"),
                Err(reason) => problem = Some(limit_text(&reason, PROBLEM_BYTES_MAX)),
            }
        }

        let is_done = problem.is_none();
        self.shared.send_if_modified(|shared| {
            let has_changed = shared.ca_problem != problem;
            if has_changed && !is_done {
                warn!(problem, "cannot apply the announced CA, keeping the current CAs");
            }
            shared.ca_problem = problem;
            has_changed
        });
        is_done
    }
}
