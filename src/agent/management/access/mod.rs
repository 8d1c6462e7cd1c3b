//! Reports who has access to the cluster. The agent reads that every hour and whenever it may have
//! changed, but sends it only if Muster has something else.

mod parts;
mod pfs;
mod reading;
mod withdrawals;

use std::time::Duration;

use muster_base::runtime::backoff::Backoff;
use muster_base::runtime::clock;
use muster_system::saturating_cast;
use muster_types::v1::{AccessReading, AccessRequest, SubmitAccessRequest};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;
use tracing::{info, warn};

use self::parts::Report;
use super::grpc::Connection;
use super::{Manager, Shared};
use crate::pachd::{PROBLEM_BYTES_MAX, limit_text};

/// With the time of a reading, a change reaches Muster within an hour.
const READ_INTERVAL: Duration = Duration::from_mins(55);
const READ_TIMEOUT: Duration = Duration::from_mins(5);

/// A failed reading may have asked pachd about each repo, so it is not repeated often.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(5));

/// Its own connections, so that a failure here closes none on which locks depend.
pub(super) struct AccessReporter {
    pub(super) pachd: Connection,
    pub(super) muster: Connection,
}

/// If one of these changes, the cluster is read again.
#[derive(Clone, PartialEq, Eq)]
struct ScanTrigger {
    request: u64,
    applied_policies: u64,
    /// Muster may have been restored, and not know the users who have signed in since its backup.
    group: String,
    /// pachd may be back after an outage, with a restored database.
    is_pachd_usable: bool,
}

impl Shared {
    /// None while Muster takes no reports.
    fn scan_trigger(&self) -> Option<ScanTrigger> {
        let observation = self.observation.as_ref()?;
        Some(ScanTrigger {
            request: self.access_request?.revision,
            applied_policies: self.record.applied.policies,
            group: self.record.group.clone(),
            is_pachd_usable: observation.pachd_problem.is_empty()
                && !observation.is_auth_off
                && !observation.is_token_refused,
        })
    }
}

impl Manager {
    pub(super) async fn keep_reporting_access(&self) {
        let Some(reporter) = &self.access_reporter else { return };
        let mut changes = self.shared.subscribe();
        let mut delays = RETRY_DELAYS;

        loop {
            let scan_trigger = self.shared.borrow().scan_trigger();
            let request = self.shared.borrow().access_request;
            let mut pause = READ_INTERVAL;
            if let Some(request) = request
                && scan_trigger.as_ref().is_some_and(|scan_trigger| scan_trigger.is_pachd_usable)
            {
                let outcome = self.report_access(reporter, request).await;
                if outcome.is_ok() {
                    delays = RETRY_DELAYS;
                } else {
                    pause = delays.next_delay();
                }
                self.note_reading(outcome);
            }

            let changed = async {
                changes.wait_for(|shared| shared.scan_trigger() != scan_trigger).await.is_ok()
            };
            tokio::select! {
                () = sleep_until(Instant::now() + pause) => {}
                _ = changed => {}
            }
        }
    }

    async fn report_access(
        &self,
        reporter: &AccessReporter,
        request: AccessRequest,
    ) -> Result<AccessReading, Status> {
        let withdrawn = self.withdraw_roles(&reporter.pachd).await?;
        let read_at = clock::to_message(self.clock.now()).seconds;
        let bytes_max = saturating_cast::<usize>(request.bytes_max);
        let record = self.record();
        let reading = reading::read(&reporter.pachd, &record.policies, read_at, bytes_max);
        let facts = timeout(READ_TIMEOUT, reading).await;
        let facts = facts.map_err(|_| {
            Status::unavailable("reading the roles from pachd takes more than 5 minutes")
        })??;

        let report = Report::new(facts, bytes_max);
        let digest = report.digest();
        if digest != request.stored_digest {
            let count = report.parts.len();
            for (index, facts) in (0..).zip(report.parts) {
                let part = SubmitAccessRequest {
                    id: self.credentials.id.clone(),
                    secret: self.credentials.secret.clone(),
                    digest,
                    index,
                    is_last: usize::try_from(index + 1) == Ok(count),
                    facts,
                };
                reporter.muster.submit_access(part).await?;
            }
            info!(parts = count, "reported who has access");
        }
        Ok(AccessReading {
            digest,
            read_at,
            request: request.revision,
            problem: String::new(),
            withdrawn,
        })
    }

    fn note_reading(&self, outcome: Result<AccessReading, Status>) {
        self.shared.send_modify(|shared| match outcome {
            Ok(reading) => {
                // The next response says so too, but another reading may begin before that.
                if let Some(request) = &mut shared.access_request {
                    request.stored_digest = reading.digest;
                }
                shared.access_reading = reading;
            }
            Err(status) => {
                let text = format!("the agent cannot report access: {}", status.message());
                let problem = limit_text(&text, PROBLEM_BYTES_MAX);
                if problem != shared.access_reading.problem {
                    warn!(problem, "reporting access failed, retrying");
                }
                shared.access_reading.problem = problem;
            }
        });
    }
}
