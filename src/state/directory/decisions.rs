//! What the leader and an operator decide about the removals that the brake holds.
//!
//! The *brake* delays mass removals, see `brake`. A *hold* records a reason for which removals
//! wait. The leader stores the holds with `ReviewDirectory`, and an operator approves or discards
//! the removals with `DecideRemovals`. A decision without a reason concerns all reasons.

use muster_log::{
    AuditRecord, DecideRemovals, Finding, Hold, Rejection, RejectionKind, ReviewDirectory,
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::brake::waiting_reasons;
use super::findings::ends_access;
use super::locks::connector_principal;
use super::reason::{Reason, part_of};
use super::{AccountHandler, DirectoryView};
use crate::access::AccessRule;
use crate::audit::command_records::RecordPolicy;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::texts::sanitized;
use crate::{LogTime, State, limits, owner, rejection};

const VERSION_BYTES: usize = 6;

/// A digest of held removals, so that a decision applies only to what the operator has seen.
pub fn version<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> String {
    let mut hash = Sha256::new();
    for finding in findings {
        hash.update(finding.encode_length_delimited_to_vec());
    }
    hex::encode(hash.finalize().get(..VERSION_BYTES).unwrap_or_default())
}

impl DirectoryView<'_> {
    /// The parts of the pending removals that a decision concerns. The state cannot know which of
    /// them the brake holds, but the leader carries out all others within a second.
    fn findings_to_decide(self, decision: &DecideRemovals) -> Vec<Finding> {
        let connector = decision.connector_id.as_str();
        let only = decision.reason.as_ref().map(Reason::from_message);

        let mut findings = Vec::new();
        for (user_id, removal) in self.directory(connector).iter().flat_map(|it| &it.pending) {
            let finding = self.pending_finding(AccountRef { connector, user_id });
            let mut reasons = waiting_reasons(removal, &finding);
            reasons.retain(|reason| only.as_ref().is_none_or(|only| only == reason));
            if !reasons.is_empty() {
                findings.push(part_of(&finding, &reasons));
            }
        }
        findings
    }
}

impl AccountHandler<'_> {
    /// Approves or discards an account's pending removal, or the part with the decision's reason.
    fn decide_about(&mut self, user_id: &str, decision: &DecideRemovals) {
        let connector = decision.connector_id.as_str();
        let finding = self.directory_view().pending_finding(AccountRef { connector, user_id });
        let pending = &mut self.directories.of_mut(connector).pending;
        let Some(removal) = pending.get_mut(user_id) else { return };

        match (&decision.reason, decision.approves) {
            (None, true) => removal.is_approved = true,
            (Some(reason), true) => removal.approved.push(reason.clone()),
            (None, false) => {
                pending.remove(user_id);
            }
            (Some(reason), false) => {
                let mut others = Reason::all_of(&finding);
                others.remove(&Reason::from_message(reason));
                let rest = part_of(&finding, &others);
                if ends_access(&rest) {
                    removal.finding = Some(rest);
                } else {
                    pending.remove(user_id);
                }
            }
        }
    }
}

impl ReplicatedCommand for DecideRemovals {
    type Owner = owner::Directory;
    type Reply = ();

    const ACCESS: AccessRule = muster_log::LockUser::ACCESS;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_DECIDE_REMOVALS);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("connector:{}", self.connector_id))
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let verb = if self.approves { "approves" } else { "discards" };
        let text =
            format!("{verb} {} removals", state.directory_view().findings_to_decide(self).len());
        match &self.reason {
            Some(reason) => Some(format!("{text} for {}", Reason::from_message(reason).name())),
            None => Some(text),
        }
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::Directories)?;
        if self.reason.is_some() {
            state.require(Feature::DirectoryCoverage)?;
        }
        let findings = state.directory_view().findings_to_decide(self);
        if findings.is_empty() || version(&findings) != self.version {
            return Err(rejection::new(RejectionKind::RemovalsChanged));
        }

        for finding in &findings {
            state.account_handler().decide_about(&finding.user_id, self);
        }
        if self.approves {
            let now = state.time;
            let status = &mut state.directories.of_mut(&self.connector_id).status;
            status.set_approved(now);
            // The holds end now and not with the leader's next review. A leaver who arrived in
            // between would be held, and would keep the hold alive for all later ones.
            match &self.reason {
                Some(_) => status.holds.retain(|hold| hold.reason != self.reason),
                None => status.holds.clear(),
            }
        }
        Ok(())
    }
}

impl DirectoryView<'_> {
    /// Whether the review would change the state.
    pub fn is_new_review(self, review: &ReviewDirectory) -> bool {
        let status = self.directory_status(&review.connector_id);
        let recorded = status.holds.iter().filter_map(|hold| hold.reason.as_ref());
        let have_holds_changed = !recorded.eq(&review.held);
        let is_outdated = status.reviewed_version != review.connector_version;
        status.is_followed != review.is_followed
            || have_holds_changed
            || (is_outdated && !review.held.is_empty())
    }
}

impl ReplicatedCommand for ReviewDirectory {
    type Owner = owner::Directory;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// The brake must work when a disk is nearly full, and each connector has one review.
    const GROWS_STATE: bool = false;

    /// Only the end of the removals gets an audit record, whose principal is the connector.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::DirectoryCoverage)?;
        state
            .directory_view()
            .require_connector_version(&self.connector_id, self.connector_version)?;
        if self.held.len() > limits::HELD_REASONS_MAX {
            return Err(rejection::too_many("reasons", limits::HELD_REASONS_MAX));
        }

        let now = state.time;
        let status = &mut state.directories.of_mut(&self.connector_id).status;
        let has_stopped = status.is_followed && !self.is_followed;
        replace_holds(status, self, now);
        status.is_followed = self.is_followed;
        status.reviewed_version = self.connector_version;

        // A connector changes through the API or through the replicas' settings. Both end up here.
        if has_stopped {
            audit_stopped_following(state, self);
        }
        Ok(())
    }
}

/// Stores the holds of a review. A reason that was held before keeps its time.
fn replace_holds(status: &mut muster_log::DirectoryStatus, review: &ReviewDirectory, now: LogTime) {
    let earlier = std::mem::take(&mut status.holds);
    for reason in &review.held {
        let known = earlier.iter().find(|hold| hold.reason.as_ref() == Some(reason));
        let since = known.map_or(now, Hold::since);
        status
            .holds
            .push(Hold { reason: Some(reason.clone()), ..Hold::default() }.with_since(since));
    }
}

fn audit_stopped_following(state: &mut State, review: &ReviewDirectory) {
    let author = connector_principal(&review.connector_id);
    let resource = format!(
        "{}: version {} has neither followDirectory nor scimToken, so leavers keep their access",
        author.name(),
        review.connector_version
    );
    let record = AuditRecord {
        principal: author.name().to_owned(),
        rpc: "StopFollowingDirectory".to_owned(),
        resource: sanitized(&resource, limits::AUDIT_RESOURCE_BYTES_MAX),
        count: 1,
        ..AuditRecord::default()
    };
    state.audit.record_success(state.entry(), record, RecordPolicy::Always);
}
