//! `muster serve --check-values`: finds the values with which a replica would not start, or would not
//! become ready, before an upgrade gives them to it.
//!
//! It runs in the Helm chart's hook, where the files of the new pods may not exist yet. A missing file
//! is therefore no error. What depends on the group's data is left to the replica.

use std::sync::Arc;

use muster_base::license::TrustRoots;
use muster_base::runtime::clock::SystemClock;
use muster_config::{Config, Settings};

use super::startup_config::invalid_values;
use super::{ServeError, startup};

/// One line for each error.
pub(super) fn errors(settings: &Settings) -> Vec<String> {
    if settings.is_partial() {
        return Vec::new();
    }
    match Config::check_without_files(settings) {
        Ok(config) => errors_of_variables(config).unwrap_or_else(|error| vec![error.to_string()]),
        Err(error) => error.0,
    }
}

fn errors_of_variables(mut config: Config) -> Result<Vec<String>, ServeError> {
    config.issuer_ca.take_if(|file| !file.exists());
    let mut errors = Vec::new();
    if config.license_keys.iter().any(|file| !file.exists()) {
        // The missing key may be the one that has signed the license, so only its format is checked.
        if let Some(code) = config.environment.license_key.take()
            && let Err(error) =
                TrustRoots::new(Vec::new()).inspect(code.expose()).and_then(|it| it.claims)
        {
            errors.push(format!("LICENSE_KEY is invalid: {error}"));
        }
        config.license_keys.retain(|file| file.exists());
    }

    let license_keys = startup::trust_roots(&config)?;
    let authorities = startup::issuer_roots(&config)?;
    let options = startup::connector_options(&config, authorities, Arc::new(SystemClock));
    errors.extend(invalid_values(&config, &license_keys, &options));
    Ok(errors)
}
