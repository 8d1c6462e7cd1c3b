//! Reads the facts from which Muster derives the conditions of the cluster. Together they are
//! the *observation*, which is a part of each report.

use muster_types::v1::ClusterObservation;
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::Manager;
use crate::pachd::{AUTH_NOT_ACTIVATED, PROBLEM_BYTES_MAX, limit_text, shows_active_auth};

/// An ID or a URL is cut to this length, so that a report always fits into a request.
const NAME_BYTES_MAX: usize = 2 << 10;

impl Manager {
    pub(super) async fn observe(&self) {
        let mut observation = self.read_observation().await.unwrap_or_else(|status| {
            let problem = format!("the agent cannot use pachd: {}", status.message());
            ClusterObservation {
                pachd_problem: limit_text(&problem, PROBLEM_BYTES_MAX),
                ..ClusterObservation::default()
            }
        });
        observation.agent_instance.clone_from(&self.instance);
        observation.user_address = self.user_address.clone().unwrap_or_default();
        observation.enrolls_itself = self.enrolls_itself;
        observation.ca_revision = self.ca_follower.as_ref().map(|it| it.trust.revision());
        observation.settings_problem =
            limit_text(&self.settings_problem.get().unwrap_or_default(), PROBLEM_BYTES_MAX);

        self.shared.send_if_modified(|shared| {
            let previous = shared.observation.replace(observation);
            previous != shared.observation
        });
    }

    async fn read_observation(&self) -> Result<ClusterObservation, Status> {
        let deployment_id = limit_text(&self.cluster.deployment_id().await?, NAME_BYTES_MAX);
        let mut observation = ClusterObservation { deployment_id, ..ClusterObservation::default() };

        self.read_license(&mut observation).await?;
        self.read_login_config(&mut observation).await?;
        if !observation.issuer.is_empty() {
            observation.login_problem = self.issuer_problem.get().unwrap_or_default();
        }
        Ok(observation)
    }

    async fn read_license(&self, observation: &mut ClusterObservation) -> Result<(), Status> {
        if let Some(license) = self.cluster.license().await? {
            observation.license_server =
                limit_text(self.credentials.address_for_pachd(), NAME_BYTES_MAX);
            license.state().as_str_name().clone_into(&mut observation.license_state);
            observation.license_expires =
                license.info.and_then(|info| info.expires).map_or(0, |end| end.seconds);
        }
        Ok(())
    }

    /// Also finds out whether auth is active, and whether pachd accepts the agent's token.
    async fn read_login_config(&self, observation: &mut ClusterObservation) -> Result<(), Status> {
        match self.cluster.login_config().await {
            Ok(login) => {
                observation.issuer = limit_text(&login.issuer, NAME_BYTES_MAX);
                observation.client_id = limit_text(&login.client_id, NAME_BYTES_MAX);
                observation.has_local_issuer = login.localhost_issuer;
                observation.redirect_uri = limit_text(&login.redirect_uri, NAME_BYTES_MAX);
                let secret = login.client_secret.trim_end_matches(['\r', '\n']);
                observation.client_secret_digest = Sha256::digest(secret).to_vec();
            }
            Err(status) if status.message().contains(AUTH_NOT_ACTIVATED) => {
                observation.is_auth_off = true;
            }
            Err(status) if shows_active_auth(&status) == Some(true) => {
                // pachd has refused the token. Without its database it refuses every token, so the
                // token is blamed only if the database works.
                self.cluster.check_database().await?;
                observation.is_token_refused = true;
            }
            Err(status) => return Err(status),
        }
        Ok(())
    }
}
