//! The commands that create, change and delete connectors.

use muster_log::{
    Connector, CreateConnector, DeleteConnector, Rejection, RejectionKind, UpdateConnector,
};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::identity::connectors::{check, check_capacity};
use crate::names::check_visible;
use crate::rpcs::{self, Rpc};
use crate::{State, owner, rejection};

fn describe(id: &str) -> String {
    format!("connector:{id}")
}

fn validated(connector: Option<&Connector>) -> Result<&Connector, Rejection> {
    let connector = connector
        .ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "connector"))?;
    check(connector)?;
    Ok(connector)
}

impl ReplicatedCommand for CreateConnector {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityCreateIdp);
    const RPC: Option<Rpc> = Some(rpcs::IDENTITY_CREATE_IDP_CONNECTOR);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(self.connector.as_ref().map_or("", |it| &it.id)))
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        let Some(connector) = &self.connector else { return Ok(()) };
        check_visible("id", &connector.id)?;
        check_visible("name", &connector.name)
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let connectors = &state.identity.connectors;
        let connector = validated(self.connector.as_ref())?;
        if connectors.get(&connector.id).is_some() {
            return Err(rejection::with_subject(RejectionKind::IdentityIdTaken, &connector.id));
        }
        check_capacity(connectors)?;

        state.account_handler().free_connector_id(&connector.id);
        state.identity.connectors.set(connector.clone());
        Ok(())
    }
}

/// Replaces a connector with its next version. Of two concurrent updates, the second is rejected.
impl ReplicatedCommand for UpdateConnector {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityUpdateIdp);
    const RPC: Option<Rpc> = Some(rpcs::IDENTITY_UPDATE_IDP_CONNECTOR);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(self.connector.as_ref().map_or("", |it| &it.id)))
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        self.connector.as_ref().map(|it| format!("type {}, version {}", it.r#type, it.version))
    }

    fn check_names(&self, _: &State) -> Result<(), Rejection> {
        self.connector.as_ref().map_or(Ok(()), |it| check_visible("name", &it.name))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let connectors = &mut state.identity.connectors;
        let connector = validated(self.connector.as_ref())?;
        connectors.require_version(&connector.id, connector.version)?;

        connectors.set(connector.clone());
        Ok(())
    }
}

impl ReplicatedCommand for DeleteConnector {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterIdentityDeleteIdp);
    const RPC: Option<Rpc> = Some(rpcs::IDENTITY_DELETE_IDP_CONNECTOR);
    const SETTING_MAY_OWN: bool = true;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(describe(&self.id))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let connectors = &mut state.identity.connectors;
        connectors.require(&self.id)?;

        connectors.by_id.remove(self.id.as_str());
        state.account_handler().end_logins_without_client_or_connector();
        Ok(())
    }
}
