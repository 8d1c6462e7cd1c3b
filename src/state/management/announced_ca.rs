//! Tells agents which CAs will sign this server's certificates, so that a new certificate cuts none of
//! them off.
//!
//! An announcement has two steps, each with its own revision. After the first, agents trust the
//! announced CAs besides their own. After it is *finished*, they trust no others.

use muster_log::{AnnounceCa, AnnouncedCa, Rejection};
use muster_types::v1;

use super::{ADMINISTRATOR, Management};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rejection::invalid;
use crate::rpcs::{self, Rpc};
use crate::secret::token_digest;
use crate::{State, limits, owner};

/// What an [`AnnounceCa`] command requests.
#[derive(Clone, Copy)]
enum CaAction<'a> {
    /// Agents trust these CAs in addition to their own.
    Announce { certificates: &'a str, is_public: bool },
    /// Agents trust only the announced CAs.
    Finish,
    /// Withdraws the announcement. Agents that have applied `Finish` do not get their old CAs back.
    Cancel,
}

impl CaAction<'_> {
    /// The log stores a cancellation as a command whose fields are all empty.
    fn of(command: &AnnounceCa) -> CaAction<'_> {
        if command.finishes {
            CaAction::Finish
        } else if command.certificates.is_empty() && !command.is_public {
            CaAction::Cancel
        } else {
            CaAction::Announce { certificates: &command.certificates, is_public: command.is_public }
        }
    }
}

/// False before the first announcement, and after a cancellation.
fn has_any_ca(announcement: &AnnouncedCa) -> bool {
    !announcement.certificates.is_empty() || announcement.is_public
}

impl ReplicatedCommand for AnnounceCa {
    type Owner = owner::Management;
    type Reply = ();

    /// Whoever has the key of an announced CA can give the agents policies.
    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_ANNOUNCE_CA);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("announced CA".to_owned())
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        match CaAction::of(self) {
            CaAction::Announce { certificates, is_public } => {
                let mut parts = Vec::new();
                if !certificates.is_empty() {
                    let digest = hex::encode(token_digest(certificates));
                    parts.push(format!("certificates with the digest {digest}"));
                }
                if is_public {
                    parts.push("public CAs".to_owned());
                }
                Some(parts.join(", "))
            }
            CaAction::Finish => Some("finished".to_owned()),
            CaAction::Cancel => Some("withdrawn".to_owned()),
        }
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        if !before.has(Feature::AuditClasses) {
            return true;
        }

        before.management.announced_ca != after.management.announced_ca
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::AnnouncedCa)?;
        limits::check_size("certificates", self.certificates.len(), limits::CA_BYTES_MAX)?;

        let current = state.management.announced_ca.clone().unwrap_or_default();
        let wanted = match CaAction::of(self) {
            CaAction::Announce { certificates, is_public } => AnnouncedCa {
                certificates: certificates.to_owned(),
                is_public,
                is_finished: false,
                revision: current.revision,
            },
            CaAction::Finish => {
                if !has_any_ca(&current) {
                    return Err(invalid("finish", "no CA is announced"));
                }
                AnnouncedCa { is_finished: true, ..current.clone() }
            }
            CaAction::Cancel => {
                AnnouncedCa { revision: current.revision, ..AnnouncedCa::default() }
            }
        };

        if wanted != current {
            let revision = state.management.next_revision(state.time);
            state.management.announced_ca = Some(AnnouncedCa { revision, ..wanted });
        }
        Ok(())
    }
}

impl Management {
    pub fn announced_ca(&self) -> Option<v1::AnnouncedCa> {
        let AnnouncedCa { certificates, is_public, is_finished, revision } =
            self.announced_ca.clone()?;
        Some(v1::AnnouncedCa { certificates, public: is_public, finished: is_finished, revision })
    }

    /// The announcement, if the agent of this cluster can follow it and has not done so yet.
    pub(super) fn ca_to_follow(&self, id: &str) -> Option<v1::AnnouncedCa> {
        let followed = self.clusters.report(id)?.observation.as_ref()?.ca_revision?;
        if followed == self.announced_ca.as_ref()?.revision {
            return None;
        }
        self.announced_ca()
    }
}
