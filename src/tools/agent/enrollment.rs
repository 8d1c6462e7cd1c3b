//! Repeats the enrollment of the agent's cluster until it succeeds.

use std::time::Duration;

use muster_base::runtime::backoff::Backoff;
use muster_cli::client::connect::Invocation;
use muster_cli::fleet::enroll::unattended::UnattendedEnrollment;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::FILE_CHECK_INTERVAL;

const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));

/// pachd itself tries for 30 seconds to reach Muster, and then names the reason of a failure.
const ATTEMPT_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) async fn keep_enrolled(enrollment: &UnattendedEnrollment, invocation: &Invocation) -> ! {
    loop {
        enroll_while_due(enrollment, invocation).await;
        sleep(FILE_CHECK_INTERVAL).await;
    }
}

async fn enroll_while_due(enrollment: &UnattendedEnrollment, invocation: &Invocation) {
    let mut delays = RETRY_DELAYS;
    while enrollment.is_due() {
        info!(id = enrollment.id, muster = enrollment.server, pachd = %enrollment.cluster, "enrolling the cluster");
        let attempt =
            Invocation { deadline: Some(Instant::now() + ATTEMPT_TIMEOUT), ..invocation.clone() };
        match Box::pin(enrollment.run(&attempt)).await {
            Ok(enrolled) => {
                info!(changes = enrolled.changes.join("; "), "the cluster is enrolled");
                for warning in enrolled.warnings {
                    warn!("{warning}");
                }
                return;
            }
            Err(failure) => warn!(cause = failure.summary(), "cannot enroll the cluster, retrying"),
        }
        sleep(delays.next_delay()).await;
    }
}
