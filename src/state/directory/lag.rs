//! A server of an LDAP directory may lag behind the one that answered before it. It would then seem
//! to undo what Muster has learned recently: a leaver would return, and a newcomer would vanish.
//!
//! So after a *switch* to another server, a finding waits if it contradicts a recent *fact*, which
//! is a removal or a gain of the account. It waits until the first server is back, or until the
//! fact is so old that all servers have it.
//!
//! Without any switch, a login at another replica may have used another server than the leader
//! does. A finding that contradicts such a login waits until the leader's server has caught up with
//! it.

use std::time::Duration;

use muster_log::{Absence, Account, DirectoryServer, DirectoryStatus, Finding};

use super::findings::{ends_access, is_absent, is_certain, last_removed};
use crate::LogTime;

/// The longest lag that is assumed: twice the time after which Active Directory replicates between
/// sites by default.
pub const LAG_MAX: Duration = Duration::from_hours(6);

/// After its return, the first server gets this time to fetch what it has missed.
const CATCH_UP_TIME: Duration = Duration::from_mins(10);

/// The tolerance for the times of LDAP entries, which have whole seconds and another clock.
const CLOCK_SLACK: Duration = Duration::from_secs(2);

/// Records the server that has answered.
pub(super) fn note_server(status: &mut DirectoryStatus, server: &DirectoryServer, now: LogTime) {
    let previous = status.server.replace(server.clone());
    let Some(previous) = previous.filter(|previous| previous.name != server.name) else { return };

    status.set_switched(now);
    if previous.is_first {
        status.set_left_first(if server.is_first { None } else { Some(now) });
    }
}

/// Whether a finding ends access, and may describe the directory as it was before the account's
/// last gain.
pub fn may_predate_gain(
    account: &Account,
    finding: &Finding,
    entry_changed: Option<LogTime>,
) -> bool {
    let gained = account.gained();
    let is_newer = entry_changed.is_none_or(|it| it + CLOCK_SLACK >= gained);
    if is_certain(finding) && is_newer {
        return false;
    }
    ends_access(finding)
}

/// Detects answers of one server that may be stale because of replication lag.
pub struct LagGuard {
    status: DirectoryStatus,
    is_first: bool,
    now: LogTime,
}

impl LagGuard {
    pub fn new(mut status: DirectoryStatus, server: &DirectoryServer, now: LogTime) -> LagGuard {
        note_server(&mut status, server, now);
        LagGuard { status, is_first: server.is_first, now }
    }

    /// Whether the finding may only show that the server lags. `entry_changed` is when the server
    /// last changed the user's entry, if it tells.
    pub fn may_be_stale(
        &self,
        account: &Account,
        finding: &Finding,
        entry_changed: Option<LogTime>,
    ) -> bool {
        if is_absent(account) {
            return finding.absence() == Absence::None && self.may_lack(last_removed(account));
        }

        may_predate_gain(account, finding, entry_changed) && self.may_lack(account.gained())
    }

    /// Whether another server has reported the account's last gain, which this one has not shown
    /// yet.
    pub fn awaits_replication(&self, account: &Account) -> bool {
        let is_recent = self.now <= account.gained() + LAG_MAX;
        let source = &account.gained_at_server;
        let is_other_server = self.status.server.as_ref().is_some_and(|it| it.name != *source);
        is_recent && !source.is_empty() && is_other_server
    }

    /// Whether the server may not know yet what Muster has learned at the time `fact`.
    pub fn may_lack(&self, fact: LogTime) -> bool {
        let switched = self.status.switched();
        if fact > switched || fact + LAG_MAX < self.now {
            return false;
        }
        if !self.is_first {
            return true;
        }

        let was_away = self.status.left_first().is_some_and(|left| fact > left);
        was_away && self.now < switched + CATCH_UP_TIME
    }
}
