//! Several changes of the configuration in one log entry, so that nobody sees a part of them.

use muster_log::command::Kind;
use muster_log::{ApplyChanges, Command, Context, Rejection, RejectionKind};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::access::AccessRule;
use crate::auth::bindings::Resource;
use crate::auth::principal::Principal;
use crate::command::{self, ReplicatedCommand};
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::{State, owner, rejection, versions};

impl ReplicatedCommand for ApplyChanges {
    type Owner = owner::Management;
    type Reply = ();

    /// Each step has its own rule.
    const ACCESS: AccessRule = AccessRule::TokenIfAuthOn;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_APPLY_CONFIGURATION);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn setting_may_own(&self) -> bool {
        kinds(self).any(command::setting_may_own)
    }

    fn grows_state(&self) -> bool {
        // The other steps of a withdrawal only shorten policies, and move roles to a successor.
        !is_withdrawal(self) && kinds(self).any(command::grows_state)
    }

    fn audited_resource(&self, _: &State) -> Option<String> {
        // The records of the steps say everything about a withdrawal.
        if is_withdrawal(self) {
            return None;
        }
        Some(format!("configuration:{} change(s)", self.steps.len()))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        state.require(Feature::AtomicChanges)?;
        let of_steps = state.authorize_caller(self.caller.as_ref(), Self::ACCESS, state.time)?;
        let is_nested = |step: &Command| matches!(step.kind, Some(Kind::ApplyChanges(_)));
        if of_steps.name() != caller.name() || self.steps.iter().any(is_nested) {
            return Err(rejection::new(RejectionKind::CommandIncomplete));
        }
        if state.configuration_version() != self.if_version {
            return Err(rejection::with_subject(RejectionKind::VersionDiffers, "configuration"));
        }

        let mut copy = state.clone();
        for step in &self.steps {
            let rpc = step.context.clone().unwrap_or_default().rpc;
            copy.execute_audited(&Command {
                caller: self.caller.clone(),
                context: Some(Context { rpc, ..self.context.clone().unwrap_or_default() }),
                kind: step.kind.clone(),
                ..Command::default()
            })?;
        }
        copy.management.declare(&self.declared, &self.undeclared);
        *state = copy;
        Ok(())
    }
}

fn kinds(changes: &ApplyChanges) -> impl Iterator<Item = &Kind> {
    changes.steps.iter().filter_map(|step| step.kind.as_ref())
}

fn is_withdrawal(changes: &ApplyChanges) -> bool {
    kinds(changes).any(|kind| matches!(kind, Kind::WithdrawRoles(_)))
}

impl State {
    /// Changes with everything that files can declare.
    pub fn configuration_version(&self) -> String {
        let mut hash = Sha256::new();
        let mut add = |bytes: Vec<u8>| hash.update(bytes.encode_length_delimited_to_vec());
        for (id, cluster) in self.fleet.iter() {
            if let Some(attributes) = &cluster.attributes {
                add(id.into());
                add(attributes.to_proto().encode_to_vec());
            }
        }
        for policy in self.management.policies().iter() {
            add(policy.definition.encode_to_vec());
        }
        for receiver in self.receivers.iter() {
            add(receiver.settings.clone().unwrap_or_default().encode_to_vec());
        }
        for planned in self.monitoring.planned_silences().iter() {
            add(planned.silence.record().encode_to_vec());
        }
        for (principal, roles) in self.auth.bindings().get(&Resource::Cluster).into_iter().flatten()
        {
            add(principal.as_bytes().into());
            roles.iter().for_each(|role| add(role.name.into()));
        }
        self.identity.connectors().iter().for_each(|it| add(it.encode_to_vec()));
        self.identity.clients().iter().for_each(|it| add(it.encode_to_vec()));
        versions::of(&hash.finalize().to_vec())
    }
}
