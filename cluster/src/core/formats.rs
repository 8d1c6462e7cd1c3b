//! Upgrades the formats of the log once every voter supports newer ones, unless a member defers that.
//! Up to the floor, a majority is enough.

use super::Core;
use crate::core::CoreError;
use crate::members::{self, Formats, MembershipCommand};

impl Core {
    pub(super) fn supported_formats(&self) -> Formats {
        Formats { group: members::FORMAT, state: self.config.state_format }
    }

    pub(super) fn check_formats(&self, needed: Formats) -> Result<(), CoreError> {
        let supported = self.supported_formats();
        if supported.supports(needed) {
            Ok(())
        } else {
            Err(CoreError::UnsupportedFormats { needed, supported })
        }
    }

    /// The upgrade that is due, if there is one.
    pub(super) fn format_upgrade(&self) -> Option<MembershipCommand> {
        let current = self.membership.record.formats;
        let due = [self.formats_of_all_voters(), self.floor_of_majority()];
        let formats = due.into_iter().flatten().fold(current, Formats::newest);
        (formats != current).then_some(MembershipCommand::RaiseFormats { formats })
    }

    /// A voter without a health report may run the previous release. A silent observer does not
    /// delay the upgrade.
    fn formats_of_all_voters(&self) -> Option<Formats> {
        let conf = &self.membership.conf;
        if !conf.learners.is_empty() && self.ticks_as_leader() <= self.election_ticks() {
            return None;
        }

        let mut common = self.supported_formats();
        let mut is_deferred = self.config.defers_upgrade;
        let voters = conf.voters.union(&conf.outgoing);
        let learners = conf.learners.iter().filter(|id| self.is_in_contact(**id));
        for id in voters.chain(learners).filter(|id| **id != self.config.me) {
            let report = self.controller.health_report(*id)?;
            common = common.common(report.formats());
            is_deferred |= report.defers_upgrade;
        }

        if is_deferred {
            let first = Formats::default();
            if self.membership.record.formats != first {
                return None;
            }
            // This group is new. An empty one has no earlier release to return to, but a restored
            // one can return to the release that wrote its state, if that is the previous one.
            if self.config.loaded_state_format != first.state {
                let kept = self.config.loaded_state_format.max(self.config.state_floor);
                common.state = common.state.min(kept);
            }
        }
        Some(common)
    }

    /// The floor, if the group is below it and no running member needs the older format.
    fn floor_of_majority(&self) -> Option<Formats> {
        let floor = self.config.state_floor;
        let has_heard_all_running = self.ticks_as_leader() > self.election_ticks();
        if self.membership.record.formats.state >= floor || !has_heard_all_running {
            return None;
        }
        let conf = &self.membership.conf;
        if !conf.is_quorum(|id| self.is_in_contact(id)) {
            return None;
        }

        let mut common = self.supported_formats();
        let peers = conf.members().into_iter().filter(|id| *id != self.config.me);
        for id in peers.filter(|id| self.is_in_contact(*id)) {
            let report = self.controller.health_report(id)?;
            let is_older_release = report.state_format < self.config.state_format;
            if report.state_format < floor || (is_older_release && report.defers_upgrade) {
                return None;
            }
            common = common.common(report.formats());
        }
        // An empty group has no earlier release to return to. If it stopped at the floor, a slow voter
        // would make its first start look like an upgrade, which is then deferred.
        let first = Formats::default();
        let is_empty = self.membership.record.formats == first
            && self.config.loaded_state_format == first.state;
        if is_empty && self.config.defers_upgrade {
            return Some(common);
        }
        Some(Formats { state: floor, ..common })
    }
}
