//! The brake holds a mass removal, which is more often a mistake than a mass departure.
//!
//! It holds [reasons](Reason), not accounts, so that a renamed group shields no leaver. A reason is held in
//! four cases:
//!
//! 1. Its removals alone are a mass removal.
//! 2. They are one together with those of the other reasons of its kind that are not held yet. Locks are
//!    one kind, and lost groups are the other.
//! 3. It was held before, and the directory has taken nothing back since, or is still doing so. The
//!    repair of a mistake would otherwise release its last victims.
//! 4. No review of the directory is recorded yet, and all reasons together are a mass removal. Below
//!    feature level 6 the brake holds by this rule alone, and an upgrade must not decide for the operator.
//!    The first review records these reasons, so that case 3 keeps them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_log::{Absence, Finding, PendingRemoval};

use super::DirectoryView;
use super::findings::{is_absent, is_certain};
use super::reason::{Reason, Reasons, part_of};
use super::reported::Reported;
use crate::LogTime;
use crate::identity::accounts::AccountRef;
use crate::level::Feature;

/// The percentage applies only above this many removals, so that people can leave a small team.
pub const ALWAYS_ALLOWED: usize = 10;

/// From this many accounts on, a search that finds none of them is taken for a wrong search.
const WHOLE_TEAM_MIN: usize = 3;

/// Removals count together if they are at most this far apart, and a repair ends after such a pause.
const WINDOW: Duration = Duration::from_mins(10);

/// What a review needs besides the state.
#[derive(Clone, Copy)]
pub struct Brake<'a> {
    /// From the connector's encrypted configuration. 100 turns the brake off.
    pub percent_max: u8,
    pub reported: &'a Reported,
    pub now: LogTime,
}

/// The pending removals of a connector.
#[derive(Debug, Default)]
pub struct Review {
    /// The user IDs of the accounts whose removals are to be carried out, except for their held part.
    /// Leavers come before those who only lose a group.
    pub due: Vec<String>,
    pub held: Vec<HeldRemoval>,
    pub held_reasons: Reasons,
}

#[derive(Debug)]
pub struct HeldRemoval {
    /// Only the part that is held.
    pub finding: Finding,
    pub since: LogTime,
}

/// The reasons of a removal that the brake may hold. A lock that is certain or approved ends all access,
/// so nothing of its removal waits.
pub(super) fn waiting_reasons(removal: &PendingRemoval, finding: &Finding) -> Reasons {
    let approved: Reasons = removal.approved.iter().map(Reason::from_message).collect();
    let is_lock_approved = approved.contains(&Reason::Absent(finding.absence()));
    if removal.is_approved || is_lock_approved || is_certain(finding) {
        return Reasons::new();
    }
    &Reason::all_of(finding) - &approved
}

/// The reasons of a removal that stay pending while the brake holds `held`.
pub(super) fn kept_reasons(removal: &PendingRemoval, finding: &Finding, held: &Reasons) -> Reasons {
    let absence = finding.absence();
    if absence != Absence::None && !held.contains(&Reason::Absent(absence)) {
        return Reasons::new();
    }
    &waiting_reasons(removal, finding) & held
}

/// An account that one reason affects.
#[derive(Clone, Copy)]
struct Affected<'a> {
    user_id: &'a str,
    /// When the removal was found if it is pending, and otherwise when it was carried out.
    time: LogTime,
    is_pending: bool,
}

/// The pending and the recent removals of a connector.
struct Tally<'a> {
    by_reason: BTreeMap<Reason, Vec<Affected<'a>>>,
    /// The accounts that were present before the recent removals.
    account_count: usize,
    /// Those of them whose users have signed in.
    login_count: usize,
    percent_max: u8,
}

impl Tally<'_> {
    /// Whether these reasons together affect more than [`ALWAYS_ALLOWED`] accounts, and more than the
    /// limit.
    fn is_mass_removal(&self, reasons: &[&Reason]) -> bool {
        let affected = || reasons.iter().filter_map(|it| self.by_reason.get(it)).flatten();
        // The window ends at the oldest pending removal, so that waiting does not release the brake.
        let Some(oldest) = affected().filter(|it| it.is_pending).map(|it| it.time).min() else {
            return false;
        };

        let counted = affected().filter(|it| it.is_pending || it.time + WINDOW > oldest);
        let count = counted.map(|it| it.user_id).collect::<BTreeSet<_>>().len();
        count > ALWAYS_ALLOWED && count * 100 > self.account_count * usize::from(self.percent_max)
    }

    fn pending_count(&self, reason: &Reason) -> usize {
        self.by_reason.get(reason).into_iter().flatten().filter(|it| it.is_pending).count()
    }

    fn misses_whole_team(&self, reason: &Reason) -> bool {
        *reason == Reason::Absent(Absence::NotFound)
            && self.login_count >= WHOLE_TEAM_MIN
            && self.pending_count(reason) == self.login_count
    }

    fn is_mistake_as_a_whole(&self) -> bool {
        let all: Vec<&Reason> = self.by_reason.keys().collect();
        self.is_mass_removal(&all) || all.iter().any(|reason| self.misses_whole_team(reason))
    }
}

impl<'a> DirectoryView<'a> {
    /// Decides which pending removals are due, and which the brake holds.
    pub fn review_removals(self, connector: &str, brake: Brake<'_>) -> Review {
        let Some(directory) = self.directory(connector) else { return Review::default() };
        let held_reasons = self.reasons_to_hold(connector, brake);
        let mut review = Review::default();
        let mut due_for_groups = Vec::new();

        for (user_id, removal) in &directory.pending {
            let key = AccountRef { connector, user_id };
            let finding = self.pending_finding(key);
            // The groups of a reported account are unreliable, so nothing is done about them.
            if finding.absence() == Absence::None
                && self.accounts().stored_account(key).is_some_and(|it| it.is_reported)
            {
                continue;
            }

            let all = Reason::all_of(&finding);
            let mut kept = kept_reasons(removal, &finding, &held_reasons);
            // Lower levels cannot carry out a part of a removal.
            if !kept.is_empty() && !self.entry.has(Feature::DirectoryCoverage) {
                kept.clone_from(&all);
            }

            // The findings of one round can take several commands. Until the last of these, a removal
            // is neither held nor due, because it may be the beginning of a mass removal.
            let may_be_held_later =
                directory.status.expects_more && waiting_reasons(removal, &finding) != kept;
            if !may_be_held_later && (kept.is_empty() || kept != all) {
                if finding.absence() == Absence::None {
                    due_for_groups.push(user_id.clone());
                } else {
                    review.due.push(user_id.clone());
                }
            }
            if !kept.is_empty() {
                let since = removal.since();
                review.held.push(HeldRemoval { finding: part_of(&finding, &kept), since });
                review.held_reasons.extend(kept);
            }
        }
        review.due.append(&mut due_for_groups);
        review
    }

    fn reasons_to_hold(self, connector: &str, brake: Brake<'_>) -> Reasons {
        let Some(tally) = self.tally(connector, brake) else { return Reasons::new() };
        let is_reviewed = self.directory_status(connector).is_followed;
        if !is_reviewed && tally.is_mistake_as_a_whole() {
            return tally.by_reason.into_keys().collect();
        }

        let lasting = self.lasting_holds(connector, brake);
        let mut held = Reasons::new();
        let mut locks = Vec::new();
        let mut groups = Vec::new();
        for reason in tally.by_reason.keys() {
            if lasting.contains(reason)
                || tally.is_mass_removal(&[reason])
                || tally.misses_whole_team(reason)
            {
                held.insert(reason.clone());
            } else if matches!(reason, Reason::Absent(_)) {
                locks.push(reason);
            } else {
                groups.push(reason);
            }
        }

        for kind in [locks, groups] {
            if tally.is_mass_removal(&kind) {
                held.extend(kind.into_iter().cloned());
            }
        }
        held
    }

    /// The recorded holds, unless their repair has ended or the connector has changed.
    fn lasting_holds(self, connector: &str, brake: Brake<'_>) -> Reasons {
        let status = self.directory_status(connector);
        let version = self.identity.connectors.get(connector).map(|it| it.version);
        if version != Some(status.reviewed_version) {
            return Reasons::new();
        }

        let is_repair_over = status.repaired() + WINDOW < brake.now;
        let mut holds = status.holds.clone();
        holds.retain(|hold| status.repaired() < hold.since() || !is_repair_over);

        // A group may turn out to have no roles. What was held together with it is then judged again.
        let is_harmless = self.harmless_reasons(brake.reported);
        let mut void_times = BTreeSet::new();
        for hold in &holds {
            if hold.reason.as_ref().is_some_and(|it| is_harmless(&Reason::from_message(it))) {
                void_times.insert(hold.since());
            }
        }
        holds.retain(|hold| !void_times.contains(&hold.since()));
        holds.iter().filter_map(|hold| hold.reason.as_ref()).map(Reason::from_message).collect()
    }

    /// The loss of a group without roles harms nobody. A cluster without a report may have roles for any
    /// group.
    fn harmless_reasons(self, reported: &'a Reported) -> impl Fn(&Reason) -> bool {
        let with_roles = self.groups_with_roles(reported);
        move |reason| match reason {
            Reason::Absent(_) => false,
            Reason::LeftGroup(group) => {
                !reported.lacks_cluster && !with_roles.contains(group.as_str())
            }
        }
    }

    /// None if the brake is off, or has nothing to hold.
    fn tally(self, connector: &'a str, brake: Brake<'_>) -> Option<Tally<'a>> {
        let directory = self.directory(connector)?;
        let oldest = directory.pending.values().map(PendingRemoval::since).min()?;
        if brake.percent_max >= 100 {
            return None;
        }

        let mut by_reason: BTreeMap<Reason, Vec<Affected<'_>>> = BTreeMap::new();
        for (user_id, removal) in &directory.pending {
            let finding = self.pending_finding(AccountRef { connector, user_id });
            let affected = Affected { user_id, time: removal.since(), is_pending: true };
            for reason in waiting_reasons(removal, &finding) {
                by_reason.entry(reason).or_default().push(affected);
            }
        }

        let mut account_count = 0;
        let mut login_count = 0;
        for account in self.accounts().accounts_at(connector) {
            let recent = account.last_removal.as_ref().filter(|removal| {
                removal.counts_for_brake
                    && removal.removed() > directory.status.approved()
                    && removal.removed() + WINDOW > oldest
            });
            if recent.is_some() || !is_absent(account) {
                account_count += 1;
                login_count += usize::from(!account.is_reported);
            }

            let Some(removal) = recent else { continue };
            let user_id = AccountRef::of_row(account).user_id;
            let affected = Affected { user_id, time: removal.removed(), is_pending: false };
            for reason in removal.finding.iter().flat_map(Reason::all_of) {
                by_reason.entry(reason).or_default().push(affected);
            }
        }

        let is_harmless = self.harmless_reasons(brake.reported);
        by_reason.retain(|reason, _| !is_harmless(reason));
        Some(Tally { by_reason, account_count, login_count, percent_max: brake.percent_max })
    }
}
