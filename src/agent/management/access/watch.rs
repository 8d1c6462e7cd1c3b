//! Between two whole readings, looks at one resource a second, so that a direct grant is seen within minutes.
//! pachd logs each request, and an idle cluster should not notice them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_system::saturating_cast;
use muster_types::v1::{AccessFacts, AccessRequest, ResourceBinding};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::AccessReporter;
use super::reading::{self, GROUP_PREFIX};
use crate::management::{Manager, ResourcePath};

const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// A small cluster is not asked more often than the promised precision needs.
const ROUND_TIME_MIN: Duration = Duration::from_mins(2);
/// A report is sent as a whole, so changes are collected for this long.
const COLLECTING_TIME: Duration = Duration::from_secs(30);

impl Manager {
    /// Reports the changes of `facts`. Returns when they need a whole reading.
    pub(super) async fn watch_roles(
        &self,
        reporter: &AccessReporter,
        mut facts: AccessFacts,
    ) -> Result<(), Status> {
        let pachd = reporter.pachd.as_ref();
        // The whole reading was quick, but the next round must reach its last resource in time.
        let round = REQUEST_INTERVAL * saturating_cast::<u32>(facts.bindings.len());
        let mut pause = ROUND_TIME_MIN.saturating_sub(round);
        loop {
            sleep(pause).await;
            let started = Instant::now();
            let known_groups = groups_of(&facts.bindings);
            let paths = reading::resources(pachd, &mut String::new()).await?;
            let mut bindings: BTreeMap<ResourcePath, ResourceBinding> = facts
                .bindings
                .iter()
                .map(|it| ((it.project.clone(), it.repo.clone()), it.clone()))
                .collect();

            let mut changed_at = None;
            for (number, path) in (1..).zip(&paths) {
                let binding =
                    reading::read_binding(pachd, &self.record().policies, path.clone()).await?;
                // The report lacks the members of a group that had no role.
                if !groups_of(std::slice::from_ref(&binding)).is_subset(&known_groups) {
                    return Ok(());
                }
                if bindings.insert(path.clone(), binding.clone()) != Some(binding) {
                    changed_at.get_or_insert_with(Instant::now);
                }

                let is_last = number == paths.len();
                if is_last || changed_at.take_if(|at| at.elapsed() >= COLLECTING_TIME).is_some() {
                    facts.bindings =
                        paths.iter().filter_map(|path| bindings.get(path)).cloned().collect();
                    self.report_change(reporter, facts.clone()).await?;
                }
                sleep(REQUEST_INTERVAL).await;
            }
            pause = ROUND_TIME_MIN.saturating_sub(started.elapsed());
        }
    }

    /// The time of the reading stays, so that an unchanged cluster causes no entry in Muster's log.
    async fn report_change(
        &self,
        reporter: &AccessReporter,
        facts: AccessFacts,
    ) -> Result<(), Status> {
        let request: AccessRequest = self.shared.borrow().access_request.unwrap_or_default();
        let digest = self.submit(reporter, facts, request).await?;
        let mut reading = self.shared.borrow().access_reading.clone();
        if reading.digest != digest {
            reading.digest = digest;
            self.note_reading(Ok(reading));
        }
        Ok(())
    }
}

fn groups_of(bindings: &[ResourceBinding]) -> BTreeSet<String> {
    let principals =
        bindings.iter().flat_map(|binding| &binding.entries).map(|entry| &entry.principal);
    principals.filter(|name| name.starts_with(GROUP_PREFIX)).cloned().collect()
}
