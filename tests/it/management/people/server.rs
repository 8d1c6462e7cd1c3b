//! Muster's replicated state, and the decisions that the leader and the login make from it.

use muster_log as log;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::reply;
use muster_state::directory::brake::Brake;
use muster_state::directory::reported::Reported;
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::keys::KeyUse;
use muster_state::provider::inheritance::{AddressClaim, Claimant};
use muster_state::secret::{cluster_secret_digest, token_digest};
use muster_state::{LogTime, State, level};

use super::CLUSTERS;
use super::truth::Provider;

/// In seconds, like all times of the simulation.
pub(super) const START: u64 = 1_800_000_000;
pub(super) const ISSUER: &str = "http://muster";

pub(super) struct Server {
    pub(super) state: State,
    pub(super) now: u64,
    /// A restore changes it.
    pub(super) group: u32,
    keys: u32,
}

impl Server {
    pub(super) fn new() -> Server {
        let mut server = Server { state: State::default(), now: START, group: 1, keys: 0 };
        server.state.raise_level(level::NEWEST);
        let expires = Some(prost_types::Timestamp { seconds: 4_000_000_000, nanos: 0 });
        let license =
            log::License { activation_code: "code".into(), expires, ..Default::default() };
        server.commit(log::ActivateLicense { license: Some(license) });
        let (id, address) = ("localhost", "grpc://localhost:1653");
        let secret_digest = cluster_secret_digest(id, "secret").to_vec();
        server.commit(log::AddCluster {
            id: id.into(),
            address: address.into(),
            enterprise_server: true,
            secret_digest: secret_digest.clone().into(),
            ..Default::default()
        });
        let beat =
            log::Beat { id: id.into(), secret_digest: secret_digest.into(), ..Default::default() };
        server.commit(log::ActivateEnterprise { license_server: address.into(), beat: Some(beat) });
        let root_token_digest = token_digest("root").to_vec().into();
        server.commit(log::ActivateAuth { root_token_digest, root_token_generated: false });
        let config = log::IdentityConfig { issuer: ISSUER.into(), ..Default::default() };
        server.commit(log::ConfigureIdentity { config: Some(config) });
        for id in Provider::ALL.map(Provider::connector) {
            let connector = log::Connector {
                id: id.into(),
                name: id.into(),
                r#type: "oidc".into(),
                config_sealed: "sealed".into(),
                ..Default::default()
            };
            server.commit(log::CreateConnector { connector: Some(connector) });
        }
        server
    }

    pub(super) fn time(&self) -> LogTime {
        LogTime::from_seconds(self.now).max(self.state.time())
    }

    fn try_commit(&mut self, kind: impl Into<Kind>) -> Result<(), log::Rejection> {
        self.commit_by(Who::Internal(log::Internal::AuthServer.into()), kind)
    }

    pub(super) fn commit_as_root(&mut self, kind: impl Into<Kind>) {
        assert_eq!(
            self.commit_by(Who::TokenDigest(token_digest("root").to_vec().into()), kind),
            Ok(())
        );
    }

    /// Each entry takes a millisecond, so that no two have the same time.
    fn commit_by(&mut self, who: Who, kind: impl Into<Kind>) -> Result<(), log::Rejection> {
        let caller = Some(log::Caller { who: Some(who) });
        let command = log::Command { caller, kind: Some(kind.into()), ..Default::default() };
        let time = self.time() + std::time::Duration::from_millis(1);
        match self.state.apply(&command, self.state.index() + 1, time).kind {
            Some(reply::Kind::Rejected(rejection)) => Err(rejection),
            _ => Ok(()),
        }
    }

    pub(super) fn commit(&mut self, kind: impl Into<Kind>) {
        let kind = kind.into();
        assert_eq!(self.try_commit(kind.clone()), Ok(()), "{kind:?}");
    }

    pub(super) fn commit_all(&mut self, commands: Vec<Kind>) {
        for command in commands {
            self.commit(command);
        }
    }

    /// The periodic work of the leader.
    pub(super) fn lead(&mut self) {
        for connector in [Provider::Ldap, Provider::Scim].map(Provider::connector) {
            let brake =
                Brake { percent_max: 100, reported: &Reported::default(), now: self.time() };
            let user_ids = self.state.directory_view().review_removals(connector, brake).due;
            if !user_ids.is_empty() {
                self.commit(log::RemoveAccess {
                    connector_id: connector.into(),
                    user_ids,
                    reviewed_index: self.state.index(),
                    held: Vec::new(),
                });
            }
        }
        if !self.state.quarantine().is_active() {
            self.commit_all(self.state.returned_role_steps(true));
            for cluster in CLUSTERS {
                self.commit_all(self.state.returned_role_withdrawals(cluster));
            }
        }
        for command in self.state.unrecorded_access_facts(self.time()) {
            self.commit(command);
        }
    }

    /// The login's decision about an heir. False if it denies the login.
    pub(super) fn admit(&mut self, grant: &log::Grant, id_source: &str) -> bool {
        let person = grant.person.as_ref().unwrap();
        let claimant = Claimant::of_login(&grant.connector_id, id_source, person);
        let claim = self.state.people().judge_claim(&claimant, self.time());
        let email = person.email.clone();
        match claim {
            AddressClaim::Undisputed => {}
            AddressClaim::HandedOver(command) => self.commit(*command),
            AddressClaim::Locked | AddressClaim::Denied => {
                let email = email.clone();
                self.commit(log::RecordRefusal { email, is_heir: true, ..Default::default() });
                if claim == AddressClaim::Denied {
                    return false;
                }
            }
        }

        let account = AccountRef::of_grant(grant);
        let locks = self.state.management().locks();
        if locks.is_account_locked(account) != locks.is_locked(&format!("user:{email}")) {
            let account = Some(account.to_id());
            self.commit(log::RecordRefusal { account, email, ..Default::default() });
        }
        true
    }

    /// The key that has signed the ID token; none if the state refuses the login.
    pub(super) fn issue_id_token(&mut self, grant: log::Grant, id_source: &str) -> Option<String> {
        if self.state.identity().keys(KeyUse::Clusters).current().is_none() {
            self.keys += 1;
            let key = log::SigningKey {
                kid: format!("key-{}", self.keys),
                modulus: vec![1].into(),
                exponent: vec![3].into(),
                private_sealed: vec![9].into(),
            };
            self.commit(log::PublishSigningKey {
                key: Some(key),
                for_clusters: true,
                ..Default::default()
            });
        }

        let code = token_digest(format!("code-{}", self.state.index())).to_vec();
        let (client_id, redirect_uri) = (grant.client_id.clone(), "http://script".to_owned());
        let issue = log::IssueCode {
            code_digest: code.clone().into(),
            grant: Some(grant),
            redirect_uri: redirect_uri.clone(),
            id_source: id_source.into(),
            ..Default::default()
        };
        self.try_commit(issue).ok()?;
        let (code_digest, attempt) = (code.into(), "attempt".into());
        self.commit(log::RedeemCode {
            code_digest,
            client_id,
            redirect_uri,
            attempt,
            ..Default::default()
        });
        Some(self.state.identity().keys(KeyUse::Clusters).current()?.kid.clone())
    }

    pub(super) fn publishes(&self, key: &str) -> bool {
        self.state.identity().keys(KeyUse::Clusters).published().any(|it| it.kid == key)
    }
}
