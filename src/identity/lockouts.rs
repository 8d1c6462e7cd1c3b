//! Finds the stored connectors, accounts and clients that cannot sign in. The check before an upgrade and
//! `muster doctor` both report them.

use std::collections::BTreeSet;

use futures::future::join_all;
use muster_log::AccountAddress;
use muster_state::State;
use muster_text::variable;

use crate::connectors::{ConnectorError, ConnectorSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lockout {
    Connector { id: String, fault: String },
    UnverifiedAccount { connector: String, address: String },
    SharedAddress { connector: String, address: String },
    ClientSecret { id: String },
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
        }
    }

    pub fn remedy(&self) -> &'static str {
        match self {
            Lockout::Connector { .. } => {
                "Correct the connector, and check in the audit log who has signed in through it."
            }
            Lockout::UnverifiedAccount { .. } => {
                "Verify the address at the provider, and sign in again. If users cannot choose their \
                 addresses there, set insecureSkipEmailVerified: true in the connector."
            }
            Lockout::SharedAddress { .. } => {
                "Give each entry its own address, or leave the others out with userSearch.filter."
            }
            Lockout::ClientSecret { .. } => {
                "Run muster idp rotate-client-secret ID, and give its application the new secret."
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
    found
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
