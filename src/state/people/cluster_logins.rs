//! Records at which clusters a user has signed in. Only those clusters get the user's groups, besides the
//! ones whose access report has the user. A report can be an hour old, and a cluster that missed a lost
//! group would keep granting its roles.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_log::Grant;

use super::PeopleHandler;
use super::cluster_clients::audience;
use crate::auth::user_name::UserName;
use crate::level::Feature;
use crate::management::users::ANY_CLUSTER;
use crate::{LogTime, limits};

/// An agent reports a new user well within this time.
const REPORT_DELAY_MAX: Duration = Duration::from_hours(24);

impl PeopleHandler<'_> {
    pub(crate) fn note_cluster_logins(&mut self, grant: &Grant, email: &str) {
        if !self.entry.has(Feature::ClusterLogins) || email.is_empty() {
            return;
        }
        let until = self.reported_by(self.entry.time);
        let clusters = audience(&grant.client_id, &grant.scopes)
            .filter_map(|client| self.management.clusters.of_client(client));
        let new: Vec<_> = clusters.map(|id| (id.to_owned(), until)).collect();
        if new.is_empty() {
            return;
        }

        let name = UserName::of_address(email).into_principal();
        let mut user = self.management.users.get_or_new(&name).with_seen(self.entry.time);
        let mut logins: BTreeMap<String, LogTime> = user.cluster_logins().chain(new).collect();
        let mut any_until = logins.remove(ANY_CLUSTER).unwrap_or_default();

        let mut newest_first = Vec::from_iter(logins);
        newest_first.sort_by(|(_, one), (_, other)| other.cmp(one));
        if let Some((_, displaced)) = newest_first.get(limits::CLUSTER_LOGINS_MAX) {
            any_until = any_until.max(*displaced);
        }
        newest_first.truncate(limits::CLUSTER_LOGINS_MAX);
        let any = (self.entry.time <= any_until).then(|| (ANY_CLUSTER.to_owned(), any_until));
        user.set_cluster_logins(newest_first.into_iter().chain(any));
        self.management.users.set(user);
    }

    /// Lower feature levels have not stored where the recent logins were.
    pub(crate) fn assume_cluster_logins(&mut self) {
        for known in self.management.users.clone().iter() {
            let until = self.reported_by(known.seen());
            if known.revision > 0 && self.entry.time <= until {
                let mut user = known.clone();
                user.set_cluster_logins([(ANY_CLUSTER.to_owned(), until)]);
                self.management.users.set(user);
            }
        }
    }

    /// The user can take the ID token of a login to the cluster until it expires.
    fn reported_by(&self, login: LogTime) -> LogTime {
        self.management.id_token_expiry(self.identity, login) + REPORT_DELAY_MAX
    }
}
