//! Reads the facts from which Muster derives the conditions of the cluster.

use std::time::Duration;

use muster_types::v1::ClusterObservation;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use tonic::Status;

use super::Manager;
use crate::pachd::{AUTH_NOT_ACTIVATED, PROBLEM_BYTES_MAX, limit_text, shows_active_auth};

/// Bytes of an ID or a URL, so that a report always fits into a request.
const NAME_BYTES_MAX: usize = 2 << 10;

/// pachd stores each login that has begun for some minutes, so the agent begins one only rarely.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// pachd names this path in every error about the connection to its issuer.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

impl Manager {
    pub(super) async fn observe(&self) {
        let mut seen = self.read_facts().await.unwrap_or_else(|status| {
            let problem = format!("the agent cannot use pachd: {}", status.message());
            ClusterObservation {
                pachd_problem: limit_text(&problem, PROBLEM_BYTES_MAX),
                ..ClusterObservation::default()
            }
        });
        seen.agent_instance.clone_from(&self.instance);
        self.shared
            .send_if_modified(|shared| shared.observation.replace(seen) != shared.observation);
    }

    async fn read_facts(&self) -> Result<ClusterObservation, Status> {
        let deployment_id = limit_text(&self.cluster.deployment_id().await?, NAME_BYTES_MAX);
        let mut seen = ClusterObservation { deployment_id, ..ClusterObservation::default() };
        if let Some(license) = self.cluster.license().await? {
            seen.license_server = limit_text(self.credentials.address_for_pachd(), NAME_BYTES_MAX);
            license.state().as_str_name().clone_into(&mut seen.license_state);
            seen.license_expires =
                license.info.and_then(|info| info.expires).map_or(0, |end| end.seconds);
        }
        match self.cluster.login_config().await {
            Ok(login) => {
                seen.issuer = limit_text(&login.issuer, NAME_BYTES_MAX);
                seen.client_id = limit_text(&login.client_id, NAME_BYTES_MAX);
                seen.has_local_issuer = login.localhost_issuer;
                seen.redirect_uri = limit_text(&login.redirect_uri, NAME_BYTES_MAX);
                let secret = login.client_secret.trim_end_matches(['\r', '\n']);
                seen.client_secret_digest = Sha256::digest(secret).to_vec();
            }
            Err(status) if status.message().contains(AUTH_NOT_ACTIVATED) => seen.is_auth_off = true,
            Err(status) if shows_active_auth(&status) == Some(true) => {
                // Without its database, pachd takes every token for a bad one.
                self.cluster.check_database().await?;
                seen.is_token_refused = true;
            }
            Err(status) => return Err(status),
        }
        if !seen.issuer.is_empty() {
            seen.login_problem = self.login_problem().await.unwrap_or_default();
        }
        Ok(seen)
    }

    /// Notices a pachd that has lost Muster's CA, or its route to the issuer.
    async fn login_problem(&self) -> Option<String> {
        let last_success = *self.login_started.lock();
        if last_success.is_some_and(|time| time.elapsed() < LOGIN_CHECK_INTERVAL) {
            return None;
        }

        if let Err(status) = self.cluster.start_login().await
            && status.message().contains(DISCOVERY_PATH)
        {
            return Some(limit_text(status.message(), PROBLEM_BYTES_MAX));
        }
        *self.login_started.lock() = Some(Instant::now());
        None
    }
}
