//! Brings the agent's cluster to the token and the addresses that the agent was given.

use std::time::Duration;

use muster_base::runtime::backoff::Backoff;
use muster_cli::client::connect::Invocation;
use muster_cli::cluster::enroll::unattended::UnattendedEnrollment;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{AgentArgs, FILE_CHECK_INTERVAL};

const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));

/// pachd itself tries for 30 seconds to reach Muster, and then names the reason of a failure.
const ATTEMPT_TIMEOUT: Duration = Duration::from_mins(2);

/// Longer than an agent waits between two reports. After this time, Muster knows whether another agent
/// has the same credentials, as the original of a copied cluster does.
const SECOND_AGENT_TIME: Duration = Duration::from_secs(15);

pub(super) async fn keep_enrolled(
    enrollment: &UnattendedEnrollment,
    args: &AgentArgs,
    invocation: &Invocation,
) -> ! {
    if !enrollment.is_due() {
        if let Err(failure) = enrollment.note_user_address() {
            warn!(cause = failure.summary(), "cannot store the address of the cluster");
        }
    } else if enrollment.credentials_file().exists() {
        info!(
            "the settings have changed, waiting to apply them until Muster can verify that no \
             other agent is running"
        );
        sleep(SECOND_AGENT_TIME).await;
    }

    loop {
        enroll_while_due(enrollment, args, invocation).await;
        args.settings_problem.set(None);
        sleep(FILE_CHECK_INTERVAL).await;
    }
}

async fn enroll_while_due(
    enrollment: &UnattendedEnrollment,
    args: &AgentArgs,
    invocation: &Invocation,
) {
    let mut delays = RETRY_DELAYS;
    while enrollment.is_due() {
        info!(id = enrollment.id, muster = enrollment.server, pachd = %enrollment.cluster, "enrolling the cluster");
        let attempt =
            Invocation { deadline: Some(Instant::now() + ATTEMPT_TIMEOUT), ..invocation.clone() };
        let enrolling = async { enrollment.run(args.current_roots()?, &attempt).await };
        match Box::pin(enrolling).await {
            Ok(enrolled) => {
                info!(changes = enrolled.changes.join("; "), "the cluster is enrolled");
                for warning in enrolled.warnings {
                    warn!("{warning}");
                }
                return;
            }
            Err(failure) => {
                let cause = failure.summary();
                warn!(cause, "cannot enroll the cluster, retrying");
                args.settings_problem
                    .set(Some(format!("the agent cannot apply its settings: {cause}")));
            }
        }
        sleep(delays.next_delay()).await;
    }
}
