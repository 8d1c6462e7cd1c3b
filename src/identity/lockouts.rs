//! Finds the stored connectors, accounts and clients that cannot sign in, and the groups that lose their
//! roles. `muster doctor` reports them.

use std::collections::BTreeSet;

use futures::future::join_all;
use muster_log::AccountAddress;
use muster_state::State;
use muster_state::auth::principal::GROUP_PREFIX;
use muster_text::variable;

use crate::connectors::{ConnectorError, ConnectorSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lockout {
    Connector { id: String, fault: String },
    UnverifiedAccount { connector: String, address: String },
    SharedAddress { connector: String, address: String },
    ClientSecret { id: String },
    RenamedGroup { connector: String, group: String, prefix: String },
}

impl Lockout {
    pub fn text(&self) -> String {
        match self {
            Lockout::Connector { id, fault } => format!("Connector {id} admits nobody: {fault}."),
            Lockout::UnverifiedAccount { connector, address } => {
                format!(
                    "{address} cannot sign in: the provider of {connector} has not verified it."
                )
            }
            Lockout::SharedAddress { connector, address } => {
                format!("{address} cannot sign in: several entries of {connector} have it.")
            }
            Lockout::ClientSecret { id } => {
                format!("OIDC client {id} cannot sign in: its secret is the name of a variable.")
            }
            Lockout::RenamedGroup { connector, group, prefix } => format!(
                "Users of {connector} lose the roles of {GROUP_PREFIX}{group}: their groups now \
                 start with {prefix:?}."
            ),
        }
    }

    pub fn remedy(&self) -> &'static str {
        match self {
            Lockout::Connector { .. } => {
                "Correct the connector, and check in the audit log who has signed in through it."
            }
            Lockout::UnverifiedAccount { .. } => {
                "Verify the address at the provider, and sign in again. If users cannot choose their \
                 addresses there, set trustAddresses: true in the connector."
            }
            Lockout::SharedAddress { .. } => {
                "Give each entry its own address, or leave the others out with userSearch.filter."
            }
            Lockout::ClientSecret { .. } => {
                "Run muster idp rotate-client-secret ID, and give its application the new secret."
            }
            Lockout::RenamedGroup { .. } => {
                "If they should keep those roles, add the group's new name to the roles and policies."
            }
        }
    }
}

/// What can be found without asking a provider. `client_secrets` has pairs of ID and secret.
pub fn stored(
    state: &State,
    connectors: &ConnectorSet,
    client_secrets: impl IntoIterator<Item = (String, String)>,
) -> Vec<Lockout> {
    let mut found = Vec::new();
    for (id, connector) in connectors.iter() {
        let faults = connectors.faults_of(id, connector).into_iter();
        found.extend(faults.map(|fault| Lockout::Connector { id: id.to_owned(), fault }));
    }

    let guessable = client_secrets.into_iter().filter(|(_, it)| variable::is_unexpanded(it));
    found.extend(guessable.map(|(id, _)| Lockout::ClientSecret { id }));

    for (id, _) in connectors.iter().filter(|(_, connector)| !connector.trusts_addresses()) {
        let addresses = admitted_addresses(state, id).filter(|address| !address.is_verified);
        found.extend(addresses.map(|address| Lockout::UnverifiedAccount {
            connector: id.to_owned(),
            address: address.email.clone(),
        }));
    }

    for (id, connector) in connectors.iter() {
        let prefix = connector.group_names().prefix;
        found.extend(renamed_groups(state, id, &prefix).into_iter().map(|group| {
            let (connector, prefix) = (id.to_owned(), prefix.clone());
            Lockout::RenamedGroup { connector, group: group.to_owned(), prefix }
        }));
    }
    found
}

/// The groups that accounts got before their connector had this prefix, and that have roles only under
/// that old name.
fn renamed_groups<'s>(state: &'s State, connector: &'s str, prefix: &str) -> BTreeSet<&'s str> {
    if prefix.is_empty() {
        return BTreeSet::new();
    }
    let claimed = state.accounts().accounts_at(connector).flat_map(|account| &account.groups);
    let mut old_names: BTreeSet<&str> =
        claimed.map(String::as_str).filter(|group| !group.starts_with(prefix)).collect();

    let bindings = state.auth().bindings().iter().flat_map(|(_, binding)| binding.keys());
    let policies = state.management().policies().iter();
    let in_policies = policies.flat_map(|policy| &policy.definition.principals);
    let principals = bindings.map(|name| &**name).chain(in_policies.map(String::as_str));
    let with_roles: BTreeSet<&str> =
        principals.filter_map(|name| name.strip_prefix(GROUP_PREFIX)).collect();

    // The old name may have had another prefix.
    let carried_over: Vec<_> = with_roles.iter().filter_map(|it| it.strip_prefix(prefix)).collect();
    old_names.retain(|old| {
        with_roles.contains(old) && !carried_over.iter().any(|name| old.ends_with(name))
    });
    old_names
}

/// What only the directories know, and the connectors whose directories have not answered.
pub async fn in_directories(
    state: &State,
    connectors: &ConnectorSet,
) -> (Vec<Lockout>, Vec<(String, ConnectorError)>) {
    let with_users =
        connectors.iter().filter(|(id, _)| admitted_addresses(state, id).next().is_some());
    let asked = with_users.map(async |(id, connector)| (id, connector.shared_addresses().await));

    let (mut found, mut failed) = (Vec::new(), Vec::new());
    for (id, answer) in join_all(asked).await {
        let shared = match answer {
            Ok(shared) => BTreeSet::from_iter(shared),
            Err(error) => {
                failed.push((id.to_owned(), error));
                continue;
            }
        };
        let known = admitted_addresses(state, id).map(|address| address.email.to_lowercase());
        let affected: BTreeSet<_> = known.filter(|address| shared.contains(address)).collect();
        found.extend(
            affected
                .into_iter()
                .map(|address| Lockout::SharedAddress { connector: id.to_owned(), address }),
        );
    }
    (found, failed)
}

/// The present addresses of the users who have signed in through a connector.
fn admitted_addresses<'s>(
    state: &'s State,
    connector: &'s str,
) -> impl Iterator<Item = &'s AccountAddress> {
    let accounts = state.accounts().accounts_at(connector).filter(|account| !account.is_reported);
    let addresses =
        accounts.filter_map(|account| account.addresses.iter().max_by_key(|it| it.seen_us));
    addresses.filter(|address| !address.email.is_empty())
}
