//! The problems and metrics of directories. All but this replica's own check of a connector come
//! from the replicated state, so they outlast a leader.

use actix::{Handler, Message};
use metrics::gauge;
use muster_base::runtime::telemetry::to_f64;
use muster_log::DirectoryStatus;
use muster_monitoring::gauges::replaced_series::{self, Source};
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use muster_state::State;
use muster_state::directory::coverage::Gap;
use muster_system::saturating_cast;

use super::gaps::{problem_of, wording};
use super::{DirectoryActor, FollowedConnector};
use crate::context::ServerContext;

/// A restart of the directory fails one or two rounds.
const TOLERATED_FAILED_ROUNDS: u32 = 2;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct ReportDirectories;

impl Handler<ReportDirectories> for DirectoryActor {
    type Result = ();

    fn handle(&mut self, _: ReportDirectories, _: &mut Self::Context) {
        let state = self.server.reader.local();
        let followed = self.server.followed_connectors(&state).into_iter();
        let reports: Vec<Report> =
            followed.map(|it| Report::new(self.server, &state, &it)).collect();

        self.server.replica.report(Check::Directories, reports.iter().flat_map(Report::problems));
        replaced_series::replace(Source::Directories, || {
            reports.iter().for_each(Report::set_gauges);
        });
    }
}

struct Report {
    connector: String,
    /// The leader asks the directory through LDAP. Otherwise changes arrive through SCIM.
    is_polled: bool,
    /// This replica's own check of the connector has failed.
    fails_here: bool,
    status: DirectoryStatus,
    /// The number of removals that wait for the decision of an operator.
    held: usize,
    faults: Vec<Gap>,
}

impl Report {
    fn new(server: &ServerContext, state: &State, followed: &FollowedConnector) -> Report {
        let record = &followed.record;
        Report {
            connector: record.id.clone(),
            is_polled: followed.connector.directory().is_polled,
            fails_here: server.connector_states.result(record).is_some_and(|it| it.error.is_some()),
            status: state.directory_view().directory_status(&record.id),
            held: followed.review(server, state).held.len(),
            faults: state.directory_view().directory_faults(
                &record.id,
                &followed.protocol(),
                server.now(),
            ),
        }
    }

    fn problems(&self) -> Vec<HealthProblem> {
        let mut problems = Vec::new();
        if self.held > 0 {
            problems.push(HealthProblem::about(ProblemKind::RemovalsHeld, &self.connector, |id| {
                format!(
                    "connector {id}: a mass removal is waiting for approval, so the affected \
                     users keep their access: review it with muster directory describe {id}"
                )
            }));
        }

        if self.is_polled && self.status.failed_rounds > TOLERATED_FAILED_ROUNDS {
            problems.push(HealthProblem::about(
                ProblemKind::DirectoryFailing,
                &self.connector,
                |id| {
                    format!(
                        "connector {id}: the checks of its directory fail, so users removed from \
                         it keep their access: see the cause with muster directory describe {id}"
                    )
                },
            ));
        }

        for gap in &self.faults {
            let Some(kind) = problem_of(gap.kind) else { continue };
            let text = wording(gap).text;
            problems.push(HealthProblem::about(kind, &self.connector, |id| {
                format!("connector {id}: {text} See muster directory describe {id}")
            }));
        }

        if self.is_polled && self.fails_here {
            problems.push(HealthProblem::about(
                ProblemKind::DirectoryUnreachable,
                &self.connector,
                |id| format!("this replica cannot query the directory of the connector {id}"),
            ));
        }
        problems
    }

    fn set_gauges(&self) {
        let connector = self.connector.clone();
        let seconds = |micros: u64| to_f64(micros / 1_000_000);

        let held = saturating_cast::<u32>(self.held);
        gauge!("muster_directory_held_removals", "connector" => connector.clone()).set(held);
        if self.is_polled {
            let all_checked_us = self.status.users_checked_us.min(self.status.groups_checked_us);
            gauge!("muster_directory_last_check_timestamp_seconds", "connector" => connector)
                .set(seconds(all_checked_us));
        } else {
            gauge!("muster_scim_last_request_timestamp_seconds", "connector" => connector)
                .set(seconds(self.status.scim_request_us));
        }
    }
}
