//! The brake holds a mass removal, which is more often a mistake than a mass departure.

use muster_log::{Absence, DecideRemovals, Finding, Rejection, RejectionKind, reply};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::findings::{ends_access, is_absent, is_certain};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::identity::accounts::AccountRef;
use crate::level::Feature;
use crate::{LogTime, State, rejection};

/// The percentage applies only above this many removals, so that people can leave a small team.
pub const ALWAYS_ALLOWED: usize = 10;

/// From this many accounts on, a search that finds none of them is taken for a wrong search.
const WHOLE_TEAM_MIN: usize = 3;

/// Removals count together if they are at most ten minutes apart.
const WINDOW_US: u64 = 10 * 60 * 1_000_000;

const VERSION_BYTES: usize = 6;

/// The pending removals of a connector.
#[derive(Debug, Default)]
pub struct Review {
    /// The user IDs of the accounts whose removals are to be carried out.
    pub due: Vec<String>,
    pub held: Vec<HeldRemoval>,
}

#[derive(Debug)]
pub struct HeldRemoval {
    pub finding: Finding,
    pub since: LogTime,
}

impl Review {
    /// A digest of the held removals, so that a decision applies only to what the operator has
    /// seen.
    pub fn version(&self) -> String {
        let mut hash = Sha256::new();
        for removal in &self.held {
            hash.update(removal.finding.encode_length_delimited_to_vec());
        }
        hex::encode(hash.finalize().get(..VERSION_BYTES).unwrap_or_default())
    }
}

impl State {
    /// Decides which pending removals are due, and which the brake holds. The limit `percent_max`
    /// is in the connector's encrypted configuration, so the caller supplies it.
    pub fn review_removals(&self, connector: &str, percent_max: u8) -> Review {
        let mut review = self.sort_removals(connector);
        if self.is_mass_removal(connector, &review.held, percent_max) {
            return review;
        }

        // The findings of one round can take several commands. Until the last of these, a removal is
        // neither held nor due, because it may be the beginning of a mass removal.
        let released = std::mem::take(&mut review.held);
        if self.directory(connector).is_some_and(|directory| !directory.status.expects_more) {
            review.due.extend(released.into_iter().map(|removal| removal.finding.user_id));
        }
        review
    }

    /// Divides the pending removals as if the brake held. A removal is due even then if it is
    /// approved, is certain, or no longer ends any access.
    fn sort_removals(&self, connector: &str) -> Review {
        let mut review = Review::default();
        let Some(directory) = self.directory(connector) else { return review };
        for (user_id, removal) in &directory.pending {
            let finding = self.pending_finding(AccountRef { connector, user_id });
            if removal.is_approved || is_certain(&finding) || !ends_access(&finding) {
                review.due.push(user_id.clone());
            } else {
                review.held.push(HeldRemoval { finding, since: LogTime(removal.since_us) });
            }
        }
        review
    }

    /// Whether the brake holds the `pending` removals. A limit of 100 percent turns the brake off.
    /// Otherwise it holds in two cases:
    ///
    /// 1. The search has found none of the connector's accounts, see [`WHOLE_TEAM_MIN`].
    /// 2. The pending and the recent removals together affect more than [`ALWAYS_ALLOWED`]
    ///    accounts, and more than `percent_max` of all accounts.
    fn is_mass_removal(&self, connector: &str, pending: &[HeldRemoval], percent_max: u8) -> bool {
        let Some(oldest) = pending.iter().map(|removal| removal.since).min() else { return false };
        if percent_max >= 100 {
            return false;
        }

        // The window ends at the oldest pending removal, so that waiting does not release the brake.
        let approved_us =
            self.directory(connector).map_or(0, |directory| directory.status.approved_us);
        let window_start_us = oldest.0.saturating_sub(WINDOW_US).max(approved_us);

        let mut account_count = 0;
        let mut affected_count = pending.len();
        for account in self.accounts_at(connector) {
            let last_removal = account.last_removal.as_ref();
            let is_recent = last_removal.is_some_and(|removal| {
                removal.counts_for_brake && removal.removed_us > window_start_us
            });
            // The percentage refers to the accounts that were present before the recent removals.
            if is_recent || !is_absent(account) {
                account_count += 1;
            }
            if is_recent && self.pending_removal(AccountRef::of_row(account)).is_none() {
                affected_count += 1;
            }
        }

        let not_found_count =
            pending.iter().filter(|removal| removal.finding.absence() == Absence::NotFound).count();
        if not_found_count == account_count && account_count >= WHOLE_TEAM_MIN {
            return true;
        }
        affected_count > ALWAYS_ALLOWED
            && affected_count * 100 > account_count * usize::from(percent_max)
    }
}

impl ReplicatedCommand for DecideRemovals {
    const ACCESS: AccessRule = muster_log::LockUser::ACCESS;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("connector:{}", self.connector_id))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let verb = if self.approves { "approves" } else { "discards" };
        Some(format!("{verb} {} removals", state.sort_removals(&self.connector_id).held.len()))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        state.require(Feature::Directories)?;
        let review = state.sort_removals(&self.connector_id);
        if review.held.is_empty() || review.version() != self.version {
            return Err(rejection::new(RejectionKind::RemovalsChanged));
        }

        let now = state.time;
        let directory = state.directory_mut(&self.connector_id);
        for HeldRemoval { finding, .. } in &review.held {
            if !self.approves {
                directory.pending.remove(&finding.user_id);
            } else if let Some(removal) = directory.pending.get_mut(&finding.user_id) {
                removal.is_approved = true;
            }
        }
        if self.approves {
            directory.status.approved_us = now.0;
        }
        Ok(DONE)
    }
}
