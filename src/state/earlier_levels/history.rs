//! The limits of the history of access at feature level 13: equal shares of compressed bytes.

use crate::LogTime;
use crate::fleet::Fleet;
use crate::management::history::{AccessHistory, OWN_SCOPE, ScopeHistory};

const HISTORIES_BYTES_MAX: usize = 64 << 20;
const HISTORY_BYTES_MAX: usize = 4 << 20;
const OWN_HISTORY_BYTES_MAX: usize = 16 << 20;

impl AccessHistory {
    pub(crate) fn share_at_level_13(&self, scope: &str) -> usize {
        if scope == OWN_SCOPE {
            return OWN_HISTORY_BYTES_MAX;
        }
        (HISTORIES_BYTES_MAX / self.scopes.len().max(1)).min(HISTORY_BYTES_MAX)
    }

    pub(crate) fn trim_at_level_13(&mut self, expired: LogTime, fleet: &Fleet) {
        for (id, scope) in &self.scopes.clone() {
            let share = self.share_at_level_13(id);
            if scope.has_only_expired(expired) && fleet.get(id).is_none() && id != OWN_SCOPE {
                self.scopes.remove(id);
            } else if scope.has_excess_at_level_13(share, expired)
                && let Some(scope) = self.scopes.get_mut(id)
            {
                scope.trim_at_level_13(share, expired);
            }
        }
    }
}

impl ScopeHistory {
    fn has_excess_at_level_13(&self, share: usize, expired: LogTime) -> bool {
        self.compressed_bytes() > share || self.has_expired(expired)
    }

    pub(crate) fn trim_at_level_13(&mut self, share: usize, expired: LogTime) {
        while self.has_excess_at_level_13(share, expired) {
            self.delete_oldest();
        }
    }
}
