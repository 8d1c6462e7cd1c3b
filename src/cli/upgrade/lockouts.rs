//! `muster upgrade check`: names what the running release admits and this one would refuse.
//!
//! It runs before any replica has this release, so the rules are applied here, to a copy of the data.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use muster_backup::disaster_recovery;
use muster_base::net::client_tls::TrustedRoots;
use muster_base::release::Release;
use muster_base::runtime::clock::SystemClock;
use muster_base::secrets::data_key::DataKey;
use muster_cluster::offline;
use muster_cluster::state_machine::StateMachine as _;
use muster_config::{PachydermEnvironment, Settings};
use muster_identity::connectors::{Connector, ConnectorOptions, parse_config};
use muster_identity::secrets::{decrypt_client_secret, decrypt_connector_config};
use muster_identity::{lockouts, validation};
use muster_pachyderm::identity_v2::{
    IdpConnector, ListIdpConnectorsRequest, ListOidcClientsRequest,
};
use muster_proto::v1::GroupStatus;
use muster_replica::Machine;
use muster_state::State;
use muster_state::fleet::OWN_ID;
use muster_text::escape::escape;

use super::skipping;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Connection, request_failure};
use crate::output::{self, Exit, Failure};
use crate::replica::fetch_group;

const ACCEPT: &str = "to upgrade anyway, add --accept-lockouts (in Helm, upgrade.acceptLockouts: true); \
    the root token keeps working, and muster doctor lists what is left";
const NEEDS_AUTH: &str = "Auth is off, so other hosts can no longer register or manage clusters, unless the \
    replicas run with --insecure. Run muster auth activate --enterprise.";
const ACTIVATES_AUTH: &str = "Auth is off, but the configured root token will activate it, after which \
    registering a cluster needs a token. Activate auth first, or set ACTIVATE_AUTH=false with --insecure.";

/// Name the connectors, accounts and clients that this release would refuse. Run it with the new
/// program before an upgrade.
#[derive(Debug, Args)]
pub(crate) struct Check {
    #[command(flatten)]
    connection: Connection,
}

impl Check {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        server.announce();
        let group = fetch_group(&server).await?;
        let logins = StoredLogins::fetch(&server).await?;
        logins.require_no_lockout(&NewSettings::unchanged(&server)).await?;
        skipping::check_group(&group)?;
        output::data(&format!(
            "release {} refuses nobody who can sign in now\n",
            Release::current()
        ))
    }
}

/// The flag of the commands that run the check before they restart a replica.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Acceptance {
    /// Upgrade although the new release would refuse the connectors, accounts or clients that
    /// `muster upgrade check` names.
    #[arg(long, env = "MUSTER_UPGRADE_ACCEPT_LOCKOUTS")]
    accept_lockouts: bool,
}

impl Acceptance {
    /// Checks a group that has no replica of this release yet.
    pub(super) async fn check_group(
        self,
        server: &Server,
        group: &GroupStatus,
        settings: &NewSettings,
    ) -> Result<(), Failure> {
        let mut versions =
            group.replicas.iter().filter_map(|it| Some(&it.status.as_ref()?.version));
        let is_upgrade = versions.all(|version| Release::parse(version) < Some(Release::current()));
        if self.accept_lockouts || !is_upgrade {
            return Ok(());
        }
        let checked =
            async { StoredLogins::fetch(server).await?.require_no_lockout(settings).await };
        Box::pin(checked).await.map_err(|failure| failure.hint(ACCEPT))
    }

    /// Checks the data directory of a replica that may be running.
    pub(crate) async fn check_folder(
        self,
        data: &Path,
        key: Option<&DataKey>,
        settings: &NewSettings,
    ) -> Result<(), Failure> {
        if self.accept_lockouts {
            return Ok(());
        }
        let checked = async { StoredLogins::read(data, key)?.require_no_lockout(settings).await };
        Box::pin(checked).await.map_err(|failure| failure.hint(ACCEPT))
    }
}

/// The settings of the upgraded replicas, as far as the command knows them.
#[derive(Default)]
pub(crate) struct NewSettings {
    pub(crate) is_insecure: bool,
    /// Its connectors and clients replace the stored ones.
    pub(crate) environment: PachydermEnvironment,
    /// The setting `issuer-ca`.
    pub(crate) issuer_ca: Option<PathBuf>,
}

impl NewSettings {
    pub(crate) fn of(settings: &Settings) -> NewSettings {
        NewSettings {
            is_insecure: settings.is_insecure(),
            environment: PachydermEnvironment::read(settings),
            issuer_ca: settings.issuer_ca(),
        }
    }

    /// A server without TLS runs with `--insecure`, or listens only on loopback.
    pub(super) fn unchanged(server: &Server) -> NewSettings {
        NewSettings { is_insecure: !server.address.is_secured(), ..NewSettings::default() }
    }

    fn roots(&self) -> Result<TrustedRoots, Failure> {
        let pem = self.issuer_ca.as_ref().and_then(|file| fs::read(file).ok());
        let roots = TrustedRoots::load(&pem.unwrap_or_default());
        roots.map_err(|error| Failure::new("cannot read issuer-ca").cause(error))
    }
}

struct StoredLogins {
    state: State,
    /// With their configurations in plaintext.
    connectors: Vec<IdpConnector>,
    client_secrets: Vec<(String, String)>,
}

impl StoredLogins {
    async fn fetch(server: &Server) -> Result<StoredLogins, Failure> {
        let failed =
            |status| request_failure(server, "cannot read the connectors and accounts of", &status);
        let content = server.download_snapshot(|_| ()).await.map_err(failed)?;
        let snapshot = disaster_recovery::verify_bytes("the snapshot", &content);
        let state = snapshot
            .map_err(|it| Failure::new("cannot read the accounts").cause(it.to_string()))?
            .state;

        // A server without a data key has neither, and refuses to list them.
        let (mut connectors, mut clients) = (Vec::new(), Vec::new());
        if state.identity().connectors().iter().next().is_some() {
            let listed = server
                .call(server.identity().list_idp_connectors(ListIdpConnectorsRequest {}))
                .await;
            connectors = listed.map_err(failed)?.connectors;
        }
        if state.identity().clients().iter().next().is_some() {
            let listed =
                server.call(server.identity().list_oidc_clients(ListOidcClientsRequest {})).await;
            clients = listed.map_err(failed)?.clients;
        }
        let client_secrets = clients.into_iter().map(|it| (it.id, it.secret)).collect();
        Ok(StoredLogins { state, connectors, client_secrets })
    }

    /// What the key cannot decrypt does not work with the running release either, and is left out.
    fn read(data: &Path, key: Option<&DataKey>) -> Result<StoredLogins, Failure> {
        let unreadable = |reason: String| {
            Failure::new(format!("cannot read a copy of {}", data.display())).cause(reason)
        };
        let copy = tempfile::tempdir().map_err(|error| unreadable(error.to_string()))?;
        let folder = copy.path().join("data");
        copy_folder(data, &folder).map_err(|error| unreadable(error.to_string()))?;
        let replica = offline::open_stopped::<Machine>(&folder);
        let state = replica.map_err(|error| unreadable(error.to_string()))?.machine.view();

        let connectors = state.identity().connectors().iter().filter_map(|record| {
            Some(IdpConnector {
                id: record.id.clone(),
                r#type: record.r#type.clone(),
                json_config: decrypt_connector_config(record, key?).ok()?,
                ..IdpConnector::default()
            })
        });
        let secrets = state.identity().clients().iter().filter_map(|client| {
            Some((client.id.clone(), decrypt_client_secret(client, key?).ok()?))
        });
        let (connectors, client_secrets) = (connectors.collect(), secrets.collect());
        Ok(StoredLogins { state, connectors, client_secrets })
    }

    async fn require_no_lockout(mut self, settings: &NewSettings) -> Result<(), Failure> {
        let wanted = &settings.environment.identity;
        if let Some(connectors) = &wanted.connectors {
            self.connectors = connectors.iter().flatten().cloned().collect();
        }
        self.client_secrets
            .retain(|(id, _)| wanted.clients.iter().all(|(client, _)| client.id != *id));

        let mut lines = Vec::from_iter(self.without_auth(settings).map(str::to_owned));
        let roots = settings.roots()?;
        let mut opened = Vec::new();
        for connector in &self.connectors {
            match open(connector, roots.clone()) {
                Ok(it) => opened.push((connector.id.clone(), it)),
                Err(reason) => lines.push(unchecked(&connector.id, &reason)),
            }
        }

        let connectors = opened.into_iter().collect();
        let mut found = lockouts::stored(&self.state, &connectors, self.client_secrets);
        let (shared, failed) = lockouts::in_directories(&self.state, &connectors).await;
        found.extend(shared);
        lines.extend(failed.iter().map(|(id, error)| unchecked(id, &error.to_string())));
        // Each repair follows the last of the lockouts that it applies to.
        for same in found.chunk_by(|one, other| one.remedy() == other.remedy()) {
            lines.extend(same.iter().map(lockouts::Lockout::text));
            lines.extend(same.first().map(|it| format!("  {}", it.remedy())));
        }
        if lines.is_empty() {
            return Ok(());
        }

        for line in &lines {
            output::write_stderr_line(&escape(line));
        }
        let what = format!("release {} would lock out users or programs", Release::current());
        Err(Failure::new(what)
            .hint("make these repairs before the upgrade")
            .exit(Exit::InvalidConfig))
    }

    fn without_auth(&self, settings: &NewSettings) -> Option<&'static str> {
        let has_clusters = self.state.fleet().iter().any(|(id, _)| id != OWN_ID);
        if self.state.auth().is_on() || !has_clusters || settings.environment.activates_auth {
            return None;
        }
        if settings.environment.activates_with_license {
            return Some(ACTIVATES_AUTH);
        }
        (!settings.is_insecure).then_some(NEEDS_AUTH)
    }
}

fn open(connector: &IdpConnector, roots: TrustedRoots) -> Result<Connector, String> {
    let options = ConnectorOptions { allow_mocks: true, roots, clock: Arc::new(SystemClock) };
    let text = validation::config_text(connector).unwrap_or_default();
    let config = parse_config(&text).map_err(|error| error.to_string())?;
    Connector::new(&connector.r#type, &config, &options).map_err(|error| error.to_string())
}

fn unchecked(id: &str, reason: &str) -> String {
    format!(
        "Connector {id} cannot be checked here: {reason}. Run the check on the host of a replica."
    )
}

fn copy_folder(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
