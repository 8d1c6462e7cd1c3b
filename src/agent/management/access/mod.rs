//! Reports who has access to the cluster. The agent reads that every hour and whenever it may have
//! changed, and [watches](watch) the roles in between. It sends a report only if Muster has another one.

mod parts;
mod reading;
mod watch;
mod withdrawals;

use std::time::Duration;

use muster_base::runtime::backoff::Backoff;
use muster_base::runtime::clock;
use muster_system::saturating_cast;
use muster_types::v1::{AccessFacts, AccessReading, AccessRequest, SubmitAccessRequest};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;
use tracing::{debug, info, warn};

use self::parts::Report;
use super::{AccessReceiver, ClusterAccess, Manager, Shared};
use crate::pachd::{PROBLEM_BYTES_MAX, limit_text};

/// With the time of a reading, a change reaches Muster within an hour.
const READ_INTERVAL: Duration = Duration::from_mins(55);
const READ_TIMEOUT: Duration = Duration::from_mins(5);

/// A failed reading may have asked pachd about each repo, so it is not repeated often.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(5));

/// Its own connections, so that a failure here closes none on which locks depend.
pub(super) struct AccessReporter {
    pub(super) pachd: Box<dyn ClusterAccess>,
    pub(super) muster: Box<dyn AccessReceiver>,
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
    #[must_use]
    pub fn with_access_reports(
        self,
        pachd: Box<dyn ClusterAccess>,
        muster: Box<dyn AccessReceiver>,
    ) -> Manager {
        Manager { access_reporter: Some(AccessReporter { pachd, muster }), ..self }
    }

    /// Carries out the withdrawals, and reads the cluster. Returns false if that has failed.
    pub async fn read_access(&self) -> bool {
        self.read_whole().await.is_ok()
    }

    /// None if there is nothing to read. The error is already in the agent's report.
    async fn read_whole(&self) -> Result<Option<AccessFacts>, ()> {
        let is_usable = self.shared.borrow().scan_trigger().is_some_and(|it| it.is_pachd_usable);
        let request = self.shared.borrow().access_request;
        let (Some(reporter), Some(request), true) = (&self.access_reporter, request, is_usable)
        else {
            return Ok(None);
        };
        match self.report_access(reporter, request).await {
            Ok((reading, facts)) => {
                self.note_reading(Ok(reading));
                Ok(Some(facts))
            }
            Err(status) => {
                self.note_reading(Err(status));
                Err(())
            }
        }
    }

    pub(super) async fn keep_reporting_access(&self) {
        let mut changes = self.shared.subscribe();
        let mut delays = RETRY_DELAYS;

        loop {
            let scan_trigger = self.shared.borrow().scan_trigger();
            let outcome = self.read_whole().await;
            let mut pause = READ_INTERVAL;
            if outcome.is_ok() {
                delays = RETRY_DELAYS;
            } else {
                pause = delays.next_delay();
            }

            let watched = async {
                let (Some(reporter), Ok(Some(facts))) = (&self.access_reporter, outcome) else {
                    return std::future::pending().await;
                };
                // A whole reading follows, which reports the problem if it lasts.
                if let Err(status) = self.watch_roles(reporter, facts).await {
                    debug!(error = status.message(), "watching the roles failed");
                }
            };
            let changed = async {
                changes.wait_for(|shared| shared.scan_trigger() != scan_trigger).await.is_ok()
            };
            tokio::select! {
                () = sleep_until(Instant::now() + pause) => {}
                () = watched => {}
                _ = changed => {}
            }
        }
    }

    async fn report_access(
        &self,
        reporter: &AccessReporter,
        request: AccessRequest,
    ) -> Result<(AccessReading, AccessFacts), Status> {
        let withdrawn = self.withdraw_roles(reporter.pachd.as_ref()).await?;
        let read_at = clock::to_message(self.clock.now()).seconds;
        let bytes_max = saturating_cast::<usize>(request.bytes_max);
        let record = self.record();
        let reading = reading::read(reporter.pachd.as_ref(), &record.policies, read_at, bytes_max);
        let facts = timeout(READ_TIMEOUT, reading).await;
        let facts = facts.map_err(|_| {
            Status::unavailable("reading the roles from pachd takes more than 5 minutes")
        })??;

        let digest = self.submit(reporter, facts.clone(), request).await?;
        let reading = AccessReading {
            digest,
            read_at,
            request: request.revision,
            problem: String::new(),
            withdrawn,
        };
        Ok((reading, facts))
    }

    /// Sends the report unless Muster has it, and returns its digest.
    async fn submit(
        &self,
        reporter: &AccessReporter,
        facts: AccessFacts,
        request: AccessRequest,
    ) -> Result<u64, Status> {
        let report = Report::new(facts, saturating_cast(request.bytes_max));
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
        Ok(digest)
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
