//! Finds the connectors that rely on the meaning which 0.12.0 gave `insecureSkipEmailVerified`. That release
//! stored their addresses as verified, so only an administrator can tell who would be denied. Delete this file
//! in 0.14.0.

use muster_identity::connectors::parse_config;
use muster_identity::validation;
use muster_pachyderm::identity_v2::IdpConnector;
use muster_state::State;
use muster_state::identity::addresses::current_address;

use super::losses::{Loss, NewSettings};

/// The addresses that a finding names.
const NAMED_MAX: usize = 10;

pub(super) fn undecided(
    state: &State,
    stored: Vec<IdpConnector>,
    settings: &NewSettings,
) -> Vec<Loss> {
    let declared = settings.environment.identity.connectors.as_ref();
    let connectors = declared.map_or(stored, |all| all.iter().flatten().cloned().collect());

    let mut losses = Vec::new();
    for connector in connectors.into_iter().filter(is_undecided) {
        let accounts = state.accounts().accounts_at(&connector.id).filter(|it| !it.is_reported);
        let mut addresses: Vec<String> =
            accounts.filter_map(current_address).map(|it| it.email.clone()).collect();
        let count = addresses.len();
        addresses.truncate(NAMED_MAX);
        if count > 0 {
            losses.push(Loss::UnverifiedAddresses { connector: connector.id, count, addresses });
        }
    }
    losses
}

fn is_undecided(connector: &IdpConnector) -> bool {
    let config = validation::config_text(connector).and_then(|text| parse_config(&text).ok());
    let Some(keys) = config.as_ref().and_then(|config| config.as_object()) else { return false };
    let value =
        |name: &str| keys.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, it)| it);
    value("insecureSkipEmailVerified").is_some_and(|it| it == true)
        && value("trustAddresses").is_none()
}
