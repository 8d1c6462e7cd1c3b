//! The effects of a command that its arguments do not spell out. A command asks only about these,
//! because a script that runs at a terminal cannot answer.

use muster_proto::v1::{Effect, EffectKind, Effects};

use crate::arguments::confirm;

/// The changes that the arguments or files of a command request explicitly.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ExplicitChanges {
    /// The names of the policies that it defines.
    pub(crate) policies: Vec<String>,
    pub(crate) receivers: Vec<String>,
    pub(crate) maintenance: Vec<String>,
    /// It mutes clusters or starts a maintenance, whose purpose is to end their alerts.
    pub(crate) silences: bool,
}

impl ExplicitChanges {
    /// Whether a side effect changes roles or takes alerts away, and somebody can be asked.
    pub(crate) fn needs_answer(&self, effects: &Effects) -> bool {
        confirm::is_interactive() && effects.effects.iter().any(|effect| self.is_surprise(effect))
    }

    fn is_surprise(&self, effect: &Effect) -> bool {
        match effect.kind() {
            EffectKind::RolesBegin | EffectKind::RolesEnd | EffectKind::RolesMayEnd => {
                !self.policies.contains(&effect.name)
            }
            EffectKind::RoutingEnds => !self.receivers.contains(&effect.name),
            EffectKind::MaintenanceBegins => !self.maintenance.contains(&effect.name),
            EffectKind::IncidentsEnd => !self.silences,
            EffectKind::NewerPoliciesEnd
            | EffectKind::OwnRolesEnd
            | EffectKind::ClientLoginsEnd
            | EffectKind::ConnectorLoginsEnd
            | EffectKind::LastAdministratorEnds
            | EffectKind::ConnectorFails
            | EffectKind::Unspecified => true,
            EffectKind::RoutingBegins
            | EffectKind::RolesStay
            | EffectKind::SimilarTier
            | EffectKind::MaintenanceEnds
            | EffectKind::MaintenanceShortens
            | EffectKind::IncidentsBegin
            | EffectKind::NewerPoliciesStay => false,
        }
    }
}
