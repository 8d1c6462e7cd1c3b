//! Gives accounts to the users whom only clusters know, and keeps the clusters' reports decoded for that.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_log::{AddReportedUsers, Internal, ReportedUser};
use muster_replica::CallError;
use muster_state::directory::reported::Reported;
use muster_state::level::Feature;
use muster_state::management::access_reports::AccessReport;
use muster_state::{State, limits};
use parking_lot::Mutex;
use prost::Message as _;

use super::COMMAND_BYTES_TARGET;
use crate::context::ServerContext;
use crate::own_call;

/// The reports of a large fleet take seconds to decode, and few of them change.
#[derive(Default)]
pub struct ReportedCache(Mutex<Decoded>);

#[derive(Default)]
struct Decoded {
    /// The digest of each managed cluster's report, or none if it has sent none.
    digests: BTreeMap<String, Option<u64>>,
    by_cluster: BTreeMap<String, Reported>,
    of_fleet: Arc<Reported>,
}

impl ReportedCache {
    pub fn get(&self, state: &State) -> Arc<Reported> {
        let reports = state.management().access_reports();
        let mut digests = BTreeMap::new();
        for row in state.management().clusters().iter().filter(|row| row.report.is_some()) {
            digests.insert(row.id.clone(), reports.get(&row.id).map(AccessReport::digest));
        }

        let mut decoded = self.0.lock();
        if decoded.digests == digests {
            return Arc::clone(&decoded.of_fleet);
        }

        let mut earlier = std::mem::take(&mut decoded.by_cluster);
        let mut of_fleet = Reported::default();
        for (id, digest) in &digests {
            let Some(report) = reports.get(id) else {
                of_fleet.lacks_cluster = true;
                continue;
            };
            let unchanged = earlier.remove(id).filter(|_| decoded.digests.get(id) == Some(digest));
            let of_cluster = unchanged.unwrap_or_else(|| Reported::of_cluster(&report.facts()));
            of_fleet.add(&of_cluster);
            decoded.by_cluster.insert(id.clone(), of_cluster);
        }
        decoded.digests = digests;
        decoded.of_fleet = Arc::new(of_fleet);
        Arc::clone(&decoded.of_fleet)
    }
}

/// The users who would get an account if the directory of this connector had them.
pub(super) fn candidates(
    server: &ServerContext,
    state: &State,
    connector: &str,
) -> Vec<ReportedUser> {
    if !state.has(Feature::DirectoryCoverage) || !state.has_room_for_reported_users() {
        return Vec::new();
    }
    state.users_without_account(connector, &server.reported.get(state))
}

pub(super) async fn add_accounts(
    server: &ServerContext,
    connector: &str,
    users: Vec<ReportedUser>,
) -> Result<(), CallError> {
    let mut users = users.into_iter().peekable();
    while users.peek().is_some() {
        let mut command =
            AddReportedUsers { connector_id: connector.to_owned(), users: Vec::new() };
        let mut bytes = 0;
        while bytes < COMMAND_BYTES_TARGET
            && command.users.len() < limits::REPORTED_USERS_PER_COMMAND_MAX
            && let Some(user) = users.next()
        {
            bytes += user.encoded_len();
            command.users.push(user);
        }
        server.proposer().execute(own_call(Internal::AuthServer), command).await?;
    }
    Ok(())
}

/// SCIM's users are in the state, so this needs no round.
pub(super) async fn match_scim_users(server: &ServerContext) -> Result<(), CallError> {
    let state = server.reader.local();
    for followed in server.followed_connectors(&state) {
        if followed.connector.directory().has_scim() {
            let connector = &followed.record.id;
            let mut users = candidates(server, &state, connector);
            users.retain(|user| state.has_scim_user(connector, &user.address));
            add_accounts(server, connector, users).await?;
        }
    }
    Ok(())
}
