//! Keeps the access reports of the clusters decoded.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_state::State;
use muster_state::auth::user_name::UserName;
use muster_state::directory::reported::Reported;
use muster_state::management::access_reports::AccessReport;
use muster_state::management::sign_outs::SignOutDelay;
use parking_lot::{Mutex, MutexGuard};

/// The reports of a large fleet take seconds to decode, and few of them change.
#[derive(Default)]
pub struct ReportedCache(Mutex<Decoded>);

#[derive(Default)]
struct Decoded {
    /// The digest of each managed cluster's report, or none if it has sent none.
    digests: BTreeMap<String, Option<u64>>,
    by_cluster: BTreeMap<String, Reported>,
    of_fleet: Arc<Reported>,
    /// The clusters in which nobody needs a sign-out, each with the digest of the report that has shown
    /// this and its number of sign-outs then. A large fleet has too many users to check them all the time.
    without_sign_outs: BTreeMap<String, (u64, usize)>,
}

pub struct OutstandingSignOut {
    pub cluster: String,
    pub user: UserName,
    pub delay: SignOutDelay,
}

impl ReportedCache {
    pub fn get(&self, state: &State) -> Arc<Reported> {
        Arc::clone(&self.current(state).of_fleet)
    }

    /// By cluster, the users who have yet to be signed out there if a directory is followed.
    pub fn due_sign_outs(&self, state: &State) -> BTreeMap<String, Vec<UserName>> {
        let mut decoded = self.current(state);
        let Decoded { digests, by_cluster, without_sign_outs, .. } = &mut *decoded;
        without_sign_outs.retain(|id, _| by_cluster.contains_key(id));

        let mut due = BTreeMap::new();
        for (id, reported) in by_cluster {
            let digest = digests.get(id).copied().flatten().unwrap_or_default();
            let version = (digest, state.management().sign_out_count(id));
            if without_sign_outs.get(id) == Some(&version) || !state.agents().provides_login_of(id)
            {
                continue;
            }

            let users = reported.users().filter(|user| state.agents().needs_sign_out(id, user));
            let users: Vec<UserName> = users.cloned().collect();
            if users.is_empty() {
                without_sign_outs.insert(id.clone(), version);
            } else {
                due.insert(id.clone(), users);
            }
        }
        due
    }

    /// The users whose sign-out is not confirmed, each with the cluster and the reason.
    pub fn outstanding_sign_outs(&self, state: &State) -> Vec<OutstandingSignOut> {
        let decoded = self.current(state);
        let mut outstanding = Vec::new();
        for (cluster, reported) in &decoded.by_cluster {
            for user in reported.users() {
                if let Some(delay) = state.agents().sign_out_delay(cluster, user) {
                    let (cluster, user) = (cluster.clone(), user.clone());
                    outstanding.push(OutstandingSignOut { cluster, user, delay });
                }
            }
        }
        outstanding
    }

    fn current(&self, state: &State) -> MutexGuard<'_, Decoded> {
        let reports = state.management().access_reports();
        let mut digests = BTreeMap::new();
        for row in state.management().clusters().iter().filter(|row| row.report.is_some()) {
            digests.insert(row.id.clone(), reports.get(&row.id).map(AccessReport::digest));
        }

        let mut decoded = self.0.lock();
        if decoded.digests == digests {
            return decoded;
        }

        let mut earlier = std::mem::take(&mut decoded.by_cluster);
        let mut of_fleet = Reported::default();
        for (id, digest) in &digests {
            let Some(report) = reports.get(id) else {
                of_fleet.lacks_cluster = true;
                continue;
            };
            let is_unchanged = decoded.digests.get(id) == Some(digest);
            let of_cluster = match earlier.remove(id) {
                Some(known) if is_unchanged => known,
                Some(_) | None => Reported::of_cluster(&report.facts()),
            };
            of_fleet.add(&of_cluster);
            decoded.by_cluster.insert(id.clone(), of_cluster);
        }
        decoded.digests = digests;
        decoded.of_fleet = Arc::new(of_fleet);
        decoded
    }
}
