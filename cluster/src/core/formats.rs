//! Upgrades the formats of the log once every voter supports newer ones.

use super::Core;
use super::message::MemberHealthReport;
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
        let said = |id| {
            let own = (id == self.config.me).then(|| self.supported_formats());
            own.or_else(|| self.controller.health_report(id).map(MemberHealthReport::formats))
        };
        let mut common = self.supported_formats();
        for id in conf.voters.union(&conf.outgoing) {
            common = common.common(said(*id)?);
        }
        for id in conf.learners.iter().filter(|id| self.is_in_contact(**id)) {
            // Without a health report, it is about to arrive.
            common = common.common(said(*id)?);
        }
        let formats = common.newest(self.membership.record.formats);
        (formats != self.membership.record.formats)
            .then_some(MembershipCommand::RaiseFormats { formats })
    }
}
