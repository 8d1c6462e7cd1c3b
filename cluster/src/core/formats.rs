//! Upgrades the formats of the log once every voter supports newer ones, unless a member defers that.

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

    /// The newer formats that all voters support, if there are any. A voter without a health report
    /// may run the previous release. A silent observer does not delay the upgrade.
    pub(super) fn format_upgrade(&self) -> Option<MembershipCommand> {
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
            // one can return to the release that wrote its state.
            if self.config.loaded_state_format != first.state {
                common.state = common.state.min(self.config.loaded_state_format);
            }
        }
        let formats = common.newest(self.membership.record.formats);
        (formats != self.membership.record.formats)
            .then_some(MembershipCommand::RaiseFormats { formats })
    }
}
