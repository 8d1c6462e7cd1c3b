//! Withdraws the roles of released addresses that a restore or a cluster's administrator has brought back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_base::runtime::supervisor;
use muster_log::Internal;
use muster_log::command::Kind;
use muster_replica::health::Declared;
use muster_state::{LogTime, State};
use parking_lot::Mutex;

use crate::context::ServerContext;
use crate::own_call;

/// A role that an agent cannot take away is tried again after this time.
const RETRY_INTERVAL: Duration = Duration::from_hours(1);

/// The access reports that were searched, because most are unchanged at the next search.
#[derive(Default)]
pub(crate) struct SearchedReports {
    /// By cluster.
    digests: BTreeMap<String, u64>,
    offboardings: usize,
    since: LogTime,
}

impl SearchedReports {
    fn withdrawals(&mut self, state: &State, now: LogTime) -> Vec<Kind> {
        let offboardings = state.management().offboardings().all_active().count();
        if offboardings != self.offboardings || now - self.since > RETRY_INTERVAL {
            *self = SearchedReports { digests: BTreeMap::new(), offboardings, since: now };
        }

        let mut steps = Vec::new();
        for row in state.management().clusters().iter().filter(|row| row.withdrawals.is_empty()) {
            let Some(report) = state.management().access_reports().get(&row.id) else { continue };
            if self.digests.insert(row.id.clone(), report.digest()) != Some(report.digest()) {
                steps.extend(state.returned_role_withdrawals(&row.id));
            }
        }
        steps
    }
}

pub(crate) async fn withdraw(
    server: &'static ServerContext,
    searched: Arc<Mutex<SearchedReports>>,
) {
    let state = server.reader.local();
    // A restored state may lack that an address has a new owner, whose roles these would be.
    if state.quarantine().is_active()
        || state.management().offboardings().all_active().next().is_none()
    {
        return;
    }

    let may_change_bindings = !server.votes().is_owned(&Declared::Roles);
    let now = server.now();
    let cache = Arc::clone(&searched);
    let steps = supervisor::blocking(move || {
        let mut steps = state.returned_role_steps(may_change_bindings);
        steps.extend(cache.lock().withdrawals(&state, now));
        steps
    });
    for step in steps.await {
        if let Err(error) = server.proposer().propose(own_call(Internal::AuthServer), step).await {
            *searched.lock() = SearchedReports::default();
            return tracing::debug!(%error, "cannot withdraw a role that has returned, will retry");
        }
    }
}
