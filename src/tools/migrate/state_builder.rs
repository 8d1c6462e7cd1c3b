//! Executes the steps of a migration on an empty state, with the commands of a real group.

use std::sync::Arc;

use bytes::Bytes;
use muster_base::license::{TrustRoots, earlier_expiry};
use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_base::secrets::data_key::DataKey;
use muster_identity::connectors::{Connector, ConnectorOptions, ConnectorSet, parse_config};
use muster_identity::oidc_config::encrypt_oidc_config;
use muster_identity::secrets::decrypt_connector_config;
use muster_identity::validation;
use muster_log as log;
use muster_log::command::Kind;
use muster_pachyderm::auth_v2::{ResourceType, TokenInfo};
use muster_pachyderm::enterprise_v2::LicenseRecord;
use muster_pachyderm::identity_v2::IdpConnector;
use muster_pachyderm::license_v2::AddClusterRequest;
use muster_replica::{ActivationCodeCipher, CallError};
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State, level};
use tonic::Status;

use super::step::Step;

pub(crate) struct StateBuilder {
    state: State,
    now: LogTime,
    key: DataKey,
    connectors: ConnectorOptions,
}

impl StateBuilder {
    /// `key` encrypts the secrets.
    pub(crate) fn new(key: DataKey) -> Result<StateBuilder, String> {
        let mut state = State::default();
        state.raise_level(level::NEWEST);
        let roots = TrustedRoots::load(&[])?;
        let clock = Arc::new(SystemClock);
        let connectors = ConnectorOptions { allow_mocks: true, roots, clock };
        Ok(StateBuilder { state, now: LogTime::from_micros(SystemClock.now().0), key, connectors })
    }

    pub(crate) fn now(&self) -> LogTime {
        self.now
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// The error is the reason that a group would give.
    pub(crate) fn execute(&mut self, step: &Step) -> Result<(), String> {
        let command = self.command(step)?;
        self.apply(command)
    }

    fn command(&self, step: &Step) -> Result<Kind, String> {
        let key = Some(&self.key);
        Ok(match step {
            Step::License(license) => Kind::ActivateLicense(log::ActivateLicense {
                license: Some(self.license(license)?),
            }),
            Step::OwnRegistration(registration) => {
                Kind::BootstrapEnterprise(log::BootstrapEnterprise {
                    license: self.state.licensing().record().map(|it| it.as_ref().clone()),
                    license_server: registration.address.clone(),
                    cluster: Some(add_cluster(registration)),
                    version: String::new(),
                })
            }
            Step::Auth(root) => Kind::ActivateAuth(log::ActivateAuth {
                root_token_digest: digest(root)?,
                root_token_generated: false,
            }),
            Step::Cluster(cluster) => Kind::AddCluster(add_cluster(cluster)),
            Step::Token { token, groups } => self.token(token, groups)?,
            Step::Roles { principal, roles } => Kind::ModifyRoleBinding(log::ModifyRoleBinding {
                resource: Some(log::Resource {
                    r#type: ResourceType::Cluster.into(),
                    name: String::new(),
                }),
                principal: principal.clone(),
                roles: roles.clone(),
            }),
            Step::Groups { principal, groups } => Kind::SetGroups(log::SetGroups {
                principal: principal.clone(),
                groups: groups.clone(),
            }),
            Step::Provider(provider) => Kind::ConfigureIdentity(log::ConfigureIdentity {
                config: Some(validation::check_settings(provider.clone()).map_err(text)?),
            }),
            Step::Client(client) => Kind::CreateClient(log::CreateClient {
                client: Some(validation::check_client(client.clone(), key).map_err(text)?),
                secret_generated: false,
            }),
            Step::Connector(connector) => {
                let checked = validation::check_connector(connector.clone(), &self.connectors, key);
                let checked = checked.map_err(text)?;
                checked.require_no_faults(&self.stored_connectors()).map_err(text)?;
                let connector = Some(checked.record);
                Kind::CreateConnector(log::CreateConnector { connector })
            }
            Step::Login(login) => Kind::ConfigureAuth(log::ConfigureAuth {
                configuration: Some(encrypt_oidc_config(login.clone(), key).map_err(text)?),
            }),
        })
    }

    fn stored_connectors(&self) -> ConnectorSet {
        let open = |record: &log::Connector| {
            let config = parse_config(&decrypt_connector_config(record, &self.key).ok()?).ok()?;
            let connector = Connector::new(&record.r#type, &config, &self.connectors).ok()?;
            Some((record.id.clone(), connector))
        };
        self.state.identity().connectors().iter().filter_map(open).collect()
    }

    /// What a group with this state would warn about; nothing for an invalid connector.
    pub(crate) fn connector_warnings(&self, connector: &IdpConnector) -> Vec<String> {
        let issuer = self.state.identity().config().map_or("", |config| config.issuer.as_str());
        let checked =
            validation::check_connector(connector.clone(), &self.connectors, Some(&self.key));
        checked.map_or_default(|checked| checked.warnings(issuer))
    }

    pub(crate) fn set_ids(&mut self, cluster: String, deployment: String) -> Result<(), String> {
        let command = log::ConfigureServer { cluster_id: cluster, deployment_id: deployment };
        self.apply(Kind::ConfigureServer(command))
    }

    fn apply(&mut self, kind: Kind) -> Result<(), String> {
        let who = log::caller::Who::Internal(log::Internal::EnterpriseService.into());
        let caller = Some(log::Caller { who: Some(who) });
        let command = log::Command { caller, kind: Some(kind), ..log::Command::default() };
        let reply = self.state.apply(&command, self.state.index() + 1, self.now);
        if let Some(log::reply::Kind::Rejected(rejection)) = reply.kind {
            return Err(call_error_text(CallError::Rejected(rejection)));
        }
        Ok(())
    }

    /// Does not verify the signature.
    fn license(&self, record: &LicenseRecord) -> Result<log::License, String> {
        let inspection = TrustRoots::default().inspect(&record.activation_code).map_err(text)?;
        let claims = inspection.claims.map_err(text)?;
        let expires = earlier_expiry(claims.expiry, record.expires);
        let license = log::License {
            activation_code: record.activation_code.clone(),
            expires: Some(expires),
            customer: claims.customer,
            max_clusters: claims.max_clusters,
            grace_days: if expires == claims.expiry { claims.grace_days } else { None },
            ..log::License::default()
        };
        let cipher = ActivationCodeCipher::new(Some(self.key.clone()));
        cipher.encrypt(license, &self.state).map_err(call_error_text)
    }

    /// A token with groups is issued as in a login, so that the next login replaces them.
    fn token(&self, token: &TokenInfo, groups: &[String]) -> Result<Kind, String> {
        let subject = token.subject.clone();
        let token_digest = digest(token)?;
        let expires_us = token.expiration.as_ref().and_then(clock::from_message).map(|it| it.0);
        Ok(match expires_us {
            Some(expires_us) if !groups.is_empty() => Kind::IssueUserToken(log::IssueUserToken {
                subject,
                token_digest,
                ttl_seconds: expires_us.saturating_sub(self.now.as_micros()) / 1_000_000,
                login_digest: Bytes::new(),
                groups: Some(log::GroupsClaim { groups: groups.to_vec(), ..Default::default() }),
                id_token_issued_us: 0,
            }),
            _ => Kind::RestoreToken(log::RestoreToken {
                subject,
                token_digest,
                expires_us: expires_us.unwrap_or(LogTime::NEVER.as_micros()),
            }),
        })
    }
}

fn add_cluster(cluster: &AddClusterRequest) -> log::AddCluster {
    log::AddCluster {
        id: cluster.id.clone(),
        address: cluster.address.clone(),
        user_address: cluster.user_address.clone(),
        cluster_deployment_id: cluster.cluster_deployment_id.clone(),
        enterprise_server: cluster.enterprise_server,
        secret_digest: cluster_secret_digest(&cluster.id, &cluster.secret).to_vec().into(),
        secret_generated: false,
        by_agent: false,
    }
}

fn digest(token: &TokenInfo) -> Result<Bytes, String> {
    let digest = hex::decode(&token.hashed_token).ok().filter(|digest| digest.len() == 32);
    digest.map(Bytes::from).ok_or_else(|| "its hash is not a SHA-256 digest".to_owned())
}

fn call_error_text(error: CallError) -> String {
    Status::from(error).message().to_owned()
}

#[expect(clippy::needless_pass_by_value, reason = "an argument of map_err")]
fn text(error: impl ToString) -> String {
    error.to_string()
}
